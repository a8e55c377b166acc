//! Deterministic simulations that run the real node, client and storage code on a simulated network, clock and disk,
//! with injected faults.
//!
//! Everything in a run comes from one seed; see `docs/internals/testing.md` for the fault model and the checks.
//!
//! The simulations replace parts of a node through three interfaces. The replacements are not cargo features, because
//! features unify across a workspace, and a planted bug could end up in `ordo`.
//!
//! - `Seams` replaces connections, clocks, randomness, available memory and disk, storage and the backup repository.
//! - `Components` replaces the adapters that connect the node to its log, its loops and consensus, to add
//!   instrumentation, crash points and bugs.
//! - `Rules` replaces the rules that guarantees depend on, so that a planted bug can break one rule at a time.

#[cfg(not(tokio_unstable))]
compile_error!(
    "simulations need `--cfg tokio_unstable` (see .cargo/config.toml): turmoil seeds tokio's randomness then"
);

mod access;
mod archive;
mod bucket;
pub mod bugs;
mod canary;
pub mod checker;
mod clinics;
mod clock;
mod commands;
mod disk;
mod drill;
pub mod faults;
mod hospital;
mod instrumented;
mod ledger;
mod machine;
mod network;
mod node;
mod operator;
mod points;
mod replayer;
mod rules;
mod run;
mod shape;
pub mod sim_host;
mod site;
pub mod sweep;
mod workload;
pub mod world;

pub use run::{Notes, Violation};
pub use world::{RunOutcome, RunVariant, Scenario, run};
