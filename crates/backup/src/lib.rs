//! The backup repository: backups and archived log, in a directory or an S3 bucket.
//!
//! A [`Repository`] has one [`ClusterDirectory`] for each cluster. A [`RepositoryWriter`] uploads snapshots and log
//! segments to that directory, and a [`RepositoryReader`] downloads and verifies them. Files and log entries are opaque
//! to this crate. The layout is described in `docs/internals/backup-format.md`.

mod check;
mod cipher;
mod directory;
mod document;
mod encryption;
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

pub use check::{Checked, Checker, Expected, Oldest};
pub use directory::{Backups, ClusterDirectory, Gap, Unreadable};
pub use error::{Error, Result, SourceError};
pub use history::Fork;
pub use inventory::{Inventory, RestorePlan, Span, Until};
pub use keys::{GeneratedKey, Identities, Recipients, generate_key};
pub use limits::{CLOCK_SKEW_MS_MAX, SEGMENT_BYTES_MAX};
pub use location::Location;
pub use log_reader::LogReader;
pub use manifest::{ArchiveInfo, Manifest, SnapshotFile, SnapshotInfo, StoredFile, time_text};
pub use mark::Mark;
pub use object_store;
pub use progress::Progress;
pub use prune::{Pruned, Retention};
pub use reader::Reader;
pub use repository::{Claim, Repository};
pub use s3::S3Settings;
pub use segment::{ENTRY_OVERHEAD_BYTES, Entry, LastEntry, Segment};
pub use writer::{BackupOptions, Created, SnapshotSource, Writer};
