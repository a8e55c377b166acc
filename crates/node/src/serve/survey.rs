//! Collects the metrics of the interfaces from the machine thread.

use crate::context::Context;
use crate::leader::LeaderView;
use crate::metrics::MetricsSurvey;
use std::sync::Arc;

impl MetricsSurvey {
    /// Collects the metrics of all interfaces from the machine thread, in slices. Returns `None` if this node is not
    /// the leader.
    pub(super) async fn make(context: &Context) -> Option<Self> {
        let mut survey = Self::new(context.admission.dead_letter_cap.allowed());
        let mut next = Some(Arc::from(""));
        while let Some(after) = next {
            let look = move |view: LeaderView<'_>| {
                let next = survey.scan_batch(view.state, view.cluster_time(), &after);
                view.leads().then_some((survey, next))
            };
            (survey, next) = context.ask(look).await??;
        }
        let in_work = |view: LeaderView<'_>| view.assigned_interfaces();
        Some(survey.finish(context.ask(in_work).await?))
    }
}
