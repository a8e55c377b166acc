//! The additional state of a [relay's](crate::SubscribeTo::relay) subscription, which avoids resending a message after
//! a reconnect.

use super::{FlushHint, ReceivedDelivery, SubscriptionInner, SubscriptionState};
use crate::consumer::{GrantState, Position};
use ordo_wire::v1::answer::Answer as Kind;
use ordo_wire::v1::delivery::Content;
use ordo_wire::v1::{DelayCause, ReceiverReply, RelayReport, RelayUpdate, SubscriptionGranted};

/// The state of a relay's grant and destination, as far as the relay knows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Standing {
    /// The state of the relay's grant.
    pub grant: GrantState,
    /// The leader's latest update about the destination, which may be from an earlier grant.
    pub update: RelayUpdate,
    /// The position of the last message that no longer needs an answer, because it was acknowledged or withdrawn;
    /// `None` without a current grant.
    pub done_through: Option<Position>,
}

#[derive(Default)]
pub(super) struct RelayState {
    update: RelayUpdate,
    /// True if the [`Standing`] has changed since `take_standing` last returned it.
    has_changed: bool,
    /// The sequence that the relay has started to send, and that may have reached the receiver. Cleared once the
    /// cluster has recorded the answer.
    begun: Option<u64>,
    /// The last answer other than an acknowledgment, kept until the cluster has recorded it, so that it can be sent
    /// again after a reconnect.
    unconfirmed: Option<Box<UnconfirmedAnswer>>,
    /// The epoch since which every increase was caused by the relay's own reconnects. A recorded retry or rejection
    /// would raise the epoch too, so the cluster has recorded none since this epoch.
    renewed_from: u64,
    /// The sequence of a delivery that is taking too long, and the cause and reason to report to the leader.
    delay: Option<(u64, DelayCause, String)>,
    /// The relay's status (hold confirmation and delivery delay) as last sent to the leader under this grant.
    reported: RelayReport,
}

/// A relay's answer, other than an acknowledgment, that the cluster has not recorded yet, with the delivery that it
/// answers.
struct UnconfirmedAnswer {
    received: ReceivedDelivery,
    kind: Kind,
    reply: Option<ReceiverReply>,
}

impl UnconfirmedAnswer {
    /// Returns true if `again` is a redelivery of the answered message and shows that the cluster did not record the
    /// answer, which should then be sent again.
    ///
    /// A recorded answer normally raises the message's count of attempts or repeats. But a refusal that the circuit
    /// breaker has excused counts no attempt, and the message may be redelivered hours later. Only the epoch then tells
    /// the cases apart: after a refusal in epoch 3, a reconnect gets epoch 4 if the answer was lost, and 5 if it was
    /// recorded.
    fn applies_to(&self, again: &ReceivedDelivery, renewed_from: u64) -> bool {
        let before = &self.received;
        let edits = |received: &ReceivedDelivery| match &received.wire.content {
            Some(Content::Message(message)) => Some(message.edits),
            _ => None,
        };
        let is_counted = match &self.kind {
            Kind::Unavailable(_) => again.wire.repeats != before.wire.repeats,
            _ => again.wire.attempts != before.wire.attempts,
        };
        let is_refusal = !matches!(&self.kind, Kind::Unavailable(answer) if answer.sent);
        let may_be_stale = is_refusal
            && (before.grant.has_breaker || again.grant.has_breaker)
            && before.grant.epoch < renewed_from;
        again.grant.position(again.wire.sequence) == before.grant.position(before.wire.sequence)
            && edits(again) == edits(before)
            && !is_counted
            && !may_be_stale
    }
}

impl RelayState {
    /// Records a new grant. `is_renewal` is true for the first grant on a stream, if its epoch directly follows the
    /// relay's previous epoch.
    pub(super) fn on_granted(&mut self, granted: &SubscriptionGranted, is_renewal: bool) {
        if !is_renewal {
            self.renewed_from = granted.epoch;
        }
        self.finish_through(granted.checkpoint);
    }

    /// Clears the message that the relay has started to send, the unconfirmed answer and the reported delay, each if
    /// its sequence is at most `sequence`.
    fn finish_through(&mut self, sequence: u64) {
        self.begun.take_if(|begun| *begun <= sequence);
        self.unconfirmed
            .take_if(|kept| kept.received.wire.sequence <= sequence);
        self.delay.take_if(|(delayed, ..)| *delayed <= sequence);
    }

    /// Records that the grant has ended. The message that the relay has started to send can be forgotten, because the
    /// leader itself counts it as a possible repeat.
    pub(super) fn on_revoked(&mut self) {
        self.begun = None;
        self.delay = None;
    }

    pub(super) fn grant_changed(&mut self) {
        self.has_changed = true;
        self.reported = RelayReport::default();
    }
}

impl SubscriptionInner {
    /// Returns true if a relay's message may have reached the receiver, and the cluster has not recorded the answer
    /// yet.
    pub(in crate::consumer) fn is_under_way(&self) -> bool {
        self.relay
            .as_ref()
            .is_some_and(|relay| relay.begun.is_some())
    }

    /// Returns the sequence that a relay may acknowledge although it was not delivered under the current grant: the
    /// message that the relay started to send earlier, if that is the first unacknowledged one and the leader has sent
    /// an update for this epoch.
    pub(super) fn acknowledgeable_head(&self) -> Option<u64> {
        let relay = self.relay.as_ref()?;
        relay
            .begun
            .filter(|begun| relay.update.epoch == self.epoch && *begun == self.acked + 1)
    }

    /// Returns the state of the relay's grant and destination if it has changed since the last call.
    pub(in crate::consumer) fn take_standing(&mut self) -> Option<Standing> {
        let relay = self.relay.as_mut().filter(|relay| relay.has_changed)?;
        relay.has_changed = false;
        let withdrawn = if relay.update.epoch == self.epoch {
            relay.update.withdrawn_sequence
        } else {
            0
        };
        Some(Standing {
            grant: self.grant_state.clone(),
            update: relay.update,
            done_through: self
                .grant
                .map(|grant| grant.position(self.acked.max(withdrawn))),
        })
    }

    /// Sends the relay's unconfirmed answer again if the next queued delivery is the same message and the answer was
    /// not recorded. Otherwise discards the answer as stale, unless no delivery is queued yet.
    pub(super) fn resend_unconfirmed(&mut self) -> Option<FlushHint> {
        let relay = self.relay.as_mut()?;
        let next = self.queue.front()?;
        let kept = relay.unconfirmed.as_ref()?;
        if !kept.applies_to(next, relay.renewed_from) {
            relay.finish_through(u64::MAX);
            return None;
        }
        let sequence = next.wire.sequence;
        let kind = kept.kind.clone();
        let reply = kept.reply.clone();
        self.void = true;
        self.queue.clear();
        Some(self.set_answer(sequence, kind, reply))
    }

    /// Returns the relay's current status (hold confirmation and delivery delay) if it differs from the last one sent,
    /// and the leader has sent an update for this grant.
    fn due_report(&self) -> Option<RelayReport> {
        let relay = self.relay.as_ref()?;
        let (_, cause, delay) = relay.delay.clone().unwrap_or_default();
        let report = RelayReport {
            hold_turn: relay.update.hold_turn,
            is_under_way: relay.update.hold_turn != 0 && relay.begun.is_some(),
            delay,
            delay_cause: cause.into(),
            ..RelayReport::default()
        };
        (self.grant?.epoch == relay.update.epoch && report != relay.reported).then_some(report)
    }

    pub(super) fn list_report(&mut self) -> FlushHint {
        if self.due_report().is_none() {
            return FlushHint::default();
        }
        self.list_urgently()
    }
}

impl SubscriptionState {
    pub(in crate::consumer) fn on_relay_update(&self, update: RelayUpdate) -> FlushHint {
        let state = &mut *self.state();
        if let Some(relay) = &mut state.relay
            && update.epoch == state.epoch
        {
            relay.update = update;
            relay.has_changed = true;
            relay.finish_through(update.withdrawn_sequence);
            self.changed.notify_one();
        }
        if state.has_answers() {
            state.list_urgently()
        } else {
            state.list_report()
        }
    }

    /// Records that the relay starts to send a delivery, and returns true, unless the delivery is no longer valid or
    /// the destination is under an operator hold. The message that confirms a hold to the leader is built under the
    /// same lock, so no delivery can begin after the confirmation.
    pub(in crate::consumer) fn try_begin(&self, received: &ReceivedDelivery) -> bool {
        let mut state = self.state();
        if state.void || state.grant != Some(received.grant) {
            return false;
        }
        if let Some(relay) = &mut state.relay {
            if relay.update.hold_turn != 0 && relay.update.epoch == received.grant.epoch {
                return false;
            }
            relay.begun = Some(received.wire.sequence);
        }
        true
    }

    /// Saves a relay's answer until the cluster has recorded it. Returns `None` if the caller should send the answer
    /// normally, because this is not a relay or the delivery's grant is still current. Otherwise the answer is sent
    /// when the message is redelivered, which may already have happened.
    pub(in crate::consumer) fn keep_relay_answer(
        &self,
        received: &ReceivedDelivery,
        kind: &Kind,
        reply: Option<&ReceiverReply>,
    ) -> Option<FlushHint> {
        let state = &mut *self.state();
        state.relay.as_mut()?.unconfirmed = Some(Box::new(UnconfirmedAnswer {
            received: received.clone(),
            kind: kind.clone(),
            reply: reply.cloned(),
        }));
        (state.grant != Some(received.grant))
            .then(|| state.resend_unconfirmed().unwrap_or_default())
    }

    pub(in crate::consumer) fn report_delay(
        &self,
        sequence: u64,
        cause: DelayCause,
        why: String,
    ) -> FlushHint {
        let mut state = self.state();
        if let Some(relay) = &mut state.relay {
            relay.delay = Some((sequence, cause, why));
        }
        state.list_report()
    }

    /// Updates a relay's state after the cluster has recorded the answer given for `sequence` in `epoch`.
    pub(in crate::consumer) fn on_answer_recorded(
        &self,
        epoch: u64,
        sequence: u64,
        checkpoint: u64,
    ) -> FlushHint {
        let mut state = self.state();
        let Some(relay) = &mut state.relay else {
            return FlushHint::default();
        };
        // The cluster's result for an answer may arrive after the message has been redelivered and the relay has
        // started to send it again. So clear the state for `sequence` only if the unconfirmed answer is not from a
        // later epoch.
        let was_kept = relay
            .unconfirmed
            .as_ref()
            .is_some_and(|kept| kept.received.grant.epoch <= epoch);
        relay.finish_through(if was_kept {
            sequence.max(checkpoint)
        } else {
            checkpoint
        });
        state.list_report()
    }

    pub(in crate::consumer) fn take_report(&self) -> Option<RelayReport> {
        let mut state = self.state();
        let report = state.due_report()?;
        state.relay.as_mut()?.reported = report.clone();
        Some(RelayReport {
            subscription: self.number,
            epoch: state.epoch,
            ..report
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SubscribeTo;
    use ordo_wire::v1::{AnswerReject, Delivery};

    #[test]
    fn a_refusal_that_the_breaker_may_have_excused_is_not_given_again() {
        for (has_breaker, reconnects, epoch, is_tried) in [
            (true, true, 4, false),
            (true, true, 5, true),
            (true, false, 4, true),
            (false, true, 5, false),
        ] {
            let subscription = SubscriptionState::new(1, SubscribeTo::interface("orders").relay());
            let deliver = |epoch: u64| {
                subscription.on_granted(&SubscriptionGranted {
                    epoch,
                    has_breaker,
                    ..SubscriptionGranted::default()
                });
                let delivery = Delivery {
                    sequence: 1,
                    ..Delivery::default()
                };
                subscription.on_deliveries(epoch, vec![delivery]);
                SubscriptionState::take_next(&mut subscription.state())
            };
            let first = deliver(3).unwrap();
            subscription.keep_relay_answer(&first, &Kind::Reject(AnswerReject::default()), None);
            if reconnects {
                subscription.stream_ended();
            }
            assert_eq!(deliver(epoch).is_some(), is_tried, "epoch {epoch}");
            assert_eq!(subscription.state().has_answers(), !is_tried);
        }
    }
}
