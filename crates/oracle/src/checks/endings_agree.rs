//! Checks that each message's final status agrees with what the consumers received for it (guarantee 5).

use std::collections::{BTreeMap, BTreeSet};

use super::{Counterexample, ensure};
use crate::history::{Content, MessageStatus};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "How a message ended is what its consumers saw (guarantee 5).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut seen = BTreeMap::new();
    for delivered in &history.deliveries {
        let skip = matches!(delivered.content, Content::Skip { .. });
        let redrive_of = match delivered.content {
            Content::Message { redrive_of, .. } => Some(*redrive_of),
            Content::Skip { .. } => None,
        };
        seen.entry(delivered.sequence)
            .or_insert((skip, redrive_of, delivered.at));
    }
    let destinations = || history.shape.destinations.iter().map(|shape| &shape.name);
    let refused = |sequence| destinations().any(|it| history.may_be_refused(it, sequence));
    let parked: BTreeSet<u64> = history
        .deliveries
        .iter()
        .filter(|it| {
            matches!(it.content, Content::Skip { .. }) && history.may_be_destination_specific(it)
        })
        .map(|delivered| delivered.sequence)
        .collect();
    for message in &history.messages {
        let Some((skip, redrive_of, at)) = seen.get(&message.sequence).copied() else {
            continue;
        };
        let sequence = message.sequence;
        let of = message.redrive_of;
        ensure!(
            redrive_of.is_none_or(|seen| seen == of),
            [at, message.at],
            "sequence {sequence} ended as a redrive of {of} (0 for none), and was delivered as another"
        );
        // A message that was cancelled or parked for only one destination can be a skip marker there and a message
        // elsewhere.
        let mut cancels = history.cancels(sequence);
        let is_apart =
            cancels.any(|cancel| cancel.destination.is_some()) || parked.contains(&sequence);
        // A repair can move a delivery that is in flight, whose skip marker a position then acknowledges unseen.
        let is_moved = || history.may_have_moves() && history.may_have_later_copy(sequence);
        let agrees = match message.status {
            MessageStatus::Delivered | MessageStatus::Ready => !skip || is_apart,
            MessageStatus::Skipped => skip || is_apart || refused(sequence) || is_moved(),
            MessageStatus::Cancelled | MessageStatus::Parked => skip || is_apart,
            MessageStatus::Failed | MessageStatus::Filtered => skip,
            MessageStatus::Pending | MessageStatus::Unknown => false,
        };
        ensure!(
            agrees,
            [at, message.at],
            "sequence {sequence} ended as {:?}, and was delivered as a {}",
            message.status,
            if skip { "skip marker" } else { "message" }
        );
    }
    Ok(())
}
