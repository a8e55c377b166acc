//! Random command sequences against the naive model.
#![allow(clippy::unwrap_used, reason = "a test may stop at the first surprise")]

use ordo_core::limits::FIRST_SEQUENCE_MAX;
use ordo_core::{FeatureLevel, Sequence};
use ordo_test_support::state_machine::bench::ReplicaAction;
use ordo_test_support::state_machine::chains::Chains;
use ordo_test_support::state_machine::driver::OpDriver;
use ordo_test_support::state_machine::key_order::KeyOrder;
use ordo_test_support::state_machine::ops::{
    AnswerChoice, Choice, ConfigChangeChoice, DERIVED, EntryPlacement, IDS, Op, OrderStep,
    ReportChoice, ReportMistake, Shape, Step, TurnChoice,
};
use proptest::prelude::*;

fn off() -> impl Strategy<Value = i8> {
    prop_oneof![6 => Just(0i8), 1 => -2i8..=2]
}

fn what() -> impl Strategy<Value = ReportChoice> {
    prop_oneof![
        10 => (
            any::<bool>(),
            any::<bool>(),
            prop_oneof![3 => Just(0u8), 1 => 1u8..16],
            prop::option::weighted(0.2, 0u8..3),
        )
            .prop_map(|(payload, header, named, key)| ReportChoice::Complete { payload, header, named, key }),
        2 => any::<u16>().prop_map(ReportChoice::Retry),
        3 => Just(ReportChoice::Reject),
        1 => Just(ReportChoice::Filter),
        2 => (any::<bool>(), prop::bool::weighted(0.3))
            .prop_map(|(timed_out, excused)| ReportChoice::Lose { timed_out, excused }),
        2 => (0u16..4_500, any::<bool>()).prop_map(|(after_ms, state)| ReportChoice::Defer(after_ms, state)),
        2 => (prop_oneof![Just(0u16), 1u16..4_000], prop::bool::weighted(0.2))
            .prop_map(|(after_ms, late)| ReportChoice::Unavailable { after_ms, late }),
    ]
}

fn report() -> impl Strategy<Value = Op> {
    let off = prop_oneof![
        12 => Just(ReportMistake::Right),
        2 => (1u8..3).prop_map(ReportMistake::Turn),
        1 => Just(ReportMistake::Future),
        1 => (0u8..4).prop_map(ReportMistake::Stage),
        1 => (0u8..4).prop_map(ReportMistake::Sequence),
    ];
    (any::<u16>(), off, what()).prop_map(|(which, off, what)| Op::Report { which, off, what })
}

fn answer() -> impl Strategy<Value = Op> {
    let how = prop_oneof![
        6 => Just(AnswerChoice::Ack),
        2 => (0u16..3_000).prop_map(AnswerChoice::Retry),
        2 => Just(AnswerChoice::Reject),
        1 => (0u16..3_000).prop_map(AnswerChoice::Unavailable),
    ];
    (
        destination(),
        prop::bool::weighted(0.1),
        prop_oneof![4 => Just(0i8), 2 => 1i8..4, 1 => -2i8..0],
        how,
    )
        .prop_map(|(destination, old, off, how)| Op::Answer {
            destination,
            old,
            off,
            how,
        })
}

/// Decisions by people, and what a leader proposes when a time is over.
fn decision() -> impl Strategy<Value = Op> {
    let turn = || prop_oneof![8 => Just(TurnChoice::Current), 1 => Just(TurnChoice::Old), 1 => Just(TurnChoice::Nothing)];
    let choice = || {
        prop_oneof![
            3 => Just(Choice::Retry),
            3 => Just(Choice::Skip),
            2 => any::<bool>().prop_map(Choice::Edit),
            4 => Just(Choice::TimeUp),
        ]
    };
    let off = prop_oneof![6 => Just(0i8), 1 => -1i8..=2];
    let nobody = prop_oneof![2 => Just(None), 3 => destination().prop_map(Some)];
    prop_oneof![
        5 => (prop::bool::weighted(0.1), prop_oneof![6 => Just(0u8), 1 => 1u8..3])
            .prop_map(|(old, other)| Op::Probe { old, other }),
        2 => (any::<u16>(), prop::bool::weighted(0.1))
            .prop_map(|(which, old)| Op::Expire { which, old }),
        10 => (any::<u16>(), turn(), choice())
            .prop_map(|(which, turn, choice)| Op::Resolve { which, turn, choice }),
        4 => (destination(), turn(), off, choice()).prop_map(|(destination, turn, off, choice)| {
            Op::ResolveDelivery { destination, turn, off, choice }
        }),
        10 => (any::<u16>(), prop::bool::weighted(0.1), choice())
            .prop_map(|(which, old, choice)| Op::ResolveKey { which, old, choice }),
        3 => (prop_oneof![6 => 0i8..6, 1 => -6i8..0], nobody)
            .prop_map(|(at, destination)| Op::Cancel { at, destination }),
        2 => (any::<u16>(), prop::bool::weighted(0.1))
            .prop_map(|(which, off)| Op::RedriveMany { which, off }),
        2 => (destination(), 0u8..8, 0u8..4)
            .prop_map(|(destination, back, count)| Op::Resend { destination, back, count }),
        6 => (prop_oneof![5 => 0u8..3, 1 => DERIVED..IDS], part(), prop::bool::weighted(0.3))
            .prop_map(|(id, what, by_hand)| Op::Order { id, what, by_hand }),
    ]
}

fn part() -> impl Strategy<Value = OrderStep> {
    prop_oneof![
        3 => Just(OrderStep::Begin),
        4 => (0u8..6, prop::bool::weighted(0.1)).prop_map(|(item, other)| OrderStep::Add(item, other)),
        3 => prop::bool::weighted(0.9).prop_map(OrderStep::Finish),
        1 => Just(OrderStep::Abandon),
        2 => Just(OrderStep::Expire),
    ]
}

fn update() -> impl Strategy<Value = Op> {
    let change = prop_oneof![
        3 => (1u8..4, 1u16..24).prop_map(|(count, bytes)| ConfigChangeChoice::Caps(count, bytes)),
        1 => Just(ConfigChangeChoice::AddDestination),
        1 => Just(ConfigChangeChoice::DropDestination),
        1 => (0u8..4).prop_map(ConfigChangeChoice::Stages),
        2 => any::<u8>().prop_map(ConfigChangeChoice::Rules),
        2 => any::<bool>().prop_map(ConfigChangeChoice::Paused),
        1 => Just(ConfigChangeChoice::Same),
    ];
    (prop::bool::weighted(0.1), any::<bool>(), change).prop_map(|(old, release_held, change)| {
        Op::Update {
            old,
            release_held,
            change,
        }
    })
}

fn op() -> impl Strategy<Value = Op> {
    let numbered = prop::option::weighted(0.3, (any::<bool>(), off()));
    let position = prop::option::weighted(0.3, prop_oneof![3 => 0i8..3, 1 => -1i8..6]);
    let operated = prop_oneof![4 => decision(), 1 => update()];
    prop_oneof![
        24 => (
            prop_oneof![3 => 0..DERIVED, 2 => 0u8..4, 1 => DERIVED..IDS],
            prop_oneof![8 => Just(0u8), 2 => 1u8..4],
            any::<bool>(),
            numbered,
            session(),
            prop::option::weighted(0.5, 0u8..3),
        )
            .prop_map(|(id, other_payload, headers, numbered, session, key)| {
                Op::Ingest { id, other_payload, headers, numbered, session, key }
            }
        ),
        1 => (0u8..12, any::<bool>(), off())
            .prop_map(|(id, producer, off)| Op::Refuse { id, producer, off }),
        1 => (any::<bool>(), off(), 0u8..12)
            .prop_map(|(producer, off, to)| Op::Renumber { producer, off, to }),
        40 => report(),
        5 => (destination(), position, prop_oneof![9 => Just(1u32), 1 => Just(2)]).prop_map(
            |(destination, position, incarnation)| Op::Grant { destination, position, incarnation }
        ),
        1 => (destination(), any::<bool>(), prop::bool::weighted(0.3))
            .prop_map(|(destination, old, excused)| Op::GrantEnd { destination, old, excused }),
        24 => answer(),
        2 => (destination(), any::<bool>(), prop::bool::weighted(0.2), prop_oneof![4 => Just(0i8), 1 => -1i8..2])
            .prop_map(|(destination, skip, old, off)| Op::Decide { destination, skip, old, off }),
        2 => (destination(), prop::bool::weighted(0.2), -4i8..3)
            .prop_map(|(destination, old, off)| Op::Note { destination, old, off }),
        5 => (any::<u16>(), prop::bool::weighted(0.1)).prop_map(|(which, off)| Op::Discard { which, off }),
        6 => (any::<u16>(), prop::bool::weighted(0.2), prop::bool::weighted(0.1))
            .prop_map(|(which, in_place_only, off)| Op::Redrive { which, in_place_only, off }),
        2 => any::<u16>().prop_map(|through| Op::Forget { through }),
        2 => update(),
        1 => (0u8..3).prop_map(|name| Op::Create { name }),
        1 => prop::bool::weighted(0.2).prop_map(|discard| Op::Delete { discard }),
        32 => decision(),
        5 => operated.prop_map(|op| Op::Operated(Box::new(op))),
        1 => Just(Op::Member),
    ]
}

/// A few sessions that send often, and more than an interface keeps apart; most are some answers behind.
fn session() -> impl Strategy<Value = Option<(u8, u8)>> {
    let session = prop_oneof![4 => 0u8..2, 1 => 0u8..40];
    prop::option::weighted(0.7, (session, prop_oneof![1 => 0u8..5, 2 => Just(200u8)]))
}

fn shape() -> impl Strategy<Value = Shape> {
    let stages = prop_oneof![2 => Just(0u8), 5 => Just(1), 2 => Just(2), 1 => Just(3)];
    let destinations = prop_oneof![3 => Just(1u8), 4 => Just(2), 1 => Just(3)];
    // Mostly with keys that are held, and without halts after few failures.
    let rules = prop_oneof![1 => Just(0u8), 2 => any::<u8>(), 2 => (0u8..16).prop_map(|rules| 8 | rules & 7 | rules << 5)];
    (stages, destinations, rules).prop_map(|(stages, destinations, rules)| Shape {
        stages,
        destinations,
        rules,
    })
}

/// Mostly the first interface, so that much happens to the same messages.
fn interface_id() -> impl Strategy<Value = u8> {
    prop_oneof![14 => Just(0u8), 1 => Just(1), 1 => Just(2)]
}

/// Mostly a destination that exists.
fn destination() -> impl Strategy<Value = u8> {
    prop_oneof![6 => Just(0u8), 4 => Just(1), 1 => Just(2), 1 => Just(3)]
}

fn step() -> impl Strategy<Value = Step> {
    let place = prop_oneof![
        20 => Just(EntryPlacement::Next),
        1 => Just(EntryPlacement::Gap),
        1 => Just(EntryPlacement::NewRun),
        1 => Just(EntryPlacement::NewRunGap),
        1 => Just(EntryPlacement::NewTerm),
        1 => Just(EntryPlacement::Old),
    ];
    let passed = prop_oneof![
        12 => 0u64..2_000,
        1 => Just(12 * 3_600_000),
        1 => Just(25 * 3_600_000),
    ];
    let replica = prop_oneof![
        6 => Just(ReplicaAction::Gathers),
        2 => Just(ReplicaAction::WritesAhead),
        1 => Just(ReplicaAction::Writes),
        1 => Just(ReplicaAction::Restarts),
    ];
    let ops = prop_oneof![
        5 => prop::collection::vec((interface_id(), op()), 1..2),
        1 => prop::collection::vec((interface_id(), op()), 0..6),
    ];
    (place, passed, prop::bool::weighted(0.05), replica, ops).prop_map(
        |(place, passed_ms, behind, replica, ops)| Step {
            place,
            passed_ms,
            behind,
            replica,
            ops,
        },
    )
}

/// The commands of a migration, and the draining that a switch back needs.
fn migration_step() -> impl Strategy<Value = Step> {
    let drain = |draining| Op::Update {
        old: false,
        release_held: true,
        change: ConfigChangeChoice::Draining(draining),
    };
    let op = prop_oneof![
        2 => (prop::option::of(destination()), any::<bool>()).prop_map(|(destination, end)| Op::Hold { destination, end }),
        1 => any::<u16>().prop_map(Op::FirstSequence),
        2 => any::<bool>().prop_map(Op::Forwarding),
        1 => any::<bool>().prop_map(drain),
    ];
    alone(op)
}

/// Messages of two keys, refusals of them, and decisions about their keys.
fn keyed_step() -> impl Strategy<Value = Step> {
    let ingest = (0..DERIVED, 0u8..2).prop_map(|(id, key)| Op::Ingest {
        id,
        other_payload: 0,
        headers: false,
        numbered: None,
        session: None,
        key: Some(key),
    });
    let answer = (
        destination(),
        prop_oneof![Just(AnswerChoice::Ack), Just(AnswerChoice::Reject)],
    );
    let answer = answer.prop_map(|(destination, how)| Op::Answer {
        destination,
        old: false,
        off: 0,
        how,
    });
    let resolve = any::<u16>().prop_map(|which| Op::ResolveKey {
        which,
        old: false,
        choice: Choice::Retry,
    });
    let op = prop_oneof![4 => ingest, 3 => report(), 4 => answer, 2 => resolve];
    alone(op)
}

/// Mostly reports, with the probes that end outages.
fn stage_step() -> impl Strategy<Value = Step> {
    let probe = Op::Probe {
        old: false,
        other: 0,
    };
    let op = prop_oneof![4 => report(), 1 => Just(probe)];
    // Boxed, because the unoptimized strategies would overflow the stack.
    let in_stage = (keyed_step().boxed(), op).prop_map(|(step, op)| Step {
        ops: vec![(0, op)],
        ..step
    });
    prop_oneof![18 => keyed_step().boxed(), 12 => in_stage.boxed(), 1 => live_change()]
}

/// An entry with one command for the first interface.
fn alone(op: impl Strategy<Value = Op> + 'static) -> BoxedStrategy<Step> {
    (step().boxed(), op)
        .prop_map(|(step, op)| Step {
            ops: vec![(0, op)],
            ..step
        })
        .boxed()
}

fn live_change() -> BoxedStrategy<Step> {
    alone(any::<u8>().prop_map(|bits| Op::Update {
        old: false,
        release_held: true,
        change: ConfigChangeChoice::LiveStages(bits),
    }))
}

/// Turns on settings of levels 3 to 5, each in three of four cases.
fn later_rules() -> impl Strategy<Value = Op> {
    any::<(u8, u8)>().prop_map(|(some, more)| Op::Update {
        old: false,
        release_held: true,
        change: ConfigChangeChoice::LaterRules(some | more),
    })
}

fn final_rejections() -> impl Strategy<Value = Op> {
    any::<u8>().prop_map(|bits| Op::Update {
        old: false,
        release_held: true,
        change: ConfigChangeChoice::FinalRejections(bits),
    })
}

/// What operators can do from levels 3 to 5 on, and the late rejections and lost consumers that they deal with.
fn repair() -> impl Strategy<Value = Op> {
    let op = prop_oneof![
        4 => (prop::option::of(destination()), any::<bool>()).prop_map(|(destination, end)| Op::Hold { destination, end }),
        4 => (1u8..9, 0u8..4, 1u8..4).prop_map(|(destinations, back, count)| Op::Reprocess { destinations, back, count }),
        3 => (destination(), 0u8..4, 1u8..3).prop_map(|(destination, back, count)| Op::Resend { destination, back, count }),
        6 => (destination(), -2i8..=0).prop_map(|(destination, off)| Op::Note { destination, old: false, off }),
        3 => (destination(), any::<Option<u16>>()).prop_map(|(destination, which)| Op::Dismiss { destination, which }),
        6 => any::<u16>().prop_map(|which| Op::Redrive { which, in_place_only: false, off: false }),
        2 => destination().prop_map(|destination| Op::GrantEnd { destination, old: false, excused: false }),
        6 => destination().prop_map(|destination| Op::Grant { destination, position: None, incarnation: 1 }),
        4 => (-2i8..2, destination()).prop_map(|(at, number)| Op::Cancel { at, destination: Some(number) }),
        2 => (0i8..3).prop_map(|at| Op::ForgoVerdict { at }),
        8 => decision().boxed(),
        1 => later_rules(),
    ];
    (op, prop::bool::weighted(0.6), any::<bool>()).prop_map(|(mut op, of_level_5, is_audited)| {
        if of_level_5 {
            op = Op::OfLevel5(Box::new(op));
        }
        if is_audited {
            op = Op::Operated(Box::new(op));
        }
        op
    })
}

/// Reports that count, so that messages get through several stages, or fail in a later one and begin again.
fn progress() -> impl Strategy<Value = Op> {
    let complete = |named| ReportChoice::Complete {
        payload: true,
        header: false,
        named,
        key: None,
    };
    let what = prop_oneof![4 => (0u8..4).prop_map(complete), 1 => Just(ReportChoice::Reject)];
    let report = (any::<u16>(), what).prop_map(|(which, what)| Op::Report {
        which,
        off: ReportMistake::Right,
        what,
    });
    let choice = prop_oneof![Just(Choice::Retry), Just(Choice::Edit(false))];
    let resolve = (any::<u16>(), choice).prop_map(|(which, choice)| {
        let turn = TurnChoice::Current;
        Op::OfLevel5(Box::new(Op::Resolve {
            which,
            turn,
            choice,
        }))
    });
    prop_oneof![4 => report, 1 => resolve]
}

proptest! {
    #[test]
    fn a_chain_does_what_its_outcomes_do_one_by_one(
        shape in shape(),
        to_the_end in prop::bool::weighted(0.8),
        steps in prop::collection::vec((stage_step(), prop::collection::vec(what(), 0..4)), 1..40),
    ) {
        let mut chains = Chains::new(shape, to_the_end);
        for (step, then) in &steps {
            chains.step(step, then);
        }
    }

    #[test]
    fn the_state_machine_does_what_the_naive_model_does(
        shapes in prop::array::uniform2(shape()),
        steps in prop::collection::vec(step(), 1..160),
    ) {
        let mut driver = OpDriver::new(shapes);
        for step in &steps {
            driver.step(step);
        }
        driver.finish();
    }

    #[test]
    fn after_a_raise_the_state_machine_does_what_the_naive_model_does(
        shapes in prop::array::uniform2(shape()),
        before in prop::collection::vec(step(), 0..20),
        level in prop_oneof![4 => Just(FeatureLevel::LATEST.0), 1 => 3..FeatureLevel::LATEST.0],
        rules in alone(later_rules()),
        final_rejections in prop::option::of(alone(final_rejections())),
        steps in prop::collection::vec(
            prop_oneof![4 => step().boxed(), 12 => keyed_step(), 8 => alone(repair()), 8 => alone(progress()), 1 => live_change()],
            1..300,
        ),
    ) {
        let mut driver = OpDriver::new(shapes);
        before.iter().for_each(|step| driver.step(step));
        driver.raise_level(FeatureLevel(level));
        driver.step(&rules);
        if let Some(step) = final_rejections && FeatureLevel(level) >= FeatureLevel::V9 {
            driver.step(&step);
        }
        steps.iter().for_each(|step| driver.step(step));
        driver.finish();
    }

    #[test]
    fn at_level_3_no_later_origin_of_a_key_overtakes_an_earlier_one_unannounced(
        shapes in prop::array::uniform2(shape()),
        before in prop::collection::vec(step(), 0..20),
        steps in prop::collection::vec(prop_oneof![8 => step(), 8 => keyed_step(), 1 => migration_step()], 1..200),
        first_sequence in prop_oneof![4 => Just(1u64), 1 => Just(u64::from(u32::MAX) - 2), 1 => 2..=FIRST_SEQUENCE_MAX],
        steps_per_command in prop_oneof![Just(0u64), 1u64..4],
    ) {
        // Only an interface without messages can start elsewhere.
        let before = if first_sequence == 1 { &before[..] } else { &[] };
        let mut order = KeyOrder::new(shapes, before, steps_per_command);
        order.start_at(Sequence(first_sequence));
        for step in &steps {
            order.step(step);
        }
        order.finish();
    }
}
