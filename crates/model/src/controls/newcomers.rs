//! Extends a hold or its end to the interfaces that were created while it was made.
//!
//! A gateway's new interface copies the holds of its template. One that is created after the plan and before the template's
//! change would keep the old state. Later ones get the new state, so one more round is enough.

use ordo_client::Admin;

use super::{Control, ControlOutcome, ControlPlan, ControlSelection, plan};
use crate::names::Names;
use crate::resume::PlanError;

impl ControlPlan {
    /// Like [`Self::run`], and then also changes what has joined the selection, if one is given. Returns the outcome, and the
    /// interfaces that may have a message under way.
    ///
    /// # Errors
    /// If the selection cannot be read again.
    pub async fn run_with_newcomers(
        &self,
        admin: &Admin,
        selection: Option<&ControlSelection>,
    ) -> Result<(ControlOutcome, Names), PlanError> {
        let mut outcome = self.run(admin).await;
        let goes_on = matches!(self.control, Control::Hold { .. } | Control::EndHold { .. })
            && outcome.changed > 0
            && outcome.unfinished == 0;
        let Some(selection) = selection.filter(|selection| {
            goes_on && selection.interface.is_none() && selection.names.is_none()
        }) else {
            return Ok((outcome, self.selected.clone()));
        };
        let mut rest = match plan(admin, self.control.clone(), selection).await {
            Err(PlanError::NotFound(_)) => return Ok((outcome, self.selected.clone())),
            rest => rest?,
        };
        rest.interfaces
            .retain(|planned| !self.selected.0.contains(&planned.interface));
        rest.run_into(admin, &mut outcome).await;
        // A hold takes its interfaces out of the problem that selected them.
        let mut busy = if selection.problem_id.is_empty() {
            rest.busy
        } else {
            self.selected.clone()
        };
        busy.0
            .extend(rest.interfaces.into_iter().map(|planned| planned.interface));
        Ok((outcome, busy))
    }
}
