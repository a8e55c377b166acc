//! Counts the instructions that a leader's machine thread executes for the messages of `torture lockstep`.
//! `tests/run instructions` runs this benchmark for the previous release and for the checkout.
//!
//! Callgrind follows `torture` into the node that it starts, so `ORDO_TEST_PROGRAM` can be any release.
//!
//! 10,000 messages of 256 bytes pass three stages on 1,000 interfaces, 100 in each log entry, with default and with
//! safe settings. Both releases are built with the same compiler. The counts do not depend on the machine's load, and
//! so say nothing about cache misses, flushes or compactions. `callgrind_annotate` shows the functions in the profiles
//! under `target/gungraun`.
#![allow(missing_docs, reason = "the harness generates public modules")]

use gungraun::prelude::*;
use gungraun::{Callgrind, EntryPoint};

#[binary_benchmark]
#[bench::default("default")]
#[bench::safe("safe")]
fn lockstep(settings: &str) -> Command {
    Command::new("torture").args(["lockstep", settings]).build()
}

binary_benchmark_group!(name = machine_thread, benchmarks = lockstep);

fn config() -> BinaryBenchmarkConfig {
    let mut callgrind = Callgrind::with_args([
        // `torture lockstep` turns the node's instrumentation on and off, through `vgdb`.
        "--instr-atstart=no",
        "--vgdb=yes",
        "--trace-children-skip=*/vgdb,*/kill",
        "--trace-children-skip-by-arg=init",
        "--cache-sim=no",
        // The machine thread does all of its work in this function.
        "--toggle-collect=*MachineLoop<O>::drain_queue",
    ]);
    callgrind.entry_point(EntryPoint::None);
    let mut config = BinaryBenchmarkConfig::default();
    config.env_clear(false).tool(callgrind);
    config
}

main!(config = config(), binary_benchmark_groups = machine_thread);
