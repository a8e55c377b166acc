//! Keeps an edit from breaking a multipart order.
//!
//! An order's payload is protobuf, which stores the length of each item. It can look like text, but a text editor that
//! changes an item leaves the old length, and the receiver then cannot parse the order.

use crate::plan::InterfaceRepairPlan;
use crate::{RepairReader, RepairSnapshot};
use ordo_core::{BodyId, RepairChange};
use ordo_wire::order::items_in;
use ordo_wire::status::Failure;

/// Checks that `edited`, the payload that is to replace `current`, does not break a multipart order. `field` is the
/// request field to name in the error.
///
/// # Errors
/// If `current` is an order with items, and `edited` is not.
pub fn check_edit(field: &str, current: &[u8], edited: &[u8]) -> Result<(), Failure> {
    // Require at least one item, since an empty payload would parse as an order without items.
    let is_order = |payload| items_in(payload).is_some_and(|items| !items.is_empty());
    if !is_order(current) || is_order(edited) {
        return Ok(());
    }
    let text = format!(
        "{field} is not a serialized ordo.v1.Order with items, but the message is a multipart order, so its receiver could not \
         parse the edit; to replace one item, give the ordo command --item KEY and that item's file as --payload"
    );
    Err(Failure::field(field, text))
}

/// Runs [`check_edit`] on the repair's new payload against each version that the plan replaces. If the copies go
/// through the stages again (`restarts`), the version replaced is the original.
pub(super) async fn check_plan(
    reader: &impl RepairReader,
    snapshot: &RepairSnapshot,
    plan: &InterfaceRepairPlan,
    restarts: bool,
    edited: &[u8],
) -> Result<(), Failure> {
    let id = snapshot.id;
    for planned in &plan.origins {
        for change in &planned.changes {
            let body = match change {
                RepairChange::Append(copy) if !copy.is_repeat => copy.source.body,
                RepairChange::Redrive(redrive) => BodyId::of(planned.origin).edited(redrive.edits),
                _ => continue,
            };
            let current = reader.read_store(move |store| {
                if restarts {
                    store.original_payload(id, body.origin())
                } else {
                    Ok(store.body(id, body, 0)?.map(|body| body.payload))
                }
            });
            check_edit("payload", &current.await?.unwrap_or_default(), edited)?;
        }
    }
    Ok(())
}
