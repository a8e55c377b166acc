//! Remembers, across connections, what senders that request no replies have shown: that they wait for replies all the
//! same, or that they reuse a control id.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::report::WarningSubject;

/// Maximum number of waiting senders, and of reused ids, that one listener remembers.
const HABITS_MAX: usize = 65_536;

#[derive(Default)]
pub(crate) struct SenderHabits {
    waiting: Mutex<BTreeSet<WarningSubject>>,
    /// The ids under which senders that get no replies have sent other contents.
    reused_ids: Mutex<BTreeSet<WarningSubject>>,
    /// Lets messages skip the lock of `reused_ids` while that is empty.
    has_reused_ids: AtomicBool,
}

impl SenderHabits {
    pub(super) fn is_reused(&self, id: WarningSubject) -> bool {
        self.has_reused_ids.load(Ordering::Relaxed) && self.reused_ids.lock().contains(&id)
    }

    /// Remembers a reused id. One that has to make room is remembered again at its next conflict.
    pub(super) fn set_reused(&self, id: WarningSubject) {
        let mut ids = self.reused_ids.lock();
        if ids.len() >= HABITS_MAX {
            ids.pop_first();
        }
        ids.insert(id);
        self.has_reused_ids.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_waiting(&self, sender: WarningSubject) -> bool {
        self.waiting.lock().contains(&sender)
    }

    pub(super) fn set_waiting(&self, sender: WarningSubject, is_waiting: bool) {
        let mut waiting = self.waiting.lock();
        if !is_waiting {
            waiting.remove(&sender);
        } else if waiting.len() < HABITS_MAX {
            waiting.insert(sender);
        } else {
            tracing::warn!(
                "more than {HABITS_MAX} senders wait for replies that they do not request; set listen.replies = \"always\""
            );
        }
    }
}
