//! Health checks for faults that would otherwise show only when this node restarts or another node leads: settings and
//! clocks that differ between nodes, a configuration with which the node would not start, and an overdue erasure. This
//! module also keeps the reports from gateways, from clients that cannot reach the leader, and about an unavailable
//! identity provider.
//!
//! `serve/checks.rs` reads the configuration files, and `serve/resource_exchange.rs` polls the other nodes.

mod clocks;
pub(crate) mod cut_off_clients;
mod gateways;
pub(crate) mod settings;
pub(crate) mod startup;

use crate::limits::RESOURCES_STALE_AFTER;
use clocks::ClockOffset;
use cut_off_clients::CutOffClients;
use gateways::GatewayWarnings;
use ordo_wire::internal::v1::{GetRoomResponse, SharedSetting};
use ordo_wire::v1::{ClusterProblem, ClusterProblemKind as Kind};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The latest results of this node's health checks.
pub(crate) struct NodeHealthChecks {
    node_id: u64,
    state: Mutex<CheckResults>,
    pub(crate) cut_off_clients: CutOffClients,
    pub(crate) gateways: GatewayWarnings,
}

#[derive(Default)]
struct CheckResults {
    settings: Vec<SharedSetting>,
    /// Why this node would not start again with its configuration on disk; `None` if it would.
    startup_problem: Option<String>,
    configured_peers: Option<Vec<u64>>,
    provider_error: Option<String>,
    /// The deadline by which dropped message contents must be erased from disk, and a text that says what the erasure
    /// is waiting for.
    erasure: Option<(Instant, String)>,
    others: BTreeMap<u64, PeerCheckReport>,
}

/// The settings and clock offset from another node's latest response to this node's poll.
struct PeerCheckReport {
    at: Instant,
    settings: Vec<SharedSetting>,
    /// The difference between the other node's wall clock and this node's; `None` if the other node does not send its
    /// time.
    offset: Option<ClockOffset>,
}

impl NodeHealthChecks {
    pub(crate) fn new(node_id: u64) -> Self {
        Self {
            node_id,
            state: Mutex::default(),
            cut_off_clients: CutOffClients::default(),
            gateways: GatewayWarnings::default(),
        }
    }

    /// Returns this node's settings, which are sent to the other nodes for comparison.
    pub(crate) fn settings(&self) -> Vec<SharedSetting> {
        self.lock().settings.clone()
    }

    /// Stores this node's settings, and the reason why the node would not start again, if any. Logs every change of
    /// that reason.
    pub(crate) fn set_local_results(&self, settings: Vec<SharedSetting>, startup: Option<String>) {
        let mut state = self.lock();
        match &startup {
            _ if startup == state.startup_problem => {}
            Some(text) => tracing::error!("{text}"),
            None => tracing::info!("this node would start with its configuration again"),
        }
        (state.settings, state.startup_problem) = (settings, startup);
    }

    /// Stores the deadline of the next erasure, and a text that says what the erasure is waiting for. `None` if there
    /// is nothing to erase.
    pub(crate) fn set_erasure(&self, erasure: Option<(Instant, String)>) {
        self.lock().erasure = erasure;
    }

    /// Returns a human-readable problem if dropped contents were not erased by their deadline.
    pub(crate) fn overdue_erasure(&self) -> Option<String> {
        let state = self.lock();
        let (deadline, cause) = state.erasure.as_ref()?;
        (Instant::now() > *deadline).then(|| {
            format!(
                "node {} has not erased dropped contents within storage.erase_within_ms: {cause}",
                self.node_id
            )
        })
    }

    /// Stores the error from the last fetch of the identity provider's keys; `None` if the fetch succeeded.
    pub(crate) fn set_provider_error(&self, error: Option<String>) {
        self.lock().provider_error = error;
    }

    /// Returns a human-readable problem if the last fetch of the identity provider's keys failed.
    pub(crate) fn provider_problem(&self) -> Option<String> {
        let error = self.lock().provider_error.clone()?;
        Some(format!(
            "node {} cannot get the identity provider's keys: {error}",
            self.node_id
        ))
    }

    /// Stores another node's response to a poll. `asked_ms` has this node's wall-clock times just before the request
    /// and just after the response.
    pub(crate) fn receive(&self, node_id: u64, answer: &GetRoomResponse, asked_ms: [u64; 2]) {
        let answer = PeerCheckReport {
            at: Instant::now(),
            settings: answer.settings.clone(),
            offset: ClockOffset::measure(answer.wall_clock_ms, asked_ms),
        };
        self.lock().others.insert(node_id, answer);
    }

    /// Stores the node ids from `[[peers]]` in the configuration on disk.
    pub(crate) fn set_configured_peers(&self, node_ids: Option<Vec<u64>>) {
        self.lock().configured_peers = node_ids;
    }

    /// The node ids from `[[peers]]` in the configuration on disk; `None` if the configuration has not been read.
    pub(crate) fn configured_peers(&self) -> Option<Vec<u64>> {
        self.lock().configured_peers.clone()
    }

    /// Returns a human-readable sentence for each setting that differs between the nodes.
    pub(crate) fn differences(&self) -> Vec<String> {
        let state = self.lock();
        let others = state
            .others
            .iter()
            .map(|(id, other)| (*id, &other.settings[..]));
        let own = (self.node_id, &state.settings[..]);
        settings::differences(others.chain([own]).collect())
    }

    /// Returns true if this node would fail to restart with its configuration on disk.
    pub(crate) fn would_not_start(&self) -> bool {
        self.lock().startup_problem.is_some()
    }

    /// Returns the largest difference between this node's wall clock and another node's clock. Differences that
    /// network delay could explain are not counted.
    pub(crate) fn clock_difference_ms(&self) -> u64 {
        let state = self.lock();
        let offsets = state.others.values().filter_map(|other| other.offset);
        offsets.map(|offset| offset.certain_ms).max().unwrap_or(0)
    }

    /// Returns the status problems about settings, erasure, the identity provider, the configuration on disk and
    /// clocks.
    pub(crate) fn problems(&self) -> Vec<ClusterProblem> {
        let differences = self.differences().into_iter();
        let mut problems: Vec<_> = differences
            .map(|text| Kind::SettingsDiffer.problem(text))
            .collect();
        let overdue = self.overdue_erasure();
        problems.extend(overdue.map(|text| Kind::ErasureOverdue.problem(text)));
        let provider = self.provider_problem();
        problems.extend(provider.map(|text| Kind::IdentityProvider.problem(text)));
        let state = self.lock();
        let startup = state.startup_problem.iter();
        problems.extend(startup.map(|text| Kind::ConfigurationFile.problem(text)));
        let others = state.others.iter();
        let clocks = others.filter_map(|(id, other)| other.offset?.sentence(self.node_id, *id));
        problems.extend(clocks.map(|text| Kind::ClocksDiffer.problem(text)));
        problems
    }

    /// Locks the results, and first evicts the reports of nodes that have stopped responding.
    fn lock(&self) -> MutexGuard<'_, CheckResults> {
        let mut state = self.state.lock();
        state
            .others
            .retain(|_, other| other.at.elapsed() < RESOURCES_STALE_AFTER);
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn neither_an_older_node_nor_one_that_has_stopped_answering_differs() {
        let keep = |value| vec![settings::setting("backup.keep", value)];
        let checks = NodeHealthChecks::new(1);
        checks.set_local_results(keep("7"), None);
        checks.receive(2, &GetRoomResponse::default(), [90_000; 2]);
        assert_eq!(checks.problems(), []);

        let answer = GetRoomResponse {
            settings: keep("1"),
            wall_clock_ms: 30_000,
            ..GetRoomResponse::default()
        };
        checks.receive(3, &answer, [90_000; 2]);
        let kinds: Vec<_> = checks.problems().iter().map(ClusterProblem::kind).collect();
        assert_eq!(kinds, [Kind::SettingsDiffer, Kind::ClocksDiffer]);
        assert_eq!(checks.clock_difference_ms(), 60_000);

        tokio::time::advance(RESOURCES_STALE_AFTER).await;
        assert_eq!(checks.problems(), []);
    }
}
