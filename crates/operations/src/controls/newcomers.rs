//! Extends the placing or ending of holds to interfaces that were created during the operation.
//!
//! A gateway creates an interface by copying a template interface, including the holds. A copy made after planning, but
//! before the template was changed, would keep the old state. Later copies get the new state, so one extra round is
//! enough.

use ordo_client::Admin;

use super::{Control, ControlOutcome, ControlPlan, ControlSelection, plan};
use crate::names::InterfaceNameSet;
use crate::resume::PlanError;

impl ControlPlan {
    /// Runs the plan like [`Self::run`], then also changes the interfaces that have since come to match `selection`.
    /// That second pass happens only for a hold or its end, if the first pass changed something and finished, and if the
    /// selection does not list interfaces by name.
    ///
    /// Returns the outcome, and the names of the interfaces that may have a message in flight.
    ///
    /// # Errors
    /// If the selection cannot be read again.
    pub async fn run_with_newcomers(
        &self,
        admin: &Admin,
        selection: Option<&ControlSelection>,
    ) -> Result<(ControlOutcome, InterfaceNameSet), PlanError> {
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
        // Placing a hold removes an interface from the problem that selected it, so reading the selection again would
        // miss that interface. Use the original selection in that case.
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
