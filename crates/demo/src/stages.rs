//! The three example stages: validate, enrich and route.
//!
//! A stage may run twice, so each of these is a pure function of the message: it uses no clock, randomness or lookups.
//! None of them re-serializes the message, so the original bytes are preserved.
//!
//! | stage | does |
//! | --- | --- |
//! | `validate` | rejects a message that no laboratory could process, naming the segment and field; filters stray HL7 acknowledgments; sets the headers `message_type` and `control_id` |
//! | `enrich` | appends one `ZOR` segment, see [`enrich`] |
//! | `route` | sets the headers `lab` and `priority` |
//!
//! An order (`ORM`, `OML`, `OMG`, `OMI`, `OMP`) is valid only if it names a patient and orders something. Any other
//! message needs a readable header and, if it has a PID segment, a patient identifier.

use bytes::Bytes;
use ordo_client::Outcome;
use ordo_hl7::message::{Hl7Message, Hl7Segment};
use ordo_hl7::msh::{MshError, is_blank, printable};

/// The names of the example stages, in the order in which an interface should run them.
pub const DEMO_STAGES: [&str; 3] = ["validate", "enrich", "route"];

/// An example stage: a pure function from the payload to the stage's result.
pub type StageFn = fn(&[u8]) -> StageResult;

/// Returns the example stage with this name, if there is one.
pub fn demo_stage(name: &str) -> Option<StageFn> {
    match name {
        "validate" => Some(validate),
        "enrich" => Some(enrich),
        "route" => Some(route),
        _ => None,
    }
}

/// The result of running an example stage on a message.
#[derive(Clone, PartialEq, Eq)]
pub enum StageResult {
    /// The stage succeeded.
    Complete {
        /// The new payload; `None` if the payload is unchanged.
        payload: Option<Bytes>,
        /// Headers to set on the message, as (name, value).
        headers: Vec<(String, String)>,
    },
    /// The message can't be processed and needs an operator's attention.
    Reject {
        /// Why the message is rejected. Names the field, but never quotes message content.
        reason: String,
    },
    /// The message is valid, but must not be delivered.
    Filter {
        /// Why the message is filtered.
        reason: String,
    },
}

impl StageResult {
    fn unchanged(headers: Vec<(String, String)>) -> Self {
        Self::Complete {
            payload: None,
            headers,
        }
    }
}

impl std::fmt::Debug for StageResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Complete { payload, headers } => f
                .debug_struct("Complete")
                .field("payload_bytes", &payload.as_ref().map(Bytes::len))
                .field("headers", headers)
                .finish(),
            Self::Reject { reason } => f.debug_struct("Reject").field("reason", reason).finish(),
            Self::Filter { reason } => f.debug_struct("Filter").field("reason", reason).finish(),
        }
    }
}

/// Reasons why `validate` rejects a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OrderValidationError {
    /// The message header (MSH segment) is invalid.
    #[error(transparent)]
    Header(#[from] MshError),
    /// The message type (MSH-9) is missing.
    #[error("MSH-9 message type is missing")]
    MessageTypeMissing,
    /// The HL7 version (MSH-12) is missing.
    #[error("MSH-12 version id is missing")]
    VersionMissing,
    /// The order has no patient (PID) segment.
    #[error("PID segment is missing: the order names no patient")]
    PatientMissing,
    /// The PID segment has no patient identifier (PID-3).
    #[error("PID-3 patient identifier is missing")]
    PatientIdentifierMissing,
    /// The order has no common order (ORC) segment.
    #[error("ORC common order segment is missing")]
    CommonOrderMissing,
    /// An ORC segment has no order control code (ORC-1).
    #[error("ORC-1 order control is missing in ORC segment {ordinal}")]
    OrderControlMissing {
        /// Which of the message's ORC segments is at fault, starting at 1.
        ordinal: usize,
    },
    /// The order has no observation request (OBR) segment.
    #[error("OBR observation request segment is missing: nothing is ordered")]
    ObservationRequestMissing,
}

/// The stage `validate`: rejects a message that a laboratory could not process, and filters HL7 acknowledgments.
pub fn validate(message: &[u8]) -> StageResult {
    let message = match Hl7Message::read(message) {
        Ok(message) => message,
        Err(error) => {
            return StageResult::Reject {
                reason: OrderValidationError::from(error).to_string(),
            };
        }
    };
    if message.msh().message_type().code == b"ACK" {
        return StageResult::Filter {
            reason: "MSH-9 says ACK: an acknowledgement, not an order".to_owned(),
        };
    }
    match check(&message) {
        Ok(control_id) => StageResult::unchanged(vec![
            (
                "message_type".to_owned(),
                message.msh().message_type().to_string(),
            ),
            ("control_id".to_owned(), printable(control_id, 64)),
        ]),
        Err(fault) => StageResult::Reject {
            reason: fault.to_string(),
        },
    }
}

fn check<'a>(message: &Hl7Message<'a>) -> Result<&'a [u8], OrderValidationError> {
    let msh = message.msh();
    if is_blank(msh.field(2)) {
        return Err(MshError::EncodingCharactersMissing.into());
    }
    if is_blank(msh.message_type().code) {
        return Err(OrderValidationError::MessageTypeMissing);
    }
    let control_id = msh.control_id()?;
    if is_blank(msh.version()) {
        return Err(OrderValidationError::VersionMissing);
    }
    let is_order = msh.message_type().is_order();
    match message.first("PID") {
        Some(pid) if !has_identifier(pid) => {
            return Err(OrderValidationError::PatientIdentifierMissing);
        }
        None if is_order => return Err(OrderValidationError::PatientMissing),
        Some(_) | None => {}
    }
    if !is_order {
        return Ok(control_id);
    }
    let mut orders = 0;
    for orc in message.segments_named("ORC") {
        orders += 1;
        if orc.field(1).is_blank() {
            return Err(OrderValidationError::OrderControlMissing { ordinal: orders });
        }
    }
    if orders == 0 {
        return Err(OrderValidationError::CommonOrderMissing);
    }
    if message.first("OBR").is_none() {
        return Err(OrderValidationError::ObservationRequestMissing);
    }
    Ok(control_id)
}

/// Returns true if any repetition of the patient identifier field (PID-3) has a non-blank first component.
fn has_identifier(pid: Hl7Segment<'_>) -> bool {
    pid.field(3)
        .repetitions()
        .any(|identifier| !is_blank(identifier.component(1)))
}

/// Appends a `ZOR` segment that summarizes the order:
///
/// | field | holds |
/// | --- | --- |
/// | ZOR-1 | `1` |
/// | ZOR-2 | number of OBR segments |
/// | ZOR-3 | `STAT`, `URGENT` or `ROUTINE`: the most urgent of TQ1-9, ORC-7.6, OBR-5 and OBR-27.6 |
/// | ZOR-4 | the laboratory, as the header `lab` of [`route`] |
///
/// The original bytes are preserved. The new segment uses the message's field separator, and the segment terminator
/// that ends MSH. The result ends with a terminator only if the original did. A message that already has a ZOR segment
/// is left unchanged, which makes the stage idempotent.
pub fn enrich(message: &[u8]) -> StageResult {
    let view = match Hl7Message::read(message) {
        Ok(view) => view,
        Err(error) => {
            return StageResult::Reject {
                reason: OrderValidationError::from(error).to_string(),
            };
        }
    };
    if view.first("ZOR").is_some() {
        return StageResult::unchanged(Vec::new());
    }
    let requests = view.segments_named("OBR").count().to_string();
    let fields = [
        "ZOR",
        "1",
        &requests,
        Priority::of(&view).hl7_name(),
        laboratory(&view),
    ];
    let segment_end = view.segment_end();
    let mut out = Vec::with_capacity(message.len() + 64);
    out.extend_from_slice(message);
    if !view.has_final_terminator() {
        out.extend_from_slice(segment_end);
    }
    out.extend_from_slice(
        fields
            .map(str::as_bytes)
            .join(&view.msh().field_separator())
            .as_slice(),
    );
    if view.has_final_terminator() {
        out.extend_from_slice(segment_end);
    }
    StageResult::Complete {
        payload: Some(out.into()),
        headers: Vec::new(),
    }
}

/// The stage `route`: sets the headers `lab` (the laboratory for the order) and `priority` (`stat`, `urgent` or
/// `routine`). The payload is unchanged.
pub fn route(message: &[u8]) -> StageResult {
    match Hl7Message::read(message) {
        Ok(view) => StageResult::unchanged(vec![
            ("lab".to_owned(), laboratory(&view).to_owned()),
            (
                "priority".to_owned(),
                Priority::of(&view).header_value().to_owned(),
            ),
        ]),
        Err(error) => StageResult::Reject {
            reason: OrderValidationError::from(error).to_string(),
        },
    }
}

/// Urgency of an order, in ascending order. If several fields of a message give a priority, the highest applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Routine,
    Urgent,
    Stat,
}

impl Priority {
    fn of(message: &Hl7Message<'_>) -> Self {
        let timing = message
            .segments_named("TQ1")
            .map(|tq1| tq1.field(9).component(1));
        let common = message
            .segments_named("ORC")
            .map(|orc| orc.field(7).component(6));
        let request = message
            .segments_named("OBR")
            .flat_map(|obr| [obr.field(5).component(1), obr.field(27).component(6)]);
        timing
            .chain(common)
            .chain(request)
            .map(Self::of_code)
            .max()
            .unwrap_or(Self::Routine)
    }

    /// Maps a priority code of HL7 table 0027: S is stat; A (as soon as possible), T (timing critical) and P
    /// (preoperative) are urgent; any other code is routine.
    fn of_code(code: &[u8]) -> Self {
        match code {
            b"S" | b"STAT" => Self::Stat,
            b"A" | b"ASAP" | b"T" | b"P" => Self::Urgent,
            _ => Self::Routine,
        }
    }

    fn hl7_name(self) -> &'static str {
        match self {
            Self::Stat => "STAT",
            Self::Urgent => "URGENT",
            Self::Routine => "ROUTINE",
        }
    }

    fn header_value(self) -> &'static str {
        match self {
            Self::Stat => "stat",
            Self::Urgent => "urgent",
            Self::Routine => "routine",
        }
    }
}

/// Chooses the laboratory from the first OBR segment that has a known diagnostic service section (OBR-24, HL7
/// table 0074) or the LOINC code of the newborn screening panel (OBR-4). Returns `general` if no segment has either.
fn laboratory(message: &Hl7Message<'_>) -> &'static str {
    let of_request = |obr: Hl7Segment<'_>| match obr.field(24).raw() {
        b"RAD" | b"CT" | b"NMR" | b"RUS" => Some("radiology"),
        b"CH" => Some("chemistry"),
        b"HM" => Some("hematology"),
        b"MB" | b"MCB" | b"VR" | b"PAR" => Some("microbiology"),
        b"BLB" => Some("blood-bank"),
        b"CP" | b"SP" | b"PAT" => Some("pathology"),
        _ if obr.field(4).component(1) == b"54089-8" => Some("newborn-screening"),
        _ => None,
    };
    message
        .segments_named("OBR")
        .find_map(of_request)
        .unwrap_or("general")
}

/// Converts an example stage's result to the outcome that a worker reports.
pub fn outcome_of(result: StageResult) -> Outcome {
    match result {
        StageResult::Complete { payload, headers } => {
            let outcome = payload.map_or_else(Outcome::complete, Outcome::complete_with);
            headers.into_iter().fold(outcome, |outcome, (name, value)| {
                outcome.with_header(name, value)
            })
        }
        StageResult::Reject { reason } => Outcome::reject(reason),
        StageResult::Filter { reason } => Outcome::filter(reason),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const ORDER: &str = "MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01^ORM_O01|RAD-17|P|2.5.1\rPID|1||SECRET^^^MR||DOE^JANE\rORC|NW|4711\rOBR|1|4711||X^Chest|S|||||||||||||||||||RAD\rOBR|2\r";

    fn reason(message: &str) -> String {
        match validate(message.as_bytes()) {
            StageResult::Reject { reason } => reason,
            other => panic!("not rejected: {other:?}"),
        }
    }

    fn header(result: &StageResult, name: &str) -> Option<String> {
        let StageResult::Complete { headers, .. } = result else {
            panic!("not complete: {result:?}")
        };
        headers
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.clone())
    }

    fn enriched(message: &str) -> String {
        match enrich(message.as_bytes()) {
            StageResult::Complete {
                payload: Some(payload),
                ..
            } => String::from_utf8(payload.to_vec()).unwrap(),
            other => panic!("not changed: {other:?}"),
        }
    }

    #[test]
    fn a_good_order_passes_unchanged_and_is_named() {
        let result = validate(ORDER.as_bytes());
        assert!(matches!(
            result,
            StageResult::Complete { payload: None, .. }
        ));
        assert_eq!(header(&result, "message_type").unwrap(), "ORM^O01");
        assert_eq!(header(&result, "control_id").unwrap(), "RAD-17");
    }

    #[test]
    fn each_fault_is_rejected_with_its_field_and_without_content() {
        let table = [
            (
                ORDER.replace("^~\\&", ""),
                "MSH-2 encoding characters are missing",
            ),
            (
                ORDER.replace("ORM^O01^ORM_O01", ""),
                "MSH-9 message type is missing",
            ),
            (
                ORDER.replace("RAD-17", ""),
                "MSH-10 message control id is missing",
            ),
            (ORDER.replace("|2.5.1", ""), "MSH-12 version id is missing"),
            (
                ORDER.replace("PID|", "PIX|"),
                "PID segment is missing: the order names no patient",
            ),
            (
                ORDER.replace("SECRET", ""),
                "PID-3 patient identifier is missing",
            ),
            (
                ORDER.replace("SECRET^^^MR", ""),
                "PID-3 patient identifier is missing",
            ),
            (
                ORDER.replace("SECRET", "\"\""),
                "PID-3 patient identifier is missing",
            ),
            (
                ORDER.replace("ORC|", "ORX|"),
                "ORC common order segment is missing",
            ),
            (
                ORDER.replace("ORC|NW", "ORC|"),
                "ORC-1 order control is missing in ORC segment 1",
            ),
            (
                ORDER.replace("OBR|", "OBX|"),
                "OBR observation request segment is missing: nothing is ordered",
            ),
            (
                "hello".to_owned(),
                "not HL7: the message begins with 0x68, not with an MSH segment",
            ),
        ];
        for (message, expected) in table {
            assert_eq!(reason(&message), expected);
            assert!(!format!("{:?}", validate(message.as_bytes())).contains("SECRET"));
        }
    }

    #[test]
    fn a_second_identifier_is_enough() {
        assert!(matches!(
            validate(ORDER.replace("SECRET", "~88").as_bytes()),
            StageResult::Complete { .. }
        ));
    }

    #[test]
    fn messages_that_are_no_orders_need_no_order_and_acknowledgements_are_filtered() {
        let other = "MSH|^~\\&|A|B|C|D|||ADT^A01|1|P|2.3\r";
        assert!(matches!(
            validate(other.as_bytes()),
            StageResult::Complete { .. }
        ));
        assert_eq!(
            reason(&format!("{other}PID|1\r")),
            "PID-3 patient identifier is missing"
        );
        let ack = other.replace("ADT^A01", "ACK");
        assert!(matches!(
            validate(ack.as_bytes()),
            StageResult::Filter { .. }
        ));
    }

    #[test]
    fn enrich_appends_a_segment_and_leaves_every_other_byte() {
        assert_eq!(enriched(ORDER), format!("{ORDER}ZOR|1|2|STAT|radiology\r"));
        let open = ORDER.trim_end_matches('\r');
        assert_eq!(enriched(open), format!("{open}\rZOR|1|2|STAT|radiology"));
        for end in ["\n", "\r\n"] {
            let message = ORDER.replace('\r', end);
            assert_eq!(
                enriched(&message),
                format!("{message}ZOR|1|2|STAT|radiology{end}")
            );
        }
        let other = ORDER.replace('|', "#");
        assert_eq!(enriched(&other), format!("{other}ZOR#1#2#STAT#radiology\r"));
    }

    #[test]
    fn enriching_twice_is_enriching_once() {
        let once = enriched(ORDER);
        assert!(matches!(
            enrich(once.as_bytes()),
            StageResult::Complete { payload: None, .. }
        ));
    }

    #[test]
    fn route_reads_laboratory_and_priority_from_the_order() {
        let result = route(ORDER.as_bytes());
        assert!(matches!(
            result,
            StageResult::Complete { payload: None, .. }
        ));
        assert_eq!(header(&result, "lab").unwrap(), "radiology");
        assert_eq!(header(&result, "priority").unwrap(), "stat");
        let timed = ORDER
            .replace("|S|", "||")
            .replace("ORC|NW|4711", "ORC|NW|4711|||||^^^^^A");
        assert_eq!(
            header(&route(timed.as_bytes()), "priority").unwrap(),
            "urgent"
        );
        let plain = ORDER.replace("|S|", "|R|").replace("|RAD\r", "|\r");
        assert_eq!(
            header(&route(plain.as_bytes()), "priority").unwrap(),
            "routine"
        );
        assert_eq!(header(&route(plain.as_bytes()), "lab").unwrap(), "general");
    }

    #[test]
    fn the_stages_are_found_by_name() {
        assert!(DEMO_STAGES.iter().all(|name| demo_stage(name).is_some()));
        assert!(demo_stage("invent").is_none());
    }
}
