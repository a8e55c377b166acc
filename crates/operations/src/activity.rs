//! The cluster's throughput, backlog and latency over the last hour.

use ordo_client::proto;
use serde::Serialize;
use utoipa::ToSchema;

/// The cluster's recent activity.
#[derive(Debug, Serialize, ToSchema)]
pub struct Activity {
    /// The samples, oldest first. They begin at the leader's last start, or an hour ago.
    pub samples: Vec<ActivitySample>,
    /// The time between two samples.
    pub interval_ms: u32,
}

/// The cluster during one interval.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub struct ActivitySample {
    /// The end of the interval, in milliseconds since 1970.
    pub at_ms: u64,
    /// Rate of new messages.
    pub accepted_per_second: f64,
    /// Rate of acknowledged messages, counted once for each destination.
    pub delivered_per_second: f64,
    /// Number of messages that are not released.
    pub unreleased: u64,
    /// Number of released messages that some destination has not acknowledged.
    pub backlog: u64,
    /// Number of dead letters.
    pub dead_letters: u64,
    /// Number of messages among `dead_letters` that are parked behind held keys.
    pub parked: u64,
    /// Estimated median time from ingest to acknowledgment; null if nothing was delivered.
    pub latency_p50_ms: Option<f64>,
    /// Estimated 90th percentile of the time from ingest to acknowledgment.
    pub latency_p90_ms: Option<f64>,
    /// Estimated 99th percentile of the time from ingest to acknowledgment.
    pub latency_p99_ms: Option<f64>,
}

impl From<proto::GetActivityResponse> for Activity {
    fn from(wire: proto::GetActivityResponse) -> Self {
        let samples = wire.samples.into_iter().map(|sample| ActivitySample {
            at_ms: sample.at_ms,
            accepted_per_second: sample.accepted_per_second,
            delivered_per_second: sample.delivered_per_second,
            unreleased: sample.unreleased,
            backlog: sample.backlog,
            dead_letters: sample.dead_letters,
            parked: sample.parked,
            latency_p50_ms: sample.latency_p50_ms,
            latency_p90_ms: sample.latency_p90_ms,
            latency_p99_ms: sample.latency_p99_ms,
        });
        Self {
            samples: samples.collect(),
            interval_ms: wire.interval_ms,
        }
    }
}
