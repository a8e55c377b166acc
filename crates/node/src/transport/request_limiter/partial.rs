//! The beginning of a gRPC message whose end has not arrived.

use super::PREFIX_BYTES;
use bytes::Bytes;
use std::mem;

/// Size from which on a block does not grow, in bytes.
const BLOCK_BYTES: usize = 32 * 1024;

/// The bytes so far, in blocks. One buffer would be copied whenever it grows, megabytes at a time, while every other
/// stream waits; and the chunks as they came would each keep a buffer of their connection alive, even for one byte.
#[derive(Default)]
pub(super) struct Partial {
    blocks: Vec<Vec<u8>>,
    len: usize,
}

impl Partial {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The message's prefix, once that is complete.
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

    /// Takes all bytes, in one piece.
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
