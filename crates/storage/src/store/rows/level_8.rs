//! Encodes and decodes the row fields that feature level 8 added. They are stored after the version byte
//! [`WITH_LEVEL_8`] and before the row's older encoding.

use super::{WITH_LEVEL_8, decode_below_level_8, prepend_fields};
use ordo_core::{
    AwaitedExtension, DependencyHealth, DependencyId, Destination, Key, Row, Sequence,
};

/// Inserts the version byte and the level 8 fields of `row` before the encoded row in `out`. Does nothing if those
/// fields all have their defaults.
pub(super) fn prepend(row: &Row, out: &mut Vec<u8>) {
    if !has_any(row) {
        return;
    }
    match row {
        Row::Stage(stage) => prepend_fields(WITH_LEVEL_8, &stage.standing, out),
        Row::Slot(slot) => {
            prepend_fields(WITH_LEVEL_8, &(slot.last_waiter(), slot.repeats_for()), out);
        }
        Row::Destination(destination) => {
            let fields = (
                destination.dependency,
                &destination.extension.standing,
                destination.stores_positions,
                destination.is_acknowledged_before_restore,
                awaited_extension(destination),
            );
            prepend_fields(WITH_LEVEL_8, &fields, out);
        }
        _ => {}
    }
}

fn awaited_extension(destination: &Destination) -> Option<&AwaitedExtension> {
    Some(&destination.awaited()?.extension).filter(|fields| **fields != AwaitedExtension::default())
}

fn has_any(row: &Row) -> bool {
    match row {
        Row::Stage(stage) => stage.standing != DependencyHealth::default(),
        Row::Slot(slot) => slot.last_waiter().is_some() || !slot.repeats_for().is_empty(),
        Row::Destination(destination) => {
            destination.dependency != DependencyId::default()
                || destination.stores_positions
                || awaited_extension(destination).is_some()
                || destination.is_acknowledged_before_restore
                || destination.extension.standing != DependencyHealth::default()
        }
        _ => false,
    }
}

/// Decodes the bytes after the version byte: the level 8 fields, followed by a row of an earlier version. Returns
/// `None` if the bytes are invalid.
pub(super) fn decode(key: &Key, bytes: &[u8]) -> Option<Row> {
    let mut dependency = DependencyId::default();
    let mut standing = DependencyHealth::default();
    let mut stores_positions = false;
    let mut is_before_restore = false;
    let mut awaited: Option<AwaitedExtension> = None;
    let mut repeats_for: Vec<Sequence> = Vec::new();
    let rest;
    match key {
        Key::Stage(..) => (standing, rest) = postcard::take_from_bytes(bytes).ok()?,
        Key::Slot(..) => {
            ((standing.waiter, repeats_for), rest) = postcard::take_from_bytes(bytes).ok()?
        }
        _ => {
            (
                (
                    dependency,
                    standing,
                    stores_positions,
                    is_before_restore,
                    awaited,
                ),
                rest,
            ) = postcard::take_from_bytes(bytes).ok()?
        }
    }
    let mut row = decode_below_level_8(key, rest).ok()?;
    match &mut row {
        Row::Stage(stage) => stage.standing = standing,
        Row::Slot(slot) => {
            slot.set_repeats_for(&repeats_for);
            if let Some(waiter) = standing.waiter {
                slot.set_waiter(waiter);
            }
        }
        Row::Destination(destination) => {
            let mut details = destination.details.take().unwrap_or_default();
            details.extension.standing = standing;
            if let Some(extension) = awaited {
                details.extension.replies.awaited.as_mut()?.extension = extension;
            }
            destination.details = details.boxed();
            destination.dependency = dependency;
            destination.stores_positions = stores_positions;
            destination.is_acknowledged_before_restore = is_before_restore;
        }
        _ => {}
    }
    has_any(&row).then_some(row)
}
