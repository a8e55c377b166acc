//! Checks whether the gateway can reach the cluster, and logs a warning when it cannot.
//!
//! Without a cluster or a leader, a gateway delays its replies and delivers nothing, and an operator should not have to
//! guess why. So every second the gateway sends a probe request that only a leader confirmed by a quorum answers. The
//! request is then repeated with padding, because a network may pass small packets and lose large ones.

use std::time::Duration;

use ordo_client::proto::ListInterfacesRequest;
use ordo_client::{Bytes, CallError, Cluster};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::denials::DenialTracker;
use crate::metrics::Metrics;

/// Pause between two probes of the cluster.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for one probe request, including the time to try one node after another.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a probe request with padding, which takes longer on a slow link.
const PADDED_PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Padding that makes a probe larger than an Ethernet jumbo frame, to reveal MTU problems.
static PADDING: [u8; 10 << 10] = [0; 10 << 10];
const LARGE_PACKETS_LOST: &str =
    "it answers small requests but not large ones, so check the network's MTU";
/// Time without a response from a leader after which the gateway logs a warning and is no longer ready. An election
/// takes less.
const UNHEALTHY_AFTER: Duration = Duration::from_secs(5);
/// Interval at which the warning about an unreachable cluster is repeated.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Whether the gateway can reach the cluster and is authorized there, for `/readyz` and the metrics.
pub(crate) struct ClusterHealth {
    state: Mutex<State>,
    /// The cluster's authorization refusals for the interfaces and stages that the configuration names. The gateway is
    /// not ready while such a refusal lasts.
    pub(crate) denials: DenialTracker,
    /// The cluster's authorization refusals on listeners that derive the interface from each message's header. These do
    /// not affect readiness, because a sender must not be able to take the gateway out of service by naming an
    /// interface outside the gateway's scope.
    pub(crate) routed_denials: DenialTracker,
    /// The cluster's refusals of subscriptions to a prefix for reasons other than authorization. The gateway is not
    /// ready while such a refusal lasts, because nothing under the prefix is delivered.
    pub(crate) prefix_refusals: DenialTracker,
}

struct State {
    /// When a leader last answered a probe, or when the gateway started if none has yet.
    answered_at: Instant,
    /// True if a leader has answered at least once.
    has_been_answered: bool,
    /// The reason why the last probe failed.
    failure_reason: String,
    reported_at: Option<Instant>,
    stopping: bool,
}

/// The change in the cluster's reachability that must be logged after a probe, if any.
#[derive(Debug, PartialEq, Eq)]
enum HealthChange {
    Nothing,
    Unreachable,
    Recovery,
}

impl ClusterHealth {
    pub(crate) fn new() -> Self {
        let state = State {
            answered_at: Instant::now(),
            has_been_answered: false,
            failure_reason: "no answer yet".to_owned(),
            reported_at: None,
            stopping: false,
        };
        Self {
            state: Mutex::new(state),
            denials: DenialTracker::default(),
            routed_denials: DenialTracker::default(),
            prefix_refusals: DenialTracker::default(),
        }
    }

    /// Checks whether the gateway is ready to do its work. The error is a human-readable reason.
    pub(crate) fn ready(&self) -> Result<(), String> {
        self.denials
            .current()
            .or_else(|| self.prefix_refusals.current())
            .map_or_else(|| self.check_reachable(), Err)
    }

    fn check_reachable(&self) -> Result<(), String> {
        let state = self.state();
        if state.stopping {
            Err("the gateway is stopping".to_owned())
        } else if !state.has_been_answered || state.answered_at.elapsed() >= UNHEALTHY_AFTER {
            Err(state.describe_outage())
        } else {
            Ok(())
        }
    }

    /// Marks the gateway as stopping, so that `/readyz` fails and load balancers choose another gateway.
    pub(crate) fn stop(&self) {
        self.state().stopping = true;
    }

    /// Records the result of a probe, and returns what to log.
    fn record_probe(&self, answer: Result<(), String>) -> HealthChange {
        let mut state = self.state();
        match answer {
            Ok(()) => {
                state.answered_at = Instant::now();
                state.has_been_answered = true;
                match state.reported_at.take() {
                    Some(_) => HealthChange::Recovery,
                    None => HealthChange::Nothing,
                }
            }
            Err(trouble) => {
                state.failure_reason = trouble;
                let silent = state.answered_at.elapsed() >= UNHEALTHY_AFTER;
                let due = state
                    .reported_at
                    .is_none_or(|at| at.elapsed() >= WARN_EVERY);
                if silent && due {
                    state.reported_at = Some(Instant::now());
                    HealthChange::Unreachable
                } else {
                    HealthChange::Nothing
                }
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn describe_outage(&self) -> String {
        let seconds = self.answered_at.elapsed().as_secs();
        let trouble = &self.failure_reason;
        format!("no leader of the cluster has answered for {seconds} s: {trouble}")
    }
}

/// Probes the cluster until `end` is cancelled, and updates `health`, the metrics and the log.
pub(crate) async fn monitor(
    health: &ClusterHealth,
    cluster: &Cluster,
    metrics: &Metrics,
    end: &CancellationToken,
) {
    loop {
        let answer = tokio::select! {
            () = end.cancelled() => return,
            answer = probe(health, cluster) => answer,
        };
        let change = match answer {
            Err((error, _)) if health.denials.record(error.refusal(), PROBE_INTERVAL) => {
                HealthChange::Nothing
            }
            answer => health.record_probe(answer.map_err(|(_, trouble)| trouble)),
        };
        metrics.cluster_reached(health.check_reachable().is_ok());
        let denials = [&health.denials, &health.routed_denials];
        metrics.credentials_refused(denials.iter().any(|denial| denial.current().is_some()));
        match change {
            HealthChange::Nothing => {}
            HealthChange::Recovery => tracing::info!("the cluster is reachable again"),
            HealthChange::Unreachable => {
                let missing = health.state().describe_outage();
                tracing::warn!(
                    "{missing}; until one does, replies are delayed and nothing is delivered"
                );
            }
        }
        tokio::select! {
            () = end.cancelled() => return,
            () = sleep(PROBE_INTERVAL) => {}
        }
    }
}

/// Sends the leader a small request and then a large one. An error is paired with a human-readable explanation.
async fn probe(health: &ClusterHealth, cluster: &Cluster) -> Result<(), (CallError, String)> {
    let ask = async |padding, limit| {
        let question = ListInterfacesRequest {
            // No name sorts after this value, so the response lists no interface and stays small.
            after: char::MAX.to_string(),
            limit: 1,
            padding,
            ..ListInterfacesRequest::default()
        };
        let admin = cluster.admin().timeout(limit);
        admin.list_interfaces(question).await
    };
    if let Err(error) = ask(Bytes::new(), PROBE_TIMEOUT).await {
        let trouble = error.to_string();
        return Err((error, trouble));
    }
    // Set the reason in advance, because `/readyz` may start failing while the large request is still pending.
    LARGE_PACKETS_LOST.clone_into(&mut health.state().failure_reason);
    if let Err(error) = ask(Bytes::from_static(&PADDING), PADDED_PROBE_TIMEOUT).await {
        let trouble = format!("{LARGE_PACKETS_LOST}: {error}");
        return Err((error, trouble));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silence_is_reported_after_five_seconds_and_once_a_minute() {
        let health = ClusterHealth::new();
        let mut reported = Vec::new();
        for second in 0..=130 {
            if health.record_probe(Err("nobody".to_owned())) == HealthChange::Unreachable {
                reported.push(second);
            }
            advance(Duration::from_secs(1)).await;
        }
        assert_eq!(reported, [5, 65, 125]);
        assert_eq!(health.record_probe(Ok(())), HealthChange::Recovery);
        assert_eq!(health.record_probe(Ok(())), HealthChange::Nothing);
        assert_eq!(
            health.record_probe(Err("nobody".to_owned())),
            HealthChange::Nothing
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_gateway_is_ready_while_a_leader_has_answered_recently() {
        let health = ClusterHealth::new();
        let missing = health.ready().expect_err("no leader has answered yet");
        assert!(missing.contains("no answer yet"), "{missing}");
        health.record_probe(Ok(()));
        assert_eq!(health.ready(), Ok(()));
        advance(Duration::from_secs(4)).await;
        health.record_probe(Err("connection refused".to_owned()));
        assert_eq!(health.ready(), Ok(()), "an election is not reported");
        advance(Duration::from_secs(1)).await;
        let missing = health.ready().expect_err("for too long");
        assert_eq!(
            missing,
            "no leader of the cluster has answered for 5 s: connection refused"
        );
        health.record_probe(Ok(()));
        health.stop();
        assert_eq!(health.ready(), Err("the gateway is stopping".to_owned()));
    }
}
