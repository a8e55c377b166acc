//! The order of the list, and the cursors into it. A cursor has no contents.

use ordo_core::limits::INTERFACE_NAME_BYTES_MAX;
use ordo_wire::status::Failure;
use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

/// A message's place in the list, oldest first. As a border, it is just before that message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    /// 0 in the list of a single interface, which its sequences put in order.
    pub(super) time_ms: u64,
    pub(super) name: Arc<str>,
    pub(super) sequence: u64,
}

/// The direction in which a call moves through the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Older,
    Newer,
}

/// Sorts places in the order in which a call reaches them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rank(pub(super) Direction, pub(super) Place);

impl Ord for Rank {
    fn cmp(&self, other: &Self) -> Ordering {
        match self.0 {
            Direction::Older => other.1.cmp(&self.1),
            Direction::Newer => self.1.cmp(&other.1),
        }
    }
}

impl PartialOrd for Rank {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Rank {
    /// The border at which a call has just passed this message, or has just not.
    pub(super) fn border(&self, is_passed: bool) -> Place {
        let is_above = is_passed == (self.0 == Direction::Newer);
        Place {
            sequence: self.1.sequence + u64::from(is_above),
            ..self.1.clone()
        }
    }
}

impl Direction {
    pub(super) const fn opposite(self) -> Self {
        match self {
            Self::Older => Self::Newer,
            Self::Newer => Self::Older,
        }
    }

    /// The sequence of a range that comes first.
    pub(super) fn first(self, range: &Range<u64>) -> Option<u64> {
        self.ordered(range.clone()).next()
    }

    /// Ascending items in the order of this direction.
    pub(super) fn ordered<T>(
        self,
        mut ascending: impl DoubleEndedIterator<Item = T>,
    ) -> impl Iterator<Item = T> {
        std::iter::from_fn(move || match self {
            Self::Older => ascending.next_back(),
            Self::Newer => ascending.next(),
        })
    }

    /// The part of a range that comes no later than one of its sequences.
    pub(super) const fn through(self, range: &Range<u64>, last: u64) -> Range<u64> {
        match self {
            Self::Older => last..range.end,
            Self::Newer => range.start..last + 1,
        }
    }

    /// The part of a range that comes after `first`, with which it begins.
    pub(super) const fn after(self, range: &Range<u64>, first: &Range<u64>) -> Range<u64> {
        match self {
            Self::Older => range.start..first.start,
            Self::Newer => first.end..range.end,
        }
    }

    /// The cursor that leads from a border in this direction; empty for none.
    pub(super) fn cursor(self, border: Option<&Place>) -> String {
        let mark = match self {
            Self::Older => 'o',
            Self::Newer => 'n',
        };
        let text =
            |place: &Place| format!("{mark}.{}.{}.{}", place.time_ms, place.sequence, place.name);
        border.map(text).unwrap_or_default()
    }
}

/// Reads a request's cursor. `only` is the interface that the request names.
pub(super) fn read_cursor(
    cursor: &str,
    only: Option<&str>,
) -> Result<(Direction, Option<Place>), Failure> {
    let read = || {
        let mut parts = cursor.splitn(4, '.');
        let direction = match parts.next()? {
            "o" => Direction::Older,
            "n" => Direction::Newer,
            _ => return None,
        };
        // No time or sequence is that high, and so none can overflow.
        let mut number = || {
            parts
                .next()?
                .parse()
                .ok()
                .filter(|sequence: &u64| *sequence < u64::MAX - 1)
        };
        let time_ms = number()?;
        let sequence = number()?;
        let name = parts.next()?;
        let fits = only.is_none_or(|only| only == name && time_ms == 0);
        let place = Place {
            time_ms,
            name: name.into(),
            sequence,
        };
        (fits && name.len() <= INTERFACE_NAME_BYTES_MAX).then_some((direction, Some(place)))
    };
    if cursor.is_empty() {
        return Ok((Direction::Older, None));
    }
    read().ok_or_else(|| {
        let text = "cursor is not an older_cursor or a newer_cursor of this list; leave it empty for the newest messages";
        Failure::field("cursor", text)
    })
}

/// The sequences that two ranges have in common.
pub(super) fn overlap(a: &Range<u64>, b: &Range<u64>) -> Range<u64> {
    let start = a.start.max(b.start);
    start..a.end.min(b.end).max(start)
}

/// The part of a range that no border separates from one of its sequences. A border is just before its sequence.
pub(super) fn around(
    mut range: Range<u64>,
    sequence: u64,
    borders: impl IntoIterator<Item = u64>,
) -> Range<u64> {
    for border in borders {
        if border <= sequence {
            range.start = range.start.max(border);
        } else {
            range.end = range.end.min(border);
        }
    }
    range
}

pub(super) const fn length(range: &Range<u64>) -> u64 {
    range.end.saturating_sub(range.start)
}
