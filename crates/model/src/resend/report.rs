//! What the plan of a repair says to programs and to people, before and after its execution.

use std::collections::{BTreeMap, BTreeSet};

use ordo_client::proto::{
    DestinationRepair, RepairFinding, RepairKind, RepairMessagesResponse, RepairReason,
};
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

use super::{Part, Plan, before_level_6};
use crate::word;

/// Messages that one sentence names.
const NAMED_MAX: usize = 5;

/// A repair's plan, and what has come of it.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = RepairReport)]
pub struct Report {
    /// Confirms exactly this plan, or continues it. Nothing is sent twice under it.
    pub plan_id: String,
    /// True if the originals pass the stages again.
    pub reprocess: bool,
    /// Number of selected messages.
    pub selected: u64,
    /// Number of messages that earlier runs of this plan have sent. They are not in `steps`.
    pub sent_before: u64,
    /// For a resend one for each interface and destination, and otherwise one for each interface.
    pub steps: Vec<Step>,
    /// Numbers of selected messages that are left out, by the reason.
    pub left_out: BTreeMap<String, u64>,
    /// The messages that are left out or outdated.
    pub findings: Vec<Finding>,
    /// What the search could not examine.
    pub notes: Vec<String>,
    /// All that an operator has to know, for people.
    pub warnings: Vec<String>,
}

/// What one interface sends.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = RepairStep)]
pub struct Step {
    /// Name of the interface.
    pub interface: String,
    /// The repair is refused on any other instance of it.
    pub instance: String,
    /// Where the messages go.
    pub destinations: Vec<String>,
    /// Their number.
    pub messages: u64,
    /// For each destination, how many of them it has already.
    pub already_delivered: Vec<u64>,
    /// For each destination, the origins of the first 1,000.
    pub origins: Vec<Vec<u64>>,
    /// For each destination, the origins of the first 1,000 later messages that it gets again.
    pub repeated_origins: Vec<Vec<u64>>,
    /// The first new sequence; 0 until there is one.
    pub first_sequence: u64,
    /// Later messages of the same keys that are delivered already. This and the next counts are sums over the destinations.
    pub overtaken_by_key: u64,
    /// Later delivered messages that are sent again.
    pub repeated: u64,
    /// Later delivered messages that are not, so that the receiver ends with an earlier message.
    pub out_of_order: u64,
    /// Waiting, parked or failed copies that are replaced.
    pub withdrawn: u64,
    /// Later undelivered messages that move behind the repaired ones.
    pub moved: u64,
    /// Withdrawn or moved messages that may have been sent.
    pub possibly_delivered: u64,
    /// Why it is not finished; empty otherwise.
    pub error: String,
    /// True if it may have been executed in spite of the error, in whole or in part.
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
    /// Their number.
    pub messages: u64,
    /// The first 1,000.
    pub sequences: Vec<u64>,
}

type Findings = fn(&RepairMessagesResponse) -> &[RepairFinding];

/// The lists of a response: their names for programs, and how their sentences begin.
const EFFECTS: [(&str, &str, Findings); 3] = [
    ("left_out", "Left out, because", |it| &it.left_out),
    (
        "partly_left_out",
        "Left out for some destinations, because",
        |it| &it.partly_left_out,
    ),
    ("outdated", "Sent although", |it| &it.outdated),
];

/// Says why messages are left out or outdated.
pub const fn reason_text(reason: RepairReason) -> &'static str {
    match reason {
        RepairReason::Unspecified => "they are undelivered, canceled, edited, or older copies",
        RepairReason::Cancelled => "they were canceled or corrected",
        RepairReason::Discarded => "an operator has discarded them",
        RepairReason::Dismissed => "an operator has dismissed their rejection",
        RepairReason::Edited => "an operator has edited them, and the original undoes the edit",
        RepairReason::EditNotKept => {
            "they were edited for their destination, and that version is not kept"
        }
        RepairReason::Replaced => "a newer version has replaced them",
        RepairReason::NotKept => "their payload or original is no longer kept",
        RepairReason::EditsFull => "they have reached the limit of edits",
        RepairReason::SentAgain => "the same messages have been resent or reprocessed before",
        RepairReason::Delivered => "a destination has them already, or may have",
        RepairReason::NotDelivered => "they were not delivered",
        RepairReason::OtherOutcome => "their newest copy does not match at these destinations",
        RepairReason::LaterCopy => "a later copy of them is selected too",
        RepairReason::NoDestination => "their interface has none of these destinations",
    }
}

impl Plan {
    /// The plan as data.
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
                findings.extend(list(&part.response).iter().map(|it| Finding {
                    interface: part.request.interface.clone(),
                    effect: effect.to_owned(),
                    reason: word(it.reason().as_str_name(), "REPAIR_REASON_"),
                    messages: it.messages,
                    sequences: it.sequences.clone(),
                }));
            }
        }
        Report {
            plan_id: self.id.clone(),
            reprocess: self.repair.kind == RepairKind::Reprocess,
            selected: self
                .parts
                .iter()
                .map(|it| it.request.sequences.len() as u64)
                .sum(),
            sent_before: self.appended_before(),
            steps: self.parts.iter().flat_map(Part::steps).collect(),
            left_out,
            findings,
            notes: self.notes.clone(),
            warnings: self.warnings(),
        }
    }

    /// Number of selected messages that are left out for such a reason.
    pub fn left_out(&self, is_meant: impl Fn(RepairReason) -> bool) -> u64 {
        let findings = self.parts.iter().flat_map(|it| &it.response.left_out);
        findings
            .filter(|it| is_meant(it.reason()))
            .map(|it| it.messages)
            .sum()
    }

    /// Says what is left out or outdated, and what the search could not examine.
    pub fn findings(&self) -> Vec<String> {
        let sentences = EFFECTS
            .iter()
            .flat_map(|(_, start, list)| self.sentences(start, *list));
        sentences.chain(self.notes.iter().cloned()).collect()
    }

    /// Says only what is outdated.
    pub(super) fn outdated(&self) -> Vec<String> {
        let [.., (_, start, list)] = EFFECTS;
        self.sentences(start, list)
    }

    fn sentences(&self, start: &str, list: Findings) -> Vec<String> {
        let mut by_reason = BTreeMap::<_, (u64, Vec<String>)>::new();
        for part in &self.parts {
            for finding in list(&part.response) {
                let (count, named) = by_reason.entry(finding.reason()).or_default();
                *count += finding.messages;
                let sequences = finding.sequences.iter().take(NAMED_MAX - named.len());
                named.extend(sequences.map(|it| format!("{} #{it}", part.request.interface)));
            }
        }
        Vec::from_iter(by_reason.into_iter().map(|(reason, (count, named))| {
            let which = match named.len() as u64 {
                0 => String::new(),
                all if all == count => format!(" ({})", named.join(", ")),
                _ => format!(" ({} and others)", named.join(", ")),
            };
            format!(
                "{start} {}: {}{which}.",
                reason_text(reason),
                counted(count, "message")
            )
        }))
    }

    /// A sentence for each destination's name that has a count.
    fn by_destination(
        &self,
        count: fn(&DestinationRepair) -> u64,
        sentence: fn(&str, u64) -> String,
    ) -> Vec<String> {
        let mut sums = BTreeMap::<&str, u64>::new();
        for destination in self
            .parts
            .iter()
            .filter(|it| it.error.is_empty())
            .flat_map(|it| &it.response.destinations)
        {
            *sums.entry(&destination.name).or_default() += count(destination);
        }
        sums.into_iter()
            .filter(|(_, sum)| *sum > 0)
            .map(|(name, sum)| sentence(name, sum))
            .collect()
    }

    /// Says what happens to undelivered messages.
    pub fn effects(&self) -> Vec<String> {
        [
            self.by_destination(
                |it| it.withdrawn,
                |name, count| {
                    format!(
                        "{name} gets only the new version of {}.",
                        counted(count, "waiting, parked or failed message")
                    )
                },
            ),
            self.by_destination(
                |it| it.moved,
                |name, count| {
                    format!(
                        "{name} gets {} behind them, unchanged.",
                        counted(count, "later undelivered message")
                    )
                },
            ),
        ]
        .concat()
    }

    /// What an operator has to know about repeats, order, and what is left out.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = [
            self.by_destination(
                |it| it.already_delivered,
                |name, count| {
                    format!(
                        "{name} already has {count} of these messages. It gets them a second \
                     time, possibly after later messages about the same patient or order."
                    )
                },
            ),
            self.by_destination(
                |it| it.possibly_delivered,
                |name, count| {
                    format!(
                        "{name} may have been sent {} before, and would then get them twice.",
                        counted(count, "unacknowledged message")
                    )
                },
            ),
            self.by_destination(
                |it| it.repeated,
                |name, count| {
                    format!(
                        "{name} also gets {} again, so that it ends in the right state.",
                        counted(count, "later delivered message")
                    )
                },
            ),
            self.by_destination(
                |it| it.out_of_order,
                |name, count| {
                    format!(
                        "Out of order: {name} has {} of the same keys that it does not get \
                     again. A canceled order can come back that way.",
                        counted(count, "later message")
                    )
                },
            ),
            self.by_destination(
                |it| it.later_dead_letters,
                |name, count| {
                    format!(
                        "{name} still lacks {} of the same keys; redrive those afterward.",
                        counted(count, "later dead letter")
                    )
                },
            ),
        ]
        .concat();
        if self.repair.kind == RepairKind::Reprocess && self.messages() > 0 {
            warnings.push(
                "The stages run again, so their side effects happen again. What they \
                     filter now is not sent."
                    .to_owned(),
            );
            let all = self
                .parts
                .iter()
                .flat_map(|it| &it.response.destinations)
                .map(|it| &it.name);
            let named = &self.repair.destinations;
            let unnamed =
                BTreeSet::from_iter(all.filter(|it| !named.is_empty() && !named.contains(it)));
            warnings.extend(unnamed.into_iter().take(NAMED_MAX).map(|name| {
                format!(
                    "{name} is not named: what was released for it is not repaired, and a \
                     message that the stages now route only there may be filtered."
                )
            }));
            if self.parts.iter().any(|it| it.response.stages_set_keys) {
                warnings.push(
                    "Stages may have set the keys. Copies keep them: if those were wrong too, a stage \
                     must set the right ones, and all later delivered messages must be selected."
                        .to_owned(),
                );
            }
        }
        warnings.extend((!self.has_level_6).then(|| before_level_6::WARNING.to_owned()));
        warnings.extend(self.findings());
        warnings
    }
}

impl Part {
    fn steps(&self) -> Vec<Step> {
        let response = &self.response;
        let mut destinations =
            Vec::from_iter(response.destinations.iter().filter(|it| it.messages > 0));
        if destinations.is_empty() && !response.is_finished {
            destinations.extend(&response.destinations);
        }
        let is_resend = self.request.kind() == RepairKind::Resend;
        let groups = destinations.chunks(if is_resend { 1 } else { usize::MAX });
        Vec::from_iter(groups.map(|group| {
            let sum = |count: fn(&DestinationRepair) -> u64| group.iter().map(|it| count(it)).sum();
            Step {
                interface: self.request.interface.clone(),
                instance: self.instance.clone(),
                destinations: group.iter().map(|it| it.name.clone()).collect(),
                messages: if is_resend {
                    group[0].messages
                } else {
                    response.messages
                },
                already_delivered: group.iter().map(|it| it.already_delivered).collect(),
                origins: group.iter().map(|it| it.origins.clone()).collect(),
                repeated_origins: group.iter().map(|it| it.repeated_origins.clone()).collect(),
                first_sequence: group
                    .iter()
                    .map(|it| it.first_sequence)
                    .filter(|it| *it > 0)
                    .min()
                    .unwrap_or(0),
                overtaken_by_key: sum(|it| it.overtaken_by_key),
                repeated: sum(|it| it.repeated),
                out_of_order: sum(|it| it.out_of_order),
                withdrawn: sum(|it| it.withdrawn),
                moved: sum(|it| it.moved),
                possibly_delivered: sum(|it| it.possibly_delivered),
                error: self.error.clone(),
                unknown: self.is_unknown,
            }
        }))
    }
}

impl Step {
    /// Formats as `3 messages of LAB for lis`, followed by the first new sequence once there is one.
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
