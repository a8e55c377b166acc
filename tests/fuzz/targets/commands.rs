//! Sequences of commands: the state machine, its store and a second replica that restarts agree after every entry, and
//! every invariant holds. An input's last byte chooses the model that they are compared with: see [`run`].
#![no_main]

use libfuzzer_sys::arbitrary::{Result, Unstructured};
use libfuzzer_sys::fuzz_target;
use ordo_test_support::state_machine::bench::ReplicaAction;
use ordo_test_support::state_machine::chains::Chains;
use ordo_test_support::state_machine::driver::OpDriver;
use ordo_test_support::state_machine::key_order::KeyOrder;
use ordo_test_support::state_machine::ops::{
    AnswerChoice, Choice, ConfigChangeChoice, EntryPlacement, IDS, Op, OrderStep, ReportChoice,
    ReportMistake, Shape, Step, TurnChoice,
};

/// Most steps in a sequence: everything is compared after each step, so longer sequences cost more than they find.
const STEPS_MAX: usize = 64;

fuzz_target!(|data: &[u8]| {
    // Reading a choice fails only if its range is empty, and none is.
    run(data).expect("every choice is from a range that is not empty");
});

fn run(data: &[u8]) -> Result<()> {
    let (model, data) = data.split_last().unwrap_or((&0, &[]));
    let choices = &mut Unstructured::new(data);
    match model % 3 {
        0 => with_the_naive_model(choices),
        1 => with_holds_and_switches(choices),
        _ => with_chains(choices),
    }
}

/// Takes steps until the input ends.
fn repeat(
    choices: &mut Unstructured<'_>,
    mut take: impl FnMut(&mut Unstructured<'_>) -> Result<()>,
) -> Result<()> {
    for _ in 0..STEPS_MAX {
        if choices.is_empty() {
            break;
        }
        take(choices)?;
    }
    Ok(())
}

/// Feature level 2, which the naive model describes in full.
fn with_the_naive_model(choices: &mut Unstructured<'_>) -> Result<()> {
    let mut driver = OpDriver::new([shape(choices)?, shape(choices)?]);
    repeat(choices, |choices| {
        driver.step(&step(choices)?);
        Ok(())
    })?;
    driver.finish();
    Ok(())
}

/// The latest level, with operator holds, first sequences and switches among the other commands.
fn with_holds_and_switches(choices: &mut Unstructured<'_>) -> Result<()> {
    let shapes = [shape(choices)?, shape(choices)?];
    let mut order = KeyOrder::new(shapes, &[], up_to(choices, 3)?.into());
    repeat(choices, |choices| {
        let mut step = step(choices)?;
        if rarely(choices, 4)? {
            step.ops.push((0, migration(choices)?));
        }
        order.step(&step);
        Ok(())
    })?;
    order.finish();
    Ok(())
}

/// The latest level, with reports that carry the outcomes of chained stages.
fn with_chains(choices: &mut Unstructured<'_>) -> Result<()> {
    let mut chains = Chains::new(shape(choices)?, !rarely(choices, 5)?);
    repeat(choices, |choices| {
        let mut step = step(choices)?;
        // The model follows one interface and its stages.
        step.ops.retain(|(_, op)| {
            !matches!(
                op,
                Op::Delete { .. } | Op::Update { .. } | Op::Create { .. }
            )
        });
        let then = (0..up_to(choices, 3)?).map(|_| what(choices));
        chains.step(&step, &then.collect::<Result<Vec<_>>>()?);
        Ok(())
    })
}

/// Draws a command of a migration, or the draining that a switch back needs.
fn migration(choices: &mut Unstructured<'_>) -> Result<Op> {
    Ok(match up_to(choices, 5)? {
        0 | 1 => Op::Hold {
            destination: if choices.arbitrary()? {
                Some(destination(choices)?)
            } else {
                None
            },
            end: choices.arbitrary()?,
        },
        2 => Op::FirstSequence(choices.arbitrary()?),
        3 | 4 => Op::Forwarding(choices.arbitrary()?),
        _ => Op::Update {
            old: false,
            release_held: true,
            change: ConfigChangeChoice::Draining(choices.arbitrary()?),
        },
    })
}

/// Draws a number from 0 to `max` from one byte.
fn up_to(choices: &mut Unstructured<'_>, max: u8) -> Result<u8> {
    choices.int_in_range(0..=max)
}

/// Draws mostly 0, otherwise a number from `from` to `to`.
fn mostly_zero(choices: &mut Unstructured<'_>, from: i8, to: i8) -> Result<i8> {
    let span = to.abs_diff(from);
    let chosen = up_to(choices, 4 * span)?;
    Ok(if chosen <= span {
        from.saturating_add_unsigned(chosen)
    } else {
        0
    })
}

/// Returns true once in `n` times.
fn rarely(choices: &mut Unstructured<'_>, n: u8) -> Result<bool> {
    choices.ratio(1, n)
}

fn shape(choices: &mut Unstructured<'_>) -> Result<Shape> {
    Ok(Shape {
        stages: up_to(choices, 3)?,
        destinations: 1 + up_to(choices, 2)?,
        rules: choices.arbitrary()?,
    })
}

/// Draws one of a few keys, or none.
fn key(choices: &mut Unstructured<'_>, one_in: u8) -> Result<Option<u8>> {
    Ok(if rarely(choices, one_in)? {
        Some(up_to(choices, 2)?)
    } else {
        None
    })
}

fn step(choices: &mut Unstructured<'_>) -> Result<Step> {
    let place = match up_to(choices, 15)? {
        0 => EntryPlacement::Gap,
        1 => EntryPlacement::NewRun,
        2 => EntryPlacement::NewRunGap,
        3 => EntryPlacement::NewTerm,
        4 => EntryPlacement::Old,
        _ => EntryPlacement::Next,
    };
    let passed_ms = match up_to(choices, 15)? {
        0 => 25 * 3_600_000,
        1 => 12 * 3_600_000,
        2 => 0,
        n => u64::from(n) * 150,
    };
    let replica = match up_to(choices, 4)? {
        0 => ReplicaAction::Restarts,
        1 => ReplicaAction::Writes,
        _ => ReplicaAction::Gathers,
    };
    let count = match up_to(choices, 7)? {
        n @ 0..=2 => 2 * n,
        _ => 1,
    };
    let op = |choices: &mut Unstructured<'_>| Ok((interface_choice(choices)?, op(choices)?));
    Ok(Step {
        place,
        passed_ms,
        behind: rarely(choices, 20)?,
        replica,
        ops: (0..count).map(|_| op(choices)).collect::<Result<_>>()?,
    })
}

/// Draws an interface, mostly the first one, so that several things happen to the same messages.
fn interface_choice(choices: &mut Unstructured<'_>) -> Result<u8> {
    Ok(up_to(choices, 11)?.saturating_sub(9))
}

fn destination(choices: &mut Unstructured<'_>) -> Result<u8> {
    Ok(match up_to(choices, 11)? {
        0 => 3,
        1 => 2,
        n => n % 2,
    })
}

fn op(choices: &mut Unstructured<'_>) -> Result<Op> {
    Ok(match up_to(choices, 54)? {
        0..=7 => Op::Ingest {
            id: up_to(choices, IDS - 1)?,
            other_payload: if rarely(choices, 10)? {
                1 + up_to(choices, 2)?
            } else {
                0
            },
            headers: choices.arbitrary()?,
            numbered: if rarely(choices, 3)? {
                Some((choices.arbitrary()?, mostly_zero(choices, -2, 2)?))
            } else {
                None
            },
            session: if rarely(choices, 2)? {
                Some((up_to(choices, 19)?, up_to(choices, 15)?))
            } else {
                None
            },
            key: key(choices, 2)?,
        },
        8..=17 => Op::Report {
            which: up_to(choices, 3)?.into(),
            off: off(choices)?,
            what: what(choices)?,
        },
        18..=22 => Op::Answer {
            destination: destination(choices)?,
            old: rarely(choices, 10)?,
            off: mostly_zero(choices, -2, 3)?,
            how: how(choices)?,
        },
        23 | 24 => Op::Redrive {
            which: up_to(choices, 7)?.into(),
            in_place_only: rarely(choices, 5)?,
            off: rarely(choices, 10)?,
        },
        25 => Op::Discard {
            which: up_to(choices, 7)?.into(),
            off: rarely(choices, 10)?,
        },
        26 => Op::Grant {
            destination: destination(choices)?,
            position: if rarely(choices, 3)? {
                Some(mostly_zero(choices, -1, 5)?)
            } else {
                None
            },
            incarnation: 1 + u32::from(rarely(choices, 10)?),
        },
        27 => Op::GrantEnd {
            destination: destination(choices)?,
            old: choices.arbitrary()?,
            excused: rarely(choices, 3)?,
        },
        28 => Op::Forget {
            through: up_to(choices, 31)?.into(),
        },
        29 => Op::Update {
            old: rarely(choices, 10)?,
            release_held: choices.arbitrary()?,
            change: change(choices)?,
        },
        30 => Op::Refuse {
            id: up_to(choices, 11)?,
            producer: choices.arbitrary()?,
            off: mostly_zero(choices, -2, 2)?,
        },
        31 => Op::Decide {
            destination: destination(choices)?,
            skip: choices.arbitrary()?,
            old: rarely(choices, 5)?,
            off: mostly_zero(choices, -1, 1)?,
        },
        32 => Op::Note {
            destination: destination(choices)?,
            old: rarely(choices, 5)?,
            off: choices.int_in_range(-4..=2)?,
        },
        33 => Op::Renumber {
            producer: choices.arbitrary()?,
            off: mostly_zero(choices, -1, 1)?,
            to: up_to(choices, 11)?,
        },
        34 => Op::Create {
            name: up_to(choices, 2)?,
        },
        35 => Op::Delete {
            discard: rarely(choices, 5)?,
        },
        36 => Op::RedriveMany {
            which: choices.arbitrary()?,
            off: rarely(choices, 10)?,
        },
        37 => Op::Resend {
            destination: destination(choices)?,
            back: up_to(choices, 7)?,
            count: up_to(choices, 3)?,
        },
        38..=40 => Op::Order {
            id: up_to(choices, 2)?,
            what: part(choices)?,
            by_hand: rarely(choices, 3)?,
        },
        41..=44 => Op::Operated(Box::new(decision(choices)?)),
        45 => Op::Member,
        _ => decision(choices)?,
    })
}

/// Draws what happens to an order that comes in parts.
fn part(choices: &mut Unstructured<'_>) -> Result<OrderStep> {
    Ok(match up_to(choices, 11)? {
        0..=2 => OrderStep::Begin,
        3..=6 => OrderStep::Add(up_to(choices, 5)?, rarely(choices, 10)?),
        7..=9 => OrderStep::Finish(!rarely(choices, 10)?),
        10 => OrderStep::Abandon,
        _ => OrderStep::Expire,
    })
}

/// Draws a decision by an operator, or one that a leader proposes when a time is over.
fn decision(choices: &mut Unstructured<'_>) -> Result<Op> {
    Ok(match up_to(choices, 12)? {
        0..=2 => Op::Resolve {
            which: up_to(choices, 2)?.into(),
            turn: named(choices)?,
            choice: choice(choices)?,
        },
        3 | 4 => Op::ResolveDelivery {
            destination: destination(choices)?,
            turn: named(choices)?,
            off: mostly_zero(choices, -1, 2)?,
            choice: choice(choices)?,
        },
        5..=7 => Op::ResolveKey {
            which: up_to(choices, 2)?.into(),
            old: rarely(choices, 10)?,
            choice: choice(choices)?,
        },
        8 | 9 => Op::Cancel {
            at: choices.int_in_range(-3..=5)?,
            destination: if choices.arbitrary()? {
                Some(destination(choices)?)
            } else {
                None
            },
        },
        10 | 11 => Op::Probe {
            old: rarely(choices, 10)?,
            other: up_to(choices, 8)?.saturating_sub(6),
        },
        _ => Op::Expire {
            which: up_to(choices, 3)?.into(),
            old: rarely(choices, 10)?,
        },
    })
}

fn named(choices: &mut Unstructured<'_>) -> Result<TurnChoice> {
    Ok(match up_to(choices, 9)? {
        0 => TurnChoice::Old,
        1 => TurnChoice::Nothing,
        _ => TurnChoice::Current,
    })
}

fn choice(choices: &mut Unstructured<'_>) -> Result<Choice> {
    Ok(match up_to(choices, 6)? {
        0 | 1 => Choice::Retry,
        2 | 3 => Choice::Skip,
        4 => Choice::Edit(choices.arbitrary()?),
        _ => Choice::TimeUp,
    })
}

/// Draws a deviation in a report's turn, stage or sequence; mostly there is none.
fn off(choices: &mut Unstructured<'_>) -> Result<ReportMistake> {
    Ok(match up_to(choices, 31)? {
        n @ 1..=2 => ReportMistake::Turn(n),
        3 => ReportMistake::Future,
        n @ 4..=7 => ReportMistake::Stage(n - 4),
        n @ 8..=11 => ReportMistake::Sequence(n - 8),
        _ => ReportMistake::Right,
    })
}

fn what(choices: &mut Unstructured<'_>) -> Result<ReportChoice> {
    Ok(match up_to(choices, 19)? {
        0 | 1 => ReportChoice::Retry(choices.arbitrary()?),
        2 | 3 => ReportChoice::Reject,
        4 => ReportChoice::Filter,
        5 | 6 => ReportChoice::Lose {
            timed_out: choices.arbitrary()?,
            excused: rarely(choices, 3)?,
        },
        7 | 8 => ReportChoice::Defer(choices.int_in_range(0..=4_499)?, choices.arbitrary()?),
        9 | 10 => ReportChoice::Unavailable {
            after_ms: choices.int_in_range(0..=3_999)?,
            late: rarely(choices, 5)?,
        },
        _ => ReportChoice::Complete {
            payload: choices.arbitrary()?,
            header: choices.arbitrary()?,
            named: if rarely(choices, 4)? {
                up_to(choices, 15)?
            } else {
                0
            },
            key: key(choices, 5)?,
        },
    })
}

fn how(choices: &mut Unstructured<'_>) -> Result<AnswerChoice> {
    Ok(match up_to(choices, 10)? {
        0 | 1 => AnswerChoice::Retry(choices.int_in_range(0..=2_999)?),
        2 | 3 => AnswerChoice::Reject,
        4 => AnswerChoice::Unavailable(choices.int_in_range(0..=2_999)?),
        _ => AnswerChoice::Ack,
    })
}

fn change(choices: &mut Unstructured<'_>) -> Result<ConfigChangeChoice> {
    Ok(match up_to(choices, 10)? {
        0 => ConfigChangeChoice::AddDestination,
        1 => ConfigChangeChoice::DropDestination,
        2 => ConfigChangeChoice::Stages(up_to(choices, 3)?),
        3 => ConfigChangeChoice::Same,
        4 | 5 => ConfigChangeChoice::Rules(choices.arbitrary()?),
        6 => ConfigChangeChoice::Paused(choices.arbitrary()?),
        _ => ConfigChangeChoice::Caps(1 + up_to(choices, 2)?, choices.int_in_range(1..=23)?),
    })
}
