//! Executes a repair plan: stores it on all of its interfaces, then runs it on each.

use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::{RepairKind, RepairMessagesRequest, RepairMessagesResponse};
use ordo_client::{Admin, CallError, Reason};
use ordo_wire::status::Failure;

use super::{INTERFACES_AT_ONCE, RepairPlan, RepairPlanPart};
use crate::calls::{self, is_futile};
use crate::refused;

/// Maximum number of calls for completing the repair of one interface.
const CALLS_MAX: usize = 1_000;

/// Whether a plan that was made earlier still has something to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanCurrency {
    /// It does what its preview showed, or the rest of that.
    Current,
    /// Another run has executed all of it.
    AlreadyDone,
}

impl RepairPlan {
    /// Plans all interfaces again before a plan that has waited for its confirmation is executed, so that an outdated
    /// one changes none of them. Fails with `REASON_STALE` if any differs from the preview.
    pub async fn check_current(&mut self, admin: &Admin) -> Result<PlanCurrency, CallError> {
        let open = self.parts.iter().filter(|part| !part.response.is_finished);
        let open: Vec<_> = open.cloned().collect();
        let id = &self.id;
        let planned = stream::iter(open).map(|mut part| {
            part.request.id.clone_from(id);
            part.planned(admin)
        });
        let planned: Vec<_> = planned.buffered(INTERFACES_AT_ONCE).try_collect().await?;
        let has_work = !planned.is_empty();
        let open = self
            .parts
            .iter_mut()
            .filter(|part| !part.response.is_finished);
        for (part, now) in open.zip(planned) {
            if now.response.was_known {
                *part = now;
            } else if now.response.preview != part.response.preview {
                let text = format!(
                    "the messages of {} have changed since the preview, so nothing was sent",
                    part.request.interface
                );
                return Err(refused(Failure::new(Reason::Stale, text)));
            }
        }
        Ok(if has_work && self.interfaces_left() == 0 {
            PlanCurrency::AlreadyDone
        } else {
            PlanCurrency::Current
        })
    }

    /// Executes the repair on each interface, and returns the first error. Nothing is sent unless
    /// [`Self::check_order`] passes. After that, a refusal does not stop the other interfaces.
    /// `goes_on` is called after each interface; once it returns false, no further interface is started.
    ///
    /// With `as_previewed`, an interface is refused if its messages have changed since planning. In a repair of several
    /// interfaces, the repair remains stored on the refused interface, so that the status reports it.
    pub async fn execute(
        &mut self,
        admin: &Admin,
        as_previewed: bool,
        mut goes_on: impl FnMut() -> bool,
    ) -> Result<(), CallError> {
        self.check_order(as_previewed)?;
        let interfaces = self
            .parts
            .iter()
            .filter(|part| part.response.was_known || !part.response.is_finished)
            .count() as u64;
        let mut parts: Vec<_> = self
            .parts
            .iter_mut()
            .filter(|part| !part.response.is_finished)
            .collect();
        for part in &mut parts {
            part.request.id.clone_from(&self.id);
            part.request.preview.clone_from(&part.response.preview);
            part.request.interfaces = interfaces;
            part.request.only_as_previewed = as_previewed;
            "not attempted".clone_into(&mut part.error);
        }
        // A plan without a kind only completes repairs that are stored already.
        if self.repair.kind != RepairKind::Unspecified && interfaces > 1 {
            store(admin, &parts).await?;
        }
        let mut results = Vec::new();
        calls::run(
            parts.len(),
            INTERFACES_AT_ONCE,
            |index| parts[index].run(admin),
            |index, (response, result): (_, Result<(), CallError>)| {
                let stops = !goes_on() || result.as_ref().is_err_and(is_futile);
                results.push((index, response, result));
                stops
            },
        )
        .await;
        let mut first = Ok(());
        for (index, response, result) in results {
            let part = &mut *parts[index];
            part.response = response;
            part.is_unknown = result.as_ref().is_err_and(is_futile);
            part.error = result
                .as_ref()
                .err()
                .map(CallError::to_string)
                .unwrap_or_default();
            first = first.and(result);
        }
        first
    }
}

/// Stores a repair on all of its interfaces. The first interface is marked as partly stored until all others are done,
/// so that an interrupted store is not mistaken for a complete repair.
async fn store(admin: &Admin, parts: &[&mut RepairPlanPart]) -> Result<(), CallError> {
    let Some(first) = parts.first() else {
        return Ok(());
    };
    first.store(admin, true).await?;
    let store_other = |index: usize| parts[index + 1].store(admin, false);
    calls::first_error(parts.len() - 1, INTERFACES_AT_ONCE, store_other, |_| true).await?;
    first.store(admin, false).await
}

impl RepairPlanPart {
    fn pinned(&self, admin: &Admin) -> Admin {
        admin
            .clone()
            .for_instance(&self.request.interface, &self.instance)
    }

    async fn store(&self, admin: &Admin, is_stored_in_part: bool) -> Result<(), CallError> {
        let request = RepairMessagesRequest {
            store: true,
            is_stored_in_part,
            ..self.request.clone()
        };
        self.pinned(admin).repair_messages(request).await.map(drop)
    }

    /// Runs the repair on this interface. Even after an error, the returned response records the copies that are known
    /// to be appended.
    async fn run(&self, admin: &Admin) -> (RepairMessagesResponse, Result<(), CallError>) {
        let admin = self.pinned(admin);
        let mut response = self.response.clone();
        let result = self.call_until_finished(&admin, &mut response).await;
        (response, result)
    }

    async fn call_until_finished(
        &self,
        admin: &Admin,
        response: &mut RepairMessagesResponse,
    ) -> Result<(), CallError> {
        for _ in 0..CALLS_MAX {
            let next = admin.repair_messages(self.request.clone()).await?;
            if next.was_known || self.request.finish {
                // Take only the progress from a continued repair's response, because its other counts cover only the
                // remaining work.
                response.is_finished = next.is_finished;
                response.appended = response.appended.max(next.appended);
                for planned in &mut response.destinations {
                    let done = next
                        .destinations
                        .iter()
                        .find(|counts| counts.name == planned.name);
                    planned.first_sequence = done.map_or(0, |counts| counts.first_sequence);
                }
            } else {
                *response = next;
            }
            if response.is_finished {
                return Ok(());
            }
        }
        let text = format!(
            "the repair is not finished after {CALLS_MAX} calls, because its messages keep changing"
        );
        Err(refused(Failure::new(Reason::Stale, text)))
    }
}
