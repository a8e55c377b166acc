//! Size, count and time limits of a repository and of its transfers.

/// The repository format version that this code writes, and the highest that it reads.
pub(crate) const FORMAT: u32 = 1;

/// Maximum total size of a segment's entries, counting [`ENTRY_OVERHEAD_BYTES`](crate::ENTRY_OVERHEAD_BYTES) for each.
pub const SEGMENT_BYTES_MAX: usize = 128 << 20;
/// Maximum size of an object that is read into memory: a full segment plus encryption overhead.
pub(crate) const OBJECT_BYTES_MAX: usize = SEGMENT_BYTES_MAX + (1 << 20);
/// Maximum number of files in a backup.
pub(crate) const FILES_MAX: usize = 100_000;
/// Maximum length of a snapshot file's name. The object name derived from it must fit into 255 bytes.
pub(crate) const FILE_NAME_BYTES_MAX: usize = 128;
/// Maximum number of objects in one directory: enough for a segment every 10 seconds for three years.
pub(crate) const LISTED_MAX: usize = 10_000_000;
/// Maximum number of encryption recipients. Each adds 1.6 kB to every object.
pub(crate) const RECIPIENTS_MAX: usize = 16;
/// Maximum size of the header of an age-encrypted object.
pub(crate) const AGE_HEADER_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a file of keys, credentials or CA certificates.
pub(crate) const SETTINGS_FILE_BYTES_MAX: u64 = 1 << 20;

/// Size of the chunks in which files are read, checksummed and encrypted.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;
/// Length of every part of a multipart upload but the last. S3 requires at least 5 MiB.
pub(crate) const PART_BYTES: usize = 8 << 20;
/// Maximum number of files that are downloaded concurrently.
pub(crate) const DOWNLOADS_MAX: usize = 4;
/// Maximum number of segments or manifests that are read concurrently.
pub(crate) const READS_MAX: usize = 16;
/// Prefetching of segments pauses once this many bytes are in flight or buffered.
pub(crate) const PREFETCH_BYTES: u64 = 64 << 20;

/// Number of objects in one page of an S3 listing. A repository check also compares objects in batches of this size.
pub(crate) const PAGE_OBJECTS: usize = 1_000;
/// Maximum number of segment headers that one repository check reads.
pub(crate) const CHECKED_HEADERS_MAX: usize = 64;
/// Maximum number of restore claims (a restore's reservation of an incarnation number) that are read from a repository,
/// newest first. Also limits the length of a chain of successor clusters.
pub(crate) const RESTORES_READ_MAX: usize = 1_000;

/// Maximum clock skew that is tolerated. A wall time further ahead than this is attributed to a wrong clock.
pub const CLOCK_SKEW_MS_MAX: u64 = 60_000;
/// Age at which an unfinished backup or a temporary file counts as abandoned.
pub(crate) const ABANDONED_AFTER_MS: u64 = 24 * 3_600_000;
/// Maximum number of ids that a new backup tries. An id is the start time in seconds, and each attempt adds one second.
pub(crate) const ID_ATTEMPTS_MAX: u64 = 100;

const _: () = assert!(RECIPIENTS_MAX * 2_048 <= AGE_HEADER_BYTES_MAX);
const _: () = assert!(FILES_MAX * (FILE_NAME_BYTES_MAX + 256) <= OBJECT_BYTES_MAX);
