//! The type of openraft's handle, for Ordo's log entries and state machine.

use crate::leader::Event;
use ordo_storage::{Machine, TypeConfig};

/// The handle to this node's openraft instance.
pub type Raft = openraft::Raft<TypeConfig, Machine<Event>>;
