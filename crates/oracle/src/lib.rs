//! Records what clients see during a run against a cluster, and checks that record against Ordo's guarantees.
//!
//! *Actors* are simulated clients: producers, workers, consumers, readers, a watcher, an operator, and *rogues* that
//! misbehave on purpose. They drive a cluster through the real client library or raw gRPC, and record their requests
//! and observations in a [`History`]. *Checks* read only the history, so simulations and tests with real processes are
//! held to the same rules.
//!
//! The crate is deterministic: it uses no wall clock, unordered map or unseeded random generator. An actor with the
//! same seed makes the same choices, and a history always gets the same verdict.

pub mod access;
pub mod actors;
mod checks;
pub mod disaster;
mod history;
mod interface_history;
mod name;
mod recorder;
pub mod repairs;

pub use checks::{ALL, Check, Completeness, GuaranteeViolation, UNREADABLE, check};
pub use history::{
    Account, AnswerKind, AuditHash, AuditRow, AuditTrail, Content, DeadLetterCause, Decision,
    DestinationShape, DestinationStatus, Event, EventBody, EventKind, FORMAT_VERSION, FailureShape,
    History, HistoryError, InterfaceShape, InterfaceStatus, MessageEvent, MessageStatus, Numbered,
    OperateResult, OperatorAction, RedrivenDeadLetter, ReportKind, SendResult, SkipCause,
    StageShape, Traits, Verdict, WatchEvent, WatchKind,
};
pub use name::{Digest, Name};
pub use recorder::{EventLog, Recorder};
