//! What systemd expects of a service: notifications if `NOTIFY_SOCKET` is set, priorities for the journal, and SIGHUP.

use std::sync::LazyLock;
use std::{env, io};

use sd_notify::NotifyState;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tracing::Level;

/// The variable names the journal's device and inode. It is also inherited by processes whose output goes elsewhere.
static LOGS_TO_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    rustix::fs::fstat(io::stderr()).is_ok_and(|file| {
        env::var("JOURNAL_STREAM") == Ok(format!("{}:{}", file.st_dev, file.st_ino))
    })
});

/// Puts the syslog priority before each line, if standard error is the journal.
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

/// Keeps SIGHUP from ending the process. Only the identity provider's keys need it: files are followed all the time.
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

/// Reports that the process accepts connections. That does not mean that the cluster has a leader: a new node has to
/// start before `ordo cluster init`, and the first node after a power failure before the others.
pub fn ready() {
    notify(NotifyState::Ready);
}

/// Reports that the process has begun to shut down.
pub fn stopping() {
    notify(NotifyState::Stopping);
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(std::slice::from_ref(&state)) {
        tracing::warn!(%error, "{state} could not be sent to the supervisor at NOTIFY_SOCKET");
    }
}
