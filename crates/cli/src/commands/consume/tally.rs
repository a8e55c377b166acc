//! Tracks the messages that the `--exec` program failed or rejected, for the final note and the exit status of
//! `ordo consume`.

use anyhow::{Result, ensure};
use ordo_client::proto::Interface;
use ordo_client::{Answer, Delivery};
use ordo_wire::units::counted;

use super::wait::DeliveryWaiter;
use crate::output;

#[derive(Default)]
pub(super) struct FailureTally {
    has_acknowledged: bool,
    has_used_up_attempts: bool,
    dead_letters: u64,
    /// Sequence of the latest message, if that message was rejected or failed on its last allowed attempt. The message
    /// is counted as a dead letter once the destination's checkpoint passes this sequence.
    failed_sequence: Option<u64>,
    /// True if the message in `failed_sequence` failed on its last allowed attempt. The circuit breaker may still
    /// excuse that attempt.
    was_last_attempt: bool,
    /// The destination's `max_attempts` setting, as last fetched from the cluster.
    max_attempts: u32,
}

impl FailureTally {
    pub(super) async fn add(
        &mut self,
        waiter: &DeliveryWaiter,
        delivery: &Delivery,
        answer: &Answer,
    ) {
        self.settle_failure(delivery.sequence() - 1);
        match answer {
            Answer::Ack => self.has_acknowledged |= delivery.message().is_some(),
            Answer::Reject { .. } => self.failed_sequence = Some(delivery.sequence()),
            Answer::Retry { .. } => {
                let config = fetch_interface(waiter).await.config.unwrap_or_default();
                if let Some(own) = config
                    .destinations
                    .iter()
                    .find(|config| config.name == waiter.destination)
                {
                    self.max_attempts = own.max_attempts;
                }
                if delivery.attempts() + 1 >= self.max_attempts {
                    self.has_used_up_attempts |= !delivery.has_breaker();
                    self.was_last_attempt = true;
                    self.failed_sequence = Some(delivery.sequence());
                }
            }
            Answer::Unavailable { .. } => {}
        }
    }

    /// Prints how many dead letters this run left. Fails if the program used up some message's attempts and accepted no
    /// message, which suggests that the program is broken.
    pub(super) async fn finish(mut self, waiter: &DeliveryWaiter) -> Result<()> {
        if self.failed_sequence.is_some() {
            let states = fetch_interface(waiter).await.destinations;
            let own = states.iter().find(|state| state.name == waiter.destination);
            // A held destination's checkpoint has not passed the failed message, but its attempt count shows whether
            // the attempts were used up.
            self.has_used_up_attempts |= self.was_last_attempt
                && own.is_some_and(|state| state.attempts >= self.max_attempts);
            self.settle_failure(own.map_or(u64::MAX, |state| state.checkpoint));
        }
        if self.dead_letters > 0 {
            output::note(&format!(
                "this run left {}; see `ordo dlq list`",
                counted(self.dead_letters, "dead letter")
            ));
        }
        ensure!(
            self.has_acknowledged || !self.has_used_up_attempts,
            "the program used up a message's attempts, and accepted none"
        );
        Ok(())
    }

    /// Counts the failed message as a dead letter if `checkpoint` has passed it, and then forgets the message.
    fn settle_failure(&mut self, checkpoint: u64) {
        if self
            .failed_sequence
            .take()
            .is_some_and(|failed| failed <= checkpoint)
        {
            self.dead_letters += 1;
            self.has_used_up_attempts |= self.was_last_attempt;
        }
        self.was_last_attempt = false;
    }
}

/// Fetches the interface. If the call fails, returns an empty default, with which a failed message is counted as a dead
/// letter.
async fn fetch_interface(waiter: &DeliveryWaiter) -> Interface {
    waiter
        .admin
        .get_interface(&waiter.interface)
        .await
        .unwrap_or_default()
}
