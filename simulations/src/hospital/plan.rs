//! The seed's random choices for the wards, the laboratory and the gateways, and the text of the lab orders.

use super::clerk::COPY;
use super::validation::{INTERFACE, REPLY_WITHIN_MS};
use super::{ARCHIVE_PORT, CLINIC_PORT, LAB, ORDERS_PORT, Order, RESULTS_PORT, SECOND_PORT, WARDS};
use crate::bugs::{self, Bug};
use rand::RngExt;
use rand::rngs::StdRng;

/// The acknowledgment mode (MSH-15 and MSH-16) of a ward that wants no replies.
pub(super) const UNASKED: &str = "NE|NE";
/// The order number of the lab orders that the laboratory never answers.
pub(super) const IGNORED: u64 = 1_000;
pub(super) const SILENCE_MS: u64 = 300;
pub(super) const AFFINITY_MS: u64 = 8_000;
pub(super) const ACK_MS_MAX: u64 = 20_000;

/// When and how a receiver replies to a lab order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LabReplyStyle {
    Always,
    AsRequested,
    Never,
    /// The receiver commits (CA) at once. It files the order and sends the application reply later.
    CommitsFirst(LabReplyRoute),
    /// The receiver files the order and commits (CA), but never sends an application reply.
    CommitsOnly,
}

/// How one receiver behaves.
#[derive(Clone, Copy, Debug)]
pub(super) struct Habits {
    pub(super) manner: LabReplyStyle,
    pub(super) filing: FilingDiscipline,
    pub(super) closes_after_each: bool,
    /// Whether the receiver serves only two connections at a time, and closes idle ones.
    pub(super) serves_few: bool,
    /// The delay between filing an order and sending the reply to a gateway's listener.
    pub(super) reply_delay_ms: u64,
    /// Whether the gateway's configuration declares how the receiver replies. Otherwise the gateway must learn that.
    is_declared: bool,
}

/// The order in which a receiver files the lab orders that have arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FilingDiscipline {
    Concurrently,
    /// The orders of each connection are filed one at a time.
    ByConnection,
    InCommitOrder,
}

/// A planned change to the hospital, made after the faults have ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum HospitalChange {
    /// The first `wards` wards move to the second laboratory. If all wards move, the second laboratory replaces the
    /// first.
    Move { wards: usize, to: Habits },
    /// Each order also goes to an archive, whose commit replies carry the laboratory's name.
    Archive,
    /// The laboratory loses a committed order, which is sent again once its reply is overdue.
    Resend,
    /// The idle connections die silently, without FIN or RST.
    DeadConnections,
    /// The link is so slow that a large order takes longer than `ack_ms`.
    SlowLink,
}

impl Habits {
    const ARCHIVE: Self = Self {
        manner: LabReplyStyle::CommitsOnly,
        filing: FilingDiscipline::InCommitOrder,
        closes_after_each: false,
        serves_few: false,
        reply_delay_ms: 0,
        is_declared: true,
    };

    fn of_second(rng: &mut StdRng) -> Self {
        use LabReplyStyle::{Always, AsRequested, CommitsFirst, CommitsOnly};
        let own = CommitsFirst(LabReplyRoute::Own);
        let manner = one_of(
            rng,
            &[
                Always,
                AsRequested,
                CommitsOnly,
                CommitsFirst(LabReplyRoute::Same),
                own,
                own,
            ],
        );
        Self {
            manner,
            closes_after_each: (manner == own || manner == CommitsOnly) && rng.random(),
            reply_delay_ms: one_of(rng, &[0, AFFINITY_MS + 2_000]),
            is_declared: rng.random(),
            ..Self::ARCHIVE
        }
    }

    pub(super) fn answers_everything(self) -> bool {
        !matches!(
            self.manner,
            LabReplyStyle::AsRequested | LabReplyStyle::Never
        )
    }

    fn settings(self) -> &'static str {
        match self.manner {
            _ if bugs::has(Bug::SilenceIsDelivery) => "replies = 'never'",
            LabReplyStyle::CommitsFirst(_) if self.filing == FilingDiscipline::Concurrently => {
                "await = 'application'"
            }
            _ if !self.is_declared => "",
            LabReplyStyle::Always => "replies = 'always'",
            LabReplyStyle::AsRequested => "replies = 'as_requested'",
            LabReplyStyle::Never => "replies = 'never'",
            // Also declare that the laboratory files lab orders in commit order. Until the first delayed reply arrives,
            // a newly started gateway has no other way to know that no reply was lost with a connection.
            LabReplyStyle::CommitsFirst(LabReplyRoute::Own) if self.reply_delay_ms > 0 => {
                "application_replies = true\nfiles_in_commit_order = true"
            }
            LabReplyStyle::CommitsFirst(_) => "application_replies = true",
            LabReplyStyle::CommitsOnly => "application_replies = false",
        }
    }
}

/// The connection on which the laboratory sends an application reply: the order's connection, the newest one, or its
/// own connection to a gateway's listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LabReplyRoute {
    Same,
    Newest,
    Own,
}

#[derive(Debug)]
pub struct HospitalPlan {
    /// True if the run injects no faults.
    pub is_calm: bool,
    /// Whether links to the laboratory get cut, which leaves connections half open.
    pub loses_packets: bool,
    pub(super) lab: Habits,
    pub(super) change: HospitalChange,
    /// Whether the laboratory's replies name the ward in MSH-6.
    pub(super) addresses_replies: bool,
    /// Whether all wards number their orders alike, so that control ids collide between wards.
    pub(super) count_alike: bool,
    pub(super) modes: [&'static str; WARDS],
    connections: &'static str,
    pub(super) descriptors: usize,
}

fn one_of<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    values[rng.random_range(0..values.len())]
}

impl HospitalPlan {
    pub(super) fn draw(rng: &mut StdRng) -> Self {
        use LabReplyStyle::{Always, AsRequested, CommitsFirst, Never};
        let manner = one_of(
            rng,
            &[
                Always,
                Always,
                Always,
                AsRequested,
                Never,
                CommitsFirst(LabReplyRoute::Same),
                CommitsFirst(LabReplyRoute::Newest),
                CommitsFirst(LabReplyRoute::Own),
            ],
        );
        let modes: &[&str] = match manner {
            Always | AsRequested => &["|", "AL|NE", "AL|AL", UNASKED],
            Never => &[UNASKED],
            CommitsFirst(_) | LabReplyStyle::CommitsOnly => &["AL|AL"],
        };
        let serves_few = manner == Always && rng.random_ratio(1, 4);
        let keeps_connections = matches!(
            manner,
            CommitsFirst(LabReplyRoute::Same | LabReplyRoute::Newest)
        );
        let is_calm = rng.random_ratio(1, 8);
        let loses_packets = rng.random_ratio(1, 4);
        let is_concurrent =
            matches!(manner, Always | CommitsFirst(LabReplyRoute::Same)) && rng.random_ratio(1, 3);
        let closes_after_each = !keeps_connections && rng.random_ratio(1, 5);
        let mut plan = Self {
            is_calm,
            loses_packets,
            addresses_replies: rng.random_ratio(2, 3),
            count_alike: rng.random(),
            modes: std::array::from_fn(|_| one_of(rng, modes)),
            connections: one_of(rng, &["'each'", "'each'", "'shared'", "2", "3"]),
            lab: Habits {
                manner,
                filing: if is_concurrent {
                    FilingDiscipline::Concurrently
                } else {
                    FilingDiscipline::ByConnection
                },
                closes_after_each,
                serves_few,
                reply_delay_ms: 0,
                is_declared: serves_few || rng.random(),
            },
            descriptors: one_of(rng, &[12, 1_024]),
            change: match rng.random_range(0..6) {
                0 if matches!(manner, CommitsFirst(_)) && !is_concurrent => HospitalChange::Resend,
                1 if manner == Always => HospitalChange::DeadConnections,
                1 | 2 => HospitalChange::Archive,
                // The slow link does not propagate how a connection ended, so avoid receivers that close after each
                // order.
                3 if !closes_after_each => HospitalChange::SlowLink,
                _ => HospitalChange::Move {
                    wards: one_of(rng, &[1, WARDS]),
                    to: Habits::of_second(rng),
                },
            },
        };
        // Unless `replies` is configured, the gateway must assume that an order which asked for no reply may still get
        // one. Another ward's order with the same control id would then wait until their shared connection can be
        // replaced.
        let may_have_one_connection = plan.connections == "'shared'" || plan.descriptors == 12;
        let mixes_modes = plan.modes.contains(&UNASKED) && plan.modes != [UNASKED; WARDS];
        plan.lab.is_declared |=
            manner == AsRequested && plan.count_alike && may_have_one_connection && mixes_modes;
        plan
    }

    pub fn answers_everything(&self) -> bool {
        self.lab.answers_everything()
    }

    /// Returns the behavior of the receiver that listens on `port`.
    pub(super) fn habits_at(&self, port: u16) -> Habits {
        match (port, self.change) {
            (ARCHIVE_PORT, _) => Habits::ARCHIVE,
            (SECOND_PORT, HospitalChange::Move { to, .. }) => to,
            _ => self.lab,
        }
    }

    /// Returns true if a late reply could refer to the orders of several wards.
    pub(super) fn is_ambiguous(&self) -> bool {
        self.count_alike && !self.addresses_replies
    }

    fn table(&self, interface: &str, port: u16) -> String {
        let habits = self.habits_at(port);
        let mut table = format!(
            "[[send]]\ninterface = '{interface}'\naddress = '{LAB}:{port}'\n{}\n",
            habits.settings()
        );
        if interface.ends_with('*') && port != ARCHIVE_PORT {
            let is_shared = bugs::has(Bug::IgnoredOrderStopsOthers);
            table += &format!(
                "connections = {}\n",
                if is_shared {
                    "'shared'"
                } else {
                    self.connections
                }
            );
        }
        // Without `files_in_commit_order = false`, the gateway keeps waiting for this laboratory's replies only as long
        // as replies are matched to orders in time. Faults can prevent that, and so can two gateways that count
        // ambiguous replies concurrently.
        if habits.manner == LabReplyStyle::CommitsFirst(LabReplyRoute::Own)
            && habits.filing == FilingDiscipline::ByConnection
            && (!self.is_calm || self.is_ambiguous())
        {
            table += "files_in_commit_order = false\n";
        }
        if bugs::has(Bug::OutageRejectsOrders) {
            table += "on_ae = 'reject'\n";
        }
        table
    }

    pub(super) fn configuration(&self, change: Option<HospitalChange>) -> String {
        let tables = match change {
            Some(HospitalChange::Move { wards: WARDS, .. }) => self.table("in/*", SECOND_PORT),
            Some(HospitalChange::Move { wards, .. }) => (0..WARDS)
                .map(|ward| {
                    self.table(
                        &super::interface_of(ward),
                        if ward < wards {
                            SECOND_PORT
                        } else {
                            ORDERS_PORT
                        },
                    )
                })
                .collect(),
            Some(HospitalChange::Archive) => {
                let archive = self.table("in/*", ARCHIVE_PORT);
                format!(
                    "{}{archive}destination = '{COPY}'",
                    self.table("in/*", ORDERS_PORT)
                )
            }
            _ => self.table("in/*", ORDERS_PORT),
        };
        let ack_ms = if bugs::has(Bug::IgnoredOrderStopsOthers) {
            ACK_MS_MAX
        } else {
            3_000
        };
        format!(
            "cluster = ['unused:1']
             allow_plaintext = true
             shutdown_ms = 2000
             [[listen]]
             address = '0.0.0.0:{ORDERS_PORT}'
             interface = 'in/{{MSH-4}}'
             [[listen]]
             address = '0.0.0.0:{RESULTS_PORT}'
             interface = 'results'
             [[listen]]
             address = '0.0.0.0:{CLINIC_PORT}'
             interface = '{INTERFACE}'
             reply_within_ms = {REPLY_WITHIN_MS}
             {tables}
             [outbound]
             ack_ms = {ack_ms}
             ack_ms_max = {ACK_MS_MAX}
             silence_ms = {SILENCE_MS}
             affinity_ms = {AFFINITY_MS}
             pause_ms_min = 200
             pause_ms_max = 2000"
        )
    }

    pub(super) fn control_id(&self, (ward, number): Order) -> String {
        if self.count_alike {
            number.to_string()
        } else {
            format!("{ward}-{number}")
        }
    }

    pub(super) fn text(&self, order: Order) -> String {
        self.text_in(self.modes[order.0], order)
    }

    /// Returns the HL7 text of a lab order, with `mode` as MSH-15 and MSH-16.
    pub(super) fn text_in(&self, mode: &str, order: Order) -> String {
        let (ward, number) = order;
        let id = self.control_id(order);
        format!(
            "MSH|^~\\&|HIS|W{ward}|LIS|LAB|20240101||ORM^O01|{id}|P|2.5|||{mode}\rPID|{ward}|{number}"
        )
    }
}

pub(super) fn order_in(text: &[u8]) -> Option<Order> {
    let (_, patient) = str::from_utf8(text).ok()?.split_once("\rPID|")?;
    let (ward, number) = patient.split_once('|')?;
    Some((ward.parse().ok()?, number.split('\r').next()?.parse().ok()?))
}

/// Extracts the acknowledgment mode (MSH-15 and MSH-16) from a lab order's text.
pub(super) fn mode_in(text: &[u8]) -> Option<&str> {
    str::from_utf8(text)
        .ok()?
        .split_once("|2.5|||")?
        .1
        .split('\r')
        .next()
}
