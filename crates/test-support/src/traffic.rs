//! Generates the log of a busy cluster, in which messages pass through stages to a consumer. Used by the benchmarks of
//! apply, the entry codec and the state store.

use crate::commands::{self, ack, completed_for, grant, message};
use ordo_core::{
    Command, Entry, InterfaceConfig, InterfaceId, MessageId, Report, Sequence, StageConfig,
    StageNumber, Turn,
};
use uuid::Uuid;

/// The number of commands per entry. With `PAYLOAD`, this many ingests just fill an entry, which the proposer limits to
/// 32 KiB.
pub const MESSAGES: u64 = 100;
const PAYLOAD: &[u8] = &[b'x'; 250];

/// A generator of log entries. Each entry's log index equals its proposal number `n`, and no command is ever refused.
pub struct TrafficGenerator {
    interfaces: u64,
    stages: u8,
    entries: u64,
    /// Number of messages so far.
    pub messages: u64,
}

impl TrafficGenerator {
    /// Creates a generator for `interfaces` interfaces with `stages` stages each. Also returns the first entry, which
    /// creates the interfaces and grants their destinations.
    pub fn over(interfaces: u64, stages: u8) -> (Self, Entry) {
        let mut traffic = Self {
            interfaces,
            stages,
            entries: 0,
            messages: 0,
        };
        let commands = (1..=interfaces).flat_map(|n| [create(n, stages), grant(interface(n))]);
        let first = traffic.entry(commands.collect());
        (traffic, first)
    }

    /// Returns the entries for the whole lifecycle of the next [`MESSAGES`] messages, spread round-robin over the
    /// interfaces: one entry that ingests them, one per stage that completes them, and one that acknowledges them.
    pub fn lives(&mut self) -> Vec<Entry> {
        let interfaces = self.interfaces;
        let stages = self.stages;
        let messages = self.messages..self.messages + MESSAGES;
        self.messages = messages.end;
        let mut step = |command: &dyn Fn(InterfaceId, Sequence) -> Command| {
            let commands = messages.clone().map(|n| {
                let sequence = Sequence(n / interfaces + 1);
                command(interface(n % interfaces + 1), sequence)
            });
            self.entry(commands.collect())
        };
        let mut entries = vec![step(&ingest)];
        for stage in 0..stages {
            entries.push(step(&|interface, sequence| {
                complete(interface, sequence, stage)
            }));
        }
        entries.push(step(&|interface, sequence| ack(interface, sequence.0)));
        entries
    }

    fn entry(&mut self, commands: Vec<Command>) -> Entry {
        self.entries += 1;
        commands::entry(self.entries, self.entries, commands)
    }
}

/// Derives a deterministic UUID from `n` that is distributed like a random one.
fn id(n: u64) -> Uuid {
    let scattered = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    Uuid::from_u64_pair(scattered, n)
}

fn interface(n: u64) -> InterfaceId {
    InterfaceId(id(n))
}

fn create(n: u64, stages: u8) -> Command {
    let stages = (0..stages).map(|stage| StageConfig::named(&format!("stage-{stage}")));
    let config = InterfaceConfig {
        stages: stages.collect(),
        ..InterfaceConfig::default()
    };
    commands::create(interface(n), &format!("interface-{n}"), config)
}

fn ingest(interface: InterfaceId, sequence: Sequence) -> Command {
    Command::Ingest(message(interface, MessageId(id(sequence.0)), PAYLOAD))
}

fn complete(interface: InterfaceId, sequence: Sequence, stage: u8) -> Command {
    Command::Report(Report {
        interface,
        sequence,
        stage: StageNumber(stage),
        turn: Turn(u32::from(stage) + 1),
        outcome: completed_for(&[]),
        chain: Vec::new(),
        source: Default::default(),
    })
}
