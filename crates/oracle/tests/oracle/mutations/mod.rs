//! Correct histories with one mutation each, which must be found by the check that guards against it.

/// Index of a random event that matches a pattern. If there is none, the mutation returns false.
macro_rules! pick_matching {
    ($events:expr, $random:expr, $($pattern:tt)+) => {
        match pick($events, $random, |body| matches!(body, $($pattern)+)) {
            Some(at) => at,
            None => return false,
        }
    };
}

mod delivering;
mod sending;

use std::collections::BTreeSet;

use ordo_oracle::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::sequential;
use delivering::*;
use sending::*;

struct Mutation {
    name: &'static str,
    /// Checks of which at least one must find it.
    found_by: &'static [&'static str],
    /// Applies the mutation; returns false if the history offers no place for it.
    make: fn(&mut Vec<Event>, &mut StdRng) -> bool,
}

macro_rules! mutations {
    ($($make:ident => [$($check:literal),*];)*) => {
        &[$(Mutation { name: stringify!($make), found_by: &[$($check),*], make: $make }),*]
    };
}

const MUTATIONS: &[Mutation] = mutations! {
    two_sequences_are_swapped => ["sequence_has_one_message"];
    a_delivery_is_dropped => ["effects_happen_once", "everything_ends"];
    a_delivery_comes_twice => ["strictly_next"];
    a_delivery_carries_other_bytes => ["nothing_is_invented"];
    a_delivery_is_another_message => ["sequence_has_one_message"];
    a_message_becomes_a_skip => ["skips_have_causes"];
    a_delivery_comes_under_an_old_epoch => ["epochs_only_grow"];
    two_consumers_share_an_epoch => ["epochs_only_grow"];
    what_was_done_comes_back => ["what_is_done_stays_done"];
    a_read_is_old => ["reads_are_fresh"];
    a_watermark_is_too_high => ["reads_make_sense"];
    a_checkpoint_is_not_earned => ["checkpoints_are_earned"];
    the_end_is_lost => ["reads_are_fresh", "everything_ends"];
    a_sequence_is_nobodys => ["no_gaps"];
    a_dead_letter_is_lost => ["everything_ends"];
    a_refused_message_is_there => ["refused_leaves_nothing"];
    a_conflict_is_accepted => ["id_has_one_payload"];
    a_conflict_is_made_up => ["id_has_one_payload"];
    a_repeat_gets_a_new_sequence => ["id_has_one_sequence"];
    a_producer_is_reordered => ["producer_order"];
    numbers_are_swapped => ["numbers_are_dense"];
    a_message_is_there_before_it_is_sent => ["nothing_is_invented"];
    a_late_report_counts => ["late_reports_change_nothing"];
    an_assignment_carries_other_bytes => ["nothing_is_invented", "stage_has_one_payload"];
    a_stage_is_left_out => ["nothing_is_invented"];
    an_old_epoch_is_answered => ["answers_are_fenced"];
    a_rejection_has_no_report => ["skips_have_causes", "failures_were_reported"];
    a_refusal_was_not_given => ["failures_were_reported"];
    a_skip_ends_as_delivered => ["endings_agree"];
    a_rogue_has_its_way => ["nothing_unlawful"];
};

#[test]
fn every_mutation_of_a_right_history_is_found() {
    // Generating a history takes longer than checking it.
    let histories: Vec<_> = (0..40)
        .map(|seed| (seed, sequential::history(seed, 900)))
        .collect();
    for mutation in MUTATIONS {
        let mut made = 0;
        for &(seed, ref history) in &histories {
            let mut history = history.clone();
            let mut random = StdRng::seed_from_u64(seed);
            if !(mutation.make)(&mut history.events, &mut random) {
                continue;
            }
            made += 1;
            let violations = check(&history, Completeness::Healed);
            let found: BTreeSet<_> = violations.iter().map(|violation| violation.check).collect();
            assert!(
                mutation.found_by.iter().any(|check| found.contains(check)),
                "{} (seed {seed}) was found by {found:?} only",
                mutation.name
            );
        }
        assert!(made >= 10, "{} was made {made} times", mutation.name);
    }
}

#[test]
fn every_check_finds_a_mutation() {
    let found: BTreeSet<_> = MUTATIONS.iter().flat_map(|m| m.found_by).collect();
    // These only judge what another kind of mutation shows first, so they have scenarios of their own.
    let alone = [
        "every_call_in_its_time",
        "one_outcome",
        "repeats_are_marked",
    ];
    let alone = [
        &alone[..],
        crate::decisions::CHECKS,
        crate::questions::CHECKS,
        crate::keys::CHECKS,
    ]
    .concat();
    for check in ALL {
        assert!(
            found.contains(&check.name) || alone.contains(&check.name),
            "no mutation is found by {}",
            check.name
        );
    }
}

/// Index of a random event among those that `fit`.
fn pick(events: &[Event], random: &mut StdRng, fit: impl Fn(&EventBody) -> bool) -> Option<usize> {
    let places: Vec<_> = (0..events.len())
        .filter(|at| fit(&events[*at].body))
        .collect();
    (!places.is_empty()).then(|| places[random.random_range(0..places.len())])
}

fn insert(events: &mut Vec<Event>, at: usize, actor: &str, body: EventBody) {
    let at_us = events[at.min(events.len() - 1)].at_us;
    let actor = actor.into();
    events.insert(at, Event { at_us, actor, body });
}

fn a_read_is_old(events: &mut Vec<Event>, random: &mut StdRng) -> bool {
    let at = pick_matching!(events, random, EventBody::Reading { .. });
    let EventBody::Reading { call: of, .. } = events[at].body else {
        return false;
    };
    let known = events[..at]
        .iter()
        .any(|event| matches!(event.body, EventBody::Assigned { .. }));
    let answered = events.iter_mut().find_map(|event| match &mut event.body {
        EventBody::Read { call, status } if *call == of => Some(status),
        _ => None,
    });
    answered
        .map(|status| *status = InterfaceStatus::default())
        .is_some()
        && known
}

fn a_watermark_is_too_high(events: &mut Vec<Event>, random: &mut StdRng) -> bool {
    let at = pick_matching!(events, random, EventBody::Read { .. });
    if let EventBody::Read { status, .. } = &mut events[at].body {
        status.watermark = status.last_sequence + 1;
    }
    true
}

fn a_checkpoint_is_not_earned(events: &mut Vec<Event>, random: &mut StdRng) -> bool {
    let at = pick_matching!(
        events,
        random,
        EventBody::Granted {
            epoch: 1,
            checkpoint: 0,
            ..
        }
    );
    if let EventBody::Granted { checkpoint, .. } = &mut events[at].body {
        *checkpoint = 1_000_000;
    }
    true
}

fn the_end_is_lost(events: &mut Vec<Event>, random: &mut StdRng) -> bool {
    let at = pick_matching!(events, random, EventBody::Final { .. });
    let EventBody::Final { status, .. } = &mut events[at].body else {
        return false;
    };
    let last = status.last_sequence.saturating_sub(1);
    (status.last_sequence, status.watermark) = (last, last);
    status
        .destinations
        .values_mut()
        .for_each(|d| d.checkpoint = last);
    last > 0
}

fn a_sequence_is_nobodys(events: &mut Vec<Event>, random: &mut StdRng) -> bool {
    let at = pick_matching!(events, random, EventBody::Final { .. });
    let EventBody::Final { status, .. } = &mut events[at].body else {
        return false;
    };
    status.last_sequence += 1_000;
    true
}

fn a_dead_letter_is_lost(events: &mut Vec<Event>, random: &mut StdRng) -> bool {
    let operated: BTreeSet<_> = events
        .iter()
        .filter_map(|event| match &event.body {
            EventBody::Operate { sequence, .. } => Some(*sequence),
            _ => None,
        })
        .collect();
    let at = pick(events, random, |body| {
        matches!(
            body, EventBody::FinalDeadLetter { sequence, .. } if !operated.contains(sequence)
        )
    });
    at.map(|at| events.remove(at)).is_some()
}

fn a_late_report_counts(events: &mut Vec<Event>, random: &mut StdRng) -> bool {
    let at = pick_matching!(events, random, EventBody::Report { turn: 1, .. });
    let EventBody::Report { sequence: of, .. } = events[at].body else {
        return false;
    };
    let mut late = events[at].clone();
    if let EventBody::Report { call, .. } = &mut late.body {
        *call = 1_000_000;
    }
    let delivered = events.iter().position(|event| {
        matches!(
            event.body, EventBody::Delivered { sequence, .. } if sequence == of
        )
    });
    let Some(delivered) = delivered else {
        return false;
    };
    events.insert(delivered + 1, late);
    let body = EventBody::Reported {
        call: 1_000_000,
        verdict: Verdict::Recorded,
    };
    insert(events, delivered + 2, "w1", body);
    true
}

fn an_assignment_carries_other_bytes(events: &mut Vec<Event>, random: &mut StdRng) -> bool {
    let at = pick_matching!(events, random, EventBody::Assigned { .. });
    if let EventBody::Assigned { digest, .. } = &mut events[at].body {
        digest.0 ^= 1;
    }
    true
}

fn a_stage_is_left_out(events: &mut Vec<Event>, random: &mut StdRng) -> bool {
    let Some(at) = pick(events, random, is_message) else {
        return false;
    };
    let EventBody::Delivered { sequence: of, .. } = events[at].body else {
        return false;
    };
    let redrive = matches!(
        events[at].body,
        EventBody::Delivered {
            content: Content::Message {
                redrive_of: 1..,
                ..
            },
            ..
        }
    );
    let before = events.len();
    events.retain(|event| {
        !matches!(
            event.body,
            EventBody::Report { sequence, kind: ReportKind::Complete { .. }, .. } if sequence == of
        )
    });
    // Their answers would otherwise belong to no call.
    let calls: BTreeSet<_> = events
        .iter()
        .filter_map(|event| match event.body {
            EventBody::Report { call, .. } => Some(call),
            _ => None,
        })
        .collect();
    events.retain(
        |event| !matches!(event.body, EventBody::Reported { call, .. } if !calls.contains(&call)),
    );
    before != events.len() && !redrive
}

fn a_rejection_has_no_report(events: &mut Vec<Event>, random: &mut StdRng) -> bool {
    let at = pick_matching!(
        events,
        random,
        EventBody::Delivered {
            content: Content::Skip {
                cause: SkipCause::Rejected,
                ..
            },
            ..
        }
    );
    let EventBody::Delivered { sequence: of, .. } = events[at].body else {
        return false;
    };
    for event in events.iter_mut() {
        if let EventBody::Report { sequence, kind, .. } = &mut event.body
            && *sequence == of
            && *kind == ReportKind::Reject
        {
            *kind = ReportKind::Retry;
        }
    }
    true
}

fn a_refusal_was_not_given(events: &mut Vec<Event>, random: &mut StdRng) -> bool {
    let at = pick_matching!(events, random, EventBody::FinalMessage { .. });
    if let EventBody::FinalMessage { events, .. } = &mut events[at].body {
        let place = "nowhere".into();
        events.push(MessageEvent {
            kind: EventKind::DeliveryRetried,
            place,
        });
    }
    true
}

fn a_rogue_has_its_way(events: &mut Vec<Event>, _: &mut StdRng) -> bool {
    let interface = "lab".into();
    let text = "it was let".into();
    let end = events.len();
    insert(
        events,
        end,
        "rogue",
        EventBody::Unlawful {
            interface,
            guarantee: 6,
            text,
        },
    );
    true
}
