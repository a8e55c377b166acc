//! Encodes and decodes the fields of feature level 7, which precede an older row under the version [`WITH_LEVEL_7`].

use super::{
    WITH_LEVEL_7, decode_below_level_7, decode_destination, details_mut, details_of, prepend_fields,
};
use ordo_core::{Destination, Key, Row};

/// Inserts the version byte and the level 7 fields of `row` before the encoded row in `out`. Does nothing if those
/// fields all have their defaults.
pub(super) fn prepend(row: &Row, out: &mut Vec<u8>) {
    if let Row::Destination(destination) = row
        && has_any(destination)
    {
        let extension = &destination.extension;
        let fields = (
            destination.last_acknowledged,
            extension.gap,
            &extension.repair_hold,
        );
        prepend_fields(WITH_LEVEL_7, &fields, out);
    } else if let Some(lineage) = details_of(row).and_then(|details| details.lineage.as_ref()) {
        prepend_fields(WITH_LEVEL_7, lineage, out);
    }
}

fn has_any(destination: &Destination) -> bool {
    destination.last_acknowledged.0 > 0
        || destination.extension.gap.is_some()
        || destination.extension.repair_hold.is_some()
}

/// Decodes the bytes after the version byte: the level 7 fields, followed by a row of an earlier version. Returns
/// `None` if the bytes are invalid.
pub(super) fn decode(key: &Key, bytes: &[u8]) -> Option<Row> {
    if matches!(key, Key::Destination(..)) {
        let ((last, gap, repair_hold), rest) = postcard::take_from_bytes(bytes).ok()?;
        let mut row = decode_destination(rest).ok()?;
        let mut details = row.details.take().unwrap_or_default();
        details.extension.gap = gap;
        details.extension.repair_hold = repair_hold;
        row.details = details.boxed();
        row.last_acknowledged = last;
        return has_any(&row).then(|| Row::Destination(Box::new(row)));
    }
    let (lineage, rest) = postcard::take_from_bytes(bytes).ok()?;
    let mut row = decode_below_level_7(key, rest).ok()?;
    details_mut(&mut row)?.lineage = Some(lineage);
    Some(row)
}
