//! Reads a snapshot in chunks for a peer, skipping the data that the peer already has.
//!
//! The manifest goes first, so that the receiver can report which files it has. The sender verifies checksums too: a
//! mismatch here means that this node's own disk is damaged, which the receiver could not distinguish from a bad
//! transfer.

use super::manifest::{MANIFEST, SnapshotManifest};
use super::receive::ExistingFilePrefix;
use crate::error::StoreError;
use crate::types::{SnapshotDirectory, SnapshotMeta};
use bytes::Bytes;
use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// The buffer size for checksumming the prefix of a file that the receiver already has.
const READ_BYTES: usize = 1 << 20;

/// Reads a snapshot's files in chunks, the manifest first.
///
/// All files are opened at the start, so a snapshot that is deleted meanwhile can still be read to its end.
#[derive(Debug)]
pub struct SnapshotReader {
    directory: PathBuf,
    meta: SnapshotMeta,
    files: u64,
    bytes: u64,
    rest: VecDeque<OutgoingFile>,
}

/// An open snapshot file that has yet to be sent completely.
#[derive(Debug)]
struct OutgoingFile {
    name: String,
    path: PathBuf,
    file: File,
    bytes: u64,
    offset: u64,
    /// The CRC-32C of the bytes read so far, which must equal `expected_crc32c` at the end of the file. The manifest
    /// has no expected value, because it contains its own checksum.
    crc32c: u32,
    expected_crc32c: Option<u32>,
    /// The length of the file's prefix that the receiver already has.
    existing_bytes: u64,
}

/// A chunk of one of a snapshot's files, as sent to a peer.
#[derive(Clone, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// The file's name in the snapshot's directory.
    pub file: String,
    /// Offset in the file.
    pub offset: u64,
    /// The chunk's contents. Empty only for the single chunk of an empty file.
    pub data: Bytes,
    /// The CRC-32C of `data`.
    pub crc32c: u32,
}

impl fmt::Debug for SnapshotChunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "SnapshotChunk({} at {}, {} bytes)",
            self.file,
            self.offset,
            self.data.len()
        )
    }
}

impl SnapshotReader {
    /// Opens all files of a snapshot for sending.
    ///
    /// # Errors
    /// If the snapshot no longer exists, or a file's length does not match the manifest.
    pub fn open(snapshot: &SnapshotDirectory) -> Result<Self, StoreError> {
        let directory = &snapshot.path;
        let manifest = SnapshotManifest::read(directory)?;
        let mut rest = VecDeque::with_capacity(manifest.files.len() + 1);
        rest.push_back(OutgoingFile::open(directory, MANIFEST, None)?);
        for file in &manifest.files {
            let outgoing = OutgoingFile::open(directory, &file.name, Some(file.crc32c))?;
            if outgoing.bytes != file.bytes {
                let what = format!(
                    "{} has {} bytes instead of {}",
                    file.name, outgoing.bytes, file.bytes
                );
                return Err(StoreError::snapshot(directory, what));
            }
            rest.push_back(outgoing);
        }
        let bytes = rest.iter().map(|file| file.bytes).sum();
        Ok(Self {
            directory: directory.clone(),
            meta: manifest.meta,
            files: rest.len() as u64,
            bytes,
            rest,
        })
    }

    /// Returns the last log id and the membership that the snapshot covers.
    #[must_use]
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// Returns the number of files in the snapshot, including the manifest.
    #[must_use]
    pub fn files(&self) -> u64 {
        self.files
    }

    /// Returns the total length of the snapshot's files in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Skips the files and file prefixes that the receiver already has. Call this directly after reading the manifest's
    /// last chunk.
    ///
    /// # Errors
    /// If the receiver reports an unknown file, or more bytes than a file has.
    pub fn skip_existing(&mut self, held: &[ExistingFilePrefix]) -> Result<(), StoreError> {
        for ExistingFilePrefix { file, bytes } in held {
            let place = self.rest.iter().position(|rest| rest.name == *file);
            let place = place.filter(|place| *bytes <= self.rest[*place].bytes);
            let place = place.ok_or_else(|| {
                StoreError::Transfer(format!("the receiver has {bytes} bytes of {file:?}"))
            })?;
            if *bytes == self.rest[place].bytes {
                drop(self.rest.remove(place));
            } else {
                self.rest[place].existing_bytes = *bytes;
            }
        }
        Ok(())
    }

    /// Returns true once the manifest has been read completely.
    #[must_use]
    pub fn is_past_manifest(&self) -> bool {
        self.rest.front().is_none_or(|file| file.name != MANIFEST)
    }

    /// Returns the next chunk of at most `bytes_max` bytes, or `None` after the last chunk. A limit of 0 is treated as
    /// 1.
    ///
    /// # Errors
    /// If a read fails, or a file's checksum does not match the manifest. The receiver would detect the mismatch too,
    /// but could not tell that this node's disk is at fault.
    pub fn next_chunk(&mut self, bytes_max: usize) -> Result<Option<SnapshotChunk>, StoreError> {
        let Some(current) = self.rest.front_mut() else {
            return Ok(None);
        };
        current.checksum_existing()?;
        let left = current.bytes - current.offset;
        let length = usize::try_from(left).map_or(bytes_max, |left| left.min(bytes_max.max(1)));
        let mut data = vec![0; length];
        current
            .file
            .read_exact(&mut data)
            .map_err(StoreError::io("read", &current.path))?;
        current.crc32c = crc32c::crc32c_append(current.crc32c, &data);
        let chunk = SnapshotChunk {
            file: current.name.clone(),
            offset: current.offset,
            crc32c: crc32c::crc32c(&data),
            data: data.into(),
        };
        current.offset += length as u64;
        if current.offset == current.bytes {
            current.check(&self.directory)?;
            self.rest.pop_front();
        }
        Ok(Some(chunk))
    }
}

impl OutgoingFile {
    /// Reads the prefix that the receiver already has without sending it, so that the whole file's checksum can still
    /// be verified.
    fn checksum_existing(&mut self) -> Result<(), StoreError> {
        if self.offset >= self.existing_bytes {
            return Ok(());
        }
        let mut buffer = vec![0; READ_BYTES];
        while self.offset < self.existing_bytes {
            let left = usize::try_from(self.existing_bytes - self.offset).unwrap_or(usize::MAX);
            let part = &mut buffer[..left.min(READ_BYTES)];
            self.file
                .read_exact(part)
                .map_err(StoreError::io("read", &self.path))?;
            self.crc32c = crc32c::crc32c_append(self.crc32c, part);
            self.offset += part.len() as u64;
        }
        Ok(())
    }

    fn check(&self, directory: &Path) -> Result<(), StoreError> {
        match self.expected_crc32c {
            Some(expected) if expected != self.crc32c => Err(StoreError::snapshot(
                directory,
                format!("the checksum of {} is wrong", self.name),
            )),
            _ => Ok(()),
        }
    }

    fn open(
        directory: &Path,
        name: &str,
        expected_crc32c: Option<u32>,
    ) -> Result<Self, StoreError> {
        let path = directory.join(name);
        let file = File::open(&path).map_err(StoreError::io("open", &path))?;
        let bytes = file
            .metadata()
            .map_err(StoreError::io("open", &path))?
            .len();
        Ok(Self {
            name: name.to_owned(),
            path,
            file,
            bytes,
            offset: 0,
            crc32c: 0,
            expected_crc32c,
            existing_bytes: 0,
        })
    }
}
