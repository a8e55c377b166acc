//! Keeps the histories of one cluster apart.
//!
//! Nodes that are reverted to an earlier state, or cloned, write different entries at log indexes that the archive
//! already has. Such nodes record a fork and continue in a new directory, so that no restore mixes the two histories.

use serde::{Deserialize, Serialize};

use crate::directory::ClusterDirectory;
use crate::document;
use crate::error::{Error, Result};
use crate::manifest::time_text;

const FORKS: &str = "forks";
/// Maximum number of histories that `describe_histories` lists.
const DESCRIBED_MAX: u64 = 20;

/// The record that starts a new history of a cluster. The first history has no such record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    /// The number of the new history: 2 or higher.
    pub history: u64,
    /// When the log was found to diverge from the archive, in milliseconds since 1970.
    pub found_ms: u64,
    /// How the cluster's log differed from the previous history.
    pub reason: String,
}

impl ClusterDirectory {
    /// Reads the record that started the cluster's newest history; `None` if the cluster has never forked.
    pub async fn last_fork(&self) -> Result<Option<Fork>> {
        let listed = self.store.list(&self.forks(), "").await?;
        let mut names = listed
            .iter()
            .rev()
            .filter_map(|object| object.name.strip_suffix(".json"));
        let Some(history) = names.find_map(|name| name.parse().ok()) else {
            return Ok(None);
        };
        let name = self.fork_name(history);
        let read = self.store.get(&name).await;
        let read = read.and_then(|bytes| document::decode(&self.store.describe(&name), &bytes));
        // The history number in the object's name is enough to separate the histories, so a damaged record still
        // counts.
        let fork = match read {
            Ok(fork) => fork,
            Err(error) => Fork {
                reason: error.into_damage()?,
                ..Fork::default()
            },
        };
        Ok(Some(Fork { history, ..fork }))
    }

    /// Returns the directory of the given history, or of the newest history for `None`.
    pub async fn find_history(&self, history: Option<u64>) -> Result<Self> {
        let newest = self.last_fork().await?.map_or(1, |fork| fork.history);
        match history.unwrap_or(newest) {
            history if (1..=newest).contains(&history) => Ok(self.with_history(history)),
            history => Err(Error::NotFound(format!(
                "{} has no history {history}; its newest is {newest}",
                self.with_history(1)
            ))),
        }
    }

    /// Returns one line for each history up to this one, saying where and when that history's archive ends.
    ///
    /// Only the end of the archive lets an operator tell histories apart. The number does not, because the original
    /// nodes also start a new history if they find that a clone has written before them.
    pub async fn describe_histories(&self) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        for history in self.history().saturating_sub(DESCRIBED_MAX) + 1..=self.history() {
            let end = match self.with_history(history).last_segment(0).await? {
                Some(end) if end.latest_ms > 0 => {
                    format!(
                        "ends at log entry {}, at {}",
                        end.last,
                        time_text(end.latest_ms)
                    )
                }
                Some(end) => format!("ends at log entry {}", end.last),
                None => "is empty".to_owned(),
            };
            lines.push(format!("  --history {history}  its archive {end}"));
        }
        Ok(lines)
    }

    /// Records the start of the next history, unless another node has just done so.
    pub async fn fork(&self, found_ms: u64, reason: String) -> Result<Fork> {
        let fork = Fork {
            history: self.history() + 1,
            found_ms,
            reason,
        };
        let name = self.fork_name(fork.history);
        self.store.create(&name, document::encode(&fork)).await?;
        Ok(fork)
    }

    fn forks(&self) -> String {
        format!("{}/{FORKS}", self.id())
    }

    fn fork_name(&self, history: u64) -> String {
        format!("{}/{history:020}.json", self.forks())
    }
}
