//! Faults that a running node does not notice until it restarts or another node leads: settings and clocks that differ
//! between the nodes, a configuration with which it would not start, and an erasure that is overdue. It also keeps the
//! reports of gateways, of clients that cannot reach the leader, and of an identity provider that is unavailable.
//!
//! `serve/checks.rs` reads the files, and `serve/resource_exchange.rs` brings the other nodes' answers.

mod clocks;
pub(crate) mod cut_off_clients;
mod gateways;
pub(crate) mod settings;
pub(crate) mod startup;

use crate::limits::RESOURCES_OLD;
use clocks::Offset;
use cut_off_clients::CutOffClients;
use gateways::GatewayWarnings;
use ordo_wire::internal::v1::{GetRoomResponse, SharedSetting};
use ordo_wire::v1::{ClusterProblem, ClusterProblemKind as Kind};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;

/// The latest results of the checks.
pub(crate) struct Checks {
    node_id: u64,
    state: Mutex<State>,
    pub(crate) cut_off_clients: CutOffClients,
    pub(crate) gateways: GatewayWarnings,
}

#[derive(Default)]
struct State {
    settings: Vec<SharedSetting>,
    startup: Option<String>,
    configured_peers: Option<Vec<u64>>,
    log_ahead_ms: Option<u64>,
    provider_error: Option<String>,
    /// When the contents that wait for an erasure must be gone, and what the erasure waits for.
    erasure: Option<(Instant, String)>,
    others: BTreeMap<u64, Answer>,
}

/// Another node's last answer.
struct Answer {
    at: Instant,
    settings: Vec<SharedSetting>,
    /// `None` from a node that does not send its clock.
    offset: Option<Offset>,
}

impl Checks {
    pub(crate) fn new(node_id: u64) -> Self {
        Self {
            node_id,
            state: Mutex::default(),
            cut_off_clients: CutOffClients::default(),
            gateways: GatewayWarnings::default(),
        }
    }

    /// This node's settings, for the other nodes.
    pub(crate) fn settings(&self) -> Vec<SharedSetting> {
        self.lock().settings.clone()
    }

    /// Takes this node's settings, and the reason why it would not start again, if there is one.
    pub(crate) fn set_own(&self, settings: Vec<SharedSetting>, startup: Option<String>) {
        let mut state = self.lock();
        match &startup {
            _ if startup == state.startup => {}
            Some(text) => tracing::error!("{text}"),
            None => tracing::info!("this node would start with its configuration again"),
        }
        (state.settings, state.startup) = (settings, startup);
    }

    /// Takes the time by which new entries are recorded too late, on a leader below feature level 4.
    pub(crate) fn set_log_ahead(&self, ahead_ms: Option<u64>) {
        self.lock().log_ahead_ms = ahead_ms;
    }

    /// Takes the deadline of the next erasure and what that waits for; `None` if there is nothing to erase.
    pub(crate) fn set_erasure(&self, erasure: Option<(Instant, String)>) {
        self.lock().erasure = erasure;
    }

    /// A sentence if the deadline of an erasure has passed.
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

    /// Takes the reason why the identity provider's keys could not be fetched, if there is one.
    pub(crate) fn set_provider_error(&self, error: Option<String>) {
        self.lock().provider_error = error;
    }

    /// A sentence if the last fetch of the identity provider's keys has failed.
    pub(crate) fn provider_problem(&self) -> Option<String> {
        let error = self.lock().provider_error.clone()?;
        Some(format!(
            "node {} cannot get the identity provider's keys: {error}",
            self.node_id
        ))
    }

    /// Takes an answer, with this node's wall clock before the question and after the answer.
    pub(crate) fn receive(&self, node_id: u64, answer: &GetRoomResponse, asked_ms: [u64; 2]) {
        let answer = Answer {
            at: Instant::now(),
            settings: answer.settings.clone(),
            offset: Offset::measure(answer.wall_clock_ms, asked_ms),
        };
        self.lock().others.insert(node_id, answer);
    }

    /// Takes the ids in `[[peers]]` of the configuration on disk.
    pub(crate) fn set_configured_peers(&self, node_ids: Option<Vec<u64>>) {
        self.lock().configured_peers = node_ids;
    }

    /// The ids in `[[peers]]` of the configuration on disk; `None` if it has not been read.
    pub(crate) fn configured_peers(&self) -> Option<Vec<u64>> {
        self.lock().configured_peers.clone()
    }

    /// A sentence for each setting in which the nodes differ.
    pub(crate) fn differences(&self) -> Vec<String> {
        let state = self.lock();
        let others = state
            .others
            .iter()
            .map(|(id, other)| (*id, &other.settings[..]));
        let own = (self.node_id, &state.settings[..]);
        settings::differences(others.chain([own]).collect())
    }

    /// Returns true if this node would not start again.
    pub(crate) fn would_not_start(&self) -> bool {
        self.lock().startup.is_some()
    }

    /// The greatest difference to another clock that no delay explains, or that to the log's time.
    pub(crate) fn clock_difference_ms(&self) -> u64 {
        let state = self.lock();
        let offsets = state.others.values().filter_map(|other| other.offset);
        let all = offsets
            .map(|offset| offset.certain_ms)
            .chain(state.log_ahead_ms);
        all.max().unwrap_or(0)
    }

    /// Everything that the checks have found.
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
        let startup = state.startup.iter();
        problems.extend(startup.map(|text| Kind::ConfigurationFile.problem(text)));
        let others = state.others.iter();
        let clocks = others.filter_map(|(id, other)| other.offset?.sentence(self.node_id, *id));
        let clocks = clocks.chain(state.log_ahead_ms.map(clocks::log_is_ahead));
        problems.extend(clocks.map(|text| Kind::ClocksDiffer.problem(text)));
        problems
    }

    /// The state, without the nodes that no longer answer.
    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state
            .others
            .retain(|_, other| other.at.elapsed() < RESOURCES_OLD);
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn neither_an_older_node_nor_one_that_has_stopped_answering_differs() {
        let keep = |value| vec![settings::setting("backup.keep", value)];
        let checks = Checks::new(1);
        checks.set_own(keep("7"), None);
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

        tokio::time::advance(RESOURCES_OLD).await;
        assert_eq!(checks.problems(), []);
    }
}
