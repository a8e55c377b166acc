//! A reference to a message's stored payload and headers (its *body*), with their sizes.
//!
//! Apply never reads a body. The sizes let apply enforce limits, and the reference lets a dead letter or a redrive
//! share the body without copying it.

use super::{DeadLetter, Slot};
use crate::ids::BodyId;
use serde::{Deserialize, Serialize};

/// A reference to a stored payload and its headers, with the sizes that limits and queues need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BodyRef {
    /// Identifies the payload and headers in the store.
    pub body: BodyId,
    /// Length of the payload in bytes.
    pub payload_bytes: u32,
    /// A bit set of the stored header rows: bit 0 for the ingested headers, and bit n for the headers that the n-th
    /// stage set.
    pub header_rows: u64,
    /// The total size of the names and values in all header rows, in bytes.
    pub header_bytes: u16,
    /// The total number of headers in all header rows.
    pub header_count: u8,
}

/// Implements `contents` and `set_contents` for types that have the five fields of [`BodyRef`]. The types cannot embed
/// the struct, because their stored rows have other fields in between.
macro_rules! has_contents {
    ($($holder:ident),*) => {
        $(
            impl $holder {
                /// Returns the reference to the message's stored payload and headers, with their sizes.
                #[must_use]
                pub const fn contents(&self) -> BodyRef {
                    BodyRef {
                        body: self.body,
                        payload_bytes: self.payload_bytes,
                        header_rows: self.header_rows,
                        header_bytes: self.header_bytes,
                        header_count: self.header_count,
                    }
                }

                pub(crate) const fn set_contents(&mut self, contents: BodyRef) {
                    self.body = contents.body;
                    self.payload_bytes = contents.payload_bytes;
                    self.header_rows = contents.header_rows;
                    self.header_bytes = contents.header_bytes;
                    self.header_count = contents.header_count;
                }
            }
        )*
    };
}

has_contents!(Slot, DeadLetter);
