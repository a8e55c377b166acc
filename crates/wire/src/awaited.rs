//! Protobuf conversions and helpers for awaited replies, which a receiver sends some time after a delivery, and for a
//! receiver's *habits*: what has been learned or configured about how it replies.

use crate::v1;
use ordo_core::{
    AwaitedReplies, DependencyId, ReplyChanges, ReplyChangesExtension, ReplyHabits, ReplyKey,
    Sequence,
};

/// Converts the reply that message `sequence` awaits to the form used in commands: (sequence, key that identifies the
/// reply, milliseconds until the reply is overdue).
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

/// Converts the key and the timeout of an awaited reply to protobuf.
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

/// Converts the stored habits of a destination's receiver, which describe how it replies, to protobuf.
#[must_use]
pub fn habits_to_proto(awaited: Option<&AwaitedReplies>) -> v1::ReceiverHabits {
    let none = AwaitedReplies::default();
    let awaited = awaited.unwrap_or(&none);
    let habits = awaited.extension.habits;
    v1::ReceiverHabits {
        answers_unasked: awaited.answers_unasked.then_some(true),
        replies_later: awaited.replies_later.then_some(true),
        receiver_hash: Some(awaited.extension.receiver_hash),
        is_answering_set: habits.is_answering_set.then_some(true),
        is_replying_set: habits.is_replying_set.then_some(true),
        replies_at_listener: habits.replies_at_listener.then_some(true),
        answers_acks: habits.answers_acks.then_some(true),
        answers_responses: habits.answers_responses.then_some(true),
    }
}

/// Returns the hash of a receiver's name, by which `ReceiverHabits` identifies the receiver.
#[must_use]
pub fn receiver_hash(name: &str) -> u64 {
    DependencyId::of_receiver(name).0
}

/// Returns the stored habits (flags that say how a receiver replies) that were learned, not configured. Returns no
/// habits if they belong to a receiver other than `receiver_hash`. A stored hash of 0 matches any receiver.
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

/// Returns the union of two sets of learned receiver habits, the flags that say how a receiver replies. A habit that is
/// in neither set is absent from the result.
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

/// Returns true if the receiver's habits (flags that say how it replies) that a consumer knows differ from those
/// `stored` in the cluster, and so must be reported. `awaits` means that the destination is about to await a reply,
/// which must be attributed to the right receiver even if that receiver has no habits.
#[must_use]
pub fn habits_need_reporting(
    known: v1::ReceiverHabits,
    stored: v1::ReceiverHabits,
    awaits: bool,
) -> bool {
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
    match stored.receiver_hash() {
        0 if !awaits && !values(known).contains(&true) => values(known) != values(stored),
        hash => hash != known.receiver_hash() || values(known) != values(stored),
    }
}

/// Converts changes to a destination's awaited replies from protobuf.
#[must_use]
pub fn changes_from_proto(changes: v1::ReplyChanges) -> ReplyChanges {
    let habits = changes.habits.unwrap_or_default();
    let extension = ReplyChangesExtension {
        receiver_hash: habits.receiver_hash,
        habits: ReplyHabits {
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
        extension,
    }
}

/// Converts the changes to a destination's awaited replies to the protocol.
#[must_use]
pub fn changes_to_proto(changes: &ReplyChanges) -> v1::ReplyChanges {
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
