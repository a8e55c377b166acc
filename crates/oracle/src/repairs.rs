//! A randomized test of repairs, which checks the final *order book* of each receiver: the latest version of each lab
//! order, in arrival order.
//!
//! In an *incident*, a stage mishandles orders for a while. A simulated operator, the *analyst*, repairs them, while
//! the stage may fail, filter, reroute or rekey the copies. The analyst then cancels, edits, redrives and resends some
//! of those copies. Records may expire at any time.
//!
//! The property checked: once the status has no problem and no message is waiting, each book is what it would have been
//! without the incident. Orders for which the analyst accepted a reported difference or warning are exempt.

mod analyst;
mod ledger;
mod ward;

use ordo_client::Cluster;
use std::time::Duration;

/// Receives the log lines and coverage counts of a repair test. The enclosing simulation or test implements it.
pub trait RepairJournal {
    /// Logs a line that helps to diagnose a failure.
    fn line(&self, line: String);
    /// Counts one occurrence of an event listed in [`COVERAGE`].
    fn count(&self, what: &'static str);
}

const ACCEPTED: &str = "differences accepted";
const REPAIRED_AGAIN: &str = "differences repaired again";
const EXPIRED: &str = "repairs after records expired";
const JUDGED: &str = "repaired orders judged";

/// The events that must each occur at least once in a sweep of seeds, or else the sweep has not exercised the repairs.
pub const COVERAGE: &[&str] = &[ACCEPTED, REPAIRED_AGAIN, EXPIRED, JUDGED];

/// Creates an interface, runs `incidents` incidents and their repairs on it, and checks the receivers' order books
/// (their records of lab orders) after each. `hour` is the length of a retention hour, which tests shorten.
///
/// # Errors
/// A description of the first order book that is wrong.
pub async fn play(
    cluster: &Cluster,
    seed: u64,
    incidents: usize,
    hour: Duration,
    journal: &dyn RepairJournal,
) -> Result<(), String> {
    let ward = ward::Ward::open(cluster, seed).await;
    let mut analyst = analyst::Analyst::new(&ward, seed, hour, journal);
    let playing = async {
        for _ in 0..incidents {
            analyst.handle_incident().await?;
            for _ in 0..ward.ledger().judge()? {
                journal.count(JUDGED);
            }
        }
        Ok(())
    };
    tokio::select! {
        biased;
        () = ward.receive(journal) => Err("a subscription has ended".to_owned()),
        result = playing => result,
    }
}
