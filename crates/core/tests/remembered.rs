//! Memory that many interfaces use for their finished messages: it is small, it is bounded, and it is released.
//!
//!     cargo test --release -p ordo-core --test remembered -- --ignored --nocapture
//!
//! runs it with 25,000 interfaces.
#![allow(clippy::unwrap_used, reason = "a test may stop at the first surprise")]
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::disallowed_macros,
    reason = "what is measured is said, and by the clock"
)]

use ordo_core::{
    ClusterTime, Command, ForgetFinished, InterfaceConfig, InterfaceId, Key, MessageId, Mutation,
    Production, Reply, Sequence, State, invariants,
};
use ordo_test_support::commands::{self, ack, create, entry, grant};
use std::time::Instant;
use uuid::Uuid;

const MESSAGES: u64 = 3_000;
/// Messages ingested and delivered at once: as many as a client keeps unanswered.
const AT_ONCE: u64 = 500;
const HOUR_MS: u64 = 3_600_000;
/// Memory that an interface takes beside its messages, estimated generously.
const INTERFACE_BYTES: u64 = 4_000;
/// Most memory that a remembered message may take, in bytes.
const MESSAGE_BYTES: u64 = 45;
/// Least memory that forgetting a message must free, in bytes.
const FREED_BYTES: u64 = 25;

struct Run {
    state: State,
    index: u64,
    time: u64,
    records: u64,
    longest_us: u128,
}

fn id(interface: u64) -> InterfaceId {
    InterfaceId(Uuid::from_u128(u128::from(interface) + 1))
}

/// Ids as clients draw them: spread over the whole range.
fn message(interface: u64, n: u64) -> MessageId {
    let mut bytes = [0; 16];
    let name = (interface << 32 | n).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bytes[..8].copy_from_slice(&name.to_be_bytes());
    let name = (name ^ name >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bytes[8..].copy_from_slice(&name.to_be_bytes());
    MessageId(Uuid::from_bytes(bytes))
}

fn ingest(interface: u64, n: u64) -> Command {
    Command::Ingest(commands::message(id(interface), message(interface, n), ""))
}

impl Run {
    fn apply(&mut self, commands: Vec<Command>) -> Vec<Reply> {
        self.index += 1;
        let entry = entry(self.index, self.time, commands);
        let begun = Instant::now();
        let replies = self
            .state
            .apply(&Production, self.index, entry, &mut Vec::new());
        let mutations = self.state.take_mutations();
        self.longest_us = self.longest_us.max(begun.elapsed().as_micros());
        for mutation in mutations {
            match mutation {
                Mutation::Put(Key::Record(..), _) => self.records += 1,
                Mutation::Forget { from, through, .. } => self.records -= through.0 + 1 - from.0,
                Mutation::Put(..)
                | Mutation::Delete(_)
                | Mutation::ForgetBodies { .. }
                | Mutation::DeleteRange(..)
                | Mutation::Drop(_) => {}
            }
        }
        replies
    }

    fn create(&mut self, interface: u64) {
        let id = id(interface);
        let name = interface.to_string();
        let create = create(id, &name, InterfaceConfig::default());
        self.apply(vec![create, grant(id)]);
    }

    /// Ingests messages and delivers them.
    fn pass(&mut self, interface: u64, from: u64, through: u64) {
        let mut commands: Vec<Command> = (from..=through).map(|n| ingest(interface, n)).collect();
        commands.push(ack(id(interface), through));
        let replies = self.apply(commands);
        let last = replies.last().unwrap();
        assert!(
            matches!(last, Reply::Answered { checkpoint } if checkpoint.0 == through),
            "{last:?}"
        );
    }

    /// Forgets what has expired, as a leader does. Returns the number of commands that this took.
    fn sweep(&mut self) -> usize {
        let mut commands = 0;
        loop {
            let now = ClusterTime(self.time);
            let due: Vec<ForgetFinished> = self
                .state
                .interfaces()
                .filter_map(|interface| {
                    let through = self.state.forgettable(interface, now)?;
                    let interface = interface.id;
                    Some(ForgetFinished { interface, through })
                })
                .collect();
            if due.is_empty() {
                return commands;
            }
            commands += due.len();
            for due in due {
                self.apply(vec![Command::ForgetFinished(due)]);
            }
        }
    }

    fn remembered(&self) -> u64 {
        let of = |i: &ordo_core::Interface| i.finished_through().0 + 1 - i.known_from().0;
        self.state.interfaces().map(of).sum()
    }

    fn is_known(&self, interface: u64, n: u64) -> bool {
        let there = self.state.interface(id(interface)).unwrap();
        there.sequence_of(message(interface, n)) == Some(Sequence(n))
    }
}

/// Resident memory of the process.
fn resident_bytes() -> u64 {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = text.split(' ').nth(1).unwrap().parse().unwrap();
    pages * 4_096
}

fn say(text: &str) {
    eprintln!("{text}");
}

fn run(interfaces: u64) {
    let mut run = Run {
        state: State::default(),
        index: 0,
        time: HOUR_MS,
        records: 0,
        longest_us: 0,
    };
    let empty = resident_bytes();
    (0..interfaces).for_each(|interface| run.create(interface));
    let begun = Instant::now();
    for from in (1..=MESSAGES).step_by(AT_ONCE as usize) {
        (0..interfaces).for_each(|interface| run.pass(interface, from, from + AT_ONCE - 1));
    }
    let seconds = begun.elapsed().as_secs_f64();
    let kept = interfaces * 1_000;
    assert_eq!(
        (run.remembered(), run.records),
        (kept, interfaces * MESSAGES)
    );
    assert!(run.is_known(0, 2_001) && run.is_known(0, 3_000) && !run.is_known(0, 2_000));
    let held = resident_bytes() - empty;
    say(&format!(
        "{interfaces} interfaces, {MESSAGES} messages each: {} MB, {:.1} bytes a remembered message with all else; {:.0} \
         messages a second",
        held / 1_000_000,
        held as f64 / kept as f64,
        (interfaces * MESSAGES) as f64 / seconds,
    ));
    assert!(
        held <= kept * MESSAGE_BYTES + interfaces * INTERFACE_BYTES + 16_000_000,
        "{held} bytes"
    );
    // Time alone makes idle interfaces forget, even if they remember fewer messages than they may.
    run.time += 25 * HOUR_MS;
    run.longest_us = 0;
    let mut commands = 0;
    let change = allocation_counter::measure(|| commands = run.sweep()).bytes_current;
    assert!(
        -change >= (kept * FREED_BYTES).cast_signed(),
        "forgetting {kept} messages changed the allocated memory by {change} bytes"
    );
    assert_eq!((run.remembered(), run.records), (0, interfaces * MESSAGES));
    run.time += (6 * 24 + 1) * HOUR_MS;
    let more = run.sweep();
    assert_eq!((run.remembered(), run.records), (0, 0));
    assert_eq!(run.sweep(), 0, "nothing is due twice");
    say(&format!(
        "forgotten by {commands} commands after 24 h and {more} after 7 days, the longest took {} us",
        run.longest_us
    ));
    invariants::check(&run.state).unwrap();
    let again = run.apply(vec![ingest(0, MESSAGES)]);
    assert!(
        matches!(
            &again[..],
            [Reply::Ingested {
                sequence: Sequence(3_001),
                duplicate: false
            }]
        ),
        "{again:?}"
    );
}

#[test]
fn what_is_remembered_is_little_and_goes_with_its_time() {
    run(300);
}

#[test]
#[ignore = "takes a gigabyte and some minutes"]
fn twenty_five_thousand_interfaces_remember_what_they_promise() {
    run(25_000);
}
