//! Client library for Ordo, the clustered sequencer.
//!
//! Everything starts with a [`Cluster`], created from the addresses of any of the nodes. It finds the leader and
//! follows leader changes automatically. A secured cluster also needs [`Credentials`].
//!
//! | to | use |
//! | --- | --- |
//! | send messages to interfaces | [`Producer`] |
//! | build a multipart order over several calls | [`Orders`] |
//! | process messages in stages | [`Worker`] |
//! | receive an interface's messages in sequence order | [`Consumer`] |
//! | wait for a stage's outcome for a message | [`Cluster::await_stage`] |
//! | follow the outcomes of messages | [`Watch`] |
//! | create interfaces, inspect messages and dead letters, operate the cluster | [`Admin`] |
//!
//! `examples/` holds a complete program of each kind.

mod admin;
mod budget;
mod cluster;
mod connector;
mod consumer;
mod credentials;
mod dialer;
mod error;
mod fence;
mod leader_finder;
mod operator;
mod orders;
mod outcomes;
mod producer;
mod session;
mod unary;
mod watch;
mod worker;

pub use admin::{Admin, AuditCheck, BackupReader, CreatedToken, MessageSelector};
pub use bytes::Bytes;
pub use cluster::{Cluster, ClusterBuilder};
pub use connector::{Connect, TcpConnector, endpoint};
pub use consumer::{
    Answer, AnswerBasis, Checkpoint, Consumer, ConsumerBuilder, Content, Delivery, GrantState,
    Held, Offer, Position, PositionStore, PrefixEvent, PrefixSubscription, RelayEvent, Standing,
    SubscribeTo, Subscription,
};
pub use credentials::Credentials;
pub use error::{
    AnswerError, CallError, ConfigError, ConnectError, ConsumeError, FieldViolation,
    NoDestinations, Refusal, SendError, WorkError,
};
pub use orders::Orders;
pub use ordo_wire::lease::BootClock;
pub use ordo_wire::mask::FieldMask;
pub use ordo_wire::token::{Secret, SecretError};
pub use ordo_wire::v1 as proto;
pub use ordo_wire::v1::{Header, Reason, ReceiverReply, SkipReason};
pub use producer::{Accepted, Message, OnRefusal, Original, Producer, ProducerBuilder, Receipt};
pub use uuid::Uuid;
pub use watch::Watch;
pub use worker::{Assignment, Drainer, Extender, Outcome, Worker, WorkerBuilder, WorkerStats};

use ordo_wire::limits::REASON_BYTES_MAX;
use std::time::Duration;

/// Maximum pause that a worker or consumer may request. Longer pauses are clamped.
const PAUSE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Converts a pause to milliseconds for the protocol, clamped to one day.
pub(crate) fn pause_ms(pause: Duration) -> u64 {
    u64::try_from(pause.min(PAUSE_MAX).as_millis()).unwrap_or(u64::MAX)
}

/// Truncates `reason` to the protocol's limit, at a character boundary, because a node would refuse a longer one.
pub(crate) fn bounded_reason(reason: impl Into<String>) -> String {
    let mut reason = reason.into();
    if reason.len() > REASON_BYTES_MAX {
        let mut end = REASON_BYTES_MAX;
        while !reason.is_char_boundary(end) {
            end -= 1;
        }
        reason.truncate(end);
    }
    reason
}

/// Parses a UUID from the protocol's 16 bytes. Returns the nil UUID for any other length, which the protocol rules out.
pub(crate) fn uuid_of(bytes: &[u8]) -> Uuid {
    Uuid::from_slice(bytes).unwrap_or_default()
}

/// Converts `id` to the protocol's 16 bytes. Every message id gets cloned, and unlike a copied slice,
/// `Bytes::from_owner` needs no second allocation for the first clone.
pub(crate) fn bytes_of(id: Uuid) -> Bytes {
    Bytes::from_owner(id.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reason_is_cut_at_a_character() {
        let reason = bounded_reason("é".repeat(600) + "x");
        assert_eq!(reason.len(), 1024);
        assert!(reason.chars().all(|c| c == 'é'));
        let odd = bounded_reason(String::from("a") + &"é".repeat(600));
        assert_eq!(odd.len(), 1023);
        assert_eq!(bounded_reason("short"), "short");
    }
}
