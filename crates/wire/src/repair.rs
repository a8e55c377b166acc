//! What the leader and its clients share about repairs, above all the rule that nothing is sent out of order unless the
//! operator has accepted that. The leader enforces it on each interface, and a client checks it for all of them first.

use crate::status::Failure;
use crate::units::counted;
use crate::v1::{DestinationRepair, Reason, RepairMessagesRequest, RepairMessagesResponse};
use std::collections::BTreeSet;

/// Maximum number of destinations that a refusal names.
const NAMED_MAX: usize = 5;

impl RepairMessagesRequest {
    /// Returns true if the repair may leave a receiver with an earlier message as the last of its key. Confirming a
    /// preview accepts that only for the messages that `repeat_later` cannot repeat.
    #[must_use]
    pub const fn accepts_disorder(&self) -> bool {
        self.out_of_order || self.repeat_later && self.only_as_previewed
    }

    /// Adds a dead letter to a redrive. `destination` is empty for a failure in a stage.
    pub fn select_dead_letter(&mut self, sequence: u64, destination: &str) {
        let known = self
            .destinations
            .iter()
            .position(|name| name == destination);
        let place = match known {
            _ if destination.is_empty() => 0,
            Some(index) => index + 1,
            None => {
                self.destinations.push(destination.to_owned());
                self.destinations.len()
            }
        };
        self.sequences.push(sequence);
        self.dead_letter_places.push(place as u32);
    }
}

impl RepairMessagesResponse {
    /// Sums `count` over all destinations.
    #[must_use]
    pub fn total(&self, count: fn(&DestinationRepair) -> u64) -> u64 {
        self.destinations.iter().map(count).sum()
    }

    /// Returns the first sequence under which a selected message was sent again, or 0 if none was.
    #[must_use]
    pub fn first_sequence(&self) -> u64 {
        let all = self.destinations.iter().map(|counts| counts.first_sequence);
        all.filter(|first| *first > 0).min().unwrap_or(0)
    }
}

/// Checks that the planned copies arrive after no later message of their keys.
///
/// # Errors
/// With `REASON_OUT_OF_ORDER` if they do, or if that is unknown. The text names the choices that are left, which depend
/// on whether the plan was made with `repeat_later`.
pub fn check_order<'a>(
    planned: impl Iterator<Item = &'a DestinationRepair>,
    repeat_later: bool,
) -> Result<(), Failure> {
    let mut later = 0;
    let mut names = BTreeSet::new();
    for counts in planned.filter(|counts| counts.out_of_order + counts.unknown_order > 0) {
        later += counts.out_of_order;
        names.insert(counts.name.as_str());
    }
    if names.is_empty() {
        return Ok(());
    }
    let names: Vec<_> = names.into_iter().take(NAMED_MAX).collect();
    let names = names.join(", ");
    let cause = match (later, repeat_later) {
        (0, _) => format!("it is unknown whether later messages were delivered to {names}"),
        (_, false) => format!(
            "{} already went to {names}",
            counted(later, "later message")
        ),
        (_, true) => format!(
            "{} that went to {names} cannot be repeated",
            counted(later, "later message")
        ),
    };
    let choice = if repeat_later {
        ""
    } else {
        "--repeat-later (repeat_later) to send later messages again after these, or "
    };
    let text = format!(
        "nothing was sent: {cause}, so a canceled order could come back; add {choice}--out-of-order (out_of_order) to \
         accept that"
    );
    Err(Failure::new(Reason::OutOfOrder, text))
}
