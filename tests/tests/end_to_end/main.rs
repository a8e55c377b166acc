//! End-to-end tests: real processes, real RocksDB. They are all in one program, since linking it takes longer than most
//! of the tests.
#![allow(clippy::unwrap_used, reason = "tests")]

mod bad_input;
mod bench;
mod cli;
mod cli_decisions;
mod cli_exec;
mod cli_input;
mod cli_search;
mod cli_status;
mod cli_update;
mod corruption;
mod damage;
mod decisions;
mod disaster;
mod disk;
mod divergence;
mod earlier_version;
mod frozen_worker;
mod gateways;
mod held;
mod hl7;
mod hl7_cases;
mod hl7_corrected;
mod hl7_crossed;
mod hl7_numbers;
mod hl7_peers;
mod http_api;
mod key_order;
mod kill;
mod large_state;
mod manual;
mod membership;
mod network;
mod older_copy;
mod order;
mod packaging;
mod pause;
mod power_loss;
mod reclaim;
mod room;
mod secure;
mod shell;
mod shipping;
mod takeover;
mod upgrade;
