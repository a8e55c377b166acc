//! The HL7 demo's final check: compares the outcome that Ordo reports for every sequence with what the laboratories
//! filed.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt::Write;
use std::time::Duration;

use ordo_client::Uuid;
use ordo_client::proto::Interface;
use ordo_format::{Row, table};
use serde::Serialize;

use super::faults::Faults;
use super::feed::FeedOutcome;
use super::follower::{InterfaceObservations, SequenceOutcome};
use super::messages::{DemoMessage, count_content_duplicates};
use super::outage::StageOutage;
use super::routing::{LABS, is_for};
use super::security::SecurityReport;
use crate::lab::Lab;

/// Final report of the demonstration.
#[derive(Debug, Serialize)]
pub struct Report {
    clean: bool,
    /// The sender's counts for each interface.
    hospital: Vec<Hospital>,
    /// The delivery counts for each pair of interface and laboratory.
    labs: Vec<Account>,
    problems: Vec<String>,
    /// Latency from the hospital's send to the arrival at a laboratory, measured at the two MLLP endpoints.
    from_sent: Option<Latency>,
    /// Latency from the gateway's acknowledgment to the arrival at a laboratory.
    from_accepted: Option<Latency>,
    faults: Option<Faults>,
    stage_outage: Option<StageOutage>,
    /// The results of the security steps; `None` without `--secure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security: Option<SecurityReport>,
}

/// The inputs to the final check of one interface.
pub struct InterfaceEvidence<'a> {
    /// Messages that the hospital sent.
    pub messages: &'a [DemoMessage],
    /// How the gateway replied to the hospital's messages.
    pub feed: &'a FeedOutcome,
    /// The outcomes observed while the messages were processed and delivered.
    pub observations: &'a InterfaceObservations,
    /// The interface's state at the end of the run.
    pub state: &'a Interface,
    /// True if order is required only among the messages of each patient, and not across the whole interface.
    pub by_patient: bool,
}

/// Counts of the messages that the hospital sent on one interface.
#[derive(Clone, Debug, Default, Serialize)]
struct Hospital {
    interface: String,
    sent: u64,
    accepted: u64,
    /// Number of accepted messages that had the same id as an earlier message.
    repeated: u64,
    refused: u64,
    /// Number of messages that finished their stages before an earlier message and had to wait for it.
    early: u64,
}

/// Ordo's delivery counts for one interface and laboratory, next to that laboratory's own counts.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Account {
    interface: String,
    lab: &'static str,
    sequences: u64,
    delivered: u64,
    /// Number of sequences that were routed only to the other laboratory.
    passed: u64,
    /// Number of skipped sequences, keyed by skip reason.
    skipped: BTreeMap<String, u64>,
    /// Number of delivered messages whose control id (MSH-10) equals that of an earlier message from another sender.
    /// The laboratory discards these as duplicates.
    same_control_id: u64,
    /// Number of messages that the laboratory filed. This count and those below come from the laboratory's records.
    filed: u64,
    repeats_on_the_wire: u64,
    out_of_order: u64,
    lost: u64,
    unexpected: u64,
    duplicated_effects: u64,
}

/// Distribution of delivery times, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Latency {
    count: u64,
    min_ms: f64,
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
}

impl Latency {
    /// Computes the distribution of latency samples; `None` if there are none.
    fn of(mut samples: Vec<Duration>) -> Option<Self> {
        samples.sort_unstable();
        // Round to whole microseconds, because more digits would be false precision.
        let ms = |duration: &Duration| (duration.as_secs_f64() * 1e6).round() / 1e3;
        // Nearest-rank percentile: the smallest sample that is at least as large as `percent` percent of all samples.
        let percentile =
            |percent: usize| samples.get((samples.len() * percent).div_ceil(100).saturating_sub(1));
        Some(Self {
            count: samples.len() as u64,
            min_ms: ms(samples.first()?),
            p50_ms: ms(percentile(50)?),
            p99_ms: ms(percentile(99)?),
            max_ms: ms(samples.last()?),
        })
    }

    fn text(&self) -> String {
        let Self {
            count,
            min_ms,
            p50_ms,
            p99_ms,
            max_ms,
        } = self;
        format!(
            "min {min_ms:.2}  p50 {p50_ms:.2}  p99 {p99_ms:.2}  max {max_ms:.2} ms  ({count} messages)"
        )
    }
}

impl Report {
    /// Creates a report with the latencies and faults of a run. `add` then checks each interface.
    pub fn new(
        from_sent: Vec<Duration>,
        from_accepted: Vec<Duration>,
        faults: Option<Faults>,
    ) -> Self {
        Self {
            clean: true,
            hospital: Vec::new(),
            labs: Vec::new(),
            problems: Vec::new(),
            from_sent: Latency::of(from_sent),
            from_accepted: Latency::of(from_accepted),
            faults,
            stage_outage: None,
            security: None,
        }
    }

    /// Checks one interface and adds the results. `labs` yields each laboratory's listener for that interface.
    pub fn add<'a>(
        &mut self,
        evidence: &InterfaceEvidence<'_>,
        labs: impl Iterator<Item = &'a Lab>,
    ) {
        let InterfaceEvidence {
            feed: fed,
            observations: seen,
            state,
            ..
        } = evidence;
        self.hospital.push(Hospital {
            interface: state.name.clone(),
            sent: fed.sent(),
            accepted: fed.accepted.len() as u64,
            repeated: fed.repeated,
            refused: fed.refused,
            early: seen.early,
        });
        self.problems.extend(unaccounted(evidence));
        for (lab, books) in labs.enumerate() {
            let account = Account::of(evidence, lab, books);
            self.problems.extend(account.problems());
            self.labs.push(account);
        }
        self.clean = self.problems.is_empty();
    }

    /// Adds the result of the stage outage. Any message that failed permanently in the outage makes the check fail.
    pub fn add_outage(&mut self, outage: StageOutage) {
        let failed = ("failed in the outage", outage.failed as u64, "allowed", 0);
        self.problems.extend(differences("route", &[failed]));
        self.clean = self.problems.is_empty();
        self.stage_outage = Some(outage);
    }

    /// Returns true if no message was reordered, lost or filed twice, and all counts agree.
    pub fn is_clean(&self) -> bool {
        self.clean
    }

    /// Formats the report as human-readable text.
    pub fn text(&self, with_latency: bool) -> String {
        let sum = |count: fn(&Hospital) -> u64| self.hospital.iter().map(count).sum::<u64>();
        let mut text = format!(
            "\nOutcome of every sequence in Ordo, and what each laboratory filed:\n\n\
             {}\n\n\
             The hospital sent {} messages: {} were accepted, {} sent again, {} refused.\n\
             {} finished their stages before an earlier message and waited for it.\n",
            table(&self.labs),
            sum(|hospital| hospital.sent),
            sum(|hospital| hospital.accepted),
            sum(|hospital| hospital.repeated),
            sum(|hospital| hospital.refused),
            sum(|hospital| hospital.early),
        );
        if let Some(StageOutage { messages, failed }) = self.stage_outage {
            writeln!(
                text,
                "{messages} got errors while route was broken, and {failed} of them failed."
            )
            .expect("a String takes everything");
        }
        if with_latency {
            let figures = [
                ("sent → delivered (MLLP to MLLP)", &self.from_sent),
                ("accepted → delivered", &self.from_accepted),
            ];
            for (name, latency) in figures {
                let figures = latency
                    .as_ref()
                    .map_or_else(|| "nothing was delivered".to_owned(), Latency::text);
                write!(text, "\n{name:<32} {figures}").expect("a String takes everything");
            }
            text.push('\n');
        }
        if self.clean {
            text.push_str(
                "\nNothing was out of order, lost or filed twice; the laboratories and Ordo agree.",
            );
        } else {
            text.push_str("\nThe check FAILED:");
            for problem in &self.problems {
                write!(text, "\n  {problem}").expect("a String takes everything");
            }
        }
        text
    }
}

/// Returns a description of the problem if the cluster did not report an outcome for every sequence and every stored
/// message.
fn unaccounted(evidence: &InterfaceEvidence<'_>) -> Vec<String> {
    let InterfaceEvidence {
        feed: fed,
        observations: seen,
        state,
        ..
    } = evidence;
    let fates = || seen.fates.iter().flatten();
    let sequences: BTreeSet<u64> = fates().map(|(sequence, _)| *sequence).collect();
    let messages: BTreeSet<u64> = fates().map(|(_, fate)| fate.origin).collect();
    differences(
        &state.name,
        &[
            (
                "sequences",
                state.last_sequence,
                "with a known outcome",
                sequences.len() as u64,
            ),
            (
                "stored messages",
                fed.accepted.len() as u64 + fed.rejected,
                "with a known outcome",
                messages.len() as u64,
            ),
        ],
    )
}

/// Returns a description, prefixed with `place`, of each pair of counts that differ. A tuple is (label, count, other
/// label, other count).
fn differences(place: &str, counts: &[(&str, u64, &str, u64)]) -> Vec<String> {
    let different = counts.iter().filter(|(_, one, _, other)| one != other);
    different
        .map(|(what, one, which, other)| format!("{place}: {one} {what}, but {other} {which}"))
        .collect()
}

impl Account {
    fn of(evidence: &InterfaceEvidence<'_>, lab: usize, books: &Lab) -> Self {
        let state = evidence.state;
        let fates = &evidence.observations.fates[lab];
        let mut skipped: BTreeMap<String, u64> = BTreeMap::new();
        for reason in fates.values().filter_map(|fate| fate.skipped) {
            let reason = reason.as_str_name().trim_start_matches("SKIP_REASON_");
            let reason = reason.to_lowercase().replace('_', " ");
            *skipped.entry(reason).or_default() += 1;
        }
        let delivered = fates.values().filter(|fate| fate.skipped.is_none());
        let expected = expected(evidence, lab);
        let mut known = HashSet::new();
        let first = expected
            .iter()
            .filter(|message| known.insert(&message.control_id));
        let ids: Vec<_> = first.map(|message| message.control_id.clone()).collect();
        let same_control_id = (expected.len() - ids.len()) as u64;
        let judgement = books.judge(&state.name, &ids);
        let same = count_content_duplicates(expected.iter().copied());
        Self {
            interface: state.name.clone(),
            lab: LABS[lab],
            sequences: state.last_sequence,
            delivered: delivered.count() as u64,
            passed: state.last_sequence - fates.len() as u64,
            skipped,
            same_control_id,
            filed: judgement.filed,
            repeats_on_the_wire: judgement.repeats.saturating_sub(same_control_id),
            out_of_order: count_out_of_order(&books.filed(&state.name), evidence),
            lost: judgement.lost.len() as u64,
            unexpected: judgement.unexpected.len() as u64,
            duplicated_effects: judgement.duplicated_effects.saturating_sub(same),
        }
    }

    /// Returns a description of each count that indicates a failed check.
    fn problems(&self) -> Vec<String> {
        let delivered = self.delivered.saturating_sub(self.same_control_id);
        differences(
            &format!("{}, {}", self.interface, self.lab),
            &[
                ("delivered", delivered, "filed", self.filed),
                ("lost", self.lost, "allowed", 0),
                ("filed unexpectedly", self.unexpected, "allowed", 0),
                ("out of order", self.out_of_order, "allowed", 0),
                ("filed twice", self.duplicated_effects, "allowed", 0),
            ],
        )
    }
}

impl Row for Account {
    const HEADINGS: &'static [&'static str] = &[
        "interface",
        "lab",
        ">sequences",
        ">delivered",
        ">passed",
        "skipped",
        ">filed",
        ">repeats",
        ">out of order",
        ">lost",
        ">filed twice",
    ];

    fn cells(&self) -> Vec<String> {
        let skipped = self.skipped.iter();
        let skipped = skipped.map(|(reason, count)| format!("{reason} {count}"));
        vec![
            self.interface.clone(),
            self.lab.to_owned(),
            self.sequences.to_string(),
            self.delivered.to_string(),
            self.passed.to_string(),
            skipped.collect::<Vec<_>>().join(", "),
            self.filed.to_string(),
            self.repeats_on_the_wire.to_string(),
            self.out_of_order.to_string(),
            self.lost.to_string(),
            self.duplicated_effects.to_string(),
        ]
    }
}

/// Returns the messages that a laboratory must have filed: those that were accepted, routed to that laboratory, and not
/// skipped in the end.
fn expected<'a>(evidence: &InterfaceEvidence<'a>, lab: usize) -> Vec<&'a DemoMessage> {
    // Use each message's last outcome, because a message that was parked behind a failed order is delivered later under
    // a new sequence.
    let fates = evidence.observations.fates[lab].values();
    let last: HashMap<Uuid, &SequenceOutcome> = fates.map(|fate| (fate.id, fate)).collect();
    let is_wanted = |message: &&DemoMessage| {
        let fate = message.id.and_then(|id| last.get(&id));
        is_for(lab, &message.payload) && fate.is_none_or(|fate| fate.skipped.is_none())
    };
    let messages = evidence.messages;
    let accepted = evidence.feed.accepted.iter().map(|place| &messages[*place]);
    accepted.filter(is_wanted).collect()
}

/// Counts the messages that were filed out of order, that is, after a message that they had to precede.
fn count_out_of_order(filed: &[String], evidence: &InterfaceEvidence<'_>) -> u64 {
    let messages = evidence.messages;
    // A laboratory files only the first of several messages with the same control id. Iterate in reverse so that the
    // map keeps the first.
    let places = messages.iter().enumerate().rev();
    let places: HashMap<&str, usize> = places
        .map(|(place, message)| (message.control_id.as_str(), place))
        .collect();
    let mut late = 0;
    let mut furthest = HashMap::<Vec<u8>, usize>::new();
    for place in filed.iter().filter_map(|id| places.get(id.as_str())) {
        let patient = if evidence.by_patient {
            messages[*place].patient()
        } else {
            Vec::new()
        };
        let furthest = furthest.entry(patient).or_default();
        if *place < *furthest {
            late += 1;
        }
        *furthest = (*furthest).max(*place);
    }
    late
}

#[cfg(test)]
mod tests {

    use ordo_client::SkipReason;

    use super::*;

    fn account() -> Account {
        Account {
            interface: "surgery".to_owned(),
            lab: LABS[0],
            sequences: 100,
            delivered: 60,
            passed: 36,
            skipped: BTreeMap::from([("held key".to_owned(), 1), ("rejected".to_owned(), 3)]),
            filed: 60,
            repeats_on_the_wire: 1,
            ..Account::default()
        }
    }

    #[test]
    fn an_account_on_which_all_agree_has_no_problems() {
        assert_eq!(account().problems(), Vec::<String>::new());
        assert_eq!(account().cells().len(), Account::HEADINGS.len());
        assert_eq!(account().cells()[5], "held key 1, rejected 3");
    }

    #[test]
    fn whatever_is_wrong_is_named() {
        let wrong = Account {
            lost: 1,
            filed: 59,
            duplicated_effects: 2,
            ..account()
        };
        assert_eq!(
            wrong.problems(),
            [
                "surgery, north-lab: 60 delivered, but 59 filed",
                "surgery, north-lab: 1 lost, but 0 allowed",
                "surgery, north-lab: 2 filed twice, but 0 allowed",
            ]
        );
    }

    /// Three orders for the first laboratory, of which the first failed at first and came again as sequence 4.
    fn with_evidence(by_patient: bool, check: impl FnOnce(&InterfaceEvidence<'_>)) {
        let messages = [(1, "7"), (2, "8"), (3, "7")].map(|(number, patient)| {
            let text =
                format!("MSH|^~\\&|HIS|WARD|LIS|LAB|1||ORM^O01|{number}|P|2.3\rPID|1||{patient}\r");
            DemoMessage::new(number.to_string(), text.into())
        });
        let fate = |place: usize, skipped| SequenceOutcome {
            id: messages[place].id.unwrap(),
            origin: place as u64 + 1,
            skipped,
        };
        let mut seen = InterfaceObservations::default();
        seen.fates[0] = BTreeMap::from([
            (1, fate(0, Some(SkipReason::Rejected))),
            (2, fate(1, None)),
            (3, fate(2, Some(SkipReason::HeldKey))),
            (4, fate(0, None)),
        ]);
        let fed = FeedOutcome {
            accepted: vec![0, 1, 2],
            ..FeedOutcome::default()
        };
        let state = Interface {
            name: "wards".to_owned(),
            last_sequence: 5,
            ..Interface::default()
        };
        check(&InterfaceEvidence {
            messages: &messages,
            feed: &fed,
            observations: &seen,
            state: &state,
            by_patient,
        });
    }

    #[test]
    fn the_last_outcome_of_a_message_counts() {
        with_evidence(true, |evidence| {
            let expected = |lab| {
                let messages = expected(evidence, lab).into_iter();
                messages
                    .map(|message| message.control_id.as_str())
                    .collect::<Vec<_>>()
            };
            assert_eq!(expected(0), ["1", "2"]);
            assert!(expected(1).is_empty(), "none is for the second one");
            let problems = ["wards: 5 sequences, but 4 with a known outcome"];
            assert_eq!(unaccounted(evidence), problems);
        });
    }

    #[test]
    fn messages_have_to_be_in_order_with_those_of_their_patient_or_with_all() {
        let late = |by_patient, filed: &[&str]| {
            let filed: Vec<_> = filed.iter().map(|id| (*id).to_owned()).collect();
            let mut late = 0;
            with_evidence(by_patient, |evidence| {
                late = count_out_of_order(&filed, evidence)
            });
            late
        };
        assert_eq!(
            (late(true, &["2", "1", "3"]), late(false, &["2", "1", "3"])),
            (0, 1)
        );
        assert_eq!(
            (late(true, &["3", "1", "2"]), late(false, &["1", "2", "3"])),
            (1, 0)
        );
    }

    #[test]
    fn percentiles_are_samples() {
        let samples = (1..=200).rev().map(Duration::from_millis).collect();
        let latency = Latency::of(samples).unwrap();
        assert_eq!(
            (latency.count, latency.min_ms, latency.max_ms),
            (200, 1.0, 200.0)
        );
        assert_eq!((latency.p50_ms, latency.p99_ms), (100.0, 198.0));
        assert_eq!(Latency::of(Vec::new()), None);
    }

    #[test]
    fn programs_read_the_figures_by_interface_and_laboratory() {
        let mut report = Report::new(Vec::new(), Vec::new(), None);
        report.labs.push(account());
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(json["clean"], true);
        assert_eq!(json["labs"][0]["filed"], 60);
        assert_eq!(json["labs"][0]["skipped"]["rejected"], 3);
        assert!(report.text(false).contains("held key 1, rejected 3"));
    }
}
