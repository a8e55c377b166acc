//! Resends, reprocesses or edits messages of many interfaces: first a plan that can be shown, then its execution.
//!
//! The leader plans each interface. The plan's id is also the repair's id there, so executing it again only continues it.

mod before_level_6;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::{
    MessageEdit, OutcomeFilter, RepairKind, RepairMessagesRequest, RepairMessagesResponse,
    RepairSelection,
};
use ordo_client::{Admin, CallError, Reason, Uuid};
use ordo_core::REPAIR_HOLD_REASON;
use ordo_wire::status::Failure;

pub use self::report::{Report, Step, reason_text};
use crate::browse::{Filter, Listing, Paging};
use crate::calls::{self, is_futile};
use crate::{instance, iso_time, refused};

/// Most messages that one plan selects.
pub const MESSAGES_MAX: u32 = ordo_core::limits::REPAIR_SEQUENCES_MAX as u32;
/// Interfaces that are planned or repaired at once.
const INTERFACES_AT_ONCE: usize = 64;
/// The time-out from which that of a dry run for warnings is derived.
const WARNED_WITHIN: Duration = Duration::from_secs(1);
/// Calls that the repair of one interface may take.
const CALLS_MAX: usize = 1_000;

/// What an operator asks for, apart from the messages.
#[derive(Clone, Debug, Default)]
pub struct Repair {
    /// What is sent.
    pub kind: RepairKind,
    /// Where to; empty for all destinations.
    pub destinations: Vec<String>,
    /// Also send the later delivered messages of each affected key again.
    pub repeat_later: bool,
    /// The new contents of an edit.
    pub edit: MessageEdit,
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

/// The sequences of one interface.
#[derive(Debug, Default)]
pub struct Selected {
    /// Name of the interface.
    pub interface: String,
    /// The instance in which they were found.
    pub instance: String,
    /// The sequences.
    pub sequences: Vec<u64>,
}

/// What will be sent again.
#[derive(Debug, Default)]
pub struct Plan {
    /// What was asked for.
    pub repair: Repair,
    /// Identifies what the receivers get, and the time range of the selected messages.
    pub id: String,
    /// One for each interface, in order of their names.
    pub parts: Vec<Part>,
    /// What the search could not examine.
    notes: Vec<String>,
    has_level_6: bool,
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

/// The times of the first selected message and just after the last, if a plan's id has them.
pub fn time_range_of(plan_id: &str) -> Option<(u64, u64)> {
    let mut parts = plan_id.split_once('@')?.0.split('-').skip(1);
    let mut next = || u64::from_str_radix(parts.next()?, 16).ok();
    let from = next()?;
    Some((from, from.checked_add(next()?)?))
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
        instance: String::new(),
        sequences,
    };
    let mut plan = Plan {
        repair: Repair {
            kind,
            destinations,
            ..Repair::default()
        },
        has_level_6: true,
        ..Plan::default()
    };
    // The call itself reports a cluster that is down, in its usual time.
    match plan
        .add(
            &admin.clone().timeout(WARNED_WITHIN),
            vec![selected],
            RepairSelection::Named,
        )
        .await
    {
        Ok(()) => plan.outdated(),
        Err(error) if error.refusal().code == tonic::Code::Unimplemented => Vec::new(),
        Err(error) => vec![format!(
            "It was not checked whether the messages are outdated: {error}"
        )],
    }
}

impl Plan {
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
        plan.notes = found.notes;
        plan.add(admin, found.by_interface.into_values().collect(), selection)
            .await?;
        let range = confirmed.or(found.time_range);
        if plan.has_level_6 && confirmed.is_some() && plan.identify(range).is_err() {
            // What an earlier run has repaired may no longer match.
            let planned =
                BTreeSet::from_iter(plan.parts.iter().map(|it| it.request.interface.clone()));
            let others = in_scope(admin, &filter, |it| !planned.contains(&it.name)).await?;
            plan.add(admin, others, selection).await?;
        }
        plan.identify(range)?;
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

    /// Plans the rest of the repairs that have begun on the interface or prefix of a filter.
    pub async fn unfinished(admin: &Admin, scope: &Filter) -> Result<Self, CallError> {
        let held = in_scope(admin, scope, |interface| {
            interface
                .destinations
                .iter()
                .flat_map(|it| &it.operator_holds)
                .any(|it| it.reason == REPAIR_HOLD_REASON)
        });
        let mut plan = Self {
            has_level_6: true,
            ..Self::default()
        };
        plan.add(admin, held.await?, RepairSelection::Unspecified)
            .await?;
        Ok(plan)
    }

    async fn new(admin: &Admin, repair: Repair) -> Result<Self, CallError> {
        Ok(Self {
            repair,
            has_level_6: admin.has_repairs().await?,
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
        let planning = Vec::from_iter(selected.into_iter().map(|it| Part {
            request: RepairMessagesRequest {
                interface: it.interface,
                kind: repair.kind.into(),
                destinations: repair.destinations.clone(),
                sequences: it.sequences,
                selection: selection.into(),
                repeat_later: repair.repeat_later,
                payload: repair.edit.payload.clone(),
                headers: repair.edit.headers.clone(),
                id: repair.plan_id.clone().unwrap_or_default(),
                finish: repair.kind == RepairKind::Unspecified,
                ..RepairMessagesRequest::default()
            },
            instance: it.instance,
            ..Part::default()
        }));
        let has_level_6 = self.has_level_6;
        let planned = stream::iter(planning).map(|part| part.planned(admin, has_level_6));
        let planned: Vec<_> = planned
            .buffer_unordered(INTERFACES_AT_ONCE)
            .try_collect()
            .await?;
        self.parts.extend(
            planned
                .into_iter()
                .filter(|it| it.response.was_known || !it.request.sequences.is_empty()),
        );
        self.parts
            .sort_by(|a, b| a.request.interface.cmp(&b.request.interface));
        let known = BTreeSet::from_iter(
            self.parts
                .iter()
                .flat_map(|it| &it.response.destinations)
                .map(|it| &it.name),
        );
        match repair
            .destinations
            .iter()
            .find(|it| !known.contains(it) && !self.parts.is_empty())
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
        let payload = Uuid::new_v5(&Uuid::nil(), &repair.edit.payload);
        let what = format!(
            "{:?}",
            (
                repair.kind,
                repair.repeat_later,
                payload,
                &repair.edit.headers
            )
        );
        let parts = self
            .parts
            .iter()
            .filter(|it| it.response.was_known || it.response.messages > 0);
        self.id = instance::plan_id(parts.map(|it| {
            (
                it.instance.as_str(),
                format!("{what} {}", it.response.preview),
            )
        }));
        if let Some((from, before)) = time_range {
            self.id = self
                .id
                .replace('@', &format!("-{from:x}-{:x}@", before - from));
        }
        instance::check_plan(repair.plan_id.as_deref(), &self.id).map_err(|error| match (self.appended_before(), time_range) {
            (0, _) | (_, None) => error,
            (appended, Some((_, before))) => refused(Failure::new(Reason::Stale, format!(
                "an earlier run of this plan has sent {appended} messages, but the rest or the options have changed since; \
                 nothing more was sent. Run `ordo resend --finish`, then a new dry run for the messages before {}",
                iso_time(before)
            ))),
        })
    }

    /// Number of selected messages that it sends.
    pub fn messages(&self) -> u64 {
        self.parts.iter().map(|it| it.response.messages).sum()
    }

    /// Number of messages that earlier runs of it have appended.
    pub fn appended_before(&self) -> u64 {
        self.parts.iter().map(|it| it.appended_before).sum()
    }

    /// Returns true if executing it again under its id sends nothing twice.
    pub const fn can_be_continued(&self) -> bool {
        self.has_level_6
    }

    /// Number of interfaces with work left.
    pub fn interfaces_left(&self) -> usize {
        self.parts
            .iter()
            .filter(|it| !it.response.is_finished)
            .count()
    }

    /// Repairs the interfaces, and returns the first error. A refusal does not stop the others. `goes_on` is called after
    /// each interface; once it has returned false, no other one is begun.
    ///
    /// With `as_previewed`, an interface whose messages have changed since the plan is refused.
    pub async fn execute(
        &mut self,
        admin: &Admin,
        as_previewed: bool,
        mut goes_on: impl FnMut() -> bool,
    ) -> Result<(), CallError> {
        let has_level_6 = self.has_level_6;
        let mut parts = Vec::from_iter(self.parts.iter_mut().filter(|it| !it.response.is_finished));
        for part in &mut parts {
            part.request.id.clone_from(&self.id);
            part.request.preview.clone_from(&part.response.preview);
            part.request.only_as_previewed = as_previewed;
            "not attempted".clone_into(&mut part.error);
        }
        let mut results = Vec::new();
        calls::run(
            parts.len(),
            INTERFACES_AT_ONCE,
            |index| parts[index].run(admin, has_level_6),
            |index, (response, result): (_, Result<(), CallError>)| {
                let stops = !goes_on() || result.as_ref().is_err_and(is_futile);
                results.push((index, response, result));
                stops
            },
        )
        .await;
        let mut first = Ok(());
        for (index, response, result) in results {
            let part = &mut *parts[index];
            part.response = response;
            part.is_unknown = result.as_ref().is_err_and(is_futile);
            part.error = result
                .as_ref()
                .err()
                .map(CallError::to_string)
                .unwrap_or_default();
            first = first.and(result);
        }
        first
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

    /// Returns the response with what is known to be appended, also after an error.
    async fn run(
        &self,
        admin: &Admin,
        has_level_6: bool,
    ) -> (RepairMessagesResponse, Result<(), CallError>) {
        let admin = admin
            .clone()
            .for_instance(&self.request.interface, &self.instance);
        let mut response = self.response.clone();
        let result = if has_level_6 {
            self.call_until_finished(&admin, &mut response).await
        } else {
            before_level_6::execute(&admin, &self.request, &mut response).await
        };
        (response, result)
    }

    async fn call_until_finished(
        &self,
        admin: &Admin,
        response: &mut RepairMessagesResponse,
    ) -> Result<(), CallError> {
        for _ in 0..CALLS_MAX {
            let next = admin.repair_messages(self.request.clone()).await?;
            if next.was_known || self.request.finish {
                // Its other counts are only about the rest.
                response.is_finished = next.is_finished;
                response.appended = response.appended.max(next.appended);
                for planned in &mut response.destinations {
                    let done = next.destinations.iter().find(|it| it.name == planned.name);
                    planned.first_sequence = done.map_or(0, |it| it.first_sequence);
                }
            } else {
                *response = next;
            }
            if response.is_finished {
                return Ok(());
            }
        }
        let text = format!(
            "the repair is not finished after {CALLS_MAX} calls, because its messages keep changing"
        );
        Err(refused(Failure::new(Reason::Stale, text)))
    }
}

/// What a filter has matched.
#[derive(Default)]
struct Matches {
    by_interface: BTreeMap<String, Selected>,
    time_range: Option<(u64, u64)>,
    notes: Vec<String>,
}

impl Matches {
    async fn find(admin: &Admin, filter: &Filter, calls_max: usize) -> Result<Self, CallError> {
        // Each list of keys would leave an audit row.
        let reader = if filter.has_contents() {
            admin.clone()
        } else {
            admin.clone().without_contents()
        };
        let mut listing = Listing::new(
            filter,
            &Paging {
                limit: u32::MAX,
                ..Paging::default()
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
                let new = Selected {
                    interface: row.interface.clone(),
                    instance: row.instance,
                    sequences: Vec::new(),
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

async fn interfaces_of(
    admin: &Admin,
    filter: &Filter,
) -> Result<Vec<ordo_client::proto::Interface>, CallError> {
    match filter.interface.as_str() {
        "" => admin.all_interfaces(&filter.prefix).await,
        name => Ok(vec![admin.get_interface(name).await?]),
    }
}

/// Some of the interfaces that a filter covers, without sequences.
async fn in_scope(
    admin: &Admin,
    filter: &Filter,
    is_wanted: impl Fn(&ordo_client::proto::Interface) -> bool,
) -> Result<Vec<Selected>, CallError> {
    Ok(interfaces_of(admin, filter)
        .await?
        .into_iter()
        .filter(is_wanted)
        .map(|it| Selected::of(&it, Vec::new()))
        .collect())
}

impl Selected {
    /// Sequences of an interface that was read.
    pub fn of(interface: &ordo_client::proto::Interface, sequences: Vec<u64>) -> Self {
        Self {
            interface: interface.name.clone(),
            instance: instance::of(interface),
            sequences,
        }
    }
}
