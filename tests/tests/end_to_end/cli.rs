//! The `ordo` command, as operators and scripts use it.

mod apply;
mod behind;
mod bench;
mod browse;
mod decisions;
mod demos;
mod edits;
mod exec;
mod help;
mod input;
mod live_stages;
mod migration;
mod outages;
mod repairs;
mod repeats;
mod retention;
mod safe;
mod scripting;
mod search;
mod status;
mod update;
mod waits;
