//! What a seed decides about wards, laboratory and gateways, and the text of the orders.

use super::{LAB, ORDERS_PORT, Order, RESULTS_PORT, WARDS};
use rand::RngExt;
use rand::rngs::StdRng;

/// MSH-15 and MSH-16 of a ward that wants no replies.
pub(super) const UNASKED: &str = "NE|NE";
/// The number of the order that the laboratory ignores.
pub(super) const IGNORED: u64 = 1_000;
pub(super) const AFFINITY_MS: u64 = 8_000;
pub(super) const ACK_MS_MAX: u64 = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Manner {
    Always,
    AsRequested,
    Never,
    /// It commits at once, and files and replies later.
    CommitsFirst(Route),
}

/// The connection on which an application reply comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Same,
    Newest,
    Own,
}

#[derive(Debug)]
pub struct HospitalPlan {
    /// No fault is injected.
    pub is_calm: bool,
    /// Links to the laboratory are cut, which leaves connections half open.
    pub loses_packets: bool,
    pub(super) manner: Manner,
    /// It files each message at once, and not one after the other for each connection.
    pub(super) is_concurrent: bool,
    pub(super) closes_after_each: bool,
    /// It serves only two connections at a time, and closes idle ones.
    pub(super) serves_few: bool,
    /// Its replies name the ward in MSH-6.
    pub(super) addresses_replies: bool,
    pub(super) count_alike: bool,
    pub(super) modes: [&'static str; WARDS],
    connections: &'static str,
    /// The configuration says how the laboratory replies.
    is_declared: bool,
    pub(super) descriptors: usize,
}

fn one_of<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    values[rng.random_range(0..values.len())]
}

impl HospitalPlan {
    pub(super) fn draw(rng: &mut StdRng) -> Self {
        use Manner::{Always, AsRequested, CommitsFirst, Never};
        let manner = one_of(
            rng,
            &[
                Always,
                Always,
                Always,
                AsRequested,
                Never,
                CommitsFirst(Route::Same),
                CommitsFirst(Route::Newest),
                CommitsFirst(Route::Own),
            ],
        );
        let modes: &[&str] = match manner {
            Always | AsRequested => &["|", "AL|NE", "AL|AL", UNASKED],
            Never => &[UNASKED],
            CommitsFirst(_) => &["AL|AL"],
        };
        let serves_few = manner == Always && rng.random_ratio(1, 4);
        let keeps_connections = matches!(manner, CommitsFirst(Route::Same | Route::Newest));
        Self {
            is_calm: rng.random_ratio(1, 8),
            loses_packets: rng.random_ratio(1, 4),
            manner,
            is_concurrent: matches!(manner, Always | CommitsFirst(Route::Same))
                && rng.random_ratio(1, 3),
            closes_after_each: !keeps_connections && rng.random_ratio(1, 5),
            serves_few,
            addresses_replies: rng.random_ratio(2, 3),
            count_alike: rng.random(),
            modes: std::array::from_fn(|_| one_of(rng, modes)),
            connections: one_of(rng, &["'each'", "'each'", "'shared'", "2", "3"]),
            is_declared: serves_few || rng.random(),
            descriptors: one_of(rng, &[12, 1_024]),
        }
    }

    pub fn answers_everything(&self) -> bool {
        !matches!(self.manner, Manner::AsRequested | Manner::Never)
    }

    /// A late reply may mean the orders of several wards.
    pub(super) fn is_ambiguous(&self) -> bool {
        self.count_alike && !self.addresses_replies
    }

    pub(super) fn configuration(&self) -> String {
        let settings = match self.manner {
            Manner::CommitsFirst(_) if self.is_concurrent => "await = 'application'",
            _ if !self.is_declared => "",
            Manner::Always => "replies = 'always'",
            Manner::AsRequested => "replies = 'as_requested'",
            Manner::Never => "replies = 'never'",
            Manner::CommitsFirst(_) => "application_replies = true",
        };
        let connections = self.connections;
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
             [[send]]
             interface = 'in/*'
             address = '{LAB}:{ORDERS_PORT}'
             connections = {connections}
             {settings}
             [outbound]
             ack_ms = 3000
             ack_ms_max = {ACK_MS_MAX}
             silence_ms = 300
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
        let (ward, number) = order;
        let id = self.control_id(order);
        let mode = self.modes[ward];
        format!(
            "MSH|^~\\&|HIS|W{ward}|LIS|LAB|20240101||ORM^O01|{id}|P|2.5|||{mode}\rPID|{ward}|{number}"
        )
    }
}

pub(super) fn order_in(text: &[u8]) -> Option<Order> {
    let (_, patient) = str::from_utf8(text).ok()?.split_once("\rPID|")?;
    let (ward, number) = patient.split_once('|')?;
    Some((ward.parse().ok()?, number.parse().ok()?))
}
