//! Open repairs, which are unfinished, not yet checked, or differ from their preview, and the actions that an operator
//! can take on them.

use std::collections::{BTreeMap, BTreeSet};

use ordo_client::proto::end_repair_request::Decision;
use ordo_client::proto::{self, DifferenceKind, EndRepairRequest, ListRepairsRequest, RepairKind};
use ordo_client::{Admin, CallError};
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

use crate::browse::MessageListFilter;
use crate::calls::{self, is_futile};
use crate::query::require_interfaces;
use crate::resend::{OrderChoice, RepairOptions, RepairPlan, SelectedSequences};
use crate::{instance, word};

/// Maximum number of interfaces that are changed concurrently.
const AT_ONCE: usize = 64;

/// The open repairs of some interfaces.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct OpenRepairs {
    /// The id to pass in order to accept exactly the differences that are counted here.
    pub plan_id: String,
    /// The interfaces that have an open repair, sorted by name.
    pub interfaces: Vec<OpenRepair>,
    /// If no repair is open, the last repair of the past 24 hours. Only `ordo repair show` and the console fill in this
    /// field.
    pub last: Option<LastRepair>,
}

/// A repair that has ended.
#[derive(Debug, Serialize, ToSchema)]
pub struct LastRepair {
    /// Its id.
    pub id: String,
    /// A human-readable description of what the repair has sent, and when.
    pub sentence: String,
    /// A warning if the stages have changed none of the repair's messages; otherwise empty.
    pub warning: String,
}

impl From<proto::LastRepair> for LastRepair {
    fn from(wire: proto::LastRepair) -> Self {
        let warning = match wire.all_unchanged {
            0 => String::new(),
            compared => format!(
                "Every reprocessed copy is identical to the version that it replaces ({compared} compared), so the old \
                 worker may still be running. If so, keep the deliveries held, replace it, and reprocess again."
            ),
        };
        Self {
            sentence: format!(
                "The last repair, at {}, has queued {} on {}, and no difference from its preview is left.",
                crate::time(wire.at_ms),
                counted(wire.messages, "message"),
                counted(wire.interfaces, "interface")
            ),
            id: wire.id,
            warning,
        }
    }
}

/// The state of an unfinished repair on one interface.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct OpenRepair {
    /// Name of the interface.
    pub interface: String,
    /// The interface's id with the cluster's incarnation.
    pub instance: String,
    /// `stored` (not begun on this interface), `appending`, `checking` (the result is yet to be compared with the
    /// preview) or `differs` (the result differs from the preview).
    pub phase: String,
    /// The id of the repair that is stored or appending; otherwise empty.
    pub id: String,
    /// A human-readable description of what the repair was asked to do.
    pub request: String,
    /// Total number of interfaces in the repair.
    pub of_interfaces: u64,
    /// True if the repair cannot be continued, because it was not stored whole or cannot be read.
    pub is_broken: bool,
    /// Number of sequences that the repair has selected on this interface.
    pub selected: u64,
    /// Number of messages that the repair has appended to this interface.
    pub appended: u64,
    /// The destinations that the repair holds.
    pub held: Vec<String>,
    /// Number of differences between the result and the preview.
    pub difference_count: u64,
    /// The first 1,000 differences between the result and the preview.
    pub differences: Vec<Difference>,
    /// A value that changes whenever the differences may have changed.
    pub revision: u64,
}

/// One way in which a destination does not get what a preview announced.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = RepairDifference)]
pub struct Difference {
    /// `failed`, `filtered`, `routed_elsewhere`, `routed_here`, `key_changed`, `withdrawn`, `out_of_order`, `unknown` or
    /// `abandoned`.
    pub kind: String,
    /// Name of the destination.
    pub destination: String,
    /// The sequence under which the message was accepted; 0 if that is unknown.
    pub origin: u64,
    /// The sequence of the message's copy; 0 for an abandoned repair.
    pub sequence: u64,
    /// True if the receiver has, or may have, an earlier version.
    pub has_earlier_version: bool,
    /// A human-readable description of the difference.
    pub sentence: String,
}

/// A repair that has not yet appended all of its copies.
#[derive(Debug, Serialize)]
pub struct Unfinished {
    /// The repair's id.
    pub id: String,
    /// A human-readable description of the repair's request and progress.
    pub sentence: String,
    /// True if the repair can be continued. Otherwise it can only be abandoned, or its original command repeated.
    pub can_continue: bool,
}

impl From<proto::RepairDifference> for Difference {
    fn from(wire: proto::RepairDifference) -> Self {
        let proto::RepairDifference {
            destination,
            origin,
            sequence,
            ..
        } = &wire;
        let copy = format!("The copy #{sequence} of #{origin}");
        let lacks = |kept: &str| {
            if wire.has_earlier_version {
                format!("{destination} keeps {kept}")
            } else if wire.has_history_expired {
                format!(
                    "{destination} does not get it; whether it has an earlier version is no longer known"
                )
            } else {
                format!("{destination} does not get the message")
            }
        };
        let not_meant = lacks("an earlier version that is no longer meant for it");
        let sentence = match wire.kind() {
            DifferenceKind::Failed => format!(
                "{copy} has failed or is parked, so {}. If `ordo held` lists its key, resolve that first.",
                lacks("the earlier version")
            ),
            DifferenceKind::Filtered => format!("{copy} was filtered, so {not_meant}."),
            DifferenceKind::RoutedElsewhere => {
                format!("{copy} was routed elsewhere, so {not_meant}.")
            }
            DifferenceKind::RoutedHere => {
                format!("{copy} goes to {destination} instead of another destination.")
            }
            DifferenceKind::KeyChanged => {
                format!("{copy} reaches {destination} under another key than it had.")
            }
            DifferenceKind::Withdrawn => format!(
                "{copy} was canceled or discarded, or its rejection dismissed, so {}.",
                lacks("the earlier version, and may get older messages after it")
            ),
            DifferenceKind::OutOfOrder => format!(
                "{copy} reaches {destination} after a later message of its key. A \
                 canceled order can come back that way."
            ),
            DifferenceKind::Abandoned => format!(
                "The repair was abandoned after #{origin}. Unless they were \
                 repaired since, {destination} gets later messages as they were, \
                 and before the copies."
            ),
            DifferenceKind::Unknown | DifferenceKind::Unspecified => format!(
                "Records near #{sequence} have expired or are too many, so it is \
                 unknown whether {destination} gets what was announced."
            ),
        };
        Self {
            kind: word(wire.kind().as_str_name(), "DIFFERENCE_KIND_"),
            destination: wire.destination,
            origin: wire.origin,
            sequence: wire.sequence,
            has_earlier_version: wire.has_earlier_version || wire.has_history_expired,
            sentence,
        }
    }
}

impl From<proto::InterfaceRepair> for OpenRepair {
    fn from(wire: proto::InterfaceRepair) -> Self {
        let request = wire.request.as_ref();
        Self {
            phase: word(wire.phase().as_str_name(), "REPAIR_PHASE_"),
            request: request.map(request_text).unwrap_or_default(),
            of_interfaces: request.map_or(0, |request| request.interfaces),
            is_broken: !wire.id.is_empty()
                && request.is_none_or(|request| request.is_stored_in_part),
            interface: wire.interface,
            instance: wire.instance,
            id: wire.id,
            selected: wire.selected,
            appended: wire.appended,
            held: wire.held,
            difference_count: wire.difference_count,
            differences: wire.differences.into_iter().map(Difference::from).collect(),
            revision: wire.revision,
        }
    }
}

fn request_text(request: &proto::RepairMessagesRequest) -> String {
    let mut text = word(request.kind().as_str_name(), "REPAIR_KIND_");
    if !request.destinations.is_empty() {
        text += &format!(" for {}", request.destinations.join(", "));
    }
    if request.repeat_later {
        text += ", repeating later messages";
    }
    text
}

impl OpenRepair {
    fn selection(&self, sequences: Vec<u64>) -> SelectedSequences {
        SelectedSequences {
            interface: self.interface.clone(),
            instance: self.instance.clone(),
            sequences,
            ..SelectedSequences::default()
        }
    }
}

impl OpenRepairs {
    /// Reads the open repairs of the interface or prefix that `scope` selects. Fails if no interface matches.
    pub async fn read(admin: &Admin, scope: &MessageListFilter) -> Result<Self, CallError> {
        let is_single = !scope.interface.is_empty();
        let prefix = if is_single {
            &scope.interface
        } else {
            &scope.prefix
        };
        let mut request = ListRepairsRequest {
            prefix: prefix.clone(),
            ..ListRepairsRequest::default()
        };
        let mut open = Self::default();
        loop {
            let page = admin.list_repairs(request.clone()).await?;
            let meant = page
                .interfaces
                .into_iter()
                .filter(|repair| !is_single || repair.interface == *prefix);
            open.interfaces.extend(meant.map(OpenRepair::from));
            request.after = page.next_after;
            if is_single || request.after.is_empty() {
                break;
            }
        }
        if open.interfaces.is_empty() && is_single {
            admin.get_interface(prefix).await?;
        } else if open.interfaces.is_empty() {
            require_interfaces(admin, prefix).await?;
        }
        open.plan_id = instance::plan_id(open.differing().map(|repair| {
            (
                repair.instance.as_str(),
                instance::step(("accept", repair.revision)),
            )
        }));
        Ok(open)
    }

    /// Fetches the most recently completed repair into `last`, if no repair is open.
    pub async fn add_last(
        &mut self,
        admin: &Admin,
        scope: &MessageListFilter,
    ) -> Result<(), CallError> {
        if self.interfaces.is_empty() {
            let request = ListRepairsRequest {
                prefix: format!("{}{}", scope.interface, scope.prefix),
                with_last: true,
                is_last_of_one: !scope.interface.is_empty(),
                ..ListRepairsRequest::default()
            };
            self.last = admin
                .list_repairs(request)
                .await?
                .last
                .map(LastRepair::from);
        }
        Ok(())
    }

    /// Returns the interfaces on which a repair's result differs from the preview.
    pub fn differing(&self) -> impl Iterator<Item = &OpenRepair> {
        self.interfaces
            .iter()
            .filter(|repair| repair.difference_count > 0)
    }

    /// Returns the total number of differences between repair results and previews, on all interfaces.
    pub fn difference_count(&self) -> u64 {
        self.interfaces
            .iter()
            .map(|repair| repair.difference_count)
            .sum()
    }

    /// Returns the listed differences between repair results and previews, each with its interface.
    pub fn differences(&self) -> impl Iterator<Item = (&OpenRepair, &Difference)> {
        self.interfaces.iter().flat_map(|repair| {
            repair
                .differences
                .iter()
                .map(move |difference| (repair, difference))
        })
    }

    /// Returns the number of interfaces whose repair result has not yet been compared with the preview.
    pub fn unchecked(&self) -> u64 {
        self.interfaces
            .iter()
            .filter(|repair| repair.id.is_empty() && repair.difference_count == 0)
            .count() as u64
    }

    pub(crate) fn unfinished(&self) -> Vec<SelectedSequences> {
        self.interfaces
            .iter()
            .filter(|repair| !repair.id.is_empty())
            .map(|repair| repair.selection(Vec::new()))
            .collect()
    }

    /// Describes each repair that has not yet appended all of its copies.
    pub fn progress(&self) -> Vec<Unfinished> {
        let mut by_id = BTreeMap::<&str, Vec<&OpenRepair>>::new();
        for repair in self
            .interfaces
            .iter()
            .filter(|repair| !repair.id.is_empty())
        {
            by_id.entry(&repair.id).or_default().push(repair);
        }
        by_id.into_iter().map(|(id, parts)| {
            let first = parts[0];
            let all = counted(first.of_interfaces.max(parts.len() as u64), "interface");
            let can_continue = !parts.iter().any(|part| part.is_broken);
            let state = if can_continue {
                let left = parts.iter().map(|part| part.selected.saturating_sub(part.appended)).sum();
                format!("has up to {} left on {} of {all}, such as {}", counted(left, "message"), parts.len(), first.interface)
            } else {
                format!("is not stored whole for its {all}. Repeat its command, or abandon it and begin again")
            };
            Unfinished { id: id.to_owned(), sentence: format!("The repair {id} ({}) {state}.", first.request), can_continue }
        }).collect()
    }

    /// Plans to reprocess the messages whose repair differed from the preview. The copies go to the destinations that
    /// have differences, and to `others`.
    pub async fn plan_reprocessing(
        &self,
        admin: &Admin,
        scope: &MessageListFilter,
        others: Vec<String>,
        plan_id: Option<String>,
    ) -> Result<RepairPlan, CallError> {
        let selected = self
            .differing()
            .map(|repair| {
                let copies = repair
                    .differences
                    .iter()
                    .filter(|difference| difference.origin > 0 && difference.sequence > 0);
                let sequences: BTreeSet<u64> =
                    copies.map(|difference| difference.sequence).collect();
                repair.selection(sequences.into_iter().collect())
            })
            .collect();
        let destinations: BTreeSet<String> = self
            .differences()
            .map(|(_, difference)| difference.destination.clone())
            .chain(others)
            .collect();
        let repair = RepairOptions {
            destinations: destinations.into_iter().collect(),
            order: OrderChoice::REPEAT_LATER,
            plan_id,
            ..RepairKind::Reprocess.into()
        };
        RepairPlan::of_listed(
            admin,
            scope,
            selected,
            proto::RepairSelection::Differing,
            repair,
        )
        .await
    }

    /// Accepts the differences between the repairs' results and previews, unless they have changed since they were
    /// read. Returns the number of interfaces.
    pub async fn accept(&self, admin: &Admin) -> Result<u64, CallError> {
        let decisions = self
            .differing()
            .map(|repair| (repair, Decision::AcceptRevision(repair.revision)))
            .collect();
        decide(admin, decisions).await
    }

    /// Abandons the rest of the repair with this id. Returns the number of interfaces.
    pub async fn abandon(&self, admin: &Admin, id: &str) -> Result<u64, CallError> {
        // Abandon the first interface last, because it may carry the flag that says that the repair is only partly
        // stored.
        let parts = self
            .interfaces
            .iter()
            .rev()
            .filter(|repair| repair.id == id);
        let decisions = parts
            .map(|repair| (repair, Decision::AbandonId(id.to_owned())))
            .collect();
        decide(admin, decisions).await
    }
}

/// The text that tells an operator the consequences of abandoning a repair.
pub const ABANDONED: &str = "Where it had not begun, the messages go out unrepaired once no other hold is left. Where it \
                             had, the destinations stay held until that difference is accepted.";

/// Sends each repair decision to its interface, and returns their number or the first error. A refusal does not stop
/// the other calls.
async fn decide(admin: &Admin, decisions: Vec<(&OpenRepair, Decision)>) -> Result<u64, CallError> {
    let call = |index: usize| {
        let (repair, decision) = &decisions[index];
        let admin = admin
            .clone()
            .for_instance(&repair.interface, &repair.instance);
        let request = EndRepairRequest {
            interface: repair.interface.clone(),
            decision: Some(decision.clone()),
        };
        async move { admin.end_repair(request).await }
    };
    calls::first_error(decisions.len(), AT_ONCE, call, is_futile).await?;
    Ok(decisions.len() as u64)
}
