//! Time that apply takes for a message's life, without the store.
//!
//!     cargo test --release -p ordo-core --test apply_costs -- --ignored --nocapture
//!
//! prints it for each kind of command. On a busy machine compare instructions, which `valgrind --tool=callgrind` counts.
//! `benches/apply.rs` compares whole lives with those of an earlier version.
#![allow(clippy::unwrap_used, reason = "a test may stop at the first surprise")]
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::disallowed_macros,
    reason = "what is measured is said, and by the clock"
)]

use ordo_core::{Command, Entry, Production, Reply, State, invariants};
use ordo_test_support::traffic::TrafficGenerator;
use std::time::{Duration, Instant};

const STAGES: u8 = 2;

/// Applies an entry, and returns the time that it took.
fn apply(state: &mut State, entry: Entry) -> Duration {
    let mut effects = Vec::new();
    let begun = Instant::now();
    let replies = state.apply(&Production, entry.position.n, entry, &mut effects);
    let took = begun.elapsed();
    let refused = replies
        .iter()
        .find(|reply| matches!(reply, Reply::Refused(_)));
    assert_eq!(refused, None);
    drop(state.take_mutations());
    took
}

/// Takes messages through their life, and returns the total time of each kind of command.
fn lives(messages: u64) -> [(&'static str, Duration); 3] {
    let mut state = State::default();
    let (mut traffic, first) = TrafficGenerator::over(1, STAGES);
    apply(&mut state, first);
    let mut times = ["ingest", "complete", "ack"].map(|kind| (kind, Duration::ZERO));
    while traffic.messages < messages {
        for entry in traffic.lives() {
            let kind = match entry.commands[0] {
                Command::Ingest(_) => 0,
                Command::Report(_) => 1,
                _ => 2,
            };
            times[kind].1 += apply(&mut state, entry);
        }
    }
    invariants::check(&state).unwrap();
    let finished = state.interfaces().map(|there| there.finished_through().0);
    assert_eq!(finished.sum::<u64>(), messages);
    times
}

#[test]
fn every_message_of_the_measurement_is_delivered() {
    lives(1_000);
}

#[test]
#[ignore = "it measures"]
fn what_a_command_costs() {
    const MESSAGES: u64 = 100_000;
    let runs: Vec<_> = (0..11).map(|_| lives(MESSAGES)).collect();
    for kind in 0..3 {
        let mut times: Vec<_> = runs.iter().map(|run| run[kind].1).collect();
        times.sort_unstable();
        let commands = match kind {
            1 => MESSAGES * u64::from(STAGES),
            _ => MESSAGES,
        };
        let median = times[times.len() / 2].as_nanos() as u64 / commands;
        println!("{:8} {median} ns", runs[0][kind].0);
    }
}
