//! Keeps frames and pages under [`RECEIVE_BYTES_DEFAULT`], the default limit of gRPC clients for a received message.
//! Only a response with a single payload of about that size or more exceeds the limit.

use crate::limits::FRAME_BYTES;
use ordo_wire::limits::RECEIVE_BYTES_DEFAULT;
use ordo_wire::v1;
use prost::Message;

/// Maximum encoded size of the items in one page of a list.
const PAGE_BYTES: usize = 3 << 20;
/// Size of the largest message body that may share a frame with other items. A larger body shares its frame at most
/// with a heartbeat.
const SHARED_BODY_BYTES_MAX: usize = 2 << 20;
/// Upper bound for the tag and length of one item in a repeated field.
const ITEM_FRAMING_BYTES: usize = 6;
/// Bytes that a truncated message history reserves for the notice about omitted events and for the response's own
/// framing.
const HISTORY_MARGIN_BYTES: usize = 1 << 10;

const _: () = assert!(
    PAGE_BYTES + (1 << 20) <= RECEIVE_BYTES_DEFAULT,
    "a page has space for its other fields, and for items that must stay with its last one"
);
const _: () = assert!(
    FRAME_BYTES + SHARED_BODY_BYTES_MAX + (1 << 20) <= RECEIVE_BYTES_DEFAULT,
    "a frame has space for a welcome and for the fields around its last body"
);

/// Tracks the encoded size of a response that is being filled with items.
#[derive(Debug)]
pub(crate) struct ResponseSize {
    bytes: usize,
    bytes_max: usize,
}

/// Result of adding a message to a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameWriteResult {
    /// The message was added to the frame.
    Added,
    /// The message's body is too large to share this frame, and must wait for the next one.
    NextFrame,
    /// The message's body is no longer in the store.
    Gone,
}

impl ResponseSize {
    /// Starts counting an empty page of a list.
    pub(crate) const fn page() -> Self {
        Self {
            bytes: 0,
            bytes_max: PAGE_BYTES,
        }
    }

    /// Starts counting an empty frame of a stream.
    pub(crate) const fn frame() -> Self {
        Self {
            bytes: 0,
            bytes_max: FRAME_BYTES,
        }
    }

    /// Adds an item's encoded size to the total.
    pub(crate) fn add(&mut self, item: &impl Message) {
        self.add_bytes(item.encoded_len());
    }

    /// Adds an item of `bytes` encoded bytes to the total, along with its tag and length.
    pub(crate) const fn add_bytes(&mut self, bytes: usize) {
        self.bytes += bytes + ITEM_FRAMING_BYTES;
    }

    /// Returns true if no further item should be added.
    pub(crate) const fn is_full(&self) -> bool {
        self.bytes >= self.bytes_max
    }

    /// Returns true if a message body of this size may be added. A large body may only be the first item of a frame.
    pub(crate) const fn admits_body(&self, bytes: usize) -> bool {
        self.bytes == 0 || bytes <= SHARED_BODY_BYTES_MAX
    }

    /// Adds the leading items that fit, and returns their number. An empty response always takes its first item,
    /// however large. Once an item does not fit, the response counts as full, so that later items cannot overtake that
    /// one.
    pub(crate) fn add_while_fits<'a, T: Message + 'a>(
        &mut self,
        items: impl IntoIterator<Item = &'a T>,
    ) -> usize {
        let fits = |item: &&T| {
            let is_first = self.bytes == 0;
            self.add(*item);
            is_first || self.bytes <= self.bytes_max
        };
        items.into_iter().take_while(fits).count()
    }

    /// Removes the leading items that fit from `waiting`, and returns them.
    pub(crate) fn take<T: Message>(&mut self, waiting: &mut Vec<T>) -> Vec<T> {
        let rest = waiting.split_off(self.add_while_fits(waiting.iter()));
        std::mem::replace(waiting, rest)
    }

    /// Drops the trailing items that do not fit. Returns true if any were dropped.
    pub(crate) fn truncate<T: Message>(&mut self, items: &mut Vec<T>) -> bool {
        let before = items.len();
        let count = self.add_while_fits(items.iter());
        items.truncate(count);
        count < before
    }
}

/// Truncates a message's history so that it fits in one response together with `other_bytes`. The first event and the
/// newest ones are kept, and an event without a kind says how many were omitted between them.
pub(crate) fn shorten_history(events: &mut Vec<v1::MessageEvent>, other_bytes: usize) {
    // If the rest of the response already exceeds the default limit, only a client with a higher limit can read the
    // response anyway, so allow a full page of events.
    let left = RECEIVE_BYTES_DEFAULT.checked_sub(other_bytes);
    let left = left.unwrap_or(PAGE_BYTES).min(PAGE_BYTES);
    let mut size = ResponseSize {
        bytes: 0,
        bytes_max: left.saturating_sub(HISTORY_MARGIN_BYTES),
    };
    let Some((first, later)) = events.split_first() else {
        return;
    };
    size.add(first);
    let omitted = later.len() - size.add_while_fits(later.iter().rev());
    if omitted > 0 {
        let notice = v1::MessageEvent {
            at_ms: later[0].at_ms,
            reason: format!(
                "{omitted} events are omitted: the history is too long for one response"
            ),
            ..v1::MessageEvent::default()
        };
        events.splice(1..=omitted, [notice]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(count: u64, reason_bytes: usize) -> Vec<v1::MessageEvent> {
        let event = |at_ms| v1::MessageEvent {
            kind: v1::MessageEventKind::Retried.into(),
            at_ms,
            reason: "r".repeat(reason_bytes),
            ..v1::MessageEvent::default()
        };
        (1..=count).map(event).collect()
    }

    #[test]
    fn frames_carry_every_item_once_and_in_order() {
        let all = events(1_000, 1_000);
        let mut waiting = all.clone();
        let mut sent = Vec::new();
        while !waiting.is_empty() {
            let mut size = ResponseSize::frame();
            let frame = size.take(&mut waiting);
            assert!(frame.iter().map(Message::encoded_len).sum::<usize>() <= FRAME_BYTES);
            assert_eq!(size.is_full(), !waiting.is_empty());
            sent.extend(frame);
        }
        assert_eq!(sent, all);
    }

    #[test]
    fn an_oversized_item_gets_a_page_of_its_own() {
        let mut items = events(2, PAGE_BYTES);
        assert!(ResponseSize::page().truncate(&mut items));
        assert_eq!(items.len(), 1);
        assert!(!ResponseSize::page().truncate(&mut items));
    }

    #[test]
    fn a_long_history_keeps_its_first_and_newest_events_and_counts_the_rest() {
        for payload_bytes in [0, 2 << 20, RECEIVE_BYTES_DEFAULT - 10_000] {
            let mut response = v1::GetDeadLetterResponse {
                payload: vec![0; payload_bytes].into(),
                ..v1::GetDeadLetterResponse::default()
            };
            let mut history = events(5_000, 1_000);
            shorten_history(&mut history, response.encoded_len());
            let omitted = 5_000 - (history.len() - 1);
            assert!(history[1].reason.starts_with(&format!("{omitted} events")));
            assert_eq!(history[0].at_ms, 1);
            assert_eq!(history[2].at_ms, omitted as u64 + 2);
            assert_eq!(history[history.len() - 1].at_ms, 5_000);
            response.events = history;
            assert!(response.encoded_len() <= RECEIVE_BYTES_DEFAULT);
        }
        let mut short = events(10, 1_000);
        shorten_history(&mut short, 2 * RECEIVE_BYTES_DEFAULT);
        assert_eq!(short, events(10, 1_000));
    }
}
