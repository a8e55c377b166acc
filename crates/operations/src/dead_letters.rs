//! Dead letters across interfaces: grouping, listing, and bulk redrive or discard.

mod plan;

pub use plan::{Action, DeadLetterPlan, Effect, InterfaceOutcome, Outcome};

use std::cmp::Reverse;

use ordo_client::proto::{
    self, DeadLetterFilter, SearchDeadLettersRequest, SummarizeDeadLettersRequest,
};
use ordo_client::{Admin, CallError};
use ordo_format::{Row, table};
use ordo_wire::reason_id;
use serde::Serialize;
use utoipa::ToSchema;

use super::dead_letter::place;
use super::names::InterfaceNameSet;
use super::reasons::{self, ExactReason};
use super::{DeadLetterRow, time, word};

/// Maximum number of groups in a summary.
const GROUPS_MAX: usize = 100;
/// Maximum number of dead letters to scan for their exact reasons, unless the filter names a single group.
const READ_FOR_REASONS_MAX: u64 = 5_000;
/// Maximum number of exact reasons shown per group in a table with several groups.
const REASONS_SHOWN_MAX: usize = 5;

/// Says which stages will check the new contents of an edited message, given the stages that it has left to pass.
pub fn where_edit_resumes(stages_left: &[String]) -> String {
    match stages_left.first() {
        Some(stage) => format!(
            "The edited message resumes at the stage {stage}. No earlier stage checks the new contents."
        ),
        None => {
            "The edited message passes no stage, so nothing checks the new contents.".to_owned()
        }
    }
}

/// The warning that is shown when a key hold is resolved by restarting the failed message from its original.
pub const PARKED_KEEP_RESULTS: &str = "The parked messages of this key do not pass the stages again. If the same fault \
                                       has affected them, repair them with `ordo resend --reprocess`.";

/// Returns the edit that restarts a message at the first stage with its original payload and headers.
pub fn from_original() -> proto::MessageEdit {
    proto::MessageEdit {
        from_original: true,
        ..proto::MessageEdit::default()
    }
}

/// Selects dead letters across interfaces. The default selects all that the caller may see.
#[derive(Clone, Default)]
pub struct DeadLetterCriteria {
    /// Only interfaces whose names start with this.
    pub prefix: String,
    /// Only the interface with this name. Mutually exclusive with `prefix`.
    pub interface: String,
    /// Only the interfaces with these names. Mutually exclusive with `interface` and `prefix`.
    pub names: Option<InterfaceNameSet>,
    /// Conditions on the dead letters themselves. Every field that is set must match.
    pub filter: DeadLetterFilter,
}

impl std::fmt::Debug for DeadLetterCriteria {
    // Omit the filter, which may contain a message key, such as a patient id.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Selection")
            .field("prefix", &self.prefix)
            .field("interface", &self.interface)
            .finish_non_exhaustive()
    }
}

/// Counts of dead letters by group and by interface.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = DeadLetterSummary)]
pub struct Summary {
    /// Number of matching dead letters.
    pub dead_letters: u64,
    /// The largest groups, at most 100, largest first.
    pub groups: Vec<DeadLetterGroup>,
    /// Number of matching dead letters that are not counted in `groups`.
    pub other: u64,
    /// The interfaces that have matching dead letters, sorted by name.
    pub interfaces: Vec<InterfaceDeadLetters>,
    /// False if counting stopped early, so that there may be more.
    pub complete: bool,
}

/// Dead letters with the same stage or destination, the same cause, and the same reason apart from numbers and ids.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct DeadLetterGroup {
    /// The group's id, which selects the group in a filter.
    pub id: String,
    /// The stage in which the messages failed; empty if a receiver refused them.
    pub stage: String,
    /// The destination that refused the messages; empty for failures in a stage.
    pub destination: String,
    /// The kind of failure.
    pub cause: String,
    /// The reason of one dead letter in the group.
    pub reason: String,
    /// True if all dead letters in the group are known to have exactly the text in `reason`.
    pub is_exact: bool,
    /// Unless `is_exact` is true, the group's 20 most frequent exact reasons, as far as they were counted. They are
    /// counted if the filter names the group, or selects at most 5,000 dead letters.
    pub reasons: Vec<ExactReason>,
    /// Number of dead letters in the group.
    pub dead_letters: u64,
    /// Number of interfaces that have dead letters in the group.
    pub interfaces: u64,
    /// The first failure, in milliseconds since 1970.
    pub first_failed_at_ms: u64,
    /// The last failure, in milliseconds since 1970.
    pub last_failed_at_ms: u64,
    /// The interface of the dead letter that `reason` is from.
    pub example_interface: String,
    /// The sequence of the dead letter that `reason` is from.
    pub example_sequence: u64,
}

/// The matching dead letters of one interface.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct InterfaceDeadLetters {
    /// Name of the interface.
    pub interface: String,
    /// The interface's id with the cluster's incarnation. A request with this `instance` is refused once the interface
    /// has been deleted and created again, or restored.
    pub instance: String,
    /// Number of matching dead letters.
    pub dead_letters: u64,
    /// An upper bound of the sequences of these dead letters.
    pub through_sequence: u64,
    /// An upper bound of the times at which these dead letters failed, in milliseconds since 1970.
    pub last_failed_at_ms: u64,
    /// In a summary without a filter: how many of them are being redriven.
    #[serde(skip)]
    pub being_redriven: u64,
}

/// A part of the list of dead letters.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = DeadLetterSearchPage)]
pub struct Page {
    /// The dead letters, sorted by interface and sequence.
    pub dead_letters: Vec<DeadLetterRow>,
    /// The `cursor` for the next page; empty at the end of the list.
    pub next_cursor: String,
}

impl DeadLetterCriteria {
    /// Excludes the dead letters that failed after the dry run that produced `plan_id`. The id encodes that cutoff
    /// time.
    #[must_use]
    pub fn until_preview(mut self, plan_id: Option<&str>) -> Self {
        if let Some((_, before)) = plan_id.and_then(crate::instance::time_range_of)
            && !(1..before).contains(&self.filter.failed_before_ms)
        {
            self.filter.failed_before_ms = before;
        }
        self
    }

    /// Counts the selected dead letters, in at most `calls_max` calls. One call is usually enough. If the filter has a
    /// time, key, reason or sequence, the node must scan the dead letters, up to 20,000 per call.
    pub async fn summarize(&self, admin: &Admin, calls_max: usize) -> Result<Summary, CallError> {
        self.count(admin, false, calls_max).await
    }

    /// Adds each group's exact reasons to `summary`, which must be a summary of this selection. Makes at most
    /// `calls_max` calls, each of which scans up to 20,000 dead letters.
    pub async fn count_reasons(
        &self,
        admin: &Admin,
        summary: &mut Summary,
        calls_max: usize,
    ) -> Result<(), CallError> {
        let is_affordable =
            !self.filter.group.is_empty() || summary.dead_letters <= READ_FOR_REASONS_MAX;
        // Skip the query for exact reasons if the filter has a key, because each query by key writes an audit row.
        if is_affordable
            && self.filter.key.is_empty()
            && summary.groups.iter().any(|group| !group.is_exact)
        {
            summary.add_reasons(&self.count(admin, true, calls_max).await?.groups);
        }
        Ok(())
    }

    async fn count(
        &self,
        admin: &Admin,
        by_reason: bool,
        calls_max: usize,
    ) -> Result<Summary, CallError> {
        let interfaces = match &self.names {
            Some(names) => names.0.iter().collect(),
            None => vec![&self.interface],
        };
        let mut summary = Summary::default();
        let mut is_complete = true;
        for interface in interfaces {
            let mut request = SummarizeDeadLettersRequest {
                prefix: self.prefix.clone(),
                interface: interface.clone(),
                filter: Some(self.filter.clone()),
                cursor: String::new(),
                by_reason,
            };
            for _ in 0..calls_max {
                let mut page = admin.summarize_dead_letters(request.clone()).await?;
                request.cursor = std::mem::take(&mut page.next_cursor);
                summary.add(page);
                if request.cursor.is_empty() {
                    break;
                }
            }
            is_complete &= request.cursor.is_empty();
        }
        summary.complete = is_complete;
        Ok(summary)
    }

    /// Lists about `limit` dead letters starting at `cursor`, in at most `calls_max` calls. Pass an empty cursor for
    /// the first page.
    pub async fn page(
        &self,
        admin: &Admin,
        cursor: &str,
        limit: u32,
        calls_max: usize,
    ) -> Result<Page, CallError> {
        let mut request = SearchDeadLettersRequest {
            prefix: self
                .names
                .as_ref()
                .map_or(self.prefix.clone(), InterfaceNameSet::prefix),
            interface: self.interface.clone(),
            filter: Some(self.filter.clone()),
            cursor: cursor.to_owned(),
            limit: limit.max(1),
        };
        let mut dead_letters = Vec::new();
        for _ in 0..calls_max {
            let mut page = admin.search_dead_letters(request.clone()).await?;
            if let Some(names) = &self.names {
                page.dead_letters
                    .retain(|dead_letter| names.0.contains(&dead_letter.interface));
            }
            request.cursor = page.next_cursor;
            request.limit = request.limit.saturating_sub(page.dead_letters.len() as u32);
            dead_letters.extend(page.dead_letters.into_iter().map(|dead_letter| {
                let withheld = page.withheld && dead_letter.key.is_empty();
                DeadLetterRow::new(dead_letter, withheld)
            }));
            if request.cursor.is_empty() || request.limit == 0 {
                break;
            }
        }
        Ok(Page {
            dead_letters,
            next_cursor: request.cursor,
        })
    }
}

impl Summary {
    /// Counts the dead letters that have not failed, but are parked behind a held key.
    pub fn parked(&self) -> u64 {
        let cause = word(
            proto::DeadLetterCause::HeldKey.as_str_name(),
            "DEAD_LETTER_CAUSE_",
        );
        let parked = self.groups.iter().filter(|group| group.cause == cause);
        parked.map(|group| group.dead_letters).sum()
    }

    /// Formats the groups as a table. A group with several exact reasons is followed by a row for each.
    pub fn table(&self) -> String {
        let shown_max = match self.groups.len() {
            1 => reasons::LISTED_MAX,
            _ => REASONS_SHOWN_MAX,
        };
        let mut lines = Vec::new();
        for group in &self.groups {
            lines.push(GroupTableRow(group.cells()));
            let (shown, rest) = group.split(shown_max);
            let line = |id: &str, count: u64, reason: &str| {
                let mut cells = vec![String::new(); GroupTableRow::HEADINGS.len() - 1];
                (cells[0], cells[1]) = (format!("  {id}"), count.to_string());
                cells.push(format!("  {reason}"));
                GroupTableRow(cells)
            };
            lines.extend(
                shown
                    .iter()
                    .map(|exact| line(&exact.id, exact.count, &exact.reason)),
            );
            lines.extend((rest > 0).then(|| line("", rest, "(not listed)")));
        }
        table(&lines)
    }

    /// Attaches exact reasons to the groups that they belong to. `parts` is the result of a count by exact reason,
    /// largest first.
    fn add_reasons(&mut self, parts: &[DeadLetterGroup]) {
        for group in self.groups.iter_mut().filter(|group| !group.is_exact) {
            let prefix = format!("{}{}", group.id, reason_id::SEPARATOR);
            let own = parts.iter().filter(|part| part.id.starts_with(&prefix));
            let own = own.take(reasons::LISTED_MAX).map(|part| ExactReason {
                id: part.id.clone(),
                reason: part.reason.clone(),
                count: part.dead_letters,
            });
            group.reasons = own.collect();
            group.is_exact = matches!(&group.reasons[..], [only] if only.count >= group.dead_letters && only.reason == group.reason);
            if group.is_exact {
                group.reasons.clear();
            }
        }
    }

    fn add(&mut self, page: proto::SummarizeDeadLettersResponse) {
        for part in page.interfaces {
            self.dead_letters += part.dead_letters;
            match self.interfaces.last_mut() {
                Some(sum) if sum.interface == part.interface => {
                    sum.dead_letters += part.dead_letters;
                    sum.through_sequence = sum.through_sequence.max(part.through_sequence);
                    sum.last_failed_at_ms = sum.last_failed_at_ms.max(part.last_failed_at_ms);
                }
                _ => self.interfaces.push(InterfaceDeadLetters {
                    interface: part.interface,
                    instance: part.instance,
                    dead_letters: part.dead_letters,
                    through_sequence: part.through_sequence,
                    last_failed_at_ms: part.last_failed_at_ms,
                    being_redriven: part.being_redriven,
                }),
            }
        }
        for part in page.groups {
            match self.groups.iter_mut().find(|sum| sum.id == part.id) {
                Some(sum) => {
                    sum.dead_letters += part.dead_letters;
                    sum.interfaces += part.interfaces;
                    sum.first_failed_at_ms = sum.first_failed_at_ms.min(part.first_failed_at_ms);
                    sum.last_failed_at_ms = sum.last_failed_at_ms.max(part.last_failed_at_ms);
                }
                None => self.groups.push(DeadLetterGroup {
                    cause: word(part.cause().as_str_name(), "DEAD_LETTER_CAUSE_"),
                    id: part.id,
                    stage: part.stage,
                    destination: part.destination,
                    reason: part.reason,
                    is_exact: false,
                    reasons: Vec::new(),
                    dead_letters: part.dead_letters,
                    // A response page does not count an interface that continues from the previous page, so its number
                    // of interfaces may be 0.
                    interfaces: part.interfaces.max(1),
                    first_failed_at_ms: part.first_failed_at_ms,
                    last_failed_at_ms: part.last_failed_at_ms,
                    example_interface: part.example_interface,
                    example_sequence: part.example_sequence,
                }),
            }
        }
        self.groups.sort_by_key(|group| Reverse(group.dead_letters));
        self.groups.truncate(GROUPS_MAX);
        for group in &mut self.groups {
            group.is_exact = group.dead_letters == 1
                || group.id.contains(reason_id::SEPARATOR)
                || group.example_sequence > 0 && !reasons::may_differ(&group.reason);
        }
        let grouped: u64 = self.groups.iter().map(|group| group.dead_letters).sum();
        self.other = self.dead_letters.saturating_sub(grouped);
    }
}

impl DeadLetterGroup {
    /// Returns true if a dead letter has this group's place and cause, and its reason if the group has only one.
    pub fn may_include(&self, row: &DeadLetterRow) -> bool {
        (&row.destination, &row.cause) == (&self.destination, &self.cause)
            && (!self.destination.is_empty() || row.stage == self.stage)
            && (!self.is_exact || row.reason == self.reason)
    }

    /// Returns the group's reason, marked as an example if the dead letters' reasons may differ.
    pub fn description(&self) -> String {
        reasons::describe(&self.reason, self.is_exact, self.reasons.len())
    }

    /// Returns up to `shown_max` of the most frequent exact reasons, and the number of dead letters with other reasons.
    /// That number is 0 if no exact reasons were counted.
    pub fn split(&self, shown_max: usize) -> (&[ExactReason], u64) {
        let shown = &self.reasons[..self.reasons.len().min(shown_max)];
        match shown.iter().map(|reason| reason.count).sum::<u64>() {
            0 => (shown, 0),
            counted => (shown, self.dead_letters.saturating_sub(counted)),
        }
    }
}

/// A preformatted row in the table of dead letter groups: either a group or one of its exact reasons.
struct GroupTableRow(Vec<String>);

impl Row for GroupTableRow {
    const HEADINGS: &'static [&'static str] = DeadLetterGroup::HEADINGS;

    fn cells(&self) -> Vec<String> {
        self.0.clone()
    }
}

impl Row for DeadLetterGroup {
    const HEADINGS: &'static [&'static str] = &[
        "group",
        ">dead letters",
        ">interfaces",
        "where",
        "cause",
        "last failed at",
        "example",
        "reason",
    ];

    fn cells(&self) -> Vec<String> {
        let example = match self.example_sequence {
            0 => String::new(),
            sequence => format!("{} #{sequence}", self.example_interface),
        };
        vec![
            self.id.clone(),
            self.dead_letters.to_string(),
            self.interfaces.to_string(),
            place(&self.stage, &self.destination),
            self.cause.replace('_', " "),
            time(self.last_failed_at_ms),
            example,
            self.description(),
        ]
    }
}

/// A dead letter row with an additional interface column, for lists that span interfaces.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct RowWithInterface(pub DeadLetterRow);

impl Row for RowWithInterface {
    const HEADINGS: &'static [&'static str] = &[
        "interface",
        ">sequence",
        "where",
        "cause",
        ">attempts",
        ">losses",
        "key",
        "failed at",
        "redriven as",
        "reason",
    ];

    fn cells(&self) -> Vec<String> {
        [vec![self.0.interface.clone()], self.0.cells()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_reason_stands_for_a_group_only_if_all_are_known_to_have_it() {
        let summary = |groups: &[(&str, &str, u64)]| {
            let groups = groups
                .iter()
                .map(|&(id, reason, dead_letters)| proto::DeadLetterGroup {
                    id: id.to_owned(),
                    reason: reason.to_owned(),
                    dead_letters,
                    example_sequence: 1,
                    ..Default::default()
                });
            let mut summary = Summary::default();
            summary.add(proto::SummarizeDeadLettersResponse {
                groups: groups.collect(),
                ..Default::default()
            });
            summary
        };
        let described = |reason, parts: &[(&str, &str, u64)]| {
            let mut whole = summary(&[("g", reason, 4)]);
            whole.add_reasons(&summary(parts).groups);
            (whole.groups[0].description(), whole.groups[0].split(5).1)
        };
        let similar = "similar reasons, such as: code 7".to_owned();
        assert_eq!(described("locked", &[]), ("locked".to_owned(), 0));
        assert_eq!(
            described("code 7", &[("g.a", "code 7", 4)]),
            ("code 7".to_owned(), 0)
        );
        assert_eq!(
            described("code 7", &[("g", "code 7", 4)]),
            (similar.clone(), 0)
        );
        assert_eq!(described("code 7", &[("g.a", "code 7", 3)]), (similar, 1));
        let both = [("g.a", "code 7", 3), ("g.b", "code 4", 1)];
        assert!(
            described("code 7", &both)
                .0
                .starts_with("different reasons")
        );
    }

    #[test]
    fn pages_add_up_also_where_an_interface_spans_two() {
        let page = |groups: &[(&str, u64, u64)], interfaces: &[(&str, u64, u64)]| {
            let group =
                |&(id, dead_letters, interfaces): &(&str, u64, u64)| proto::DeadLetterGroup {
                    id: id.to_owned(),
                    dead_letters,
                    interfaces,
                    ..Default::default()
                };
            let interface = |&(name, dead_letters, through_sequence): &(&str, u64, u64)| {
                proto::InterfaceDeadLetters {
                    interface: name.to_owned(),
                    dead_letters,
                    through_sequence,
                    ..Default::default()
                }
            };
            proto::SummarizeDeadLettersResponse {
                groups: groups.iter().map(group).collect(),
                interfaces: interfaces.iter().map(interface).collect(),
                ..Default::default()
            }
        };
        let mut summary = Summary::default();
        summary.add(page(&[("x", 3, 2)], &[("a", 2, 2), ("b", 2, 5)]));
        summary.add(page(
            &[("y", 6, 0), ("x", 2, 1)],
            &[("b", 7, 30), ("c", 1, 1)],
        ));
        assert_eq!((summary.dead_letters, summary.other), (12, 1));
        let groups = summary
            .groups
            .iter()
            .map(|it| (&*it.id, it.dead_letters, it.interfaces));
        assert_eq!(groups.collect::<Vec<_>>(), [("y", 6, 1), ("x", 5, 3)]);
        let interfaces = summary
            .interfaces
            .iter()
            .map(|it| (&*it.interface, it.dead_letters, it.through_sequence));
        assert_eq!(
            interfaces.collect::<Vec<_>>(),
            [("a", 2, 2), ("b", 9, 30), ("c", 1, 1)]
        );
    }
}
