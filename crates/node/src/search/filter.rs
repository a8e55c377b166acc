//! Validates a dead letter filter, and matches it against groups, in-memory summaries and stored rows.

use crate::calls::convert::dead_letters::cause_of;
use ordo_core::limits::{DEAD_LETTER_GROUPS_LISTED, REASON_BYTES_MAX};
use ordo_core::{
    DeadLetter, DeadLetterGroup, DeadLetterGroupId, DeadLetterGroupKey, DeadLetterKey,
    DeadLetterPlace, DeadLetterSummary, DestinationNumber, Interface, InterfaceConfig, MessageKey,
    Sequence, StageNumber,
};
use ordo_wire::reason_id;
use ordo_wire::request::{check_bytes, message_key_of, quoted};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, DeadLetterCause, Reason};

/// A validated dead letter filter. Names are resolved to the state's numbers up front, so that matching a dead letter
/// needs no conversion.
#[derive(Clone, Debug)]
pub(crate) struct DeadLetterMatcher {
    stage: Option<StageNumber>,
    destination: Option<DestinationNumber>,
    cause: Option<DeadLetterCause>,
    failed_from_ms: u64,
    failed_before_ms: Option<u64>,
    key: Option<MessageKey>,
    /// A substring that the reason must contain, in lower case. Empty matches any reason.
    reason: String,
    /// The id of the wanted group, and the group keys that map to that id in this interface.
    group: Option<(DeadLetterGroupId, Vec<DeadLetterGroupKey>)>,
    /// The id of the one exact failure reason to match within the group, if any.
    reason_id: Option<String>,
    /// The last sequence to examine, or `None` for no limit.
    pub(super) through: Option<Sequence>,
    /// Excludes dead letters with this origin or a later one. Set only internally, never by a request.
    pub(super) origin_before: Option<Sequence>,
    /// Whether to match only the dead letters that the status counts in their group's problem, which excludes those
    /// whose key is held.
    as_counted: bool,
}

impl DeadLetterMatcher {
    /// Validates `filter` for the interface with this name and configuration.
    ///
    /// # Errors
    /// If the filter is invalid or could never match, as when it names an unknown stage or destination.
    pub(super) fn of(
        name: &str,
        config: &InterfaceConfig,
        filter: &v1::DeadLetterFilter,
    ) -> Result<Self, Failure> {
        let unknown = |reason, what: &str, given: &str| {
            let text = format!("interface {name:?} has no {what} {}", quoted(given));
            Failure::new(reason, text)
        };
        let stage = match filter.stage.as_str() {
            "" => None,
            stage => Some(
                config
                    .stage_number(stage)
                    .ok_or_else(|| unknown(Reason::UnknownStage, "stage", stage))?,
            ),
        };
        let destination = match filter.destination.as_str() {
            "" => None,
            destination => {
                let number = config.destination_number(destination);
                Some(number.ok_or_else(|| {
                    unknown(Reason::UnknownDestination, "destination", destination)
                })?)
            }
        };
        let cause = DeadLetterCause::try_from(filter.cause).map_err(|_| {
            let text = format!(
                "filter.cause is {}, which is not a known cause",
                filter.cause
            );
            Failure::field("filter.cause", text)
        })?;
        let from_ms = filter.failed_from_ms;
        let before_ms = filter.failed_before_ms;
        if before_ms != 0 && before_ms <= from_ms {
            let text = format!(
                "filter.failed_before_ms is {before_ms}; it has to be greater than failed_from_ms, which is {from_ms}"
            );
            return Err(Failure::field("filter.failed_before_ms", text));
        }
        check_bytes("filter.reason", &filter.reason, REASON_BYTES_MAX)?;
        let (group, reason_id) = group_of(&filter.group)?;
        Ok(Self {
            stage,
            destination,
            cause: (cause != DeadLetterCause::Unspecified).then_some(cause),
            failed_from_ms: from_ms,
            failed_before_ms: (before_ms != 0).then_some(before_ms),
            key: message_key_of(&filter.key)?,
            reason: filter.reason.to_lowercase(),
            group: group.map(|id| (id, id.keys(config).collect())),
            reason_id,
            through: (filter.through_sequence != 0).then_some(Sequence(filter.through_sequence)),
            origin_before: None,
            as_counted: filter.as_counted,
        })
    }

    /// Returns the id of the group that the filter names, if any.
    pub(super) fn group(&self) -> Option<DeadLetterGroupId> {
        self.group.as_ref().map(|(id, _)| *id)
    }

    /// Returns true if the filter names a stage, a destination or a cause.
    pub(super) const fn has_place_or_cause(&self) -> bool {
        self.stage.is_some() || self.destination.is_some() || self.cause.is_some()
    }

    /// Returns false if the filter names a group of which `interface` has no dead letters.
    pub(super) fn has_group_in(&self, interface: &Interface) -> bool {
        self.group().is_none_or(|id| {
            let groups = interface.dead_letter_groups();
            if self.as_counted && groups.len() > DEAD_LETTER_GROUPS_LISTED {
                // The status combines an interface's smaller dead letter groups in a separate problem, so only the
                // largest groups count here.
                groups
                    .take(DEAD_LETTER_GROUPS_LISTED)
                    .any(|group| group.id == id)
            } else {
                interface.dead_letter_group(id).is_some()
            }
        })
    }

    /// Returns true if, apart from its time range, the filter matches either all or none of the dead letters of each
    /// group in `interface`.
    pub(super) fn selects_whole_groups(&self, interface: &Interface) -> bool {
        self.key.is_none()
            && self.reason.is_empty()
            && self.reason_id.is_none()
            && self.through.is_none()
            && !(self.as_counted && interface.hold_scopes().next().is_some())
    }

    /// Returns true if a dead letter that otherwise matches is excluded, because `as_counted` is set and the dead
    /// letter's key is held.
    pub(super) fn leaves_out(
        &self,
        interface: &Interface,
        at: DeadLetterKey,
        dead_letter: &DeadLetter,
    ) -> bool {
        self.as_counted && interface.held_key_of(at, dead_letter).is_some()
    }

    pub(super) const fn has_times(&self) -> bool {
        self.failed_from_ms > 0 || self.failed_before_ms.is_some()
    }

    /// Returns `Some(true)` if all dead letters of `group` failed within the filter's time range, `Some(false)` if none
    /// did, and `None` if their rows must be read to tell.
    pub(super) fn spans_group(&self, group: &DeadLetterGroup) -> Option<bool> {
        let times = self.failed_from_ms..self.failed_before_ms.unwrap_or(u64::MAX);
        let first = group.first_failed_at.0;
        let last = group.last_failed_at.0;
        if times.contains(&first) && times.contains(&last) {
            return Some(true);
        }
        (last < times.start || first >= times.end).then_some(false)
    }

    /// Returns true if `group` has the stage, destination and cause that the filter names.
    pub(super) fn fits_group(&self, group: &DeadLetterGroup) -> bool {
        self.stage
            .is_none_or(|stage| group.place == DeadLetterPlace::Stage(stage))
            && self
                .destination
                .is_none_or(|number| group.place == DeadLetterPlace::Destination(number))
            && self
                .cause
                .is_none_or(|cause| cause == cause_of(group.cause))
    }

    /// Returns false if neither `sequence` nor any later sequence can match.
    pub(super) fn reaches(&self, sequence: Sequence) -> bool {
        self.through.is_none_or(|through| sequence <= through)
    }

    /// Returns true if a dead letter matches the filter as far as its in-memory summary can tell.
    pub(super) fn may_fit(&self, dead_letter: &DeadLetterSummary) -> bool {
        let destination = dead_letter.at().destination;
        (self.stage.is_none() || destination.is_none())
            && self
                .destination
                .is_none_or(|_| destination == self.destination)
            && self
                .cause
                .is_none_or(|cause| cause == cause_of(dead_letter.cause))
            && self
                .group
                .as_ref()
                .is_none_or(|(_, keys)| keys.contains(&dead_letter.group()))
            && self
                .origin_before
                .is_none_or(|before| dead_letter.body.origin() < before)
    }

    /// Returns true if a dead letter's stored row matches the parts of the filter that `may_fit` could not check.
    pub(super) fn fits(&self, dead_letter: &DeadLetter) -> bool {
        let failed_at_ms = dead_letter.failed_at.0;
        self.stage.is_none_or(|stage| stage == dead_letter.stage)
            && self.failed_from_ms <= failed_at_ms
            && self.failed_before_ms.is_none_or(|before| failed_at_ms < before)
            && (self.key.is_none() || self.key.as_ref() == dead_letter.key())
            // The expensive comparisons come last.
            && self.reason_id.as_ref().is_none_or(|id| *id == reason_id::of(&dead_letter.reason))
            && (self.reason.is_empty() || dead_letter.reason.to_lowercase().contains(&self.reason))
    }
}

/// Parses `filter.group` into the id of a group and, optionally, the id of one exact reason in that group.
fn group_of(text: &str) -> Result<(Option<DeadLetterGroupId>, Option<String>), Failure> {
    if text.is_empty() {
        return Ok((None, None));
    }
    let parse = |digits: &str| {
        DeadLetterGroupId::parse(digits).ok_or_else(|| {
            let text = format!(
                "filter.group is {}; the id of a group has 12 hexadecimal digits, and that of an exact reason 12 more \
                 after a dot",
                quoted(text)
            );
            Failure::field("filter.group", text)
        })
    };
    Ok(match text.split_once(reason_id::SEPARATOR) {
        Some((group, reason)) => (Some(parse(group)?), Some(parse(reason)?.to_string())),
        None => (Some(parse(text)?), None),
    })
}
