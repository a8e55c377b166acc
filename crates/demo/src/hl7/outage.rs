//! An outage that nobody reports as one: the workers of a stage answer `retry`, as a handler does that simply throws.

use std::collections::HashSet;
use std::time::Duration;

use ordo_client::{SkipReason, Uuid};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::sleep;

use super::super::screen::Screen;
use super::follower::Seen;

/// The reason that the workers give.
pub const ERROR: &str = "the routing directory answered HTTP 500";
/// Calls hang until so many messages have made one, and then fail together. So the breaker opens before a message has used
/// its attempts, at any rate: it needs five messages, and the operator's three requeued ones may not count.
const HANGING: usize = 8;
/// Longer than the two backoffs, of at most 1 s and 2 s, after which a message would fail without the breaker.
const DOWN: Duration = Duration::from_millis(3_500);

/// The service that the stage `route` asks.
#[derive(Clone)]
pub struct Directory(watch::Sender<Calls>);

#[derive(Default)]
struct Calls {
    /// Messages that it serves before it breaks; `None` if it never does, or is repaired.
    breaks_after: Option<usize>,
    served: HashSet<Uuid>,
    refused: HashSet<Uuid>,
}

/// What became of the messages that met the outage.
#[derive(Debug, Serialize)]
pub struct StageOutage {
    pub messages: usize,
    /// Those that failed for good, which none may.
    pub failed: usize,
}

impl Directory {
    /// Creates one that breaks after so many messages.
    pub fn new(breaks_after: Option<usize>) -> Self {
        Self(watch::Sender::new(Calls {
            breaks_after,
            ..Calls::default()
        }))
    }

    /// Makes the call for a message, and returns true if it succeeds.
    pub async fn call(&self, id: Uuid) -> bool {
        let is_refused = self.0.send_if_modified(|calls| {
            let Some(most) = calls.breaks_after else {
                return false;
            };
            let is_broken = calls.served.len() >= most;
            if is_broken {
                calls.refused.insert(id);
            } else {
                calls.served.insert(id);
            }
            is_broken
        });
        if is_refused {
            self.wait_until_failing().await;
        }
        !is_refused
    }

    async fn wait_until_failing(&self) {
        let mut calls = self.0.subscribe();
        // It cannot fail while this sender lives.
        let _ = calls.wait_for(|calls| calls.refused.len() >= HANGING).await;
    }

    /// Announces the outage, and ends it. Nobody tells the cluster of either.
    pub async fn play(&self, screen: &Screen) {
        self.wait_until_failing().await;
        screen.note(&format!(
            "every message fails in route with a plain error: {ERROR}"
        ));
        sleep(DOWN).await;
        self.0.send_modify(|calls| calls.breaks_after = None);
        let messages = self.0.borrow().refused.len();
        screen.note(&format!(
            "the routing directory works again; the circuit breaker has kept {messages} messages waiting, and resumes them by itself"
        ));
    }

    /// Looks up the outcomes of the messages that it refused; `None` if it never broke.
    pub fn outage(&self, seen: &Seen) -> Option<StageOutage> {
        let refused = &self.0.borrow().refused;
        let mut failed = refused.clone();
        let fates = seen
            .interfaces
            .iter()
            .flat_map(|interface| interface.fates.iter().flatten());
        for (_, fate) in fates {
            // One that is parked behind an invalid order of its patient has passed the stage too.
            if matches!(fate.skipped, None | Some(SkipReason::HeldKey)) {
                failed.remove(&fate.id);
            }
        }
        (!refused.is_empty()).then_some(StageOutage {
            messages: refused.len(),
            failed: failed.len(),
        })
    }
}
