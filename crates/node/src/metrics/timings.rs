//! Histograms of message latencies. Apply counts latencies without a lock, and the leader adds the counts here once per
//! apply batch. The Prometheus library's histogram would take a lock for each message.

use ordo_core::{BUCKET_BOUNDS_MS, Durations, RejectionPlace, Timings};
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use std::fmt;
use std::sync::Arc;

ordo_server::metrics! {
    /// Latencies and final rejections of the messages that this node applied while it was the leader.
    #[derive(Debug)]
    pub(crate) struct TimingMetrics {
        #[metric("delivery_latency_seconds",
            "Time from the ingest of a message to its acknowledgment, in seconds, once for each destination. Only the \
             leader records it. Resends and redrives at the tail are excluded")]
        delivery: DeliveryHistogram,
        #[metric("stage_seconds",
            "Time from a message entering a stage to completing it, including waits and retries, in seconds, by stage. \
             Only the leader records it. Stages beyond the first 64 share the label value (other)")]
        stages: StageHistograms,
        #[metric("final_rejections",
            "Number of final rejections, by place (stage or destination) and its name. Only the leader counts them. Places beyond the first 64 share the name (other)")]
        final_rejections: Family<[(&'static str, String); 2], Counter>,
    }
}

#[derive(Clone, Debug, Default)]
struct DeliveryHistogram(Arc<Mutex<Durations>>);

/// One latency histogram per stage. Only the `stages` field of the `Timings` is used.
#[derive(Clone, Debug, Default)]
struct StageHistograms(Arc<Mutex<Timings>>);

impl TimingMetrics {
    /// Adds to the metrics the difference between the totals in `state` and the totals in `counted`, which were added
    /// earlier. Then updates `counted` to match `state`.
    pub(crate) fn add_new_timings(&self, counted: &mut Timings, state: &Timings) {
        if counted.delivery != state.delivery {
            self.delivery
                .0
                .lock()
                .add_between(&counted.delivery, &state.delivery);
            counted.delivery = state.delivery;
        }
        if counted.final_rejections != state.final_rejections {
            for (place, later) in &state.final_rejections {
                let earlier = counted.final_rejections.insert(place.clone(), *later);
                self.count_rejections(place, later.saturating_sub(earlier.unwrap_or(0)));
            }
        }
        for (name, later) in &state.stages {
            let earlier = counted.stages.get(name);
            if earlier == Some(later) {
                continue;
            }
            let earlier = earlier.copied().unwrap_or_default();
            self.stages
                .0
                .lock()
                .change_stage(name, |histogram| histogram.add_between(&earlier, later));
            match counted.stages.get_mut(name) {
                Some(durations) => *durations = *later,
                None => _ = counted.stages.insert(name.clone(), *later),
            }
        }
    }

    fn count_rejections(&self, place: &RejectionPlace, count: u64) {
        let kind = match place {
            RejectionPlace::Stage(_) => "stage",
            RejectionPlace::Destination(_) => "destination",
        };
        let labels = [
            ("place", kind.to_owned()),
            ("name", place.name().to_owned()),
        ];
        self.final_rejections.get_or_create(&labels).inc_by(count);
    }
}

impl EncodeMetric for DeliveryHistogram {
    fn encode(&self, encoder: MetricEncoder<'_>) -> fmt::Result {
        let durations = *self.0.lock();
        encode(&durations, encoder)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

impl EncodeMetric for StageHistograms {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        // Copy the histograms, so that the machine thread does not wait for the lock during encoding.
        let stages = self.0.lock().stages.clone();
        for (name, durations) in stages {
            let label = [("stage", name)];
            encode(&durations, encoder.encode_family(&label)?)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

fn encode(durations: &Durations, mut encoder: MetricEncoder<'_>) -> fmt::Result {
    let seconds = |ms: u64| ms as f64 / 1_000.0;
    let bounds = BUCKET_BOUNDS_MS.into_iter().map(seconds);
    let bounds = bounds.chain([f64::INFINITY]);
    let buckets: Vec<_> = bounds.zip(durations.buckets).collect();
    let sum = seconds(durations.sum_ms);
    let count = durations.count();
    encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
}

#[cfg(test)]
mod tests {
    use crate::metrics::Metrics;
    use ordo_core::{RejectionPlace, Timings};

    #[test]
    fn only_what_is_applied_after_the_lead_began_is_counted_and_only_once() {
        let metrics = Metrics::default();
        let mut state = Timings::default();
        let record = |state: &mut Timings, ms| {
            state.delivery.record(ms);
            let place = RejectionPlace::Stage("check".to_owned());
            *state.final_rejections.entry(place).or_default() += 1;
            state.change_stage("check", |it| it.record(ms));
        };
        record(&mut state, 7);
        let mut counted = state.clone();
        record(&mut state, 1_500);
        state.change_stage("enrich", |it| it.record(1));
        metrics.timings.add_new_timings(&mut counted, &state);
        metrics.timings.add_new_timings(&mut counted, &state);
        let text = metrics.text();
        for line in [
            "# TYPE ordo_delivery_latency_seconds histogram",
            "ordo_delivery_latency_seconds_sum 1.5",
            "ordo_delivery_latency_seconds_bucket{le=\"0.5\"} 0",
            "ordo_delivery_latency_seconds_bucket{le=\"2.5\"} 1",
            "ordo_delivery_latency_seconds_bucket{le=\"+Inf\"} 1",
            "ordo_final_rejections_total{place=\"stage\",name=\"check\"} 1",
            "ordo_stage_seconds_count{stage=\"check\"} 1",
            "ordo_stage_seconds_count{stage=\"enrich\"} 1",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
    }
}
