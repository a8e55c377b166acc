//! Plans a resend, reprocessing, edit or redrive from the messages' histories, proposes it, and later compares its
//! result with its preview.
//!
//! Apply reads no records or bodies, so the leader plans. No plan is kept: the state has the request and how far the
//! repair has come, and each call plans the rest again. That is also how a new leader continues.
//!
//! `families` reads the input, `plan` decides, `run` proposes, and `differences` compares. They reach the node only
//! through [`Source`] and [`Proposer`].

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
pub use families::{Sent, Snapshot};
pub use node::{Proposer, Source};
pub use run::{manage, run};
