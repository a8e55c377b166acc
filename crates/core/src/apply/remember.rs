//! Remembers finished messages for deduplication (guarantee 4).
//!
//! An interface remembers its last `dedup_messages` finished messages, whoever sent them. For each producer session, it
//! also remembers older messages whose responses the session has not yet confirmed. There are at most `unanswered_max`
//! of these, because a client never has more unanswered messages than that. Only `ForgetFinished` removes messages
//! because of their age.

use super::InterfaceContext;
use crate::hours::has_hour_expired;
use crate::ids::{ProducerSession, Sequence};
use crate::interface::Slot;
use crate::level::FeatureLevel;
use crate::limits::{
    DEDUP_HOURS, FORGOTTEN_AT_ONCE, FORGOTTEN_PER_MESSAGE, REMEMBERED_MAX, SESSIONS_MAX,
    UNRECEIVED_TOTAL_MAX, unanswered_max,
};
use crate::mutation::{Key, Row};
use crate::remembered::DedupEntry;
use crate::session::{Session, UnreceivedAnswer};
use std::collections::VecDeque;

impl InterfaceContext<'_> {
    /// Returns the maximum number of finished messages that this interface may remember for deduplication.
    fn kept_max(&self) -> usize {
        let share = self.totals.dedup_share(self.interface_count);
        self.interface
            .dedup_capacity(share, self.clock.cluster_time)
    }

    /// Records that the producer session `id` sent the new message `sequence`, and has received the responses up to the
    /// sequence `received`. Messages that were remembered only for a replay by this session are dropped up to that
    /// point.
    pub(super) fn note_session(
        &mut self,
        id: ProducerSession,
        received: Sequence,
        sequence: Sequence,
    ) {
        let received = if self.was_received_before_restore(id, received, sequence) {
            Sequence::ZERO
        } else {
            received
        };
        let sessions = &mut self.interface.sessions;
        let mut session = match sessions.iter().position(|session| session.id == id) {
            Some(at) => sessions.remove(at),
            None => {
                if sessions.len() == SESSIONS_MAX {
                    let gone = sessions.remove(0);
                    self.forget_unreceived(gone.unreceived);
                }
                let sessions = &self.interface.sessions;
                let free = |number: &u8| sessions.iter().all(|session| session.number != *number);
                Session {
                    id,
                    number: (1..=u8::MAX)
                        .find(free)
                        .expect("there are fewer sessions than numbers"),
                    since: sequence,
                    received: Sequence::ZERO,
                    unreceived: VecDeque::new(),
                }
            }
        };
        // Ignore `received`, the last sequence whose response the producer has received, if it is at or beyond this
        // message's own sequence. Such a response came from an earlier interface with the same name.
        if received < sequence || self.level < FeatureLevel::SESSION_LIMITS {
            session.received = session.received.max(received);
        }
        let now_received = session
            .unreceived
            .partition_point(|(sequence, _)| *sequence <= session.received);
        let gone = session.unreceived.drain(..now_received).collect();
        let sessions = &mut self.interface.sessions;
        if sessions.is_empty() {
            // Most interfaces have a single producer, and `push` alone would allocate space for four.
            sessions.reserve_exact(1);
        }
        sessions.push(session);
        self.forget_unreceived(gone);
    }

    /// Adds the most recently finished message to the deduplication memory, and evicts the oldest entries beyond the
    /// limit.
    pub(super) fn remember(&mut self, sequence: Sequence, slot: &Slot) {
        let interface = &mut *self.interface;
        if interface.hours.record(sequence, self.clock.cluster_time) {
            interface.dirty.hours = true;
        }
        let derived = slot.origin() != sequence;
        let id = slot.message_id;
        let digest = slot.digest;
        let finished = interface.dedup_entry(sequence, id, digest, (slot.session, derived));
        let kept_max = self.kept_max();
        // Evict before adding the message, because the queue may have no room for another entry.
        self.forget_beyond(kept_max - usize::from(!derived));
        self.interface.remembered.push(sequence, finished);
        self.forget_beyond(kept_max);
    }

    /// Evicts the oldest remembered messages beyond `kept_max`. Evicts at most `FORGOTTEN_PER_MESSAGE` per call, because
    /// a configuration change may have lowered the limit by a lot.
    fn forget_beyond(&mut self, kept_max: usize) {
        for _ in 0..FORGOTTEN_PER_MESSAGE {
            let remembered = &self.interface.remembered;
            let fits = remembered.len() < REMEMBERED_MAX;
            let keeps = fits
                && self
                    .rules
                    .keeps_oldest_finished(remembered.counted(), kept_max, true);
            if keeps || remembered.is_empty() {
                return;
            }
            self.forget_oldest();
        }
    }

    /// Evicts the oldest message from the deduplication queue. If the producer may still replay the message, it stays
    /// remembered with the producer's session.
    fn forget_oldest(&mut self) {
        if let Some((sequence, finished)) = self.interface.pop_remembered() {
            self.keep_unreceived(sequence, finished);
            self.forget_variant(sequence);
        }
    }

    fn keep_unreceived(&mut self, sequence: Sequence, finished: DedupEntry) {
        let of =
            |session: &&mut Session| session.number == finished.tag && session.since <= sequence;
        let Some(session) = self.interface.sessions.iter_mut().find(of) else {
            return;
        };
        if !self.rules.is_unreceived(session.received, sequence)
            || self.totals.unreceived >= UNRECEIVED_TOTAL_MAX
        {
            return;
        }
        let unreceived = UnreceivedAnswer {
            session: session.id,
            message_id: finished.message_id,
            digest: finished.digest,
            hour: self.interface.hours.of(sequence).unwrap_or(0),
        };
        session.unreceived.push_back((sequence, unreceived));
        let dedup_messages = self.interface.config.dedup_messages;
        let unreceived_max = if self.level < FeatureLevel::SESSION_LIMITS {
            (dedup_messages as usize / 2).max(1)
        } else {
            unanswered_max(dedup_messages)
        };
        let too_many = session.unreceived.len().saturating_sub(unreceived_max);
        let gone = session.unreceived.drain(..too_many).collect();
        self.totals.unreceived += 1;
        let id = self.interface.id;
        self.interface
            .extras
            .unreceived_ids
            .insert(unreceived.message_id, sequence);
        self.put(
            Key::UnreceivedAnswer(id, sequence),
            Row::UnreceivedAnswer(unreceived),
        );
        self.forget_unreceived(gone);
    }

    fn forget_unreceived(&mut self, gone: VecDeque<(Sequence, UnreceivedAnswer)>) {
        let id = self.interface.id;
        for (sequence, unreceived) in gone {
            self.totals.unreceived -= 1;
            self.delete(Key::UnreceivedAnswer(id, sequence));
            self.interface.forget_id(unreceived.message_id, sequence);
            self.forget_variant(sequence);
        }
    }

    /// Evicts the deduplication entries that have expired or exceed the interface's current limit. The work per call is
    /// bounded by `FORGOTTEN_AT_ONCE`.
    pub(super) fn expire_dedup_entries(&mut self) {
        let now = self.interface.dedup_time(self.clock.cluster_time);
        let kept_max = self.kept_max();
        for _ in 0..FORGOTTEN_AT_ONCE {
            let interface = &mut *self.interface;
            let remembered = &interface.remembered;
            if remembered.is_empty() {
                break;
            }
            let hour = interface.hours.of(interface.known_from());
            let young = !hour.is_some_and(|hour| has_hour_expired(hour, DEDUP_HOURS, now));
            if self
                .rules
                .keeps_oldest_finished(remembered.counted(), kept_max, young)
            {
                break;
            }
            if young {
                self.forget_oldest()
            } else if let Some((sequence, _)) = interface.pop_remembered() {
                self.forget_variant(sequence);
            }
        }
        self.interface.shrink_id_index();
        let mut gone = VecDeque::new();
        for session in &mut self.interface.sessions {
            let old = |(_, unreceived): &(Sequence, UnreceivedAnswer)| {
                has_hour_expired(unreceived.hour, DEDUP_HOURS, now)
            };
            let old = session.unreceived.partition_point(old);
            let old = if self.level < FeatureLevel::SESSION_LIMITS {
                old
            } else {
                old.min(FORGOTTEN_AT_ONCE - gone.len())
            };
            gone.extend(session.unreceived.drain(..old));
        }
        self.forget_unreceived(gone);
        self.release_old_ids();
        let interface = &mut *self.interface;
        let at_rest = interface.slots.is_empty() && interface.remembered.is_empty();
        if at_rest && interface.unreceived_messages() == 0 {
            // Drop the producer sessions, because none has a message left that it could replay.
            interface.sessions = Vec::new();
        }
    }
}
