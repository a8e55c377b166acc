//! Waits for the next delivery of `ordo consume`, and tells the user why none arrives.

use std::time::Duration;

use anyhow::{Result, bail};
use ordo_client::proto::ListHeldRequest;
use ordo_client::{Admin, CallError, Delivery, GrantState, Subscription};
use ordo_wire::request::destination_or_default;
use tokio::time::{Instant, timeout};

use crate::commands::is_refused_handshake;
use crate::exit::UnavailableError;
use crate::output;
use crate::views::is_key_hold;

/// How long to wait for a delivery before finding out and printing why none arrives.
const EXPLAIN_WAIT_AFTER: Duration = Duration::from_secs(1);
/// Interval at which the cluster is polled for holds while no delivery arrives.
const HOLD_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Interval at which the state of the grant is checked while no delivery arrives.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Waits for one destination's deliveries, enforces `--idle`, and prints the reason for a long wait.
pub struct DeliveryWaiter {
    pub admin: Admin,
    pub interface: String,
    pub destination: String,
    /// The `--idle` timeout: the command ends if it holds the grant and receives nothing for this long.
    pub idle: Option<Duration>,
    /// Minimum time to wait for the grant before failing. Applies only if `idle` is set.
    pub grant_timeout: Duration,
    /// The most recently printed reason for waiting, kept so that it is not printed again.
    pub last_printed_cause: Option<String>,
    /// Whether to call `ListHeld`. Cleared once that call is denied, so that polling does not fill the audit trail with
    /// denials.
    pub may_list_held: bool,
}

impl DeliveryWaiter {
    /// Returns the next delivery, or `None` if the subscription has ended or the `--idle` timeout has expired. Prints
    /// the reason for waiting whenever it changes.
    pub async fn next(&mut self, subscription: &mut Subscription) -> Result<Option<Delivery>> {
        let began = Instant::now();
        let mut idle_since = began;
        let mut ask_at = began + EXPLAIN_WAIT_AFTER;
        loop {
            if let Ok(next) = timeout(CHECK_EVERY, subscription.next()).await {
                return Ok(next.transpose()?);
            }
            let Some(cause) = describe_missing_grant(&subscription.state()) else {
                let is_idle = self.idle.is_some_and(|idle| idle_since.elapsed() >= idle);
                if is_idle || Instant::now() >= ask_at {
                    tokio::select! {
                        biased;
                        next = subscription.next() => return Ok(next.transpose()?),
                        hold = self.describe_hold() => self.print_if_changed(hold),
                    }
                    ask_at = Instant::now() + HOLD_POLL_INTERVAL;
                }
                if is_idle {
                    return Ok(None);
                } else {
                    continue;
                }
            };
            // Time without the grant does not count as idle, because messages may be waiting.
            idle_since = Instant::now();
            let limit = self.idle.map(|idle| idle.max(self.grant_timeout));
            if limit.is_some_and(|limit| began.elapsed() >= limit) {
                bail!(UnavailableError(format!(
                    "stopped waiting for {}: still {cause}",
                    self.interface
                )));
            }
            if began.elapsed() >= EXPLAIN_WAIT_AFTER {
                self.print_if_changed(Some(cause));
            }
        }
    }

    /// Makes one probe call, and resolves to its error if the TLS handshake is refused. Otherwise never resolves.
    pub fn refused_handshake(&self) -> impl Future<Output = CallError> + use<> {
        let admin = self.admin.clone();
        let interface = self.interface.clone();
        async move {
            match admin.get_interface(&interface).await {
                Err(error) if is_refused_handshake(&error) => error,
                _ => std::future::pending().await,
            }
        }
    }

    fn print_if_changed(&mut self, cause: Option<String>) {
        if let Some(text) = cause.as_ref()
            && cause != self.last_printed_cause
        {
            output::note(text);
        }
        self.last_printed_cause = cause;
    }

    async fn describe_operator_or_repair_hold(&self) -> Option<String> {
        let name = destination_or_default(&self.destination);
        let states = self
            .admin
            .get_interface(&self.interface)
            .await
            .ok()?
            .destinations;
        let state = states.iter().find(|state| state.name == name)?;
        let hold = match (&state.operator_hold, &state.repair_hold) {
            (Some(_), _) => "has an operator hold",
            (None, Some(_)) => "is held by a repair",
            (None, None) => return None,
        };
        Some(format!(
            "waiting: {name} {hold} (`ordo why {}`)",
            self.interface
        ))
    }

    /// Describes a hold that blocks delivery to this destination, if there is one. Errors are ignored, because the
    /// description is only informative.
    async fn describe_hold(&mut self) -> Option<String> {
        if let Some(text) = self.describe_operator_or_repair_hold().await {
            return Some(text);
        }
        if !self.may_list_held {
            return None;
        }
        let request = ListHeldRequest {
            prefix: self.interface.clone(),
            limit: 20,
            ..ListHeldRequest::default()
        };
        let page = self.admin.list_held(request).await;
        self.may_list_held = !page
            .as_ref()
            .is_err_and(|error| error.refusal().is_about_credentials());
        let held = page.ok()?.held.into_iter().find(|held| {
            let is_for_this = held.destination.is_empty() || held.destination == self.destination;
            held.interface == self.interface && held.expired_orders == 0 && is_for_this
        })?;
        let what = if !is_key_hold(&held) {
            "messages"
        } else {
            "messages with its key"
        };
        Some(format!(
            "waiting: #{} has failed, and later {what} are held until an operator resolves it (`ordo held {}`)",
            held.sequence, self.interface
        ))
    }
}

fn describe_missing_grant(state: &GrantState) -> Option<String> {
    match state {
        GrantState::Connecting => Some("waiting for a leader to accept this consumer".to_owned()),
        GrantState::Waiting { holder } => Some(format!(
            "waiting for the destination, which is assigned to {holder}"
        )),
        GrantState::Granted { .. } | GrantState::Ended => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_without_the_grant_says_who_has_it() {
        let holder = "lab-1".to_owned();
        let text = describe_missing_grant(&GrantState::Waiting { holder });
        assert!(text.is_some_and(|text| text.contains("lab-1")));
        let granted = GrantState::Granted {
            epoch: 1,
            checkpoint: 0,
        };
        assert_eq!(describe_missing_grant(&granted), None);
    }
}
