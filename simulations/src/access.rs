//! Access control in simulation runs whose nodes require roles. These runs use tokens, without TLS.

use crate::faults::LATENCY_MS_MAX;
use crate::run::Notes;
use crate::sim_host::WALL_START_MS;
use ordo_client::proto::{InterfaceConfig, StageConfig};
use ordo_client::{Cluster, Reason, Secret};
use ordo_node::config::{AccessConfig, AccessMode};
use ordo_oracle::access::AccessHistory;
use ordo_oracle::actors::{AccessActor, PROBED_INTERFACES, Raw};
use ordo_oracle::{EventBody, History};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The name of the counter for revocations that overlap a leader change, the hardest case, which every full sweep of
/// simulation seeds must cover.
pub const ACROSS_LEADER_CHANGES: &str = "revocations across leader changes";
/// The maximum delay of a frame that is not lost: the slowest link's latency plus a few ticks.
const DELAY_MAX: Duration = Duration::from_millis(LATENCY_MS_MAX + 100);
/// The pause before retrying the creation of an interface.
const AGAIN: Duration = Duration::from_millis(200);

/// The admin token and access history of a run that requires roles. Clones share the history.
#[derive(Clone)]
pub struct SimAccessControl {
    /// The first admin's token, which the operator and all ordinary clients use.
    pub token: Secret,
    token_file: PathBuf,
    history: Arc<Mutex<AccessHistory>>,
    /// The successive leaders, as (host index, time at which the leader was first seen).
    leaders: Arc<Mutex<Vec<(usize, Duration)>>>,
    notes: Notes,
}

impl SimAccessControl {
    /// Returns `None` unless this seed requires roles, and otherwise writes the admin's token file under `root`. One
    /// seed in eight requires roles. The choice uses no random number, so it does not affect other runs.
    pub fn of(seed: u64, root: &Path, notes: &Notes) -> Option<Self> {
        if seed % 8 != 4 {
            return None;
        }
        let token = Secret::from_random([7; 32]);
        let token_file = root.join("admin.token");
        let written = std::fs::write(&token_file, token.expose());
        written.expect("the run's temporary directory can be written");
        notes.line("roles are required");
        notes.count("runs with roles required");
        Some(Self {
            token,
            token_file,
            history: Arc::new(Mutex::new(AccessHistory {
                admin: "token:admin".to_owned(),
                ..AccessHistory::default()
            })),
            leaders: Arc::default(),
            notes: notes.clone(),
        })
    }

    /// Returns the nodes' `[access]` configuration.
    pub fn config(&self) -> AccessConfig {
        AccessConfig {
            mode: AccessMode::Required,
            admin_token_file: Some(self.token_file.clone()),
            ..AccessConfig::default()
        }
    }

    /// Creates the interfaces that the access actor probes, and returns the actor. No worker serves their stage, so
    /// they produce no watch events.
    pub async fn actor(&self, cluster: &Cluster, raw: Raw) -> AccessActor {
        let config = InterfaceConfig {
            stages: vec![StageConfig {
                name: "probe".to_owned(),
                ..StageConfig::default()
            }],
            ..InterfaceConfig::default()
        };
        for name in PROBED_INTERFACES {
            while let Err(error) = cluster.admin().create_interface(name, config.clone()).await
                && error.refusal().reason != Reason::InterfaceExists
            {
                tokio::time::sleep(AGAIN).await;
            }
        }
        let notes = self.notes.clone();
        AccessActor {
            raw,
            history: Arc::clone(&self.history),
            clock: Box::new(move || Duration::from_micros(notes.now_us())),
            wall_start_ms: WALL_START_MS,
            delay_max: DELAY_MAX,
        }
    }

    /// Records that a wall clock is wrong from now until `until`.
    pub fn skew(&self, until: Duration) {
        self.history.lock().skewed.get_or_insert(self.now()..=until);
    }

    /// Records the host index of the current leader, if the leader has changed.
    pub fn saw_leader(&self, leader: usize) {
        let mut leaders = self.leaders.lock();
        if leaders.last().is_none_or(|(last, _)| *last != leader) {
            leaders.push((leader, self.now()));
        }
    }

    /// Checks the access actor's history against the audit trail in `history`, and records any violations.
    pub fn judge(&self, history: &History) {
        let audit = history.events.iter().find_map(|event| match &event.body {
            EventBody::FinalAudit(trail) => Some(&trail.rows[..]),
            _ => None,
        });
        let access = self.history.lock();
        let probes: usize = access.tokens.values().map(|token| token.probes.len()).sum();
        let tokens = access.tokens.len();
        self.notes.line(format_args!(
            "judging {probes} requests with {tokens} tokens"
        ));
        for (check, what) in access.check(audit) {
            self.notes.violation(check, what);
        }
        let changes: Vec<_> = self
            .leaders
            .lock()
            .iter()
            .skip(1)
            .map(|(_, at)| *at)
            .collect();
        (0..access.revocations_across(&changes))
            .for_each(|_| self.notes.count(ACROSS_LEADER_CHANGES));
    }

    fn now(&self) -> Duration {
        Duration::from_micros(self.notes.now_us())
    }
}
