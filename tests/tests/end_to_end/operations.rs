//! Running a cluster: packages, membership, upgrades, disk space, large states and the HTTP API.

mod earlier_version;
mod http_api;
mod large_state;
mod levels;
mod membership;
mod operate;
mod packaging;
mod reclaim;
mod scaling;
mod upgrade;
