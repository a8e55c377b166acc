//! The things that go wrong during the day, and how the status and the alerts must show each of them.

use super::processes::Release;
use crate::torture::status::Status;
use anyhow::{Result, ensure};
use serde_json::Value;
use std::time::Duration;

/// Time within which the status must show an outage that fails every message.
const NOTICED_WITHIN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// The worker of the stage `route` raises for every order.
    BadRelease,
    /// The service behind the stage `enrich` responds with status 500.
    Service,
    /// The first laboratory answers everything with this code, and without an error code.
    Laboratory(&'static str),
    /// The worker of the stage `route` raises only for cancellations.
    Cancellations,
    /// The first laboratory files orders more slowly than they arrive.
    SlowLaboratory,
}

impl Outage {
    /// The release of the worker for `route` that causes the outage.
    pub const fn release(self) -> Option<Release> {
        match self {
            Self::BadRelease => Some(Release::Bad),
            Self::Cancellations => Some(Release::FailsCancellations),
            Self::Service | Self::Laboratory(_) | Self::SlowLaboratory => None,
        }
    }

    /// The alerts of which one must fire. The alert for all held keys is not among them, because unknown tests raise it.
    pub const fn alerts(self) -> &'static [&'static str] {
        match self {
            Self::BadRelease | Self::Service | Self::Laboratory(_) => &["OrdoDependencyFailing"],
            Self::Cancellations => &["OrdoKeysHeldAfterFailures", "OrdoDependencyFailing"],
            Self::SlowLaboratory => &["OrdoDependencySlow"],
        }
    }

    /// Finds the problem that shows the outage. Nothing else may be critical, and an outage that fails every message must
    /// be the one critical problem from the time at which it is noticed.
    pub fn problem_in(
        self,
        status: &Status,
        is_noticed: bool,
        elapsed: Duration,
    ) -> Result<Option<&Value>> {
        let is_total = !matches!(self, Self::Cancellations | Self::SlowLaboratory);
        let critical = status.critical();
        let is_right = match critical[..] {
            [] => !is_total || !is_noticed && elapsed < NOTICED_WITHIN,
            [problem] => self.is_shown_by(problem),
            _ => false,
        };
        ensure!(
            is_right,
            "the outage is not the one critical problem after {elapsed:.0?}: {}",
            status.summary()
        );
        let mut problems = status.problems().iter();
        let shown = problems.find(|problem| !is_total && self.is_shown_by(problem));
        Ok(critical.first().copied().or(shown))
    }

    /// Returns true if a problem lists valid orders that have failed in the outage.
    pub fn has_casualties_in(self, problem: &Value) -> bool {
        // Held keys have no commands of their own if the outage's problem lists them all.
        let is_listed_elsewhere = problem["in_outage"]["count"] == problem["count"];
        problem["kind"] == "failed_in_outage"
            || self == Self::Cancellations && self.is_shown_by(problem) && !is_listed_elsewhere
    }

    fn is_shown_by(self, problem: &Value) -> bool {
        let is_failing = problem["kind"] == "dependency_failing";
        match self {
            Self::BadRelease => is_failing && problem["stage"] == "route",
            Self::Service => is_failing && problem["stage"] == "enrich",
            Self::Laboratory(code) => {
                let reason = problem["reason"].as_str();
                is_failing && reason.is_some_and(|reason| reason.contains(code))
            }
            Self::Cancellations => {
                (is_failing || problem["kind"] == "keys_held") && problem["stage"] == "route"
            }
            Self::SlowLaboratory => {
                problem["kind"] == "messages_late"
                    && problem["destination"] == super::LABORATORIES[0]
            }
        }
    }
}
