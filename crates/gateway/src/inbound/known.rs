//! The interfaces that a listener has found. Of an idle one it keeps only the name.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::intake::Sink;
use super::route::{OpenIntake, Target};

/// Most names remembered; beyond it they are forgotten, and looked up again when needed.
const NAMES_MAX: usize = 50_000;
/// Least number of intakes at which the idle ones are dropped.
const SWEPT_FROM: usize = 256;

pub(super) struct KnownInterfaces<K> {
    names: HashSet<Box<str>>,
    targets: HashMap<String, Arc<Target<K>>>,
    /// The number of intakes that the last sweep had to leave.
    kept: usize,
}

impl<K: Sink> KnownInterfaces<K> {
    pub(super) fn new() -> Self {
        Self {
            names: HashSet::new(),
            targets: HashMap::new(),
            kept: 0,
        }
    }

    /// Returns the intake of an interface that is known to exist.
    pub(super) fn get(&mut self, name: &str, open: &OpenIntake<K>) -> Option<Arc<Target<K>>> {
        self.names.contains(name).then(|| self.target(name, open))
    }

    /// Notes that an interface exists, and returns its intake.
    pub(super) fn add(&mut self, name: &str, open: &OpenIntake<K>) -> Arc<Target<K>> {
        self.note(name);
        self.target(name, open)
    }

    /// Notes that an interface exists.
    pub(super) fn note(&mut self, name: &str) {
        if self.names.len() >= NAMES_MAX {
            self.names.clear();
        }
        self.names.insert(name.into());
    }

    /// Returns true if the interface was known.
    pub(super) fn forget(&mut self, name: &str) -> bool {
        self.names.remove(name);
        self.targets.remove(name).is_some()
    }

    fn target(&mut self, name: &str, open: &OpenIntake<K>) -> Arc<Target<K>> {
        if let Some(target) = self.targets.get(name) {
            return Arc::clone(target);
        }
        if self.targets.len() >= 2 * self.kept + SWEPT_FROM {
            self.targets
                .retain(|_, target| Arc::strong_count(target) > 1 || !target.intake.is_idle());
            self.kept = self.targets.len();
        }
        let target = Arc::new(Target {
            interface: name.to_owned(),
            intake: open(name),
        });
        self.targets.insert(name.to_owned(), Arc::clone(&target));
        target
    }
}
