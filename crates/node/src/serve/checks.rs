//! Keeps this node's own results in `NodeHealthChecks` up to date: its settings, and whether it could
//! restart with the files now on disk.

use crate::checks::settings::{self, SettingsContext};
use crate::checks::startup::{RestartCheck, RestartCheckResult};
use crate::config::Config;
use crate::context::Context;
use crate::identity::IDENTITY;
use ordo_storage::Member;
use ordo_wire::internal::v1::SharedSetting;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Interval at which the metadata of the configuration, TLS and identity files is polled for changes.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// Interval between checks that the node could restart, while no file changes. The result can still change, because
/// certificates expire and ports get taken. A check loads keys and the system's CAs, which is too costly to do every
/// second.
const CHECK_EVERY: Duration = Duration::from_secs(30);
/// Interval between checks that the node could restart, while the last check has failed.
const FAILED_CHECK_EVERY: Duration = Duration::from_secs(3);

/// Detects changes to a file: its inode, length, and ctime in seconds and nanoseconds. `None` if the file is missing.
type FileVersion = Option<(u64, u64, i64, i64)>;

/// The time, inputs and result of the last check that the node could restart.
#[derive(Default)]
struct LastRestartCheck {
    at: Option<Instant>,
    members: BTreeMap<u64, Member>,
    circumstances: SettingsContext,
    versions: Vec<FileVersion>,
    checked: RestartCheckResult,
}

/// Periodically checks this node's settings and its ability to restart, until `stop` is canceled.
pub(super) async fn run(context: Arc<Context>, stop: CancellationToken) {
    stop.run_until_cancelled(watch_files(&context)).await;
}

async fn watch_files(context: &Arc<Context>) {
    let mut last = LastRestartCheck::default();
    loop {
        let shared = Arc::clone(context);
        let look = move || (last.update(&shared), last);
        // `spawn_blocking` fails only while the runtime shuts down.
        let Ok((settings, updated)) = tokio::task::spawn_blocking(look).await else {
            return;
        };
        last = updated;
        if let Some(settings) = settings {
            let checked = &mut last.checked;
            if let (None, Some(next)) = (&checked.problem, &checked.next) {
                let reason = super::tls::test_restart_settings(context, next).await;
                checked.problem =
                    reason.map(|reason| RestartCheck::problem_text(&context.config, vec![reason]));
            }
            let checks = &context.peers.checks;
            let next = checked.next.as_ref();
            checks.set_configured_peers(
                next.map(|config| config.peers.iter().map(|peer| peer.node_id).collect()),
            );
            checks.set_local_results(settings, checked.problem.clone());
        }
        sleep(POLL_EVERY).await;
    }
}

impl LastRestartCheck {
    /// Repeats the restart check if an input has changed or the interval has passed, and then returns the settings that
    /// are compared between nodes. Returns `None` if no check was needed. Does blocking I/O.
    fn update(&mut self, context: &Context) -> Option<Vec<SharedSetting>> {
        let config = &*context.config;
        let gate = &context.gate;
        let members = super::resource_exchange::members(&context.raft);
        let circumstances = SettingsContext {
            members: members.keys().copied().collect(),
            first_admins: (!gate.access().has_admin()).then(|| gate.first_admins.clone()),
            first_recipients: (self.circumstances.first_recipients.clone())
                .or_else(|| settings::recipients(config.backup.as_ref()?)),
        };
        let versions = versions(config, &self.checked.files);
        let period = match self.checked.problem {
            Some(_) => FAILED_CHECK_EVERY,
            None => CHECK_EVERY,
        };
        if self.at.is_some_and(|at| at.elapsed() < period)
            && versions == self.versions
            && members == self.members
            && circumstances == self.circumstances
        {
            return None;
        }
        let running = RestartCheck {
            config,
            storage_id: context.identity.storage_id(),
            member: members.get(&config.node_id),
            has_peers: members.len() > 1,
        };
        let checked = running.check();
        let own = settings::shared_settings(config, &circumstances);
        *self = Self {
            at: Some(Instant::now()),
            members,
            circumstances,
            versions,
            checked,
        };
        Some(own)
    }
}

fn versions(config: &Config, named: &[PathBuf]) -> Vec<FileVersion> {
    let mut paths = config.files();
    paths.extend(
        config
            .source
            .as_ref()
            .and_then(|source| source.file.clone()),
    );
    paths.push(config.data_dir.join(IDENTITY));
    let version = |path: &PathBuf| {
        let file = path.metadata().ok()?;
        Some((file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
    };
    paths.iter().chain(named).map(version).collect()
}
