//! A buffer for a gRPC message that has arrived only in part.

use super::PREFIX_BYTES;
use bytes::Bytes;
use std::mem;

/// Size in bytes at which one block of an incomplete message's buffer stops growing, and a new block is started.
const BLOCK_BYTES: usize = 32 * 1024;

/// The bytes received so far of an incomplete gRPC message, stored in blocks. A single buffer would be copied as it
/// grows, megabytes at a time, while all other streams wait. Keeping the original chunks would pin one of the
/// connection's read buffers per chunk, even for a single byte.
#[derive(Default)]
pub(super) struct PartialMessage {
    blocks: Vec<Vec<u8>>,
    len: usize,
}

impl PartialMessage {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the message's gRPC prefix, or `None` if the prefix is still incomplete.
    pub(super) fn prefix(&self) -> Option<[u8; PREFIX_BYTES]> {
        self.blocks.first()?.first_chunk().copied()
    }

    pub(super) fn push(&mut self, data: &[u8]) {
        self.len += data.len();
        match self.blocks.last_mut() {
            Some(last) if last.len() < BLOCK_BYTES => last.extend_from_slice(data),
            _ => self.blocks.push(data.to_vec()),
        }
    }

    /// Returns all buffered bytes as one contiguous buffer, and leaves `self` empty.
    pub(super) fn take(&mut self) -> Bytes {
        let Self { blocks, len } = mem::take(self);
        let mut blocks = blocks.into_iter();
        let mut all = blocks.next().unwrap_or_default();
        all.reserve_exact(len - all.len());
        for block in blocks {
            all.extend(block);
        }
        all.into()
    }
}
