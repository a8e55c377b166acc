//! What `ordo status` says.

use super::site::Site;
use super::until_within;
use crate::PATIENCE;
use anyhow::{Context, Result, ensure};
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::collections::BTreeSet;

/// The JSON output of `ordo status`.
pub struct Status(pub(super) Value);

/// The last entry that the repository is said to restore.
#[derive(Clone, Copy, Debug)]
pub struct Restorable {
    pub index: u64,
    /// 0 from a program that reports no time.
    pub time_ms: u64,
}

/// Descriptions of problems, which begin with their kind.
#[derive(Default)]
pub struct Alarms(Mutex<BTreeSet<String>>);

impl Alarms {
    pub fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock()
    }

    /// Those that have none of these kinds.
    pub fn other_than(&self, kinds: &[&str]) -> Vec<String> {
        let is_caused = |alarm: &str| kinds.iter().any(|it| alarm.split(':').next() == Some(it));
        self.lock()
            .iter()
            .filter(|it| !is_caused(it))
            .cloned()
            .collect()
    }
}

impl Status {
    pub async fn read(site: &Site) -> Result<Self> {
        // Without a quorum it prints its problems and fails.
        let status = Self(site.ordo("status -o json").await?.json()?);
        site.alarms
            .lock()
            .extend(status.problems().iter().map(describe));
        Ok(status)
    }

    /// Waits until there is no problem that can be repaired, and the repository is said to restore the entry `index`.
    pub async fn green(site: &Site, index: u64) -> Result<Restorable> {
        // The repository is checked once a minute, and a repair may need a check, a backup and another check.
        until_within(3 * PATIENCE, "`ordo status` to be green", async || {
            Self::read(site).await?.green_through(site, index)
        })
        .await
    }

    pub fn green_through(&self, site: &Site, index: u64) -> Result<Restorable> {
        let has_lasted = |it: &Value| site.lasting.iter().any(|kind| it["kind"] == *kind);
        ensure!(
            self.problems().iter().all(has_lasted),
            "it shows {}",
            self.summary()
        );
        let restorable = self.restorable().context("nothing is restorable")?;
        let through = restorable.index;
        ensure!(through >= index, "{through} is restorable, not {index}");
        Ok(restorable)
    }

    fn restorable(&self) -> Option<Restorable> {
        let backup = &self.0["cluster"]["backup"];
        Some(Restorable {
            index: backup["restorable_through_index"].as_u64()?,
            time_ms: backup["restorable_through_ms"].as_u64()?,
        })
    }

    pub fn critical(&self) -> Vec<&Value> {
        let problems = self.problems().iter();
        problems.filter(|it| it["severity"] == "critical").collect()
    }

    pub fn problems(&self) -> &[Value] {
        self.0["problems"].as_array().map_or(&[], Vec::as_slice)
    }

    /// Describes the first problem that has one of these kinds.
    pub fn find(&self, kinds: &[&str]) -> Option<String> {
        let mut problems = self.problems().iter();
        let found = problems.find(|it| kinds.iter().any(|kind| it["kind"] == *kind));
        found.map(describe)
    }

    pub fn summary(&self) -> String {
        let problems: Vec<_> = self.problems().iter().map(describe).collect();
        if problems.is_empty() {
            "no problem".to_owned()
        } else {
            problems.join("; ")
        }
    }
}

fn describe(problem: &Value) -> String {
    let text = problem["details"][0].as_str();
    let text = text.or(problem["sentence"].as_str()).unwrap_or_default();
    format!("{}: {text}", problem["kind"].as_str().unwrap_or_default())
}
