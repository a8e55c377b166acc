use super::*;
use crate::{ClusterTime, ReplyChangesExtension, ReplyClock, ReplyHabits};

/// Commits messages, each of which is due at the time of its sequence.
fn commit(awaited: &mut AwaitedReplies, sequences: RangeInclusive<u64>) {
    for number in sequences {
        let reply = AwaitedReply {
            sequence: Sequence(number),
            key: Default::default(),
            due: ClusterTime(number),
            is_doubtful: false,
        };
        awaited.add(reply, true, 16);
        awaited.add(reply, true, 16);
    }
}

fn with_requested(count: u64, replies_later: bool) -> AwaitedReplies {
    let mut awaited = AwaitedReplies {
        replies_later,
        ..Default::default()
    };
    awaited.extension.receiver_hash = 1;
    commit(&mut awaited, 1..=count);
    awaited
}

fn at(ms: u64) -> ReplyClock {
    ReplyClock {
        now: ClusterTime(ms),
        ..Default::default()
    }
}

fn overdue(awaited: &AwaitedReplies, clock: ReplyClock) -> Vec<u64> {
    awaited
        .listed_overdue(clock)
        .map(|sequence| sequence.0)
        .collect()
}

/// The reply to a message, which shows that the receiver replies later.
fn reply(awaited: &mut AwaitedReplies, sequence: u64) {
    let changes = ReplyChanges {
        closed: vec![Sequence(sequence)],
        replies_later: Some(true),
        ..Default::default()
    };
    awaited.change_habits(&changes);
    awaited.change_missing(&changes, Sequence(sequence));
    awaited.apply_changes(&changes);
}

fn without_replies(receiver_hash: u64, is_set: bool) -> ReplyChanges {
    let habits = ReplyHabits {
        is_replying_set: Some(is_set),
        ..Default::default()
    };
    ReplyChanges {
        replies_later: Some(false),
        extension: ReplyChangesExtension {
            receiver_hash: Some(receiver_hash),
            habits,
            ..Default::default()
        },
        ..Default::default()
    }
}

#[test]
fn only_an_owed_reply_is_missed_beyond_the_cap() {
    let count = OWED_REPLIES_MAX as u64 + 3;
    let owed = with_requested(count, true);
    assert_eq!((owed.owed(), owed.overdue(at(0))), (count, 3));
    let unowed = with_requested(count, false);
    assert_eq!((unowed.requested.len(), unowed.overdue(at(count))), (16, 0));
}

#[test]
fn a_reply_is_overdue_from_its_time_or_its_abandonment_until_it_comes() {
    let mut awaited = with_requested(3, true);
    assert_eq!(
        (awaited.overdue(at(1)), awaited.waits_until()),
        (1, Some(ClusterTime(3)))
    );
    awaited.apply_changes(&ReplyChanges {
        abandoned_through: Sequence(3),
        closed: vec![Sequence(2)],
        ..Default::default()
    });
    assert_eq!((awaited.overdue(at(0)), awaited.waits_until()), (2, None));
}

#[test]
fn a_new_habit_makes_only_later_commits_owed() {
    let mut awaited = with_requested(5, false);
    reply(&mut awaited, 3);
    assert_eq!(overdue(&awaited, at(9)), [4, 5]);
    assert!(awaited.get(Sequence(1)).is_some());
}

#[test]
fn a_replaced_receiver_still_owes_its_replies_and_teaches_no_habit() {
    let mut awaited = with_requested(2, true);
    awaited.change_habits(&without_replies(2, false));
    commit(&mut awaited, 3..=4);
    reply(&mut awaited, 1);
    assert_eq!(
        (overdue(&awaited, at(9)), awaited.waits_until()),
        (vec![2], None)
    );
    commit(&mut awaited, 5..=30);
    assert_eq!((awaited.overdue(at(99)), awaited.unlisted), (1, 1));
}

#[test]
fn a_setting_forgives_only_the_replies_of_its_own_receiver() {
    for (receiver_hash, owed) in [(1, 0), (2, 2)] {
        let mut awaited = with_requested(2, true);
        awaited.change_habits(&without_replies(receiver_hash, true));
        awaited.change_habits(&without_replies(receiver_hash, true));
        assert_eq!(awaited.owed(), owed);
    }
}

#[test]
fn a_receiver_that_keeps_replying_is_late_only_with_what_it_has_passed_over() {
    let pace = ReplyPace {
        reached: ClusterTime(3),
        next_by: ClusterTime(20),
    };
    let mut awaited = with_requested(5, true);
    reply(&mut awaited, 3);
    let shared = ReplyClock {
        receiver: pace,
        ..at(19)
    };
    assert_eq!(overdue(&awaited, shared), [1, 2]);
    awaited.extension.pace = pace;
    assert_eq!(overdue(&awaited, at(19)), [1, 2]);
    assert_eq!(overdue(&awaited, at(20)), [1, 2, 4, 5]);
}

#[test]
fn a_missing_reply_is_overdue_until_it_comes() {
    let mut awaited = AwaitedReplies::default();
    for sequence in [2, 1, 2, 3, 0] {
        let mut changes = ReplyChanges::default();
        changes.extension.missing = Sequence(sequence);
        awaited.change_missing(&changes, Sequence(2));
    }
    assert_eq!(overdue(&awaited, at(0)), [1, 2]);
    reply(&mut awaited, 1);
    assert_eq!(overdue(&awaited, at(0)), [2]);
}
