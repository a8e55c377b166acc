//! The backup repository: backups and archived log, in a directory or an S3 bucket.
//!
//! A [`Repository`] has one [`ClusterDirectory`] for each cluster. A [`RepositoryWriter`] uploads snapshots and log
//! segments to that directory, and a [`RepositoryReader`] downloads and verifies them. Files and log entries are opaque
//! to this crate. The layout is described in `docs/internals/backup-format.md`.

mod check;
mod cipher;
mod directory;
mod document;
mod error;
mod history;
mod inventory;
mod keys;
mod limits;
mod location;
mod log_reader;
mod manifest;
mod mark;
mod obsolete;
mod progress;
mod prune;
mod reader;
mod repository;
mod s3;
mod segment;
mod store;
mod writer;

pub use check::{
    ExpectedContents, OldestRestorePoint, RepositoryCheckResult, RestorabilityChecker,
};
pub use directory::{BackupListing, ClusterDirectory, Gap, UnreadableManifest};
pub use error::{Error, Result, SourceError};
pub use history::Fork;
pub use inventory::{Inventory, RestorePlan, Span, Until};
pub use keys::{GeneratedKey, Identities, Recipients, generate_key};
pub use limits::{CLOCK_SKEW_MS_MAX, SEGMENT_BYTES_MAX};
pub use location::Location;
pub use log_reader::LogReader;
pub use manifest::{ArchiveInfo, Manifest, SnapshotFile, SnapshotInfo, StoredFile, time_text};
pub use mark::SupersededMark;
pub use object_store;
pub use progress::TransferProgress;
pub use prune::{PruneSummary, Retention};
pub use reader::RepositoryReader;
pub use repository::{IncarnationClaim, Repository};
pub use s3::S3Settings;
pub use segment::{ArchiveEntry, ArchiveSegment, ENTRY_OVERHEAD_BYTES, LastEntry};
pub use writer::{BackupOptions, BackupResult, RepositoryWriter, SnapshotSource};
