//! The machine-readable report of a repair plan, before or after execution.

use std::collections::BTreeMap;

use ordo_client::proto::{
    DestinationRepair, RepairFinding, RepairKind, RepairMessagesResponse, RepairReason,
};
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

use super::{RepairPlan, RepairPlanPart};
use crate::word;

/// A repair's plan and its result.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = RepairReport)]
pub struct Report {
    /// The id to pass in order to run exactly this plan, or to continue it. No message is sent twice under one id.
    pub plan_id: String,
    /// True if the originals pass the stages again.
    pub reprocess: bool,
    /// Number of selected messages.
    pub selected: u64,
    /// Number of messages that earlier runs of this plan have sent. They are not in `steps`.
    pub sent_before: u64,
    /// The parts of the plan: for a resend one for each interface and destination, and otherwise one for each
    /// interface.
    pub steps: Vec<Step>,
    /// Numbers of selected messages that are left out, by the reason.
    pub left_out: BTreeMap<String, u64>,
    /// The messages that are left out or outdated.
    pub findings: Vec<Finding>,
    /// Human-readable descriptions of the messages that the search could not examine.
    pub notes: Vec<String>,
    /// True if the repair is refused without `repeat_later` or `out_of_order`, because later messages were delivered.
    pub needs_order_choice: bool,
    /// Human-readable descriptions of what the repair does.
    pub effects: Vec<String>,
    /// Human-readable warnings about the repair.
    pub warnings: Vec<String>,
}

/// The part of a repair that concerns one interface.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = RepairStep)]
pub struct Step {
    /// Name of the interface.
    pub interface: String,
    /// The interface's id with the cluster's incarnation. The repair is refused once the interface has been deleted and
    /// created again, or restored.
    pub instance: String,
    /// The destinations that get the repaired messages.
    pub destinations: Vec<String>,
    /// Number of messages that are repaired.
    pub messages: u64,
    /// For each of `destinations`, the number of the repaired messages that it has received before.
    pub already_delivered: Vec<u64>,
    /// For each of `destinations`, the origins of the first 1,000 repaired messages that it gets.
    pub origins: Vec<Vec<u64>>,
    /// For each destination, the origins of the first 1,000 later messages that it gets again.
    pub repeated_origins: Vec<Vec<u64>>,
    /// The first new sequence; 0 until there is one.
    pub first_sequence: u64,
    /// Number of later messages with the same keys that are delivered already, summed over the destinations.
    pub overtaken_by_key: u64,
    /// Number of later delivered messages that are sent again, summed over the destinations.
    pub repeated: u64,
    /// Number of later delivered messages that are not sent again, so that the receiver gets an earlier message last.
    /// Summed over the destinations.
    pub out_of_order: u64,
    /// Number of repaired messages whose later messages could not all be examined, for example because records have
    /// expired. `overtaken_by_key`, `repeated` and `out_of_order` may then be too low. Summed over the destinations.
    pub unknown_order: u64,
    /// Number of waiting, parked or failed copies that are replaced, summed over the destinations.
    pub withdrawn: u64,
    /// Number of later undelivered messages that move behind the repaired ones, summed over the destinations.
    pub moved: u64,
    /// Number of withdrawn or moved messages that may have been sent, summed over the destinations.
    pub possibly_delivered: u64,
    /// Why this step is not finished; otherwise empty.
    pub error: String,
    /// True if the step may have been executed in spite of the error, in whole or in part.
    pub unknown: bool,
}

/// Selected messages of one interface that are left out or outdated for one reason.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = RepairFinding)]
pub struct Finding {
    /// Name of the interface.
    pub interface: String,
    /// `left_out`, `partly_left_out` (for some destinations), or `outdated` (and sent).
    pub effect: String,
    /// Such as `cancelled`, `discarded`, `dismissed`, `edited`, `replaced` or `not_kept`.
    pub reason: String,
    /// Number of messages that this finding applies to.
    pub messages: u64,
    /// The sequences of the first 1,000 of these messages.
    pub sequences: Vec<u64>,
}

pub(super) type Findings = fn(&RepairMessagesResponse) -> &[RepairFinding];

/// The three lists of findings in a repair response, as `(name in JSON, start of the sentence, accessor)`.
pub(super) const EFFECTS: [(&str, &str, Findings); 3] = [
    ("left_out", "Left out, because", |response| {
        &response.left_out
    }),
    (
        "partly_left_out",
        "Left out for some destinations, because",
        |response| &response.partly_left_out,
    ),
    ("outdated", "Sent although", |response| &response.outdated),
];

/// Returns a clause that explains why a repair leaves messages out or considers them outdated.
pub const fn reason_text(reason: RepairReason) -> &'static str {
    match reason {
        RepairReason::Unspecified => {
            "a reason applies that only a later version of ordo can describe"
        }
        RepairReason::Cancelled => "they were canceled or corrected",
        RepairReason::Discarded => "an operator has discarded them",
        RepairReason::Dismissed => "an operator has dismissed their rejection",
        RepairReason::Edited => "an operator has edited them, and the original undoes the edit",
        RepairReason::EditNotKept => {
            "they were edited for their destination, and that version is not kept"
        }
        RepairReason::Replaced => "a newer version has replaced them",
        RepairReason::NotKept => {
            "their payload or original is no longer kept (settings: keep_payload, keep_original)"
        }
        RepairReason::EditsFull => "they have reached the limit of edits",
        RepairReason::SentAgain => "the same messages have been resent or reprocessed before",
        RepairReason::Delivered => "a destination has them already, or may have",
        RepairReason::NotDelivered => "they were not delivered",
        RepairReason::OtherOutcome => "their newest copy does not match at these destinations",
        RepairReason::LaterCopy => "a later copy of them is selected too",
        RepairReason::NoDestination => "their interface has none of these destinations",
        RepairReason::HistoryExpired => {
            "a record has expired, so it is unknown whether they were withdrawn or replaced"
        }
        RepairReason::CopyCancelled => {
            "an operator has canceled the copies that an earlier repair made of them"
        }
        RepairReason::EditSkipsStages => {
            "they were edited in a later stage, and the stages before that one do not run again"
        }
        RepairReason::NoDeadLetter => {
            "they have no dead letter to redrive: it was redriven already, or is parked behind a held key"
        }
        RepairReason::Parked => {
            "their copies are parked, and go on once their key is resolved (see `ordo held`)"
        }
        RepairReason::FinallyRejected => {
            "they were finally rejected, so their senders may have sent them again"
        }
        RepairReason::RejectedInStage => "a stage has rejected them, so they need --reprocess",
        RepairReason::KeyUnknown => {
            "a stage may yet set their keys, so their order can be kept only by --repeat-later under a delivery hold"
        }
    }
}

impl RepairPlan {
    /// Builds the machine-readable report of the plan.
    pub fn report(&self) -> Report {
        let mut left_out = BTreeMap::new();
        let mut findings = Vec::new();
        for part in &self.parts {
            for finding in &part.response.left_out {
                *left_out
                    .entry(reason_text(finding.reason()).to_owned())
                    .or_default() += finding.messages;
            }
            for (effect, _, list) in EFFECTS {
                findings.extend(list(&part.response).iter().map(|finding| Finding {
                    interface: part.request.interface.clone(),
                    effect: effect.to_owned(),
                    reason: word(finding.reason().as_str_name(), "REPAIR_REASON_"),
                    messages: finding.messages,
                    sequences: finding.sequences.clone(),
                }));
            }
        }
        Report {
            plan_id: self.id.clone(),
            reprocess: self.repair.kind == RepairKind::Reprocess,
            selected: self
                .parts
                .iter()
                .map(|part| part.request.sequences.len() as u64)
                .sum(),
            sent_before: self.appended_before(),
            steps: self.parts.iter().flat_map(RepairPlanPart::steps).collect(),
            left_out,
            findings,
            notes: self.notes.clone(),
            needs_order_choice: self.check_order(true).is_err(),
            effects: self.effects(),
            warnings: self.warnings(),
        }
    }

    /// Returns the number of later delivered messages that the executed plan has queued again.
    pub fn repeats_queued(&self) -> u64 {
        let finished = self.parts.iter().filter(|part| part.response.is_finished);
        let repeats = finished.map(|part| part.response.total(|counts| counts.repeated));
        repeats.sum()
    }

    /// Returns the number of selected messages that are left out for a reason that satisfies `is_meant`.
    pub fn left_out(&self, is_meant: impl Fn(RepairReason) -> bool) -> u64 {
        let findings = self.parts.iter().flat_map(|part| &part.response.left_out);
        findings
            .filter(|finding| is_meant(finding.reason()))
            .map(|finding| finding.messages)
            .sum()
    }
}

impl RepairPlanPart {
    fn steps(&self) -> Vec<Step> {
        let response = &self.response;
        let mut destinations: Vec<_> = response
            .destinations
            .iter()
            .filter(|counts| counts.messages > 0)
            .collect();
        if destinations.is_empty() && !response.is_finished {
            destinations.extend(&response.destinations);
        }
        let is_resend = self.request.kind() == RepairKind::Resend;
        let groups = destinations.chunks(if is_resend { 1 } else { usize::MAX });
        groups
            .map(|group| {
                let sum = |count: fn(&DestinationRepair) -> u64| {
                    group.iter().map(|counts| count(counts)).sum()
                };
                Step {
                    interface: self.request.interface.clone(),
                    instance: self.instance.clone(),
                    destinations: group.iter().map(|counts| counts.name.clone()).collect(),
                    messages: if is_resend {
                        group[0].messages
                    } else {
                        response.messages
                    },
                    already_delivered: group
                        .iter()
                        .map(|counts| counts.already_delivered)
                        .collect(),
                    origins: group.iter().map(|counts| counts.origins.clone()).collect(),
                    repeated_origins: group
                        .iter()
                        .map(|counts| counts.repeated_origins.clone())
                        .collect(),
                    first_sequence: group
                        .iter()
                        .map(|counts| counts.first_sequence)
                        .filter(|sequence| *sequence > 0)
                        .min()
                        .unwrap_or(0),
                    overtaken_by_key: sum(|counts| counts.overtaken_by_key),
                    repeated: sum(|counts| counts.repeated),
                    out_of_order: sum(|counts| counts.out_of_order),
                    unknown_order: sum(|destination| destination.unknown_order),
                    withdrawn: sum(|counts| counts.withdrawn),
                    moved: sum(|counts| counts.moved),
                    possibly_delivered: sum(|counts| counts.possibly_delivered),
                    error: self.error.clone(),
                    unknown: self.is_unknown,
                }
            })
            .collect()
    }
}

impl Step {
    /// Formats this step of a repair as `3 messages of LAB for lis`, followed by the first new sequence once that is
    /// known.
    pub fn sentence(&self) -> String {
        let text = format!(
            "{} of {} for {}",
            counted(self.messages, "message"),
            self.interface,
            self.destinations.join(", ")
        );
        match self.first_sequence {
            0 => text,
            first => format!("{text}, from #{first} on"),
        }
    }
}
