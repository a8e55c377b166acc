//! The leader's work between two entries: the dispatcher hands messages to workers, the releaser sends released
//! messages to consumers, and both turn the passing of time into commands.
//!
//! All of it runs on the thread that applies entries, right after each apply batch, and only reads the state: nothing
//! here awaits, reads a database or decides what goes into the log. A new leader derives everything from the state at
//! the index of its term's first entry.

mod chains;
mod client_view;
mod continuations;
mod deadlines;
mod delivery_queue;
mod destination_waiters;
mod dispatcher;
mod events;
mod frames;
mod grants;
mod holds;
mod isolated;
mod leader_view;
mod leases;
mod loops;
mod losses;
mod memory;
mod now;
mod offers;
mod outages;
mod outcome_waits;
mod position_checks;
mod prefixes;
mod probes;
mod quarantine_log;
mod ready_queues;
mod relays;
mod releaser;
mod reply_index;
mod retention;
mod retries;
mod round_robin;
mod sequence_set;
mod service_order;
mod stage_timers;
mod stage_waiters;
mod subscriptions;
mod succession;
#[cfg(test)]
mod tests;
mod worker_pools;
mod worker_sessions;
mod workers;

pub use crate::ids::{DestinationKey, MessageRef, SessionId, SubscriptionKey};
pub(crate) use client_view::WorkerState;
pub use events::{Event, Question};
pub use frames::{
    Assignment, ChainedStage, ClaimEvent, Content, DeliverPush, Delivery, Freed, HeldAssignment,
    LastSeen, RunningStage, StoredPosition, SubscribeEvent, WorkPush, WorkerHello, WorkerId,
};
pub use leader_view::{Assignee, LeaderView};
pub use loops::{Loops, Timers};
pub(crate) use outcome_waits::Progress;
pub use outcome_waits::{OutcomeWait, WaitKey};
pub use retention::forget_old_records;
