//! A listener's cache of the interfaces that are known to exist. For an idle interface, the intake (the handle that
//! submits its messages) can be dropped and only the name is kept.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::intake::IngestSink;
use super::route::{IngestTarget, OpenIntake};

/// Maximum number of cached names. At this limit the names are cleared, and are looked up again when needed.
const NAMES_MAX: usize = 50_000;
/// Minimum number of intakes (per-interface handles that submit messages) that triggers a sweep, which drops the idle
/// ones.
const SWEEP_INTAKES_MIN: usize = 256;

pub(super) struct KnownInterfaces<K> {
    names: HashSet<Box<str>>,
    targets: HashMap<String, Arc<IngestTarget<K>>>,
    /// The number of intakes (per-interface handles that submit messages) that were still in use when idle ones were
    /// last swept out. The next sweep waits until there are more than twice as many.
    kept_by_last_sweep: usize,
}

impl<K: IngestSink> KnownInterfaces<K> {
    pub(super) fn new() -> Self {
        Self {
            names: HashSet::new(),
            targets: HashMap::new(),
            kept_by_last_sweep: 0,
        }
    }

    /// Returns an interface's intake (the handle that submits its messages), creating the intake with `open` if
    /// necessary. Returns `None` if the interface is not known to exist.
    pub(super) fn get(&mut self, name: &str, open: &OpenIntake<K>) -> Option<Arc<IngestTarget<K>>> {
        self.names.contains(name).then(|| self.target(name, open))
    }

    /// Records that an interface exists, and returns its intake (the handle that submits its messages).
    pub(super) fn add(&mut self, name: &str, open: &OpenIntake<K>) -> Arc<IngestTarget<K>> {
        self.add_name(name);
        self.target(name, open)
    }

    /// Records that an interface exists, without creating an intake (the handle that submits its messages).
    pub(super) fn add_name(&mut self, name: &str) {
        if self.names.len() >= NAMES_MAX {
            self.names.clear();
        }
        self.names.insert(name.into());
    }

    /// Removes an interface from the cache. Returns true if the interface had an intake (the handle that submits its
    /// messages).
    pub(super) fn forget(&mut self, name: &str) -> bool {
        self.names.remove(name);
        self.targets.remove(name).is_some()
    }

    fn target(&mut self, name: &str, open: &OpenIntake<K>) -> Arc<IngestTarget<K>> {
        if let Some(target) = self.targets.get(name) {
            return Arc::clone(target);
        }
        if self.targets.len() >= 2 * self.kept_by_last_sweep + SWEEP_INTAKES_MIN {
            self.targets
                .retain(|_, target| Arc::strong_count(target) > 1 || !target.intake.is_idle());
            self.kept_by_last_sweep = self.targets.len();
        }
        let target = Arc::new(IngestTarget {
            interface: name.to_owned(),
            intake: open(name),
        });
        self.targets.insert(name.to_owned(), Arc::clone(&target));
        target
    }
}
