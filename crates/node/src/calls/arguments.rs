//! Reads the fields that many requests have.

use ordo_core::{MessageId, Sequence, Turn};
pub(crate) use ordo_wire::request::{check_level, sequence_of};
use ordo_wire::request::{quoted, uuid_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;

/// Length of a list when the request does not set one.
const LIST_DEFAULT: u32 = 1_000;
/// Greatest length of a list.
pub(crate) const LIST_MAX: u32 = 10_000;
/// The same for pages whose items are costly to make: messages and views of the cluster.
pub(crate) const PAGE_DEFAULT: u32 = 100;
const PAGE_MAX: u32 = 1_000;

/// Reads the limit of a list.
pub(crate) fn limit_of(given: u32) -> usize {
    bounded(given, LIST_DEFAULT, LIST_MAX)
}

/// Reads the limit of a page of costly items.
pub(crate) fn page_of(given: u32) -> usize {
    bounded(given, PAGE_DEFAULT, PAGE_MAX)
}

/// Reads a limit, in which 0 stands for the default.
pub(crate) fn bounded(given: u32, default: u32, max: u32) -> usize {
    match given {
        0 => default as usize,
        given => given.min(max) as usize,
    }
}

/// Reads the turn that a decision is meant for, in which 0 stands for any.
pub(crate) fn turn_of(given: u32) -> Option<Turn> {
    (given != 0).then_some(Turn(given))
}

/// Reads the field `sequences`: at least `least` of them. They are returned in ascending order, each once.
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
