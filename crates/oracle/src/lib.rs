//! Records what happens in a run against a cluster, and checks it against Ordo's guarantees.
//!
//! *Actors* (producers, workers, consumers, readers, a watcher, an operator, rogues) drive a cluster through the real
//! client library or the bare protocol and record their requests and observations: a [`History`]. *Checks* read a history
//! and know nothing else, so that simulations and tests with real processes are judged by the same rules.
//!
//! Nothing here uses a wall clock, an unordered map or a random generator of its own: with the same seed an actor does
//! the same things, and a history always gets the same verdict.

pub mod access;
pub mod actors;
mod checks;
pub mod disaster;
mod history;
mod interface_history;
mod name;
mod recorder;
pub mod repairs;

pub use checks::{ALL, Check, Completeness, UNREADABLE, Violation, check};
pub use history::{
    Account, AnswerKind, AuditHash, AuditRow, AuditTrail, Content, DeadLetterCause, Decision,
    DestinationShape, DestinationStatus, Event, EventBody, EventKind, FORMAT_VERSION, FailureShape,
    History, HistoryError, InterfaceShape, InterfaceStatus, MessageEvent, MessageStatus, Numbered,
    OperateResult, OperatorAction, RedrivenDeadLetter, ReportKind, SendResult, SkipCause,
    StageShape, Traits, Verdict, WatchEvent, WatchKind,
};
pub use name::{Digest, Name};
pub use recorder::{EventLog, Recorder};
