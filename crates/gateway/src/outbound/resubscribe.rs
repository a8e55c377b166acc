//! Pauses before a subscription that the cluster ended is tried again.

use std::time::Duration;

use ordo_client::ConsumeError;

use crate::backoff::Backoff;
use crate::denials::Denials;

/// Shortest and longest pause before a subscription that the cluster ended is tried again.
const RESUBSCRIBE_MIN: Duration = Duration::from_secs(1);
const RESUBSCRIBE_MAX: Duration = Duration::from_secs(30);
/// Pause before a subscription is tried again after a refusal of the gateway's credentials or role.
pub(crate) const RESUBSCRIBE_DENIED: Duration = Duration::from_secs(5);

/// The failures of one destination's subscriptions.
pub(crate) struct Resubscribe {
    denials: Denials,
    pauses: Backoff,
    /// The last error, which is logged once and not with each try.
    logged: Option<String>,
}

impl Resubscribe {
    pub(crate) fn new(denials: Denials) -> Self {
        Self {
            denials,
            pauses: Backoff::new(RESUBSCRIBE_MIN, RESUBSCRIBE_MAX),
            logged: None,
        }
    }

    /// Reports the end of a subscription, which may have `delivered` something, and returns the pause before the next.
    pub(crate) fn pause(
        &mut self,
        interface: &str,
        destination: &str,
        error: &ConsumeError,
        delivered: bool,
    ) -> Duration {
        if delivered {
            self.pauses.reset();
            self.logged = None;
        }
        let text = error.to_string();
        if self.logged.as_ref() != Some(&text) {
            tracing::warn!(interface, destination, %error, "cannot receive deliveries from the cluster; retrying");
            self.logged = Some(text);
        }
        match error {
            ConsumeError::Ended(refusal) if self.denials.record(refusal, RESUBSCRIBE_DENIED) => {
                RESUBSCRIBE_DENIED
            }
            _ => self.pauses.next(),
        }
    }
}
