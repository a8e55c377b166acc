//! Checks that sequences are assigned linearizably: a message that is first sent after some sequence was observed gets
//! a higher sequence (guarantees 2 and 12).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::interface_history::{InterfaceHistory, InterfaceStep};

pub(super) const SENTENCE: &str = "A message sent after a sequence was seen gets a higher one: the history fits one that happened step by step (guarantees 2 and 12).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    // The highest sequence observed so far, and the index of the event that showed it.
    let mut top = (0, 0);
    // The highest observed sequence (`top`) at the time when each message id was first sent (`floors`), and when each
    // operator call began (`redrives`).
    let mut floors = BTreeMap::new();
    let mut redrives = BTreeMap::new();
    for step in &history.steps {
        let (id, sequence, at) = match *step {
            InterfaceStep::Send(number) => {
                floors
                    .entry(history.sends[number].message_id)
                    .or_insert(top);
                continue;
            }
            InterfaceStep::Operate(number) => {
                redrives.insert(number, top);
                continue;
            }
            InterfaceStep::Operated(number) => {
                let redrive = &history.operator_calls[number];
                let (Some(sequence), Some((at, _))) = (redrive.tail(), redrive.operated) else {
                    continue;
                };
                let (floor, seen) = redrives[&number];
                ensure!(
                    sequence > floor,
                    [seen, redrive.at, at],
                    "a redrive at the tail got sequence {sequence}; {floor} was there before it"
                );
                top = top.max((sequence, at));
                continue;
            }
            InterfaceStep::Read(number) => {
                let read = &history.reads[number];
                top = top.max((read.status.last_sequence, read.at));
                continue;
            }
            InterfaceStep::Sent(number) => {
                let send = &history.sends[number];
                let Some((at, sequence)) = send.accepted() else {
                    continue;
                };
                (send.message_id, sequence, at)
            }
            InterfaceStep::Assigned(number) => {
                let assigned = &history.assignments[number];
                (assigned.message_id, assigned.sequence, assigned.at)
            }
            InterfaceStep::Delivered(number) => {
                let delivered = &history.deliveries[number];
                (delivered.message_id, delivered.sequence, delivered.at)
            }
            _ => continue,
        };
        if let Some((floor, seen)) = floors.get(&id) {
            ensure!(
                sequence > *floor,
                [*seen, at],
                "message {id} has sequence {sequence}, and was first sent after {floor} was seen"
            );
        }
        top = top.max((sequence, at));
    }
    Ok(())
}
