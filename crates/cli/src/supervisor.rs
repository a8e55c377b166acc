//! systemd integration: readiness notifications if `NOTIFY_SOCKET` is set, log priorities for the journal, and SIGHUP
//! handling.

use std::sync::LazyLock;
use std::{env, io};

use sd_notify::NotifyState;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tracing::Level;

/// Whether standard error is connected to the systemd journal. `JOURNAL_STREAM` holds the journal's device and inode,
/// which must be compared with standard error's, because processes whose output is redirected also inherit the
/// variable.
static LOGS_TO_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    rustix::fs::fstat(io::stderr()).is_ok_and(|file| {
        env::var("JOURNAL_STREAM") == Ok(format!("{}:{}", file.st_dev, file.st_ino))
    })
});

/// Prefixes each line with its syslog priority if standard error is the journal. Otherwise returns `text` unchanged.
pub fn with_priority(level: Level, text: &str) -> String {
    if !*LOGS_TO_JOURNAL {
        return text.to_owned();
    }
    let priority = match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    };
    text.lines()
        .map(|line| format!("<{priority}>{line}\n"))
        .collect()
}

/// Handles SIGHUP, which would otherwise terminate the process, by reloading the identity provider's keys. Certificate
/// and key files need no signal, because they are watched for changes continuously.
pub fn reload_on_hangup(runtime: &Runtime) -> io::Result<()> {
    let _entered = runtime.enter();
    let mut hangups = signal(SignalKind::hangup())?;
    runtime.spawn(async move {
        while hangups.recv().await.is_some() {
            ordo_node::reload_provider_keys();
            tracing::info!("SIGHUP: changed certificates and keys are reloaded; a changed configuration file needs a restart");
        }
    });
    Ok(())
}

/// Notifies systemd that the process accepts connections. This does not imply that the cluster has a leader: a new node
/// must be up before `ordo cluster init` can run, and after a power failure one node has to start before the others.
pub fn ready() {
    notify(NotifyState::Ready);
}

/// Notifies systemd that the process has begun to shut down.
pub fn stopping() {
    notify(NotifyState::Stopping);
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(std::slice::from_ref(&state)) {
        tracing::warn!(%error, "{state} could not be sent to the supervisor at NOTIFY_SOCKET");
    }
}
