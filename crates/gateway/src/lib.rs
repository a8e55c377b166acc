//! HL7 over MLLP, in and out of Ordo.
//!
//! A message is carried exactly as it was received. [`mllp`] handles the framing, and [`ordo_hl7`] reads the header and
//! builds the acknowledgement.
//!
//! [`gateway`] connects both to a cluster, as described by a [`config`]: a [`Gateway`](gateway::Gateway) consists of MLLP listeners that feed interfaces and senders that deliver to receivers. The gateway also calls HTTP endpoints, as receivers and as stages. To the cluster it is a client like any other.
//!
//! No error, log line or `Debug` output of this crate contains message content, because that is patient data. A
//! position in a message is given by segment and field number, or by byte offset.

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

pub use inbound::{control_id_of, patient_of, without_time};
pub use tcp::has_queued_output;
