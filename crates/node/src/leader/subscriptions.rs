//! The subscriptions of each consumer stream, and the watch for its silence.
//!
//! One heartbeat speaks for all grants of a stream. So a stream has one deadline for them, and their queues are visited
//! only when it has passed.

use super::deadlines::Deadlines;
use super::frames::LastSeen;
use crate::fixed_map::FixedMap;
use crate::ids::{DestinationKey, SessionId, SubscriptionKey};
use ordo_wire::lease::SILENCE_MAX;
use std::sync::Arc;
use tokio::time::Instant;

/// Most streams that one call looks at.
const STREAMS_AT_ONCE: usize = 500;

/// The delivery queue of each subscription.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    streams: FixedMap<SessionId, Stream>,
    /// When each watched stream will be silent, unless it has been seen again.
    deadlines: Deadlines<Instant, SessionId>,
    /// Queues that a silent stream subscribes to.
    silent: Vec<DestinationKey>,
}

/// A stream with at least one subscription.
#[derive(Debug)]
struct Stream {
    last_seen: Arc<LastSeen>,
    queues: FixedMap<u32, DestinationKey>,
}

impl Subscriptions {
    pub(super) fn contains(&self, key: SubscriptionKey) -> bool {
        let stream = self.streams.get(&key.session);
        stream.is_some_and(|stream| stream.queues.contains_key(&key.number))
    }

    pub(super) fn of_stream(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = (SubscriptionKey, DestinationKey)> {
        let queues = self
            .streams
            .get(&session)
            .into_iter()
            .flat_map(|stream| &stream.queues);
        queues.map(move |(number, queue)| {
            (
                SubscriptionKey {
                    session,
                    number: *number,
                },
                *queue,
            )
        })
    }

    pub(super) fn insert(
        &mut self,
        key: SubscriptionKey,
        queue: DestinationKey,
        last_seen: &Arc<LastSeen>,
    ) {
        let stream = self.streams.entry(key.session).or_insert_with(|| Stream {
            last_seen: Arc::clone(last_seen),
            queues: FixedMap::default(),
        });
        stream.queues.insert(key.number, queue);
    }

    pub(super) fn remove(&mut self, key: SubscriptionKey) -> Option<DestinationKey> {
        let queues = &mut self.streams.get_mut(&key.session)?.queues;
        let queue = queues.remove(&key.number);
        if queues.is_empty() {
            self.streams.remove(&key.session);
            self.deadlines.clear(key.session);
        }
        queue
    }

    /// Has [`Self::pop_silent`] return the queues of this stream when it next falls silent.
    pub(super) fn watch(&mut self, session: SessionId) {
        if let Some(stream) = self.streams.get(&session) {
            let silent_at = stream.last_seen.at() + SILENCE_MAX;
            self.deadlines.set_earlier(session, silent_at);
        }
    }

    /// Returns one queue of a watched stream that has fallen silent. After `None`, [`Self::next`] may still be due.
    pub(super) fn pop_silent(&mut self, now: Instant) -> Option<DestinationKey> {
        for _ in 0..STREAMS_AT_ONCE {
            if !self.silent.is_empty() {
                break;
            }
            let session = self.deadlines.pop_due(now)?;
            let Some(stream) = self.streams.get(&session) else {
                continue;
            };
            match stream.last_seen.at() + SILENCE_MAX {
                silent_at if silent_at > now => self.deadlines.set(session, silent_at),
                _ => self.silent = stream.queues.values().copied().collect(),
            }
        }
        self.silent.pop()
    }

    /// The time from which [`Self::pop_silent`] may return something.
    pub(super) fn next(&self, now: Instant) -> Option<Instant> {
        if self.silent.is_empty() {
            self.deadlines.next()
        } else {
            Some(now)
        }
    }
}
