//! The bounds of a repository and of its transfers.

/// The format that this version writes, and the highest that it reads.
pub(crate) const FORMAT: u32 = 1;

/// Greatest length of a segment's entries, with [`ENTRY_OVERHEAD_BYTES`](crate::ENTRY_OVERHEAD_BYTES) for each.
pub const SEGMENT_BYTES_MAX: usize = 128 << 20;
/// Greatest length of an object that is read into memory: a segment, plus the overhead of its encryption.
pub(crate) const OBJECT_BYTES_MAX: usize = SEGMENT_BYTES_MAX + (1 << 20);
/// Most files in a backup.
pub(crate) const FILES_MAX: usize = 100_000;
/// Greatest length of a file's name. Its object's name must fit into 255 bytes.
pub(crate) const FILE_NAME_BYTES_MAX: usize = 128;
/// Most objects in one directory: three years of a segment every 10 seconds.
pub(crate) const LISTED_MAX: usize = 10_000_000;
/// Most recipients, each of which adds 1.6 kB to every object.
pub(crate) const RECIPIENTS_MAX: usize = 16;
/// Greatest length of an age header.
pub(crate) const AGE_HEADER_BYTES_MAX: usize = 64 << 10;
/// Greatest length of a file with keys, credentials or CAs.
pub(crate) const SETTINGS_FILE_BYTES_MAX: u64 = 1 << 20;

/// Unit of reading, checksumming and encrypting.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;
/// Length of every part of a multipart upload but the last. S3 requires at least 5 MiB.
pub(crate) const PART_BYTES: usize = 8 << 20;
/// Files that are downloaded at once.
pub(crate) const DOWNLOADS_MAX: usize = 4;
/// Segments or manifests that are read at once.
pub(crate) const READS_MAX: usize = 16;
/// No further segment is prefetched while this many bytes are.
pub(crate) const PREFETCH_BYTES: u64 = 64 << 20;

/// Objects that S3 lists for one request, and that a check asks for at once.
pub(crate) const PAGE_OBJECTS: usize = 1_000;
/// Headers of segments that one check reads.
pub(crate) const CHECKED_HEADERS_MAX: usize = 64;
/// Claims of restores that are read, from the latest on.
pub(crate) const RESTORES_READ_MAX: usize = 1_000;

/// Greatest difference between two wall clocks that are both taken to be right.
pub const CLOCK_SKEW_MS_MAX: u64 = 60_000;
/// Age at which an unfinished backup or a temporary file counts as abandoned.
pub(crate) const ABANDONED_AFTER_MS: u64 = 24 * 3_600_000;
/// Ids that a backup tries, one for each second from its start on.
pub(crate) const ID_ATTEMPTS_MAX: u64 = 100;

const _: () = assert!(RECIPIENTS_MAX * 2_048 <= AGE_HEADER_BYTES_MAX);
const _: () = assert!(FILES_MAX * (FILE_NAME_BYTES_MAX + 256) <= OBJECT_BYTES_MAX);
