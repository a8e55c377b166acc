//! The messages that the HL7 demo sends: generated orders and admissions, or the user's files.

use std::collections::HashSet;
use std::path::Path;

use anyhow::{Context, Result};
use bytes::Bytes;
use ordo_cli_support::files::list_hl7_files;
use ordo_client::Uuid;
use ordo_hl7::message::Hl7Message;
use ordo_hl7::msh::{Msh, printable};

use super::routing::FACILITIES;
use super::{Args, INTENSIVE, INTERFACES, SURGERY, WARDS};
use crate::orders::OrderGenerator;

/// One in this many generated messages is a patient admission instead of an order.
const ADMISSION_EVERY: usize = 5;
/// One in this many messages of the first interface is an incomplete order, to show a refusal reaching the sender.
const INCOMPLETE_EVERY: usize = 12;
/// Id of the patient whose first order on the `wards` interface fails, which parks that patient's later orders.
const PATIENT: u32 = 4711;
/// The beginning of a valid order's ORC segment. `INCOMPLETE` lacks the order control code, so the stage `validate`
/// rejects the order. `LOCAL_CODE` has a ward's nonstandard code, which passes `validate` and fails in `enrich`.
const COMPLETE: &str = "\rORC|NW|";
const INCOMPLETE: &str = "\rORC||";
const LOCAL_CODE: &str = "\rORC|NEW|";

/// An HL7 message that the demo's hospital sends, with the header fields that the demo displays and checks.
#[derive(Clone)]
pub struct DemoMessage {
    /// Names the message in output and errors: the file name, or the control id of a generated message.
    pub label: String,
    /// Ordo's message id, derived from the HL7 header; `None` if the header can't be parsed.
    pub id: Option<Uuid>,
    /// The HL7 control id (MSH-10), by which the laboratories identify the message.
    pub control_id: String,
    /// The control id for display: printable characters only, truncated to fit a column.
    pub display_id: String,
    /// The HL7 message type (MSH-9).
    pub message_type: String,
    /// The raw HL7 message.
    pub payload: Bytes,
}

impl DemoMessage {
    /// Creates a message from its payload. Header fields that can't be parsed are left empty.
    pub fn new(label: String, payload: Bytes) -> Self {
        let msh = Msh::scan(&payload).ok();
        let control_id = msh
            .and_then(|msh| msh.control_id().ok())
            .unwrap_or_default();
        Self {
            display_id: printable(control_id, 20),
            control_id: String::from_utf8_lossy(control_id).into_owned(),
            id: msh.and_then(|msh| msh.message_id().ok()),
            message_type: msh
                .map(|msh| msh.message_type().to_string())
                .unwrap_or_default(),
            label,
            payload,
        }
    }

    /// Returns the patient's identifier (PID-3.1), or an empty vector if there is none.
    pub fn patient(&self) -> Vec<u8> {
        let message = Hl7Message::read(&self.payload).ok();
        let identifier = message.and_then(|message| message.field("PID", 3));
        identifier.map_or_else(Vec::new, |field| field.component(1).to_vec())
    }
}

/// All messages that the demo's hospital sends.
pub struct DemoMessages {
    /// The messages of each interface, in sending order.
    pub by_interface: [Vec<DemoMessage>; INTERFACES.len()],
    /// The orders that are scripted to fail. `None` for the user's files, with `--no-faults`, or if there are too few
    /// messages.
    failures: Option<ScriptedFailures>,
    /// True for generated orders, whose sender waits for the verdict of `validate`. False for the user's files, any number
    /// of which may be invalid on purpose.
    pub are_generated: bool,
}

/// Positions, within their interfaces, of the orders that are scripted to fail.
#[derive(Clone, Copy)]
struct ScriptedFailures {
    /// Position on [`INTENSIVE`] of the poison order, which crashes every worker that enriches it.
    poison: usize,
    /// Position on [`SURGERY`] of an order that fails in `enrich` and holds all later messages.
    blocking: usize,
    /// Positions on [`WARDS`] of three orders for one patient. The first fails in `enrich`, which parks the other two.
    patient: [usize; 3],
}

impl ScriptedFailures {
    /// Chooses the positions of the scripted failures, for interfaces that have `messages` messages each. Returns
    /// `None` for fewer than 10.
    fn among(messages: usize) -> Option<Self> {
        let middle = messages / 2;
        (messages >= 10).then_some(Self {
            poison: messages / 10,
            blocking: messages / 6,
            patient: [middle, middle + 2, middle + 4],
        })
    }
}

impl DemoMessages {
    /// Generates the messages or reads them from files, as the command line specifies.
    pub fn of(args: &Args) -> Result<Self> {
        let files = match &args.dir {
            Some(directory) => list_hl7_files(directory)?.into(),
            None => args.file.clone(),
        };
        if files.is_empty() {
            return Ok(Self::generate(args));
        }
        let mut by_interface = <[Vec<DemoMessage>; INTERFACES.len()]>::default();
        for (number, path) in files.iter().enumerate() {
            by_interface[number % INTERFACES.len()].push(read(path)?);
        }
        Ok(Self {
            by_interface,
            failures: None,
            are_generated: false,
        })
    }

    fn generate(args: &Args) -> Self {
        let count = args.messages as usize;
        let story = if args.no_faults {
            None
        } else {
            ScriptedFailures::among(count / INTERFACES.len())
        };
        let mut generators: Vec<_> = INTERFACES
            .iter()
            .zip(args.seed..)
            .map(|((_, prefix), seed)| OrderGenerator::new(*prefix, seed).facilities(FACILITIES))
            .collect();
        let mut by_interface = <[Vec<DemoMessage>; INTERFACES.len()]>::default();
        for number in 0..count {
            let place = number / INTERFACES.len();
            let index = number % INTERFACES.len();
            let flaw = flaw_of(index, place, story);
            let is_patients =
                index == WARDS && story.is_some_and(|story| story.patient.contains(&place));
            let generator = &mut generators[index];
            let order = if is_patients {
                generator.next_order_for(PATIENT)
            } else if flaw.is_some() || !(place + 1).is_multiple_of(ADMISSION_EVERY) {
                generator.next_order()
            } else {
                generator.next_admission()
            };
            let payload = match flaw {
                Some(flaw) => replaced(&order.payload, COMPLETE, flaw),
                None => order.payload,
            };
            by_interface[index].push(DemoMessage::new(order.control_id, payload));
        }
        Self {
            by_interface,
            failures: story,
            are_generated: true,
        }
    }

    /// Returns true if the run includes the scripted failures: a worker crash, a stage outage, a held interface and a
    /// held key.
    pub fn have_scripted_failures(&self) -> bool {
        self.failures.is_some()
    }

    /// Returns the id of the poison order, which crashes every worker that enriches it, if the run has one.
    pub fn poison_id(&self) -> Option<Uuid> {
        self.by_interface[INTENSIVE][self.failures?.poison].id
    }

    /// Returns the total number of messages on all interfaces.
    pub fn count(&self) -> u64 {
        self.by_interface.iter().flatten().count() as u64
    }
}

/// Returns the faulty beginning of the ORC segment for the message at position `place` of interface `index`, or `None`
/// if that message is to be valid.
fn flaw_of(index: usize, place: usize, story: Option<ScriptedFailures>) -> Option<&'static str> {
    match (index, story) {
        (0, _) if (place + 1).is_multiple_of(INCOMPLETE_EVERY) => Some(INCOMPLETE),
        (SURGERY, Some(story)) if place == story.blocking => Some(LOCAL_CODE),
        (WARDS, Some(story)) if place == story.patient[0] => Some(LOCAL_CODE),
        _ => None,
    }
}

/// Returns true if the order control field (ORC-1) has a ward's nonstandard code.
pub fn has_local_code(payload: &[u8]) -> bool {
    String::from_utf8_lossy(payload).contains(LOCAL_CODE)
}

/// Replaces a ward's nonstandard order control code with the standard one, as an operator would after asking the ward.
pub fn with_standard_code(payload: &[u8]) -> Bytes {
    replaced(payload, LOCAL_CODE, COMPLETE)
}

fn replaced(payload: &[u8], from: &str, to: &str) -> Bytes {
    let text = String::from_utf8_lossy(payload).replace(from, to);
    text.into()
}

fn read(path: &Path) -> Result<DemoMessage> {
    let payload = std::fs::read(path).with_context(|| path.display().to_string())?;
    let label = path
        .file_name()
        .unwrap_or(path.as_os_str())
        .to_string_lossy()
        .into_owned();
    Ok(DemoMessage::new(label, payload.into()))
}

/// Counts the messages whose bytes equal those of an earlier message, apart from the timestamp (MSH-7) and the control
/// id (MSH-10). A laboratory can't tell such messages from duplicates that arose in transit.
pub fn count_content_duplicates<'a>(messages: impl Iterator<Item = &'a DemoMessage>) -> u64 {
    let mut seen = HashSet::new();
    let repeated = messages.filter(|message| !seen.insert(effect(&message.payload)));
    repeated.count() as u64
}

/// Returns the parts of a message that define its content: the header fields except MSH-7 and MSH-10, and the body.
fn effect(payload: &[u8]) -> Vec<Vec<u8>> {
    let Ok(msh) = Msh::scan(payload) else {
        return vec![payload.to_vec()];
    };
    let fields = (2..=25)
        .filter(|number| !matches!(number, 7 | 10))
        .map(|number| msh.field(number).to_vec());
    let body = payload
        .iter()
        .position(|byte| matches!(byte, b'\r' | b'\n'));
    let body = body.map_or(&[][..], |end| &payload[end..]);
    fields.chain([body.to_vec()]).collect()
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::stages::{StageResult, validate};

    fn message(text: &str) -> DemoMessage {
        DemoMessage::new("x".to_owned(), Bytes::copy_from_slice(text.as_bytes()))
    }

    #[test]
    fn the_same_order_under_another_control_id_has_the_same_effect() {
        let one = message("MSH|^~\\&|A|B|C|D|2026||ORM^O01|1|P|2.3\rPID|1||7\r");
        let again = message("MSH|^~\\&|A|B|C|D|2027||ORM^O01|2|P|2.3\rPID|1||7\r");
        let other = message("MSH|^~\\&|A|B|C|D|2027||ORM^O01|3|P|2.3\rPID|1||8\r");
        assert_eq!(
            count_content_duplicates([&one, &again, &other].into_iter()),
            1
        );
        assert_eq!(
            (one.control_id.as_str(), one.message_type.as_str()),
            ("1", "ORM^O01")
        );
    }

    #[test]
    fn a_message_without_a_control_id_has_no_identity() {
        assert!(
            message("MSH|^~\\&|A|B|C|D|2026||ORM^O01||P|2.3\r")
                .id
                .is_none()
        );
        assert!(message("hello").id.is_none());
    }

    #[test]
    fn generated_orders_have_a_story_if_there_are_enough() {
        let messages = |messages, no_faults| {
            DemoMessages::generate(&Args {
                messages,
                rate: 20.0,
                file: Vec::new(),
                dir: None,
                no_faults,
                secure: false,
                keep: false,
                seed: 1,
            })
        };
        for count in [40, 60, 97, 200, 1_000] {
            let all = messages(count, false);
            assert!(
                all.have_scripted_failures() && all.poison_id().is_some(),
                "{count}"
            );
            assert_eq!(all.count(), count);
            let is_valid =
                |payload: &[u8]| matches!(validate(payload), StageResult::Complete { .. });
            for index in [INTENSIVE, SURGERY, WARDS] {
                let orders = all.by_interface[index].iter();
                assert!(orders.clone().all(|order| is_valid(&order.payload)));
                let wrong: Vec<_> = orders
                    .filter(|order| has_local_code(&order.payload))
                    .collect();
                assert_eq!(wrong.len(), usize::from(index != INTENSIVE), "{count}");
                assert!(
                    wrong
                        .iter()
                        .all(|order| !has_local_code(&with_standard_code(&order.payload)))
                );
            }
            let patients = all.by_interface[WARDS].iter().map(DemoMessage::patient);
            assert_eq!(patients.filter(|patient| patient == b"4711").count(), 3);
        }
        assert!(
            !messages(39, false).have_scripted_failures()
                && !messages(200, true).have_scripted_failures()
        );
    }
}
