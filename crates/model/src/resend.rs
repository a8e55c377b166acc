//! Resends, reprocesses, edits or redrives messages of many interfaces: first a plan that can be shown, then its execution.
//!
//! The leader plans each interface. The plan's id is also the repair's id there, so executing it again only continues it.

mod before_level_6;
mod execution;
mod plain;
mod report;
mod selection;
mod sentences;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::{
    MessageEdit, MessageEventKind, OutcomeFilter, RepairKind, RepairMessagesRequest,
    RepairMessagesResponse, RepairReason, RepairSelection,
};
use ordo_client::{Admin, CallError, MessageSelector, Reason, Uuid};
use ordo_core::FeatureLevel;
use ordo_wire::status::Failure;

pub use self::plain::PlainResend;
pub use self::report::{Report, Step, reason_text};
use self::selection::{Matches, in_scope, interfaces_of};
use crate::browse::Filter;
pub use crate::instance::time_range_of;
use crate::repairs::OpenRepairs;
use crate::{dead_letters, instance, iso_time, refused};

/// Most messages that one plan selects.
pub const MESSAGES_MAX: u32 = ordo_core::limits::REPAIR_SEQUENCES_MAX as u32;
/// Interfaces that are planned or repaired at once.
const INTERFACES_AT_ONCE: usize = 64;
/// The time-out from which that of a dry run for warnings is derived.
const WARNED_WITHIN: Duration = Duration::from_secs(1);

/// What an operator asks for, apart from the messages.
#[derive(Clone, Debug, Default)]
pub struct Repair {
    /// What is sent.
    pub kind: RepairKind,
    /// Where to; empty for all destinations.
    pub destinations: Vec<String>,
    /// Also send the later delivered messages of each affected key again.
    pub repeat_later: bool,
    /// The new contents, or for a redrive the original.
    pub edit: Option<MessageEdit>,
    /// The key of the new contents; empty keeps the old one.
    pub key: Vec<u8>,
    /// The id of the plan that is confirmed or continued. Planning fails if the plan is another one by now.
    pub plan_id: Option<String>,
}

impl From<RepairKind> for Repair {
    fn from(kind: RepairKind) -> Self {
        Self {
            kind,
            ..Self::default()
        }
    }
}

impl Repair {
    /// What an operator has written.
    fn contents(&self) -> Option<&MessageEdit> {
        self.edit.as_ref().filter(|edit| !edit.from_original)
    }

    fn redrives_original(&self) -> bool {
        self.kind == RepairKind::Redrive
            && self.edit.as_ref().is_some_and(|edit| edit.from_original)
    }

    fn request(&self, selected: Selected, selection: RepairSelection) -> RepairMessagesRequest {
        let contents = self.contents().cloned().unwrap_or_default();
        let mut destinations = self.destinations.clone();
        let mut dead_letter_places = Vec::new();
        for place in &selected.places {
            if !place.is_empty() && !destinations.contains(place) {
                destinations.push(place.clone());
            }
            dead_letter_places.push(
                destinations
                    .iter()
                    .position(|name| name == place)
                    .map_or(0, |index| index as u32 + 1),
            );
        }
        RepairMessagesRequest {
            interface: selected.interface,
            kind: self.kind.into(),
            destinations,
            sequences: selected.sequences,
            dead_letter_places,
            selection: selection.into(),
            repeat_later: self.repeat_later,
            payload: contents.payload,
            headers: contents.headers,
            key: self.key.clone().into(),
            has_contents: self.kind != RepairKind::Edit && self.contents().is_some(),
            from_original: self.redrives_original(),
            id: self.plan_id.clone().unwrap_or_default(),
            finish: self.kind == RepairKind::Unspecified,
            ..RepairMessagesRequest::default()
        }
    }
}

/// The sequences of one interface.
#[derive(Debug, Default)]
pub struct Selected {
    /// Name of the interface.
    pub interface: String,
    /// The instance in which they were found.
    pub instance: String,
    /// The sequences.
    pub sequences: Vec<u64>,
    /// For dead letters, the destination of each; empty for that of a stage.
    pub places: Vec<String>,
}

/// What will be sent again.
#[derive(Debug, Default)]
pub struct RepairPlan {
    /// What was asked for.
    pub repair: Repair,
    /// Identifies what the receivers get, and the time range of the selected messages.
    pub id: String,
    /// One for each interface, in order of their names.
    pub parts: Vec<Part>,
    /// What the search could not examine.
    notes: Vec<String>,
    has_level_6: bool,
    has_level_7: bool,
}

/// The plan of one interface, and what has come of it.
#[derive(Debug, Default)]
pub struct Part {
    /// The call that executes it.
    pub request: RepairMessagesRequest,
    /// What the leader has planned, and how much of that is appended.
    pub response: RepairMessagesResponse,
    instance: String,
    /// Messages that an earlier run has appended.
    appended_before: u64,
    /// Why it is not finished; empty otherwise.
    error: String,
    /// True if more may have been appended than `response` says.
    is_unknown: bool,
}

/// Returns true if the cluster stores repairs, checks their results, and can redrive as a repair.
pub async fn has_checked_repairs(admin: &Admin) -> Result<bool, CallError> {
    admin.has_level(FeatureLevel::V7.0).await
}

/// Returns true if the cluster can select by the time of processing, and read what a message entered its stages with.
pub async fn has_level_8(admin: &Admin) -> Result<bool, CallError> {
    admin.has_level(FeatureLevel::V8.0).await
}

/// Warns of named sequences that are outdated, for a caller that sends them by the calls without an id.
pub async fn outdated(
    admin: &Admin,
    interface: &str,
    sequences: Vec<u64>,
    kind: RepairKind,
    destinations: Vec<String>,
) -> Vec<String> {
    let selected = Selected {
        interface: interface.to_owned(),
        sequences,
        ..Selected::default()
    };
    RepairPlan::for_warnings(
        admin,
        vec![selected],
        Repair {
            destinations,
            ..kind.into()
        },
    )
    .await
    .outdated()
}

/// The sequence that has the newest version of a message at these destinations, or at any. It is `None` if that is
/// unknown, because a record has expired.
pub async fn newest_version(
    admin: &Admin,
    interface: &str,
    sequence: u64,
    destinations: &[String],
) -> Result<Option<u64>, CallError> {
    let request = RepairMessagesRequest {
        interface: interface.to_owned(),
        kind: RepairKind::Resend.into(),
        sequences: vec![sequence],
        destinations: destinations.to_vec(),
        selection: RepairSelection::Named.into(),
        dry_run: true,
        ..RepairMessagesRequest::default()
    };
    let response = admin.repair_messages(request).await?;
    let named = response
        .destinations
        .iter()
        .filter(|destination| destinations.is_empty() || destinations.contains(&destination.name));
    let newest = named.map(|destination| destination.newest_sequence).max();
    let has_expired = response
        .outdated
        .iter()
        .any(|finding| finding.reason() == RepairReason::HistoryExpired);
    Ok((!has_expired).then(|| newest.filter(|newest| *newest > 0).unwrap_or(sequence)))
}

/// The destination, among these or all, for which alone a sequence was last edited; empty if there is none. Reading the
/// sequence for that destination gives the edit, or fails if the edit is not kept.
pub async fn last_edited_for(
    admin: &Admin,
    interface: &str,
    sequence: u64,
    destinations: &[String],
) -> Result<String, CallError> {
    let admin = admin.clone().without_contents();
    let selector = MessageSelector::Sequence(sequence);
    let mut events = match admin.get_message(interface, selector).await {
        // A dead letter can outlast its record, and may still be readable.
        Err(error) if error.refusal().reason == Reason::UnknownMessage => Vec::new(),
        message => message?.events,
    };
    events.retain(|event| {
        event.kind() == MessageEventKind::Edited
            && (destinations.is_empty() || destinations.contains(&event.place))
    });
    if events.is_empty() {
        return Ok(String::new());
    }
    // The place of an edit may also be a stage, or a destination that has been removed.
    let existing = admin.get_interface(interface).await?.destinations;
    let mut places = events.into_iter().map(|event| event.place);
    let last = places.rfind(|place| existing.iter().any(|state| state.name == *place));
    Ok(last.unwrap_or_default())
}

impl RepairPlan {
    /// Plans only to warn a caller that sends by the calls without an id. A failure becomes one of the warnings.
    pub async fn for_warnings(admin: &Admin, selected: Vec<Selected>, repair: Repair) -> Self {
        let mut plan = Self {
            repair,
            has_level_6: true,
            ..Self::default()
        };
        // The call itself reports a cluster that is down, in its usual time.
        let admin = admin.clone().timeout(WARNED_WITHIN);
        if let Err(error) = plan.add(&admin, selected, RepairSelection::Named).await
            && error.refusal().code != tonic::Code::Unimplemented
        {
            plan.notes.push(format!(
                "It was not checked whether the messages are outdated: {error}"
            ));
        }
        plan
    }

    /// The same for a redrive that is no repair. It is empty below feature level 7.
    pub async fn of_plain_redrive(
        admin: &Admin,
        dead_letters: Vec<Selected>,
        is_from_original: bool,
    ) -> Result<Self, CallError> {
        if !has_checked_repairs(admin).await? {
            return Ok(Self::default());
        }
        let repair = Repair {
            edit: is_from_original.then(crate::dead_letters::from_original),
            ..RepairKind::Redrive.into()
        };
        Ok(Self::for_warnings(admin, dead_letters, repair).await)
    }

    /// Plans again with the later messages, if it would pass some. Not if a message has no key, since all would follow that.
    pub async fn keep_order_of_keys(&mut self, admin: &Admin) -> Result<(), CallError> {
        if !self.has_level_7
            || self.repair.repeat_later
            || self.without_key() > 0
            || self.total(|counts| counts.out_of_order) == 0
        {
            return Ok(());
        }
        self.repair.repeat_later = true;
        let selection = self.parts[0].request.selection();
        let selected = self
            .parts
            .drain(..)
            .map(|part| Selected {
                interface: part.request.interface,
                instance: part.instance,
                sequences: part.request.sequences,
                places: Vec::new(),
            })
            .collect();
        self.add(admin, selected, selection).await?;
        self.identify(time_range_of(&self.id))
    }

    /// Plans for sequences that were found on the interface or prefix of a filter, and that their repair takes off that list.
    pub async fn of_listed(
        admin: &Admin,
        scope: &Filter,
        selected: Vec<Selected>,
        selection: RepairSelection,
        repair: Repair,
    ) -> Result<Self, CallError> {
        let mut plan = Self::new(admin, repair).await?;
        plan.add(admin, selected, selection).await?;
        plan.identify_in(admin, scope, None).await?;
        Ok(plan)
    }

    /// Plans the redrive of the dead letters of a selection. Those that have failed since a confirmed plan stay out.
    pub async fn of_dead_letters(
        admin: &Admin,
        selection: dead_letters::Selection,
        repair: Repair,
    ) -> Result<Self, CallError> {
        let confirmed = repair.plan_id.as_deref().and_then(time_range_of);
        let selection = selection.until_preview(repair.plan_id.as_deref());
        let (selected, last_ms) = selection::dead_letters(admin, &selection).await?;
        let scope = Filter {
            interface: selection.interface,
            prefix: selection.prefix,
            ..Filter::default()
        };
        let mut plan = Self::new(admin, repair).await?;
        plan.add(admin, selected, RepairSelection::Unspecified)
            .await?;
        plan.identify_in(
            admin,
            &scope,
            confirmed.or(last_ms.map(|last_ms| (0, last_ms + 1))),
        )
        .await?;
        Ok(plan)
    }

    /// Sets its id. What an earlier run has repaired may no longer be selected, so it asks the other interfaces if need be.
    async fn identify_in(
        &mut self,
        admin: &Admin,
        scope: &Filter,
        time_range: Option<(u64, u64)>,
    ) -> Result<(), CallError> {
        if self.has_level_6 && self.identify(time_range).is_err() {
            let planned: BTreeSet<_> = self
                .parts
                .iter()
                .map(|part| part.request.interface.clone())
                .collect();
            let others =
                in_scope(admin, scope, |interface| !planned.contains(&interface.name)).await?;
            self.add(admin, others, RepairSelection::Unspecified)
                .await?;
        }
        self.identify(time_range)
    }

    /// Plans for all messages that a filter matches, and fails if those are more than [`MESSAGES_MAX`]. With one
    /// destination, the filter's outcome refers to it.
    pub async fn matching(
        admin: &Admin,
        mut filter: Filter,
        repair: Repair,
        calls_max: usize,
    ) -> Result<Self, CallError> {
        // A wrong stage may have routed a message elsewhere, so that alone does not keep it from being reprocessed.
        if let [only] = &repair.destinations[..]
            && filter.destination.is_empty()
            && (repair.kind == RepairKind::Resend || filter.outcome != OutcomeFilter::Unspecified)
        {
            filter.destination.clone_from(only);
        }
        let missed = match repair.plan_id {
            None => selection::missed(admin, &filter, repair.kind).await?,
            Some(_) => None,
        };
        // Neither new messages nor the repair's own copies join a confirmed plan.
        let confirmed = repair.plan_id.as_deref().and_then(time_range_of);
        if let Some((from, before)) =
            confirmed.filter(|(_, before)| filter.accepted_from_ms < *before)
        {
            filter.accepted_from_ms = filter.accepted_from_ms.max(from);
            if !(from + 1..before).contains(&filter.accepted_before_ms) {
                filter.accepted_before_ms = before;
            }
        }
        let found = Matches::find(admin, &filter, calls_max).await?;
        let selection = match filter.outcome {
            OutcomeFilter::Unspecified | OutcomeFilter::Delivered => RepairSelection::Unspecified,
            OutcomeFilter::Rejected => RepairSelection::Rejected,
            OutcomeFilter::Unacknowledged => RepairSelection::Unacknowledged,
            _ => RepairSelection::NotAccepted,
        };
        let mut plan = Self::new(admin, repair).await?;
        plan.notes = found.notes.into_iter().chain(missed).collect();
        plan.add(admin, found.by_interface.into_values().collect(), selection)
            .await?;
        plan.identify_in(admin, &filter, confirmed.or(found.time_range))
            .await?;
        Ok(plan)
    }

    /// Plans for sequences that an operator has named.
    pub async fn named(
        admin: &Admin,
        selected: Vec<Selected>,
        repair: Repair,
    ) -> Result<Self, CallError> {
        Self::of(admin, selected, RepairSelection::Named, repair).await
    }

    /// Plans for sequences that stand for a kind of selection.
    pub async fn of(
        admin: &Admin,
        selected: Vec<Selected>,
        selection: RepairSelection,
        repair: Repair,
    ) -> Result<Self, CallError> {
        let mut plan = Self::new(admin, repair).await?;
        plan.add(admin, selected, selection).await?;
        plan.identify(None)?;
        Ok(plan)
    }

    /// Plans what the receivers of one destination have lost, on the interface or prefix of a filter.
    pub async fn missing(admin: &Admin, scope: &Filter, repair: Repair) -> Result<Self, CallError> {
        let mut selected = Vec::new();
        for interface in interfaces_of(admin, scope).await? {
            let state = interface
                .destinations
                .iter()
                .find(|state| repair.destinations.contains(&state.name));
            if let Some(behind) = state.and_then(|state| state.behind) {
                // One too many lets the leader name its limit.
                let sequences = (behind.from_sequence..=behind.through_sequence)
                    .take(MESSAGES_MAX as usize + 1);
                selected.push(Selected::of(&interface, sequences.collect()));
            } else if repair.plan_id.is_some() {
                // An earlier run may have repaired it.
                selected.push(Selected::of(&interface, Vec::new()));
            }
        }
        Self::of(admin, selected, RepairSelection::Missing, repair).await
    }

    /// Plans the rest of the repairs that are stored or have begun on the interface or prefix of a filter.
    pub async fn unfinished(admin: &Admin, scope: &Filter) -> Result<Self, CallError> {
        let selected = if has_checked_repairs(admin).await? {
            OpenRepairs::read(admin, scope).await?.unfinished()
        } else {
            in_scope(admin, scope, |interface| {
                interface
                    .destinations
                    .iter()
                    .all(|state| state.operator_hold.is_some())
            })
            .await?
        };
        let mut plan = Self {
            has_level_6: true,
            ..Self::default()
        };
        plan.add(admin, selected, RepairSelection::Unspecified)
            .await?;
        Ok(plan)
    }

    async fn new(admin: &Admin, repair: Repair) -> Result<Self, CallError> {
        let has_level_7 = has_checked_repairs(admin).await?;
        if !has_level_7
            && (repair.kind == RepairKind::Redrive
                || repair.kind == RepairKind::Reprocess && repair.contents().is_some())
        {
            let text = "this kind of repair needs feature level 7; upgrade all nodes, then run `ordo cluster level raise`";
            return Err(refused(Failure::new(Reason::FeatureLevel, text)));
        }
        Ok(Self {
            repair,
            has_level_7,
            has_level_6: has_level_7 || admin.has_repairs().await?,
            ..Self::default()
        })
    }

    async fn add(
        &mut self,
        admin: &Admin,
        selected: Vec<Selected>,
        selection: RepairSelection,
    ) -> Result<(), CallError> {
        let repair = &self.repair;
        let planning: Vec<Part> = selected
            .into_iter()
            .map(|selected| Part {
                instance: selected.instance.clone(),
                request: repair.request(selected, selection),
                ..Part::default()
            })
            .collect();
        let has_level_6 = self.has_level_6;
        let planned = stream::iter(planning).map(|part| part.planned(admin, has_level_6));
        let planned: Vec<_> = planned
            .buffer_unordered(INTERFACES_AT_ONCE)
            .try_collect()
            .await?;
        self.parts.extend(
            planned
                .into_iter()
                .filter(|part| part.response.was_known || !part.request.sequences.is_empty()),
        );
        self.parts
            .sort_by(|a, b| a.request.interface.cmp(&b.request.interface));
        let known: BTreeSet<_> = self
            .parts
            .iter()
            .flat_map(|part| &part.response.destinations)
            .map(|destination| &destination.name)
            .collect();
        match repair
            .destinations
            .iter()
            .find(|name| !known.contains(name) && !self.parts.is_empty())
        {
            None => Ok(()),
            Some(name) => {
                let text =
                    format!("no interface of the selected messages has the destination {name:?}");
                Err(refused(Failure::field("destination", text)))
            }
        }
    }

    /// Sets its id, and fails if another one was confirmed.
    fn identify(&mut self, time_range: Option<(u64, u64)>) -> Result<(), CallError> {
        let repair = &self.repair;
        let contents = repair.contents().map(|edit| {
            let headers: Vec<_> = edit
                .headers
                .iter()
                .map(|header| (&header.name, &header.value[..]))
                .collect();
            (
                Uuid::new_v5(&Uuid::nil(), &edit.payload).to_string(),
                headers,
                &repair.key,
            )
        });
        let what = instance::step((
            i32::from(repair.kind),
            repair.repeat_later,
            repair.redrives_original(),
            contents,
        ));
        let parts = self
            .parts
            .iter()
            .filter(|part| part.response.was_known || part.response.messages > 0);
        self.id = instance::plan_id(parts.map(|part| {
            (
                part.instance.as_str(),
                format!("{what} {}", part.response.preview),
            )
        }));
        if let Some(range) = time_range {
            self.id = instance::with_time_range(&self.id, range);
        }
        instance::check_plan(repair.plan_id.as_deref(), &self.id).map_err(|error| match (self.appended_before(), time_range) {
            (0, _) | (_, None | Some((0, _))) => error,
            (appended, Some((_, before))) => refused(Failure::new(Reason::Stale, format!(
                "an earlier run of this plan has sent {appended} messages, but the rest or the options have changed since; \
                 nothing more was sent. Run `ordo resend --finish`, then a new dry run for the messages before {}",
                iso_time(before)
            ))),
        })
    }

    /// Number of selected messages that it sends.
    pub fn messages(&self) -> u64 {
        self.parts.iter().map(|part| part.response.messages).sum()
    }

    /// Number of messages that earlier runs of it have appended.
    pub fn appended_before(&self) -> u64 {
        self.parts.iter().map(|part| part.appended_before).sum()
    }

    /// Returns true if executing it again under its id sends nothing twice.
    pub const fn can_be_continued(&self) -> bool {
        self.has_level_6
    }

    /// Number of interfaces with work left.
    pub fn interfaces_left(&self) -> usize {
        self.parts
            .iter()
            .filter(|part| !part.response.is_finished)
            .count()
    }
}

impl Part {
    async fn planned(mut self, admin: &Admin, has_level_6: bool) -> Result<Self, CallError> {
        let request = RepairMessagesRequest {
            dry_run: true,
            ..self.request.clone()
        };
        let response = if has_level_6 {
            admin.repair_messages(request).await
        } else {
            before_level_6::plan(admin, request).await
        };
        self.response = response.map_err(|mut error| {
            if let CallError::Refused(refusal) = &mut error {
                refusal.text = format!("{}: {}", self.request.interface, refusal.text);
            }
            error
        })?;
        self.appended_before = self.response.appended;
        Ok(self)
    }
}
