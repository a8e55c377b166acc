//! A node's overview of the whole cluster: a survey of the interfaces and their problems, the open streams of workers
//! and consumers, and recent activity. None of this is replicated.

mod activity;
mod cause;
mod delays;
mod findings;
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

pub(crate) use activity::{Reading, SAMPLE_EVERY};
pub(crate) use cause::{ProblemId, Reason};
pub(crate) use findings::{Member, missing_text};
pub(crate) use key_holds::Parked;
pub(crate) use outages::{Casualties, dependency_name};
pub(crate) use problems::{Listed, problems_of, totals_of};
pub(crate) use query::Query;
pub(crate) use standstills::{Sampling, Standstills};
pub(crate) use survey::{Row, Survey};

use crate::config::StatusConfig;
use std::sync::Arc;

/// The overview data that the services and background tasks of a node share.
pub(crate) struct Overview {
    /// The cached survey of all interfaces. The lock is held while a new survey is taken, so that only one runs at a
    /// time.
    pub(crate) survey: tokio::sync::Mutex<Option<Arc<Survey>>>,
    pub(crate) sessions: sessions::Sessions,
    pub(crate) activity: activity::History,
    /// The latest sample of stuck and late messages.
    pub(crate) standstills: tokio::sync::watch::Sender<Arc<Standstills>>,
}

impl Overview {
    pub(crate) fn new(config: &StatusConfig) -> Self {
        Self {
            survey: tokio::sync::Mutex::default(),
            sessions: sessions::Sessions::default(),
            activity: activity::History::default(),
            standstills: tokio::sync::watch::Sender::new(Arc::new(Standstills::new(config))),
        }
    }
}
