//! The sort order of the message list, and cursors into the list. A cursor holds no message contents.

use ordo_core::limits::INTERFACE_NAME_BYTES_MAX;
use ordo_wire::status::Failure;
use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

/// A message's position in the list, ordered by time, interface name and sequence, oldest first. When used as a border
/// between pages, it means the point just before that message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ListPosition {
    /// The time under which the message is listed. Always 0 in the list of a single interface, which is ordered by
    /// sequence alone.
    pub(super) time_ms: u64,
    pub(super) name: Arc<str>,
    pub(super) sequence: u64,
}

/// The direction in which a call moves through the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BrowseDirection {
    Older,
    Newer,
}

/// A list position with a direction, which sorts in the order in which a call in that direction reaches the positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DirectedPosition(pub(super) BrowseDirection, pub(super) ListPosition);

impl Ord for DirectedPosition {
    fn cmp(&self, other: &Self) -> Ordering {
        match self.0 {
            BrowseDirection::Older => other.1.cmp(&self.1),
            BrowseDirection::Newer => self.1.cmp(&other.1),
        }
    }
}

impl PartialOrd for DirectedPosition {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl DirectedPosition {
    /// Returns the page border just past this message in the call's direction if `is_passed` is true, and otherwise the
    /// border just short of it.
    pub(super) fn border(&self, is_passed: bool) -> ListPosition {
        let is_above = is_passed == (self.0 == BrowseDirection::Newer);
        ListPosition {
            sequence: self.1.sequence + u64::from(is_above),
            ..self.1.clone()
        }
    }
}

impl BrowseDirection {
    pub(super) const fn opposite(self) -> Self {
        match self {
            Self::Older => Self::Newer,
            Self::Newer => Self::Older,
        }
    }

    /// Returns the sequence of `range` that comes first in this direction.
    pub(super) fn first(self, range: &Range<u64>) -> Option<u64> {
        self.ordered(range.clone()).next()
    }

    /// Iterates over `ascending` in this direction, that is, in reverse for `Older`.
    pub(super) fn ordered<T>(
        self,
        mut ascending: impl DoubleEndedIterator<Item = T>,
    ) -> impl Iterator<Item = T> {
        std::iter::from_fn(move || match self {
            Self::Older => ascending.next_back(),
            Self::Newer => ascending.next(),
        })
    }

    /// Returns the part of `range` from its beginning in this direction up to and including `last`.
    pub(super) const fn through(self, range: &Range<u64>, last: u64) -> Range<u64> {
        match self {
            Self::Older => last..range.end,
            Self::Newer => range.start..last + 1,
        }
    }

    /// Returns the rest of `range` after `first`, which must be the leading part of `range` in this direction.
    pub(super) const fn after(self, range: &Range<u64>, first: &Range<u64>) -> Range<u64> {
        match self {
            Self::Older => range.start..first.start,
            Self::Newer => first.end..range.end,
        }
    }

    /// Encodes a cursor that continues from the list position `border` in this direction. Returns an empty string if
    /// `border` is `None`.
    pub(super) fn cursor(self, border: Option<&ListPosition>) -> String {
        let mark = match self {
            Self::Older => 'o',
            Self::Newer => 'n',
        };
        let text = |place: &ListPosition| {
            format!("{mark}.{}.{}.{}", place.time_ms, place.sequence, place.name)
        };
        border.map(text).unwrap_or_default()
    }
}

/// Parses a request's cursor into a direction and a starting position. `only` is the single interface that the request
/// names, if any.
pub(super) fn read_cursor(
    cursor: &str,
    only: Option<&str>,
) -> Result<(BrowseDirection, Option<ListPosition>), Failure> {
    let read = || {
        let mut parts = cursor.splitn(4, '.');
        let direction = match parts.next()? {
            "o" => BrowseDirection::Older,
            "n" => BrowseDirection::Newer,
            _ => return None,
        };
        // Reject values that no real time or sequence reaches, so that later arithmetic cannot overflow.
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
        let place = ListPosition {
            time_ms,
            name: name.into(),
            sequence,
        };
        (fits && name.len() <= INTERFACE_NAME_BYTES_MAX).then_some((direction, Some(place)))
    };
    if cursor.is_empty() {
        return Ok((BrowseDirection::Older, None));
    }
    read().ok_or_else(|| {
        let text = "cursor is not an older_cursor or a newer_cursor of this list; leave it empty for the newest messages";
        Failure::field("cursor", text)
    })
}

/// Returns the intersection of two ranges.
pub(super) fn overlap(a: &Range<u64>, b: &Range<u64>) -> Range<u64> {
    let start = a.start.max(b.start);
    start..a.end.min(b.end).max(start)
}

/// Splits `range` just before each of `borders`, and returns the piece that contains `sequence`. For example, `1..10`
/// with the borders 3 and 8 gives `3..8` for sequence 5.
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
