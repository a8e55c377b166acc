//! The simulated laboratory's records of received messages, and their comparison with the expected messages.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use ordo_hl7::msh::Msh;

use super::{LabAnswer, LabConfig};

/// Interface name under which a message is recorded if its MSH-10 does not end in `-` and a number.
pub const UNNUMBERED: &str = "(unnumbered)";

/// Counts of everything that a laboratory has received, on all interfaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LabSummary {
    /// The counts for each interface, keyed by interface name.
    pub interfaces: BTreeMap<String, LabInterface>,
    /// Number of connections accepted.
    pub connections: u64,
    /// Number of messages without a readable header or control id.
    pub unreadable: u64,
    /// Number of connections closed because of an MLLP framing error.
    pub framing_errors: u64,
}

impl LabSummary {
    /// Returns the number of messages filed on all interfaces.
    pub fn filed(&self) -> u64 {
        self.interfaces
            .values()
            .map(|interface| interface.filed)
            .sum()
    }
}

/// A laboratory's message counts for one interface.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LabInterface {
    /// Number of messages received, including repeats and refused messages.
    pub received: u64,
    /// Number of messages filed (stored) by the laboratory.
    pub filed: u64,
    /// Number of filed messages whose control id ends in a higher number than that of every message filed before.
    pub in_order: u64,
    /// Number of filed messages whose control id ends in a number that is not higher than one filed before.
    pub out_of_order: u64,
    /// Number of gaps in the numbering: control id numbers between 1 and the highest filed number that were never
    /// filed. Only the sender can tell whether those messages were skipped or lost.
    pub missing: u64,
    /// Number of received messages whose control id had arrived before, whether or not it was filed then.
    pub repeats: u64,
    /// Number of messages filed although the same content was already filed: equal bytes apart from MSH-7 and MSH-10.
    pub duplicated_effects: u64,
    /// Number of messages answered with an error or a rejection (AE, AR, CE or CR).
    pub refused: u64,
    /// Number of messages that got no reply, or a reply with the wrong control id.
    pub unanswered: u64,
}

/// Comparison of the messages a laboratory filed with those it should have filed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LabJudgement {
    /// Number of messages that the laboratory should have filed.
    pub expected: u64,
    /// Number of distinct control ids that the laboratory filed.
    pub filed: u64,
    /// Control ids that were expected but not filed, in the expected order.
    pub lost: Vec<String>,
    /// Control ids that were filed but not expected, in filing order.
    pub unexpected: Vec<String>,
    /// Number of expected messages that were filed after a message that they should have preceded.
    pub out_of_order: u64,
    /// Number of received messages whose control id had arrived before, as in [`LabInterface`].
    pub repeats: u64,
    /// Number of messages filed although the same content was already filed, as in [`LabInterface`].
    pub duplicated_effects: u64,
}

impl LabJudgement {
    /// Returns true if no message was lost, unexpected, out of order or filed twice. Repeats that the laboratory
    /// discarded are allowed.
    pub fn is_clean(&self) -> bool {
        self.lost.is_empty()
            && self.unexpected.is_empty()
            && self.out_of_order == 0
            && self.duplicated_effects == 0
    }
}

#[derive(Default)]
pub(super) struct Records {
    interfaces: BTreeMap<String, InterfaceRecords>,
    pub(super) connections: u64,
    pub(super) unreadable: u64,
    pub(super) framing_errors: u64,
}

#[derive(Default)]
struct InterfaceRecords {
    counts: LabInterface,
    /// The filed control ids, in filing order.
    filed: Vec<String>,
    /// For each control id: how many times it arrived, and whether it has been filed.
    arrived: BTreeMap<String, (u64, bool)>,
    numbers: BTreeSet<u64>,
    /// Content digests of the filed messages. 64 bits make collisions negligible at a demo's volume.
    effects: BTreeSet<u64>,
    messages: Vec<Bytes>,
}

pub(super) struct LabArrival<'a> {
    pub(super) control_id: &'a str,
    pub(super) number: Option<u64>,
    pub(super) msh: &'a Msh<'a>,
    pub(super) payload: &'a Bytes,
}

/// Returns the interface name under which a control id is recorded, and the number at the end of the id, if any.
/// `fixed` overrides the name, which otherwise is the id's prefix.
pub(super) fn classify_control_id<'a>(
    fixed: Option<&'a str>,
    control_id: &'a str,
) -> (&'a str, Option<u64>) {
    let numbered = control_id
        .rsplit_once('-')
        .filter(|(prefix, digits)| {
            !prefix.is_empty()
                && !digits.is_empty()
                && digits.bytes().all(|byte| byte.is_ascii_digit())
        })
        .and_then(|(prefix, digits)| Some((prefix, digits.parse().ok()?)));
    match (fixed, numbered) {
        (Some(fixed), numbered) => (fixed, numbered.map(|(_, number)| number)),
        (None, Some((prefix, number))) => (prefix, Some(number)),
        (None, None) => (UNNUMBERED, None),
    }
}

impl Records {
    pub(super) fn arrived(&self, interface: &str, control_id: &str) -> u64 {
        let arrived = |record: &InterfaceRecords| {
            record
                .arrived
                .get(control_id)
                .map_or(0, |(count, _)| *count)
        };
        self.interfaces.get(interface).map_or(0, arrived)
    }

    pub(super) fn receive(
        &mut self,
        interface: &str,
        arrival: &LabArrival<'_>,
        answer: &LabAnswer,
        config: &LabConfig,
    ) {
        let record = self.interfaces.entry(interface.to_owned()).or_default();
        record.counts.received += 1;
        if config.keep_messages {
            record.messages.push(arrival.payload.clone());
        }
        let (count, filed) = record
            .arrived
            .entry(arrival.control_id.to_owned())
            .or_default();
        if *count > 0 {
            record.counts.repeats += 1;
        }
        *count += 1;
        let files = answer.files() && !(*filed && config.discard_repeats);
        *filed |= files;
        match answer {
            LabAnswer::Accept
            | LabAnswer::AcceptAndClose
            | LabAnswer::AcceptTwice
            | LabAnswer::AcceptLate(_)
            | LabAnswer::CommitThen(_)
            | LabAnswer::Bytes(_) => {}
            LabAnswer::Error(_) | LabAnswer::Reject(_) => record.counts.refused += 1,
            LabAnswer::Silence
            | LabAnswer::FileSilently
            | LabAnswer::FileAndClose
            | LabAnswer::Drop
            | LabAnswer::Mismatch => record.counts.unanswered += 1,
        }
        if files {
            record.file(arrival);
        }
    }

    pub(super) fn summary(&self) -> LabSummary {
        LabSummary {
            interfaces: self
                .interfaces
                .iter()
                .map(|(name, record)| (name.clone(), record.counts()))
                .collect(),
            connections: self.connections,
            unreadable: self.unreadable,
            framing_errors: self.framing_errors,
        }
    }

    pub(super) fn filed(&self, interface: &str) -> Vec<String> {
        self.interfaces
            .get(interface)
            .map(|record| record.filed.clone())
            .unwrap_or_default()
    }

    pub(super) fn messages(&self, interface: &str) -> Vec<Bytes> {
        self.interfaces
            .get(interface)
            .map(|record| record.messages.clone())
            .unwrap_or_default()
    }

    pub(super) fn judge(&self, interface: &str, expected: &[String]) -> LabJudgement {
        let nothing = InterfaceRecords::default();
        let record = self.interfaces.get(interface).unwrap_or(&nothing);
        let place: BTreeMap<&str, usize> = expected.iter().map(String::as_str).zip(0..).collect();
        let mut seen = BTreeSet::new();
        let mut unexpected = Vec::new();
        let mut out_of_order = 0;
        let mut furthest = None;
        for control_id in &record.filed {
            if !seen.insert(control_id.as_str()) {
                continue;
            }
            match place.get(control_id.as_str()) {
                None => unexpected.push(control_id.clone()),
                Some(place) if furthest.is_some_and(|furthest| *place < furthest) => {
                    out_of_order += 1
                }
                Some(place) => furthest = Some(*place),
            }
        }
        LabJudgement {
            expected: expected.len() as u64,
            filed: seen.len() as u64,
            lost: expected
                .iter()
                .filter(|id| !seen.contains(id.as_str()))
                .cloned()
                .collect(),
            unexpected,
            out_of_order,
            repeats: record.counts.repeats,
            duplicated_effects: record.counts.duplicated_effects,
        }
    }
}

impl InterfaceRecords {
    fn file(&mut self, arrival: &LabArrival<'_>) {
        self.counts.filed += 1;
        self.filed.push(arrival.control_id.to_owned());
        if let Some(number) = arrival.number {
            if self.numbers.last().is_none_or(|highest| number > *highest) {
                self.counts.in_order += 1;
            } else {
                self.counts.out_of_order += 1;
            }
            self.numbers.insert(number);
        }
        if !self
            .effects
            .insert(content_digest(arrival.msh, arrival.payload))
        {
            self.counts.duplicated_effects += 1;
        }
    }

    fn counts(&self) -> LabInterface {
        let highest = self.numbers.last().copied().unwrap_or(0);
        let filed = self.numbers.range(1..).count() as u64;
        LabInterface {
            missing: highest - filed,
            ..self.counts
        }
    }
}

/// Hashes a message's content: everything except the timestamp (MSH-7) and the control id (MSH-10).
fn content_digest(msh: &Msh<'_>, payload: &[u8]) -> u64 {
    // Use fixed hash keys. The digest never leaves the process, but runs should be reproducible.
    let mut hasher = DefaultHasher::new();
    for number in (2..=25).filter(|number| !matches!(number, 7 | 10)) {
        msh.field(number).hash(&mut hasher);
    }
    let body = payload
        .iter()
        .position(|byte| matches!(byte, b'\r' | b'\n'))
        .map_or(&[][..], |end| &payload[end..]);
    body.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_ids_are_booked_by_prefix_and_number() {
        assert_eq!(classify_control_id(None, "RAD-000017"), ("RAD", Some(17)));
        assert_eq!(classify_control_id(None, "A-B-3"), ("A-B", Some(3)));
        for id in [
            "Q1283",
            "-5",
            "RAD-",
            "RAD-1x",
            "RAD-99999999999999999999999",
            "C8E-D58C80DB0FDE",
        ] {
            assert_eq!(classify_control_id(None, id), (UNNUMBERED, None), "{id}");
        }
        assert_eq!(
            classify_control_id(Some("west"), "RAD-000017"),
            ("west", Some(17))
        );
        assert_eq!(classify_control_id(Some("west"), "Q1283"), ("west", None));
    }
}
