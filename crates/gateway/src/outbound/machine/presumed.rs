//! Remembers the *presumed* deliveries: those that counted without a reply, or on a commit alone, only because the
//! receiver had not yet shown that it sends such replies. Once it shows that, the replies that are still missing become
//! overdue in the cluster.
//!
//! For example, a new receiver hangs while it gets messages 1 to 3, which ask for no reply. Later it answers message 4.
//! Unless it goes on to answer 1 to 3, their replies are overdue `ack_ms` later.

use std::collections::BTreeMap;
use std::sync::Arc;

use ordo_client::proto::AwaitedReply;
use tokio::time::Instant;

use super::tables::{Flight, WriteOutcome};
use super::{ConnectionId, DeliveryJob, InterfaceId, RowId, SendAction, SendMachine};
use crate::config::ReplyPolicy;
use crate::outbound::header::{ApplicationReplyMode, OutgoingHeader};
use crate::outbound::reply::MllpReply;

/// Maximum number of presumed deliveries that are remembered for a receiver. A receiver that really sends no such
/// replies keeps the list full.
pub(super) const PRESUMED_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct PresumedDeliveries {
    by_flight: BTreeMap<u64, PresumedDelivery>,
    /// The number of presumed deliveries that were dropped because the list was full, since that was last logged.
    forgotten: u64,
    /// The time until which no reply becomes overdue, because the receiver may be working through a backlog.
    patient_until: Option<Instant>,
}

/// The record names its interface, whose row may be freed in the meantime.
struct PresumedDelivery {
    interface: Arc<str>,
    job: DeliveryJob,
    connection: ConnectionId,
    outcome: WriteOutcome,
    awaited: Option<AwaitedReply>,
    due_at: Instant,
}

impl SendMachine {
    /// Remembers a delivery that was settled by silence or by a commit, if the receiver may turn out to owe it a reply.
    /// A setting that says how the receiver replies rules that out.
    pub(super) fn remember_if_presumed(
        &mut self,
        id: InterfaceId,
        flight: &Flight,
        outcome: WriteOutcome,
        awaited: Option<AwaitedReply>,
    ) {
        let header = &flight.job.header;
        let to = &header.to;
        let is_guessed = match outcome {
            _ if to.replies == Some(ReplyPolicy::Never) => false,
            WriteOutcome::Committed => {
                to.application_replies.is_none()
                    && header.application_reply == ApplicationReplyMode::Requested
            }
            _ if self.misses_reply(header) => false,
            _ if header.forwarded.is_some() => to.answers.is_none(),
            _ => to.replies.is_none(),
        };
        if !is_guessed || self.is_known_to_reply(header, outcome) {
            return;
        }
        let patience = match outcome {
            WriteOutcome::Committed => self.limits.ack_max,
            _ => self.limits.ack,
        };
        let delivery = PresumedDelivery {
            interface: Arc::clone(&self.interfaces[id].name),
            job: flight.job.clone(),
            connection: flight.connection,
            outcome,
            awaited,
            due_at: self.now + patience,
        };
        let presumed = &mut self.presumed;
        presumed.by_flight.insert(flight.number, delivery);
        if presumed.by_flight.len() > PRESUMED_MAX {
            presumed.by_flight.pop_first();
            presumed.forgotten += 1;
        }
    }

    /// Returns true if the receiver is known to send the reply that a delivery with this outcome lacks.
    fn is_known_to_reply(&self, header: &OutgoingHeader, outcome: WriteOutcome) -> bool {
        match outcome {
            WriteOutcome::Committed => self.replies_later(&header.to),
            _ => self.usually_answers(header) || !self.is_settled_by_silence(header),
        }
    }

    /// Forgets a delivery, by the number of its flight, because its reply has come.
    pub(super) fn confirm_presumed(&mut self, flight: u64) {
        if self.presumed.by_flight.remove(&flight).is_some() {
            self.postpone_presumed();
        }
    }

    /// Handles a reply that matches none of a connection's recent messages. A receiver that has hung may be answering
    /// an older one, which its silence had settled.
    pub(super) fn confirm_presumed_by_id(&mut self, id: ConnectionId, reply: &MllpReply) {
        let found = self.presumed.by_flight.iter().find(|(_, delivery)| {
            delivery.connection == id
                && delivery.outcome == WriteOutcome::Silent
                && reply.may_name(&delivery.job.header)
        });
        if let Some((&flight, delivery)) = found {
            let header = delivery.job.header.clone();
            self.confirm_presumed(flight);
            if reply.is_plain_acceptance() {
                self.learn_from_acceptance(&header);
            }
        }
    }

    /// Gives the receiver `ack_ms` from now for the next missing reply, and schedules the check.
    pub(super) fn postpone_presumed(&mut self) {
        let until = self.now + self.limits.ack;
        self.presumed.patient_until = Some(until);
        self.is_due_or_wake_at(until, RowId::Presumed);
    }

    /// Reports the replies that the receiver is known to send, and has not sent in time. A gateway that has stopped
    /// reports them at once, because its successor does not know of them.
    pub(super) fn examine_presumed(&mut self) {
        let is_last_chance = self.has_stopped();
        if let Some(until) = self.presumed.patient_until
            && !is_last_chance
            && !self.is_due_or_wake_at(until, RowId::Presumed)
        {
            return;
        }
        let mut by_flight = std::mem::take(&mut self.presumed.by_flight);
        let overdue = by_flight.extract_if(.., |_, delivery| {
            self.is_known_to_reply(&delivery.job.header, delivery.outcome)
                && (is_last_chance || self.is_due_or_wake_at(delivery.due_at, RowId::Presumed))
        });
        let overdue: Vec<_> = overdue.map(|(_, delivery)| delivery).collect();
        self.presumed.by_flight = by_flight;
        if !overdue.is_empty() && self.presumed.forgotten > 0 {
            tracing::error!(
                address = self.sends[0].to.address,
                messages = std::mem::take(&mut self.presumed.forgotten),
                "only the last {PRESUMED_MAX} messages without a reply can be listed as overdue; check the earlier ones at the receiver too"
            );
        }
        for delivery in overdue {
            // The cluster lists only a few replies that nobody owes, so its list cannot show that a silence was answered.
            let is_listed = |awaited: &AwaitedReply| {
                delivery.outcome != WriteOutcome::Silent || awaited.due_after_ms > 0
            };
            let message = delivery
                .job
                .awaiting(&delivery.interface, delivery.awaited.filter(is_listed));
            self.emit(SendAction::Overdue(message));
        }
    }
}
