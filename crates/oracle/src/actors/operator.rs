//! The operator actor, which takes random administrative actions. It redrives and discards dead letters, resolves holds
//! (sometimes twice or with stale data), cancels, resends and reprocesses messages, dismisses late rejections, and
//! pauses interfaces.

use std::time::Duration;

use ordo_client::proto::{
    DeadLetter, Held, ListHeldRequest, MessageEdit, RedriveDeadLetterRequest,
};
use ordo_client::{Cluster, MessageSelector};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use super::consumer::REJECTED_LATE_EVERY;
use super::decisions::{PlannedDecision, RecordingAdmin};
use super::finish::uuid_of;
use super::script::MessageScript;
use super::{random_duration_around, sleep_unless_stopped};
use crate::history::{EventBody, OperateResult, OperatorAction};
use crate::name::Name;
use crate::recorder::EventLog;

/// Page size for listing dead letters.
const PAGE: u32 = 50;

/// Percentage of rounds in which the operator skips a failed message and then retries it after all.
const REVISE_PERCENT: u8 = 10;

/// Percentage of rounds in which the operator additionally reprocesses messages or dismisses late rejections.
const REPAIR_PERCENT: u32 = 15;

/// Mean time for which the operator pauses an interface.
const PAUSE_DURATION: Duration = Duration::from_millis(700);

/// Parameters of an operator actor. The actor works in rounds, each of which picks one interface and one kind of action
/// at random.
#[derive(Clone, Debug)]
pub struct OperatorPlan {
    /// Seed for the operator's random choices.
    pub seed: u64,
    /// The interfaces on which the operator acts.
    pub interfaces: Vec<Name>,
    /// Mean pause between two rounds of actions.
    pub pace: Duration,
    /// Total number of actions, after which the operator stops. A limit is needed because a redriven message may fail
    /// again.
    pub actions: u32,
    /// Percentage of actions on dead letters that are discards. The others are redrives.
    pub discard_percent: u8,
    /// Percentage of redrives that are requested as in-place only.
    pub in_place_percent: u8,
    /// Percentage of rounds in which the operator resolves a held message or key.
    pub decide_percent: u8,
    /// Percentage of rounds in which the operator cancels a message.
    pub cancel_percent: u8,
    /// Percentage of rounds in which the operator makes a bulk redrive or a resend, or pauses an interface.
    pub many_percent: u8,
    /// Timeout for each call.
    pub timeout: Duration,
}

impl OperatorPlan {
    /// Generates a random plan for these interfaces.
    pub fn draw(random: &mut StdRng, interfaces: &[Name]) -> Self {
        Self {
            seed: random.random(),
            interfaces: interfaces.to_vec(),
            pace: Duration::from_millis(random.random_range(50..1_000)),
            actions: random.random_range(0..100),
            discard_percent: random.random_range(0..60),
            in_place_percent: random.random_range(0..60),
            decide_percent: random.random_range(20..60),
            cancel_percent: random.random_range(0..15),
            many_percent: random.random_range(0..10),
            timeout: Duration::from_secs(10),
        }
    }
}

/// Runs an operator actor until it has taken the plan's number of actions or `stop` is cancelled.
pub async fn operate(
    cluster: Cluster,
    event_log: EventLog,
    plan: OperatorPlan,
    stop: CancellationToken,
) {
    let mut random = StdRng::seed_from_u64(plan.seed);
    let operator = RecordingAdmin {
        admin: cluster.admin().timeout(plan.timeout),
        event_log: &event_log,
    };
    let mut actions = 0;
    let mut decided = None;
    while actions < plan.actions && !plan.interfaces.is_empty() {
        let pause = random_duration_around(&mut random, plan.pace);
        if !sleep_unless_stopped(pause, &stop).await {
            return;
        }
        let interface = &plan.interfaces[random.random_range(0..plan.interfaces.len())];
        let acting = async {
            if random.random_ratio(REPAIR_PERCENT, 100) {
                repair(&operator, interface, &mut random).await;
            }
            let decide = plan.decide_percent;
            let cancel = plan.cancel_percent;
            match random.random_range(0..100) {
                look if look < decide => {
                    decide_one(&operator, interface, &mut decided, &mut random).await
                }
                look if look < decide + cancel => {
                    cancel_one(&operator, interface, &mut random).await
                }
                look if look < decide + cancel + plan.many_percent => {
                    change_many(&operator, interface, &mut random).await
                }
                look if look >= 100 - REVISE_PERCENT => {
                    revise_one(&operator, &plan, interface, &mut random).await
                }
                _ => resolve_one(&operator, &plan, interface, &mut random).await,
            }
        };
        let acted = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            acted = acting => acted,
        };
        if acted {
            actions += 1;
        }
    }
}

/// Redrives or discards a random dead letter, and possibly a second one with the same key. Returns false if no dead
/// letter was found.
async fn resolve_one(
    operator: &RecordingAdmin<'_>,
    plan: &OperatorPlan,
    interface: &Name,
    random: &mut StdRng,
) -> bool {
    let Ok(page) = operator.admin.list_dead_letters(interface, 0, PAGE).await else {
        return false;
    };
    let dead_letters = page.dead_letters;
    if dead_letters.is_empty() {
        return false;
    }
    // The chosen dead letter may already be in a redrive. The cluster must then refuse the call.
    let dead_letter = &dead_letters[random.random_range(0..dead_letters.len())];
    resolve(operator, plan, interface, dead_letter, random).await;
    // Also act on a dead letter with the same key, to exercise the ordering within a key.
    let related = dead_letters.iter().filter(|other| {
        *other != dead_letter && other.key == dead_letter.key && !other.key.is_empty()
    });
    if let Some(related) = related.choose(random) {
        resolve(operator, plan, interface, related, random).await;
    }
    true
}

/// Redrives or discards a dead letter.
async fn resolve(
    operator: &RecordingAdmin<'_>,
    plan: &OperatorPlan,
    interface: &Name,
    dead_letter: &DeadLetter,
    random: &mut StdRng,
) {
    let action = if random.random_range(0..100) < plan.discard_percent {
        OperatorAction::Discard
    } else {
        OperatorAction::Redrive {
            in_place_only: random.random_range(0..100) < plan.in_place_percent,
            from_original: random.random_bool(0.3),
        }
    };
    let sequence = dead_letter.sequence;
    let destination = dead_letter.destination.as_str();
    let resolved = async {
        let OperatorAction::Redrive {
            in_place_only,
            from_original,
        } = action
        else {
            let admin = &operator.admin;
            admin
                .discard_dead_letter(interface, sequence, destination)
                .await?;
            return Ok(OperateResult::Discarded);
        };
        let request = RedriveDeadLetterRequest {
            interface: interface.to_string(),
            sequence,
            destination: destination.to_owned(),
            in_place_only,
            edit: from_original.then(|| MessageEdit {
                from_original,
                ..MessageEdit::default()
            }),
            out_of_order: true,
            ..Default::default()
        };
        let redriven = operator.admin.redrive_dead_letter_with(request).await?;
        Ok(OperateResult::Redriven {
            in_place: redriven.in_place,
            sequence: redriven.sequence,
            overtaken: redriven.overtaken_by_key,
        })
    };
    let about = (sequence, uuid_of(&dead_letter.message_id), destination);
    let result = operator.call(interface, about, action, resolved).await;
    let counted = matches!(
        result,
        OperateResult::Discarded | OperateResult::Redriven { .. }
    );
    if dead_letter.parked && counted {
        operator.event_log.record(EventBody::Unlawful {
            interface: interface.clone(),
            guarantee: 10,
            text: format!("sequence {sequence} was changed by itself while its key was held"),
        });
    }
}

/// Skips a failed message that is not yet released, redrives or discards an earlier dead letter with the same key if
/// there is one, and then retries the skipped message. Returns false if no such message was found.
async fn revise_one(
    operator: &RecordingAdmin<'_>,
    plan: &OperatorPlan,
    interface: &Name,
    random: &mut StdRng,
) -> bool {
    let Ok(there) = operator.admin.get_interface(interface).await else {
        return false;
    };
    let list = |after| operator.admin.list_dead_letters(interface, after, PAGE);
    let (Ok(oldest), Ok(unreleased)) = (list(0).await, list(there.watermark).await) else {
        return false;
    };
    let of_stages = unreleased.dead_letters.iter();
    let Some(failed) = of_stages
        .filter(|it| it.destination.is_empty())
        .choose(random)
    else {
        return false;
    };
    let decide = async |wish| {
        let selector = MessageSelector::Sequence(failed.sequence);
        if let Ok(message) = operator.admin.get_message(interface, selector).await {
            let held = Held {
                interface: interface.to_string(),
                sequence: failed.sequence,
                turn: message.turn,
                ..Held::default()
            };
            operator.decide(&held, &wish).await;
        }
    };
    decide(PlannedDecision::Skip).await;
    let mut oldest = oldest.dead_letters.iter();
    if let Some(earlier) = oldest.find(|it| it.key == failed.key && it.origin < failed.origin) {
        resolve(operator, plan, interface, earlier, random).await;
    }
    decide(PlannedDecision::Retry).await;
    true
}

/// Resolves a random held message or key, and returns false if nothing is held. To test compare-and-set, it sometimes
/// decides twice, or first decides with the stale generation of the previous hold, kept in `decided`.
async fn decide_one(
    operator: &RecordingAdmin<'_>,
    interface: &Name,
    decided: &mut Option<Held>,
    random: &mut StdRng,
) -> bool {
    let request = ListHeldRequest {
        prefix: interface.to_string(),
        ..ListHeldRequest::default()
    };
    let Ok(list) = operator.admin.list_held(request).await else {
        return false;
    };
    let mut held = list.held;
    held.retain(|held| held.interface == **interface && held.expired_orders == 0);
    if held.is_empty() {
        return false;
    }
    let held = held.swap_remove(random.random_range(0..held.len()));
    let wish = |random: &mut StdRng| match random.random_range(0..3) {
        0 => PlannedDecision::Retry,
        1 => PlannedDecision::Skip,
        // The new payload contains no scripted instructions for workers or consumers, so the edited message succeeds.
        _ => PlannedDecision::Edit(MessageScript::default().payload(0, random)),
    };
    let before = decided.take().filter(|before| {
        (&before.interface, &before.key) == (&held.interface, &held.key) && !held.key.is_empty()
    });
    if let Some(before) = before {
        operator.decide(&before, &wish(random)).await;
    }
    operator.decide(&held, &wish(random)).await;
    if random.random_bool(0.5) {
        operator.decide(&held, &wish(random)).await;
    }
    *decided = Some(held);
    true
}

/// Cancels a random unreleased message for all destinations, or a released but unacknowledged message for the first
/// destination. Returns false if there is no candidate.
async fn cancel_one(operator: &RecordingAdmin<'_>, interface: &Name, random: &mut StdRng) -> bool {
    let Ok(there) = operator.admin.get_interface(interface).await else {
        return false;
    };
    let destination = if random.random_bool(0.5) {
        None
    } else {
        // Avoid destinations with held keys. For a parked message, a watch would report both the cancellation and the
        // skip marker, but the checks expect one outcome.
        there.destinations.first().filter(|it| it.held_keys == 0)
    };
    let (name, after, through) = match destination {
        None => ("", there.watermark, there.last_sequence),
        Some(destination) => (
            destination.name.as_str(),
            destination.checkpoint,
            there.watermark,
        ),
    };
    if after == through {
        return false;
    }
    let sequence = random.random_range(after + 1..=through);
    operator.cancel(interface, sequence, name).await;
    true
}

/// Makes a bulk redrive, resends a range of messages, or briefly pauses or drains the interface. Returns false if it
/// did nothing.
async fn change_many(operator: &RecordingAdmin<'_>, interface: &Name, random: &mut StdRng) -> bool {
    let Ok(there) = operator.admin.get_interface(interface).await else {
        return false;
    };
    match random.random_range(0..3) {
        0 => {
            let limit = random.random_range(1..20);
            operator.redrive_all(interface, limit).await;
        }
        1 => {
            let destination = &there.destinations[random.random_range(0..there.destinations.len())];
            if destination.checkpoint == 0 {
                return false;
            }
            let from = random.random_range(1..=destination.checkpoint);
            let through = (from + random.random_range(0..10)).min(destination.checkpoint);
            let name = &destination.name;
            operator.resend(interface, name, (from, through)).await;
        }
        _ => {
            let drain = random.random_bool(0.5);
            operator.set_pause(&there, !drain, drain).await;
            tokio::time::sleep(random_duration_around(random, PAUSE_DURATION)).await;
            if let Ok(there) = operator.admin.get_interface(interface).await {
                operator.set_pause(&there, false, false).await;
            }
        }
    }
    true
}

/// Dismisses late rejections of a random destination, or reprocesses a range of messages up to that destination's
/// checkpoint.
async fn repair(operator: &RecordingAdmin<'_>, interface: &Name, random: &mut StdRng) {
    let Ok(there) = operator.admin.get_interface(interface).await else {
        return;
    };
    let served = there.destinations.iter().filter(|it| it.checkpoint > 0);
    let Some(destination) = served.choose(random) else {
        return;
    };
    let from = random.random_range(1..=destination.checkpoint);
    if destination.late_rejections > 0 && random.random_bool(0.4) {
        let rejected = from.next_multiple_of(REJECTED_LATE_EVERY);
        let only = random.random_bool(0.7).then_some(rejected);
        operator.dismiss(interface, &destination.name, only).await;
    } else {
        let through = (from + random.random_range(0..10)).min(destination.checkpoint);
        let only = random.random_bool(0.7).then_some(&*destination.name);
        operator.reprocess(&there, only, (from, through)).await;
    }
}
