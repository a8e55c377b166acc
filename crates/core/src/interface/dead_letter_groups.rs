//! Counts dead letters by group: the same stage or destination, the same cause, and the same reason apart from numbers
//! and ids.
//!
//! The reason texts are only in the store, so each in-memory summary carries a hash of its group, and counting reads no
//! row. Groups are derived from the dead letters, are not stored, and never influence apply.

use super::{DeadLetter, DeadLetterSummary, FailCause, Interface};
use crate::config::InterfaceConfig;
use crate::ids::{DeadLetterKey, DestinationNumber, Sequence, StageNumber, WallTime};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The maximum number of dead letters that are scanned for an example of a group whose newest dead letter has been
/// resolved.
const EXAMINED_FOR_EXAMPLE: usize = 100_000;

/// Identifies a dead letter group across all interfaces and nodes. The id is displayed as twelve hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeadLetterGroupId(u64);

/// The stage or destination at which a message failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeadLetterPlace {
    /// The message failed in this stage.
    Stage(StageNumber),
    /// The message failed at this destination.
    Destination(DestinationNumber),
}

/// Identifies a group within one interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeadLetterGroupKey {
    /// Hash of the cause and the normalized reason.
    failure: [u8; 6],
    pub(super) place: DeadLetterPlace,
}

/// Statistics of one dead letter group in one interface. The sequence and the times are only bounds: they may stem from
/// dead letters that have been resolved, and can therefore differ between replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetterGroup {
    /// The group's id, which is the same on all interfaces.
    pub id: DeadLetterGroupId,
    /// The stage or destination at which the group's messages failed.
    pub place: DeadLetterPlace,
    /// The cause of the failures.
    pub cause: FailCause,
    /// The exact number of dead letters in the group, including those that are being redriven.
    pub count: u64,
    /// An upper bound on the sequences of the group's dead letters.
    pub last_sequence: Sequence,
    /// A lower bound on the failure times of the group's dead letters.
    pub first_failed_at: WallTime,
    /// An upper bound on the failure times of the group's dead letters.
    pub last_failed_at: WallTime,
}

/// The running statistics of one group. `sequences` and `failed_at` are (lowest, highest) bounds, which never shrink
/// when a dead letter is removed.
#[derive(Clone, Copy)]
struct GroupTally {
    count: u32,
    cause: FailCause,
    sequences: (Sequence, Sequence),
    failed_at: (WallTime, WallTime),
}

/// The dead letter groups of one interface.
#[derive(Clone)]
pub(super) struct DeadLetterGroups {
    tallies: BTreeMap<DeadLetterGroupKey, GroupTally>,
    /// The groups ordered by descending size, so that the largest can be listed without a full scan.
    by_size: BTreeSet<(Reverse<u32>, DeadLetterGroupKey)>,
    last_failed_at: WallTime,
}

impl DeadLetterGroupId {
    /// Parses the twelve hexadecimal digits that `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_valid = text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_valid {
            return None;
        }
        let id = u64::from_str_radix(text, 16).ok()?;
        Some(Self(id))
    }

    /// The id as a number of 48 bits.
    #[must_use]
    pub const fn number(self) -> u64 {
        self.0
    }

    /// Returns the per-interface keys that this group can have under `config`: one candidate for each stage and
    /// destination.
    pub fn keys(self, config: &InterfaceConfig) -> impl Iterator<Item = DeadLetterGroupKey> {
        let stages = (0..).map(|number| DeadLetterPlace::Stage(StageNumber(number)));
        let destinations =
            (0..).map(|number| DeadLetterPlace::Destination(DestinationNumber(number)));
        // Include one extra stage number, because a message that was parked when READY has the number after the last
        // stage.
        let stages = stages.take(config.stages_by_number().len() + 1);
        let places = stages.chain(destinations.take(config.destinations.len()));
        places.map(move |place| DeadLetterGroupKey {
            failure: to_bytes(self.0 ^ place.hash(config)),
            place,
        })
    }
}

impl fmt::Display for DeadLetterGroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012x}", self.0)
    }
}

impl DeadLetterPlace {
    /// The name of the stage or destination.
    #[must_use]
    pub fn name(self, config: &InterfaceConfig) -> &str {
        let name = match self {
            Self::Stage(number) => config.stage(number).map(|stage| &stage.name),
            Self::Destination(number) => {
                let destination = config.destinations.get(usize::from(number.0));
                destination.map(|destination| &destination.name)
            }
        };
        name.map_or("", String::as_str)
    }

    fn hash(self, config: &InterfaceConfig) -> u64 {
        let mut hash = Hash48::new(u8::from(matches!(self, Self::Stage(_))));
        hash.add(self.name(config).as_bytes());
        hash.finish()
    }
}

impl DeadLetterGroupKey {
    /// The key of a dead letter's group.
    #[must_use]
    pub fn of(at: DeadLetterKey, dead_letter: &DeadLetter) -> Self {
        let mut hash = Hash48::new(dead_letter.cause as u8);
        normalize(&dead_letter.reason, |part| hash.add(part));
        let stage = DeadLetterPlace::Stage(dead_letter.stage);
        Self {
            failure: to_bytes(hash.finish()),
            place: at.destination.map_or(stage, DeadLetterPlace::Destination),
        }
    }

    /// Returns the group's cluster-wide id. The id is the XOR of the failure's hash and the hash of the stage or
    /// destination name, so [`DeadLetterGroupId::keys`] can invert it without a search.
    #[must_use]
    pub fn id(self, config: &InterfaceConfig) -> DeadLetterGroupId {
        let mut failure = [0; 8];
        failure[..6].copy_from_slice(&self.failure);
        DeadLetterGroupId(u64::from_le_bytes(failure) ^ self.place.hash(config))
    }
}

impl DeadLetterGroups {
    pub(super) const fn new() -> Self {
        Self {
            tallies: BTreeMap::new(),
            by_size: BTreeSet::new(),
            last_failed_at: WallTime(0),
        }
    }

    pub(super) fn add(&mut self, dead_letter: &DeadLetterSummary, failed_at: WallTime) {
        let key = dead_letter.group();
        let sequence = dead_letter.sequence;
        let tally = self.tallies.entry(key).or_insert(GroupTally {
            count: 0,
            cause: dead_letter.cause,
            sequences: (sequence, sequence),
            failed_at: (failed_at, failed_at),
        });
        self.by_size.remove(&(Reverse(tally.count), key));
        self.last_failed_at = self.last_failed_at.max(failed_at);
        tally.count += 1;
        tally.sequences = widened(tally.sequences, sequence);
        tally.failed_at = widened(tally.failed_at, failed_at);
        self.by_size.insert((Reverse(tally.count), key));
    }

    pub(super) fn remove(&mut self, dead_letter: &DeadLetterSummary) {
        let key = dead_letter.group();
        let Some(tally) = self.tallies.get_mut(&key) else {
            return;
        };
        self.by_size.remove(&(Reverse(tally.count), key));
        tally.count -= 1;
        match tally.count {
            0 => _ = self.tallies.remove(&key),
            count => _ = self.by_size.insert((Reverse(count), key)),
        }
    }
}

impl fmt::Debug for DeadLetterGroups {
    // Omits the contents: the counts are derived from the dead letters, and replicas with equal states may have
    // different bounds on a group's sequences and failure times.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeadLetterGroups").finish_non_exhaustive()
    }
}

impl Interface {
    /// Iterates over the interface's dead letter groups, largest first. Each item costs a lookup, and there can be as
    /// many groups as dead letters, so take at most
    /// [`DEAD_LETTER_GROUPS_LISTED`](crate::limits::DEAD_LETTER_GROUPS_LISTED).
    pub fn dead_letter_groups(&self) -> impl ExactSizeIterator<Item = DeadLetterGroup> {
        let groups = &self.dead_letters.groups;
        let keys = groups.by_size.iter();
        keys.map(move |(_, key)| self.group_of(*key, &groups.tallies[key]))
    }

    /// Returns an upper bound on the failure times of the interface's dead letters.
    #[must_use]
    pub fn dead_letters_failed_through(&self) -> WallTime {
        self.dead_letters.groups.last_failed_at
    }

    /// Returns the statistics of a group, or `None` if this interface has no dead letter in that group.
    #[must_use]
    pub fn dead_letter_group(&self, id: DeadLetterGroupId) -> Option<DeadLetterGroup> {
        self.tally_of(id)
            .map(|(key, tally)| self.group_of(key, tally))
    }

    /// Returns one dead letter of a group, whose stored row provides an example of the reason.
    ///
    /// If the group's newest dead letter has been resolved, this function does a bounded scan. The scan may take a
    /// millisecond, and finds nothing if too many dead letters of other groups come first.
    #[must_use]
    pub fn dead_letter_example(&self, id: DeadLetterGroupId) -> Option<DeadLetterKey> {
        let (key, tally) = self.tally_of(id)?;
        let (first, last) = tally.sequences;
        let oldest = self.dead_letters.iter_from(first);
        self.dead_letters_of(last)
            .chain(oldest.take(EXAMINED_FOR_EXAMPLE))
            .find(|dead_letter| dead_letter.group() == key)
            .map(DeadLetterSummary::at)
    }

    fn tally_of(&self, id: DeadLetterGroupId) -> Option<(DeadLetterGroupKey, &GroupTally)> {
        let tallies = &self.dead_letters.groups.tallies;
        id.keys(&self.config)
            .find_map(|key| Some((key, tallies.get(&key)?)))
    }

    fn group_of(&self, key: DeadLetterGroupKey, tally: &GroupTally) -> DeadLetterGroup {
        DeadLetterGroup {
            id: key.id(&self.config),
            place: key.place,
            cause: tally.cause,
            count: tally.count.into(),
            last_sequence: tally.sequences.1,
            first_failed_at: tally.failed_at.0,
            last_failed_at: tally.failed_at.1,
        }
    }
}

fn widened<T: Ord + Copy>((low, high): (T, T), value: T) -> (T, T) {
    (low.min(value), high.max(value))
}

/// Normalizes a failure reason by replacing each number or id with `#`, and passes the result to `emit` in pieces.
///
/// A number or id is a word that contains a digit, a long hexadecimal word, or several such words joined as in a UUID,
/// an address or a time.
pub fn normalize(reason: &str, mut emit: impl FnMut(&[u8])) {
    let is_word = u8::is_ascii_alphanumeric;
    let parts = reason.as_bytes().chunk_by(|a, b| is_word(a) == is_word(b));
    let mut follows_id = false;
    let mut joint = &[][..];
    for part in parts {
        if follows_id && matches!(part, b"-" | b"." | b":" | b"/" | b"," | b"_") {
            joint = part;
            continue;
        }
        let is_hex = part.iter().all(u8::is_ascii_hexdigit);
        let is_id = part.iter().any(u8::is_ascii_digit)
            || is_hex && (part.len() >= 8 || part.len() == 4 && joint == b"-");
        if !is_id {
            emit(joint);
            emit(part);
        } else if !follows_id {
            emit(b"#");
        }
        (follows_id, joint) = (is_id, &[]);
    }
    emit(joint);
}

/// FNV-1a, folded to 48 bits. Apply hashes every dead letter's reason, and SHA-256 would cost more than the rest of
/// that work.
struct Hash48(u64);

impl Hash48 {
    fn new(kind: u8) -> Self {
        let mut hash = Self(0xcbf2_9ce4_8422_2325);
        hash.add(&[kind]);
        hash
    }

    fn add(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    const fn finish(&self) -> u64 {
        (self.0 ^ (self.0 >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16
    }
}

const fn to_bytes(hash: u64) -> [u8; 6] {
    let [a, b, c, d, e, f, ..] = hash.to_le_bytes();
    [a, b, c, d, e, f]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_ids_are_replaced_and_words_are_kept() {
        for (reason, expected) in [
            ("", ""),
            (
                "PID-3 is missing in RAD-1017.",
                "PID-# is missing in RAD-#.",
            ),
            ("no patient A17x, line 4", "no patient #, line #"),
            ("id 67e55044-beef-426f-abcd-bb680e5fe0c8!", "id #!"),
            ("id deadbeef-10b1-426f-9247-bb680e5fe0c8", "id #"),
            ("10.0.0.7:2575 at 12:00:01.5", "# at #"),
            ("a bad face, 3-way", "a bad face, #-way"),
            ("患者17不明", "患者#不明"),
        ] {
            let mut normalized = Vec::new();
            normalize(reason, |part| normalized.extend_from_slice(part));
            assert_eq!(String::from_utf8_lossy(&normalized), expected);
        }
    }

    #[test]
    fn an_id_is_twelve_hexadecimal_digits() {
        let id = DeadLetterGroupId(0xab);
        assert_eq!(DeadLetterGroupId::parse(&id.to_string()), Some(id));
        for wrong in ["", "ab", "+000000000ab", "0000000000abc", "00000000000g"] {
            assert_eq!(DeadLetterGroupId::parse(wrong), None, "{wrong}");
        }
    }
}
