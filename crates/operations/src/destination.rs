//! The state of an interface's destinations, and the commands with which an operator can unblock them.

use ordo_client::proto::{self, BlockerKind};
use ordo_format::values::on_failure_text;
use ordo_format::{Row, table};
use serde::Serialize;
use utoipa::ToSchema;

use super::command::{about, hold_with, option};
use super::held::decide_message;
use super::restored::{Ahead, RECEIVED_CAVEAT};
use super::settings::on_reject_text;
use super::{span, time, word};
use crate::behind::Behind;
use crate::blocker::Blocker;

/// A destination: its configuration and its state.
#[derive(Debug, Serialize, ToSchema)]
pub struct Destination {
    /// Name of the destination.
    pub name: String,
    /// Maximum number of attempts for one message.
    pub max_attempts: u32,
    /// Maximum number of unacknowledged deliveries at a time.
    pub max_in_flight: u32,
    /// The failure policy, which decides whether later messages wait behind a failed one.
    pub on_failure: String,
    /// Maximum number of consumers that may disappear while one message is in flight; 0 for no limit.
    pub max_losses: u32,
    /// Number of consecutive failures after which it is held; 0 for never.
    pub halt_after_failures: u32,
    /// What the receiver's rejection leads to: `fail`, or `final` for a skip without a dead letter or a hold.
    pub on_reject: &'static str,
    /// All sequences through this one are acknowledged.
    pub checkpoint: u64,
    /// Number of delivered messages.
    pub delivered: u64,
    /// Number of skipped messages.
    pub skipped: u64,
    /// Number of messages that are sent and not yet acknowledged.
    pub in_flight: u64,
    /// Fencing number of the current grant.
    pub epoch: u64,
    /// The consumer that holds the grant; empty for none.
    pub holder: String,
    /// Time until it is tried again; 0 if it is not suspended, and while it is held.
    pub suspended_ms: u64,
    /// What stops its deliveries, most decisive first.
    pub blockers: Vec<Blocker>,
    /// True if nothing is sent until an operator decides.
    pub held: bool,
    /// The oldest of `operator_holds`.
    pub operator_hold: Option<OperatorHold>,
    /// The operator holds, one for each reason, oldest first. Nothing is sent until all have ended. They are
    /// independent of `held`.
    pub operator_holds: Vec<OperatorHold>,
    /// Set while a repair holds it. That hold is also among `operator_holds` while the repair appends its copies.
    pub repair_hold: Option<OperatorHold>,
    /// Set while the destination is held after a restore, because its receiver's position is beyond the branch point.
    pub ahead: Option<Ahead>,
    /// Set while the destination is held because its receiver has lost messages that were delivered.
    pub behind: Option<Behind>,
    /// Sequences through this one count as acknowledged once they are released; 0 for none.
    pub received_through: u64,
    /// Number of failed attempts to deliver the next message.
    pub attempts: u32,
    /// How often the next message may have reached the receiver and was sent again.
    pub repeats: u32,
    /// Number of consumers that vanished while the next message may have been in flight.
    pub losses: u32,
    /// Number of consecutive failed messages.
    pub failures_in_a_row: u32,
    /// Number of held keys.
    pub held_keys: u64,
    /// Number of messages that the receiver rejected after their delivery, and that no operator has resent or dismissed.
    pub late_rejections: u64,
    /// Number of messages that the receiver has finally rejected.
    pub final_rejections: u64,
    /// Number of the receiver's rejections that match no message, and that no operator has dismissed.
    pub unmatched_rejections: u64,
    /// Number of application replies that the receiver owes for committed messages.
    pub owed_replies: u64,
    /// Number of replies among `owed_replies` that are overdue.
    pub overdue_replies: u64,
    /// A version number to pass with a decision, so that the decision is refused if the state has changed since.
    pub turn: u32,
    /// The reason that was reported.
    pub reason: String,
    /// The last failed attempts to deliver the next message, oldest first.
    pub tries: Vec<Try>,
}

/// An operator has stopped the deliveries to a destination.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct OperatorHold {
    /// When it began, in milliseconds since 1970.
    pub since_ms: u64,
    /// The reason that the operator gave; may be empty.
    pub reason: String,
    /// True if it belongs to a repair, so that no operator can end it.
    pub is_of_repair: bool,
}

impl From<&proto::OperatorHold> for OperatorHold {
    fn from(hold: &proto::OperatorHold) -> Self {
        Self {
            since_ms: hold.since_ms,
            reason: hold.reason.clone(),
            is_of_repair: hold.is_of_repair,
        }
    }
}

impl OperatorHold {
    /// Returns a destination's operator holds, oldest first.
    pub fn all(state: &proto::DestinationState) -> Vec<Self> {
        state.operator_holds.iter().map(Self::from).collect()
    }

    /// Describes the hold's start time and reason in human-readable form.
    pub fn sentence(&self) -> String {
        let since = time(self.since_ms);
        match self.reason.as_str() {
            "" => format!("operator hold since {since}"),
            reason => format!("operator hold since {since} ({reason})"),
        }
    }
}

/// The result of one attempt to deliver a destination's next message.
#[derive(Debug, Serialize, ToSchema)]
pub struct Try {
    /// What happened.
    pub kind: String,
    /// When it happened, in milliseconds since 1970.
    pub at_ms: u64,
    /// The reason that was reported.
    pub reason: String,
}

impl From<proto::DeliveryTry> for Try {
    fn from(wire: proto::DeliveryTry) -> Self {
        Self {
            kind: word(wire.kind().as_str_name(), "DELIVERY_TRY_KIND_"),
            at_ms: wire.at_ms,
            reason: wire.reason,
        }
    }
}

impl Row for Try {
    const HEADINGS: &'static [&'static str] = &["time", "result", "reason"];

    fn cells(&self) -> Vec<String> {
        vec![time(self.at_ms), self.kind.clone(), self.reason.clone()]
    }
}

impl From<proto::DestinationState> for Destination {
    fn from(state: proto::DestinationState) -> Self {
        let operator_holds = OperatorHold::all(&state);
        Self {
            max_attempts: 0,
            max_in_flight: 0,
            on_failure: String::new(),
            max_losses: 0,
            halt_after_failures: 0,
            on_reject: on_reject_text(proto::OnReject::Fail),
            name: state.name,
            checkpoint: state.checkpoint,
            delivered: state.delivered,
            skipped: state.skipped,
            in_flight: state.in_flight,
            epoch: state.epoch,
            holder: state.holder,
            suspended_ms: state.suspended_ms,
            blockers: Blocker::all(&state.blockers),
            held: state.held,
            operator_hold: operator_holds.first().cloned(),
            operator_holds,
            repair_hold: state.repair_hold.as_ref().map(OperatorHold::from),
            ahead: state.ahead.map(Ahead::from),
            behind: state.behind.map(Behind::from),
            received_through: state.received_through,
            attempts: state.attempts,
            repeats: state.repeats,
            losses: state.losses,
            failures_in_a_row: state.failures_in_a_row,
            held_keys: state.held_keys,
            late_rejections: state.late_rejections,
            final_rejections: state.final_rejections,
            unmatched_rejections: state.unmatched_rejections,
            owed_replies: state.owed_replies,
            overdue_replies: state.overdue_replies,
            turn: state.turn,
            reason: state.reason,
            tries: state.tries.into_iter().map(Try::from).collect(),
        }
    }
}

/// Describes whether a stage or destination treats rejections as final, and how many final rejections it has had.
/// Returns `None` if there is nothing to report.
pub(super) fn rejections_text(on_reject: &str, count: u64) -> Option<String> {
    match (on_reject == on_reject_text(proto::OnReject::Final), count) {
        (true, 0) => Some("final rejections".to_owned()),
        (true, _) => Some(format!("final rejections ({count} so far)")),
        (false, 0) => None,
        (false, _) => Some(format!("{count} finally rejected earlier")),
    }
}

impl Destination {
    /// Converts a destination's state, and adds the settings from the matching entry of `configs`.
    pub(super) fn configured(
        state: proto::DestinationState,
        configs: &[proto::DestinationConfig],
    ) -> Self {
        let config = configs.iter().find(|config| config.name == state.name);
        Self {
            max_attempts: config.map_or(0, |config| config.max_attempts),
            max_in_flight: config.map_or(0, |config| config.max_in_flight),
            on_failure: on_failure_text(config.and_then(|config| config.on_failure.as_ref())),
            max_losses: config.map_or(0, proto::DestinationConfig::max_losses),
            halt_after_failures: config.map_or(0, proto::DestinationConfig::halt_after_failures),
            on_reject: on_reject_text(
                config.map_or(proto::OnReject::Fail, proto::DestinationConfig::on_reject),
            ),
            ..Self::from(state)
        }
    }

    /// Describes the destination's progress, consumer, holds and failures in one human-readable line.
    pub fn sentence(&self) -> String {
        let holder = match self.holder.as_str() {
            "" => "no consumer".to_owned(),
            holder => format!("assigned to {holder} (epoch {})", self.epoch),
        };
        let mut text = format!(
            "{}: through {}, {} delivered, {} skipped, {} in flight, {holder}",
            self.name, self.checkpoint, self.delivered, self.skipped, self.in_flight
        );
        if !matches!(self.on_failure.as_str(), "" | "skip") {
            text.push_str(&format!(", on failure {}", self.on_failure));
        }
        if let Some(rejections) = rejections_text(self.on_reject, self.final_rejections) {
            text.push_str(&format!(", {rejections}"));
        }
        if self.halt_after_failures > 0 {
            text.push_str(&format!(
                ", halt after {} in a row ({} now)",
                self.halt_after_failures, self.failures_in_a_row
            ));
        }
        if self.max_losses > 0 {
            text.push_str(&format!(", at most {} losses", self.max_losses));
        }
        if self.held_keys > 0 {
            text.push_str(&format!(", {} keys held", self.held_keys));
        }
        if self.late_rejections > 0 {
            text.push_str(&format!(
                ", {} rejected after delivery",
                self.late_rejections
            ));
        }
        if self.owed_replies > 0 {
            text.push_str(&format!(
                ", {} awaiting a reply ({} overdue)",
                self.owed_replies, self.overdue_replies
            ));
        }
        if self.unmatched_rejections > 0 {
            text.push_str(&format!(
                ", {} rejected but unmatched",
                self.unmatched_rejections
            ));
        }
        if self.repair_hold.is_some() {
            text.push_str(", held by a repair");
        }
        for hold in self.operator_holds.iter().filter(|hold| !hold.is_of_repair) {
            text.push_str(&format!(", {}", hold.sentence()));
        }
        if self.received_through > 0 {
            text.push_str(&format!(
                ", marked as received through {}",
                self.received_through
            ));
        }
        text.extend(self.pause().map(|pause| format!(", {pause}")));
        text.push_str(&self.failures());
        if !self.reason.is_empty() && (self.held || self.suspended_ms > 0 || self.attempts > 0) {
            text.push_str(&format!(": {}", self.reason));
        }
        text
    }

    /// Describes why or for how long delivery is held or suspended, to follow "is"; `None` if it is neither.
    fn pause(&self) -> Option<String> {
        let head = self.checkpoint + 1;
        match self
            .blockers
            .first()
            .map(|first| (first.typed_kind, first.ends_in_ms))
        {
            Some((BlockerKind::ReceiverAhead, _)) => {
                Some("held because its receiver is ahead".to_owned())
            }
            Some((BlockerKind::ReceiverBehind, _)) => {
                Some(format!("held because {}", self.behind?.sentence()))
            }
            Some((BlockerKind::FailureHold | BlockerKind::ConsumerHold, 0)) => {
                Some(format!("held until an operator resolves #{head}"))
            }
            Some((BlockerKind::FailureHold, ms)) => Some(format!(
                "held for another {}, unless an operator resolves #{head} earlier",
                span(ms)
            )),
            _ => (self.suspended_ms > 0)
                .then(|| format!("suspended for another {}", span(self.suspended_ms))),
        }
    }

    /// Describes the failed attempts to deliver the destination's head, as the end of a sentence.
    fn failures(&self) -> String {
        let mut text = match (self.attempts, self.max_attempts) {
            (0, _) => String::new(),
            (failed, 0) => format!(", {failed} attempts failed"),
            (failed, most) => format!(", {failed} of {most} attempts failed"),
        };
        if self.repeats > 0 {
            text.push_str(&format!(", sent again {} times", self.repeats));
        }
        if self.losses > 0 {
            text.push_str(&format!(", {} consumers lost", self.losses));
        }
        text
    }

    /// Describes the destination's head in human-readable form: the destination's name, any suspension, the failed
    /// attempts and the turn.
    pub fn at_head(&self) -> String {
        let mut text = self.name.clone();
        text.extend(self.pause().map(|pause| format!(", {pause}")));
        text.push_str(&self.failures());
        text.push_str(&format!(" (turn {})", self.turn));
        text
    }

    /// Formats the recent attempts to deliver the destination's head as a table; `None` if there are none.
    fn tries(&self) -> Option<String> {
        let head = self.checkpoint + 1;
        let title = format!(
            "delivery history of #{head} at {} (turn {})",
            self.name, self.turn
        );
        (!self.tries.is_empty()).then(|| format!("{title}\n{}", table(&self.tries)))
    }

    /// Returns a human-readable sentence for each condition that blocks delivery to this destination.
    pub(super) fn obstacles(&self) -> impl Iterator<Item = String> {
        let holds = self.operator_holds.iter().filter(|hold| !hold.is_of_repair);
        let holds = holds.map(|hold| format!("{} has an {}", self.name, hold.sentence()));
        holds.chain(self.other_obstacle())
    }

    fn other_obstacle(&self) -> Option<String> {
        let what = if self.repair_hold.is_some() && !self.held {
            "is held until its repair is finished and checked; see `ordo repair show`".to_owned()
        } else if let Some(pause) = self.pause() {
            format!("is {pause}")
        } else if self.holder.is_empty() {
            "has no consumer".to_owned()
        } else {
            return None;
        };
        Some(format!("{} {what}", self.name))
    }

    /// Formats one command per operator hold of this destination, which ends that hold; `None` if there are no holds.
    fn end_of_hold(&self, interface: &str, instance: &str) -> Option<String> {
        let place = option("destination", &self.name) + &crate::instance::option(instance);
        let commands = self.operator_holds.iter().map(|hold| {
            if hold.is_of_repair {
                return about("resend", interface, "", " --finish");
            }
            let options = place.clone() + &hold_with(&hold.reason);
            about("delivery resume", interface, "", &options)
        });
        let commands = commands.collect::<Vec<_>>().join("\n  ");
        match self.operator_holds.len() {
            0 => None,
            1 => Some(format!(
                "to end the operator hold of {}:\n  {commands}",
                self.name
            )),
            _ => Some(format!(
                "to end each operator hold of {}:\n  {commands}",
                self.name
            )),
        }
    }

    /// Formats the commands with which an operator can resolve a held destination or list held keys; `None` if nothing
    /// is held.
    fn decision(&self, interface: &str, instance: &str) -> Option<String> {
        let name = &self.name;
        let head = self.checkpoint + 1;
        let turn = self.turn;
        if let Some(ahead) = &self.ahead {
            let [received, resume] = ahead.commands(interface, instance, name);
            return Some(format!(
                "{name} is held because {}\nto leave out what the receiver has:\n  {received}\n\
                 to send everything from #{head} on:\n  {resume}\n{RECEIVED_CAVEAT}",
                ahead.sentence()
            ));
        }
        if self.behind.is_some() {
            let [resend, resume] = Behind::commands(interface, instance, name, turn);
            return Some(format!(
                "to send {name} what it lacks:\n  {resend}\nto go on without those messages:\n  {resume}\n\
                 `ordo delivery received` records those that it has got in another way"
            ));
        }
        let held = self.held.then(|| self.pause()).flatten().map(|pause| {
            let commands = decisions_about(interface, instance, head, name, turn);
            format!("{name} is {pause}; {commands}")
        });
        held.or_else(|| {
            (self.held_keys > 0).then(|| {
                format!("keys are held for {name}; to list them:\n  ordo held {interface}")
            })
        })
    }
}

/// Formats the commands that retry or skip a failed message.
pub(super) fn decisions_about(
    interface: &str,
    instance: &str,
    sequence: u64,
    destination: &str,
    turn: u32,
) -> String {
    let command = |decision| {
        decide_message(decision, interface, sequence, destination, turn)
            + &crate::instance::option(instance)
    };
    format!(
        "to retry or skip it:\n  {}\n  {}",
        command("retry"),
        command("skip")
    )
}

/// Appends to `text` the delivery history of each destination's head, and the commands that resolve any holds.
pub(super) fn with_tries(
    text: Option<String>,
    interface: &str,
    instance: &str,
    destinations: &[Destination],
) -> Option<String> {
    let tries = destinations.iter().filter_map(Destination::tries);
    let decisions = decisions(interface, instance, destinations);
    let parts: Vec<String> = text.into_iter().chain(tries).chain(decisions).collect();
    (!parts.is_empty()).then(|| parts.join("\n\n"))
}

/// Formats the commands that resolve or end the holds of these destinations; `None` if there are no holds.
pub(super) fn decisions(
    interface: &str,
    instance: &str,
    destinations: &[Destination],
) -> Option<String> {
    let decisions = destinations.iter().flat_map(|at| {
        [
            at.decision(interface, instance),
            at.end_of_hold(interface, instance),
        ]
    });
    let decisions: Vec<String> = decisions.flatten().collect();
    (!decisions.is_empty()).then(|| decisions.join("\n"))
}
