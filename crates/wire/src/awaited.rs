//! Awaited replies in the protocol.

use crate::v1;
use ordo_core::{AwaitedReplies, ReplyChanges, ReplyKey, Sequence};

/// Converts what a message awaits to its form in a command.
#[must_use]
pub fn awaited_from_proto(
    sequence: Sequence,
    awaited: v1::AwaitedReply,
) -> (Sequence, ReplyKey, u32) {
    let key = ReplyKey {
        id_hash: awaited.id_hash,
        sender_hash: awaited.sender_hash,
        replier_hash: awaited.replier_hash,
        is_addressed: awaited.is_addressed,
    };
    (sequence, key, awaited.due_after_ms)
}

/// Converts what a message awaits to the protocol.
#[must_use]
pub fn awaited_to_proto(key: ReplyKey, due_after_ms: u32) -> v1::AwaitedReply {
    v1::AwaitedReply {
        id_hash: key.id_hash,
        sender_hash: key.sender_hash,
        replier_hash: key.replier_hash,
        is_addressed: key.is_addressed,
        due_after_ms,
    }
}

/// How a receiver replies.
#[must_use]
pub fn habits_to_proto(awaited: &AwaitedReplies) -> v1::ReceiverHabits {
    v1::ReceiverHabits {
        answers_unasked: awaited.answers_unasked.then_some(true),
        replies_later: awaited.replies_later.then_some(true),
    }
}

/// The habits that either of two observers has seen.
#[must_use]
pub fn merged_habits(one: v1::ReceiverHabits, other: v1::ReceiverHabits) -> v1::ReceiverHabits {
    v1::ReceiverHabits {
        answers_unasked: one.answers_unasked.max(other.answers_unasked),
        replies_later: one.replies_later.max(other.replies_later),
    }
}

/// Converts changes from the protocol.
#[must_use]
pub fn changes_from_proto(changes: v1::ReplyChanges) -> ReplyChanges {
    let habits = changes.habits.unwrap_or_default();
    ReplyChanges {
        closed: changes.closed.into_iter().map(Sequence).collect(),
        doubtful: changes.doubtful.into_iter().map(Sequence).collect(),
        answers_unasked: habits.answers_unasked,
        replies_later: habits.replies_later,
        abandoned_through: Sequence(changes.abandoned_through),
    }
}

pub(crate) fn changes_to_proto(changes: &ReplyChanges) -> v1::ReplyChanges {
    v1::ReplyChanges {
        closed: changes.closed.iter().map(|sequence| sequence.0).collect(),
        doubtful: changes.doubtful.iter().map(|sequence| sequence.0).collect(),
        habits: Some(v1::ReceiverHabits {
            answers_unasked: changes.answers_unasked,
            replies_later: changes.replies_later,
        }),
        abandoned_through: changes.abandoned_through.0,
    }
}
