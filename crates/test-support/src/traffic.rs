//! The log of a busy cluster: messages on their way through stages to a consumer. The benchmarks of apply, log
//! entries and the state store use it.

use crate::commands::{self, ack, completed_for, grant, message};
use ordo_core::{
    Command, Entry, InterfaceConfig, InterfaceId, MessageId, Report, Sequence, StageConfig,
    StageNumber, Turn,
};
use uuid::Uuid;

/// Commands in an entry. With this payload the ingests fill one, which the proposer ends at 32 KiB.
pub const MESSAGES: u64 = 100;
const PAYLOAD: &[u8] = &[b'x'; 250];

/// Generates the log's entries. The index of each is the `n` of its position, and none of its commands is refused.
pub struct Traffic {
    interfaces: u64,
    stages: u8,
    entries: u64,
    /// Number of messages so far.
    pub messages: u64,
}

impl Traffic {
    /// Traffic over so many interfaces with so many stages each, and the entry that creates them and grants their
    /// destinations.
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

    /// The whole life of the next [`MESSAGES`], which go to the interfaces in turn: the entry in which they are
    /// ingested, one for each stage that completes them, and the one in which they are acknowledged.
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

/// As scattered as random ids, and the same in every run.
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
