//! Tracks the messages that the `--exec` program failed or rejected, for the final note and the exit status of
//! `ordo consume`.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use ordo_client::proto::Interface;
use ordo_client::{Answer, AnswerBasis, Delivery};
use ordo_wire::units::counted;

use super::wait::DeliveryWaiter;
use crate::output;

#[derive(Default)]
pub(super) struct FailureTally {
    has_acknowledged: bool,
    has_used_up_attempts: bool,
    dead_letters: u64,
    /// The messages whose latest try may have failed them, and whether that was the last allowed attempt. Each counts
    /// as a dead letter once the destination's checkpoint passes it. There are several only during a look-ahead.
    failing: BTreeMap<u64, bool>,
    /// The destination's `max_attempts` setting, as last fetched from the cluster.
    max_attempts: u32,
}

impl FailureTally {
    pub(super) async fn add(
        &mut self,
        waiter: &DeliveryWaiter,
        delivery: &Delivery,
        answer: &Answer,
        basis: AnswerBasis,
    ) {
        let sequence = delivery.sequence();
        self.failing.remove(&sequence);
        match answer {
            Answer::Ack => {
                self.has_acknowledged |= delivery.message().is_some();
                self.settle_through(sequence);
            }
            Answer::Unavailable { .. } if basis != AnswerBasis::Crash => {}
            Answer::Reject { .. } | Answer::Unavailable { .. } => {
                self.failing.insert(sequence, false);
            }
            Answer::Retry { .. } => {
                let config = fetch_interface(waiter).await.config.unwrap_or_default();
                if let Some(own) = config
                    .destinations
                    .iter()
                    .find(|config| config.name == waiter.destination)
                {
                    self.max_attempts = own.max_attempts;
                }
                let is_last = delivery.attempts() + 1 >= self.max_attempts;
                // Where failures need evidence, a program that accepts nothing fails nothing, but is still broken.
                self.has_used_up_attempts |=
                    is_last && (delivery.needs_evidence() || !delivery.has_breaker());
                let is_look_ahead = self.failing.range(..sequence).next().is_some();
                if is_last || is_look_ahead {
                    self.failing.insert(sequence, is_last);
                }
            }
        }
    }

    /// Prints how many dead letters this run left. Fails if the program used up some message's attempts and accepted no
    /// message, which suggests that the program is broken.
    pub(super) async fn finish(mut self, waiter: &DeliveryWaiter) -> Result<()> {
        if !self.failing.is_empty() {
            let states = fetch_interface(waiter).await.destinations;
            let own = states.iter().find(|state| state.name == waiter.destination);
            // A held destination's checkpoint has not passed the failed message, but its attempt count shows whether
            // the attempts were used up.
            self.has_used_up_attempts |= self.failing.values().any(|is_last| *is_last)
                && own.is_some_and(|state| state.attempts >= self.max_attempts);
            self.settle_through(own.map_or(u64::MAX, |state| state.checkpoint));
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

    /// Counts the failing messages that `checkpoint` has passed as dead letters.
    pub(super) fn settle_through(&mut self, checkpoint: u64) {
        for (_, was_last_attempt) in self.failing.extract_if(..=checkpoint, |_, _| true) {
            self.dead_letters += 1;
            self.has_used_up_attempts |= was_last_attempt;
        }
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
