//! Checks that a watch that is interrupted and resumed from its last cursor reports the same events, in the same order,
//! as a watch from the beginning.

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "A watch that is interrupted and goes on after its last cursor tells what one from the beginning does, in the same order.";
pub(super) const HEALED_ONLY: bool = true;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let Some(all) = history.final_watch else {
        return Ok(());
    };
    for pair in all.windows(2) {
        let first = &pair[0].cursor;
        let second = &pair[1].cursor;
        ensure!(
            parse_cursor(first) < parse_cursor(second),
            [],
            "a watch from the beginning reported {second} after {first}"
        );
    }
    // A run whose faults were healed ends only after the watcher has received the last event, so the watcher's events
    // must match those of a watch from the beginning, up to the last one.
    let mut received = BTreeMap::new();
    let mut all = all.iter();
    for (at, event) in &history.watched {
        if let Some((first, before)) = received.insert(&event.cursor, (*at, event)) {
            ensure!(
                event == before,
                [first, *at],
                "a watcher received two things under one cursor"
            );
            continue;
        }
        // The resumed watcher may have received events beyond the point at which the reference watch, read from the
        // beginning at the end of the run, stopped.
        let Some(due) = all.next() else {
            break;
        };
        ensure!(
            *event == due,
            [*at],
            "a watcher received this, and one from the beginning {:?} of sequence {} under {}",
            due.kind,
            due.sequence,
            due.cursor
        );
    }
    let left = if history.watched.is_empty() {
        None
    } else {
        all.next()
    };
    ensure!(
        left.is_none(),
        [],
        "a watcher never learned how it ended: {left:?}"
    );
    Ok(())
}

/// Parses a cursor into a sortable pair: (log index, position among that entry's events). A cursor without a position
/// sorts after all events of the entry.
fn parse_cursor(cursor: &str) -> (u64, u64) {
    let numbers = cursor.split(|c: char| !c.is_ascii_digit());
    let mut numbers = numbers.filter_map(|number| number.parse().ok());
    let index = numbers.next().unwrap_or_default();
    (index, numbers.next().unwrap_or(u64::MAX))
}
