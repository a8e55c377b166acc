//! A stage outage that Ordo has to detect by itself: the workers only report `retry`, as they do when a handler throws
//! an exception.

use std::collections::HashSet;
use std::time::Duration;

use ordo_client::{SkipReason, Uuid};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::sleep;

use super::super::screen::Screen;
use super::follower::RunObservations;

/// The failure reason that the workers report during the outage.
pub const ERROR: &str = "the routing directory answered HTTP 500";
/// During the outage, calls hang until this many messages have called, and then all fail together. This opens the
/// circuit breaker before any message has used up its attempts, whatever the message rate. The breaker needs five
/// failed messages, and the three messages that the demo's operator requeues may not count toward those.
const HANGING_CALLS: usize = 8;
/// Duration of the outage. Longer than the two backoffs (at most 1 s and 2 s) after which a message would fail
/// permanently without the circuit breaker.
const OUTAGE_DURATION: Duration = Duration::from_millis(3_500);

/// A simulated service that the stage `route` calls for every message, and that has one outage.
#[derive(Clone)]
pub struct RoutingDirectory(watch::Sender<DirectoryCalls>);

#[derive(Default)]
struct DirectoryCalls {
    /// Number of messages served before the outage begins; `None` if there is no outage, or once it is over.
    breaks_after: Option<usize>,
    served: HashSet<Uuid>,
    refused: HashSet<Uuid>,
}

/// How many messages were affected by the stage outage, and how many of them failed.
#[derive(Debug, Serialize)]
pub struct StageOutage {
    pub messages: usize,
    /// Number of affected messages that failed permanently. The demo's check requires zero.
    pub failed: usize,
}

impl RoutingDirectory {
    /// Creates the simulated routing service. Its outage begins after `breaks_after` messages, or never for `None`.
    pub fn new(breaks_after: Option<usize>) -> Self {
        Self(watch::Sender::new(DirectoryCalls {
            breaks_after,
            ..DirectoryCalls::default()
        }))
    }

    /// Calls the service for message `id`, and returns true if the call succeeds.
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
        // The wait cannot fail, because `self` holds the channel's sender.
        let _ = calls
            .wait_for(|calls| calls.refused.len() >= HANGING_CALLS)
            .await;
    }

    /// Waits for the outage to begin, announces it on the screen, and ends it after `OUTAGE_DURATION`. The cluster is
    /// not notified of the beginning or the end.
    pub async fn play(&self, screen: &Screen) {
        self.wait_until_failing().await;
        screen.note(&format!(
            "every message fails in route with a plain error: {ERROR}"
        ));
        sleep(OUTAGE_DURATION).await;
        self.0.send_modify(|calls| calls.breaks_after = None);
        let messages = self.0.borrow().refused.len();
        screen.note(&format!(
            "the routing directory works again; the circuit breaker has kept {messages} messages waiting, and resumes them by itself"
        ));
    }

    /// Counts the messages whose calls failed, and how many of them failed permanently. Returns `None` if there was no
    /// outage.
    pub fn outage(&self, seen: &RunObservations) -> Option<StageOutage> {
        let refused = &self.0.borrow().refused;
        let mut failed = refused.clone();
        let fates = seen
            .interfaces
            .iter()
            .flat_map(|interface| interface.fates.iter().flatten());
        for (_, fate) in fates {
            // A message that was parked behind a failed order of the same patient has passed the stage too, and does
            // not count as failed.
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
