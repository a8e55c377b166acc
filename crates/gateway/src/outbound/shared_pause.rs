//! The pause of a connection that several interfaces share.
//!
//! After a failed try the receiver is left alone, whichever interface comes next. The gateway does not sleep meanwhile:
//! it answers each delivery with `unavailable` for the rest of the pause, so the cluster shows the outage on every
//! interface that waits. A delivery that comes back before its time was resumed by an operator, and ends the pause.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;

use super::COMES_AGAIN_WITHIN;

/// Extra wait of an interface whose own message has failed, while another one has not been tried. Otherwise one
/// message that is never answered could take every try.
const TURN: Duration = Duration::from_secs(1);
/// Shortest wait that is asked of the cluster, which counts in milliseconds.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// Decides which deliveries are sent while a shared connection is paused.
#[derive(Debug, Default)]
pub(super) struct SharedPause {
    /// End and reason of the pause after the last try, if that failed.
    pause: Option<(Instant, String)>,
    /// Interfaces that the cluster was asked to suspend, and until when.
    suspended: HashMap<String, Instant>,
    /// Those of them whose own message has failed in this round of tries.
    tried: HashSet<String>,
    /// The deliveries that are coming now were queued before the last try failed, and so were their resumes.
    is_draining: bool,
}

impl SharedPause {
    /// Returns the time and reason for which a delivery has to wait; `None` if it is to be sent.
    pub(super) fn wait_of(&mut self, interface: &str) -> Option<(Duration, String)> {
        let now = Instant::now();
        let due = self.suspended.remove(interface);
        let (end, reason) = self.pause.as_ref().filter(|(end, _)| *end > now)?;
        if due.is_some_and(|due| due > now) && !self.is_draining {
            return None;
        }
        let (wait, reason) = ((*end - now).max(WAIT_MIN), reason.clone());
        Some((self.suspend(interface, wait), reason))
    }

    /// Begins a pause after a failed try. Returns the time for which the interface of that try has to wait.
    pub(super) fn failed(&mut self, interface: &str, pause: Duration, reason: &str) -> Duration {
        let now = Instant::now();
        let reason = format!(
            "not sent: the shared connection is paused after a failed attempt for interface {interface}: {reason}"
        );
        self.pause = Some((now + pause, reason));
        self.is_draining = true;
        // An interface that does not come back was deleted, or is delivered by another gateway.
        let is_awaited = |due: &Instant| *due + COMES_AGAIN_WITHIN > now;
        self.suspended.retain(|_, due| is_awaited(due));
        self.tried.retain(|name| self.suspended.contains_key(name));
        self.tried.insert(interface.to_owned());
        if self.suspended.keys().all(|name| self.tried.contains(name)) {
            self.tried.clear();
        }
        self.suspend(interface, pause)
    }

    /// Ends the pause because the receiver has answered. Returns the interfaces that would still wait for long.
    pub(super) fn answered(&mut self) -> HashSet<String> {
        if self.pause.take().is_none() {
            return HashSet::new();
        }
        let soon = Instant::now() + 2 * TURN;
        let late = self.suspended.extract_if(|_, due| *due > soon);
        late.map(|(name, _)| name).collect()
    }

    /// Returns true from a failed try until [`Self::drained`].
    pub(super) const fn is_draining(&self) -> bool {
        self.is_draining
    }

    /// Notes that no delivery is queued: a resume that comes from now on is newer than the last try.
    pub(super) const fn drained(&mut self) {
        self.is_draining = false;
    }

    fn suspend(&mut self, interface: &str, wait: Duration) -> Duration {
        let wait = match self.tried.contains(interface) {
            true => wait + TURN,
            false => wait,
        };
        let due = Instant::now() + wait;
        self.suspended.insert(interface.to_owned(), due);
        wait
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

    use tokio::time::advance;

    use super::*;

    const PAUSE: Duration = Duration::from_secs(60);

    /// A pause after a failed try of "a", for which "b" and "c" wait too.
    fn paused() -> SharedPause {
        let mut pause = SharedPause::default();
        assert_eq!(pause.wait_of("a"), None);
        assert_eq!(pause.failed("a", PAUSE, "no connection"), PAUSE);
        for name in ["b", "c"] {
            let (wait, reason) = pause.wait_of(name).unwrap();
            assert_eq!(wait, PAUSE);
            assert!(reason.ends_with("interface a: no connection"), "{reason}");
        }
        pause.drained();
        pause
    }

    #[tokio::test(start_paused = true)]
    async fn all_wait_for_the_same_end_and_then_need_no_resume() {
        let mut pause = paused();
        advance(PAUSE / 4).await;
        assert_eq!(pause.wait_of("d").unwrap().0, PAUSE * 3 / 4);
        advance(PAUSE * 3 / 4).await;
        assert_eq!(pause.wait_of("b"), None);
        assert_eq!(pause.answered(), HashSet::new());
        assert_eq!(pause.wait_of("c"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_resume_of_one_interface_ends_the_pause_for_all() {
        let mut pause = paused();
        assert_eq!(pause.wait_of("b"), None);
        assert_eq!(pause.answered(), ["a", "c"].map(String::from).into());
        assert_eq!(pause.wait_of("d"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn resumes_that_came_before_a_failed_try_cause_no_further_one() {
        let mut pause = paused();
        assert_eq!(pause.wait_of("b"), None);
        pause.failed("b", PAUSE, "no connection");
        assert!(pause.wait_of("c").is_some());
        pause.drained();
        assert_eq!(pause.wait_of("c"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn every_interface_gets_a_try_in_each_round() {
        let mut pause = paused();
        let mut tries = Vec::new();
        for _ in 0..6 {
            // Among those that are due at once the cluster always delivers the same one first.
            let due = pause.suspended.iter();
            let mut due: Vec<_> = due.map(|(name, at)| (*at, name.clone())).collect();
            due.sort();
            for (at, name) in due {
                tokio::time::sleep_until(at).await;
                if pause.wait_of(&name).is_none() {
                    pause.failed(&name, PAUSE, "no acknowledgement");
                    tries.push(name);
                }
            }
        }
        assert_eq!(tries, ["a", "b", "c", "a", "b", "c"]);
    }
}
