//! Reconciles each delivery queue with the replicated grant, and proposes grants and their ends (guarantee 6).

use super::delivery_queue::{DeliveryQueue, GrantPhase, head_of};
use super::now::Now;
use super::releaser::{RETRY_DELAY, Releaser, find};
use crate::ids::DestinationKey;
use crate::proposer::ProposalTag;
use ordo_core::{Command, Destination, Grant, GrantEnd, GrantHolder, State};
use ordo_wire::lease::SILENCE_MAX;
use ordo_wire::v1::Reason;

impl Releaser {
    /// Reconciles a delivery queue with the replicated state. As needed, this starts or stops sending, proposes a grant
    /// or the end of one, closes the queue, and offers the destination to the prefix's owner.
    pub(super) fn reconcile(&mut self, state: &State, key: DestinationKey, now: Now) {
        self.reconcile_queue(state, key, now);
        self.track_vacancy(key, find(state, key), now);
    }

    fn reconcile_queue(&mut self, state: &State, key: DestinationKey, now: Now) {
        let Some((interface, destination)) = find(state, key) else {
            self.close(state, key);
            return;
        };
        let Some(queue) = self.queues.get_mut(&key) else {
            return;
        };
        if queue.name != interface.destination_name(key.destination) {
            self.close(state, key);
            return;
        }
        if interface.quarantined().is_some() {
            queue.stop_for_quarantine();
            self.deadlines.clear(key);
            return;
        }
        queue.count_acknowledged(destination, &mut self.acknowledged, now.instant);
        let before = queue.active_subscriber().map(|holder| holder.key);
        let is_new_epoch = !queue.has_same_grant(interface, destination);
        queue.sync_grant(interface, destination, state.level());
        queue.update_relay(interface, destination, now.cluster);
        queue.mark_changed(&mut self.changed);
        if queue.active_subscriber().map(|holder| holder.key) != before {
            self.check_new_holder(state, key, now);
        }
        if is_new_epoch {
            self.check_before_copies(destination, key, now);
            self.check_before_going_back(state, key, now);
        }
        self.watch_holder(destination, key, now);
        self.dismiss_standbys(state, key);
        let entitled = destination
            .holder
            .as_ref()
            .or_else(|| self.prefixes.owner_of(interface, key.destination));
        if let Some(queue) = self.queues.get_mut(&key) {
            self.proposals
                .extend(queue.grant_next(destination, entitled));
            if let Some(holder) = entitled {
                queue.tell_waiting(holder);
            }
        }
        let idle = |queue: &&DeliveryQueue| queue.subscribers.is_empty() && !queue.proposing;
        if destination.holder.is_none()
            && let Some(queue) = self.queues.get(&key).filter(idle)
        {
            if queue.sent_before > destination.checkpoint {
                self.sent_without_queue.insert(key, queue.sent_before);
            }
            self.close(state, key);
        }
    }

    /// Closes a queue whose interface or destination no longer exists, or that has neither a holder nor subscribers.
    fn close(&mut self, state: &State, key: DestinationKey) {
        let Some(queue) = self.queues.remove(&key) else {
            return;
        };
        let (reason, text) = match state.interface(key.interface) {
            Some(_) => (Reason::UnknownDestination, "the destination was removed"),
            None => (Reason::UnknownInterface, "the interface was deleted"),
        };
        for subscriber in queue.subscribers {
            self.subscriptions.remove(subscriber.key);
            subscriber.end(reason, text);
        }
        self.deadlines.clear(key);
    }

    /// Proposes to end the grant if the holder has unsubscribed or has sent no heartbeat for `SILENCE_MAX`. Otherwise
    /// schedules the next check.
    ///
    /// For example, the checkpoint is 4, and 5 to 7 are in flight when the holder falls silent. After `SILENCE_MAX`,
    /// the `GrantEnd` names the head, 5, as lost. If the holder unsubscribes instead, the grant ends at once without a
    /// loss.
    fn watch_holder(&mut self, destination: &Destination, key: DestinationKey, now: Now) {
        let Some(queue) = self.queues.get_mut(&key) else {
            return;
        };
        let Some(holder) = &destination.holder else {
            if !queue.proposing {
                queue.given_back_by = None;
            }
            queue.unanswered = None;
            self.deadlines.clear(key);
            return;
        };
        let here = queue.index_of_consumer(holder.consumer);
        let last = here
            .and_then(|at| queue.subscribers.get(at))
            .map_or(queue.absent_since, |subscriber| subscriber.last_seen.at());
        let left = queue.given_back_by == Some(holder.consumer) && here.is_none();
        let silent_at = last + SILENCE_MAX;
        if !left && silent_at > now.instant {
            self.deadlines.set_earlier(key, silent_at);
            return;
        }
        self.deadlines.set(key, now.instant + RETRY_DELAY);
        if queue.proposing {
            return;
        }
        if let Some(gone) = here.and_then(|at| queue.remove(at)) {
            self.subscriptions.remove(gone.key);
            gone.end_silent();
        }
        queue.proposing = true;
        let head = destination.checkpoint.next();
        let (sent_under, sent_through) = queue.last_sent;
        let was_sent = sent_under == destination.epoch && head <= sent_through;
        let is_lost = !left && (was_sent || queue.unanswered == Some(head_of(destination)));
        // An excused loss marks the head as a possible repeat, but is not counted. The message is not to blame if it
        // was not sent under this epoch, or if the consumer's access has ended.
        let is_excused = !was_sent
            || queue
                .granted_to
                .as_ref()
                .is_some_and(|stream| stream.is_excused());
        let end = GrantEnd {
            lost: is_lost.then_some(head),
            excused: is_lost && is_excused,
            interface: key.interface,
            destination: key.destination,
            epoch: destination.epoch,
        };
        self.proposals
            .push((vec![Command::GrantEnd(end)], ProposalTag::GrantEnd(key)));
    }
}

impl DeliveryQueue {
    /// Returns a proposal to grant the destination, if one is needed. The grant goes to the `entitled` consumer, which
    /// is a holder that has reconnected or else the owner of the prefix. If nobody is entitled, the first waiting
    /// consumer gets the grant.
    fn grant_next(
        &mut self,
        destination: &Destination,
        entitled: Option<&GrantHolder>,
    ) -> Option<(Vec<Command>, ProposalTag)> {
        let next = entitled.map_or(Some(0), |holder| self.index_of_consumer(holder.consumer))?;
        let subscriber = self.subscribers.get_mut(next)?;
        if self.proposing || subscriber.phase != GrantPhase::Waiting && destination.holder.is_some()
        {
            return None;
        }
        subscriber.phase = GrantPhase::Granted {
            above: destination.epoch,
        };
        self.proposing = true;
        let grant = Grant {
            interface: self.key.interface,
            destination: self.key.destination,
            consumer: subscriber.consumer,
            name: subscriber.name.clone(),
            position: subscriber.position,
            receiver: subscriber.receiver.clone(),
            stores_positions: subscriber.stores_positions,
        };
        Some((
            vec![Command::Grant(grant)],
            ProposalTag::Grant(self.key, subscriber.key),
        ))
    }

    fn tell_waiting(&mut self, holder: &GrantHolder) {
        for subscriber in &mut self.subscribers {
            if subscriber.phase == GrantPhase::Waiting && subscriber.consumer != holder.consumer {
                subscriber.tell_waiting(&holder.name);
            }
        }
    }
}
