//! Counts dead letters by group and by interface. Uses the in-memory group counts where the filter allows, and
//! otherwise reads the stored rows.

use super::filter::DeadLetterMatcher;
use super::scan::{DeadLetterCandidates, DeadLetterScan, ROW_WORK, ROWS_PER_CALL, check};
use super::walk::{Visit, Walk, WalkPosition};
use crate::calls::convert::dead_letters::cause_of;
use crate::calls::convert::interfaces::instance_of;
use crate::calls::response_size::ResponseSize;
use crate::leader::LeaderView;
use ordo_core::limits::DEAD_LETTER_GROUPS_LISTED;
use ordo_core::{
    DeadLetterGroup, DeadLetterGroupId, DeadLetterGroupKey, DeadLetterPlace, Interface,
    InterfaceConfig, InterfaceId, Sequence,
};
use ordo_storage::StateStore;
use ordo_wire::instance::Instance;
use ordo_wire::status::Failure;
use ordo_wire::{reason_id, v1};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of groups in a response.
const GROUPS_MAX: usize = 100;
/// Maximum number of groups that a call tracks. When there are more, only the largest tenth of this number is kept.
const GROUPS_TRACKED: usize = 20_000;
/// Number of groups for which one query on the machine thread finds an example dead letter.
const EXAMPLES_AT_ONCE: usize = 2;

/// The results of one time slice of a dead letter summary: interfaces counted from memory, and candidates whose rows
/// must be read.
struct SummarySlice {
    scan: DeadLetterScan,
    by_reason: bool,
    counted: Vec<CountedInterface>,
}

/// An interface whose dead letters were counted from its in-memory groups, without reading rows.
struct CountedInterface {
    interface: InterfaceId,
    config: Arc<InterfaceConfig>,
    position: WalkPosition,
    total: v1::InterfaceDeadLetters,
    groups: Vec<DeadLetterGroup>,
}

/// The totals of one dead letter group across interfaces.
struct GroupTotal {
    group: v1::DeadLetterGroup,
    /// The first and the last interface seen that have dead letters in this group.
    interfaces: (InterfaceId, InterfaceId),
}

/// The key of a dead letter count: the group's id, and the id of one exact reason in the group. The latter is empty
/// unless reasons are counted separately.
type GroupTotalId = (DeadLetterGroupId, String);

#[derive(Default)]
struct SummaryTotals {
    by_reason: bool,
    groups: BTreeMap<GroupTotalId, GroupTotal>,
    interfaces: BTreeMap<Arc<str>, v1::InterfaceDeadLetters>,
    /// The interface in which the previous page ended. It is not counted again among a group's interfaces.
    continued: Option<Arc<str>>,
}

pub(crate) async fn summarize(
    walk: &mut Walk,
    filter: &v1::DeadLetterFilter,
    by_reason: bool,
) -> Result<v1::SummarizeDeadLettersResponse, Failure> {
    check(walk, filter).await?;
    // If the filter names one exact reason, report by reason too. The id of the whole group would select more dead
    // letters than were counted.
    let by_reason = by_reason || filter.group.contains(reason_id::SEPARATOR);
    let begun = walk
        .next
        .as_ref()
        .filter(|position| position.after > Sequence::ZERO);
    let mut sums = SummaryTotals {
        by_reason,
        continued: begun.map(|position| Arc::clone(&position.name)),
        ..SummaryTotals::default()
    };
    let mut rows = 0;
    let mut size = ResponseSize::page();
    while walk.may_continue() && rows < ROWS_PER_CALL && !size.is_full() {
        let slice = SummarySlice {
            scan: DeadLetterScan::new(filter),
            by_reason,
            counted: Vec::new(),
        };
        let slice = walk.slice(slice, SummarySlice::visit).await?;
        let read = slice.scan.read(walk, usize::MAX, &mut rows).await?;
        for counted in slice.counted {
            for group in &counted.groups {
                sums.add_group(
                    counted.interface,
                    &counted.position.name,
                    &counted.config,
                    group,
                    String::new(),
                );
            }
            size.add(&counted.total);
            sums.interfaces.insert(counted.position.name, counted.total);
        }
        for candidates in read {
            sums.add_rows(candidates, &mut size);
        }
        if sums.groups.len() > GROUPS_TRACKED {
            let groups = std::mem::take(&mut sums.groups);
            sums.groups = largest(groups, GROUPS_TRACKED / 10).into_iter().collect();
        }
    }
    let groups = with_examples(walk, largest(sums.groups, GROUPS_MAX)).await?;
    let interfaces: Vec<_> = sums.interfaces.into_values().collect();
    let total: u64 = interfaces
        .iter()
        .map(|interface| interface.dead_letters)
        .sum();
    let grouped: u64 = groups.iter().map(|group| group.dead_letters).sum();
    Ok(v1::SummarizeDeadLettersResponse {
        groups,
        other: total.saturating_sub(grouped),
        interfaces,
        next_cursor: walk.cursor(),
    })
}

impl SummarySlice {
    fn visit(&mut self, interface: &Interface, visit: &mut Visit) -> Option<Sequence> {
        let filter = self.scan.filter_for(interface, visit)?;
        let is_whole = visit.position.after == Sequence::ZERO && !self.by_reason;
        let counts = is_whole.then(|| from_groups(interface, &filter)).flatten();
        let Some((total, groups)) = counts else {
            return self.scan.add(interface, filter, visit);
        };
        visit.spend(ROW_WORK * groups.len());
        if total.dead_letters > 0 {
            self.counted.push(CountedInterface {
                interface: interface.id,
                config: Arc::clone(&interface.config),
                position: visit.position.clone(),
                total,
                groups,
            });
        }
        None
    }
}

/// Counts an interface's matching dead letters from its largest in-memory groups. Returns `None` if the groups are not
/// enough, so that rows must be read.
fn from_groups(
    interface: &Interface,
    filter: &DeadLetterMatcher,
) -> Option<(v1::InterfaceDeadLetters, Vec<DeadLetterGroup>)> {
    if !filter.selects_whole_groups(interface) {
        return None;
    }
    let all = interface.dead_letter_groups();
    let has_more = filter.group().is_none() && all.len() > DEAD_LETTER_GROUPS_LISTED;
    if has_more && (filter.has_place_or_cause() || filter.has_times()) {
        return None;
    }
    let mut groups: Vec<_> = match filter.group() {
        Some(id) => interface.dead_letter_group(id).into_iter().collect(),
        None => all.take(DEAD_LETTER_GROUPS_LISTED).collect(),
    };
    groups.retain(|group| filter.fits_group(group) && filter.spans_group(group) != Some(false));
    if groups
        .iter()
        .any(|group| filter.spans_group(group).is_none())
    {
        return None;
    }
    let mut total = v1::InterfaceDeadLetters {
        interface: interface.name.to_string(),
        instance: instance_of(interface),
        being_redriven: interface.dead_letters.redriven_count() as u64,
        ..Default::default()
    };
    groups.iter().for_each(|group| add_to(&mut total, group));
    if has_more {
        total.dead_letters = interface.dead_letters.len() as u64;
        total.through_sequence = interface.last_sequence.0;
        total.last_failed_at_ms = interface.dead_letters_failed_through().0;
    }
    Some((total, groups))
}

fn add_to(total: &mut v1::InterfaceDeadLetters, group: &DeadLetterGroup) {
    total.dead_letters += group.count;
    total.through_sequence = total.through_sequence.max(group.last_sequence.0);
    total.last_failed_at_ms = total.last_failed_at_ms.max(group.last_failed_at.0);
}

impl SummaryTotals {
    fn add_group(
        &mut self,
        interface: InterfaceId,
        name: &Arc<str>,
        config: &InterfaceConfig,
        part: &DeadLetterGroup,
        exact: String,
    ) -> &mut v1::DeadLetterGroup {
        let is_continued = self.continued.as_ref() == Some(name);
        let entry = self.groups.entry((part.id, exact));
        let sum = entry.or_insert_with_key(|(id, exact)| {
            let place = part.place.name(config).to_owned();
            let (stage, destination) = match part.place {
                DeadLetterPlace::Stage(_) => (place, String::new()),
                DeadLetterPlace::Destination(_) => (String::new(), place),
            };
            let group = v1::DeadLetterGroup {
                id: if exact.is_empty() {
                    id.to_string()
                } else {
                    format!("{id}{}{exact}", reason_id::SEPARATOR)
                },
                stage,
                destination,
                cause: cause_of(part.cause).into(),
                interfaces: u64::from(!is_continued),
                first_failed_at_ms: u64::MAX,
                ..Default::default()
            };
            GroupTotal {
                group,
                interfaces: (interface, interface),
            }
        });
        let group = &mut sum.group;
        if sum.interfaces.1 != interface {
            group.interfaces += 1;
        }
        sum.interfaces.1 = interface;
        group.dead_letters += part.count;
        group.first_failed_at_ms = group.first_failed_at_ms.min(part.first_failed_at.0);
        group.last_failed_at_ms = group.last_failed_at_ms.max(part.last_failed_at.0);
        group
    }

    fn add_rows(&mut self, candidates: DeadLetterCandidates, size: &mut ResponseSize) {
        let name = &candidates.position.name;
        let config = &*candidates.config;
        for (at, dead_letter) in candidates.found {
            let part = DeadLetterGroup {
                id: DeadLetterGroupKey::of(at, &dead_letter).id(config),
                place: at.destination.map_or(
                    DeadLetterPlace::Stage(dead_letter.stage),
                    DeadLetterPlace::Destination,
                ),
                cause: dead_letter.cause,
                count: 1,
                last_sequence: at.sequence,
                first_failed_at: dead_letter.failed_at,
                last_failed_at: dead_letter.failed_at,
            };
            let exact = if self.by_reason {
                reason_id::of(&dead_letter.reason)
            } else {
                String::new()
            };
            let group = self.add_group(candidates.interface, name, config, &part, exact);
            if group.example_sequence == 0 {
                group.reason = dead_letter.reason;
                (group.example_interface, group.example_sequence) =
                    (name.to_string(), at.sequence.0);
            }
            let total = self.interfaces.entry(Arc::clone(name)).or_default();
            add_to(total, &part);
            if total.interface.is_empty() {
                total.interface = name.to_string();
                let instance = Instance::new(candidates.interface.0, candidates.incarnation.0);
                total.instance = instance.to_string();
                size.add(&*total);
            }
        }
    }
}

fn largest(
    groups: BTreeMap<GroupTotalId, GroupTotal>,
    count: usize,
) -> Vec<(GroupTotalId, GroupTotal)> {
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, sum)| Reverse(sum.group.dead_letters));
    groups.truncate(count);
    groups
}

/// Gives each group that has no example yet the reason and sequence of one of its dead letters.
async fn with_examples(
    walk: &Walk,
    sums: Vec<(GroupTotalId, GroupTotal)>,
) -> Result<Vec<v1::DeadLetterGroup>, Failure> {
    let mut examples = Vec::new();
    for sums in sums.chunks(EXAMPLES_AT_ONCE) {
        let wanted: Vec<_> = sums
            .iter()
            .map(|((id, _), sum)| {
                (sum.group.example_sequence == 0).then_some((*id, sum.interfaces.0))
            })
            .collect();
        let find = move |view: LeaderView<'_>| {
            let example = |wanted: Option<(DeadLetterGroupId, InterfaceId)>| {
                let (id, interface) = wanted?;
                let interface = view.state.interface(interface)?;
                Some((
                    interface.id,
                    interface.name.to_string(),
                    interface.dead_letter_example(id)?,
                ))
            };
            wanted.into_iter().map(example).collect::<Vec<_>>()
        };
        examples.extend(walk.reader.read(true, find).await?);
    }
    let read = move |store: &StateStore| {
        let mut groups = Vec::new();
        for ((_, GroupTotal { mut group, .. }), example) in sums.into_iter().zip(examples) {
            if let Some((interface, name, at)) = example
                && let Some(dead_letter) = store.stored_dead_letter(interface, at)?
            {
                group.reason = dead_letter.reason;
                (group.example_interface, group.example_sequence) = (name, at.sequence.0);
            }
            groups.push(group);
        }
        Ok(groups)
    };
    walk.reader.read_store(read).await
}
