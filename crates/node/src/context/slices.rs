//! Runs long queries in slices of one millisecond, so that the machine thread can apply entries in between.

use super::Context;
use crate::leader::LeaderView;
use crate::overview::{Casualties, InterfaceSurvey};
use ordo_core::Interface;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Time budget for one step of a long query.
const SLICE: Duration = Duration::from_millis(1);

/// The start time of one step of a long query, with which the step checks its time budget.
#[derive(Clone, Copy)]
pub(crate) struct TimeSlice(Instant);

impl TimeSlice {
    /// Returns true if this step of a long query has used up its time budget and should return.
    pub(crate) fn is_over(self) -> bool {
        self.0.elapsed() >= SLICE
    }
}

impl Context {
    /// Runs `step` on the machine thread repeatedly until it returns true, and then returns `work`. Log entries are
    /// applied between the steps. Returns `None` if this node is shutting down.
    pub(crate) async fn in_slices<T: Send + 'static>(
        &self,
        mut work: T,
        mut step: impl FnMut(&mut T, &LeaderView<'_>, TimeSlice) -> bool + Send + 'static,
    ) -> Option<T> {
        loop {
            let one = move |view: LeaderView<'_>| {
                let is_done = step(&mut work, &view, TimeSlice(Instant::now()));
                (work, step, is_done)
            };
            let is_done;
            (work, step, is_done) = self.ask(one).await?;
            if is_done {
                return Some(work);
            }
        }
    }

    /// Calls `visit` for every interface in name order, in time slices on the machine thread.
    pub(crate) async fn visit_interfaces<T: Send + 'static>(
        &self,
        work: T,
        mut visit: impl FnMut(&mut T, &Interface, &LeaderView<'_>) + Send + 'static,
    ) -> Option<T> {
        let mut after: Arc<str> = Arc::from("");
        let step = move |work: &mut T, view: &LeaderView<'_>, slice: TimeSlice| {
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

    /// Collects, in time slices, the messages that failed during the outages which the circuit breakers have detected.
    pub(crate) async fn casualties(&self) -> Option<Casualties> {
        let casualties = self.ask(|view| Casualties::begin(&view)).await?;
        let step = |casualties: &mut Casualties, view: &LeaderView<'_>, slice: TimeSlice| {
            while casualties.read_next(view) {
                if slice.is_over() {
                    return false;
                }
            }
            true
        };
        self.in_slices(casualties, step).await
    }

    /// Returns a recent survey of all interfaces that reflects every operator action applied so far. Reuses the cached
    /// survey if it is still valid. `None` if this node is not the leader.
    pub(crate) async fn survey(&self) -> Option<Arc<InterfaceSurvey>> {
        let count_decisions = |view: LeaderView<'_>| view.leads().then(|| view.decision_count());
        let decision_count = self.ask(count_decisions).await??;
        // Take the time before waiting for the lock, so that callers queued behind a slow survey of the interfaces
        // accept its result as recent.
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
            .ask(move |view| InterfaceSurvey::new(&view, allowed, standstills))
            .await?;
        survey.casualties = self.casualties().await?;
        let survey = self.visit_interfaces(survey, InterfaceSurvey::add).await?;
        // Check that this node still leads. Without the leader loops, every stage would appear to have no workers.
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
