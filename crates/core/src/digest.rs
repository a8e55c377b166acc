//! The content hash that distinguishes a duplicate from a different message with the same id.

use crate::command::Header;
use crate::ids::Digest;
use xxhash_rust::xxh3::Xxh3;

/// The headers of W3C Trace Context. Each retry of a call has a new span, so these headers are ignored when a repeated
/// call is compared with the first.
pub const TRACE_HEADERS: [&str; 2] = ["traceparent", "tracestate"];

/// The 128-bit hash of a producer's message: XXH3 over the payload's length, the payload, and each header's name and
/// value with their lengths.
#[must_use]
pub fn digest(payload: &[u8], headers: &[Header]) -> Digest {
    digest_of(payload, headers.iter())
}

/// Computes the [`digest`] with the headers sorted by name, so that their order does not matter. Used from feature
/// level 5 on.
#[must_use]
pub fn digest_in_any_order(payload: &[u8], headers: &[Header]) -> Digest {
    if headers.is_sorted_by_key(|header| &header.name) {
        return digest(payload, headers);
    }
    digest_sorted(payload, headers.iter())
}

/// Makes a digest that a producer has supplied independent of the order of the headers.
///
/// A producer that uses tracing supplies the [`digest`] of the message without the trace headers. If `supplied` is such
/// a digest, the result is the same digest over the sorted headers. Any other value is returned unchanged.
#[must_use]
pub fn supplied_in_any_order(supplied: Digest, payload: &[u8], headers: &[Header]) -> Digest {
    let is_sorted = without_trace(headers).is_sorted_by_key(|header| &header.name);
    if !is_sorted && supplied == digest_without_trace(payload, headers) {
        digest_sorted(payload, without_trace(headers))
    } else {
        supplied
    }
}

pub(crate) fn digest_without_trace(payload: &[u8], headers: &[Header]) -> Digest {
    digest_of(payload, without_trace(headers))
}

fn without_trace(headers: &[Header]) -> impl Iterator<Item = &Header> {
    let all = headers.iter();
    all.filter(|header| !TRACE_HEADERS.contains(&header.name.as_str()))
}

fn digest_sorted<'a>(payload: &[u8], headers: impl Iterator<Item = &'a Header>) -> Digest {
    let mut sorted: smallvec::SmallVec<&Header, 8> = headers.collect();
    sorted.sort_by_key(|header| &header.name);
    digest_of(payload, sorted.into_iter())
}

fn digest_of<'a>(payload: &[u8], headers: impl Iterator<Item = &'a Header>) -> Digest {
    let mut hash = Xxh3::new();
    let mut part = |bytes: &[u8]| {
        hash.update(&(bytes.len() as u64).to_be_bytes());
        hash.update(bytes);
    };
    part(payload);
    for header in headers {
        part(header.name.as_bytes());
        part(header.value.as_bytes());
    }
    Digest(hash.digest128().to_be_bytes())
}
