//! Awaited replies in the protocol.

use crate::v1;
use ordo_core::{
    AwaitedReplies, DependencyId, FeatureLevel, Habits, ReplyChanges, ReplyChangesExtension,
    ReplyKey, Sequence,
};

/// The gateway's setting that a relay's reason for a delay names if the receiver serves too few connections.
pub const CONNECTIONS_SETTING: &str = "send.connections";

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

/// How a destination's receiver replies.
#[must_use]
pub fn habits_to_proto(
    awaited: Option<&AwaitedReplies>,
    level: FeatureLevel,
) -> v1::ReceiverHabits {
    let none = AwaitedReplies::default();
    let awaited = awaited.unwrap_or(&none);
    let habits = awaited.extension.habits;
    v1::ReceiverHabits {
        answers_unasked: awaited.answers_unasked.then_some(true),
        replies_later: awaited.replies_later.then_some(true),
        receiver_hash: (level >= FeatureLevel::V8).then_some(awaited.extension.receiver_hash),
        is_answering_set: habits.is_answering_set.then_some(true),
        is_replying_set: habits.is_replying_set.then_some(true),
        replies_at_listener: habits.replies_at_listener.then_some(true),
        answers_acks: habits.answers_acks.then_some(true),
        answers_responses: habits.answers_responses.then_some(true),
    }
}

/// The hash by which habits name a receiver.
#[must_use]
pub fn receiver_hash(name: &str) -> u64 {
    DependencyId::of_receiver(name).0
}

/// Those of a destination's habits that were learned from this receiver, or from one that was not named.
#[must_use]
pub fn learned_habits(stored: v1::ReceiverHabits, receiver_hash: u64) -> v1::ReceiverHabits {
    if ![0, receiver_hash].contains(&stored.receiver_hash()) {
        return v1::ReceiverHabits::default();
    }
    let learned = v1::ReceiverHabits {
        answers_unasked: Some(stored.answers_unasked() && !stored.is_answering_set()),
        replies_later: Some(stored.replies_later() && !stored.is_replying_set()),
        ..stored
    };
    merged_habits(learned, v1::ReceiverHabits::default())
}

/// The habits that either of two observers has learned. Those that neither has learned are absent.
#[must_use]
pub fn merged_habits(one: v1::ReceiverHabits, other: v1::ReceiverHabits) -> v1::ReceiverHabits {
    let either = |has: fn(&v1::ReceiverHabits) -> bool| (has(&one) || has(&other)).then_some(true);
    v1::ReceiverHabits {
        answers_unasked: either(v1::ReceiverHabits::answers_unasked),
        replies_later: either(v1::ReceiverHabits::replies_later),
        replies_at_listener: either(v1::ReceiverHabits::replies_at_listener),
        answers_acks: either(v1::ReceiverHabits::answers_acks),
        answers_responses: either(v1::ReceiverHabits::answers_responses),
        ..Default::default()
    }
}

/// Returns true if the cluster has to be told of `known`, because what it has stored differs. `awaits` says that the
/// destination is about to await a reply, which must be attributed to the right receiver even if that has no habits.
#[must_use]
pub fn are_untold(known: v1::ReceiverHabits, stored: v1::ReceiverHabits, awaits: bool) -> bool {
    let values = |habits: v1::ReceiverHabits| {
        [
            habits.answers_unasked(),
            habits.replies_later(),
            habits.is_answering_set(),
            habits.is_replying_set(),
            habits.replies_at_listener(),
            habits.answers_acks(),
            habits.answers_responses(),
        ]
    };
    match stored.receiver_hash {
        // Feature level 7 keeps only the first two.
        None => values(known)[..2] != values(stored)[..2],
        Some(0) if !awaits && !values(known).contains(&true) => values(known) != values(stored),
        Some(hash) => hash != known.receiver_hash() || values(known) != values(stored),
    }
}

/// Converts changes from the protocol, without what the feature level lacks.
#[must_use]
pub fn changes_from_proto(changes: v1::ReplyChanges, level: FeatureLevel) -> ReplyChanges {
    let habits = changes.habits.unwrap_or_default();
    let extension = ReplyChangesExtension {
        receiver_hash: habits.receiver_hash,
        habits: Habits {
            is_answering_set: habits.is_answering_set,
            is_replying_set: habits.is_replying_set,
            replies_at_listener: habits.replies_at_listener,
            answers_acks: habits.answers_acks,
            answers_responses: habits.answers_responses,
        },
        next_within_ms: changes.next_within_ms,
        missing: Sequence(changes.missing),
    };
    ReplyChanges {
        closed: changes.closed.into_iter().map(Sequence).collect(),
        doubtful: changes.doubtful.into_iter().map(Sequence).collect(),
        answers_unasked: habits.answers_unasked,
        replies_later: habits.replies_later,
        abandoned_through: Sequence(changes.abandoned_through),
        extension: if level >= FeatureLevel::V8 {
            extension
        } else {
            ReplyChangesExtension::default()
        },
    }
}

pub(crate) fn changes_to_proto(changes: &ReplyChanges) -> v1::ReplyChanges {
    let extension = changes.extension;
    v1::ReplyChanges {
        closed: changes.closed.iter().map(|sequence| sequence.0).collect(),
        doubtful: changes.doubtful.iter().map(|sequence| sequence.0).collect(),
        habits: Some(v1::ReceiverHabits {
            answers_unasked: changes.answers_unasked,
            replies_later: changes.replies_later,
            receiver_hash: extension.receiver_hash,
            is_answering_set: extension.habits.is_answering_set,
            is_replying_set: extension.habits.is_replying_set,
            replies_at_listener: extension.habits.replies_at_listener,
            answers_acks: extension.habits.answers_acks,
            answers_responses: extension.habits.answers_responses,
        }),
        abandoned_through: changes.abandoned_through.0,
        next_within_ms: extension.next_within_ms,
        missing: extension.missing.0,
    }
}
