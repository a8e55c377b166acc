//! Counts refused calls: for the audit trail in summary, and by address to limit failed authentications.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Failed authentications that one address may have in a window.
const FAILURES_MAX: u32 = 30;
pub(super) const FAILURES_WINDOW: Duration = Duration::from_secs(10);
/// Addresses that are counted apart in one window. Further ones are limited at once.
const ADDRESSES_MAX: usize = 4_096;
/// Time between two summaries. With the next limit it bounds the audit rows that strangers can cause.
const SUMMARY_EVERY: Duration = Duration::from_secs(60);
/// Callers that have their own row in a summary, and different refusals that a row quotes.
const CALLERS_MAX: usize = 20;
const EXAMPLES_MAX: usize = 5;
const EXAMPLE_CHARS_MAX: usize = 200;
const OTHER_CALLERS: &str = "system:other-callers";

/// Failed authentications in the current window.
#[derive(Default)]
pub(super) struct Failures {
    since: Option<Instant>,
    by_address: BTreeMap<Option<IpAddr>, u32>,
}

impl Failures {
    /// Returns true if this address has failed too often.
    pub(super) fn is_limited(&mut self, address: Option<IpAddr>) -> bool {
        if self.since.is_none_or(|at| at.elapsed() >= FAILURES_WINDOW) {
            self.since = Some(Instant::now());
            self.by_address.clear();
        }
        match self.by_address.get(&address) {
            Some(failures) => *failures >= FAILURES_MAX,
            None => self.by_address.len() >= ADDRESSES_MAX,
        }
    }

    /// Counts a failure. Returns true if it is beyond the limit.
    pub(super) fn add(&mut self, address: Option<IpAddr>) -> bool {
        let is_limited = self.is_limited(address);
        if !is_limited {
            *self.by_address.entry(address).or_default() += 1;
        }
        is_limited
    }
}

/// The refusals since the last summary, by caller.
#[derive(Default)]
pub(super) struct Denials {
    taken_at: Option<Instant>,
    by_caller: BTreeMap<String, Denied>,
}

#[derive(Default)]
struct Denied {
    count: u64,
    examples: Vec<String>,
}

impl Denials {
    /// Counts a refusal. Returns true if it is a new example, and therefore worth a log line.
    pub(super) fn add(&mut self, caller: &str, text: &str) -> bool {
        let has_row = self.by_caller.len() < CALLERS_MAX || self.by_caller.contains_key(caller);
        let caller = if has_row { caller } else { OTHER_CALLERS };
        let denied = self.by_caller.entry(caller.to_owned()).or_default();
        denied.count += 1;
        let example: String = text.chars().take(EXAMPLE_CHARS_MAX).collect();
        let is_new = denied.examples.len() < EXAMPLES_MAX && !denied.examples.contains(&example);
        if is_new {
            denied.examples.push(example);
        }
        is_new
    }

    /// Takes each caller with the detail for its audit row, if a summary is due.
    pub(super) fn take(&mut self, node_id: u64) -> Vec<(String, String)> {
        let is_early = self.taken_at.is_some_and(|at| at.elapsed() < SUMMARY_EVERY);
        if is_early || self.by_caller.is_empty() {
            return Vec::new();
        }
        self.taken_at = Some(Instant::now());
        let row = |(caller, denied): (String, Denied)| {
            let mut detail = format!("requests at node {node_id}: {}", denied.count);
            for example in denied.examples {
                let _ = write!(detail, "; {example}");
            }
            (caller, detail)
        };
        std::mem::take(&mut self.by_caller)
            .into_iter()
            .map(row)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_address_is_limited_for_the_rest_of_its_window() {
        let mut failures = Failures::default();
        let [one, other] = [1, 2].map(|n| Some(IpAddr::from([10, 0, 0, n])));
        assert!((0..FAILURES_MAX).all(|_| !failures.add(one)));
        assert!(failures.add(one) && !failures.add(other));
        tokio::time::advance(FAILURES_WINDOW).await;
        assert!(!failures.add(one));
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_callers_makes_few_rows_and_is_counted_in_full() {
        let mut denials = Denials::default();
        for n in 0..1_000 {
            denials.add(&format!("cert:{n}"), &format!("refusal {n}"));
        }
        let rows = denials.take(1);
        assert_eq!(rows.len(), CALLERS_MAX + 1);
        assert!(
            rows[CALLERS_MAX]
                .1
                .starts_with("requests at node 1: 980; refusal 20;")
        );
        denials.add("cert:late", "refusal");
        assert!(denials.take(1).is_empty());
        tokio::time::advance(SUMMARY_EVERY).await;
        assert_eq!(denials.take(1).len(), 1);
    }
}
