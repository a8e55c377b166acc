//! Tracks the subscriptions of each consumer stream, and detects streams whose heartbeats have stopped.
//!
//! One heartbeat covers all grants of a stream. Each stream therefore has a single deadline, and its delivery queues
//! are visited only when that deadline has passed.

use super::deadlines::Deadlines;
use super::frames::LastSeen;
use crate::fixed_map::FixedMap;
use crate::ids::{DestinationKey, SessionId, SubscriptionKey};
use ordo_wire::lease::SILENCE_MAX;
use std::sync::Arc;
use tokio::time::Instant;

/// Maximum number of streams that one call of `pop_silent` checks.
const STREAMS_AT_ONCE: usize = 500;

/// Maps each subscription to its delivery queue, grouped by consumer stream.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    streams: FixedMap<SessionId, SubscribedStream>,
    /// When each watched stream times out, unless a heartbeat has arrived since the deadline was set.
    deadlines: Deadlines<Instant, SessionId>,
    /// The delivery queues of a timed-out stream that `pop_silent` has yet to return.
    silent: Vec<DestinationKey>,
}

/// A consumer stream with at least one subscription. `queues` is keyed by subscription number.
#[derive(Debug)]
struct SubscribedStream {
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
        let stream = self
            .streams
            .entry(key.session)
            .or_insert_with(|| SubscribedStream {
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

    /// Starts watching a stream's heartbeats, so that [`Self::pop_silent`] returns the stream's queues when it times
    /// out.
    pub(super) fn watch(&mut self, session: SessionId) {
        if let Some(stream) = self.streams.get(&session) {
            let silent_at = stream.last_seen.at() + SILENCE_MAX;
            self.deadlines.set_earlier(session, silent_at);
        }
    }

    /// Returns one delivery queue of a watched stream that has timed out. The work per call is bounded, so
    /// [`Self::next`] may still be due after this returns `None`.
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

    /// Returns the earliest time at which [`Self::pop_silent`] may return a queue.
    pub(super) fn next(&self, now: Instant) -> Option<Instant> {
        if self.silent.is_empty() {
            self.deadlines.next()
        } else {
            Some(now)
        }
    }
}
