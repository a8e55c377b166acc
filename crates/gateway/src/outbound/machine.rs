//! The state machine that makes all delivery decisions for one receiver. It has no I/O and no clock: the driver sets
//! the time, passes events in, and carries out the [actions](SendAction). The interfaces of all its `[[send]]` tables
//! share the connections, and each message is treated as its own `[[send]]` says.
//!
//! The state is a table of interfaces and a table of connections. An event changes a row and marks it.
//! [`SendMachine::advance`] then examines the marked rows, and derives from the state of each what to do and when to
//! examine it again. Spurious wakeups are therefore harmless.

/// Logs an event with the interface's name, destination, receiver address and current sequence as fields.
macro_rules! log {
    ($level:ident, $machine:expr, $id:expr, $($event:tt)+) => {
        tracing::$level!(
            interface = &*$machine.interfaces[$id].name,
            destination = $machine.sends[$machine.interfaces[$id].send].to.destination,
            address = $machine.sends[$machine.interfaces[$id].send].to.address,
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
mod presumed;
mod receiver;
mod replies;
mod rows;
mod tables;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ordo_client::proto::{AwaitedReply, AwaitingMessage, ReplyQuery, TrackRepliesRequest};
use ordo_client::{Answer, Position, ReceiverReply};
use slab::Slab;
use tokio::time::Instant;

use self::pool_limit::PoolLimit;
use self::presumed::PresumedDeliveries;
use self::receiver::ReceiverProfile;
use self::rows::RowIndex;
use self::tables::{ConnectionRank, ConnectionRow, InterfaceDelivery, SendRow};
use super::AddressState;
use super::header::OutgoingHeader;
use super::late_replies::LateReply;
use crate::config::{ConnectionUse, OutboundConfig, SendConfig};
use crate::metrics::Metrics;

/// Maximum number of distinct HL7 senders (hashes of MSH-3 and MSH-4) that are remembered for a receiver.
const SENDERS_MAX: usize = 100_000;

/// The index of a `[[send]]` among those of the state machine.
pub(super) type SendId = usize;
/// The index of a row in the table of interfaces. An index can be reused after the interface's subscription has ended.
pub(super) type InterfaceId = usize;
/// Identifies a connection. Ids increase, and are never reused.
pub(super) type ConnectionId = u64;

/// A message to deliver, with the cluster's counters for the delivery. The driver keeps the payload.
#[derive(Clone, Debug)]
pub(super) struct DeliveryJob {
    pub(super) position: Position,
    pub(super) epoch: u64,
    pub(super) edits: u32,
    pub(super) attempts: u32,
    pub(super) repeats: u32,
    pub(super) has_breaker: bool,
    pub(super) needs_evidence: bool,
    pub(super) header: OutgoingHeader,
}

impl DeliveryJob {
    fn is_same(&self, other: &Self) -> bool {
        (self.position, self.edits) == (other.position, other.edits)
            && self.header.to.destination == other.header.to.destination
    }

    /// Describes the message as the cluster lists it while it awaits a reply.
    fn awaiting(&self, interface: &str, awaited: Option<AwaitedReply>) -> AwaitingMessage {
        AwaitingMessage {
            interface: interface.to_owned(),
            interface_id: self.position.interface_id.as_bytes().to_vec().into(),
            destination: self.header.to.destination.clone(),
            sequence: self.position.sequence,
            epoch: self.epoch,
            awaited,
            ..Default::default()
        }
    }
}

/// An action that the state machine asks its driver to carry out.
#[derive(Debug)]
pub(super) enum SendAction {
    Dial(ConnectionId, InterfaceId),
    /// Write the interface's current message to the connection, if the grant and any hold still allow that.
    Write(ConnectionId, InterfaceId),
    Close(ConnectionId),
    /// Close the gateway's side of the connection, but keep reading replies that are still on their way.
    HalfClose(ConnectionId),
    /// Acknowledge the delivery to the cluster. The pair is the code and the text for the message's history.
    Accept(InterfaceId, (String, String), ReceiverReply),
    Answer(InterfaceId, Answer, Option<ReceiverReply>),
    /// Drop the delivery without an answer.
    Drop(InterfaceId),
    /// Tell the cluster that the delivery is delayed, with the reason to show in `ordo status`.
    Delay(InterfaceId, ordo_client::proto::DelayCause, String),
    /// End the interface's consumer hold, because the receiver has now replied to the held message.
    EndHold(InterfaceId),
    /// Resume the suspended interfaces, because the receiver is available again before their pauses have ended.
    Resume,
    /// Drop the driver's handles for the interface, which the state machine has removed from its table.
    Forget(InterfaceId),
    Track(TrackRepliesRequest),
    /// Tell the cluster that the reply to a delivered message is overdue, unless that reply has arrived elsewhere.
    Overdue(AwaitingMessage),
    Late(Box<LateReply>),
    /// Ask the cluster to which other messages an ambiguous reply may refer. The number identifies the lookup, so that
    /// a stale result can be ignored.
    FindRivals(InterfaceId, u64, ReplyQuery),
}

/// Identifies a row in the state machine's table of interfaces or its table of connections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RowId {
    Interface(InterfaceId),
    Connection(ConnectionId),
    /// The list of [presumed] deliveries, which is examined as a whole.
    Presumed,
}

/// The delivery state of one receiver: its interfaces, its connections, and what is known about it.
pub(super) struct SendMachine {
    sends: Vec<SendRow>,
    limits: OutboundConfig,
    /// Maximum number of concurrent connections.
    capacity: usize,
    /// True if `connections` limits the receiver to a pool, in which a free connection is preferred to a new one.
    pub(super) is_pool: bool,
    metrics: Metrics,
    pub(super) now: Instant,
    /// The table of interfaces. Rows are boxed, so that a vacant slot takes only the size of a pointer.
    interfaces: Slab<Box<InterfaceDelivery>>,
    rows: RowIndex,
    connections: BTreeMap<ConnectionId, ConnectionRow>,
    receiver: ReceiverProfile,
    presumed: PresumedDeliveries,
    address: Arc<AddressState>,
    /// The interfaces that wait for any connection.
    queue: VecDeque<InterfaceId>,
    /// The connections that can take a message, ordered by preference and then by the time at which they became free.
    free: BTreeSet<(ConnectionRank, Instant, ConnectionId)>,
    /// The open connections whose rank is `Working` or `Untried`, that is, on which no message has gone unanswered for
    /// too long.
    healthy: BTreeSet<ConnectionId>,
    dialing: BTreeSet<ConnectionId>,
    /// The half-closed connections that are kept only to read the reply to a skipped or canceled message. They do not
    /// count toward `capacity`.
    lingering: BTreeSet<ConnectionId>,
    /// A temporary limit below `capacity`, which is set when a new connection fails.
    pool_limit: Option<PoolLimit>,
    /// The start of the current period in which at least one interface has been waiting for a connection at all times.
    queued_since: Option<Instant>,
    /// The last serial number that was given to a delivery try, a connection or a lookup of an ambiguous reply. All
    /// three share this counter.
    last_number: u64,
    is_stopping: bool,
    marked: VecDeque<RowId>,
    /// The wake-up time of each row (interface or connection), ordered by time; `wake_at` is the same data keyed by
    /// row. A timer may outlive its row.
    timers: BTreeSet<(Instant, RowId)>,
    wake_at: BTreeMap<RowId, Instant>,
    pub(super) outputs: VecDeque<SendAction>,
}

impl SendMachine {
    /// `capacity` is the number of file descriptors that the `sends` may use together. If any of them sets
    /// `connections`, the largest such number limits them all.
    pub(super) fn new(
        sends: &[Arc<SendConfig>],
        limits: OutboundConfig,
        capacity: usize,
        address: Arc<AddressState>,
        metrics: Metrics,
        now: Instant,
    ) -> Self {
        let pool_size = sends
            .iter()
            .filter_map(|to| to.connections.pool_size())
            .max();
        Self {
            sends: sends.iter().map(SendRow::new).collect(),
            limits,
            capacity: pool_size.map_or(capacity, |size| size.min(capacity)),
            is_pool: pool_size.is_some(),
            metrics,
            now,
            address,
            receiver: ReceiverProfile::default(),
            presumed: PresumedDeliveries::default(),
            interfaces: Slab::new(),
            rows: RowIndex::default(),
            connections: BTreeMap::new(),
            queue: VecDeque::new(),
            free: BTreeSet::new(),
            healthy: BTreeSet::new(),
            dialing: BTreeSet::new(),
            lingering: BTreeSet::new(),
            pool_limit: None,
            queued_since: None,
            last_number: 0,
            is_stopping: false,
            marked: VecDeque::new(),
            timers: BTreeSet::new(),
            wake_at: BTreeMap::new(),
            outputs: VecDeque::new(),
        }
    }

    /// Examines all interfaces and connections that are marked as changed or whose timers have expired, and assigns
    /// connections to waiting interfaces. Returns the time by which this must be called again, or `None` if only an
    /// event can cause more work.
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
                Some(RowId::Interface(id)) if !self.interfaces.contains(id) => {}
                Some(RowId::Interface(id)) => self.examine_interface(id),
                Some(RowId::Connection(id)) => self.examine_connection(id),
                Some(RowId::Presumed) => self.examine_presumed(),
                None if self.dispatch() => {}
                None if self.is_sweep_due() => self.sweep(),
                None => break,
            }
        }
        if self.has_stopped() {
            self.examine_presumed();
        }
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
        let has_queue = |id| !self.connections[id].queue.is_empty();
        let is_any_queued = !self.queue.is_empty()
            || (self.pool_limit.is_some() && self.healthy.iter().any(has_queue));
        self.queued_since = is_any_queued.then(|| self.queued_since.unwrap_or(self.now));
        let is_awaited = |at: &Instant| *at > self.now && !self.queue.is_empty();
        let dials = self.dial_times().filter(is_awaited);
        dials.chain(self.timers.first().map(|(at, _)| *at)).min()
    }

    /// Begins a graceful stop: no further message is written, and each connection is closed once no reply is expected
    /// on it.
    pub(super) fn stop(&mut self) {
        self.is_stopping = true;
        let interfaces = self.interfaces.iter().map(|(id, _)| RowId::Interface(id));
        let connections = self.connections.keys().copied().map(RowId::Connection);
        self.marked.extend(interfaces.chain(connections));
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.is_stopping && self.connections.is_empty()
    }

    /// Returns the number of connections that count toward `capacity`.
    fn pool_size(&self) -> usize {
        self.connections.len() - self.lingering.len()
    }

    /// Returns the `[[send]]` that delivers an interface.
    pub(super) fn to(&self, id: InterfaceId) -> &Arc<SendConfig> {
        &self.sends[self.interfaces[id].send].to
    }

    /// Returns the `[[send]]` whose settings apply to a connection: that of the interface which used it last.
    fn last_to(&self, connection: &ConnectionRow) -> &Arc<SendConfig> {
        self.to(connection.last_interface)
    }

    fn is_one_per_connection(&self, to: &SendConfig) -> bool {
        self.receiver.omits_control_id || to.connection == ConnectionUse::PerMessage
    }

    fn emit(&mut self, output: SendAction) {
        self.outputs.push_back(output);
    }

    fn mark(&mut self, row: RowId) {
        self.marked.push_back(row);
    }

    /// Returns true if the time `at` has been reached. Otherwise schedules `row` to be examined again no later than
    /// `at`.
    fn is_due_or_wake_at(&mut self, at: Instant, row: RowId) -> bool {
        // An earlier timer is left in place, so that a steady flow of messages does not set a new timer for each
        // message.
        if at > self.now && self.wake_at.get(&row).is_none_or(|earlier| at < *earlier) {
            if let Some(later) = self.wake_at.insert(row, at) {
                self.timers.remove(&(later, row));
            }
            self.timers.insert((at, row));
        }
        at <= self.now
    }

    /// Returns a connection's entry in the table of connections. The entry exists until the socket task reports that
    /// the connection has ended.
    fn connection(&mut self, id: ConnectionId) -> &mut ConnectionRow {
        self.connections.get_mut(&id).expect("its socket is open")
    }
}
