//! The runs in which the nodes require roles. They use tokens, and no TLS.

use crate::faults::LATENCY_MS_MAX;
use crate::run::Notes;
use crate::sim_host::WALL_START_MS;
use ordo_client::proto::{InterfaceConfig, StageConfig};
use ordo_client::{Cluster, Reason, Secret};
use ordo_node::config::{AccessConfig, AccessMode};
use ordo_oracle::access::AccessHistory;
use ordo_oracle::actors::{AccessActor, PROBED_INTERFACES, Raw};
use ordo_oracle::{EventBody, History};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The count that shows that a sweep has tested revocations where they are hardest.
pub const ACROSS_LEADER_CHANGES: &str = "revocations across leader changes";
/// The longest time that a frame takes: the slowest link, and some ticks. A lost one never arrives.
const DELAY_MAX: Duration = Duration::from_millis(LATENCY_MS_MAX + 100);
/// Pause before an interface is created again.
const AGAIN: Duration = Duration::from_millis(200);

/// Access control in a run that requires roles. Clones share their records.
#[derive(Clone)]
pub struct Secure {
    /// The first admin's token, which the operator and all ordinary clients use.
    pub token: Secret,
    token_file: PathBuf,
    history: Arc<Mutex<AccessHistory>>,
    /// Each leader in turn, with the time at which it was first seen.
    leaders: Arc<Mutex<Vec<(usize, Duration)>>>,
    notes: Notes,
}

impl Secure {
    /// Writes the admin's token below `root`, if this seed requires roles. One in eight does; that is not drawn, so that
    /// it changes no other run.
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

    /// The nodes' configuration.
    pub fn config(&self) -> AccessConfig {
        AccessConfig {
            mode: AccessMode::Required,
            admin_token_file: Some(self.token_file.clone()),
            ..AccessConfig::default()
        }
    }

    /// Creates the interfaces that the actor needs, and returns it. Nobody works on their stage, so no watch tells of them.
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
        lock(&self.history).skewed.get_or_insert(self.now()..=until);
    }

    /// Records the node that leads now.
    pub fn saw_leader(&self, leader: usize) {
        let mut leaders = lock(&self.leaders);
        if leaders.last().is_none_or(|(last, _)| *last != leader) {
            leaders.push((leader, self.now()));
        }
    }

    /// Checks what the actor has recorded, with the audit trail in `history`.
    pub fn judge(&self, history: &History) {
        let audit = history.events.iter().find_map(|event| match &event.body {
            EventBody::FinalAudit(trail) => Some(&trail.rows[..]),
            _ => None,
        });
        let access = lock(&self.history);
        let probes: usize = access.tokens.values().map(|token| token.probes.len()).sum();
        let tokens = access.tokens.len();
        self.notes.line(format_args!(
            "judging {probes} requests with {tokens} tokens"
        ));
        for (check, what) in access.check(audit) {
            self.notes.violation(check, what);
        }
        let changes: Vec<_> = lock(&self.leaders)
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

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic is reported elsewhere, and ends the run.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
