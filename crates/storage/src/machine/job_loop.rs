//! The loop that runs on the machine thread and owns the state.
//!
//! An apply batch changes the state in memory, is written to the store, is shown to the observer, and only then is
//! answered, so whoever gets a reply can already read its rows. The rest of the state is saved much less often: that
//! blocks the loop, and most messages are delivered before they would cost a row. To keep the pause short, most rows
//! are saved ahead of it, in parts, while the queue is empty.

use super::requested_hash::HashWaiter;
use super::{ApplyBatch, MachineOptions, Observer, Step, View};
use crate::error::StoreError;
use crate::store::StateStore;
use crate::store::hash::{StateHash, Throttle, hash};
use crate::store::meta::Applied;
use crate::store::snapshots::{Adopted, ReplacedStore};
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

/// Bytes of applied entries after which the state is handed over to the store: at its next start a node replays little
/// more than this.
const UNSAVED_BYTES_MAX: usize = 256 << 20;
/// The same for their commands, which may be short and each change another message: handing over so many takes some
/// seconds in all.
const UNSAVED_COMMANDS_MAX: usize = 2_000_000;
/// Most changes for which capacity is kept between batches: some 4 MiB.
const MUTATIONS_KEPT: usize = 1 << 15;

/// A committed entry and, on the leader, the channel for its reply.
pub(crate) type Committed = (Entry, Option<ApplyResponder<TypeConfig>>);

pub(crate) type Query = Box<dyn FnOnce(View<'_>) + Send>;

type Answer<T> = oneshot::Sender<Result<T, StoreError>>;

/// A job for the loop.
pub(crate) enum Job<E> {
    Apply(Vec<Committed>, Answer<()>),
    Install(Box<Adopted>, Answer<ReplacedStore>),
    Event(E),
    Query(Query),
    Hash(Answer<StateHash>),
    AwaitHash(HashWaiter),
    SaveAhead(Answer<bool>),
    Save(Answer<()>),
    Stop(Answer<()>),
}

/// The loop that owns the state: plain synchronous steps, driven by a thread or, in a simulation, by a task.
pub struct MachineLoop<O: Observer> {
    state: State,
    store: StateStore,
    observer: O,
    queue: UnboundedReceiver<Job<O::Event>>,
    applied: Applied,
    options: MachineOptions,
    /// Bytes of the entries applied since the state was last handed over to the store.
    unsaved_bytes: usize,
    /// Commands in them.
    unsaved_commands: usize,
    /// How much is unsaved, as a percentage of what may be.
    unsaved: usize,
    /// The percentage at which the state is handed over next.
    saved_at: usize,
    /// Number of interfaces of which the changes are still to be handed over ahead of that; `None` before it begins.
    ahead: Option<usize>,
    /// Waits for the next entry that requests a hash.
    hash_waiter: Option<HashWaiter>,
    /// The same once that entry is applied: the apply batch ends there.
    hash_due: Option<HashWaiter>,
    /// Kept to reuse its allocation, like the two below.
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
        queue: UnboundedReceiver<Job<O::Event>>,
        options: MachineOptions,
    ) -> Result<Self, StoreError> {
        let mut machine = Self {
            state: State::default(),
            applied: store.applied(),
            store,
            observer,
            queue,
            unsaved: 0,
            saved_at: options.first_saved_at,
            ahead: None,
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

    /// Runs the loop on a thread of its own until [`MachineHandle::stop`](crate::MachineHandle::stop) is called, or
    /// until nobody can send jobs any more.
    ///
    /// # Errors
    /// If the system can't start a thread.
    pub fn spawn(mut self) -> std::io::Result<JoinHandle<()>> {
        thread::Builder::new()
            .name("ordo-machine".to_owned())
            .spawn(move || {
                let _on_panic = OnPanic(self.store.clone());
                while let Some(job) = self.queue.blocking_recv() {
                    if !self.burst(job) {
                        return;
                    }
                }
                self.end();
            })
    }

    /// Runs the loop as a task: for simulations, whose threads are not deterministic.
    pub async fn run(mut self) {
        while let Some(job) = self.queue.recv().await {
            if !self.burst(job) {
                return;
            }
        }
        self.end();
    }

    /// Handles `job` and everything in the queue. Returns false if the loop has to end.
    fn burst(&mut self, job: Job<O::Event>) -> bool {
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
        self.took(Step::Idle, began);
        if self.unsaved * 10 >= self.saved_at * 9 {
            // The store reports a failure itself.
            let _ = self.save_when_idle();
        }
        true
    }

    fn took(&self, step: Step, began: Instant) {
        if let Some(steps) = &self.options.steps {
            (steps.0)(step, began.elapsed());
        }
    }

    /// Handles one job. Returns false if the loop has to end.
    fn step(&mut self, job: Job<O::Event>) -> bool {
        let began = Instant::now();
        match job {
            Job::Apply(entries, done) => {
                let result = self.apply(entries);
                let _ = done.send(result);
                self.took(Step::Apply, began);
            }
            Job::Install(snapshot, done) => {
                let result = self.install(*snapshot);
                let has_state = result.is_ok();
                let _ = done.send(result);
                self.took(Step::Install, began);
                return has_state;
            }
            Job::Event(event) => {
                let view = view(&self.state, &self.store, &self.applied);
                self.observer.event(view, event);
                self.took(Step::Event, began);
            }
            Job::Query(query) => {
                query(view(&self.state, &self.store, &self.applied));
                self.took(Step::Query, began);
            }
            Job::Hash(answer) => self.hash(answer, false),
            Job::AwaitHash(waiter) => self.hash_waiter = Some(waiter),
            Job::SaveAhead(answer) => {
                let _ = answer.send(self.save_ahead());
                self.took(Step::Save, began);
            }
            Job::Save(done) => {
                let _ = done.send(self.save());
                self.took(Step::Save, began);
            }
            Job::Stop(done) => {
                self.queue.close();
                let _ = done.send(self.flush());
                return false;
            }
        }
        true
    }

    /// Does the work of a clean shutdown after all senders are gone.
    fn end(&mut self) {
        if let Err(error) = self.flush() {
            tracing::warn!(%error, "the state was not flushed; the next start replays more of the log");
        }
    }

    /// Applies entries in one batch, unless the state is to be hashed after one of them.
    fn apply(&mut self, entries: Vec<Committed>) -> Result<(), StoreError> {
        let mut entries = entries.into_iter();
        while entries.len() > 0 {
            self.apply_batch(&mut entries)?;
            if let Some(waiter) = self.hash_due.take()
                && waiter.begun.send(()).is_ok()
            {
                self.hash(waiter.hash, self.store.driver() == crate::Driver::Threads);
            }
        }
        Ok(())
    }

    /// Applies a batch of entries: all of it in memory, then one write to the store, then the observer, then the
    /// replies. Leaves the entries behind one at which a hash is due.
    fn apply_batch(&mut self, entries: &mut vec::IntoIter<Committed>) -> Result<(), StoreError> {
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
        // The state in memory can't be rolled back, so it must not advance when the store no longer does.
        self.store.checked(|| Ok(()))?;
        let store = self.store.clone();
        let mut effects = std::mem::take(&mut self.effects);
        let mut applied = self.applied.clone();
        let mut previous = self.applied.last_log_id.map(|log_id| log_id.index);
        store.checked(|| {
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
        self.took(Step::Write, began);
        self.state.evict_dead_letters();
        self.drop_deleted();
        mutations.shrink_to(MUTATIONS_KEPT);
        self.mutations = mutations;
        self.applied = applied;
        self.unsaved = written
            .max(self.unsaved_bytes * 100 / UNSAVED_BYTES_MAX)
            .max(self.unsaved_commands * 100 / UNSAVED_COMMANDS_MAX);
        let most = match self.ahead {
            // What is handed over ahead takes space, too, and must not have all the rest follow at once.
            Some(_) => 2 * self.saved_at,
            None => self.saved_at,
        };
        if self.unsaved >= most {
            let began = Instant::now();
            self.save_full_table()?;
            self.took(Step::Save, began);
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

    /// Frees the memory of large deleted interfaces on another thread: millions of messages take too long for this one.
    fn drop_deleted(&mut self) {
        let deleted = self.state.take_deleted();
        if !deleted.is_empty() && self.store.driver() == crate::Driver::Threads {
            // If no thread can be started they are dropped here.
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
                let entry =
                    ordo_wire::entry::decode(data.0).map_err(|error| StoreError::Entry {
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
                // Audit rows expire with any entry.
                if has_changes || self.state.audit().anchor() != anchor {
                    self.store.changed_at(index);
                }
                Ok(replies)
            }
        }
    }

    fn note_hash_request(&mut self, commands: &[Command]) {
        for command in commands {
            match (command, &self.hash_waiter) {
                (Command::HashState(request), Some(waiter)) if request.is_announcement => {
                    // If the channel is full, the waiter has yet to see an earlier announcement.
                    let _ = waiter.announced.try_send(());
                }
                (Command::HashState(_), Some(_)) => self.hash_due = self.hash_waiter.take(),
                _ => {}
            }
        }
    }

    /// Refuses a gap: skipping an entry would make this replica differ from the others for good.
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

    /// Replaces the state by a snapshot's, and returns the old store. Memory need not hold two states, so the old one is
    /// dropped first: other jobs wait meanwhile, and after an error there is no state.
    fn install(&mut self, snapshot: Adopted) -> Result<ReplacedStore, StoreError> {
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

    /// Hands the state over soon before that has to be done, in parts, while nobody waits for the machine.
    fn save_when_idle(&mut self) -> Result<(), StoreError> {
        let began = Instant::now();
        if !self.save_ahead()? {
            self.save_full_table()?;
        }
        self.took(Step::Save, began);
        Ok(())
    }

    /// Hands a part of what is only in memory over to the store, ahead of [`Self::save`], for which everybody waits:
    /// only what changes again is left for that. Returns false once everything that had changed at the first call has
    /// had its turn.
    fn save_ahead(&mut self) -> Result<bool, StoreError> {
        let left = self.ahead.get_or_insert(self.state.changed());
        self.store.save_ahead(&mut self.state, left)?;
        Ok(*left > 0)
    }

    /// Hands what is only in memory over to the store, which can then be flushed as it is now.
    fn save(&mut self) -> Result<(), StoreError> {
        self.ahead = None;
        self.store.checked(|| Ok(()))?;
        if self.store.is_saved() {
            return Ok(());
        }
        self.unsaved = 0;
        self.unsaved_bytes = 0;
        self.unsaved_commands = 0;
        self.saved_at = self.options.first_saved_at;
        self.store.save(&mut self.state)
    }

    /// The same because enough has gathered. Only the first table after a start or a snapshot ends early.
    fn save_full_table(&mut self) -> Result<(), StoreError> {
        self.save()?;
        self.saved_at = 100;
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

/// Reports a panic on the machine thread, which nobody would notice otherwise.
struct OnPanic(StateStore);

impl Drop for OnPanic {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.fail(&StoreError::Panicked);
        }
    }
}

fn view<'a>(state: &'a State, store: &'a StateStore, applied: &Applied) -> View<'a> {
    View {
        state,
        store,
        applied_index: applied.index(),
    }
}
