//! Ordo's protocol: the generated code and its conversions to and from the state machine's types.

pub mod access;
pub mod audit;
pub mod awaited;
pub mod codec;
pub mod config_errors;
pub mod convert;
pub mod encoded;
pub mod entry;
mod fields;
pub mod gateway_report;
mod health;
pub mod incarnation;
pub mod instance;
pub mod lease;
pub mod limits;
pub mod mask;
pub mod migration;
pub mod order;
mod preset;
pub mod reason_id;
pub mod request;
pub mod shape;
pub mod status;
mod tags;
pub mod text;
pub mod token;
pub mod tolerance;
pub mod unary;
pub mod units;

/// Builds a large value where it stays. `push` builds it on the stack and copies it, because the list may have to grow.
#[inline]
pub fn push_with<T>(list: &mut Vec<T>, build: impl FnOnce() -> T) {
    list.extend(std::iter::once_with(build));
}

/// The public protocol, `ordo.v1`.
#[allow(missing_docs, clippy::all, reason = "generated; documented in proto/")]
pub mod v1 {
    tonic::include_proto!("ordo.v1");
}

/// Servers whose responses the node [encodes](crate::encoded) itself.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod servers {
    tonic::include_proto!("ordo.v1.WorkService");
    tonic::include_proto!("ordo.v1.DeliveryService");
}

/// A client that [encodes](crate::encoded) its requests itself.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod clients {
    tonic::include_proto!("clients/ordo.v1.WorkService");
}

/// The protocol of Raft log entries and between nodes, `ordo.internal.v1`.
#[allow(missing_docs, clippy::all, reason = "generated; documented in proto/")]
pub mod internal {
    #[allow(missing_docs, clippy::all, reason = "generated; documented in proto/")]
    pub mod v1 {
        tonic::include_proto!("ordo.internal.v1");
    }
}

/// The descriptors of every proto, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/ordo.bin"));
