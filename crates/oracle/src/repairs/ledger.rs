//! What was sent, accepted and received. It knows nothing of copies or sequences.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub(super) const DESTINATIONS: [&str; 2] = ["lis", "archive"];
pub(super) const PATIENTS: u8 = 3;

/// A payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) number: usize,
    pub(super) patient: u8,
    /// Which edit this is; 0 for none.
    pub(super) edit: u32,
    pub(super) is_wrong: bool,
}

impl Order {
    pub(super) fn key(self) -> String {
        format!("P{}", self.patient)
    }

    pub(super) fn payload(self) -> Vec<u8> {
        serde_json::json!(self).to_string().into_bytes()
    }

    /// Where a right stage sends it.
    pub(super) fn route(self) -> &'static [&'static str] {
        if self.number % 5 == 4 {
            &DESTINATIONS[..1]
        } else {
            &DESTINATIONS
        }
    }
}

/// What a stage does wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Maps,
    Fails,
    Filters,
    Reroutes,
    Rekeys,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) orders: Vec<Order>,
    /// The number of the order with each origin.
    pub(super) origins: BTreeMap<u64, usize>,
    /// The orders of the current incident.
    pub(super) suspects: Range<usize>,
    /// What the stage does wrong with each order now, and whether it does that only to copies.
    pub(super) faults: BTreeMap<usize, (Fault, bool)>,
    /// The edit that a destination has to end with.
    pub(super) edits: BTreeMap<(usize, String), u32>,
    accepted: BTreeSet<(usize, String)>,
    /// For each destination and patient, the last version of each order, in the order in which those arrived.
    books: BTreeMap<(&'static str, u8), Vec<Order>>,
}

impl Ledger {
    pub(super) fn receive(&mut self, destination: &'static str, order: Order) {
        let book = self.books.entry((destination, order.patient)).or_default();
        book.retain(|earlier| earlier.number != order.number);
        book.push(order);
    }

    pub(super) fn order_at(&self, origin: u64) -> Option<Order> {
        Some(self.orders[*self.origins.get(&origin)?])
    }

    pub(super) fn accept(&mut self, origin: u64, destination: &str) {
        if let Some(number) = self.origins.get(&origin) {
            self.accepted.insert((*number, destination.to_owned()));
        }
    }

    /// For a difference that says that the result is unknown.
    pub(super) fn accept_all(&mut self, destination: &str) {
        self.accepted
            .extend((0..self.orders.len()).map(|number| (number, destination.to_owned())));
    }

    /// Returns how many entries of the books were of the current incident, and had to be right.
    pub(super) fn judge(&self) -> Result<usize, String> {
        let mut judged = 0;
        for destination in DESTINATIONS {
            let account = |order: &Order| (order.number, destination.to_owned());
            let counts = |order: &&Order| !self.accepted.contains(&account(order));
            for patient in 0..PATIENTS {
                let meant = self.orders.iter().filter(|order| {
                    order.patient == patient && order.route().contains(&destination)
                });
                let expected: Vec<usize> = meant.filter(counts).map(|order| order.number).collect();
                let book: Vec<&Order> = self
                    .books
                    .get(&(destination, patient))
                    .into_iter()
                    .flatten()
                    .filter(counts)
                    .collect();
                let numbers: Vec<usize> = book.iter().map(|order| order.number).collect();
                if numbers != expected {
                    return Err(format!(
                        "{destination} has the orders {numbers:?} of P{patient} instead of {expected:?}"
                    ));
                }
                for order in book {
                    if order.is_wrong
                        || self
                            .edits
                            .get(&account(order))
                            .is_some_and(|edit| *edit != order.edit)
                    {
                        return Err(format!("{destination} ends with {order:?}"));
                    }
                }
                judged += numbers
                    .iter()
                    .filter(|number| self.suspects.contains(number))
                    .count();
            }
        }
        Ok(judged)
    }
}
