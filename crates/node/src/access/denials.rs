//! Counts denied calls in two ways: per caller, for periodic summaries in the audit trail, and per address, to
//! rate-limit failed authentications.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of failed authentications per address within `FAILURES_WINDOW`.
const FAILURES_MAX: u32 = 30;
pub(super) const FAILURES_WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of addresses that are tracked in one window. Once the table is full, any other address is
/// rate-limited from the first failure on.
const ADDRESSES_MAX: usize = 4_096;
/// Minimum interval between two audit summaries of denials. Together with `CALLERS_MAX`, this bounds the audit rows
/// that unauthenticated clients can cause.
const SUMMARY_EVERY: Duration = Duration::from_secs(60);
/// Maximum number of callers with their own audit row in a summary. All further callers share one row.
const CALLERS_MAX: usize = 20;
/// Maximum number of distinct denial texts that one audit row quotes.
const EXAMPLES_MAX: usize = 5;
const EXAMPLE_CHARS_MAX: usize = 200;
const OTHER_CALLERS: &str = "system:other-callers";

/// Failed authentications per client address in the current rate-limit window.
#[derive(Default)]
pub(super) struct FailedAuthentications {
    since: Option<Instant>,
    by_address: BTreeMap<Option<IpAddr>, u32>,
}

impl FailedAuthentications {
    /// Returns true if this address has failed to authenticate too often in the current window. Starts a new window if
    /// the last one is over.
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

    /// Counts a failed authentication. Returns true if the address had already reached its limit.
    pub(super) fn add(&mut self, address: Option<IpAddr>) -> bool {
        let is_limited = self.is_limited(address);
        if !is_limited {
            *self.by_address.entry(address).or_default() += 1;
        }
        is_limited
    }
}

/// The denied calls since the last audit summary, by caller name.
#[derive(Default)]
pub(super) struct UnauditedDenials {
    taken_at: Option<Instant>,
    by_caller: BTreeMap<String, CallerDenials>,
}

#[derive(Default)]
struct CallerDenials {
    count: u64,
    examples: Vec<String>,
}

impl UnauditedDenials {
    /// Counts a denial. Returns true if `text` was kept as a new example for this caller, and is therefore worth a log
    /// line.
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

    /// Drains the denials if a summary is due, and returns the (caller name, detail text) of each audit row. Otherwise
    /// returns an empty list.
    pub(super) fn take(&mut self, node_id: u64) -> Vec<(String, String)> {
        let is_early = self.taken_at.is_some_and(|at| at.elapsed() < SUMMARY_EVERY);
        if is_early || self.by_caller.is_empty() {
            return Vec::new();
        }
        self.taken_at = Some(Instant::now());
        let row = |(caller, denied): (String, CallerDenials)| {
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
        let mut failures = FailedAuthentications::default();
        let [one, other] = [1, 2].map(|n| Some(IpAddr::from([10, 0, 0, n])));
        assert!((0..FAILURES_MAX).all(|_| !failures.add(one)));
        assert!(failures.add(one) && !failures.add(other));
        tokio::time::advance(FAILURES_WINDOW).await;
        assert!(!failures.add(one));
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_callers_makes_few_rows_and_is_counted_in_full() {
        let mut denials = UnauditedDenials::default();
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
