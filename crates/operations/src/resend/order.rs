//! The operator's choice when a copy would arrive after later messages of its key that were already delivered.

use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::RepairKind;
use ordo_client::{Admin, CallError};
use ordo_wire::repair::check_order;

use super::{INTERFACES_AT_ONCE, RepairPlan, time_range_of};
use crate::refused;

/// What a repair does about later messages of the same keys that were delivered. With neither field set, it is refused
/// if there are any. With both, it repeats those that it can.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OrderChoice {
    /// Send them again after the copies, so that the receiver ends in the right state.
    pub repeat_later: bool,
    /// Accept that the copies arrive after them.
    pub out_of_order: bool,
}

impl OrderChoice {
    /// Repeat the later messages.
    pub const REPEAT_LATER: Self = Self {
        repeat_later: true,
        out_of_order: false,
    };
    /// Repeat nothing, and accept any order.
    pub const OUT_OF_ORDER: Self = Self {
        repeat_later: false,
        out_of_order: true,
    };
}

impl RepairPlan {
    /// Fails with `REASON_OUT_OF_ORDER` if the operator has yet to choose what happens to later messages. A plan that
    /// `is_confirmed` accepts those that it cannot repeat.
    pub fn check_order(&self, is_confirmed: bool) -> Result<(), CallError> {
        let order = self.repair.order;
        let only_finishes = self.repair.kind == RepairKind::Unspecified;
        if only_finishes || order.out_of_order || order.repeat_later && is_confirmed {
            return Ok(());
        }
        let new = self.parts.iter().filter(|part| part.appended_before == 0);
        let planned = new.flat_map(|part| &part.response.destinations);
        check_order(planned, order.repeat_later).map_err(refused)
    }

    /// Accepts the later messages that the plan was to repeat but cannot, after the operator has seen them.
    pub fn accept_unrepeatable(&mut self) {
        let order = &mut self.repair.order;
        order.out_of_order |= order.repeat_later;
        for part in &mut self.parts {
            part.request.out_of_order = order.out_of_order;
        }
    }

    /// Plans the same selection with another choice.
    pub async fn with_order(&self, admin: &Admin, order: OrderChoice) -> Result<Self, CallError> {
        let mut plan = self.clone();
        plan.repair.order = order;
        let planned = stream::iter(std::mem::take(&mut plan.parts)).map(|mut part| {
            part.request.repeat_later = order.repeat_later;
            part.request.out_of_order = order.out_of_order;
            part.planned(admin)
        });
        plan.parts = planned.buffered(INTERFACES_AT_ONCE).try_collect().await?;
        plan.identify(time_range_of(&self.id))?;
        Ok(plan)
    }
}
