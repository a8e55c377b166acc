//! Helpers for tests of the state: a log of pseudo-random commands, and the replica in memory that applied it.

use bytes::Bytes;
use futures_util::stream;
use openraft::storage::RaftStateMachine;
use openraft::vote::RaftLeaderId;
use ordo_core::{
    Answer, AnswerKind, Cancel, ClusterTime, Command, ConsumerId, CreateInterface, Decision,
    DeleteInterface, DestinationNumber, Digest, DiscardDeadLetter, Edit, Entry, ExpireDeadline,
    ForgetFinished, Grant, Header, Ingest, Interface, InterfaceConfig, InterfaceId, Loss,
    MessageId, MessageKey, OnFailure, Outcome, ProbeStage, ProducerSession, Production,
    RedriveDeadLetter, RedriveDeadLetters, Report, Resolve, ResolveKey, RunPosition, Sequence,
    StageConfig, State, Status, WallTime, invariants,
};
use ordo_storage::log::{Log, LogOptions, LogThread};
use ordo_storage::{
    EntryPayload, FileDisk, LeaderId, LogId, Machine, MachineHandle, MachineLoop, MachineOptions,
    Member, Membership, Observer, RaftLog, StateStore, StoreError, StoreOptions,
};
use ordo_test_support::{MemoryRows, MemoryState};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::num::NonZeroU64;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use uuid::Uuid;

/// SplitMix64: enough for tests, and the same everywhere.
pub struct Random(pub u64);

impl Random {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    pub fn bytes(&mut self, length: u64) -> Bytes {
        (0..length).map(|_| self.next() as u8).collect()
    }
}

pub const INTERFACES: u64 = 5;
/// Cluster time between two entries, in milliseconds.
const MINUTE_MS: u64 = 60_000;
/// The last interface is deleted by this entry, with all that it has.
const DELETED_AT: u64 = 150;

pub fn interface_id(n: u64) -> InterfaceId {
    InterfaceId(Uuid::from_u128(u128::from(n) << 64 | 7))
}

pub fn log_id(index: u64) -> LogId {
    LogId::new(LeaderId::new(1, 1), index)
}

pub fn member(n: u64) -> Member {
    Member {
        peer: format!("127.0.0.1:{n}"),
        ..Member::default()
    }
}

/// A log whose entries follow from a seed and the state that they are applied to, and the replica that applied them.
///
/// Entry 1 is a membership, entry 2 creates the interfaces, and every tenth after that is blank.
pub struct Script {
    seed: u64,
    pub state: State,
    pub rows: MemoryRows,
    pub index: u64,
}

impl Script {
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            state: State::default(),
            rows: MemoryRows::default(),
            index: 0,
        }
    }

    /// The next entry, applied here.
    pub fn next(&mut self) -> ordo_storage::Entry {
        self.index += 1;
        let payload = match self.index {
            1 => EntryPayload::Membership(self.membership()),
            index if index > 2 && index.is_multiple_of(10) => EntryPayload::Blank,
            _ => {
                let encoded = ordo_storage::entry::encode(&self.entry());
                // The replica applies what a log would give it.
                let entry = ordo_storage::entry::decode(encoded.clone()).unwrap();
                self.state
                    .apply(&Production, self.index, entry, &mut Vec::new());
                EntryPayload::Normal(encoded.into())
            }
        };
        self.rows.apply(&self.state.take_mutations());
        ordo_storage::Entry {
            log_id: log_id(self.index),
            payload,
        }
    }

    pub fn take(&mut self, count: usize) -> Vec<ordo_storage::Entry> {
        (0..count).map(|_| self.next()).collect()
    }

    /// The replica after `index`, computed from the beginning.
    pub fn at(seed: u64, index: u64) -> Self {
        let mut script = Self::new(seed);
        while script.index < index {
            script.next();
        }
        invariants::check(&script.state).unwrap();
        script
    }

    fn membership(&self) -> Membership {
        let nodes = BTreeMap::from([(1, member(1)), (2, member(2))]);
        Membership::new(vec![BTreeSet::from([1])], nodes).unwrap()
    }

    fn entry(&self) -> Entry {
        let mut random = Random(self.seed ^ self.index.wrapping_mul(0xd134_2543_de82_ef95));
        let commands = match self.index {
            2 => (0..INTERFACES).map(create).collect(),
            DELETED_AT => vec![Command::DeleteInterface(DeleteInterface {
                interface: interface_id(INTERFACES - 1),
                discard: true,
            })],
            _ => (0..1 + random.below(12))
                .flat_map(|_| self.command(&mut random))
                .collect(),
        };
        // Entries without commands take no number of the run.
        let n = self.state.position().n + 1;
        Entry {
            cluster_time: ClusterTime(self.index * MINUTE_MS),
            wall_time: WallTime(1_000_000 + self.index * 100),
            position: RunPosition { term: 1, run: 1, n },
            commands,
            level: ordo_core::FeatureLevel::BASE,
        }
    }

    fn command(&self, random: &mut Random) -> Option<Command> {
        let id = interface_id(random.below(INTERFACES));
        let interface = self.state.interface(id)?;
        match random.below(32) {
            0..8 => Some(self.ingest(random, id)),
            8..15 => report(random, interface),
            15..20 => self.answer(random, interface),
            20 => loss(random, interface),
            21 => redrive_or_discard(random, interface),
            22..28 => decide(random, interface),
            28..30 => tend_stage(random, interface),
            _ => Some(Command::ForgetFinished(ForgetFinished {
                interface: id,
                through: Sequence(
                    interface
                        .finished_through()
                        .0
                        .saturating_sub(random.below(40)),
                ),
            })),
        }
    }

    fn ingest(&self, random: &mut Random, interface: InterfaceId) -> Command {
        // Sometimes an id that was used before, with the same or another payload.
        let number = match random.below(10) {
            0 => random.below(self.index * 4),
            _ => self.index << 16 | random.below(1 << 16),
        };
        let length = match random.below(20) {
            0 => 20_000,
            _ => random.below(700),
        };
        let payload = random.bytes(length);
        let mut header = |n| header(n, &format!("v{}", random.below(100)));
        Command::Ingest(Ingest {
            interface,
            message_id: MessageId(Uuid::from_u128(u128::from(number))),
            digest: Digest([payload.first().copied().unwrap_or_default(); 16]),
            headers: (0..number % 3).map(&mut header).collect(),
            numbered: number
                .is_multiple_of(7)
                .then(|| (format!("p{}", number % 2), number)),
            session: NonZeroU64::new(random.below(4)).map(|session| {
                let received = random.below(2) * self.index;
                (ProducerSession(session), Sequence(received))
            }),
            payload,
            key: message_key(number % 5),
            lookup: ordo_core::Lookup::Skipped,
            awaits_verdict: false,
        })
    }

    fn answer(&self, random: &mut Random, interface: &Interface) -> Option<Command> {
        let destination = DestinationNumber(0);
        let there = interface.destination(destination)?;
        if there.holder.is_none() || random.below(20) == 0 {
            let consumer = ConsumerId(Uuid::from_u128(u128::from(random.below(3))));
            return Some(Command::Grant(Grant {
                interface: interface.id,
                destination,
                consumer,
                name: "consumer".to_owned(),
                position: None,
                receiver: String::new(),
                stores_positions: false,
            }));
        }
        let waiting = interface.watermark.0 - there.checkpoint.0;
        let head = there.checkpoint.next();
        let (sequence, kind) = match random.below(10) {
            0 => (
                head,
                AnswerKind::Retry {
                    after_ms: 5,
                    reason: "busy".to_owned(),
                },
            ),
            1 => (
                head,
                AnswerKind::Reject {
                    reason: "no".to_owned(),
                },
            ),
            2 => (
                head,
                AnswerKind::Unavailable {
                    after_ms: 5,
                    sent: true,
                    reason: "down".to_owned(),
                },
            ),
            _ => (
                Sequence(there.checkpoint.0 + random.below(waiting + 1)),
                AnswerKind::Ack,
            ),
        };
        Some(Command::Answer(Answer {
            interface: interface.id,
            destination,
            epoch: there.epoch,
            sequence,
            kind,
            reply: None,
            began_index: 0,
        }))
    }
}

/// Three keys, and none.
fn message_key(n: u64) -> Option<MessageKey> {
    (n < 3).then(|| MessageKey::new(&[n as u8]).unwrap())
}

fn redrive_or_discard(random: &mut Random, interface: &Interface) -> Option<Command> {
    let at = random.below(interface.dead_letters.len().max(1) as u64);
    let key = interface.dead_letters.iter().nth(at as usize)?.at();
    let interface = interface.id;
    let turn = None;
    Some(match random.below(3) {
        0 => Command::DiscardDeadLetter(DiscardDeadLetter {
            interface,
            key,
            turn,
        }),
        _ => Command::RedriveDeadLetter(RedriveDeadLetter {
            interface,
            key,
            in_place_only: false,
            edit: None,
            turn,
        }),
    })
}

/// What people decide about messages that are held.
fn decide(random: &mut Random, interface: &Interface) -> Option<Command> {
    let id = interface.id;
    let number = DestinationNumber(0);
    let checkpoint = interface.destination(number)?.checkpoint;
    let resolve = |sequence, destination, decision| {
        Command::Resolve(Resolve {
            interface: id,
            sequence,
            destination,
            turn: None,
            decision,
            is_in_flight: false,
        })
    };
    Some(match random.below(8) {
        0..3 => resolve(interface.watermark.next(), None, decision(random)),
        3 => resolve(checkpoint.next(), Some(number), decision(random)),
        4 => Command::Cancel(Cancel {
            interface: id,
            sequence: Sequence(interface.watermark.0 + random.below(3)),
            destination: (random.below(2) == 0).then_some(number),
            is_in_flight: false,
        }),
        5 | 6 => {
            let (key, held) = interface.held_keys.first_key_value()?;
            Command::ResolveKey(ResolveKey {
                interface: id,
                key: key.clone(),
                generation: held.generation,
                decision: decision(random),
                destination: None,
            })
        }
        _ => Command::RedriveDeadLetters(RedriveDeadLetters {
            interface: id,
            keys: interface
                .dead_letters
                .iter()
                .take(3)
                .map(|dead_letter| dead_letter.at())
                .collect(),
        }),
    })
}

fn decision(random: &mut Random) -> Decision {
    match random.below(6) {
        0 => Decision::Retry,
        1 => Decision::Skip,
        2 => Decision::TimeUp,
        n => {
            let length = random.below(400);
            Decision::Edit(Edit {
                payload: random.bytes(length),
                headers: (3..n).map(|n| header(n, "edited")).collect(),
                is_original: false,
            })
        }
    }
}

/// What the leader proposes for suspended stages and deferred messages.
fn tend_stage(random: &mut Random, interface: &Interface) -> Option<Command> {
    let mut pending = interface
        .slots()
        .filter(|(_, slot)| slot.status == Status::Pending);
    if random.below(2) == 0 {
        let (sequence, slot) = pending.find(|(_, slot)| interface.outage(slot.stage).is_some())?;
        return Some(Command::ProbeStage(ProbeStage {
            interface: interface.id,
            stage: slot.stage,
            generation: interface.stages.get(&slot.stage)?.generation,
            sequence,
        }));
    }
    let (sequence, slot) = pending.find(|(_, slot)| {
        let details = slot.details.as_deref();
        details.is_some_and(|details| details.deadline_ms.is_some())
    })?;
    Some(Command::ExpireDeadline(ExpireDeadline {
        interface: interface.id,
        sequence,
        stage: slot.stage,
        turn: slot.turn,
    }))
}

fn header(n: u64, value: &str) -> Header {
    Header {
        name: format!("h{n}"),
        value: value.to_owned(),
    }
}

/// Interfaces with as many stages as their number says, all but the first forgetful.
fn create(n: u64) -> Command {
    let stage = |stage| StageConfig {
        deadline_ms: 5 * MINUTE_MS,
        ..StageConfig::named(&format!("s{stage}"))
    };
    let mut config = InterfaceConfig {
        stages: (0..n).map(stage).collect(),
        ..InterfaceConfig::default()
    };
    if n > 0 {
        config.dedup_messages = 10;
    }
    match n {
        1 => config.keep_payload_hours = 1,
        2 => {
            let hold = OnFailure::Hold { ms: 5 * MINUTE_MS };
            config.on_failure = hold;
            config.destinations[0].on_failure = hold;
        }
        3 => config.hold_key = true,
        _ => {}
    }
    config.validate().unwrap();
    Command::CreateInterface(Box::new(CreateInterface {
        interface: interface_id(n),
        name: format!("lane-{n}"),
        config,
        start: Default::default(),
    }))
}

fn report(random: &mut Random, interface: &Interface) -> Option<Command> {
    let pending: Vec<_> = interface
        .slots()
        .filter(|(_, slot)| slot.status == Status::Pending)
        .take(20)
        .collect();
    let (sequence, slot) = pending.get(random.below(pending.len().max(1) as u64) as usize)?;
    let outcome = match random.below(14) {
        0 => Outcome::Retry {
            reason: "later".to_owned(),
            jitter: random.below(60_000) as u16,
        },
        1 => Outcome::Reject {
            reason: "bad".to_owned(),
        },
        2 => Outcome::Filter {
            reason: "unwanted".to_owned(),
        },
        12 => {
            let length = random.below(100);
            Outcome::Defer {
                after_ms: 1_000,
                state: random.bytes(length),
            }
        }
        13 => Outcome::Unavailable {
            after_ms: 0,
            generation: interface
                .stages
                .get(&slot.stage)
                .map_or(0, |stage| stage.generation),
            reason: "down".to_owned(),
        },
        n => {
            let length = random.below(900);
            Outcome::Complete {
                payload: (n > 8).then(|| random.bytes(length)),
                headers: match n {
                    6.. => vec![header(1, &format!("s{}", slot.stage))],
                    _ => Vec::new(),
                },
                destinations: Vec::new(),
                key: (n == 5).then(|| message_key(1)).flatten(),
            }
        }
    };
    Some(Command::Report(Report {
        interface: interface.id,
        sequence: *sequence,
        stage: slot.stage,
        turn: slot.turn,
        outcome,
        chain: Vec::new(),
        source: Default::default(),
    }))
}

fn loss(random: &mut Random, interface: &Interface) -> Option<Command> {
    let (sequence, slot) = interface
        .slots()
        .filter(|(_, slot)| slot.status == Status::Pending)
        .nth(random.below(3) as usize)?;
    Some(Command::Loss(Loss {
        interface: interface.id,
        sequence,
        stage: slot.stage,
        turn: slot.turn,
        reason: "gone".to_owned(),
        timed_out: false,
        excused: false,
        chain: false,
        prefix_bytes: 0,
    }))
}

/// A machine with its thread, over a store in a directory or in memory.
pub struct Running<O: Observer> {
    pub machine: Machine<O::Event>,
    pub handle: MachineHandle<O::Event>,
    pub store: StateStore,
    thread: Option<JoinHandle<()>>,
}

pub fn options() -> MachineOptions {
    MachineOptions {
        batch_entries_max: 7,
        check_invariants: true,
        ..MachineOptions::default()
    }
}

impl Running<()> {
    pub fn open(directory: &Path) -> Result<Self, StoreError> {
        Self::over(StateStore::open(directory, StoreOptions::default())?, ())
    }

    pub fn in_memory(memory: &MemoryState, directory: &Path) -> Self {
        let store =
            StateStore::open_with(Arc::new(memory.clone()), directory, StoreOptions::default());
        Self::over(store.unwrap(), ()).unwrap()
    }
}

impl<O: Observer> Running<O> {
    pub fn over(store: StateStore, observer: O) -> Result<Self, StoreError> {
        let (machine, machine_loop) = Machine::new(store.clone(), observer, options())?;
        let handle = machine.handle();
        let thread = Some(MachineLoop::spawn(machine_loop).unwrap());
        Ok(Self {
            machine,
            handle,
            store,
            thread,
        })
    }

    pub async fn apply(&mut self, entries: Vec<ordo_storage::Entry>) -> Result<(), io::Error> {
        let entries = entries.into_iter().map(|entry| Ok((entry, None)));
        self.machine.apply(stream::iter(entries)).await
    }

    /// Makes everything that is applied durable.
    pub async fn flush(&self) -> Result<(), StoreError> {
        self.handle.save().await?;
        self.store.flush()
    }

    pub async fn hash(&self) -> u128 {
        self.handle.state_hash().await.unwrap().hash
    }

    /// Drops it and waits until the thread has ended.
    pub fn leave(self) {
        let Self {
            machine,
            handle,
            store,
            thread,
        } = self;
        drop((machine, handle, store));
        thread.unwrap().join().unwrap();
    }

    /// Ends it like a clean shutdown.
    pub async fn stop(mut self) {
        self.handle.stop().await.unwrap();
        self.thread.take().unwrap().join().unwrap();
    }
}

/// Fails if the replica and the store differ, and names the log index.
pub async fn assert_same<O: Observer>(running: &Running<O>, script: &Script) {
    let hash = running.handle.state_hash().await.unwrap();
    assert_eq!(hash.index, script.index);
    assert_eq!(
        hash.hash,
        script.rows.hash(),
        "the replicas differ at {}",
        script.index
    );
}

/// The log in a node's directory, and its thread.
pub fn open_log(directory: &Path) -> (RaftLog, LogThread) {
    let disk = Arc::new(FileDisk::open(directory.join("log")).unwrap());
    let options = LogOptions {
        segment_bytes: 1 << 20,
        ..LogOptions::default()
    };
    let (log, writer) = Log::open(disk, options).unwrap();
    let thread = writer.spawn().unwrap();
    (RaftLog::open(log).unwrap(), thread)
}
