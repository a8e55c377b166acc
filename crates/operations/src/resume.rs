//! Resumes many suspended or held destinations at once. A plan first records their turns, and is then executed.

use ordo_client::proto::interface_change::Change;
use ordo_client::proto::{self, ProblemKind};
use ordo_client::{Admin, CallError, Reason};
use ordo_format::Row;
use ordo_wire::limits::INTERFACE_CHANGES_MAX;
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

use crate::names::InterfaceNameSet;
use crate::{calls, instance, query, word};

/// Maximum number of calls in flight. The leader commits concurrent changes together.
pub const CALLS_MAX: usize = 256;
/// Maximum number of failures that an outcome lists.
pub(crate) const FAILURES_MAX: usize = 100;

/// The option to append to a suggested `ordo delivery resume NAME` that is meant to end something other than an
/// operator hold. Without it, the command would also end an operator hold.
pub const KEEP_OPERATOR_HOLD: &str = " --keep-operator-hold";

/// Selects the destinations to resume. Every nonempty field must match.
#[derive(Clone, Debug, Default)]
pub struct ResumeSelection {
    /// Only interfaces whose names start with this prefix.
    pub prefix: String,
    /// An explicit list of interface names, used instead of `prefix` and `problem_id`.
    pub names: Option<InterfaceNameSet>,
    /// Only the interfaces and destination affected by the problem with this id.
    pub problem_id: String,
    /// Only the destination with this name; empty for all.
    pub destination: String,
    /// If true, selects position holds (the receiver is ahead) instead of other holds and suspensions. Ignored if
    /// `problem_id` is set.
    pub position_holds: bool,
    /// If true, selects the holds of receivers that are behind (have lost acknowledged messages), instead of other
    /// holds and suspensions. Ignored if `problem_id` is set.
    pub behind_holds: bool,
}

/// The error from planning a bulk operation.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The cluster refused a call or did not respond.
    #[error(transparent)]
    Call(#[from] CallError),
    /// No interface, destination or problem matches.
    #[error("{0}")]
    NotFound(String),
    /// The requested action does not apply to this kind of problem.
    #[error("{0}")]
    WrongKind(String),
}

/// The deliveries that would be resumed.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct ResumePlan {
    /// The id of the plan. A request with this `plan_id` is refused if it would do anything else.
    pub plan_id: String,
    /// The suspended and held destinations, by interface.
    pub deliveries: Vec<BlockedDelivery>,
    /// Number of destinations that are left out because their receiver is ahead after a restore.
    pub ahead: u64,
    /// Number of destinations that are left out because their receiver is behind.
    pub behind: u64,
    /// Number of selected destinations that have an operator hold, which stays.
    pub operator_holds: u64,
    /// True if the receivers are ahead or behind, and the plan ends their holds.
    #[serde(skip)]
    pub ends_position_holds: bool,
}

/// A destination that is suspended or held.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct BlockedDelivery {
    /// Name of the interface.
    pub interface: String,
    /// The interface's id with the cluster's incarnation. A request with this `instance` is refused once the interface
    /// has been deleted and created again, or restored.
    pub instance: String,
    /// Name of the destination.
    pub destination: String,
    /// The message that is sent next.
    pub sequence: u64,
    /// The destination's turn (its version number). The destination is resumed only if the turn has not changed.
    pub turn: u32,
    /// True if the destination waits for an operator; false if delivery is retried automatically.
    pub held: bool,
    /// The reason that its consumer gave.
    pub reason: String,
}

/// The result of resuming the planned destinations. `selected` is the sum of `resumed`, `retried`, `failed` and
/// `unfinished`.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct ResumeOutcome {
    /// Number of deliveries in the plan.
    pub selected: u64,
    /// Number of destinations that were resumed.
    pub resumed: u64,
    /// Number of suspended destinations that were left alone, because they were tried again after the plan was made.
    pub retried: u64,
    /// Number of destinations whose call failed, including held ones about which someone else has decided since the
    /// plan was made.
    pub failed: u64,
    /// Number of destinations that were not attempted, because the cluster stopped answering.
    pub unfinished: u64,
    /// Number of destinations that were left out because their receivers are ahead of the cluster after a restore.
    pub ahead: u64,
    /// Number of selected destinations that have an operator hold, which stays.
    pub operator_holds: u64,
    /// The first 100 failures.
    pub failures: Vec<ResumeFailure>,
    /// The error that stopped the work, or else that of the first failure.
    #[serde(skip)]
    pub error: Option<CallError>,
}

/// A delivery that could not be resumed.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct ResumeFailure {
    /// Name of the interface.
    pub interface: String,
    /// Name of the destination.
    pub destination: String,
    /// The error.
    pub error: String,
}

/// Plans to resume the selected destinations that are suspended or held. Changes nothing.
pub async fn plan(admin: &Admin, selection: &ResumeSelection) -> Result<ResumePlan, PlanError> {
    let prefix = &selection.prefix;
    let id = &selection.problem_id;
    if id.is_empty() {
        let interfaces = fetch_interfaces(admin, prefix, selection.names.as_ref()).await?;
        return ResumePlan::of(interfaces, selection).map(ResumePlan::with_plan_id);
    }
    let Some((problem, interfaces)) = query::of_problem(admin, id, prefix).await? else {
        return Err(PlanError::NotFound(query::no_such_problem(id)));
    };
    check(&problem, &selection.destination)?;
    let selection = ResumeSelection {
        destination: problem.destination.clone(),
        ..ResumeSelection::default()
    };
    let mut plan = ResumePlan::of(interfaces, &selection)?;
    // Drop destinations whose state no longer matches the problem. One that has gone from retrying to held needs a
    // separate decision.
    let is_about_holds = problem.kind() == ProblemKind::DestinationHeld;
    plan.deliveries
        .retain(|delivery| delivery.held == is_about_holds);
    Ok(plan.with_plan_id())
}

/// Fetches the interfaces in `names` if given, and otherwise those under `prefix`. Fails if a nonempty prefix matches
/// nothing.
pub async fn fetch_interfaces(
    admin: &Admin,
    prefix: &str,
    names: Option<&InterfaceNameSet>,
) -> Result<Vec<proto::Interface>, PlanError> {
    if let Some(names) = names {
        return Ok(names.interfaces(admin).await?);
    }
    let interfaces = admin.all_interfaces(prefix).await?;
    if interfaces.is_empty() && !prefix.is_empty() {
        return Err(PlanError::NotFound(query::no_such_prefix(prefix)));
    }
    Ok(interfaces)
}

fn check(problem: &proto::Problem, destination: &str) -> Result<(), PlanError> {
    use ProblemKind::{DestinationHeld, DestinationRetrying, DestinationUnreachable};
    let id = &problem.id;
    let kind = problem.kind();
    if kind == ProblemKind::OperatorHold {
        return Err(PlanError::WrongKind(format!(
            "problem {id} is about operator holds, which end only with `ordo delivery resume --operator-holds`"
        )));
    }
    if ![DestinationHeld, DestinationRetrying, DestinationUnreachable].contains(&kind) {
        return Err(PlanError::WrongKind(format!(
            "problem {id} is of the kind {}, which resuming deliveries does not fix; see `ordo status`",
            word(kind.as_str_name(), "PROBLEM_KIND_")
        )));
    }
    check_destination(problem, destination)
}

/// Fails if `destination` is nonempty and differs from the problem's destination.
pub(crate) fn check_destination(
    problem: &proto::Problem,
    destination: &str,
) -> Result<(), PlanError> {
    let id = &problem.id;
    if !destination.is_empty() && destination != problem.destination {
        return Err(PlanError::NotFound(format!(
            "problem {id} is at destination {:?}, not at {destination:?}",
            problem.destination
        )));
    }
    Ok(())
}

impl ResumePlan {
    /// Builds the plan for the selection's destination on each interface, or for all destinations if the selection
    /// names none.
    fn of(
        interfaces: Vec<proto::Interface>,
        selection: &ResumeSelection,
    ) -> Result<Self, PlanError> {
        let destination = selection.destination.as_str();
        let mut plan = Self {
            ends_position_holds: selection.position_holds || selection.behind_holds,
            ..Self::default()
        };
        let mut is_known = destination.is_empty() || interfaces.is_empty();
        for interface in interfaces {
            let instance = instance::of(&interface);
            let states = interface.destinations.into_iter();
            for state in states.filter(|state| destination.is_empty() || state.name == destination)
            {
                is_known = true;
                if state.operator_hold.is_some() {
                    plan.operator_holds += 1;
                }
                if state.behind.is_some() != selection.behind_holds {
                    if state.behind.is_some() {
                        plan.behind += 1;
                    }
                } else if state.ahead.is_some() != selection.position_holds {
                    if state.ahead.is_some() {
                        plan.ahead += 1;
                    }
                } else if state.held || state.suspended_ms > 0 {
                    plan.deliveries.push(BlockedDelivery {
                        interface: interface.name.clone(),
                        instance: instance.clone(),
                        destination: state.name,
                        sequence: state.checkpoint + 1,
                        turn: state.turn,
                        held: state.held,
                        reason: state.reason,
                    });
                }
            }
        }
        is_known.then_some(plan).ok_or_else(|| {
            PlanError::NotFound(format!(
                "no selected interface has a destination {destination:?}"
            ))
        })
    }

    /// Computes and sets the plan's id. The turn of a suspended destination is excluded, because each automatic retry
    /// raises it.
    fn with_plan_id(mut self) -> Self {
        self.plan_id = instance::plan_id(self.deliveries.iter().map(|delivery| {
            let head = (
                &delivery.destination,
                delivery.sequence,
                delivery.held.then_some(delivery.turn),
            );
            (delivery.instance.as_str(), instance::step(("resume", head)))
        }));
        self
    }

    /// Resumes each destination whose turn is unchanged. Continues after a refusal, but stops if the cluster does not
    /// respond. Operator holds are never ended, and position holds only if the plan selected them.
    pub async fn run(&self, admin: &Admin) -> ResumeOutcome {
        let resumed = &self.resume_in_batches(admin).await;
        // Retry whatever the batches did not resume with an individual call, which returns a specific error and waits
        // out an election.
        self.run_with(|place| async move {
            if resumed.get(place) == Some(&true) {
                return Ok(0);
            }
            self.resume(admin, &self.deliveries[place]).await
        })
        .await
    }

    /// Resumes the destinations in batches, and returns whether each succeeded. Stops at the first batch call that
    /// fails, so the result may be shorter than `deliveries`.
    async fn resume_in_batches(&self, admin: &Admin) -> Vec<bool> {
        let mut resumed = Vec::new();
        if self.deliveries.len() <= 1 {
            return resumed;
        }
        for batch in self.deliveries.chunks(INTERFACE_CHANGES_MAX) {
            let (changes, instances) = batch
                .iter()
                .map(|delivery| {
                    let change = Change::Resume(proto::ResumeDeliveryRequest {
                        interface: delivery.interface.clone(),
                        destination: delivery.destination.clone(),
                        turn: delivery.turn,
                        even_if_ahead: self.ends_position_holds,
                    });
                    (
                        proto::InterfaceChange {
                            change: Some(change),
                        },
                        delivery.instance.clone(),
                    )
                })
                .unzip();
            let Ok(results) = admin.change_instances(changes, instances, false).await else {
                break;
            };
            resumed.extend(results.iter().map(Result::is_ok));
        }
        resumed
    }

    async fn resume(&self, admin: &Admin, delivery: &BlockedDelivery) -> Result<u32, CallError> {
        let BlockedDelivery {
            interface,
            destination,
            turn,
            ..
        } = delivery;
        let admin = admin.clone().for_instance(interface, &delivery.instance);
        if self.ends_position_holds {
            admin
                .resume_delivery(interface, destination, Some(*turn))
                .await
        } else {
            admin
                .resume_delivery_unless_ahead(interface, destination, *turn)
                .await
        }
    }

    async fn run_with<F: Future<Output = Result<u32, CallError>>>(
        &self,
        resume: impl Fn(usize) -> F,
    ) -> ResumeOutcome {
        let mut outcome = ResumeOutcome {
            selected: self.deliveries.len() as u64,
            ahead: self.ahead,
            operator_holds: self.operator_holds,
            ..ResumeOutcome::default()
        };
        let record = |place: usize, result| outcome.record(&self.deliveries[place], result);
        outcome.unfinished = calls::run(self.deliveries.len(), CALLS_MAX, resume, record).await;
        outcome
    }
}

impl ResumeOutcome {
    /// Records the result for one destination. Returns true if further calls would fail too.
    fn record(&mut self, delivery: &BlockedDelivery, result: Result<u32, CallError>) -> bool {
        let Err(error) = result else {
            self.resumed += 1;
            return false;
        };
        let refusal = error.refusal();
        if !delivery.held
            && refusal.reason == Reason::Stale
            && !instance::is_instance_mismatch(refusal)
        {
            self.retried += 1;
            return false;
        }
        self.failed += 1;
        if self.failures.len() < FAILURES_MAX {
            self.failures.push(ResumeFailure {
                interface: delivery.interface.clone(),
                destination: delivery.destination.clone(),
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
        if self.selected == 0 {
            let but = if self.operator_holds > 0 {
                ", except by an operator"
            } else {
                ""
            };
            return format!("no selected destination is suspended or held{but}");
        }
        let selected = counted(self.selected, "destination");
        let others = calls::other_outcomes(&[
            (self.retried, "retried automatically in the meantime"),
            (self.failed, "failed"),
            (self.unfinished, "not attempted"),
        ]);
        format!("resumed {} of {selected}{others}", self.resumed)
    }
}

impl Row for BlockedDelivery {
    const HEADINGS: &'static [&'static str] = &[
        "interface",
        "destination",
        ">next",
        ">turn",
        "state",
        "reason",
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.interface.clone(),
            self.destination.clone(),
            self.sequence.to_string(),
            self.turn.to_string(),
            if self.held { "held" } else { "suspended" }.to_owned(),
            self.reason.clone(),
        ]
    }
}

#[cfg(test)]
mod tests {

    use std::cell::Cell;

    use ordo_client::Refusal;
    use ordo_wire::status::Failure;

    use super::*;

    fn refusal(reason: Reason) -> Box<Refusal> {
        Box::new(Refusal::from(Failure::new(reason, "no").to_status()))
    }

    fn plan_of(count: usize) -> ResumePlan {
        let delivery = |place: usize| BlockedDelivery {
            interface: format!("i{place}"),
            held: place == 1,
            ..BlockedDelivery::default()
        };
        ResumePlan {
            deliveries: (0..count).map(delivery).collect(),
            ..ResumePlan::default()
        }
    }

    #[test]
    fn a_plan_has_suspended_and_held_destinations_but_no_receiver_that_is_ahead() {
        let state = |name: &str, suspended_ms, held, ahead: bool| proto::DestinationState {
            name: name.to_owned(),
            suspended_ms,
            held,
            ahead: ahead.then(proto::ReceiverAhead::default),
            turn: 7,
            ..Default::default()
        };
        let interface = proto::Interface {
            destinations: vec![
                state("fine", 0, false, false),
                state("down", 500, false, false),
                state("held", 0, true, false),
                state("ahead", 0, true, true),
            ],
            ..Default::default()
        };
        let planned = |destination| {
            let selection = ResumeSelection {
                destination: String::from(destination),
                ..Default::default()
            };
            let plan = ResumePlan::of(vec![interface.clone()], &selection).ok()?;
            assert!(plan.deliveries.iter().all(|it| it.turn == 7));
            let names: Vec<_> = plan
                .deliveries
                .into_iter()
                .map(|it| it.destination)
                .collect();
            Some((names.join(" "), plan.ahead))
        };
        assert_eq!(planned(""), Some(("down held".to_owned(), 1)));
        assert_eq!(planned("down"), Some(("down".to_owned(), 0)));
        assert_eq!(planned("fine"), Some((String::new(), 0)));
        assert_eq!(planned("typo"), None);
        let selection = ResumeSelection {
            position_holds: true,
            ..Default::default()
        };
        let position_holds = ResumePlan::of(vec![interface], &selection).unwrap_or_default();
        let names = position_holds.deliveries.iter().map(|it| &it.destination);
        assert!(names.eq(["ahead"]));
    }

    #[tokio::test]
    async fn refusals_are_named_and_the_rest_is_done_with_bounded_concurrency() {
        let open = &Cell::new(0);
        let most = &Cell::new(0);
        let resume = |place| {
            open.set(open.get() + 1);
            most.set(most.get().max(open.get()));
            async move {
                open.set(open.get() - 1);
                match place {
                    0 | 1 => Err(CallError::Refused(refusal(Reason::Stale))),
                    2 => Err(CallError::Refused(refusal(Reason::PermissionDenied))),
                    _ => Ok(1),
                }
            }
        };
        let outcome = plan_of(1_000).run_with(resume).await;
        assert_eq!(most.get(), CALLS_MAX);
        assert_eq!(
            outcome.sentence(),
            "resumed 997 of 1000 destinations; 1 retried automatically in the meantime; 2 failed"
        );
        let failed: Vec<_> = outcome.failures.iter().map(|it| &it.interface).collect();
        assert_eq!(failed, ["i1", "i2"]);
        assert_eq!(outcome.error.unwrap().refusal().reason, Reason::Stale);
    }

    #[tokio::test]
    async fn no_call_starts_once_the_cluster_does_not_answer() {
        let resume = |_| async { Err(CallError::Unsent(refusal(Reason::NotLeader))) };
        let outcome = plan_of(1_000).run_with(resume).await;
        let started = CALLS_MAX as u64;
        assert_eq!(
            (outcome.failed, outcome.unfinished),
            (started, 1_000 - started)
        );
        assert_eq!(outcome.failures.len(), FAILURES_MAX);
    }
}
