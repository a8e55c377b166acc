//! Field numbers for the code that reads or writes protobuf without the generated types.
//!
//! `build.rs` generates the constants from the descriptors: one module per message, with one constant per field and
//! `HIGHEST_TAG`. For example, `v1::work_assignment::LEASE_MS` is the number of `WorkAssignment.lease_ms`.

#![allow(missing_docs, reason = "generated")]

/// Field numbers of the messages in `ordo.v1`.
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/tags_v1.rs"));
}

/// Field numbers of the messages in `ordo.internal.v1`.
pub mod internal {
    include!(concat!(env!("OUT_DIR"), "/tags_internal.rs"));
}
