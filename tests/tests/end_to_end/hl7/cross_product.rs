//! The cross product behind `peer_cases.rs`: every framing fault in every place, pipelined or not, and every
//! odd way to acknowledge under every setting of a sender. All of the latter takes minutes, so it runs on demand:
//!
//!     cargo build --release --bin ordo
//!     cargo test --release -p ordo-tests --test end_to_end -- --ignored --nocapture hl7::cross_product

mod acknowledgements;
mod framing;

/// UTF-8's byte order mark, which some senders put before their text.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
