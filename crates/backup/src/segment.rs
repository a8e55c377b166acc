//! The name and the binary format of a segment of the archived log.

use bytes::{Buf, BufMut, Bytes};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::cipher::{Decrypter, Encrypter};
use crate::error::{Error, Result, check_format, check_length};
use crate::keys::{FINGERPRINT_BYTES, Identities, Recipients};
use crate::limits::{FORMAT, SEGMENT_BYTES_MAX};

/// The overhead that a segment adds to each entry, for the entry's length and wall time.
pub const ENTRY_OVERHEAD_BYTES: usize = 12;

const MAGIC: &[u8; 8] = b"ORDOARCH";
pub(crate) const HEADER_BYTES: usize = 76;
/// The offset of the first byte that the segment's checksum covers.
const CHECKED_FROM: usize = 16;
/// Prefixes of two entries in an encrypted segment's list of key fingerprints that instead hold the last log entry's
/// term (`T`) and hash (`H`). Versions before 0.4 treat them as keys that they do not have.
const TERM_MARK: char = 'T';
const HASH_MARK: char = 'H';

/// A committed log entry, as stored in the archive.
#[derive(Clone, PartialEq, Eq)]
pub struct ArchiveEntry {
    /// The entry's log index.
    pub index: u64,
    /// The entry's wall time in milliseconds since 1970; 0 if it has none.
    pub wall_time_ms: u64,
    /// The encoded entry, which is opaque to the repository.
    pub data: Bytes,
}

impl std::fmt::Debug for ArchiveEntry {
    /// Omits the data, which contains message payloads.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "entry {} of {} bytes", self.index, self.data.len())
    }
}

/// What can be read about a segment's last entry without a decryption key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LastEntry {
    /// The whole entry, from an unencrypted segment.
    Plain(ArchiveEntry),
    /// The entry's term and hash, from the header of an encrypted segment.
    Encrypted {
        /// The entry's term.
        term: u64,
        /// The first 60 bits of the SHA-256 of the entry's data.
        hash: u64,
    },
}

impl LastEntry {
    /// Returns true if the segment's last entry has the same data as `entry`.
    pub fn matches(&self, entry: &ArchiveEntry) -> bool {
        match self {
            Self::Plain(own) => own.data == entry.data,
            Self::Encrypted { hash, .. } => *hash == entry.hash(),
        }
    }
}

impl ArchiveEntry {
    /// Returns the first 60 bits of the data's SHA-256, which fit into the 15 hexadecimal digits of a key fingerprint
    /// field in an encrypted segment's header.
    fn hash(&self) -> u64 {
        (&Sha256::digest(&self.data)[..]).get_u64() >> 4
    }
}

/// A segment of the archived log, as described by its object's name and length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchiveSegment {
    /// The log index of the segment's first entry.
    pub first: u64,
    /// The log index of the segment's last entry.
    pub last: u64,
    /// The lowest wall time of the segment's entries; 0 if no entry has a time.
    pub earliest_ms: u64,
    /// The highest wall time of the segment's entries; 0 if no entry has a time.
    pub latest_ms: u64,
    /// The length of the stored object.
    pub stored_bytes: u64,
}

impl ArchiveSegment {
    /// The segment's object name in `log/`. The last index comes first, so that a listing that starts at an index
    /// returns every segment with that entry or a later one.
    pub(crate) fn name(&self) -> String {
        format!(
            "{:020}-{:020}-{}-{}.seg",
            self.last, self.first, self.earliest_ms, self.latest_ms
        )
    }

    /// Parses an object name produced by [`name`](Self::name); `None` for any other name.
    pub(crate) fn parse(name: &str, stored_bytes: u64) -> Option<Self> {
        let mut numbers = name.strip_suffix(".seg")?.split('-');
        let mut next = || numbers.next()?.parse::<u64>().ok();
        let segment = Self {
            last: next()?,
            first: next()?,
            earliest_ms: next()?,
            latest_ms: next()?,
            stored_bytes,
        };
        let is_range = segment.first <= segment.last && segment.last < u64::MAX;
        (is_range && segment.name() == name).then_some(segment)
    }

    fn numbers(&self) -> [u64; 4] {
        [self.first, self.last, self.earliest_ms, self.latest_ms]
    }
}

/// Checks the format version and the recorded length in `start`, the beginning of an object whose total length is
/// `bytes`.
pub(crate) fn check_header(object: &str, mut start: Bytes, bytes: u64) -> Result<()> {
    if start.len() < HEADER_BYTES {
        return Err(Error::truncated(object, start.len() as u64));
    }
    if start.split_to(MAGIC.len()) != MAGIC[..] {
        return Err(Error::damaged(object, "it is not a log segment"));
    }
    check_format(object, start.get_u32_le().into())?;
    let _checksum = start.get_u32_le();
    check_length(object, bytes, start.get_u64_le())
}

pub(crate) fn encode(
    cluster_id: Uuid,
    entries: &[ArchiveEntry],
    last_term: u64,
    recipients: &Recipients,
) -> Result<(ArchiveSegment, Bytes)> {
    let body = encode_entries(entries)?;
    let mut encrypter = Encrypter::new(recipients);
    let body = [encrypter.push(body), encrypter.finish()];
    let mut fingerprints = recipients.fingerprints();
    if !fingerprints.is_empty() {
        let term = last_term & (u64::MAX >> 4);
        let hash = entries[entries.len() - 1].hash();
        fingerprints.extend([
            format!("{TERM_MARK}{term:015x}"),
            format!("{HASH_MARK}{hash:015x}"),
        ]);
    }
    let stored_bytes =
        HEADER_BYTES + fingerprints.len() * FINGERPRINT_BYTES + body[0].len() + body[1].len();
    let times = || {
        entries
            .iter()
            .map(|entry| entry.wall_time_ms)
            .filter(|ms| *ms > 0)
    };
    let segment = ArchiveSegment {
        first: entries[0].index,
        last: entries[entries.len() - 1].index,
        earliest_ms: times().min().unwrap_or(0),
        latest_ms: times().max().unwrap_or(0),
        stored_bytes: stored_bytes as u64,
    };

    let mut bytes = Vec::with_capacity(stored_bytes);
    bytes.put_slice(MAGIC);
    bytes.put_u32_le(FORMAT);
    bytes.put_u32_le(0);
    bytes.put_u64_le(segment.stored_bytes);
    bytes.put_slice(cluster_id.as_bytes());
    for number in segment.numbers() {
        bytes.put_u64_le(number);
    }
    bytes.put_u32_le(fingerprints.len() as u32);
    bytes.put_slice(fingerprints.concat().as_bytes());
    bytes.put_slice(&body[0]);
    bytes.put_slice(&body[1]);
    assert_eq!(bytes.len(), stored_bytes, "the header has a fixed length");
    let checksum = crc32c::crc32c(&bytes[CHECKED_FROM..]);
    bytes[CHECKED_FROM - 4..CHECKED_FROM].copy_from_slice(&checksum.to_le_bytes());
    Ok((segment, bytes.into()))
}

fn encode_entries(entries: &[ArchiveEntry]) -> Result<Bytes> {
    if entries.is_empty() {
        return Err(Error::Invalid("a segment needs an entry".to_owned()));
    }
    let is_break = |pair: &&[ArchiveEntry]| pair[0].index.checked_add(1) != Some(pair[1].index);
    if let Some([before, after]) = entries.windows(2).find(is_break) {
        return Err(Error::Invalid(format!(
            "a segment's entries must be consecutive, but {} follows {}",
            after.index, before.index
        )));
    }
    let lengths = entries.iter().map(|entry| entry.data.len());
    let length = lengths.sum::<usize>() + entries.len() * ENTRY_OVERHEAD_BYTES;
    if length > SEGMENT_BYTES_MAX {
        return Err(Error::Invalid(format!(
            "a segment has {length} bytes; the limit is {SEGMENT_BYTES_MAX}"
        )));
    }
    let mut body = Vec::with_capacity(length);
    for entry in entries {
        body.put_u32_le(entry.data.len() as u32);
        body.put_u64_le(entry.wall_time_ms);
        body.put_slice(&entry.data);
    }
    Ok(body.into())
}

/// Decodes the object that is stored under the name of `segment` in the directory of `cluster_id`.
pub(crate) fn decode(
    object: &str,
    cluster_id: Uuid,
    segment: &ArchiveSegment,
    bytes: Bytes,
    identities: &Identities,
) -> Result<Vec<ArchiveEntry>> {
    let (mut fingerprints, mut body) = open(object, cluster_id, segment, bytes)?;
    fingerprints.retain(|fingerprint| !fingerprint.starts_with([TERM_MARK, HASH_MARK]));
    identities.check(object, &fingerprints)?;
    if !fingerprints.is_empty() {
        body = Decrypter::new(object, identities).push(&body, true)?;
    }
    decode_entries(segment, body).ok_or_else(|| malformed(object))
}

/// Decodes what a segment reveals about its last entry without a key: the entry itself, or the term and hash if the
/// segment is encrypted.
pub(crate) fn last_entry(
    object: &str,
    cluster_id: Uuid,
    segment: &ArchiveSegment,
    bytes: Bytes,
) -> Result<Option<LastEntry>> {
    let (fingerprints, body) = open(object, cluster_id, segment, bytes)?;
    if fingerprints.is_empty() {
        let entries = decode_entries(segment, body);
        return Ok(entries
            .and_then(|mut entries| entries.pop())
            .map(LastEntry::Plain));
    }
    let mark = |letter| {
        let digits = fingerprints
            .iter()
            .find_map(|fingerprint| fingerprint.strip_prefix(letter))?;
        u64::from_str_radix(digits, 16).ok()
    };
    let marks = mark(TERM_MARK).zip(mark(HASH_MARK));
    Ok(marks.map(|(term, hash)| LastEntry::Encrypted { term, hash }))
}

fn malformed(object: &str) -> Error {
    Error::damaged(object, "its contents do not match its header")
}

/// Validates a segment's header, and returns the key fingerprints and the body that follows them.
fn open(
    object: &str,
    cluster_id: Uuid,
    segment: &ArchiveSegment,
    bytes: Bytes,
) -> Result<(Vec<String>, Bytes)> {
    let mut rest = check_frame(object, bytes)?;
    let owner = Uuid::from_u128(rest.get_u128());
    if owner != cluster_id {
        let what = format!("it belongs to the cluster {owner}");
        return Err(Error::damaged(object, what));
    }
    let numbers: [u64; 4] = std::array::from_fn(|_| rest.get_u64_le());
    if numbers != segment.numbers() {
        let [first, last, ..] = numbers;
        let what = format!("it was written under another name, for entries {first} to {last}");
        return Err(Error::damaged(object, what));
    }
    let keys_bytes = rest.get_u32_le() as usize * FINGERPRINT_BYTES;
    let fingerprints: Vec<String> = (rest.get(..keys_bytes).ok_or_else(|| malformed(object))?)
        .chunks(FINGERPRINT_BYTES)
        .map(|digits| digits.escape_ascii().to_string())
        .collect();
    rest.advance(keys_bytes);
    Ok((fingerprints, rest))
}

/// Checks a segment's format version, length and checksum, and returns the bytes after those fields.
fn check_frame(object: &str, bytes: Bytes) -> Result<Bytes> {
    check_header(object, bytes.clone(), bytes.len() as u64)?;
    let checksum = (&bytes[CHECKED_FROM - 4..]).get_u32_le();
    if crc32c::crc32c(&bytes[CHECKED_FROM..]) == checksum {
        Ok(bytes.slice(CHECKED_FROM + 8..))
    } else {
        Err(Error::damaged(object, "its checksum is wrong"))
    }
}

fn decode_entries(segment: &ArchiveSegment, mut body: Bytes) -> Option<Vec<ArchiveEntry>> {
    let mut entries = Vec::new();
    for index in segment.first..=segment.last {
        let length = body.try_get_u32_le().ok()? as usize;
        let wall_time_ms = body.try_get_u64_le().ok()?;
        let data = (length <= body.len()).then(|| body.split_to(length))?;
        entries.push(ArchiveEntry {
            index,
            wall_time_ms,
            data,
        });
    }
    body.is_empty().then_some(entries)
}
