//! Ordo's protocol: the generated code and its conversions to and from the state machine's types.

pub mod access;
pub mod audit;
pub mod awaited;
pub mod codec;
pub mod config_errors;
pub mod convert;
pub mod encoded;
pub mod fields;
pub mod file;
pub mod gateway_report;
mod health;
pub mod incarnation;
pub mod instance;
pub mod lease;
pub mod limits;
pub mod mask;
pub mod migration;
pub mod order;
pub mod phrases;
pub mod preset;
pub mod reason_id;
pub mod repair;
pub mod request;
pub mod shape;
pub mod status;
pub mod tags;
pub mod text;
pub mod token;
pub mod tolerance;
pub mod unary;
pub mod units;

/// Pushes a large value by building it in place. `Vec::push` would build the value on the stack and then copy it,
/// because the vector may have to grow first.
#[inline]
pub fn push_with<T>(list: &mut Vec<T>, build: impl FnOnce() -> T) {
    list.extend(std::iter::once_with(build));
}

/// The public protocol, `ordo.v1`.
#[allow(missing_docs, clippy::all, reason = "generated; documented in proto/")]
pub mod v1 {
    tonic::include_proto!("ordo.v1");
}

/// The gRPC servers whose responses the node [encodes](crate::encoded) by hand.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod servers {
    tonic::include_proto!("ordo.v1.WorkService");
    tonic::include_proto!("ordo.v1.DeliveryService");
}

/// The gRPC client whose requests a worker [encodes](crate::encoded) by hand.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod clients {
    tonic::include_proto!("clients/ordo.v1.WorkService");
}

/// The internal protocol, `ordo.internal.v1`: Raft log entries and calls between nodes.
#[allow(missing_docs, clippy::all, reason = "generated; documented in proto/")]
pub mod internal {
    #[allow(missing_docs, clippy::all, reason = "generated; documented in proto/")]
    pub mod v1 {
        tonic::include_proto!("ordo.internal.v1");
    }
}

/// The descriptors of every proto, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/ordo.bin"));
