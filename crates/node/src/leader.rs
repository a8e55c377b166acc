//! The leader loops, which act on applied entries. The dispatcher assigns messages to workers, the releaser sends
//! released messages to consumers, and both propose commands when deadlines expire.
//!
//! The loops run on the machine thread, right after each apply batch, and only read the state. They never await, read a
//! database or append to the log themselves. A new leader derives all of their data from the state as of its term's
//! first entry.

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
mod pace;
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
pub(crate) use client_view::{PoolLoad, WorkerState};
pub use events::{Event, LeaderQuery};
pub use frames::{
    Assignment, ChainedStage, ClaimEvent, DeliverPush, Delivery, DeliveryContent, FreedAssignment,
    HeldAssignment, LastSeen, RunningStage, StoredPosition, SubscribeEvent, WorkPush, WorkerHello,
    WorkerId,
};
pub use leader_view::{Assignee, LeaderView};
pub use loops::{Loops, Timers};
pub(crate) use outcome_waits::StageProgress;
pub use outcome_waits::{OutcomeWait, WaitKey};
pub(crate) use pace::Pace;
pub use retention::forget_old_records;
