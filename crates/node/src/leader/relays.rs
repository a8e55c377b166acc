//! The status updates and reports that the leader and a relay exchange, besides deliveries and answers.
//!
//! A *relay* is a consumer that passes messages on to a receiver that cannot discard repeats, so the leader needs to
//! know exactly which deliveries the relay has begun.

use super::delivery_queue::DeliveryQueue;
use super::frames::DeliverPush;
use ordo_core::{ClusterTime, Destination, Interface, Status};
use ordo_wire::awaited::habits_to_proto;
use ordo_wire::v1::{HoldConfirmation, RelayReport, RelayUpdate};

/// The last update sent to a relay and the relay's last report, under the current epoch.
#[derive(Debug, Default)]
pub(super) struct RelayExchange {
    update: Option<RelayUpdate>,
    report: RelayReport,
}

impl DeliveryQueue {
    /// Sends the holder a `RelayUpdate`, if the holder is a relay and the contents differ from the last update.
    pub(super) fn update_relay(
        &mut self,
        interface: &Interface,
        destination: &Destination,
        now: ClusterTime,
    ) {
        let Some(active) = &mut self.active else {
            return;
        };
        let Some(relay) = &mut active.relay else {
            return;
        };
        let withdrawn = || {
            let head = destination.checkpoint.next();
            let is_marker = head <= interface.watermark
                && interface
                    .slot(head)
                    .is_some_and(|slot| slot.status_for(self.key.destination) != Status::Ready);
            if is_marker { head.0 } else { 0 }
        };
        let awaited = destination.awaited();
        let waits_until = awaited.and_then(|awaited| awaited.waits_until());
        let update = RelayUpdate {
            subscription: active.subscription.number,
            epoch: active.epoch.0,
            hold_turn: destination
                .operator_hold()
                .map_or(0, |_| destination.turn.0),
            withdrawn_sequence: relay
                .update
                .map_or_else(withdrawn, |first| first.withdrawn_sequence),
            habits: Some(habits_to_proto(awaited)),
            owes_replies: waits_until.is_some(),
            replies_due_at_ms: waits_until.unwrap_or_default().0,
            sent_at_ms: 0,
            has_failed_last: destination.extension.failures_in_a_row > 0,
            is_switched_back: interface.forwarding,
        };
        if relay.update.replace(update) != Some(update)
            && let Some(holder) = self
                .subscribers
                .iter()
                .find(|subscriber| subscriber.key == active.subscription)
        {
            let sent_at_ms = if update.owes_replies { now.0 } else { 0 };
            // A send error can be ignored: a stream that has ended itself notifies the `Releaser`, which manages the
            // grants.
            let _ = holder.push.send(DeliverPush::Update(RelayUpdate {
                sent_at_ms,
                ..update
            }));
        }
    }

    pub(super) fn take_report(&mut self, report: RelayReport) {
        if let Some(active) = &mut self.active
            && active.epoch.0 == report.epoch
            && let Some(relay) = &mut active.relay
        {
            relay.report = report;
        }
    }

    pub(super) fn report(&self) -> Option<&RelayReport> {
        Some(&self.active.as_ref()?.relay.as_ref()?.report)
    }

    pub(super) fn hold_confirmation(&self, destination: &Destination) -> HoldConfirmation {
        let confirms = |report: &&RelayReport| {
            destination.operator_hold().is_some() && report.hold_turn == destination.turn.0
        };
        match self.report().filter(confirms) {
            None => HoldConfirmation::Unspecified,
            Some(report) if report.is_under_way => HoldConfirmation::UnderWay,
            Some(_) => HoldConfirmation::Stopped,
        }
    }
}
