//! The positions of a receiver, which a driver's consumer reads from the suite.

use crate::protocol::{Outcome, Position};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Store {
    pub positions: BTreeMap<String, Position>,
    pub is_unreadable: bool,
    /// The next read finds nothing.
    pub is_empty_once: bool,
    /// The interfaces that a consumer has asked for.
    pub asked: BTreeSet<String>,
}

impl Store {
    pub fn read(&mut self, interfaces: Vec<String>) -> Outcome {
        let mut positions = self.positions.clone();
        positions.retain(|interface, _| interfaces.contains(interface));
        if std::mem::take(&mut self.is_empty_once) {
            positions.clear();
        }
        self.asked.extend(interfaces);
        if self.is_unreadable {
            let reason = "the store is unreadable".to_owned();
            Outcome::Throw { reason }
        } else {
            Outcome::Positions { positions }
        }
    }
}
