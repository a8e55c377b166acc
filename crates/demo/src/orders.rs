//! Generates fictional laboratory and radiology orders for demos, tests and benchmarks.
//!
//! Orders alternate between `ORM^O01` and `OML^O21`; an `ADT^A01` admission is generated on request. Each generator
//! numbers its control ids (MSH-10, such as `RAD-000017`), so that a receiver can check order and completeness. The
//! output is deterministic: the same prefix, seed and start time give the same bytes.

use std::fmt;

use bytes::Bytes;
use ordo_hl7::time::Hl7Time;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// 2026-01-05 08:00:00 UTC, the default base time of the orders' timestamps.
const START_UNIX_MS: i64 = 1_767_600_000_000;

const FAMILY_NAMES: [&str; 16] = [
    "Abenteuer",
    "Blumenfeld",
    "Castellan",
    "Dragomir",
    "Eldertree",
    "Fjordling",
    "Grünwald",
    "Haverbrook",
    "Ízleik",
    "Juniper",
    "Kestrel",
    "Løvenskov",
    "Marigold",
    "Nightingale",
    "O'Wonder",
    "Peñaflor",
];
const GIVEN_NAMES: [&str; 12] = [
    "Ada", "Bo", "Cleo", "Dara", "Émile", "Fynn", "Greta", "Hollis", "Ines", "Jules", "Kai", "Lune",
];
const STREETS: [&str; 6] = [
    "Nowhere Lane",
    "Invented Street",
    "Example Avenue",
    "Sample Way",
    "Mock Mews",
    "Demo Drive",
];
const CITIES: [&str; 5] = [
    "Samplewick",
    "Nonesuch",
    "Exampleton",
    "Mockford",
    "Fablehaven",
];
const DOCTORS: [&str; 4] = [
    "1001^Quill^Rosa",
    "1002^Thorn^Anders",
    "1003^Vale^Mira",
    "1004^Wick^Tobias",
];

/// The default sending facility (MSH-4).
const FACILITY: &str = "SAMPLEWICK GENERAL";

/// The services that can be ordered, as (universal service id for OBR-4, diagnostic service section for OBR-24).
const SERVICES: [(&str, &str); 8] = [
    ("24323-8^Comprehensive metabolic panel^LN", "CH"),
    ("2345-7^Glucose^LN", "CH"),
    ("58410-2^CBC panel^LN", "HM"),
    ("600-7^Bacteria identified in blood by culture^LN", "MB"),
    ("30746-2^Portable XR Chest Views^LN", "RAD"),
    ("24558-9^US Abdomen^LN", "RAD"),
    ("882-1^ABO and Rh group^LN", "BLB"),
    ("54089-8^Newborn screening panel^LN", ""),
];

/// The HL7 message types that the generator produces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrderKind {
    /// A general order: `ORM^O01`, HL7 version 2.3, in original acknowledgment mode.
    Orm,
    /// A laboratory order: `OML^O21`, HL7 version 2.5.1.
    Oml,
    /// A patient admission, which orders nothing: `ADT^A01`, HL7 version 2.3.
    Adt,
}

/// One generated HL7 order or admission.
#[derive(Clone, PartialEq, Eq)]
pub struct Order {
    /// The message's position in the generator's output, starting at 1.
    pub number: u64,
    /// The HL7 control id (MSH-10), for example `RAD-000017`.
    pub control_id: String,
    /// The HL7 message type.
    pub kind: OrderKind,
    /// True if the patient id (PID-3) was left out, so that the stage `validate` rejects the order.
    pub broken: bool,
    /// The raw HL7 message.
    pub payload: Bytes,
}

impl fmt::Debug for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Order")
            .field("control_id", &self.control_id)
            .field("kind", &self.kind)
            .field("broken", &self.broken)
            .field("bytes", &self.payload.len())
            .finish_non_exhaustive()
    }
}

/// An endless, deterministic source of fictional HL7 orders; see the [module](self).
pub struct OrderGenerator {
    prefix: String,
    rng: StdRng,
    last: u64,
    start: Hl7Time,
    facilities: [&'static str; 2],
    broken_every: Option<u64>,
    accept_acknowledgement: &'static str,
}

impl OrderGenerator {
    /// Creates a generator whose control ids begin with `prefix`, and whose random data derives from `seed`.
    pub fn new(prefix: impl Into<String>, seed: u64) -> Self {
        Self {
            prefix: prefix.into(),
            rng: StdRng::seed_from_u64(seed),
            last: 0,
            start: Hl7Time::from_unix_ms(START_UNIX_MS),
            facilities: [FACILITY; 2],
            broken_every: None,
            accept_acknowledgement: "",
        }
    }

    /// Makes every `n`th order invalid by omitting the patient id (PID-3). With 0, all orders are valid.
    pub fn broken_every(mut self, n: u64) -> Self {
        self.broken_every = Some(n).filter(|n| *n > 0);
        self
    }

    /// Sets the two sending facilities (MSH-4). Each patient always belongs to the same facility.
    pub fn facilities(mut self, facilities: [&'static str; 2]) -> Self {
        self.facilities = facilities;
        self
    }

    /// Sets the base time of the orders' timestamps. Order number N is stamped N seconds after `start`.
    pub fn starting(mut self, start: Hl7Time) -> Self {
        self.start = start;
        self
    }

    /// Makes `OML^O21` orders ask for enhanced acknowledgement mode (MSH-15 `AL`, MSH-16 `NE`).
    pub fn enhanced(mut self) -> Self {
        self.accept_acknowledgement = "AL";
        self
    }

    /// Returns the control id that a generator with `prefix` gives to order `number`.
    pub fn control_id(prefix: &str, number: u64) -> String {
        format!("{prefix}-{number:06}")
    }

    /// Generates the next order.
    pub fn next_order(&mut self) -> Order {
        let patient = self.any_patient();
        self.next_order_for(patient)
    }

    /// Generates the next order, for the patient with this identifier (PID-3).
    pub fn next_order_for(&mut self, patient: u32) -> Order {
        let kind = if self.last.is_multiple_of(2) {
            OrderKind::Orm
        } else {
            OrderKind::Oml
        };
        self.generate(kind, patient)
    }

    /// Generates a patient admission, which takes the next number in the sequence of control ids.
    pub fn next_admission(&mut self) -> Order {
        let patient = self.any_patient();
        self.generate(OrderKind::Adt, patient)
    }

    fn any_patient(&mut self) -> u32 {
        self.rng.random_range(100_000..1_000_000)
    }

    fn generate(&mut self, kind: OrderKind, patient: u32) -> Order {
        self.last += 1;
        let number = self.last;
        let broken = self.broken_every.is_some_and(|n| number.is_multiple_of(n));
        let control_id = Self::control_id(&self.prefix, number);
        let facility = self.facilities[usize::from(patient % 2 == 1)];
        let mut segments = vec![self.header(kind, facility, &control_id, number)];
        if kind == OrderKind::Adt {
            segments.push(format!("EVN|A01|{}", self.time(number)));
        }
        segments.extend(self.patient((!broken).then_some(patient)));
        if kind != OrderKind::Adt {
            segments.extend(self.request(kind, number));
        }
        let payload = segments
            .into_iter()
            .map(|segment| segment + "\r")
            .collect::<String>()
            .into();
        Order {
            number,
            control_id,
            kind,
            broken,
            payload,
        }
    }

    fn time(&self, number: u64) -> Hl7Time {
        self.start
            .plus_seconds(i64::try_from(number).unwrap_or(i64::MAX))
    }

    fn header(&self, kind: OrderKind, facility: &str, control_id: &str, number: u64) -> String {
        let (message_type, version, acknowledgements) = match kind {
            OrderKind::Orm => ("ORM^O01", "2.3", "|".to_owned()),
            OrderKind::Adt => ("ADT^A01", "2.3", "|".to_owned()),
            OrderKind::Oml => {
                let accept = self.accept_acknowledgement;
                let application = if accept.is_empty() { "" } else { "NE" };
                (
                    "OML^O21^OML_O21",
                    "2.5.1",
                    format!("{accept}|{application}"),
                )
            }
        };
        let time = self.time(number);
        let sender = &self.prefix;
        format!(
            "MSH|^~\\&|HIS-{sender}|{facility}|LIS|SAMPLEWICK LAB|{time}||{message_type}|{control_id}|P|{version}|||{acknowledgements}||UNICODE UTF-8"
        )
    }

    /// Generates the PID and PV1 segments of a random patient. PID-3 is empty if `identifier` is `None`.
    fn patient(&mut self, identifier: Option<u32>) -> [String; 2] {
        let rng = &mut self.rng;
        let identifier = identifier
            .map(|identifier| format!("{identifier}^^^SWG^MR"))
            .unwrap_or_default();
        let family = pick(rng, &FAMILY_NAMES);
        let given = pick(rng, &GIVEN_NAMES);
        let year = rng.random_range(1930..2026_u32);
        let month = rng.random_range(1..13_u32);
        let day = rng.random_range(1..29_u32);
        let sex = pick(rng, &["F", "M", "U"]);
        let house = rng.random_range(1..400_u32);
        let street = pick(rng, &STREETS);
        let city = pick(rng, &CITIES);
        let ward = pick(rng, &["3W", "ICU", "ED", "PED", "NEO"]);
        let room = rng.random_range(1..40_u32);
        let doctor = pick(rng, &DOCTORS);
        [
            format!(
                "PID|1||{identifier}||{family}^{given}||{year}{month:02}{day:02}|{sex}|||{house} {street}^^{city}^ZZ^00000^XXX"
            ),
            format!("PV1|1|I|{ward}^{room}^1|||||||{doctor}"),
        ]
    }

    fn request(&mut self, kind: OrderKind, number: u64) -> Vec<String> {
        let time = self.time(number);
        let prefix = self.prefix.clone();
        let rng = &mut self.rng;
        let (service, section) = pick(rng, &SERVICES);
        let priority = pick(rng, &["R", "R", "R", "R", "A", "S"]);
        let doctor = pick(rng, &DOCTORS);
        let placer = format!("{prefix}P{number:06}^HIS");
        let glucose = rng.random_range(60..180_u32);
        let timing = if kind == OrderKind::Orm {
            format!("^^^^^{priority}")
        } else {
            String::new()
        };
        let mut segments = vec![format!("ORC|NW|{placer}|||||{timing}||{time}|||{doctor}")];
        if kind == OrderKind::Oml {
            segments.push(format!("TQ1|1||||||{time}||{priority}"));
        }
        segments.push(format!(
            "OBR|1|{placer}||{service}|||{time}|||||||||{doctor}||||||||{section}"
        ));
        segments.push("NTE|1||Generated order: no such patient exists".to_owned());
        segments.push(format!(
            "OBX|1|NM|2339-0^Glucose in blood^LN||{glucose}|mg/dL|||||F"
        ));
        if kind == OrderKind::Oml {
            segments.push(format!("SPM|1|{placer}||BLD^Whole blood^HL70487"));
        }
        segments
    }
}

impl Iterator for OrderGenerator {
    type Item = Order;

    fn next(&mut self) -> Option<Order> {
        Some(self.next_order())
    }
}

fn pick<T: Copy>(rng: &mut StdRng, from: &[T]) -> T {
    *from
        .choose(rng)
        .expect("the tables of this module are not empty")
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeSet;

    use ordo_hl7::ack::AckMode;
    use ordo_hl7::message::Hl7Message;
    use ordo_hl7::msh::Msh;

    use super::*;
    use crate::stages::{StageResult, enrich, route, validate};

    #[test]
    fn the_same_seed_gives_the_same_orders_and_another_seed_others() {
        let orders = |seed| {
            OrderGenerator::new("RAD", seed)
                .take(50)
                .collect::<Vec<_>>()
        };
        assert_eq!(orders(1), orders(1));
        assert_ne!(orders(1), orders(2));
    }

    #[test]
    fn orders_are_numbered_and_alternate_in_kind() {
        for (index, order) in OrderGenerator::new("RAD", 7).take(20).enumerate() {
            assert_eq!(order.number, index as u64 + 1);
            assert_eq!(order.control_id, format!("RAD-{:06}", index + 1));
            let msh = Msh::scan(&order.payload).unwrap();
            assert_eq!(msh.control_id().unwrap(), order.control_id.as_bytes());
            let expected = if index % 2 == 0 { "ORM^O01" } else { "OML^O21" };
            assert_eq!(msh.message_type().to_string(), expected);
            assert_eq!(AckMode::of(&msh), AckMode::Original);
            assert_eq!(msh.character_set(), b"UNICODE UTF-8");
        }
    }

    #[test]
    fn a_patient_is_in_one_facility_and_may_be_admitted_or_have_several_orders() {
        let mut orders = OrderGenerator::new("WRD", 5).facilities(["NORTH", "SOUTH"]);
        for patient in [4711, 4711, 4712] {
            let order = orders.next_order_for(patient);
            let message = Hl7Message::read(&order.payload).unwrap();
            let identifier = message.first("PID").unwrap().field(3).component(1);
            assert_eq!(identifier, patient.to_string().as_bytes());
            let facility = if patient == 4711 { "SOUTH" } else { "NORTH" };
            assert_eq!(message.msh().sending_facility(), facility.as_bytes());
        }
        let admission = orders.next_admission();
        assert_eq!(admission.control_id, "WRD-000004");
        let message = Hl7Message::read(&admission.payload).unwrap();
        assert_eq!(message.msh().message_type().to_string(), "ADT^A01");
        assert!(!message.msh().message_type().is_order() && message.first("ORC").is_none());
        assert!(matches!(
            validate(&admission.payload),
            StageResult::Complete { .. }
        ));
    }

    #[test]
    fn whole_orders_pass_every_stage_and_broken_ones_are_rejected_for_pid_3() {
        let mut broken = 0;
        for order in OrderGenerator::new("LAB", 3).broken_every(5).take(100) {
            match validate(&order.payload) {
                StageResult::Complete { .. } => assert!(!order.broken),
                StageResult::Reject { reason } => {
                    assert!(order.broken);
                    broken += 1;
                    assert_eq!(reason, "PID-3 patient identifier is missing");
                }
                StageResult::Filter { reason } => panic!("filtered: {reason}"),
            }
            assert!(matches!(
                enrich(&order.payload),
                StageResult::Complete {
                    payload: Some(_),
                    ..
                }
            ));
        }
        assert_eq!(broken, 20);
    }

    #[test]
    fn orders_go_to_several_laboratories_with_every_priority() {
        let mut labs = BTreeSet::new();
        let mut priorities = BTreeSet::new();
        for order in OrderGenerator::new("RAD", 11).take(200) {
            let StageResult::Complete { headers, .. } = route(&order.payload) else {
                panic!("not routed")
            };
            labs.insert(headers[0].1.clone());
            priorities.insert(headers[1].1.clone());
        }
        assert!(
            labs.contains("radiology") && labs.contains("newborn-screening") && labs.len() >= 5,
            "{labs:?}"
        );
        assert_eq!(
            priorities.into_iter().collect::<Vec<_>>(),
            ["routine", "stat", "urgent"]
        );
    }

    #[test]
    fn enhanced_mode_is_asked_for_where_it_is_wanted() {
        let orders: Vec<_> = OrderGenerator::new("RAD", 1).enhanced().take(2).collect();
        assert_eq!(
            AckMode::of(&Msh::scan(&orders[0].payload).unwrap()),
            AckMode::Original
        );
        assert_eq!(
            AckMode::of(&Msh::scan(&orders[1].payload).unwrap()),
            AckMode::Always
        );
    }

    #[test]
    fn debug_output_holds_no_patient() {
        let order = OrderGenerator::new("RAD", 1).next_order();
        let message = Hl7Message::read(&order.payload).unwrap();
        let family = message.first("PID").unwrap().field(5).component(1);
        let family = std::str::from_utf8(family).unwrap();
        assert!(!family.is_empty());
        assert!(!format!("{order:?}").contains(family));
    }
}
