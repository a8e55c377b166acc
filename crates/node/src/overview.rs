//! A node's overview of the whole cluster: a survey of the interfaces and their problems, the open streams of workers
//! and consumers, and recent activity. None of this is replicated.

mod activity;
mod cause;
mod delays;
mod findings;
mod hangs;
mod key_holds;
mod lateness;
mod outages;
mod problems;
mod query;
mod sessions;
mod standstills;
mod survey;
#[cfg(test)]
mod tests;
mod unproven;

pub(crate) use activity::{ActivityReading, SAMPLE_EVERY};
pub(crate) use cause::{FindingReason, ProblemId};
pub(crate) use findings::{AffectedMessage, missing_text};
pub(crate) use key_holds::ParkedSummary;
pub(crate) use outages::{Casualties, dependency_name};
pub(crate) use problems::{ProblemDraft, problems_of, totals_of};
pub(crate) use query::SurveyQuery;
pub(crate) use standstills::{StandstillSampler, Standstills};
pub(crate) use survey::{InterfaceSurvey, SurveyRow};

use crate::config::StatusConfig;
use std::sync::Arc;

/// The overview data that the services and background tasks of a node share.
pub(crate) struct Overview {
    /// The cached survey of all interfaces. The lock is held while a new survey is taken, so that only one runs at a
    /// time.
    pub(crate) survey: tokio::sync::Mutex<Option<Arc<InterfaceSurvey>>>,
    pub(crate) sessions: sessions::SessionRegistry,
    pub(crate) activity: activity::ActivityHistory,
    /// The latest sample of stuck and late messages.
    pub(crate) standstills: tokio::sync::watch::Sender<Arc<Standstills>>,
}

impl Overview {
    pub(crate) fn new(config: &StatusConfig) -> Self {
        Self {
            survey: tokio::sync::Mutex::default(),
            sessions: sessions::SessionRegistry::default(),
            activity: activity::ActivityHistory::default(),
            standstills: tokio::sync::watch::Sender::new(Arc::new(Standstills::new(config))),
        }
    }
}
