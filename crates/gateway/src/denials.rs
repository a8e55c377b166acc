//! Tracks *denials*: requests that the cluster refuses because of the gateway's credentials or roles.
//!
//! A denial is not the fault of a message, so the request is retried, just as when there is no leader. This module logs
//! the latest denial and keeps it for `/readyz`. It does the same for a refused subscription to a prefix.

use std::sync::Arc;
use std::time::Duration;

use ordo_client::Refusal;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// Pause before a request that the cluster denied is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a denial is still reported after the retry was due. A retry that is denied too renews the denial within
/// this time.
const REPORTED_FOR: Duration = Duration::from_secs(5);
/// Minimum time between log lines about an ongoing denial.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The cluster's latest refusal of one group of requests. Clones are cheap and share the state.
#[derive(Clone, Default)]
pub(crate) struct DenialTracker(Arc<Mutex<Option<Denial>>>);

struct Denial {
    text: String,
    until: Instant,
    logged_at: Instant,
}

impl DenialTracker {
    /// If `refusal` is about the gateway's credentials or role, records it and returns true. `pause` is the longest
    /// time until the caller retries, which determines how long the refusal is reported.
    pub(crate) fn record(&self, refusal: &Refusal, pause: Duration) -> bool {
        if !refusal.is_about_credentials() {
            return false;
        }
        let text = format!("the cluster refuses the gateway's credentials or role: {refusal}");
        let advice = "messages wait until the credentials are replaced or the role is granted";
        self.report(text, advice, pause);
        true
    }

    /// Records a refusal of any kind that `text` describes, and logs it with `advice`. `pause` is as in
    /// [`Self::record`].
    pub(crate) fn report(&self, text: String, advice: &str, pause: Duration) {
        let now = Instant::now();
        let mut latest = self.0.lock();
        let ongoing = latest.take().filter(|denial| now < denial.until);
        let logged_at = ongoing.as_ref().map(|denial| denial.logged_at);
        let logged_at = logged_at.filter(|at| now - *at < LOG_EVERY);
        if logged_at.is_none() {
            tracing::error!("{text}; {advice}");
        }
        let until = now + pause + REPORTED_FOR;
        *latest = Some(Denial {
            text,
            until: ongoing.map_or(until, |denial| denial.until.max(until)),
            logged_at: logged_at.unwrap_or(now),
        });
    }

    /// If `refusal` is about the gateway's credentials or role, records it, waits for the retry pause and returns true.
    /// Otherwise returns false immediately.
    pub(crate) async fn wait_to_retry(&self, refusal: &Refusal) -> bool {
        let is_denied = self.record(refusal, RETRY_AFTER);
        if is_denied {
            sleep(RETRY_AFTER).await;
        }
        is_denied
    }

    /// Describes the latest denial, or returns `None` if there is none or it has expired.
    pub(crate) fn current(&self) -> Option<String> {
        let latest = self.0.lock();
        let ongoing = latest
            .as_ref()
            .filter(|denial| Instant::now() < denial.until);
        ongoing.map(|denial| denial.text.clone())
    }
}

#[cfg(test)]
mod tests {
    use ordo_client::Reason;
    use ordo_wire::status::Failure;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_denial_is_reported_until_its_retry_has_not_failed() {
        let refusal = |reason| Refusal::from(Failure::new(reason, "no role").to_status());
        let denials = DenialTracker::default();
        assert!(!denials.wait_to_retry(&refusal(Reason::TooLarge)).await);
        assert_eq!(denials.current(), None);
        assert!(
            denials
                .wait_to_retry(&refusal(Reason::PermissionDenied))
                .await
        );
        assert!(denials.current().is_some_and(|it| it.contains("no role")));
        sleep(REPORTED_FOR).await;
        assert_eq!(denials.current(), None);
    }
}
