//! The loop that runs on the machine thread and owns the state.
//!
//! Each batch of entries is applied in memory, written to the store, shown to the observer, and only then answered, so
//! a caller that gets a reply can already read the new rows. That write covers only the rows that are read from the
//! store, such as payloads.
//!
//! The rows of the in-memory state are *saved* to the store much less often, because a save blocks the loop, and
//! because most messages are delivered before their rows would ever be written. To keep the pause short, most rows are
//! saved incrementally beforehand, while the queue is empty.

use super::requested_hash::HashWaiter;
use super::{ApplyBatch, MachineOptions, MachineStep, Observer, StateView};
use crate::error::StoreError;
use crate::store::StateStore;
use crate::store::hash::{StateHash, Throttle, hash};
use crate::store::meta::AppliedMeta;
use crate::store::snapshots::{AdoptedSnapshot, ReplacedStore};
use crate::types::{Entry, EntryPayload, EntryReply, StoredMembership, TypeConfig, entry_bytes};
use openraft::storage::ApplyResponder;
use ordo_core::{Command, Effect, Mutation, Reply, State, invariants};
use std::fmt;
use std::thread::{self, JoinHandle};
use std::time::Instant;
use std::vec;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tracing::field;

/// The total size of applied entries after which the in-memory state is saved to the store. This roughly bounds how
/// much of the log a node replays after a crash.
const UNSAVED_BYTES_MAX: usize = 256 << 20;
/// The number of applied commands after which the in-memory state is saved to the store. The byte limit alone is not
/// enough, because short commands can each change a different message. Saving this many changes takes a few seconds in
/// total.
const UNSAVED_COMMANDS_MAX: usize = 2_000_000;
/// The maximum capacity that the mutation buffer retains between apply batches, about 4 MiB.
const MUTATIONS_CAPACITY_MAX: usize = 1 << 15;

/// A committed log entry and, on the leader, the channel for replying to the proposer.
pub(crate) type CommittedEntry = (Entry, Option<ApplyResponder<TypeConfig>>);

pub(crate) type Query = Box<dyn FnOnce(StateView<'_>) + Send>;

type Answer<T> = oneshot::Sender<Result<T, StoreError>>;

/// A request to the machine thread.
pub(crate) enum MachineJob<E> {
    Apply(Vec<CommittedEntry>, Answer<()>),
    Install(Box<AdoptedSnapshot>, Answer<ReplacedStore>),
    Event(E),
    Query(Query),
    Hash(Answer<StateHash>),
    AwaitHash(HashWaiter),
    SaveIncrement(Answer<bool>),
    Save(Answer<()>),
    Stop(Answer<()>),
}

/// The loop that owns the state and handles jobs synchronously. Driven by a thread or, in a simulation, by a task.
pub struct MachineLoop<O: Observer> {
    state: State,
    store: StateStore,
    observer: O,
    queue: UnboundedReceiver<MachineJob<O::Event>>,
    applied: AppliedMeta,
    options: MachineOptions,
    /// The total size of the entries applied since the in-memory state was last saved to the store.
    unsaved_bytes: usize,
    /// The number of commands applied since the in-memory state was last saved to the store.
    unsaved_commands: usize,
    /// The amount of unsaved work as a percentage of the limit. This is the highest of three measures: write buffer
    /// size, entry bytes and command count.
    unsaved_percent: usize,
    /// The value of `unsaved_percent` at which the in-memory state is next saved to the store.
    save_at_percent: usize,
    /// The number of changed interfaces that the incremental save in progress has yet to write, or `None` if no
    /// incremental save has started.
    interfaces_to_save: Option<usize>,
    /// The subscriber that is waiting for the next log entry with a `HashState` command.
    hash_waiter: Option<HashWaiter>,
    /// The subscriber whose `HashState` command has just been applied. While this is set, the apply batch stops, so
    /// that the hash is taken at exactly that entry.
    hash_due: Option<HashWaiter>,
    /// The replies of the current apply batch. Like `mutations` and `effects`, this buffer is a field only to reuse the
    /// allocation.
    replies: Vec<(Option<ApplyResponder<TypeConfig>>, EntryReply)>,
    mutations: Vec<Mutation>,
    effects: Vec<Effect>,
}

impl<O: Observer> fmt::Debug for MachineLoop<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MachineLoop")
            .field("applied", &self.applied.last_log_id)
            .finish_non_exhaustive()
    }
}

impl<O: Observer> MachineLoop<O> {
    pub(crate) fn new(
        store: StateStore,
        observer: O,
        queue: UnboundedReceiver<MachineJob<O::Event>>,
        options: MachineOptions,
    ) -> Result<Self, StoreError> {
        let mut machine = Self {
            state: State::default(),
            applied: store.applied(),
            store,
            observer,
            queue,
            unsaved_percent: 0,
            save_at_percent: options.first_save_percent,
            interfaces_to_save: None,
            hash_waiter: None,
            hash_due: None,
            options,
            unsaved_bytes: 0,
            unsaved_commands: 0,
            replies: Vec::new(),
            mutations: Vec::new(),
            effects: Vec::new(),
        };
        machine.load()?;
        let view = view(&machine.state, &machine.store, &machine.applied);
        machine.observer.loaded(view);
        Ok(machine)
    }

    /// Runs the loop on a dedicated thread until [`MachineHandle::stop`](crate::MachineHandle::stop) is called or all
    /// senders of jobs are dropped.
    ///
    /// # Errors
    /// If the system can't start a thread.
    pub fn spawn(mut self) -> std::io::Result<JoinHandle<()>> {
        thread::Builder::new()
            .name("ordo-machine".to_owned())
            .spawn(move || {
                let _on_panic = OnPanic(self.store.clone());
                while let Some(job) = self.queue.blocking_recv() {
                    if !self.drain_queue(job) {
                        return;
                    }
                }
                self.end();
            })
    }

    /// Runs the loop as an async task. Simulations use this, because thread scheduling is not deterministic.
    pub async fn run(mut self) {
        while let Some(job) = self.queue.recv().await {
            if !self.drain_queue(job) {
                return;
            }
        }
        self.end();
    }

    /// Handles `job`, drains the queue, and then does the idle work. Returns false if the loop must exit.
    #[inline(never)] // `tests/instructions` counts the instructions within this function, which it finds by name.
    fn drain_queue(&mut self, job: MachineJob<O::Event>) -> bool {
        let mut next = Some(job);
        while let Some(job) = next {
            if !self.step(job) {
                return false;
            }
            next = self.queue.try_recv().ok();
        }
        let began = Instant::now();
        let view = view(&self.state, &self.store, &self.applied);
        self.observer.idle(view);
        self.record_duration(MachineStep::Idle, began);
        if self.unsaved_percent * 10 >= self.save_at_percent * 9 {
            // The error can be ignored, because the store reports failures through its own callback.
            let _ = self.save_when_idle();
        }
        true
    }

    fn record_duration(&self, step: MachineStep, began: Instant) {
        if let Some(steps) = &self.options.steps {
            (steps.0)(step, began.elapsed());
        }
    }

    /// Handles one job. Returns false if the loop must exit.
    fn step(&mut self, job: MachineJob<O::Event>) -> bool {
        let began = Instant::now();
        match job {
            MachineJob::Apply(entries, done) => {
                let result = self.apply(entries);
                let _ = done.send(result);
                self.record_duration(MachineStep::Apply, began);
            }
            MachineJob::Install(snapshot, done) => {
                let result = self.install(*snapshot);
                let has_state = result.is_ok();
                let _ = done.send(result);
                self.record_duration(MachineStep::Install, began);
                return has_state;
            }
            MachineJob::Event(event) => {
                let view = view(&self.state, &self.store, &self.applied);
                self.observer.event(view, event);
                self.record_duration(MachineStep::Event, began);
            }
            MachineJob::Query(query) => {
                query(view(&self.state, &self.store, &self.applied));
                self.record_duration(MachineStep::Query, began);
            }
            MachineJob::Hash(answer) => self.hash(answer, false),
            MachineJob::AwaitHash(waiter) => self.hash_waiter = Some(waiter),
            MachineJob::SaveIncrement(answer) => {
                let _ = answer.send(self.save_increment());
                self.record_duration(MachineStep::Save, began);
            }
            MachineJob::Save(done) => {
                let _ = done.send(self.save());
                self.record_duration(MachineStep::Save, began);
            }
            MachineJob::Stop(done) => {
                self.queue.close();
                let _ = done.send(self.flush());
                return false;
            }
        }
        true
    }

    /// Saves and flushes the state for a clean shutdown, after all senders of jobs have been dropped.
    fn end(&mut self) {
        if let Err(error) = self.flush() {
            tracing::warn!(%error, "the state was not flushed; the next start replays more of the log");
        }
    }

    /// Applies `entries` as one batch. If an entry requests a state hash, the batch is split after that entry so that
    /// the hash can be started there.
    fn apply(&mut self, entries: Vec<CommittedEntry>) -> Result<(), StoreError> {
        let mut entries = entries.into_iter();
        while entries.len() > 0 {
            self.apply_batch(&mut entries)?;
            if let Some(waiter) = self.hash_due.take()
                && waiter.begun.send(()).is_ok()
            {
                self.hash(
                    waiter.hash,
                    self.store.driver() == crate::WorkDriver::Threads,
                );
            }
        }
        Ok(())
    }

    /// Applies a batch of entries in memory, writes the changes to the store, notifies the observer, and then sends the
    /// replies. Stops after an entry that requests a state hash, leaving the rest in `entries`.
    fn apply_batch(
        &mut self,
        entries: &mut vec::IntoIter<CommittedEntry>,
    ) -> Result<(), StoreError> {
        let left = entries.as_slice();
        let (Some((first, _)), Some((last, _))) = (left.first(), left.last()) else {
            return Ok(());
        };
        let mut last_log_id = last.log_id;
        let span = tracing::debug_span!(
            "apply_batch",
            log_index_first = first.log_id.index,
            log_index_last = last_log_id.index,
            entries = entries.len(),
            commands = field::Empty,
        );
        let _entered = span.enter();
        // Apply nothing if the store has already failed, because the in-memory state can't be rolled back.
        self.store.run_checked(|| Ok(()))?;
        let store = self.store.clone();
        let mut effects = std::mem::take(&mut self.effects);
        let mut applied = self.applied.clone();
        let mut previous = self.applied.last_log_id.map(|log_id| log_id.index);
        store.run_checked(|| {
            while self.hash_due.is_none()
                && let Some((entry, responder)) = entries.next()
            {
                last_log_id = entry.log_id;
                let index = entry.log_id.index;
                self.check_order(previous, index)?;
                previous = Some(index);
                self.unsaved_bytes += entry_bytes(&entry);
                applied.advance(&entry);
                let replies = self.apply_entry(entry, &mut applied.membership, &mut effects)?;
                self.replies.push((responder, EntryReply(replies)));
            }
            self.check(last_log_id.index)
        })?;
        let commands: usize = self.replies.iter().map(|(_, reply)| reply.0.len()).sum();
        span.record("commands", commands);
        self.unsaved_commands += commands;
        let empty = std::mem::take(&mut self.mutations);
        let mut mutations = self.state.take_readable_mutations(empty);
        let began = Instant::now();
        let written = store.write(&mut mutations, applied.clone())?;
        self.record_duration(MachineStep::Write, began);
        self.state.evict_dead_letters();
        self.drop_deleted();
        mutations.shrink_to(MUTATIONS_CAPACITY_MAX);
        self.mutations = mutations;
        self.applied = applied;
        self.unsaved_percent = written
            .max(self.unsaved_bytes * 100 / UNSAVED_BYTES_MAX)
            .max(self.unsaved_commands * 100 / UNSAVED_COMMANDS_MAX);
        let most = match self.interfaces_to_save {
            // An incremental save also fills the write buffer. Double the threshold, so that those rows do not trigger
            // a blocking save of everything else.
            Some(_) => 2 * self.save_at_percent,
            None => self.save_at_percent,
        };
        if self.unsaved_percent >= most {
            let began = Instant::now();
            self.save_at_threshold()?;
            self.record_duration(MachineStep::Save, began);
        }
        let batch = ApplyBatch {
            last_log_id,
            effects,
        };
        self.observer
            .applied(view(&self.state, &self.store, &self.applied), &batch);
        for (responder, reply) in self.replies.drain(..) {
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        self.effects = batch.effects;
        self.effects.clear();
        Ok(())
    }

    /// Drops large deleted interfaces on another thread, because freeing millions of messages would stall the machine
    /// thread.
    fn drop_deleted(&mut self) {
        let deleted = self.state.take_deleted();
        if !deleted.is_empty() && self.store.driver() == crate::WorkDriver::Threads {
            // If the thread can't be started, the interfaces are dropped on this thread.
            let _ = std::thread::Builder::new()
                .name("ordo-drop".to_owned())
                .spawn(move || drop(deleted));
        }
    }

    fn apply_entry(
        &mut self,
        entry: Entry,
        membership: &mut StoredMembership,
        effects: &mut Vec<Effect>,
    ) -> Result<Vec<Reply>, StoreError> {
        let index = entry.log_id.index;
        match entry.payload {
            EntryPayload::Blank => Ok(Vec::new()),
            EntryPayload::Membership(new) => {
                *membership = StoredMembership::new(Some(entry.log_id), new);
                Ok(Vec::new())
            }
            EntryPayload::Normal(data) => {
                let entry = crate::entry::decode(data.0).map_err(|error| StoreError::Entry {
                    index,
                    what: error.to_string(),
                })?;
                self.note_hash_request(&entry.commands);
                let mut commands = entry.commands.iter();
                let has_changes = commands.any(|command| !matches!(command, Command::HashState(_)));
                let anchor = self.state.audit().anchor();
                let replies =
                    self.state
                        .apply_with(&self.store, self.options.rules, index, entry, effects);
                // Any entry can expire audit rows, so an entry with only hash requests still counts as a change if the
                // audit log's anchor (its last expired row) moved.
                if has_changes || self.state.audit().anchor() != anchor {
                    self.store.set_changed_index(index);
                }
                Ok(replies)
            }
        }
    }

    fn note_hash_request(&mut self, commands: &[Command]) {
        for command in commands {
            match (command, &self.hash_waiter) {
                (Command::HashState(request), Some(waiter)) if request.is_announcement => {
                    // A full channel means that an earlier announcement of a state hash request is still pending, so
                    // this announcement can be dropped.
                    let _ = waiter.announced.try_send(());
                }
                (Command::HashState(_), Some(_)) => self.hash_due = self.hash_waiter.take(),
                _ => {}
            }
        }
    }

    /// Checks that `index` directly follows `previous`. Skipping an entry would make this replica diverge permanently.
    fn check_order(&self, previous: Option<u64>, index: u64) -> Result<(), StoreError> {
        match previous.map(|previous| previous + 1) {
            Some(expected)
                if index < expected || (index > expected && !self.options.allow_gaps) =>
            {
                Err(StoreError::Entry {
                    index,
                    what: format!("expected entry {expected}"),
                })
            }
            _ => Ok(()),
        }
    }

    fn check(&self, index: u64) -> Result<(), StoreError> {
        if !self.options.check_invariants {
            return Ok(());
        }
        invariants::check(&self.state).map_err(|violation| StoreError::Invariant {
            index,
            what: violation.to_string(),
        })
    }

    /// Replaces the state with a snapshot's state, and returns the old store. The old state is dropped first, so that
    /// memory never has to hold both. Other jobs wait meanwhile, and after an error the machine is left without a
    /// state.
    fn install(&mut self, snapshot: AdoptedSnapshot) -> Result<ReplacedStore, StoreError> {
        self.state = State::default();
        (self.options.release_memory)();
        let (state, old) = self.store.install(snapshot)?;
        self.state = state;
        self.applied = self.store.applied();
        self.observer
            .installed(view(&self.state, &self.store, &self.applied));
        Ok(old)
    }

    fn load(&mut self) -> Result<(), StoreError> {
        self.state = self.store.load()?;
        self.applied = self.store.applied();
        Ok(())
    }

    /// Runs one step of an incremental save, and completes the save after the last step. Called when the job queue is
    /// empty and a save is almost due.
    fn save_when_idle(&mut self) -> Result<(), StoreError> {
        let began = Instant::now();
        if !self.save_increment()? {
            self.save_at_threshold()?;
        }
        self.record_duration(MachineStep::Save, began);
        Ok(())
    }

    /// Writes some of the in-memory state's unsaved changes to the store, so that the blocking [`Self::save`] only has
    /// to write rows that change again. Returns false once all interfaces that had changes at the first call have been
    /// visited.
    fn save_increment(&mut self) -> Result<bool, StoreError> {
        let left = self
            .interfaces_to_save
            .get_or_insert(self.state.dirty_interface_count());
        self.store.save_increment(&mut self.state, left)?;
        Ok(*left > 0)
    }

    /// Writes all of the in-memory state's unsaved changes to the store, which can then be flushed at the current
    /// applied index.
    fn save(&mut self) -> Result<(), StoreError> {
        self.interfaces_to_save = None;
        self.store.run_checked(|| Ok(()))?;
        if self.store.is_saved() {
            return Ok(());
        }
        self.unsaved_percent = 0;
        self.unsaved_bytes = 0;
        self.unsaved_commands = 0;
        self.save_at_percent = self.options.first_save_percent;
        self.store.save(&mut self.state)
    }

    /// Saves the in-memory state because the unsaved changes have reached the threshold, and resets the threshold to
    /// 100%. The lower, per-node threshold applies only to the first save after a start or a snapshot.
    fn save_at_threshold(&mut self) -> Result<(), StoreError> {
        self.save()?;
        self.save_at_percent = 100;
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StoreError> {
        self.save()?;
        self.store.flush()
    }

    fn hash(&mut self, answer: Answer<StateHash>, is_throttled: bool) {
        if let Err(error) = self.save() {
            let _ = answer.send(Err(error));
            return;
        }
        let index = self.applied.index();
        let store = self.store.clone();
        self.store
            .engine()
            .read_in_background(Box::new(move |cursor| {
                let mut throttle = is_throttled.then(Throttle::new);
                let is_wanted = || {
                    if let Some(throttle) = &mut throttle {
                        throttle.pause();
                    }
                    !answer.is_closed()
                };
                let hash = hash(cursor, is_wanted).inspect_err(|error| store.fail(error));
                let hash = hash.transpose();
                let hash = hash.map(|hash| hash.map(|hash| StateHash { index, hash }));
                Box::new(move || drop(hash.map(|hash| answer.send(hash))))
            }));
    }
}

/// A guard that reports a panic on the machine thread as a store failure. The panic would otherwise go unnoticed.
struct OnPanic(StateStore);

impl Drop for OnPanic {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.fail(&StoreError::Panicked);
        }
    }
}

fn view<'a>(state: &'a State, store: &'a StateStore, applied: &AppliedMeta) -> StateView<'a> {
    StateView {
        state,
        store,
        applied_index: applied.index(),
    }
}
