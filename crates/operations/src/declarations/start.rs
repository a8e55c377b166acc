//! The settings in a declaration file that apply only when an interface is created.

use ordo_client::proto::Interface;
use ordo_core::limits::FIRST_SEQUENCE_MAX;

use crate::settings::value;

/// The value of `first_sequence` which means that an operator will set the first sequence later.
const PENDING: &str = "pending";

/// The initial state of a newly created interface.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CreationSettings {
    /// True if every destination starts with an operator hold.
    pub held: bool,
    /// The sequence of the interface's first message; 0 if the file does not set it.
    pub first_sequence: u64,
    /// True if the interface accepts no messages until its first sequence is set.
    pub is_pending: bool,
}

impl CreationSettings {
    /// Returns the creation settings that reproduce an existing interface's holds and first sequence.
    pub(super) fn of(interface: &Interface) -> Self {
        let all = &interface.destinations;
        Self {
            held: !all.is_empty()
                && all
                    .iter()
                    .all(|destination| destination.operator_hold.is_some()),
            first_sequence: interface.first_sequence,
            is_pending: interface.first_sequence_pending,
        }
    }

    /// Parses `text` and sets the named field. Returns `None` if `field` is not a creation setting.
    pub(super) fn set(&mut self, field: &str, text: &str) -> Option<Result<(), String>> {
        match field {
            "held" => Some(value::boolean(text).map(|held| self.held = held)),
            "first_sequence" => {
                self.is_pending = text.eq_ignore_ascii_case(PENDING);
                let first = if self.is_pending {
                    Ok(0)
                } else {
                    first_sequence(text)
                };
                Some(first.map(|sequence| self.first_sequence = sequence))
            }
            _ => None,
        }
    }

    /// Returns the values that differ from their defaults, as `(key, text)` pairs that [`CreationSettings::set`] accepts.
    pub(crate) fn non_defaults(self) -> Vec<(&'static str, String)> {
        let held = self.held.then(|| ("held", true.to_string()));
        let first = match self.first_sequence {
            _ if self.is_pending => Some(PENDING.to_owned()),
            first => (first > 1).then(|| first.to_string()),
        };
        let first = first.map(|text| ("first_sequence", text));
        held.into_iter().chain(first).collect()
    }

    /// Returns a warning for each creation setting that differs from the existing interface and is therefore ignored.
    pub(crate) fn ignored_by(self, interface: &Interface) -> impl Iterator<Item = &'static str> {
        let held = (self.held && !Self::of(interface).held)
            .then_some("`held` acts only at creation, so delivery is not held again");
        let differs = self.first_sequence > 0
            && (interface.first_sequence_pending
                || self.first_sequence != interface.first_sequence.max(1));
        held.into_iter().chain(differs.then_some(
            "`first_sequence` acts only at creation, so it keeps another value; before the first message, `ordo \
             interface update --first-sequence` changes it",
        ))
    }
}

fn first_sequence(text: &str) -> Result<u64, String> {
    match value::count(text, 0)? {
        number @ 1..=FIRST_SEQUENCE_MAX => Ok(number),
        _ => Err(format!(
            "first_sequence is {text}; allowed: 1 to {FIRST_SEQUENCE_MAX}, or {PENDING}"
        )),
    }
}
