//! Long queries, which give the machine thread back after each millisecond.

use super::Context;
use crate::leader::LeaderView;
use crate::overview::{Casualties, Survey};
use ordo_core::Interface;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Time for which one step of a long query runs.
const SLICE: Duration = Duration::from_millis(1);

/// The time of one step.
#[derive(Clone, Copy)]
pub(crate) struct Slice(Instant);

impl Slice {
    /// Returns true if the step should return.
    pub(crate) fn is_over(self) -> bool {
        self.0.elapsed() >= SLICE
    }
}

impl Context {
    /// Runs `step` on the machine thread until it returns true; entries are applied in between. `None` where this node is
    /// stopping.
    pub(crate) async fn in_slices<T: Send + 'static>(
        &self,
        mut work: T,
        mut step: impl FnMut(&mut T, &LeaderView<'_>, Slice) -> bool + Send + 'static,
    ) -> Option<T> {
        loop {
            let one = move |view: LeaderView<'_>| {
                let is_done = step(&mut work, &view, Slice(Instant::now()));
                (work, step, is_done)
            };
            let is_done;
            (work, step, is_done) = self.ask(one).await?;
            if is_done {
                return Some(work);
            }
        }
    }

    /// Visits all interfaces in order of their names, in slices.
    pub(crate) async fn visit_interfaces<T: Send + 'static>(
        &self,
        work: T,
        mut visit: impl FnMut(&mut T, &Interface, &LeaderView<'_>) + Send + 'static,
    ) -> Option<T> {
        let mut after: Arc<str> = Arc::from("");
        let step = move |work: &mut T, view: &LeaderView<'_>, slice: Slice| {
            let from = Arc::clone(&after);
            for interface in view.state.interfaces_by_name(&from) {
                visit(work, interface, view);
                if slice.is_over() {
                    after = Arc::clone(&interface.name);
                    return false;
                }
            }
            true
        };
        self.in_slices(work, step).await
    }

    /// The messages that have failed in outages.
    pub(crate) async fn casualties(&self) -> Option<Casualties> {
        let casualties = self.ask(|view| Casualties::begin(&view)).await?;
        let step = |casualties: &mut Casualties, view: &LeaderView<'_>, slice: Slice| {
            while casualties.read_next(view) {
                if slice.is_over() {
                    return false;
                }
            }
            true
        };
        self.in_slices(casualties, step).await
    }

    /// A recent survey that reflects every operator action applied so far; `None` where this node does not lead.
    pub(crate) async fn survey(&self) -> Option<Arc<Survey>> {
        let count_decisions = |view: LeaderView<'_>| view.leads().then(|| view.decision_count());
        let decision_count = self.ask(count_decisions).await??;
        // Callers that wait for a slow survey share it.
        let asked = tokio::time::Instant::now();
        let mut last = self.overview.survey.lock().await;
        if let Some(survey) = last
            .as_ref()
            .filter(|survey| survey.is_valid(asked, decision_count))
        {
            return Some(Arc::clone(survey));
        }
        let allowed = self.admission.dead_letter_cap.allowed();
        let standstills = self.overview.standstills.borrow().clone();
        let mut survey = self
            .ask(move |view| Survey::new(&view, allowed, standstills))
            .await?;
        survey.casualties = self.casualties().await?;
        let survey = self.visit_interfaces(survey, Survey::add).await?;
        // Without the leader's loops every stage would seem to lack workers.
        self.ask(count_decisions).await??;
        let outdated = last.take();
        let finish = move |_: &_| {
            drop(outdated);
            Arc::new(survey.finish())
        };
        *last = self.read_store(finish).await;
        (*last).clone()
    }
}
