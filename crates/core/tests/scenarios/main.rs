//! Scripted scenarios, by subject. `ordo_test_support::state_machine::scenario` describes their language.

mod breaker;
mod browsing;
mod chains;
mod corrections;
mod delivery;
mod destination_keys;
mod evidence;
mod excused_losses;
mod failure_defaults;
mod final_rejections;
mod holds;
mod ingest_and_stages;
mod keys;
mod late_rejections;
mod level_3;
mod level_4;
mod live_stages;
mod look_ahead;
mod migration;
mod outages;
mod questions;
mod removed_destinations;
mod repair;
mod restore;
mod verdicts;
