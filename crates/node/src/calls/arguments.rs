//! Parses and validates the fields that many requests share.

use ordo_core::{MessageId, Sequence, Turn};
pub(crate) use ordo_wire::request::sequence_of;
use ordo_wire::request::{quoted, uuid_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;

/// Number of items in a list response when the request sets no limit.
const LIST_DEFAULT: u32 = 1_000;
/// Maximum number of items in a list, in a request or a response.
pub(crate) const LIST_MAX: u32 = 10_000;
/// Default page size for items that are expensive to build, such as messages and cluster-wide views.
pub(crate) const PAGE_DEFAULT: u32 = 100;
const PAGE_MAX: u32 = 1_000;

/// Converts a request's `limit` to the length of a list, applying `LIST_DEFAULT` and `LIST_MAX`.
pub(crate) fn limit_of(given: u32) -> usize {
    bounded(given, LIST_DEFAULT, LIST_MAX)
}

/// Converts a request's `limit` to the size of a page of expensive items, applying `PAGE_DEFAULT` and `PAGE_MAX`.
pub(crate) fn page_size_of(given: u32) -> usize {
    bounded(given, PAGE_DEFAULT, PAGE_MAX)
}

/// Returns `given` capped at `max`, or `default` if `given` is 0.
pub(crate) fn bounded(given: u32, default: u32, max: u32) -> usize {
    match given {
        0 => default as usize,
        given => given.min(max) as usize,
    }
}

/// Parses the turn that an operator's decision applies to. 0 means any turn, and becomes `None`.
pub(crate) fn turn_of(given: u32) -> Option<Turn> {
    (given != 0).then_some(Turn(given))
}

/// Parses the request field `sequences`, which must have between `least` and `LIST_MAX` values. Returns them sorted and
/// deduplicated.
pub(crate) fn sequences_of(given: &[u64], least: usize) -> Result<Vec<Sequence>, Failure> {
    if !(least..=LIST_MAX as usize).contains(&given.len()) {
        let text = format!(
            "sequences has {} values; {least} to {LIST_MAX} are allowed",
            given.len()
        );
        return Err(Failure::field("sequences", text));
    }
    let all = given
        .iter()
        .map(|sequence| sequence_of("sequences", *sequence));
    let mut all = all.collect::<Result<Vec<_>, _>>()?;
    all.sort_unstable();
    all.dedup();
    Ok(all)
}

pub(crate) fn order_of(id: &[u8]) -> Result<MessageId, Failure> {
    uuid_of("order_id", id).map(MessageId)
}

pub(crate) fn unknown_destination(interface: &str, destination: &str) -> Failure {
    let text = format!(
        "interface {interface:?} has no destination {}",
        quoted(destination)
    );
    Failure::new(Reason::UnknownDestination, text)
}

pub(crate) fn unknown_interface(name: &str) -> Failure {
    Failure::new(
        Reason::UnknownInterface,
        format!("interface {} is unknown", quoted(name)),
    )
}
