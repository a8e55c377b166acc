//! HL7 over MLLP, in and out of Ordo.
//!
//! A message is carried exactly as it was received. [`mllp`] finds its frame, and [`ordo_hl7`] reads its header and
//! builds its acknowledgement.
//!
//! [`gateway`] connects both to a cluster, as described by a [`config`]: a [`Gateway`](gateway::Gateway) consists of
//! MLLP listeners that feed interfaces and senders that deliver to receivers. It also calls HTTP endpoints, as
//! receivers and as stages. To the cluster it is a client like any other.
//!
//! No error, log line or `Debug` output of this crate holds message content: it is patients' data. Where a place must
//! be named, it is named by segment and field number or by byte offset.

mod backoff;
mod cluster_health;
pub mod config;
mod connection;
mod denials;
pub mod gateway;
mod http;
mod inbound;
mod metrics;
pub mod mllp;
mod outbound;
#[cfg(test)]
mod public_data;
pub mod refusals;
mod refused_frames;
mod report;
pub mod seams;
pub mod stage_check;
mod tcp;
mod template;
mod tls;
mod webhook;
