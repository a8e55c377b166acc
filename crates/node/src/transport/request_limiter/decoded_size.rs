//! Limits the decoded size of a request, as [`ordo_wire::shape`] estimates it.

use crate::limits::{
    DECODED_BYTES_MAX, DECODED_HEADER as HEADER, DECODED_ITEM as ITEM, DECODED_LEASE as LEASE,
};
use ordo_wire::shape::{self, DecodeLimits, ScanError};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;

pub(crate) use ordo_wire::shape::{
    ADD_ITEMS, CHANGE_INTERFACES, DELIVER, FLAT, INGEST, MessageShape, REDRIVE, RESOLVE_KEY,
    RESOLVE_MESSAGE, WORK, hide_excess_headers,
};

/// Maximum number of excess headers in one frame, that is, headers beyond the limit per message. Excess headers are
/// scanned but never decoded.
const EXCESS_MAX: u32 = DECODED_BYTES_MAX;

const LIMITS: DecodeLimits = DecodeLimits {
    item_weight: ITEM,
    lease_weight: LEASE,
    header_weight: HEADER,
    weight_max: DECODED_BYTES_MAX,
    excess_headers_max: EXCESS_MAX,
};

/// Fails if a gRPC message is malformed or its estimated decoded size is too large. Returns true if the message has
/// excess headers (beyond the limit per Ordo message), which the estimate leaves out and which therefore must not be
/// decoded: see [`hide_excess_headers`].
pub(crate) fn check(message: &[u8], shape: &MessageShape) -> Result<bool, Failure> {
    match shape::check(message, shape, &LIMITS) {
        Ok(excess) => Ok(excess),
        Err(ScanError::TooLarge) => {
            let text = format!(
                "the request has too many items: their total weight exceeds {DECODED_BYTES_MAX} (a batch, message, \
                 report, answer or subscription counts {ITEM}, a lease {LEASE}, a header or chained outcome \
                 {HEADER}), or more than {EXCESS_MAX} headers exceed the limit per message; split it into \
                 smaller requests"
            );
            Err(Failure::new(Reason::TooLarge, text))
        }
        Err(ScanError::Malformed) => Err(Failure::new(
            Reason::InvalidField,
            "the request is not a valid protobuf message of the expected type",
        )),
    }
}

#[cfg(test)]
mod tests;
