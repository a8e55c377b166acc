//! The things that go wrong during the day, and how the status and the alerts must show each of them.

use super::processes::Release;
use crate::torture::status::Status;
use anyhow::{Result, ensure};
use serde_json::Value;
use std::time::Duration;

/// Time within which the status must show an outage that fails every message.
const NOTICED_WITHIN: Duration = Duration::from_secs(60);
/// The text of a laboratory's replies during its outage.
pub const LABORATORY_DOWN: &str = "database not available";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// The worker of the stage `route` raises for every order.
    BadRelease,
    /// The worker of the stage `route` exits at its first order, and is restarted.
    CrashingRelease,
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
            Self::CrashingRelease => Some(Release::Crashes),
            Self::Cancellations => Some(Release::FailsCancellations),
            Self::Service | Self::Laboratory(_) | Self::SlowLaboratory => None,
        }
    }

    /// The alerts of which one must fire. The alert for dead letters is not among them, because unknown tests raise it.
    pub const fn alerts(self) -> &'static [&'static str] {
        match self {
            Self::BadRelease | Self::Service | Self::Laboratory(_) | Self::Cancellations => {
                &["OrdoDependencyFailing"]
            }
            Self::CrashingRelease => &["OrdoDependencyFailing", "OrdoClientMissing"],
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
        // Whether a stage whose worker keeps crashing has a worker depends on the moment.
        let is_total = !matches!(
            self,
            Self::Cancellations | Self::SlowLaboratory | Self::CrashingRelease
        );
        let critical = status.critical();
        let is_right = match critical[..] {
            [] => !is_total || !is_noticed && elapsed < NOTICED_WITHIN,
            [problem] => self.is_shown_by(problem),
            // Between two crashes the stage has no worker, while the messages that crashed it wait for evidence.
            [first, second] if self == Self::CrashingRelease => {
                first["kind"] != second["kind"]
                    && self.is_shown_by(first)
                    && self.is_shown_by(second)
            }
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

    /// Returns true if a problem of any kind quotes the failures of this outage.
    pub fn is_cause_of(self, problem: &Value) -> bool {
        match self {
            Self::Service => problem["stage"] == "enrich",
            Self::Laboratory(_) => problem["reason"]
                .as_str()
                .is_some_and(|reason| reason.contains(LABORATORY_DOWN)),
            _ => problem["stage"] == "route",
        }
    }

    fn is_shown_by(self, problem: &Value) -> bool {
        let is_failing = problem["kind"] == "dependency_failing";
        match self {
            Self::BadRelease => is_failing && problem["stage"] == "route",
            Self::CrashingRelease => {
                (is_failing || problem["kind"] == "no_workers") && problem["stage"] == "route"
            }
            Self::Service => is_failing && problem["stage"] == "enrich",
            Self::Laboratory(code) => {
                let reason = problem["reason"].as_str();
                is_failing && reason.is_some_and(|reason| reason.contains(code))
            }
            Self::Cancellations => {
                (is_failing || problem["kind"] == "dead_letters") && problem["stage"] == "route"
            }
            Self::SlowLaboratory => {
                problem["kind"] == "messages_late"
                    && problem["destination"] == super::LABORATORIES[0]
            }
        }
    }
}

/// Returns true if a problem lists cancellations that have failed.
pub fn lists_cancellations(problem: &Value) -> bool {
    // Dead letters have no commands of their own if an outage's problem lists some of their group.
    let has_commands = problem["kind"] == "failed_in_outage"
        || problem["kind"] == "dead_letters"
            && problem["in_outage"]["count"].as_u64().unwrap_or(0) == 0;
    has_commands && problem["stage"] == "route"
}
