//! A compact fingerprint of a finished multipart order, which contains only hashes.
//!
//! A later call about the order gets the order's sequence only if the call matches the fingerprint. The encoding is
//! stored and must never change: the SHA-256 of the payloads (32 bytes), followed by 16-byte hashes of the headers, of
//! the key, and of each item's key and payload.

use bytes::Bytes;
use ordo_core::{Digest, Header, MessageKey, digest_in_any_order};
use ordo_wire::convert::{TRACE_HEADERS, digest};

const SHA_BYTES: usize = 32;

/// The parts of a begin, add or finish call that are compared with a finished order's fingerprint.
pub(super) enum OrderCall {
    Begin(Option<MessageKey>),
    /// An `AddItems` call, with each item's key and the digest of its payload.
    Add(Vec<(String, Digest)>),
    Finish {
        items: u64,
        /// The SHA-256 of the items' payloads; empty if the caller gives none.
        sha256: Bytes,
        headers: Vec<Header>,
    },
}

/// Computes the fingerprint of an order. `items` has each item's key and the digest of its payload.
pub(super) fn of<'a>(
    sha256: &[u8],
    headers: &[Header],
    key: Option<&MessageKey>,
    items: impl Iterator<Item = (&'a str, Digest)>,
) -> Bytes {
    let mut bytes = sha256.to_vec();
    bytes.extend(of_headers(headers));
    bytes.extend(of_key(key));
    bytes.extend(items.flat_map(|(key, payload)| of_item(key, payload)));
    bytes.into()
}

impl OrderCall {
    /// Describes how this call differs from the finished order with this fingerprint; `None` if the call merely repeats
    /// an earlier one.
    pub(super) fn difference(&self, fingerprint: &[u8]) -> Option<String> {
        let (sha256, hashes) = fingerprint.split_at_checked(SHA_BYTES).unwrap_or_default();
        let ([finished_headers, finished_key, finished @ ..], []) = hashes.as_chunks::<16>() else {
            return Some("the call can't be compared with it".to_owned());
        };
        match self {
            Self::Begin(key) => {
                (of_key(key.as_ref()) != *finished_key).then(|| "it has another key".to_owned())
            }
            Self::Add(items) => {
                let mut finished = finished.to_vec();
                finished.sort_unstable();
                let mut items = items.iter();
                let place = items.position(|(key, payload)| {
                    finished.binary_search(&of_item(key, *payload)).is_err()
                })?;
                Some(format!(
                    "it has no item with the key and payload of item {} of this request",
                    place + 1
                ))
            }
            Self::Finish { items, .. } if *items != finished.len() as u64 => {
                Some(format!("it has {} items, not {items}", finished.len()))
            }
            Self::Finish { sha256: given, .. } if !given.is_empty() && given != sha256 => {
                Some("its payloads have another digest".to_owned())
            }
            Self::Finish { headers, .. } => {
                // Accept every format of the stored hash. The hash depended on the order of the headers below feature
                // level 5, and included the trace headers below level 4.
                let compared = without_trace(headers);
                let hashes = [
                    digest_in_any_order(&[], &compared).0,
                    of_headers(&compared),
                    of_headers(headers),
                ];
                (!hashes.contains(finished_headers)).then(|| "it has other headers".to_owned())
            }
        }
    }
}

/// Returns the headers without the trace headers, which may differ in a repeated call.
pub(super) fn without_trace(headers: &[Header]) -> Vec<Header> {
    let is_compared = |header: &&Header| !TRACE_HEADERS.contains(&header.name.as_str());
    headers.iter().filter(is_compared).cloned().collect()
}

fn of_headers(headers: &[Header]) -> [u8; 16] {
    digest(&[], headers).0
}

fn of_key(key: Option<&MessageKey>) -> [u8; 16] {
    digest(key.map_or(&[], MessageKey::bytes), &[]).0
}

fn of_item(key: &str, payload: Digest) -> [u8; 16] {
    digest(&[&payload.0, key.as_bytes()].concat(), &[]).0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_that_repeats_the_order_has_no_difference() {
        let key = MessageKey::new(b"patient");
        let one = Digest([1; 16]);
        let two = Digest([2; 16]);
        let fingerprint = of(
            &[7; 32],
            &[],
            key.as_ref(),
            [("a", one), ("b", two)].into_iter(),
        );
        let add = |key: &str, payload| {
            OrderCall::Add(vec![("b".to_owned(), two), (key.to_owned(), payload)])
        };
        let finish = |items, sha256: &[u8], headers: &[Header]| OrderCall::Finish {
            items,
            sha256: Bytes::copy_from_slice(sha256),
            headers: headers.to_vec(),
        };
        let header = Header {
            name: "from".to_owned(),
            value: "ward".to_owned(),
        };
        let calls = [
            (OrderCall::Begin(key), None),
            (OrderCall::Begin(None), Some("it has another key")),
            (add("a", one), None),
            (
                add("a", two),
                Some("it has no item with the key and payload of item 2 of this request"),
            ),
            (
                add("c", one),
                Some("it has no item with the key and payload of item 2 of this request"),
            ),
            (finish(2, &[], &[]), None),
            (finish(2, &[7; 32], &[]), None),
            (finish(1, &[], &[]), Some("it has 2 items, not 1")),
            (
                finish(2, &[8; 32], &[]),
                Some("its payloads have another digest"),
            ),
            (finish(2, &[], &[header]), Some("it has other headers")),
        ];
        for (call, expected) in calls {
            assert_eq!(call.difference(&fingerprint).as_deref(), expected);
            assert!(call.difference(&[]).is_some());
        }
    }

    #[test]
    fn a_finish_under_another_span_is_a_repeat() {
        let headers = |from: &str, span: &str| {
            let pairs = [("traceparent", span), ("from", from), ("tracestate", span)];
            pairs.map(|(name, value)| Header {
                name: name.to_owned(),
                value: value.to_owned(),
            })
        };
        let repeats = |finished: &[Header], given: &[Header]| {
            let call = OrderCall::Finish {
                items: 0,
                sha256: Bytes::new(),
                headers: given.to_vec(),
            };
            call.difference(&of(&[7; 32], finished, None, std::iter::empty()))
                .is_none()
        };
        let first = headers("ward", "1");
        let compared = without_trace(&first);
        assert!(repeats(&compared, &headers("ward", "2")));
        assert!(repeats(&compared, &compared));
        assert!(!repeats(&compared, &headers("lab", "1")));
        assert!(repeats(&first, &first), "finished below level 4");
    }
}
