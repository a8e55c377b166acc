//! Counts what became of the messages that a program did not accept.

use anyhow::{Result, ensure};
use ordo_client::proto::Interface;
use ordo_client::{Answer, Delivery};
use ordo_wire::units::counted;

use super::wait::Waiter;
use crate::output;

#[derive(Default)]
pub(super) struct Tally {
    has_acknowledged: bool,
    has_used_up_attempts: bool,
    dead_letters: u64,
    /// The last message, if it has failed for good. It is a dead letter once the destination has gone on behind it.
    failed: Option<u64>,
    /// That was its last attempt, unless the circuit breaker has excused it.
    was_last_attempt: bool,
    /// The destination's setting, as it was last read.
    max_attempts: u32,
}

impl Tally {
    pub(super) async fn add(&mut self, waiter: &Waiter, delivery: &Delivery, answer: &Answer) {
        self.pass(delivery.sequence() - 1);
        match answer {
            Answer::Ack => self.has_acknowledged |= delivery.message().is_some(),
            Answer::Reject { .. } => self.failed = Some(delivery.sequence()),
            Answer::Retry { .. } => {
                let config = read(waiter).await.config.unwrap_or_default();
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
                    self.failed = Some(delivery.sequence());
                }
            }
            Answer::Unavailable { .. } => {}
        }
    }

    /// Reports the dead letters, and fails if the program seems to fail for every message.
    pub(super) async fn finish(mut self, waiter: &Waiter) -> Result<()> {
        if self.failed.is_some() {
            let states = read(waiter).await.destinations;
            let own = states.iter().find(|state| state.name == waiter.destination);
            // A destination that is held keeps the count.
            self.has_used_up_attempts |= self.was_last_attempt
                && own.is_some_and(|state| state.attempts >= self.max_attempts);
            self.pass(own.map_or(u64::MAX, |state| state.checkpoint));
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

    fn pass(&mut self, checkpoint: u64) {
        if self
            .failed
            .take()
            .is_some_and(|failed| failed <= checkpoint)
        {
            self.dead_letters += 1;
            self.has_used_up_attempts |= self.was_last_attempt;
        }
        self.was_last_attempt = false;
    }
}

/// Without a response it is empty, and the tally assumes the worse outcome.
async fn read(waiter: &Waiter) -> Interface {
    waiter
        .admin
        .get_interface(&waiter.interface)
        .await
        .unwrap_or_default()
}
