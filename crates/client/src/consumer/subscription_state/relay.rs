//! What the subscription of a [relay](crate::SubscribeTo::relay) keeps beyond the others.

use super::{FlushHint, Received, SubscriptionInner, SubscriptionState};
use crate::consumer::{GrantState, Position};
use ordo_wire::v1::answer::Answer as Kind;
use ordo_wire::v1::delivery::Content;
use ordo_wire::v1::{ReceiverReply, RelayReport, RelayUpdate, SubscriptionGranted};

/// What a relay knows about its destination.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Standing {
    /// The state of its grant.
    pub grant: GrantState,
    /// The last update, which may be from an earlier grant. Leaders before version 0.6 send none.
    pub update: RelayUpdate,
    /// The last message that needs no answer any more, by the current grant.
    pub done_through: Option<Position>,
}

#[derive(Default)]
pub(super) struct Relay {
    update: RelayUpdate,
    /// The standing has changed since it was last taken.
    has_changed: bool,
    /// The sequence that may have reached the receiver, until the cluster has recorded its answer.
    begun: Option<u64>,
    /// An answer other than an acknowledgment, until the cluster has recorded it.
    kept: Option<Box<Kept>>,
    /// Since this epoch, only the relay's own reconnects have raised the epoch, so no refusal has been recorded.
    renewed_from: u64,
    /// A sequence that takes too long, and why.
    delay: Option<(u64, String)>,
    /// What the leader has under this grant.
    reported: RelayReport,
}

struct Kept {
    received: Received,
    kind: Kind,
    reply: Option<ReceiverReply>,
}

impl Kept {
    /// Returns true if this delivery shows that the answer was not recorded.
    ///
    /// A refusal that the circuit breaker has excused counts no attempt, and its message may come again hours later. Only
    /// the epoch shows it: after a refusal in epoch 3, a reconnect gets epoch 4 if it was lost, and 5 if it was recorded.
    fn applies_to(&self, again: &Received, renewed_from: u64) -> bool {
        let before = &self.received;
        let edits = |received: &Received| match &received.wire.content {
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

impl Relay {
    /// Notes a grant. A renewal is the first one on a stream, with the epoch directly after the relay's last.
    pub(super) fn granted(&mut self, granted: &SubscriptionGranted, is_renewal: bool) {
        if !is_renewal {
            self.renewed_from = granted.epoch;
        }
        self.finish_through(granted.checkpoint);
    }

    /// Forgets the message in hand if the destination is done with it.
    fn finish_through(&mut self, sequence: u64) {
        self.begun.take_if(|begun| *begun <= sequence);
        self.kept
            .take_if(|kept| kept.received.wire.sequence <= sequence);
        self.delay.take_if(|(delayed, _)| *delayed <= sequence);
    }

    /// Notes that the grant is over. The leader counts what was begun under it.
    pub(super) fn revoked(&mut self) {
        self.begun = None;
        self.delay = None;
    }

    pub(super) fn grant_changed(&mut self) {
        self.has_changed = true;
        self.reported = RelayReport::default();
    }
}

impl SubscriptionInner {
    /// Returns true if a message may have reached the receiver, and the cluster has not recorded its answer.
    pub(in crate::consumer) fn is_under_way(&self) -> bool {
        self.relay
            .as_ref()
            .is_some_and(|relay| relay.begun.is_some())
    }

    /// The sequence that may be acknowledged without having been received under this grant.
    pub(super) fn acknowledgeable_head(&self) -> Option<u64> {
        let relay = self.relay.as_ref()?;
        relay
            .begun
            .filter(|begun| relay.update.epoch == self.epoch && *begun == self.acked + 1)
    }

    /// The standing, if it has changed since the last call.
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

    /// Gives the kept answer to the next delivery, if it is about that.
    pub(super) fn repeat_kept(&mut self) -> Option<FlushHint> {
        let relay = self.relay.as_mut()?;
        let next = self.queue.front()?;
        let kept = relay.kept.as_ref()?;
        if !kept.applies_to(next, relay.renewed_from) {
            relay.finish_through(u64::MAX);
            return None;
        }
        let sequence = next.wire.sequence;
        let kind = kept.kind.clone();
        let reply = kept.reply.clone();
        self.void = true;
        self.queue.clear();
        Some(self.give(sequence, kind, reply))
    }

    /// The report that the leader lacks.
    fn due_report(&self) -> Option<RelayReport> {
        let relay = self.relay.as_ref()?;
        let report = RelayReport {
            hold_turn: relay.update.hold_turn,
            is_under_way: relay.update.hold_turn != 0 && relay.begun.is_some(),
            delay: relay
                .delay
                .as_ref()
                .map(|(_, why)| why.clone())
                .unwrap_or_default(),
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
    pub(in crate::consumer) fn updated(&self, update: RelayUpdate) -> FlushHint {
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

    /// Marks a delivery as begun, unless it is void or the destination is on hold. The same lock confirms a hold.
    pub(in crate::consumer) fn try_begin(&self, received: &Received) -> bool {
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

    /// Keeps a relay's answer until it is recorded. Returns `None` unless its grant is over.
    pub(in crate::consumer) fn keep(
        &self,
        received: &Received,
        kind: &Kind,
        reply: Option<&ReceiverReply>,
    ) -> Option<FlushHint> {
        let state = &mut *self.state();
        state.relay.as_mut()?.kept = Some(Box::new(Kept {
            received: received.clone(),
            kind: kind.clone(),
            reply: reply.cloned(),
        }));
        (state.grant != Some(received.grant)).then(|| state.repeat_kept().unwrap_or_default())
    }

    pub(in crate::consumer) fn delayed(&self, sequence: u64, why: String) -> FlushHint {
        let mut state = self.state();
        if let Some(relay) = &mut state.relay {
            relay.delay = Some((sequence, why));
        }
        state.list_report()
    }

    /// Notes that the cluster has recorded an answer.
    pub(in crate::consumer) fn recorded(
        &self,
        epoch: u64,
        sequence: u64,
        checkpoint: u64,
    ) -> FlushHint {
        let mut state = self.state();
        let Some(relay) = &mut state.relay else {
            return FlushHint::default();
        };
        // The result may come after the message has been delivered and begun again.
        let was_kept = relay
            .kept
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
                subscription.granted(&SubscriptionGranted {
                    epoch,
                    has_breaker,
                    ..SubscriptionGranted::default()
                });
                let delivery = Delivery {
                    sequence: 1,
                    ..Delivery::default()
                };
                subscription.received(epoch, vec![delivery]);
                SubscriptionState::take_next(&mut subscription.state())
            };
            let first = deliver(3).unwrap();
            subscription.keep(&first, &Kind::Reject(AnswerReject::default()), None);
            if reconnects {
                subscription.stream_ended();
            }
            assert_eq!(deliver(epoch).is_some(), is_tried, "epoch {epoch}");
            assert_eq!(subscription.state().has_answers(), !is_tried);
        }
    }
}
