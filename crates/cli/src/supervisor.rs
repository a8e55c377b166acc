//! Notifications for systemd (`sd_notify`). Without `NOTIFY_SOCKET` in the environment, nothing is sent.

use sd_notify::NotifyState;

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
