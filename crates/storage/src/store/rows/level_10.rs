//! Encodes and decodes the row fields that feature level 10 added. They are stored after the version byte
//! [`WITH_LEVEL_10`] and before the row's older encoding.

use super::{WITH_LEVEL_10, decode_below_level_10, prepend_fields};
use ordo_core::{Key, PendingRepeats, Row, SinceLastPass, Trial};
use serde::de::DeserializeOwned;

/// Inserts the version byte and the level 10 fields of `row` before the encoded row in `out`. Does nothing if those
/// fields all have their defaults.
pub(super) fn prepend(row: &Row, out: &mut Vec<u8>) {
    if !has_any(row) {
        return;
    }
    match row {
        Row::Breaker(breaker) => prepend_fields(WITH_LEVEL_10, &breaker.passes, out),
        Row::Repairs(repairs) => prepend_fields(WITH_LEVEL_10, &repairs.repeats, out),
        Row::Slot(slot) => prepend_fields(WITH_LEVEL_10, &slot.trial(), out),
        Row::Destination(destination) => {
            let extension = &destination.extension;
            prepend_fields(
                WITH_LEVEL_10,
                &(extension.trial, &extension.look_ahead),
                out,
            );
        }
        _ => {}
    }
}

fn has_any(row: &Row) -> bool {
    match row {
        Row::Breaker(breaker) => breaker.passes != SinceLastPass::default(),
        Row::Repairs(repairs) => repairs.repeats != PendingRepeats::default(),
        Row::Slot(slot) => slot.trial() != Trial::default(),
        Row::Destination(destination) => {
            let extension = &destination.extension;
            extension.trial != Trial::default() || extension.look_ahead.is_some()
        }
        _ => false,
    }
}

/// Decodes the bytes after the version byte: the level 10 fields, followed by a row of an earlier version. Returns
/// `None` if the bytes are invalid.
pub(super) fn decode(key: &Key, bytes: &[u8]) -> Option<Row> {
    let row = match key {
        Key::Breaker(_) => {
            let (passes, Row::Breaker(mut breaker)) = split(key, bytes)? else {
                return None;
            };
            breaker.passes = passes;
            Row::Breaker(breaker)
        }
        Key::Repairs(_) => {
            let (repeats, Row::Repairs(mut repairs)) = split(key, bytes)? else {
                return None;
            };
            repairs.repeats = repeats;
            Row::Repairs(repairs)
        }
        Key::Slot(..) => {
            let (trial, Row::Slot(mut slot)) = split(key, bytes)? else {
                return None;
            };
            slot.set_trial(trial);
            Row::Slot(slot)
        }
        _ => {
            let ((trial, look_ahead), Row::Destination(mut destination)) = split(key, bytes)?
            else {
                return None;
            };
            let mut details = destination.details.take().unwrap_or_default();
            details.extension.trial = trial;
            details.extension.look_ahead = look_ahead;
            destination.details = details.boxed();
            Row::Destination(destination)
        }
    };
    has_any(&row).then_some(row)
}

/// Decodes the level 10 fields, and the row behind them.
fn split<F: DeserializeOwned>(key: &Key, bytes: &[u8]) -> Option<(F, Row)> {
    let (fields, rest) = postcard::take_from_bytes(bytes).ok()?;
    Some((fields, decode_below_level_10(key, rest).ok()?))
}
