//! Applies one decision to many holds. A plan first records each hold's turn or generation, and is then executed.

use ordo_client::proto::{Decision, Held, ProblemKind, ResolveKeyRequest, ResolveMessageRequest};
use ordo_client::{Admin, CallError};
use ordo_format::Row;
use ordo_wire::units::counted;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    HOLDS_MAX, HoldReason, HoldSelection, SelectedHolds, is_outage, is_suspension, is_unproven,
    reason_id,
};
use crate::resend::RepairPlan;
use crate::resume::PlanError;
use crate::{calls, instance, unless_zero};

/// Maximum number of calls in flight. Resolving a key is costly, because the leader searches all holds of the
/// interface.
pub(super) const CALLS_MAX: usize = 64;
/// Maximum number of failures that an outcome lists.
const FAILURES_MAX: usize = 100;

const DISMISSAL_EFFECTS: [&str; 3] = [
    "The finally rejected messages leave the status, and nothing is sent.",
    "Their records and payloads expire as usual. Until then, `ordo resend` can send one that is named.",
    "The problem's other messages, and those rejected since the list was read, are left alone.",
];

/// What to do with the failed message of each hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HoldAction {
    /// Try it again.
    Retry,
    /// Continue without it, and keep it as a dead letter. If final rejections are selected, only dismiss those.
    Skip,
    /// For messages that wait for a failing dependency: try them without the circuit breaker, so that bad ones fail.
    Bypass,
}

/// The holds that an action will end. Those that begin after the plan was made are left alone.
#[derive(Debug, Serialize, ToSchema)]
pub struct HoldPlan {
    /// The decision.
    pub decision: HoldAction,
    /// The id of the plan. A request with this `plan_id` is refused if it would do anything else.
    pub plan_id: String,
    /// At most 50,000 holds, by interface.
    pub holds: Vec<PlannedHold>,
    /// Number of further holds, which need another run.
    pub omitted: u64,
    /// Number of interfaces that `holds` are in.
    pub interfaces: u64,
    /// Number of messages that wait behind the holds.
    pub behind: u64,
    /// The 20 most frequent reasons of the holds.
    pub reasons: Vec<HoldReason>,
    /// Human-readable descriptions of what the decision does to the order of messages.
    pub effects: Vec<String>,
    /// They send those of `holds` that are `redriven`.
    #[serde(skip)]
    pub repairs: Vec<RepairPlan>,
    #[serde(skip)]
    pub(super) kind: ProblemKind,
}

/// A hold in a plan, with its state when the plan was made. The held key is not included.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct PlannedHold {
    /// Name of the interface.
    pub interface: String,
    /// The interface's id with the cluster's incarnation. A request with this `instance` is refused once the interface
    /// has been deleted and created again, or restored.
    pub instance: String,
    /// The message that failed.
    pub sequence: u64,
    /// Name of the destination; empty for a failure in a stage.
    pub destination: String,
    /// The turn of the message or destination; 0 for a key.
    pub turn: u32,
    /// The number of a key's hold; 0 for other holds.
    pub generation: u64,
    /// Number of messages that wait behind the hold.
    pub behind: u64,
    /// The id of its reason.
    pub reason_id: String,
    /// True if the message is sent again by a repair, as with `ordo dlq redrive` or `ordo resend`.
    pub redriven: bool,
    /// True if it is a final rejection.
    pub final_rejection: bool,
    /// True if it is a final rejection without a dead letter, which feature level 9 has listed.
    #[serde(skip)]
    pub(super) is_listed: bool,
    /// The index of the repair that covers its interface.
    #[serde(skip)]
    pub(super) repair: Option<usize>,
    #[serde(skip)]
    origin: u64,
}

/// The result of deciding the planned holds. `selected` is the sum of `resolved`, `failed`, `unknown` and `unfinished`.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct HoldOutcome {
    /// The decision.
    pub decision: HoldAction,
    /// Number of selected holds.
    pub selected: u64,
    /// Number of holds whose messages were retried, skipped or exempted from the circuit breaker.
    pub resolved: u64,
    /// Number of holds that were left unchanged by an error, such as another decision since the plan was made.
    pub failed: u64,
    /// Number of holds whose call got no answer, and may have been executed.
    pub unknown: u64,
    /// Number of holds that were not attempted, because the cluster stopped answering or the plan was full.
    pub unfinished: u64,
    /// Number of later delivered messages that are queued again behind the retried ones. Each is sent only if the
    /// stages send a retried one to its destination.
    pub repeated: u64,
    /// The first 100 of the holds that count as `failed` or `unknown`.
    pub failures: Vec<HoldFailure>,
    /// The error that stopped the work, or else that of the first failure.
    #[serde(skip)]
    pub error: Option<CallError>,
    #[serde(skip)]
    noun: &'static str,
    #[serde(skip)]
    is_dismissal: bool,
}

/// A hold whose call ended with an error.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct HoldFailure {
    /// Name of the interface.
    pub interface: String,
    /// The message that failed.
    pub sequence: u64,
    /// The error.
    pub error: String,
}

impl HoldAction {
    /// Returns the action's name as used in commands and in JSON.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Retry => "retry",
            Self::Skip => "skip",
            Self::Bypass => "bypass",
        }
    }

    const fn applies_to(self, kind: ProblemKind, held: &Held) -> bool {
        match self {
            _ if is_unproven(kind) => held.is_excused,
            // Nothing but the stage's or receiver's outage is known, so the waiting messages must not be skipped.
            Self::Skip if is_suspension(kind) => matches!(
                kind,
                ProblemKind::MessageSuspendsStage | ProblemKind::MessageSuspendsDestination
            ),
            Self::Retry => !held.is_excused,
            Self::Skip => !held.is_excused && (!held.is_dead_letter || held.is_final_rejection),
            Self::Bypass => held.is_excused,
        }
    }
}

impl HoldSelection {
    /// Reads the selected holds to which `action` applies, without their keys. Fails if there are none. Changes
    /// nothing.
    pub async fn decidable(
        &self,
        admin: &Admin,
        action: HoldAction,
    ) -> Result<SelectedHolds, PlanError> {
        let id = &self.problem_id;
        let admin = admin.clone().without_contents();
        let mut holds = self
            .read_matching(&admin, HOLDS_MAX, |kind, held| {
                action.applies_to(kind, held)
            })
            .await?;
        if holds.problem.kind() == ProblemKind::OrdersExpired {
            return Err(PlanError::WrongKind(format!(
                "problem {id} is about expired orders, which are finished or abandoned; see `ordo order`"
            )));
        }
        // If there are final rejections, a skip only dismisses those. The outage's held messages may be valid, and must
        // not be skipped along with them.
        if action == HoldAction::Skip && holds.held.iter().any(|held| held.is_final_rejection) {
            holds.held.retain(|held| held.is_final_rejection);
        }
        // One bypass covers all messages of an interface at a stage or destination.
        if action == HoldAction::Bypass {
            holds
                .held
                .dedup_by(|a, b| a.interface == b.interface && a.destination == b.destination);
        }
        if !holds.held.is_empty() {
            return Ok(holds);
        }
        Err(PlanError::NotFound(match self.reason_id.as_str() {
            "" if action == HoldAction::Bypass => {
                format!("no message of problem {id} waits for a circuit breaker; see `ordo status`")
            }
            "" if is_outage(holds.problem.kind()) || is_suspension(holds.problem.kind()) => {
                format!(
                    "problem {id} has no failed message to {}; `ordo held --problem {id}` lists what it has",
                    action.word()
                )
            }
            "" if holds.problem.in_outage.is_some() => format!(
                "the holds of problem {id} began in an outage, and are resolved with its problem; see `ordo status`"
            ),
            "" => {
                format!("the holds of problem {id} have just ended or changed; see `ordo status`")
            }
            reason => format!("no hold of problem {id} has the reason id {reason:?}"),
        }))
    }
}

impl SelectedHolds {
    /// Removes the holds that began after the dry run that produced `plan_id`.
    #[must_use]
    pub fn until_preview(mut self, plan_id: Option<&str>) -> Self {
        if let Some((_, before)) = plan_id.and_then(instance::time_range_of) {
            self.held.retain(|held| held.since_ms < before);
        }
        self
    }
}

impl HoldPlan {
    /// Returns true if the plan dismisses final rejections.
    pub fn is_dismissal(&self) -> bool {
        self.decision == HoldAction::Skip && self.holds.iter().any(|hold| hold.final_rejection)
    }

    /// Returns the verb that describes the plan, to be followed by a count and [`Self::noun`].
    pub fn verb(&self) -> &'static str {
        match self.decision {
            HoldAction::Skip if self.is_dismissal() => "dismiss",
            HoldAction::Retry | HoldAction::Skip => self.decision.word(),
            HoldAction::Bypass => "bypass the circuit breaker for",
        }
    }

    /// Returns the noun for one element of `holds`. For a bypass this is "queue", because each element covers all
    /// messages waiting at one stage or destination.
    pub fn noun(&self) -> &'static str {
        match self.decision {
            HoldAction::Skip if self.is_dismissal() => "final rejection",
            HoldAction::Bypass => "queue",
            _ if is_unproven(self.kind) || is_suspension(self.kind) => "waiting message",
            HoldAction::Retry if is_outage(self.kind) => "failed message",
            HoldAction::Retry | HoldAction::Skip => "hold",
        }
    }

    /// Builds a plan without repairs, which is enough unless failed messages are sent at the tail. See [`Self::prepare`]
    /// for the general case.
    pub fn new(holds: SelectedHolds, decision: HoldAction) -> Self {
        let by_interface = holds.held.chunk_by(|a, b| a.interface == b.interface);
        let interfaces = by_interface.count() as u64;
        let reasons = holds.reasons();
        let behind = holds.held.iter().map(|held| held.behind).sum();
        let plan_id = instance::plan_id(holds.held.iter().map(|held| {
            let hold = (held.sequence, &held.destination, held.turn, held.generation);
            (held.instance.as_str(), instance::step((decision, hold)))
        }));
        let has_rejections = holds.held.iter().any(|held| held.is_final_rejection);
        let effects = match decision {
            HoldAction::Skip if has_rejections => DISMISSAL_EFFECTS,
            _ => effects(holds.problem.kind(), decision),
        };
        let planned = holds.held.into_iter().map(|held| PlannedHold {
            reason_id: reason_id(&held.reason),
            interface: held.interface,
            instance: held.instance,
            sequence: held.sequence,
            destination: held.destination,
            turn: held.turn,
            generation: held.generation,
            behind: held.behind,
            redriven: (held.is_dead_letter
                || held.is_final_rejection
                || held.generation > 0 && held.origin > 0)
                && decision == HoldAction::Retry,
            final_rejection: held.is_final_rejection,
            is_listed: held.is_final_rejection && !held.is_dead_letter,
            repair: None,
            origin: held.origin,
        });
        Self {
            decision,
            plan_id,
            holds: planned.collect(),
            omitted: holds.omitted,
            interfaces,
            behind,
            reasons,
            effects: effects.map(str::to_owned).into(),
            repairs: Vec::new(),
            kind: holds.problem.kind(),
        }
    }

    /// Resolves each hold whose turn or generation is unchanged, and calls `progress` after each. Continues after a
    /// refusal, but stops if the cluster does not respond.
    pub async fn run(&mut self, admin: &Admin, progress: &(dyn Fn() + Sync)) -> HoldOutcome {
        // Send the dead letters first, because a destination that is resumed would otherwise deliver later messages
        // ahead of them.
        let batches = self.run_batches(admin).await;
        let decide = |place: usize| batches.decide(admin, &self.holds[place], self.decision);
        self.run_with(decide, progress).await
    }

    pub(super) async fn run_with<F: Future<Output = Result<(), CallError>>>(
        &self,
        decide: impl Fn(usize) -> F,
        progress: &(dyn Fn() + Sync),
    ) -> HoldOutcome {
        let mut outcome = HoldOutcome {
            decision: self.decision,
            selected: self.holds.len() as u64 + self.omitted,
            resolved: 0,
            failed: 0,
            unknown: 0,
            unfinished: 0,
            repeated: self.repairs.iter().map(RepairPlan::repeats_queued).sum(),
            failures: Vec::new(),
            error: None,
            noun: self.noun(),
            is_dismissal: self.is_dismissal(),
        };
        let mut is_stopped = false;
        for round in self.rounds() {
            let record = |index: usize, result| {
                progress();
                is_stopped |= outcome.record(&self.holds[round[index]], result);
                is_stopped
            };
            calls::run(round.len(), CALLS_MAX, |index| decide(round[index]), record).await;
            if is_stopped {
                break;
            }
        }
        outcome.unfinished = outcome.left() - outcome.failed - outcome.unknown;
        outcome
    }

    /// Partitions the indexes of the holds into rounds whose calls may run concurrently. Resolving a key requeues
    /// messages at the tail, so each round has at most one such call per interface, and the rounds follow the order of
    /// origin.
    fn rounds(&self) -> Vec<Vec<usize>> {
        let requeues = |place: &usize| {
            let hold = &self.holds[*place];
            hold.generation > 0
                && !hold.redriven
                && (self.decision == HoldAction::Retry || hold.behind > 0)
        };
        let (mut ordered, others): (Vec<_>, Vec<_>) = (0..self.holds.len()).partition(requeues);
        let interface = |place: &usize| &self.holds[*place].interface;
        ordered.sort_by_key(|place| {
            let hold = &self.holds[*place];
            (&hold.interface, hold.origin, hold.sequence)
        });
        let mut rounds = vec![others];
        for of_interface in ordered.chunk_by(|a, b| interface(a) == interface(b)) {
            rounds.resize_with(rounds.len().max(of_interface.len()), Vec::new);
            for (round, place) in rounds.iter_mut().zip(of_interface) {
                round.push(*place);
            }
        }
        rounds
    }
}

const fn effects(kind: ProblemKind, action: HoldAction) -> [&'static str; 3] {
    let order = match (kind, action) {
        (_, HoldAction::Bypass) => {
            "All messages that these interfaces have now are tried in that stage or at that destination without the \
             circuit breaker. Later ones are protected again."
        }
        (kind, HoldAction::Retry) if is_unproven(kind) => {
            "Each waiting message is tried again now, under its own sequence. The order is kept."
        }
        (kind, HoldAction::Retry) if is_outage(kind) => {
            "A failed message that blocks its interface or destination is retried in place. Any other is requeued at \
             the tail in order of origin, and the waiting messages of its key follow it."
        }
        (kind, HoldAction::Skip) if is_outage(kind) => {
            "The messages behind each failed one continue without it. Those of a held key are requeued at the tail \
             in order."
        }
        (ProblemKind::KeysHeld, HoldAction::Retry) => {
            "Each failed message is requeued at the tail, followed by the other waiting messages of its key. The \
             order within each key is kept, but not the order between keys."
        }
        (ProblemKind::KeysHeld, HoldAction::Skip) => {
            "The waiting messages of each key are requeued at the tail in order, without the failed one. The order \
             between keys is not kept."
        }
        (kind, HoldAction::Retry) if is_suspension(kind) => {
            "The first waiting message of each interface is tried again now. The order is kept."
        }
        (ProblemKind::DestinationHeld, HoldAction::Retry) => {
            "Each refused message is sent again now, followed by the others. The order is kept."
        }
        (ProblemKind::DestinationHeld, HoldAction::Skip) => {
            "The refused messages are not sent, and delivery continues with the messages behind them."
        }
        (_, HoldAction::Retry) => {
            "Each failed message returns to its stage under its own sequence. The order is kept."
        }
        (_, HoldAction::Skip) => {
            "Consumers get a skip marker in place of each failed message, followed by the messages behind it."
        }
    };
    let afterward = match action {
        HoldAction::Bypass => "If the dependency is still broken, valid messages fail too.",
        HoldAction::Retry if is_outage(kind) => {
            "If the dependency is still broken, they may fail again."
        }
        HoldAction::Retry if is_unproven(kind) || is_suspension(kind) => {
            "A message that fails again goes on waiting."
        }
        HoldAction::Retry => "A message that fails again is held again.",
        HoldAction::Skip => {
            "Each skipped message is kept as a dead letter. A later redrive delivers it after the messages that went \
             ahead."
        }
    };
    let scope = match action {
        HoldAction::Bypass => {
            "An interface that has begun to wait since the list was read is left alone."
        }
        HoldAction::Retry | HoldAction::Skip => {
            "A hold that has begun or changed since it was read is left alone."
        }
    };
    [order, afterward, scope]
}

pub(super) async fn decide(
    admin: &Admin,
    hold: &PlannedHold,
    action: HoldAction,
) -> Result<(), CallError> {
    let interface = hold.interface.clone();
    let destination = hold.destination.clone();
    let admin = admin.clone().for_instance(&interface, &hold.instance);
    let decision = match action {
        HoldAction::Retry => Decision::Retry,
        HoldAction::Skip => Decision::Skip,
        HoldAction::Bypass => Decision::BypassBreaker,
    };
    if hold.generation > 0 {
        let request = ResolveKeyRequest {
            interface,
            destination,
            generation: hold.generation,
            decision: decision.into(),
            ..ResolveKeyRequest::default()
        };
        return admin.resolve_key(request).await.map(drop);
    }
    let request = ResolveMessageRequest {
        interface,
        sequence: hold.sequence,
        destination,
        turn: hold.turn,
        decision: decision.into(),
        edit: None,
    };
    admin.resolve_message(request).await.map(drop)
}

impl HoldOutcome {
    /// Records the result for one hold. Returns true if further calls would fail too.
    fn record(&mut self, hold: &PlannedHold, result: Result<(), CallError>) -> bool {
        let Err(error) = result else {
            self.resolved += 1;
            return false;
        };
        match error {
            CallError::Refused(_) | CallError::Unsent(_) => self.failed += 1,
            _ => self.unknown += 1,
        }
        if self.failures.len() < FAILURES_MAX {
            self.failures.push(HoldFailure {
                interface: hold.interface.clone(),
                sequence: hold.sequence,
                error: error.to_string(),
            });
        }
        let is_futile = calls::is_futile(&error);
        let is_unknown = matches!(self.error, Some(CallError::OutcomeUnknown(_)));
        if self.error.is_none() || (is_futile && !is_unknown) {
            self.error = Some(error);
        }
        is_futile
    }

    /// Returns the number of selected holds that are not known to have ended.
    pub const fn left(&self) -> u64 {
        self.selected - self.resolved
    }

    /// Summarizes the outcome in a human-readable sentence.
    pub fn sentence(&self) -> String {
        let done = match self.decision {
            HoldAction::Retry => "retried",
            HoldAction::Skip if self.is_dismissal => "dismissed",
            HoldAction::Skip => "skipped",
            HoldAction::Bypass => "bypassed the circuit breaker for",
        };
        let selected = counted(self.selected, self.noun);
        let others = calls::other_outcomes(&[
            (self.failed, "failed"),
            (self.unknown, "with an unknown outcome"),
            (self.unfinished, "not attempted"),
        ]);
        let repeats = match self.repeated {
            0 => String::new(),
            count => format!("; queued {} again", counted(count, "later message")),
        };
        format!("{done} {} of {selected}{others}{repeats}", self.resolved)
    }
}

impl Row for PlannedHold {
    const HEADINGS: &'static [&'static str] = &[
        "interface",
        ">sequence",
        "destination",
        ">turn",
        ">generation",
        ">behind",
        "reason id",
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.interface.clone(),
            self.sequence.to_string(),
            self.destination.clone(),
            unless_zero(self.turn.into()),
            unless_zero(self.generation),
            self.behind.to_string(),
            self.reason_id.clone(),
        ]
    }
}
