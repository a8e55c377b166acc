//! Finds the sequences that a repair applies to.

use std::collections::{BTreeMap, BTreeSet};

use ordo_client::proto::{OutcomeFilter, RepairKind};
use ordo_client::{Admin, CallError};
use ordo_wire::status::Failure;
use ordo_wire::units::counted;

use super::sentences::{NAMED_MAX, example_messages};
use super::{MESSAGES_MAX, SelectedSequences};
use crate::browse::{MessageListFilter, MessagePaging, PageFetcher};
use crate::{DeadLetterRow, dead_letters, instance, refused, stages};

/// Page size for listing dead letters.
const LISTED_AT_ONCE: u32 = 1_000;
/// Maximum number of calls to spend searching for messages that were accepted before a filter's time range, but
/// processed or delivered after the range began.
const MISSED_CALLS_MAX: usize = 10;

/// The messages that a filter matched, grouped by interface, with their time range and the search's notes.
#[derive(Default)]
pub(super) struct FilterMatches {
    pub(super) by_interface: BTreeMap<String, SelectedSequences>,
    pub(super) time_range: Option<(u64, u64)>,
    pub(super) notes: Vec<String>,
}

impl FilterMatches {
    pub(super) async fn find(
        admin: &Admin,
        filter: &MessageListFilter,
        calls_max: usize,
    ) -> Result<Self, CallError> {
        let reader = reader_for(admin, filter);
        let mut listing = PageFetcher::new(
            filter,
            &MessagePaging {
                limit: u32::MAX,
                ..MessagePaging::default()
            },
        )?;
        let mut found = Self::default();
        let mut count = 0;
        for _ in 0..calls_max {
            let has_more = listing.advance(&reader).await?;
            for row in listing.take_rows() {
                let at = row.listed_at_ms();
                found.time_range = Some(found.time_range.map_or((at, at + 1), |(from, before)| {
                    (from.min(at), before.max(at + 1))
                }));
                let new = SelectedSequences {
                    interface: row.interface.clone(),
                    instance: row.instance,
                    ..SelectedSequences::default()
                };
                found
                    .by_interface
                    .entry(row.interface)
                    .or_insert(new)
                    .sequences
                    .push(row.sequence);
                count += 1;
            }
            if count > MESSAGES_MAX {
                let text = format!(
                    "more than {MESSAGES_MAX} messages match, and at most {MESSAGES_MAX} are allowed at once; select fewer \
                     interfaces, or narrow the time range and begin with the oldest part"
                );
                return Err(refused(Failure::field("filter", text)));
            }
            if !has_more {
                break;
            }
        }
        let page = listing.into_page();
        found.notes = page.notes;
        if !page.continue_cursor.is_empty() {
            let text = "The search stopped before the end of the time range, so older messages may match as well. \
                        Narrow the time range.";
            found.notes.push(text.to_owned());
        }
        Ok(found)
    }
}

pub(super) async fn interfaces_of(
    admin: &Admin,
    filter: &MessageListFilter,
) -> Result<Vec<ordo_client::proto::Interface>, CallError> {
    match filter.interface.as_str() {
        "" => admin.all_interfaces(&filter.prefix).await,
        name => Ok(vec![admin.get_interface(name).await?]),
    }
}

/// Returns an empty selection for each interface that `filter` covers and `is_wanted` accepts.
pub(super) async fn in_scope(
    admin: &Admin,
    filter: &MessageListFilter,
    is_wanted: impl Fn(&ordo_client::proto::Interface) -> bool,
) -> Result<Vec<SelectedSequences>, CallError> {
    Ok(interfaces_of(admin, filter)
        .await?
        .into_iter()
        .filter(is_wanted)
        .map(|interface| SelectedSequences::of(&interface, Vec::new()))
        .collect())
}

impl SelectedSequences {
    /// Selects `sequences` on the current instance of `interface`.
    pub fn of(interface: &ordo_client::proto::Interface, sequences: Vec<u64>) -> Self {
        Self {
            interface: interface.name.clone(),
            instance: instance::of(interface),
            sequences,
            ..Self::default()
        }
    }

    /// Selects one dead letter. `destination` is empty for a failure in a stage.
    pub fn dead_letter(interface: &str, instance: &str, sequence: u64, destination: &str) -> Self {
        Self {
            interface: interface.to_owned(),
            instance: instance.to_owned(),
            sequences: vec![sequence],
            places: vec![destination.to_owned()],
            stages_left: BTreeSet::new(),
        }
    }

    /// Selects a dead letter that was read, so that the plan can warn if no worker serves one of its stages.
    pub fn of_row(row: &DeadLetterRow) -> Self {
        Self {
            stages_left: row.stages_left.iter().cloned().collect(),
            ..Self::dead_letter(
                &row.interface,
                &row.instance,
                row.sequence,
                &row.destination,
            )
        }
    }

    /// Appends this selection to `list`, which is ordered by interface, merging it into the last entry if that has the
    /// same interface.
    pub fn add_to(self, list: &mut Vec<Self>) {
        match list.last_mut() {
            Some(last) if last.interface == self.interface => {
                last.sequences.extend(self.sequences);
                last.places.extend(self.places);
                last.stages_left.extend(self.stages_left);
            }
            _ => list.push(self),
        }
    }

    /// Fetches the selected dead letters that are neither parked nor already being redriven. Fails if there are more
    /// than [`MESSAGES_MAX`].
    pub async fn dead_letters(
        admin: &Admin,
        selection: &dead_letters::DeadLetterCriteria,
    ) -> Result<Vec<Self>, CallError> {
        Ok(dead_letters(admin, selection, None).await?.selected)
    }
}

/// The dead letters that a filter matches.
#[derive(Default)]
pub(super) struct DeadLetterMatches {
    pub(super) selected: Vec<SelectedSequences>,
    /// The time of the latest failure among those.
    pub(super) last_ms: Option<u64>,
    being_redriven: u64,
    parked: u64,
    is_cut_off: bool,
}

impl DeadLetterMatches {
    /// Returns sentences about the matches that are not selected. The parked ones follow a selected dead letter if the
    /// plan has `moved` enough messages.
    pub(super) fn remarks(&self, moved: u64) -> Vec<String> {
        let left_out = [
            (self.being_redriven, "they are already being redriven"),
            (
                self.parked.saturating_sub(moved),
                "they are parked behind a held key (see `ordo held`)",
            ),
        ];
        let left_out = left_out.into_iter().filter(|(count, _)| *count > 0);
        let mut remarks: Vec<_> = left_out
            .map(|(count, why)| {
                format!(
                    "Left out, because {why}: {}.",
                    counted(count, "dead letter")
                )
            })
            .collect();
        if self.is_cut_off {
            remarks.push("More dead letters match than the limit selects.".to_owned());
        }
        remarks
    }
}

/// Like [`SelectedSequences::dead_letters`], but selects at most `limit`, and also describes the other matches.
pub(super) async fn dead_letters(
    admin: &Admin,
    selection: &dead_letters::DeadLetterCriteria,
    limit: Option<u32>,
) -> Result<DeadLetterMatches, CallError> {
    let reader = if selection.filter.key.is_empty() {
        admin.clone().without_contents()
    } else {
        admin.clone()
    };
    let mut found = DeadLetterMatches::default();
    let mut cursor = String::new();
    let mut count = 0;
    while count <= MESSAGES_MAX {
        let page = selection.page(&reader, &cursor, LISTED_AT_ONCE, 1).await?;
        for row in &page.dead_letters {
            if row.redriven_as > 0 {
                found.being_redriven += 1;
            } else if row.parked {
                found.parked += 1;
            } else if limit == Some(count) {
                found.is_cut_off = true;
                return Ok(found);
            } else {
                SelectedSequences::of_row(row).add_to(&mut found.selected);
                count += 1;
                found.last_ms = found.last_ms.max(Some(row.failed_at_ms));
            }
        }
        cursor = page.next_cursor;
        if cursor.is_empty() && count <= MESSAGES_MAX {
            if count == 0 {
                crate::query::require_interfaces(admin, &selection.prefix).await?;
            }
            return Ok(found);
        }
    }
    let text = format!(
        "more than {MESSAGES_MAX} dead letters match, which is the limit of one repair; select fewer"
    );
    Err(refused(Failure::field("filter", text)))
}

/// Returns warnings about the stages that the selected dead letters need and that no worker serves. From their
/// originals, they need all stages of their interfaces.
pub(super) async fn unserved_stages(
    admin: &Admin,
    selected: &[SelectedSequences],
    from_original: bool,
) -> Result<Vec<String>, CallError> {
    let mut needed = Vec::new();
    for selected in selected
        .iter()
        .filter(|selected| !selected.places.is_empty())
    {
        let names = if from_original {
            stages::names(
                admin
                    .get_interface(&selected.interface)
                    .await?
                    .config
                    .as_ref(),
            )
        } else {
            selected.stages_left.iter().cloned().collect()
        };
        needed.push((selected.interface.as_str(), names));
    }
    let needed = needed.iter().map(|(name, all)| (*name, &all[..])).collect();
    let unserved = stages::unserved_of_many(admin, needed).await;
    Ok(unserved.into_keys().collect())
}

/// Returns a warning if the filter's range of acceptance times misses messages that were accepted earlier but processed
/// or delivered after the range began.
pub(super) async fn missed_messages_warning(
    admin: &Admin,
    filter: &MessageListFilter,
    kind: RepairKind,
) -> Result<Option<String>, CallError> {
    let from_ms = filter.accepted_from_ms;
    if from_ms == 0 {
        return Ok(None);
    }
    let mut earlier = MessageListFilter {
        accepted_from_ms: 0,
        accepted_before_ms: from_ms,
        ..filter.clone()
    };
    let (verb, bound) = if kind == RepairKind::Reprocess {
        ("processed", &mut earlier.processed_from_ms)
    } else {
        if earlier.outcome == OutcomeFilter::Unspecified {
            earlier.outcome = OutcomeFilter::Delivered;
        }
        ("delivered", &mut earlier.delivered_from_ms)
    };
    *bound = from_ms.max(*bound);
    let paging = MessagePaging {
        limit: NAMED_MAX as u32 + 1,
        ..MessagePaging::default()
    };
    let mut listing = PageFetcher::new(&earlier, &paging)?;
    let reader = reader_for(admin, filter);
    for _ in 0..MISSED_CALLS_MAX {
        if !listing.advance(&reader).await? {
            break;
        }
    }
    let page = listing.into_page();
    let found = page
        .messages
        .iter()
        .map(|row| (row.interface.as_str(), row.sequence));
    let count = page.messages.len() as u64;
    Ok((count > 0).then(|| {
        format!(
            "The time range selects by acceptance, and so misses earlier messages that were {verb} since it began{}. \
             To include them, begin it with --{verb}-from.",
            example_messages(found, count)
        )
    }))
}

/// Returns a client that does not request message contents unless the filter needs them, because each response with
/// keys writes an audit row.
fn reader_for(admin: &Admin, filter: &MessageListFilter) -> Admin {
    if filter.has_contents() {
        admin.clone()
    } else {
        admin.clone().without_contents()
    }
}
