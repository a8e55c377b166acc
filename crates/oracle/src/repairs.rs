//! Incidents and their repairs, judged by the order books that the receivers end up with.
//!
//! A stage goes wrong for a while. An analyst repairs that, while the stage fails, filters, reroutes or rekeys the copies,
//! and then cancels, edits, redrives and resends what the repair has made. Records may expire at any time. The property:
//! when the status has no problem and nothing waits, each book is what it would have been without the incident, apart
//! from the orders for which the analyst has accepted a difference or a warning.

mod analyst;
mod ledger;
mod ward;

use ordo_client::Cluster;
use std::time::Duration;

/// What a run reports to the simulation or test around it.
pub trait Journal {
    /// Something that explains a failure.
    fn line(&self, line: String);
    /// One of [`COVERAGE`] has happened.
    fn count(&self, what: &'static str);
}

const ACCEPTED: &str = "differences accepted";
const REPAIRED_AGAIN: &str = "differences repaired again";
const EXPIRED: &str = "repairs after records expired";
const JUDGED: &str = "repaired orders judged";

/// Events that a sweep must have seen to mean anything.
pub const COVERAGE: &[&str] = &[ACCEPTED, REPAIRED_AGAIN, EXPIRED, JUDGED];

/// Creates an interface and plays incidents on it. `hour` is the length of the cluster's hour of retention.
///
/// # Errors
/// The first book that breaks the property.
pub async fn play(
    cluster: &Cluster,
    seed: u64,
    incidents: usize,
    hour: Duration,
    journal: &dyn Journal,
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
