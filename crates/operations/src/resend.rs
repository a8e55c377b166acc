//! Resends, reprocesses, edits or redrives messages on many interfaces. A plan is made first, which can be previewed,
//! and is then executed.
//!
//! The leader plans each interface separately. The plan's id is also the repair's id on each interface, so execution is
//! idempotent: running the plan again only continues it.

mod execution;
mod order;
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
use ordo_wire::status::Failure;

pub use self::execution::PlanCurrency;
pub use self::order::OrderChoice;
pub use self::report::{Report, Step, reason_text};
use self::selection::{FilterMatches, in_scope, interfaces_of};
use crate::browse::MessageListFilter;
pub use crate::instance::time_range_of;
use crate::repairs::OpenRepairs;
use crate::{dead_letters, instance, iso_time, refused};

/// Maximum number of messages that one plan can select.
pub const MESSAGES_MAX: u32 = ordo_core::limits::REPAIR_SEQUENCES_MAX as u32;
/// Maximum number of interfaces that are planned or repaired concurrently.
const INTERFACES_AT_ONCE: usize = 64;
/// The base timeout for a dry run that only produces warnings. The client library multiplies it by 6 for repair calls.
const WARNING_DRY_RUN_TIMEOUT: Duration = Duration::from_secs(1);

/// The options of a repair as requested by an operator, excluding the selection of messages.
#[derive(Clone, Debug, Default)]
pub struct RepairOptions {
    /// The kind of repair, such as a resend, reprocessing, edit or redrive.
    pub kind: RepairKind,
    /// The destinations to send to; empty for all.
    pub destinations: Vec<String>,
    /// What to do if later messages of the same keys were delivered.
    pub order: OrderChoice,
    /// True if final rejections are left out although their sequences are named, as for a range.
    pub without_final_rejections: bool,
    /// The replacement contents or, for a redrive, the instruction to start from the original. `None` leaves the
    /// contents unchanged.
    pub edit: Option<MessageEdit>,
    /// The message key to use with the new contents; empty keeps the old key.
    pub key: Vec<u8>,
    /// The id of the plan being confirmed or continued. Planning fails if the new plan has a different id.
    pub plan_id: Option<String>,
}

impl From<RepairKind> for RepairOptions {
    fn from(kind: RepairKind) -> Self {
        Self {
            kind,
            ..Self::default()
        }
    }
}

impl RepairOptions {
    /// Returns the replacement contents that the operator supplied, or `None` if there are none or the original is
    /// used.
    fn contents(&self) -> Option<&MessageEdit> {
        self.edit.as_ref().filter(|edit| !edit.from_original)
    }

    fn redrives_original(&self) -> bool {
        self.kind == RepairKind::Redrive
            && self.edit.as_ref().is_some_and(|edit| edit.from_original)
    }

    fn request(
        &self,
        selected: SelectedSequences,
        selection: RepairSelection,
    ) -> RepairMessagesRequest {
        let contents = self.contents().cloned().unwrap_or_default();
        let mut request = RepairMessagesRequest {
            interface: selected.interface,
            kind: self.kind.into(),
            destinations: self.destinations.clone(),
            selection: selection.into(),
            repeat_later: self.order.repeat_later,
            out_of_order: self.order.out_of_order,
            without_final_rejections: self.without_final_rejections,
            payload: contents.payload,
            headers: contents.headers,
            key: self.key.clone().into(),
            has_contents: self.kind != RepairKind::Edit && self.contents().is_some(),
            from_original: self.redrives_original(),
            id: self.plan_id.clone().unwrap_or_default(),
            finish: self.kind == RepairKind::Unspecified,
            ..RepairMessagesRequest::default()
        };
        for (sequence, place) in selected.sequences.iter().zip(&selected.places) {
            request.select_dead_letter(*sequence, place);
        }
        request.sequences = selected.sequences;
        request
    }
}

/// The sequences of one interface that are selected for a repair.
#[derive(Debug, Default)]
pub struct SelectedSequences {
    /// Name of the interface.
    pub interface: String,
    /// The interface's instance (`ID@INCARNATION`) at the time the sequences were selected.
    pub instance: String,
    /// The selected sequences.
    pub sequences: Vec<u64>,
    /// For dead letters, the destination of each entry in `sequences`, or an empty string for a failure in a stage.
    /// Empty for other messages.
    pub places: Vec<String>,
    /// The stages that the dead letters have left to pass, as far as they are known.
    pub stages_left: BTreeSet<String>,
}

/// The plan of a repair: which messages will be sent again, on each interface.
#[derive(Clone, Debug, Default)]
pub struct RepairPlan {
    /// The options that the operator requested.
    pub repair: RepairOptions,
    /// The plan's id, which identifies what the receivers will get and the time range of the selected messages.
    pub id: String,
    /// One part per interface, ordered by interface name.
    pub parts: Vec<RepairPlanPart>,
    /// Human-readable notes on messages that the search could not examine.
    notes: Vec<String>,
    /// Warnings that need no confirmation: stages that no worker serves, and dead letters that cannot be selected.
    remarks: Vec<String>,
}

/// One interface's part of a repair plan, and its progress.
#[derive(Clone, Debug, Default)]
pub struct RepairPlanPart {
    /// The request that executes this interface's part of the repair plan.
    pub request: RepairMessagesRequest,
    /// The leader's plan for this interface, including how many copies have been appended.
    pub response: RepairMessagesResponse,
    instance: String,
    /// Number of messages that earlier runs of the same plan have appended.
    appended_before: u64,
    /// The error that kept this interface's part of the repair plan from finishing; empty if there is none.
    error: String,
    /// True if a call's outcome is unknown, so that more copies may have been appended than `response` says.
    is_unknown: bool,
}

/// Returns sentences about those of `sequences` that a repair leaves out, or sends although they are outdated. It serves
/// callers of `ResendMessages` and `ReprocessMessages`, whose responses do not say that.
pub async fn findings_about(
    admin: &Admin,
    interface: &str,
    sequences: Vec<u64>,
    repair: RepairOptions,
) -> Vec<String> {
    let selected = SelectedSequences {
        interface: interface.to_owned(),
        sequences,
        ..SelectedSequences::default()
    };
    let plan = RepairPlan::for_warnings(admin, vec![selected], repair);
    plan.await.findings()
}

/// Returns the sequence of the newest version of a message at `destinations`, or at any destination if that is empty.
/// Returns `None` if this is unknown because a record has expired.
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
        out_of_order: true,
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

/// Returns the destination for which `sequence` was most recently edited individually, among `destinations` (or all, if
/// empty). Returns an empty string if there is none. Reading the sequence for that destination yields the edited
/// contents, or fails if they are not retained.
pub async fn last_edited_for(
    admin: &Admin,
    interface: &str,
    sequence: u64,
    destinations: &[String],
) -> Result<String, CallError> {
    let admin = admin.clone().without_contents();
    let selector = MessageSelector::Sequence(sequence);
    let mut events = match admin.get_message(interface, selector).await {
        // A dead letter can outlive its record and may still be readable, so a missing record is not an error.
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
    // Keep only existing destinations: an edit event's `place` may also name a stage or a removed destination.
    let existing = admin.get_interface(interface).await?.destinations;
    let mut places = events.into_iter().map(|event| event.place);
    let last = places.rfind(|place| existing.iter().any(|state| state.name == *place));
    Ok(last.unwrap_or_default())
}

impl RepairPlan {
    /// Plans a repair only to obtain warnings. A planning failure becomes one of them.
    pub async fn for_warnings(
        admin: &Admin,
        selected: Vec<SelectedSequences>,
        repair: RepairOptions,
    ) -> Self {
        let order = OrderChoice::OUT_OF_ORDER;
        let mut plan = Self::new(RepairOptions { order, ..repair });
        // Use a short timeout. If the cluster is down, the caller's real request will report that after the usual
        // timeout.
        let admin = admin.clone().timeout(WARNING_DRY_RUN_TIMEOUT);
        if let Err(error) = plan.add(&admin, selected, RepairSelection::Named).await {
            plan.notes.push(format!(
                "It was not checked whether the messages are outdated: {error}"
            ));
        }
        plan
    }

    /// Plans a repair of sequences that come from a list which the repair itself shortens, such as the messages for
    /// which an earlier repair differs from its preview. `scope` is the interface or prefix that was listed.
    pub async fn of_listed(
        admin: &Admin,
        scope: &MessageListFilter,
        selected: Vec<SelectedSequences>,
        selection: RepairSelection,
        repair: RepairOptions,
    ) -> Result<Self, CallError> {
        let mut plan = Self::new(repair);
        plan.add(admin, selected, selection).await?;
        plan.identify_in(admin, scope, None).await?;
        Ok(plan)
    }

    /// Plans the redrive of the selected dead letters, or of the first `limit`. When a plan is being confirmed, dead
    /// letters that failed after its dry run are excluded.
    pub async fn of_dead_letters(
        admin: &Admin,
        selection: dead_letters::DeadLetterCriteria,
        limit: Option<u32>,
        repair: RepairOptions,
    ) -> Result<Self, CallError> {
        let confirmed = repair.plan_id.as_deref().and_then(time_range_of);
        let selection = selection.until_preview(repair.plan_id.as_deref());
        let mut found = selection::dead_letters(admin, &selection, limit).await?;
        let selected = std::mem::take(&mut found.selected);
        let scope = MessageListFilter {
            interface: selection.interface,
            prefix: selection.prefix,
            ..MessageListFilter::default()
        };
        let mut plan = Self::new(repair);
        plan.add(admin, selected, RepairSelection::Unspecified)
            .await?;
        let remarks = found.remarks(plan.total(|counts| counts.moved));
        plan.remarks.extend(remarks);
        plan.identify_in(
            admin,
            &scope,
            confirmed.or(found.last_ms.map(|last_ms| (0, last_ms + 1))),
        )
        .await?;
        Ok(plan)
    }

    /// Computes the plan's id and checks it against the confirmed id. On a mismatch, the other interfaces in `scope`
    /// are queried too before a second check, because messages that an earlier run repaired may no longer be selected.
    async fn identify_in(
        &mut self,
        admin: &Admin,
        scope: &MessageListFilter,
        time_range: Option<(u64, u64)>,
    ) -> Result<(), CallError> {
        if self.identify(time_range).is_err() {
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

    /// Plans a repair of all messages that match `filter`, and fails if there are more than [`MESSAGES_MAX`]. If the
    /// repair has a single destination, the filter's outcome refers to that destination.
    pub async fn matching(
        admin: &Admin,
        mut filter: MessageListFilter,
        repair: RepairOptions,
        calls_max: usize,
    ) -> Result<Self, CallError> {
        // Do not restrict a plain reprocessing to messages that were routed to the destination, because a faulty stage
        // may have routed them elsewhere.
        if let [only] = &repair.destinations[..]
            && filter.destination.is_empty()
            && (repair.kind == RepairKind::Resend || filter.outcome != OutcomeFilter::Unspecified)
        {
            filter.destination.clone_from(only);
        }
        let missed = match repair.plan_id {
            None => selection::missed_messages_warning(admin, &filter, repair.kind).await?,
            Some(_) => None,
        };
        // Restrict the search to the confirmed plan's time range, which excludes both new messages and the repair's own
        // copies.
        let confirmed = repair.plan_id.as_deref().and_then(time_range_of);
        if let Some((from, before)) =
            confirmed.filter(|(_, before)| filter.accepted_from_ms < *before)
        {
            filter.accepted_from_ms = filter.accepted_from_ms.max(from);
            if !(from + 1..before).contains(&filter.accepted_before_ms) {
                filter.accepted_before_ms = before;
            }
        }
        let found = FilterMatches::find(admin, &filter, calls_max).await?;
        let selection = match filter.outcome {
            OutcomeFilter::Unspecified | OutcomeFilter::Delivered => RepairSelection::Unspecified,
            OutcomeFilter::Rejected => RepairSelection::Rejected,
            OutcomeFilter::Unacknowledged => RepairSelection::Unacknowledged,
            _ => RepairSelection::NotAccepted,
        };
        let mut plan = Self::new(repair);
        plan.notes = found.notes.into_iter().chain(missed).collect();
        plan.add(admin, found.by_interface.into_values().collect(), selection)
            .await?;
        plan.identify_in(admin, &filter, confirmed.or(found.time_range))
            .await?;
        Ok(plan)
    }

    /// Plans a repair of sequences that an operator named explicitly.
    pub async fn named(
        admin: &Admin,
        selected: Vec<SelectedSequences>,
        repair: RepairOptions,
    ) -> Result<Self, CallError> {
        Self::of(admin, selected, RepairSelection::Named, repair).await
    }

    /// Plans a repair of the given sequences. `selection` tells the leader how they were chosen, which determines
    /// whether outdated ones, such as canceled or replaced messages, are left out.
    pub async fn of(
        admin: &Admin,
        selected: Vec<SelectedSequences>,
        selection: RepairSelection,
        repair: RepairOptions,
    ) -> Result<Self, CallError> {
        let mut plan = Self::new(repair);
        plan.add(admin, selected, selection).await?;
        plan.identify(None)?;
        Ok(plan)
    }

    /// Plans a resend of the messages that one destination's receivers have lost, on the interface or prefix that
    /// `scope` selects.
    pub async fn missing(
        admin: &Admin,
        scope: &MessageListFilter,
        repair: RepairOptions,
    ) -> Result<Self, CallError> {
        let mut selected = Vec::new();
        for interface in interfaces_of(admin, scope).await? {
            let state = interface
                .destinations
                .iter()
                .find(|state| repair.destinations.contains(&state.name));
            if let Some(behind) = state.and_then(|state| state.behind) {
                // Send at most one sequence more than the limit, so that the leader refuses the request and states the
                // limit.
                let sequences = (behind.from_sequence..=behind.through_sequence)
                    .take(MESSAGES_MAX as usize + 1);
                selected.push(SelectedSequences::of(&interface, sequences.collect()));
            } else if repair.plan_id.is_some() {
                // Include the interface anyway, because an earlier run of this plan may already have repaired it.
                selected.push(SelectedSequences::of(&interface, Vec::new()));
            }
        }
        Self::of(admin, selected, RepairSelection::Missing, repair).await
    }

    /// Plans the completion of the stored or started repairs on the interface or prefix that `scope` selects.
    pub async fn unfinished(admin: &Admin, scope: &MessageListFilter) -> Result<Self, CallError> {
        let selected = OpenRepairs::read(admin, scope).await?.unfinished();
        let mut plan = Self::default();
        plan.add(admin, selected, RepairSelection::Unspecified)
            .await?;
        Ok(plan)
    }

    fn new(repair: RepairOptions) -> Self {
        Self {
            repair,
            ..Self::default()
        }
    }

    async fn add(
        &mut self,
        admin: &Admin,
        selected: Vec<SelectedSequences>,
        selection: RepairSelection,
    ) -> Result<(), CallError> {
        let repair = &self.repair;
        let unserved = selection::unserved_stages(admin, &selected, repair.redrives_original());
        self.remarks.extend(unserved.await?);
        let planning: Vec<RepairPlanPart> = selected
            .into_iter()
            .map(|selected| RepairPlanPart {
                instance: selected.instance.clone(),
                request: repair.request(selected, selection),
                ..RepairPlanPart::default()
            })
            .collect();
        let planned = stream::iter(planning).map(|part| part.planned(admin));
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
                let known: Vec<_> = known.into_iter().take(sentences::NAMED_MAX).collect();
                let text = format!(
                    "no interface of the selected messages has the destination {name:?}; there are, for example, {known:?}"
                );
                Err(refused(Failure::field("destination", text)))
            }
        }
    }

    /// Computes and sets the plan's id. Fails if the operator confirmed a different id.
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
            repair.order.repeat_later,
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

    /// Returns the number of selected messages that the plan sends.
    pub fn messages(&self) -> u64 {
        self.parts.iter().map(|part| part.response.messages).sum()
    }

    /// Returns the number of messages that earlier runs of this plan have appended.
    pub fn appended_before(&self) -> u64 {
        self.parts.iter().map(|part| part.appended_before).sum()
    }

    /// Returns the number of interfaces on which the repair is not finished.
    pub fn interfaces_left(&self) -> usize {
        self.parts
            .iter()
            .filter(|part| !part.response.is_finished)
            .count()
    }
}

impl RepairPlanPart {
    async fn planned(mut self, admin: &Admin) -> Result<Self, CallError> {
        let request = RepairMessagesRequest {
            dry_run: true,
            ..self.request.clone()
        };
        let response = admin.repair_messages(request).await;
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
