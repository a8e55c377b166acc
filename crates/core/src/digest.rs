//! The hash by which a repeated message is told from another one with the same id.

use crate::command::Header;
use crate::ids::Digest;
use xxhash_rust::xxh3::Xxh3;

/// The headers of W3C Trace Context. Each try of a call has its own span, so they are no part of what a repeat repeats.
pub const TRACE_HEADERS: [&str; 2] = ["traceparent", "tracestate"];

/// The 128-bit hash of a producer's message: XXH3 over the payload's length, the payload, and each header's name and
/// value with their lengths.
#[must_use]
pub fn digest(payload: &[u8], headers: &[Header]) -> Digest {
    digest_of(payload, headers.iter())
}

/// The same with the headers in order of their names, as it is used from feature level 5 on.
#[must_use]
pub fn digest_in_any_order(payload: &[u8], headers: &[Header]) -> Digest {
    if headers.is_sorted_by_key(|header| &header.name) {
        return digest(payload, headers);
    }
    digest_sorted(payload, headers.iter())
}

/// A producer that traces supplies the [`digest`] without the trace headers. This turns such a digest into one in which
/// the order of the headers does not count, and leaves any other as it is.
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
    let mut sorted: smallvec::SmallVec<[&Header; 8]> = headers.collect();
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
