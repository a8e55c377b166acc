//! Reads input files and standard input, with a size limit.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;

/// Maximum size in bytes of a payload that the client sends in one message.
pub const PAYLOAD_BYTES_MAX: usize = 32 << 20;

/// Reads a payload unmodified from the file at `path`, or from standard input if `path` is `-`.
pub fn payload(path: &Path) -> Result<Bytes> {
    if path == Path::new("-") {
        return bounded(io::stdin(), PAYLOAD_BYTES_MAX).context("standard input");
    }
    file(path, PAYLOAD_BYTES_MAX)
}

/// Reads a whole file unmodified. Fails if it is larger than `bytes_max`.
pub fn file(path: &Path, bytes_max: usize) -> Result<Bytes> {
    let read = || bounded(File::open(path)?, bytes_max);
    read().with_context(|| path.display().to_string())
}

fn bounded(input: impl Read, bytes_max: usize) -> Result<Bytes> {
    let mut bytes = Vec::new();
    input.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() <= bytes_max,
        "larger than the limit of {bytes_max} bytes"
    );
    Ok(bytes.into())
}
