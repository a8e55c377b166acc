//! Predicts how redriving particular dead letters would affect the delivery order.

use ordo_client::proto::{DeadLetter, DeadLetterFilter, Redrive, RedriveDeadLettersRequest};
use ordo_client::{Admin, CallError};
use ordo_operations::stages;
use std::collections::BTreeMap;

/// Maximum number of dead letters that a dry run may have to read. A dry run reads every earlier dead letter of the
/// interface, so above this limit the forecast is estimated instead.
const READ_MAX: u64 = 10_000;

/// The warning that a preview shows when a forecast's `overtaken_by_key` is unknown.
pub(super) const KEY_ORDER_UNKNOWN: &str = "The order within keys is unknown, because later records have expired \
                                            or the interface has too many dead letters.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Forecast {
    pub(super) in_place: bool,
    /// Number of later messages that are already released, and so will be delivered before the redriven message.
    pub(super) overtaken_by: u64,
    /// Number of later messages with the same key that will be delivered before the redriven message; `None` if
    /// unknown.
    pub(super) overtaken_by_key: Option<u64>,
}

/// Returns a redrive forecast for each of `dead_letters`, which must belong to one interface. An element is `None` if
/// that dead letter cannot be changed now.
pub(super) async fn of(
    admin: &Admin,
    dead_letters: &[DeadLetter],
) -> Result<Vec<Option<Forecast>>, CallError> {
    let Some(last) = dead_letters
        .iter()
        .max_by_key(|dead_letter| dead_letter.sequence)
    else {
        return Ok(Vec::new());
    };
    let interface = admin.get_interface(&last.interface).await?;
    if interface.dead_letters.min(last.sequence) > READ_MAX {
        let estimated = dead_letters
            .iter()
            .map(|dead_letter| estimate(dead_letter, interface.watermark));
        return Ok(estimated.collect());
    }
    // A node's dry run takes a filter, not a list, so select the dead letters by the time range in which they failed.
    let times = || {
        dead_letters
            .iter()
            .map(|dead_letter| dead_letter.failed_at_ms)
    };
    let request = RedriveDeadLettersRequest {
        interface: interface.name,
        filter: Some(DeadLetterFilter {
            failed_from_ms: times().min().unwrap_or(0),
            failed_before_ms: times().max().unwrap_or(0) + 1,
            through_sequence: last.sequence,
            ..DeadLetterFilter::default()
        }),
        limit: 0,
        dry_run: true,
    };
    let redrives = admin.redrive_dead_letters(request).await?.redrives;
    Ok(dead_letters
        .iter()
        .map(|dead_letter| find(dead_letter, &redrives))
        .collect())
}

/// Returns warnings about the stages that redriving `dead_letters` would need and that no worker serves.
pub(super) async fn unserved_stage_warnings(
    admin: &Admin,
    dead_letters: &[DeadLetter],
    from_original: bool,
) -> Result<Vec<String>, CallError> {
    let mut needed = BTreeMap::<&str, Vec<String>>::new();
    for dead_letter in dead_letters {
        needed
            .entry(&dead_letter.interface)
            .or_default()
            .extend_from_slice(&dead_letter.stages_left);
    }
    if from_original {
        for (name, all) in &mut needed {
            *all = stages::names(admin.get_interface(name).await?.config.as_ref());
        }
    }
    let needed = needed.iter().map(|(name, all)| (*name, &all[..])).collect();
    Ok(stages::unserved_of_many(admin, needed)
        .await
        .into_keys()
        .collect())
}

fn find(dead_letter: &DeadLetter, redrives: &[Redrive]) -> Option<Forecast> {
    let is_its = |redrive: &&Redrive| {
        redrive.sequence == dead_letter.sequence && redrive.destination == dead_letter.destination
    };
    redrives.iter().find(is_its).map(|redrive| Forecast {
        in_place: redrive.in_place,
        overtaken_by: redrive.overtaken_by,
        overtaken_by_key: (!redrive.is_order_unknown).then_some(redrive.overtaken_by_key),
    })
}

fn estimate(dead_letter: &DeadLetter, watermark: u64) -> Option<Forecast> {
    let in_place = dead_letter.turn != 0;
    (dead_letter.redriven_as == 0 && !dead_letter.parked).then_some(Forecast {
        in_place,
        overtaken_by: watermark.saturating_sub(dead_letter.sequence),
        overtaken_by_key: in_place.then_some(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_dry_run_nothing_is_claimed_about_keys_at_the_tail() {
        let dead_letter = |turn, redriven_as| DeadLetter {
            sequence: 17,
            turn,
            redriven_as,
            ..DeadLetter::default()
        };
        let forecast = |in_place, overtaken_by, overtaken_by_key| Forecast {
            in_place,
            overtaken_by,
            overtaken_by_key,
        };
        assert_eq!(
            estimate(&dead_letter(0, 0), 20),
            Some(forecast(false, 3, None))
        );
        assert_eq!(
            estimate(&dead_letter(4, 0), 16),
            Some(forecast(true, 0, Some(0)))
        );
        assert_eq!(estimate(&dead_letter(0, 21), 20), None);
    }
}
