//! The state machine of one `[[send]]`. It has no I/O and no clock: the driver sets the time, passes on what has happened,
//! and takes the [outputs](Output).
//!
//! An input changes a row and marks it. [`Machine::advance`] then looks at the marked rows, and each derives from its state
//! what to do and when to be looked at again. A look too many is therefore harmless.

/// Logs an event of an interface, with its receiver and its current message.
macro_rules! log {
    ($level:ident, $machine:expr, $id:expr, $($event:tt)+) => {
        tracing::$level!(
            interface = &*$machine.interfaces[$id].name,
            destination = $machine.to.destination,
            address = $machine.to.address,
            sequence = $machine.interfaces[$id].current.map(|position| position.sequence),
            $($event)+
        )
    };
}

mod answers;
mod connections;
mod flights;
mod interfaces;
mod invariants;
mod pool_limit;
mod receiver;
mod replies;
mod rows;
mod tables;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ordo_client::proto::{ReplyQuery, TrackRepliesRequest};
use ordo_client::{Answer, Position, ReceiverReply};
use slab::Slab;
use tokio::time::Instant;

use self::pool_limit::PoolLimit;
use self::receiver::Receiver;
use self::rows::Rows;
use self::tables::{Connection, Interface, Rank};
use super::Address;
use super::header::Header;
use super::late_replies::LateReply;
use crate::config::{ConnectionUse, Connections, OutboundConfig, SendConfig};
use crate::metrics::Metrics;

/// Senders that are remembered for a receiver.
const SENDERS_MAX: usize = 100_000;

/// The index of a row, which can be reused once its subscription has ended.
pub(super) type InterfaceId = usize;
/// Never used twice.
pub(super) type ConnectionId = u64;

/// A message to deliver.
#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) position: Position,
    pub(super) epoch: u64,
    pub(super) edits: u32,
    pub(super) attempts: u32,
    pub(super) repeats: u32,
    pub(super) has_breaker: bool,
    pub(super) header: Header,
}

impl Job {
    fn is_same(&self, other: &Self) -> bool {
        (self.position, self.edits) == (other.position, other.edits)
    }
}

#[derive(Debug)]
pub(super) enum Output {
    Dial(ConnectionId, InterfaceId),
    /// Write the interface's delivery, if it may still be begun.
    Write(ConnectionId, InterfaceId),
    Close(ConnectionId),
    /// Close it too, but still take the replies that cross the close.
    HalfClose(ConnectionId),
    /// Acknowledge the delivery, with the code and text for its history.
    Accept(InterfaceId, (String, String), ReceiverReply),
    Answer(InterfaceId, Answer, Option<ReceiverReply>),
    /// Drop the delivery without an answer.
    Drop(InterfaceId),
    /// The delivery takes too long, for this reason.
    Delay(InterfaceId, String),
    /// The receiver has answered a held message after all.
    EndHold(InterfaceId),
    /// The receiver is back before the end of some interfaces' pauses.
    Resume,
    /// The interface's row is freed.
    Forget(InterfaceId),
    Track(TrackRepliesRequest),
    Late(Box<LateReply>),
    /// Ask the cluster which other messages a reply may mean. The number identifies the question.
    FindRivals(InterfaceId, u64, ReplyQuery),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Row {
    Interface(InterfaceId),
    Connection(ConnectionId),
}

pub(super) struct Machine {
    to: Arc<SendConfig>,
    limits: OutboundConfig,
    /// Most connections at once.
    capacity: usize,
    metrics: Metrics,
    pub(super) now: Instant,
    /// A freed row takes only a pointer.
    interfaces: Slab<Box<Interface>>,
    rows: Rows,
    connections: BTreeMap<ConnectionId, Connection>,
    receiver: Receiver,
    address: Arc<Address>,
    /// The interfaces that wait for any connection.
    queue: VecDeque<InterfaceId>,
    free: BTreeSet<(Rank, Instant, ConnectionId)>,
    /// The connections that are open, and neither spent nor stalled.
    healthy: BTreeSet<ConnectionId>,
    dialing: BTreeSet<ConnectionId>,
    /// The connections that are half-closed, and read only for the reply to a withdrawn message. They take no capacity.
    parted: BTreeSet<ConnectionId>,
    /// Set once a new connection has failed.
    limit: Option<PoolLimit>,
    /// The time since which some interface has always waited for a connection.
    queued_since: Option<Instant>,
    /// The interfaces that are this gateway's to deliver, as far as is known.
    ours: BTreeSet<InterfaceId>,
    owns_prefix: bool,
    /// The last number of a flight, a connection or a question.
    numbered: u64,
    is_stopping: bool,
    marked: VecDeque<Row>,
    /// When rows are looked at again, by time and by row. A timer may outlast its row.
    timers: BTreeSet<(Instant, Row)>,
    wake_at: BTreeMap<Row, Instant>,
    pub(super) outputs: VecDeque<Output>,
}

impl Machine {
    pub(super) fn new(
        to: Arc<SendConfig>,
        limits: OutboundConfig,
        capacity: usize,
        address: Arc<Address>,
        metrics: Metrics,
        now: Instant,
    ) -> Self {
        Self {
            to,
            limits,
            capacity,
            metrics,
            now,
            address,
            receiver: Receiver::default(),
            interfaces: Slab::new(),
            rows: Rows::default(),
            owns_prefix: false,
            connections: BTreeMap::new(),
            queue: VecDeque::new(),
            free: BTreeSet::new(),
            healthy: BTreeSet::new(),
            dialing: BTreeSet::new(),
            parted: BTreeSet::new(),
            limit: None,
            queued_since: None,
            ours: BTreeSet::new(),
            numbered: 0,
            is_stopping: false,
            marked: VecDeque::new(),
            timers: BTreeSet::new(),
            wake_at: BTreeMap::new(),
            outputs: VecDeque::new(),
        }
    }

    /// Does what follows from the inputs and the time. Returns when that has to be done again at the latest.
    pub(super) fn advance(&mut self) -> Option<Instant> {
        while let Some(&(at, row)) = self.timers.first()
            && at <= self.now
        {
            self.timers.pop_first();
            self.wake_at.remove(&row);
            self.mark(row);
        }
        loop {
            match self.marked.pop_front() {
                Some(Row::Interface(id)) if !self.interfaces.contains(id) => {}
                Some(Row::Interface(id)) => self.examine_interface(id),
                Some(Row::Connection(id)) => self.examine_connection(id),
                None if self.dispatch() => {}
                None if self.is_sweep_due() => self.sweep(),
                None => break,
            }
        }
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
        let has_queue = |id| !self.connections[id].queue.is_empty();
        let is_any_queued =
            !self.queue.is_empty() || (self.limit.is_some() && self.healthy.iter().any(has_queue));
        self.queued_since = is_any_queued.then(|| self.queued_since.unwrap_or(self.now));
        let is_awaited = |at: &Instant| *at > self.now && !self.queue.is_empty();
        let dials = self.dial_times().filter(is_awaited);
        dials.chain(self.timers.first().map(|(at, _)| *at)).min()
    }

    /// Begins no further message, and closes each connection once nothing more is expected on it.
    pub(super) fn stop(&mut self) {
        self.is_stopping = true;
        let interfaces = self.interfaces.iter().map(|(id, _)| Row::Interface(id));
        let connections = self.connections.keys().copied().map(Row::Connection);
        self.marked.extend(interfaces.chain(connections));
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.is_stopping && self.connections.is_empty()
    }

    /// The number of connections that take capacity.
    fn pool_size(&self) -> usize {
        self.connections.len() - self.parted.len()
    }

    fn is_one_per_connection(&self) -> bool {
        self.receiver.is_nameless || self.to.connection == ConnectionUse::PerMessage
    }

    fn is_pool(&self) -> bool {
        self.to.connections != Connections::Each
    }

    fn emit(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    fn mark(&mut self, row: Row) {
        self.marked.push_back(row);
    }

    /// Returns true if a time has come, and otherwise has the row looked at then.
    fn reach_or_wake_at(&mut self, at: Instant, row: Row) -> bool {
        // An earlier timer stays, so that a steady flow of messages sets none.
        if at > self.now && self.wake_at.get(&row).is_none_or(|earlier| at < *earlier) {
            if let Some(later) = self.wake_at.insert(row, at) {
                self.timers.remove(&(later, row));
            }
            self.timers.insert((at, row));
        }
        at <= self.now
    }

    /// The row of a connection, which lasts until its socket has ended.
    fn connection(&mut self, id: ConnectionId) -> &mut Connection {
        self.connections.get_mut(&id).expect("its socket is open")
    }
}
