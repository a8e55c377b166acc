//! Bulk controls of interfaces: placing and ending operator holds, switching back and over, and setting first
//! sequences. A plan first records the state that was read, and is then executed.

mod batches;
mod newcomers;

use std::collections::BTreeMap;

use ordo_client::proto::{self, ProblemKind};
use ordo_client::{Admin, CallError, Reason};
use ordo_format::Row;
use ordo_wire::limits::HOLD_REASON_BYTES_MAX;
use ordo_wire::status::Failure;
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

use crate::calls::{self, refused};
use crate::destination::OperatorHold;
use crate::names::InterfaceNameSet;
use crate::resume::{CALLS_MAX, FAILURES_MAX, PlanError, fetch_interfaces};
use crate::{changes, instance, query};

const HELD_OTHERWISE: &str = "held for another reason";

/// The action to apply to each selected interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    /// Place an operator hold on the interface's destinations.
    Hold {
        /// The reason to display with the hold; may be empty.
        reason: String,
    },
    /// End the interface's operator holds. Other kinds of hold, and pauses, are unaffected.
    EndHold {
        /// End only the holds with exactly this reason; `None` ends all.
        reason: Option<String>,
    },
    /// Mark the interface as switched back, so that new messages belong to another system.
    SwitchBack,
    /// Clear the switched-back mark. This also places a hold on the interface's destinations.
    SwitchOver,
    /// Set the interface's first sequence to [`PlannedControl::first_sequence`].
    SetFirstSequence,
}

/// Selects the interfaces and destinations for a control. Every nonempty field must match.
#[derive(Clone, Debug, Default)]
pub struct ControlSelection {
    /// The name of a single interface. Overrides `prefix` and `problem_id`.
    pub interface: Option<String>,
    /// Only interfaces whose names start with this prefix.
    pub prefix: String,
    /// An explicit list of interface names, used instead of `prefix` and `problem_id`.
    pub names: Option<InterfaceNameSet>,
    /// Only the interfaces affected by the problem with this id. If the problem concerns a destination, only that
    /// destination is selected.
    pub problem_id: String,
    /// Only the destination with this name; empty for all. Switching back or over always applies to whole interfaces.
    pub destination: String,
}

/// The interfaces that would change.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct ControlPlan {
    /// The id of the plan. A request with this `plan_id` is refused if it would do anything else.
    pub plan_id: String,
    /// The interfaces, by name.
    pub interfaces: Vec<PlannedControl>,
    /// Number of selected interfaces that are in the requested state already.
    pub unchanged: u64,
    /// Number of selected interfaces that keep a hold with another reason than the given one.
    pub held_otherwise: u64,
    /// What is done with them.
    #[serde(skip)]
    pub control: Control,
    /// The one destination that is meant; empty for all.
    #[serde(skip)]
    pub destination: String,
    /// Names of all selected interfaces, also of those that need no change.
    #[serde(skip)]
    pub selected: InterfaceNameSet,
    /// Those of them that have undelivered messages.
    #[serde(skip)]
    pub busy: InterfaceNameSet,
}

/// An interface in a plan, with its state when the plan was made.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct PlannedControl {
    /// Name of the interface.
    pub interface: String,
    /// The interface's id with the cluster's incarnation. A request with this `instance` is refused once the interface
    /// has been deleted and created again, or restored.
    pub instance: String,
    /// The destinations whose operator hold begins or ends.
    pub destinations: Vec<PlannedDestination>,
    /// The first sequence that it gets; absent for other changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_sequence: Option<u64>,
    /// Why it cannot be changed; otherwise empty.
    pub refusal: String,
    /// True if it has undelivered messages, and is therefore changed before the quiet ones.
    #[serde(skip)]
    pub has_messages: bool,
}

/// A destination whose operator hold begins or ends.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct PlannedDestination {
    /// Name of the destination.
    pub name: String,
    /// Its turn. A hold ends only while the destination is still at this turn.
    pub turn: u32,
    /// The first of `reasons`.
    pub reason: String,
    /// The reasons of the holds that end.
    pub reasons: Vec<String>,
    /// True if it has holds that do not end.
    #[serde(skip)]
    has_others: bool,
}

/// The result of changing the planned interfaces. `selected` is the sum of `changed`, `failed` and `unfinished`.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct ControlOutcome {
    /// Number of interfaces in the plan.
    pub selected: u64,
    /// Number of planned interfaces that are now in the requested state.
    pub changed: u64,
    /// Number of planned interfaces whose change was refused or got no answer.
    pub failed: u64,
    /// Number of planned interfaces whose change was not attempted, because the cluster stopped answering.
    pub unfinished: u64,
    /// Number of interfaces that were not in the plan, because they were in the requested state already.
    pub unchanged: u64,
    /// Number of selected interfaces that keep a hold with another reason than the given one.
    pub held_otherwise: u64,
    /// The number of holds that have ended, by reason.
    pub ended: BTreeMap<String, u64>,
    /// The first 100 failures.
    pub failures: Vec<ControlFailure>,
    /// The error that stopped the work, or else that of the first failure.
    #[serde(skip)]
    pub error: Option<CallError>,
    #[serde(skip)]
    done: &'static str,
}

/// An interface that could not be changed.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct ControlFailure {
    /// Name of the interface.
    pub interface: String,
    /// The error.
    pub error: String,
}

impl Control {
    /// Returns the verb phrase for this control as `[infinitive, past tense]`, to be followed by a count of interfaces.
    pub const fn verbs(&self) -> [&'static str; 2] {
        match self {
            Self::Hold { .. } => ["hold delivery on", "held delivery on"],
            Self::EndHold { .. } => ["end the operator holds on", "ended the operator holds on"],
            Self::SwitchBack => ["switch back", "switched back"],
            Self::SwitchOver => ["switch over", "switched over"],
            Self::SetFirstSequence => ["set the first sequence of", "set the first sequence of"],
        }
    }

    /// Checks up front for errors that the cluster would return for every interface, so that a dry run reports them
    /// too.
    pub(crate) fn check(&self) -> Result<(), CallError> {
        if let Self::Hold { reason } = self
            && reason.len() > HOLD_REASON_BYTES_MAX
        {
            let bytes = reason.len();
            let text =
                format!("reason has {bytes} bytes; allowed: at most {HOLD_REASON_BYTES_MAX}");
            return Err(refused(Failure::field("reason", text)));
        }
        Ok(())
    }
}

/// Reads the selected interfaces and plans the control for those that need it. Changes nothing.
pub async fn plan(
    admin: &Admin,
    mut control: Control,
    selection: &ControlSelection,
) -> Result<ControlPlan, PlanError> {
    let prefix = &selection.prefix;
    let id = &selection.problem_id;
    let mut destination = selection.destination.clone();
    let interfaces = if let Some(name) = &selection.interface {
        vec![admin.get_interface(name).await?]
    } else if id.is_empty() {
        fetch_interfaces(admin, prefix, selection.names.as_ref()).await?
    } else {
        let found = query::of_problem(admin, id, prefix).await?;
        let (problem, interfaces) =
            found.ok_or_else(|| PlanError::NotFound(query::no_such_problem(id)))?;
        if let Control::EndHold { reason } = &mut control {
            if problem.kind() != ProblemKind::OperatorHold {
                return Err(PlanError::WrongKind(format!(
                    "problem {id} is not about operator holds; see `ordo status` for its commands"
                )));
            }
            if *reason.get_or_insert_with(|| problem.reason.clone()) != problem.reason {
                return Err(PlanError::NotFound(format!(
                    "the holds of problem {id} have the reason {:?}; give that reason, or none",
                    problem.reason
                )));
            }
        }
        if !problem.destination.is_empty() {
            crate::resume::check_destination(&problem, &destination)?;
            destination = problem.destination;
        }
        interfaces
    };
    control.check()?;
    let mut plan = ControlPlan::of(control, &interfaces, destination)?;
    plan.selected = InterfaceNameSet(
        interfaces
            .into_iter()
            .map(|interface| interface.name)
            .collect(),
    );
    Ok(plan)
}

impl ControlPlan {
    fn of(
        control: Control,
        interfaces: &[proto::Interface],
        destination: String,
    ) -> Result<Self, PlanError> {
        let is_meant =
            |state: &&proto::DestinationState| destination.is_empty() || state.name == destination;
        let mut planned = Vec::new();
        let mut unchanged = 0;
        let mut held_otherwise = 0;
        for interface in interfaces {
            let mut meant = interface.destinations.iter().filter(is_meant).peekable();
            if meant.peek().is_none() {
                continue;
            }
            let mut destinations = Vec::new();
            let mut is_held_otherwise = false;
            for state in meant {
                let (changes, at) = PlannedDestination::of(state, &control);
                is_held_otherwise |= at.has_others;
                destinations.extend(changes.then_some(at));
            }
            if is_held_otherwise {
                held_otherwise += 1;
            }
            let (is_needed, refusal) = match control {
                Control::Hold { .. } | Control::EndHold { .. } | Control::SetFirstSequence => {
                    (!destinations.is_empty(), None)
                }
                Control::SwitchBack => (!interface.forwarding, switch_back_refusal(interface)),
                Control::SwitchOver => (interface.forwarding, None),
            };
            if is_needed {
                planned.push(PlannedControl {
                    interface: interface.name.clone(),
                    instance: instance::of(interface),
                    destinations,
                    first_sequence: None,
                    has_messages: changes::undelivered(interface) > 0,
                    refusal: refusal.unwrap_or_default(),
                });
            } else {
                unchanged += 1;
            }
        }
        if !interfaces.is_empty() && planned.is_empty() && unchanged == 0 {
            return Err(PlanError::NotFound(format!(
                "no selected interface has a destination {destination:?}"
            )));
        }
        // Include the turn in the plan id only when ending holds. Without a hold, each automatic retry raises the turn,
        // which would invalidate the plan.
        let plan_id = instance::plan_id(planned.iter().map(|interface| {
            let places = interface.destinations.iter();
            let places = places.map(|at| {
                (
                    &at.name,
                    matches!(control, Control::EndHold { .. }).then_some(at.turn),
                )
            });
            let what = match &control {
                Control::Hold { reason } => ("hold", Some(reason)),
                Control::EndHold { reason } => ("end hold", reason.as_ref()),
                Control::SwitchBack => ("switch back", None),
                Control::SwitchOver => ("switch over", None),
                Control::SetFirstSequence => ("first", None),
            };
            let step = (
                what,
                places.collect::<Vec<_>>(),
                interface.refusal.is_empty(),
            );
            (interface.instance.as_str(), instance::step(step))
        }));
        Ok(Self {
            plan_id,
            selected: InterfaceNameSet::default(),
            busy: InterfaceNameSet(
                interfaces
                    .iter()
                    .filter(|interface| changes::undelivered(interface) > 0)
                    .map(|interface| interface.name.clone())
                    .collect(),
            ),
            interfaces: planned,
            unchanged,
            held_otherwise,
            control,
            destination,
        })
    }

    /// Returns the number of planned interfaces that cannot be changed.
    pub fn refused(&self) -> u64 {
        let all = self.interfaces.iter();
        all.filter(|interface| !interface.refusal.is_empty())
            .count() as u64
    }

    /// Describes what the plan would do, in a human-readable sentence.
    pub fn sentence(&self) -> String {
        let [verb, _] = self.control.verbs();
        let refused = self.refused();
        let count = counted(self.interfaces.len() as u64 - refused, "interface");
        let others = calls::other_outcomes(&[
            (refused, "refused"),
            (self.unchanged, "unchanged"),
            (self.held_otherwise, HELD_OTHERWISE),
        ]);
        format!("would {verb} {count}{others}")
    }

    /// Applies the control to each planned interface, provided that it is still the instance that was read. Continues
    /// after a refusal, but stops if the cluster does not respond.
    pub async fn run(&self, admin: &Admin) -> ControlOutcome {
        let [_, done] = self.control.verbs();
        let mut outcome = ControlOutcome {
            unchanged: self.unchanged,
            held_otherwise: self.held_otherwise,
            done,
            ..ControlOutcome::default()
        };
        self.run_into(admin, &mut outcome).await;
        outcome
    }

    async fn run_into(&self, admin: &Admin, outcome: &mut ControlOutcome) {
        outcome.selected += self.interfaces.len() as u64;
        let mut ordered: Vec<_> = self.interfaces.iter().collect();
        ordered.sort_by_key(|planned| !planned.has_messages);
        if self.should_batch() {
            self.run_batches(admin, &ordered, outcome).await;
        } else {
            let change = |place: usize| self.change(admin, ordered[place]);
            let record = |place: usize, result| outcome.record(ordered[place], result);
            calls::run(ordered.len(), CALLS_MAX, change, record).await;
        }
        outcome.unfinished = outcome.selected - outcome.changed - outcome.failed;
    }

    async fn change(&self, admin: &Admin, planned: &PlannedControl) -> Result<(), CallError> {
        if !planned.refusal.is_empty() {
            return Err(refused(Failure::new(
                Reason::NotDrained,
                planned.refusal.clone(),
            )));
        }
        let name = &planned.interface;
        let admin = admin.clone().for_instance(name, &planned.instance);
        match &self.control {
            Control::Hold { reason } => {
                admin.hold_delivery(name, &self.destination, reason).await?;
            }
            Control::EndHold { .. } => {
                for at in &planned.destinations {
                    // Passing the turn ensures that the destination still has exactly the holds that were read.
                    let turn = Some(at.turn);
                    if at.has_others {
                        admin
                            .end_delivery_hold_for(name, &at.name, turn, &at.reason)
                            .await?;
                    } else {
                        admin.end_delivery_hold(name, &at.name, turn).await?;
                    }
                }
            }
            Control::SetFirstSequence => {
                admin
                    .set_first_sequence(name, planned.first_sequence.unwrap_or(0))
                    .await?;
            }
            Control::SwitchBack | Control::SwitchOver => {
                admin
                    .set_forwarding(name, self.control == Control::SwitchBack)
                    .await?;
            }
        }
        Ok(())
    }
}

/// Returns the reason why the interface cannot be switched back, as far as its fetched state shows; `None` if it can.
fn switch_back_refusal(interface: &proto::Interface) -> Option<String> {
    if !interface
        .config
        .as_ref()
        .is_some_and(|config| config.draining)
    {
        return Some("it is not draining; run `ordo interface drain` first".to_owned());
    }
    match (changes::undelivered(interface), interface.dead_letters) {
        (0, 0) => None,
        (0, count) => Some(format!(
            "it has {} to redrive or discard",
            counted(count, "dead letter")
        )),
        (count, _) => Some(format!("it has {}", counted(count, "undelivered message"))),
    }
}

impl PlannedDestination {
    /// Plans the control for one destination. The boolean is true if the control would change the destination.
    fn of(state: &proto::DestinationState, control: &Control) -> (bool, Self) {
        let all: Vec<_> = OperatorHold::all(state)
            .into_iter()
            .filter(|hold| !hold.is_of_repair)
            .map(|hold| hold.reason)
            .collect();
        let mut planned = Self {
            name: state.name.clone(),
            turn: state.turn,
            ..Self::default()
        };
        let changes = match control {
            Control::Hold { reason } => {
                planned.has_others = all.iter().any(|held_for| held_for != reason);
                !all.contains(reason)
            }
            Control::EndHold { reason } => {
                let is_meant =
                    |held_for: &&String| reason.as_ref().is_none_or(|reason| reason == *held_for);
                planned.reasons = all.iter().filter(is_meant).cloned().collect();
                planned.reason = planned.reasons.first().cloned().unwrap_or_default();
                planned.has_others = planned.reasons.len() < all.len();
                !planned.reasons.is_empty()
            }
            Control::SwitchOver => true,
            Control::SwitchBack | Control::SetFirstSequence => false,
        };
        (changes, planned)
    }
}

impl ControlOutcome {
    /// Records the result for one interface. Returns true if further calls would fail too.
    fn record(&mut self, planned: &PlannedControl, result: Result<(), CallError>) -> bool {
        let Err(error) = result else {
            self.changed += 1;
            for reason in planned.destinations.iter().flat_map(|at| &at.reasons) {
                *self.ended.entry(reason.clone()).or_default() += 1;
            }
            return false;
        };
        self.failed += 1;
        if self.failures.len() < FAILURES_MAX {
            self.failures.push(ControlFailure {
                interface: planned.interface.clone(),
                error: error.to_string(),
            });
        }
        let is_futile = calls::is_futile(&error);
        if is_futile || self.error.is_none() {
            self.error = Some(error);
        }
        is_futile
    }

    /// Summarizes the outcome in a human-readable sentence.
    pub fn sentence(&self) -> String {
        let others = calls::other_outcomes(&[
            (self.failed, "failed"),
            (self.unfinished, "not attempted"),
            (self.unchanged, "unchanged"),
            (self.held_otherwise, HELD_OTHERWISE),
        ]);
        match self.selected {
            0 => format!("nothing to change{others}"),
            selected => {
                let selected = counted(selected, "interface");
                format!("{} {} of {selected}{others}", self.done, self.changed)
            }
        }
    }

    /// Returns one line per reason, with the number of holds that were ended.
    pub fn ended_lines(&self) -> impl Iterator<Item = String> {
        let line = |(reason, count): (&String, &u64)| {
            format!("ended {} {}", counted(*count, "hold"), with_reason(reason))
        };
        self.ended.iter().map(line)
    }
}

/// Formats a hold's reason as the end of a sentence: `with the reason "..."` or `without a reason`.
pub fn with_reason(reason: &str) -> String {
    match reason {
        "" => "without a reason".to_owned(),
        reason => format!("with the reason {reason:?}"),
    }
}

impl Row for PlannedControl {
    const HEADINGS: &'static [&'static str] = &["interface", "operator holds", "refused because"];

    fn cells(&self) -> Vec<String> {
        let holds = self.destinations.iter().map(|destination| {
            match destination.reasons.join("; ").as_str() {
                "" => destination.name.clone(),
                reasons => format!("{} ({reasons})", destination.name),
            }
        });
        vec![
            self.interface.clone(),
            holds.collect::<Vec<_>>().join(", "),
            self.refusal.clone(),
        ]
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// An interface whose destinations have holds with these reasons, or none.
    fn interface(name: &str, holds: &[(&str, Option<&str>)]) -> proto::Interface {
        let state = |(name, reason): &(&str, Option<&str>)| proto::DestinationState {
            name: (*name).to_owned(),
            operator_holds: reason
                .iter()
                .map(|&reason| proto::OperatorHold {
                    is_of_repair: false,
                    since_ms: 1,
                    reason: reason.to_owned(),
                })
                .collect(),
            ..Default::default()
        };
        proto::Interface {
            name: name.to_owned(),
            destinations: holds.iter().map(state).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn a_plan_has_only_the_destinations_that_change() {
        let all = [
            interface("a", &[("lab", Some("batch 1")), ("pacs", None)]),
            interface("b", &[("lab", Some("batch 2"))]),
        ];
        let planned = |control, destination: &str| {
            let plan = ControlPlan::of(control, &all, destination.to_owned()).ok()?;
            let rows = plan.interfaces.iter().map(|it| it.cells()[..2].join(" "));
            Some((
                rows.collect::<Vec<_>>().join("; "),
                plan.unchanged,
                plan.held_otherwise,
            ))
        };
        let hold = || Control::Hold {
            reason: "batch 2".to_owned(),
        };
        let end = |reason: Option<&str>| Control::EndHold {
            reason: reason.map(str::to_owned),
        };
        for (found, rows, unchanged, held_otherwise) in [
            (planned(hold(), "pacs"), "a pacs", 0, 0),
            (planned(hold(), "lab"), "a lab", 1, 1),
            (planned(end(None), "pacs"), "", 1, 0),
            (
                planned(end(Some("batch 2")), "lab"),
                "b lab (batch 2)",
                1,
                1,
            ),
            (planned(Control::SwitchOver, ""), "", 2, 0),
        ] {
            assert_eq!(found, Some((rows.to_owned(), unchanged, held_otherwise)));
        }
        assert_eq!(planned(hold(), "typo"), None);
    }

    #[test]
    fn a_hold_that_was_ended_and_made_again_is_another_plan() {
        let id = |control, reason, turn| {
            let mut all = [interface("a", &[("lab", reason)])];
            all[0].destinations[0].turn = turn;
            ControlPlan::of(control, &all, String::new())
                .unwrap()
                .plan_id
        };
        let end = |turn| id(Control::EndHold { reason: None }, Some(""), turn);
        assert_ne!(end(2), end(4));
        let hold = |reason: &str, turn| {
            id(
                Control::Hold {
                    reason: reason.to_owned(),
                },
                None,
                turn,
            )
        };
        assert_eq!(hold("x", 2), hold("x", 4));
        assert_ne!(hold("x", 2), hold("y", 2));
    }
}
