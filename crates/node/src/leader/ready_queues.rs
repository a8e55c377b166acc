//! The messages that are ready in one stage, served fairly across interfaces.
//!
//! Scheduling is by deficit round robin. On its turn, an interface may spend a quantum of bytes, and carries the
//! remainder over to its next turn. One busy interface, or one with large messages, therefore cannot starve the others.
//! Within an interface the lowest sequence goes first, because all later messages wait for the head.
//!
//! Interfaces with ready messages wait in a FIFO queue, the *service order*, and move to the back after each turn.
//! Ordering them by name would work too, but each comparison would read a name from memory. Each worker prefix has its
//! own service order with only the interfaces under that prefix, so other interfaces cost those workers nothing.

use super::frames::{ChainedStage, WorkerId};
use super::memory::release_memory;
use super::sequence_set::SequenceSet;
use super::stage_timers::{RETRY_MS, is_overdue};
use super::worker_pools::WorkerPools;
use super::workers::AssignmentRecord;
use crate::fixed_map::FixedMap;
use crate::ids::{MessageRef, SessionId};
use ordo_core::{ClusterTime, Interface, InterfaceId, Sequence, Slot, State, Status};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// Bytes that an interface may spend in one turn of the deficit round robin.
const QUANTUM: u64 = 64 * 1024;
/// Fixed cost of an assignment, in bytes, which is added to the payload size.
const BASE_COST: u64 = 1_024;
/// Cap on the cost of one message, in bytes, so that a large message does not wait for many round-robin turns.
const COST_MAX: u64 = 16 * QUANTUM;
/// Number of consecutive round-robin turns that assign nothing, after which a message is assigned regardless of cost.
/// Otherwise, if all messages are large, the first one would wait until every interface had taken many turns.
const EMPTY_TURNS_MAX: usize = 64;

const _: () = assert!(BASE_COST <= QUANTUM && COST_MAX.div_ceil(QUANTUM) < EMPTY_TURNS_MAX as u64);

/// Interfaces by name.
type InterfacesByName = BTreeMap<Arc<str>, InterfaceId>;

/// The ready messages of one stage name, in one queue for each interface.
#[derive(Debug)]
pub(crate) struct ReadyQueues {
    pub(crate) name: Arc<str>,
    queues: FixedMap<InterfaceId, FairQueue>,
    /// The interfaces that have isolated messages, by name. Interfaces that are paused, or suspended in this stage, are
    /// left out until they resume.
    isolated: InterfacesByName,
    /// Total number of sequences in all ready sets, including stale ones that have not been dropped yet.
    count: usize,
    /// The workers connected for this stage, and the interfaces that have ready messages, both grouped by interface
    /// prefix.
    pub(crate) pools: WorkerPools,
    /// The last chain that was offered with an assignment in this stage.
    pub(super) last_chain: Option<Arc<Vec<ChainedStage>>>,
}

/// A position among interfaces with isolated messages, which are ordered by name.
#[derive(Clone, Debug)]
pub(crate) enum IsolatedCursor {
    /// The position before the first interface.
    Start,
    /// A position within the interface with this name.
    At(Arc<str>),
    /// The position after the interface with this name.
    After(Arc<str>),
}

/// The ready messages of one interface in one stage, with the interface's round-robin state.
#[derive(Debug)]
struct FairQueue {
    name: Arc<str>,
    /// Sequences that were ready when they were added. They may be stale, so each is checked again when taken.
    ready: SequenceSet,
    /// The interface's position in the round-robin order of interfaces; `None` while not listed there.
    position: Option<u64>,
    /// Messages that have lost a worker and must be assigned in isolation, each with that worker's id if known to this
    /// leader.
    isolated: BTreeMap<Sequence, Option<WorkerId>>,
    deficit: u64,
    in_turn: bool,
}

/// What to do with a queued message. `Assign` carries the message's cost in bytes.
enum AssignVerdict {
    Assign(u64),
    NotBefore(ClusterTime),
    Isolated,
    Drop,
}

/// Which of an interface's messages may currently be assigned in one stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AssignableRange {
    /// Every message that is ready may be assigned.
    All,
    /// Only this message may be assigned, as the probe of the suspended stage.
    Probe(Sequence),
    /// Only messages above this sequence may be assigned. Used to search for the next probe.
    After(Sequence),
    /// No message may be assigned: the interface is paused or quarantined, or the stage is suspended.
    Nothing,
}

/// The data needed to decide whether a queued message can be assigned.
pub(crate) struct AssignContext<'a> {
    pub(crate) state: &'a State,
    pub(crate) now: ClusterTime,
    pub(crate) held: &'a FixedMap<MessageRef, AssignmentRecord>,
}

/// The result of taking messages from the ready queues.
#[derive(Debug, Default)]
pub(crate) struct TakenMessages {
    pub(crate) messages: Vec<MessageRef>,
    /// Messages that were removed because they cannot be assigned yet, each with the time for requeueing.
    pub(crate) delayed: Vec<(ClusterTime, MessageRef)>,
    /// Number of queue entries examined.
    pub(crate) steps: u64,
}

/// An isolated message: its worker gets nothing else until it reports.
#[derive(Clone, Debug)]
pub(crate) struct IsolatedMessage {
    pub(crate) interface: Arc<str>,
    pub(crate) message: MessageRef,
    pub(crate) lost_by: Option<WorkerId>,
}

impl ReadyQueues {
    pub(crate) fn new(name: Arc<str>) -> Self {
        Self {
            name,
            queues: FixedMap::default(),
            isolated: BTreeMap::new(),
            count: 0,
            pools: WorkerPools::default(),
            last_chain: None,
        }
    }

    /// Adds a worker. The first worker with a given prefix creates that prefix's round-robin order of interfaces, in
    /// which interfaces keep the positions that they already have. Returns the number of interfaces examined for that.
    pub(crate) fn join(&mut self, state: &State, prefix: &Arc<str>, session: SessionId) -> u64 {
        let queues = &self.queues;
        let mut steps = 0;
        self.pools.join(prefix, session, |prefix| {
            let served = state.interface_named(prefix).into_iter();
            let served = served.chain(state.interfaces_by_name(prefix));
            let served = served.take_while(|interface| interface.name.starts_with(prefix));
            let stands = |interface: &Interface| {
                steps += 1;
                let place = queues.get(&interface.id)?.position?;
                Some((place, interface.id))
            };
            served.filter_map(stands).collect()
        });
        steps
    }

    /// Adds a ready message. Returns true if this added the interface to the round-robin order of interfaces, in which
    /// case the caller must wake the workers.
    pub(crate) fn push(&mut self, interface: &Interface, sequence: Sequence) -> bool {
        let queue = queue_of(&mut self.queues, interface);
        if queue.ready.insert(sequence) {
            self.count += 1;
        }
        queue.position.is_none()
            && assignable(interface, &self.name).includes(sequence)
            && queue.join_service_order(interface.id, &mut self.pools)
    }

    /// Adds ready messages of a stage that is not suspended. Returns true if this added the interface to the
    /// round-robin order of interfaces, in which case the caller must wake the workers.
    pub(crate) fn push_all(&mut self, interface: &Interface, sequences: Vec<Sequence>) -> bool {
        let queue = queue_of(&mut self.queues, interface);
        for sequence in sequences {
            if queue.ready.insert(sequence) {
                self.count += 1;
            }
        }
        assignable(interface, &self.name) == AssignableRange::All
            && queue.join_service_order(interface.id, &mut self.pools)
    }

    /// Adds an isolated message, that is, one that has lost a worker. `lost_by` is that worker. If it is `None`, a
    /// worker that was recorded earlier is kept.
    pub(crate) fn push_isolated(
        &mut self,
        interface: &Interface,
        sequence: Sequence,
        lost_by: Option<WorkerId>,
    ) {
        let queue = queue_of(&mut self.queues, interface);
        let isolated = queue.isolated.entry(sequence).or_default();
        *isolated = lost_by.or(*isolated);
        if assignable(interface, &self.name).includes(sequence) {
            self.isolated.insert(Arc::clone(&queue.name), interface.id);
        }
    }

    /// Makes a resumed interface's messages assignable again. Returns true if the interface has messages queued in this
    /// stage.
    pub(crate) fn relist_interface(&mut self, id: InterfaceId) -> bool {
        let Some(queue) = self.queues.get_mut(&id) else {
            return false;
        };
        if !queue.ready.is_empty() {
            queue.join_service_order(id, &mut self.pools);
        }
        if !queue.isolated.is_empty() {
            self.isolated.insert(Arc::clone(&queue.name), id);
        }
        true
    }

    /// Removes a paused or suspended interface from the round-robin order and from `isolated`. The interface's messages
    /// stay queued.
    pub(crate) fn unlist_interface(&mut self, id: InterfaceId) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.leave_service_order(&mut self.pools);
            self.isolated.remove(&queue.name);
        }
    }

    /// Drops an interface's queue, because the queue is empty or the interface no longer has this stage.
    pub(crate) fn drop_queue(&mut self, id: InterfaceId) {
        self.unlist_interface(id);
        if let Some(queue) = self.remove(id) {
            self.count -= queue.ready.len();
        }
    }

    fn remove(&mut self, id: InterfaceId) -> Option<FairQueue> {
        let queue = self.queues.remove(&id);
        release_memory(&mut self.queues);
        queue
    }

    /// Returns the allocated capacity of the map of queues.
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.queues.capacity()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns one worker's fair share of the ready messages, between 1 and `most`.
    pub(crate) fn share(&self, most: usize) -> usize {
        self.count
            .div_ceil(self.pools.workers().max(1))
            .clamp(1, most)
    }

    /// Removes and returns up to `max` ready messages for a worker with this prefix, by deficit round robin.
    pub(crate) fn take(
        &mut self,
        check: &AssignContext<'_>,
        prefix: &str,
        max: usize,
    ) -> TakenMessages {
        let mut taken = TakenMessages::default();
        taken.messages.reserve(max);
        let next = self.pools.service_order(prefix).take(max);
        let next = next.filter_map(|id| Some((id, self.queues.get(&id)?.ready.first()?)));
        check.state.prefetch(next);
        let mut poor = 0;
        while taken.messages.len() < max {
            let Some(id) = self.pools.service_order(prefix).next() else {
                break;
            };
            taken.steps += 1;
            let Some((interface, share)) = self.assignable_interface(check, id) else {
                self.unlist_interface(id);
                continue;
            };
            let before = taken.messages.len();
            let is_due = poor >= EMPTY_TURNS_MAX;
            self.serve(check, interface, share, max, is_due, &mut taken);
            poor = if taken.messages.len() == before {
                poor + 1
            } else {
                0
            };
        }
        taken
    }

    /// Returns true if a message that was taken from the ready queues earlier may still be assigned.
    pub(super) fn may_assign(&self, check: &AssignContext<'_>, message: MessageRef) -> bool {
        self.assignable_interface(check, message.interface)
            .is_some_and(|(interface, share)| {
                share.includes(message.sequence)
                    && matches!(
                        verdict(&self.name, check, interface, message.sequence),
                        AssignVerdict::Assign(_)
                    )
            })
    }

    /// Looks up an interface and which of its messages may be assigned in this stage. Returns `None` if none may.
    fn assignable_interface<'a>(
        &self,
        check: &AssignContext<'a>,
        id: InterfaceId,
    ) -> Option<(&'a Interface, AssignableRange)> {
        let interface = check.state.interface(id)?;
        let share = assignable(interface, &self.name);
        (share != AssignableRange::Nothing).then_some((interface, share))
    }

    /// Takes messages from the first interface in the round-robin order, until its turn ends or `taken` has `max`
    /// messages. An interrupted turn continues with the next call. If `is_due`, the first message is taken regardless
    /// of cost.
    fn serve(
        &mut self,
        check: &AssignContext<'_>,
        interface: &Interface,
        share: AssignableRange,
        max: usize,
        mut is_due: bool,
        taken: &mut TakenMessages,
    ) {
        let id = interface.id;
        let queue = queue_of(&mut self.queues, interface);
        if !queue.in_turn {
            queue.in_turn = true;
            queue.deficit += QUANTUM;
        }
        let before = queue.ready.len();
        while taken.messages.len() < max {
            let next = queue.next_ready(&self.name, check, interface, share, taken);
            let Some((sequence, cost)) = next.filter(|(_, cost)| *cost <= queue.deficit || is_due)
            else {
                break;
            };
            is_due = false;
            queue.deficit = queue.deficit.saturating_sub(cost);
            queue.ready.remove(sequence);
            taken.messages.push(MessageRef {
                interface: id,
                sequence,
            });
        }
        self.count -= before - queue.ready.len();
        let is_done = queue.first_ready(share).is_none();
        queue.in_turn = taken.messages.len() == max && !is_done;
        if queue.in_turn {
            return;
        }
        queue.leave_service_order(&mut self.pools);
        if is_done {
            queue.deficit = 0;
        } else {
            queue.join_service_order(id, &mut self.pools);
        }
        if queue.ready.is_empty() && queue.isolated.is_empty() {
            self.remove(id);
        }
    }

    /// Finds the lowest ready or isolated message above `after`, to serve as the probe of a suspended stage. The
    /// message stays queued.
    pub(crate) fn probe_candidate(
        &mut self,
        check: &AssignContext<'_>,
        interface: &Interface,
        mut after: Sequence,
    ) -> TakenMessages {
        let id = interface.id;
        let mut taken = TakenMessages::default();
        let Some(queue) = self.queues.get_mut(&id) else {
            return taken;
        };
        let before = queue.ready.len();
        let later = AssignableRange::After(after);
        let ready = queue.next_ready(&self.name, check, interface, later, &mut taken);
        self.count -= before - queue.ready.len();
        if queue.ready.is_empty() && queue.isolated.is_empty() {
            self.drop_queue(id);
        }
        let mut head = ready.map(|(sequence, _)| sequence);
        while let Some((sequence, _)) = self.isolated_of(id, after, later)
            && head.is_none_or(|head| sequence < head)
        {
            taken.steps += 1;
            after = sequence;
            let message = MessageRef {
                interface: id,
                sequence,
            };
            match verdict(&self.name, check, interface, sequence) {
                AssignVerdict::Isolated => head = Some(sequence),
                AssignVerdict::NotBefore(_) => {}
                AssignVerdict::Assign(_) | AssignVerdict::Drop => self.remove_isolated(message),
            }
        }
        taken.messages.extend(head.map(|sequence| MessageRef {
            interface: id,
            sequence,
        }));
        taken
    }

    // ----- messages that have to be isolated -----

    /// Returns true if an interface with this prefix has an isolated message.
    pub(crate) fn has_isolated(&self, prefix: &str) -> bool {
        first_in(&self.isolated, prefix, &IsolatedCursor::Start).is_some()
    }

    /// Returns the next isolated message after the position `after`, among the interfaces with this prefix. Stale
    /// entries are dropped on the way.
    pub(crate) fn next_isolated(
        &mut self,
        check: &AssignContext<'_>,
        prefix: &str,
        after: &(IsolatedCursor, Sequence),
        steps: &mut u64,
    ) -> Option<IsolatedMessage> {
        let (mut cursor, mut after) = after.clone();
        loop {
            *steps += 1;
            let (name, id) = first_in(&self.isolated, prefix, &cursor)?;
            if !matches!(&cursor, IsolatedCursor::At(at) if *at == name) {
                after = Sequence::ZERO;
            }
            let Some((interface, share)) = self.assignable_interface(check, id) else {
                self.unlist_interface(id);
                continue;
            };
            let Some((sequence, lost_by)) = self.isolated_of(id, after, share) else {
                if share != AssignableRange::All {
                    self.unlist_interface(id);
                }
                cursor = IsolatedCursor::After(name);
                continue;
            };
            let message = MessageRef {
                interface: id,
                sequence,
            };
            match verdict(&self.name, check, interface, sequence) {
                AssignVerdict::Isolated => {
                    return Some(IsolatedMessage {
                        interface: name,
                        message,
                        lost_by,
                    });
                }
                AssignVerdict::NotBefore(_) => {}
                AssignVerdict::Assign(_) | AssignVerdict::Drop => self.remove_isolated(message),
            }
            after = sequence;
            cursor = IsolatedCursor::At(name);
        }
    }

    fn isolated_of(
        &self,
        id: InterfaceId,
        after: Sequence,
        share: AssignableRange,
    ) -> Option<(Sequence, Option<WorkerId>)> {
        let queue = self.queues.get(&id)?;
        let isolated = &queue.isolated;
        let (sequence, lost_by) = match share {
            AssignableRange::All | AssignableRange::After(_) => isolated
                .range((Bound::Excluded(after), Bound::Unbounded))
                .next(),
            AssignableRange::Probe(probe) => isolated
                .get_key_value(&probe)
                .filter(|(probe, _)| **probe > after),
            AssignableRange::Nothing => None,
        }?;
        Some((*sequence, *lost_by))
    }

    pub(crate) fn remove_isolated(&mut self, message: MessageRef) {
        let Some(queue) = self.queues.get_mut(&message.interface) else {
            return;
        };
        queue.isolated.remove(&message.sequence);
        if queue.isolated.is_empty() {
            self.isolated.remove(&queue.name);
            if queue.ready.is_empty() {
                self.drop_queue(message.interface);
            }
        }
    }
}

impl FairQueue {
    /// Adds the interface to the back of the round-robin order of interfaces. Returns false if the interface is already
    /// listed.
    fn join_service_order(&mut self, id: InterfaceId, pools: &mut WorkerPools) -> bool {
        let stands = self.position.is_some();
        if !stands {
            self.position = Some(pools.enqueue_interface(&self.name, id));
        }
        !stands
    }

    fn leave_service_order(&mut self, pools: &mut WorkerPools) {
        if let Some(place) = self.position.take() {
            pools.dequeue_interface(&self.name, place);
        }
    }

    /// Returns the lowest queued sequence that `share` allows. The entry may be stale.
    fn first_ready(&self, share: AssignableRange) -> Option<Sequence> {
        match share {
            AssignableRange::All => self.ready.first(),
            AssignableRange::After(after) => self.ready.first_after(after),
            AssignableRange::Probe(probe) => self.ready.contains(probe).then_some(probe),
            AssignableRange::Nothing => None,
        }
    }

    /// Returns the first message that may be assigned, and its cost. Stale entries are dropped on the way, and messages
    /// that must wait are moved to `taken.delayed`.
    fn next_ready(
        &mut self,
        stage: &str,
        check: &AssignContext<'_>,
        interface: &Interface,
        share: AssignableRange,
        taken: &mut TakenMessages,
    ) -> Option<(Sequence, u64)> {
        loop {
            let sequence = self.first_ready(share)?;
            taken.steps += 1;
            match verdict(stage, check, interface, sequence) {
                AssignVerdict::Assign(cost) => return Some((sequence, cost)),
                AssignVerdict::NotBefore(at) => {
                    let message = MessageRef {
                        interface: interface.id,
                        sequence,
                    };
                    taken.delayed.push((at, message));
                }
                // An isolated message was already added to `isolated` when it lost its worker, so this entry can be
                // dropped too.
                AssignVerdict::Isolated | AssignVerdict::Drop => {}
            }
            self.ready.remove(sequence);
        }
    }
}

impl AssignableRange {
    fn includes(self, sequence: Sequence) -> bool {
        match self {
            Self::All => true,
            Self::After(after) => sequence > after,
            Self::Probe(probe) => probe == sequence,
            Self::Nothing => false,
        }
    }
}

/// Returns which of an interface's messages may currently be assigned in this stage.
pub(crate) fn assignable(interface: &Interface, stage: &str) -> AssignableRange {
    if interface.is_work_stopped() || interface.quarantined().is_some() {
        return AssignableRange::Nothing;
    }
    if interface.stages.is_empty() {
        return AssignableRange::All;
    }
    let number = interface.config.stage_number(stage);
    match number.filter(|number| interface.outage(*number).is_some()) {
        None => AssignableRange::All,
        Some(number) => interface
            .probe(number)
            .map_or(AssignableRange::Nothing, AssignableRange::Probe),
    }
}

fn queue_of<'a>(
    queues: &'a mut FixedMap<InterfaceId, FairQueue>,
    interface: &Interface,
) -> &'a mut FairQueue {
    queues.entry(interface.id).or_insert_with(|| FairQueue {
        name: Arc::clone(&interface.name),
        ready: SequenceSet::default(),
        position: None,
        isolated: BTreeMap::new(),
        deficit: 0,
        in_turn: false,
    })
}

/// Returns the first interface from `cursor` on whose name begins with `prefix`.
fn first_in(
    names: &InterfacesByName,
    prefix: &str,
    cursor: &IsolatedCursor,
) -> Option<(Arc<str>, InterfaceId)> {
    let from = match cursor {
        IsolatedCursor::Start => Bound::Included(prefix),
        IsolatedCursor::At(name) => Bound::Included(&**name),
        IsolatedCursor::After(name) => Bound::Excluded(&**name),
    };
    let (name, id) = names.range::<str, _>((from, Bound::Unbounded)).next()?;
    name.starts_with(prefix).then(|| (Arc::clone(name), *id))
}

fn verdict(
    stage: &str,
    check: &AssignContext<'_>,
    interface: &Interface,
    sequence: Sequence,
) -> AssignVerdict {
    let message = MessageRef {
        interface: interface.id,
        sequence,
    };
    let pending =
        |slot: &&Slot| slot.status == Status::Pending && interface.stage_name(slot.stage) == stage;
    let Some(slot) = interface.slot(sequence).filter(pending) else {
        return AssignVerdict::Drop;
    };
    if check.held.contains_key(&message) {
        return AssignVerdict::Drop;
    }
    if is_overdue(interface, slot, check.now) {
        // The message is past the deadline, and an expiry is being proposed. Check again later in case that proposal
        // fails.
        return AssignVerdict::NotBefore(check.now.after_ms(RETRY_MS));
    }
    if slot.not_before > check.now {
        return AssignVerdict::NotBefore(slot.not_before);
    }
    if slot.losses > 0 {
        return AssignVerdict::Isolated;
    }
    AssignVerdict::Assign((BASE_COST + u64::from(slot.payload_bytes)).min(COST_MAX))
}
