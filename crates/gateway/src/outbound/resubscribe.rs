//! The backoff before subscribing again after the cluster has ended a subscription.

use std::time::Duration;

use ordo_client::ConsumeError;

use crate::backoff::Backoff;
use crate::denials::DenialTracker;

/// The first pause before subscribing again after the cluster has ended a subscription. The pause doubles up to
/// `RESUBSCRIBE_MAX`.
const RESUBSCRIBE_MIN: Duration = Duration::from_secs(1);
const RESUBSCRIBE_MAX: Duration = Duration::from_secs(30);
/// Pause before a subscription is tried again after a refusal of the gateway's credentials or role.
pub(crate) const RESUBSCRIBE_DENIED: Duration = Duration::from_secs(5);

/// Computes the backoff, and limits the logging, for the failed subscriptions of one destination.
pub(crate) struct ResubscribeBackoff {
    denials: DenialTracker,
    pauses: Backoff,
    /// The last error that was logged, so that the same error is not logged again on each retry.
    logged: Option<String>,
}

impl ResubscribeBackoff {
    pub(crate) fn new(denials: DenialTracker) -> Self {
        Self {
            denials,
            pauses: Backoff::new(RESUBSCRIBE_MIN, RESUBSCRIBE_MAX),
            logged: None,
        }
    }

    /// Logs the error that ended a subscription, and returns the pause before subscribing again. `delivered` is true if
    /// the subscription delivered a message, which resets the backoff.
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
