//! Plans a resend, reprocessing, edit or redrive from the messages' histories, proposes the changes, and later compares
//! the result with the preview.
//!
//! Apply cannot read records or bodies, so the leader does the planning. No plan is kept: the replicated state holds
//! the request and the repair's progress, and each call plans the remainder afresh. A new leader continues a repair in
//! the same way.
//!
//! `families` reads the input, `plan` decides, `run` proposes, and `differences` compares. These modules reach the node
//! only through [`RepairReader`] and [`RepairProposer`].

mod check;
mod copies;
mod differences;
mod families;
mod missing;
mod node;
pub mod orders;
pub mod originals;
mod plan;
pub mod request;
mod run;
mod standing;
#[cfg(test)]
mod tests;

pub use check::check;
pub use families::{RepairSnapshot, SentDeliveries};
pub use node::{RepairProposer, RepairReader};
pub use plan::PlannedRedrive;
pub use run::{CALL_ID_PREFIX, CompletedRepair, manage, run, run_to_end, unfinished_call};
