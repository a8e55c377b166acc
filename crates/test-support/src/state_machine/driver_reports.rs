//! Builds workers' reports from the driver's random choices.

use super::driver_commands::{key_of, pick};
use super::ops::{ReportChoice, ReportMistake};
use bytes::Bytes;
use ordo_core::{
    Command, DestinationNumber, Header, Interface, Loss, Outcome, Report, Sequence, Slot,
    StageNumber, Status, Turn,
};

/// Picks one of the first four messages that match `is_of_kind`.
pub fn pick_slot(
    there: &Interface,
    which: u16,
    is_of_kind: impl Fn(&Slot) -> bool,
) -> Option<(Sequence, &Slot)> {
    let some = there.slots().filter(|(_, slot)| is_of_kind(slot));
    pick(&some.take(4).collect::<Vec<_>>(), which)
}

pub fn report_command(
    there: &Interface,
    which: u16,
    off: ReportMistake,
    what: ReportChoice,
) -> Command {
    // Target a pending message near the head, if there is one.
    let pending = pick_slot(there, which, |slot| slot.status == Status::Pending);
    let (mut sequence, mut stage, mut turn) = match pending {
        None => (there.last_sequence, StageNumber(0), Turn(1)),
        Some((sequence, slot)) => (sequence, slot.stage, slot.turn),
    };
    match off {
        ReportMistake::Right => {}
        ReportMistake::Turn(by) => turn = Turn(turn.0.saturating_sub(by.into())),
        ReportMistake::Future => turn = turn.next(),
        ReportMistake::Stage(number) => stage = StageNumber(number),
        ReportMistake::Sequence(number) => sequence = Sequence(number.into()),
    }
    let interface = there.id;
    let reason = "no".to_owned();
    let outcome = match what {
        ReportChoice::Complete {
            payload,
            header,
            named,
            key,
        } => Outcome::Complete {
            payload: payload.then(|| format!("{}@{}", sequence.0, stage.0).into()),
            headers: complete_headers(header, stage),
            destinations: (0u8..4)
                .filter(|n| named & (1 << n) != 0)
                .map(DestinationNumber)
                .collect(),
            key: key.and_then(key_of),
        },
        ReportChoice::Retry(jitter) => Outcome::Retry { reason, jitter },
        ReportChoice::Reject => Outcome::Reject { reason },
        ReportChoice::Filter => Outcome::Filter { reason },
        ReportChoice::Defer(after_ms, state) => Outcome::Defer {
            after_ms: after_ms.into(),
            state: if state { "booked".into() } else { Bytes::new() },
        },
        ReportChoice::Unavailable { after_ms, late } => {
            let generation = there.stages.get(&stage).map_or(0, |s| s.generation);
            Outcome::Unavailable {
                after_ms: after_ms.into(),
                generation: generation.wrapping_sub(late.into()),
                reason,
            }
        }
        ReportChoice::Lose { timed_out, excused } => {
            return Command::Loss(Loss {
                interface,
                sequence,
                stage,
                turn,
                reason,
                timed_out,
                excused,
                chain: false,
                prefix_bytes: 0,
            });
        }
    };
    Command::Report(Report {
        interface,
        sequence,
        stage,
        turn,
        outcome,
        chain: Vec::new(),
        source: Default::default(),
    })
}

/// Returns the headers that a stage sets, or none if `set` is false: one header named after the stage, and one that
/// replaces or removes the ingested header `from`.
pub fn complete_headers(set: bool, stage: StageNumber) -> Vec<Header> {
    let header = |name: &str, value: &str| Header {
        name: name.into(),
        value: value.into(),
    };
    let from = if stage.0 == 1 { "" } else { "stage" };
    if set {
        vec![header(&format!("by{stage}"), "it"), header("from", from)]
    } else {
        Vec::new()
    }
}
