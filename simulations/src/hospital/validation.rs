//! A clinic whose orders pass a stage and reach a receiver that both reject finally. The validator restarts, and is
//! often slower than the gateways wait. No order may be accepted and then rejected unless the status shows it.
//!
//! No rejection that the sender was told of may be offered for sending, and an order that is validated again must be
//! filed once.

use super::wards::exchange;
use super::{CLINIC_PORT, Hospital, Phase, REVALIDATED, TOLD, UNTOLD, until};
use ordo_client::proto::{
    DeadLetterCause, DestinationConfig, InterfaceConfig, ListHeldRequest, OnReject, StageConfig,
};
use ordo_client::{Admin, Outcome, SubscribeTo};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

pub(super) const INTERFACE: &str = "clinic";
const STAGE: &str = "validate";
/// How long the gateways wait for the stage, in milliseconds.
pub(super) const REPLY_WITHIN_MS: u64 = 400;
/// The number of valid orders with which the clinic ends, so that no alarm about rejections outlasts them.
const LAST_VALID: u64 = 6;

/// What the validator and the receiver make of an order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Valid,
    Invalid,
    /// The validator rejects the order once, like a faulty release that is then rolled back.
    Misjudged,
    /// The receiver rejects the order.
    Unknown,
}

#[derive(Clone, Copy)]
struct ClinicOrder {
    fate: Fate,
    validation_ms: u64,
    /// Whether the last reply was an acceptance; `None` before the first.
    is_accepted: Option<bool>,
    is_rejected: bool,
    times_filed: u32,
}

/// What the clinic, the validator and the receiver have seen.
#[derive(Default)]
pub(super) struct ClinicRecord {
    /// The orders by their numbers.
    orders: Vec<ClinicOrder>,
    /// The order of each sequence that the validator has had.
    by_sequence: BTreeMap<u64, usize>,
    is_done: bool,
}

pub(super) fn config() -> InterfaceConfig {
    let on_reject = Some(OnReject::Final.into());
    InterfaceConfig {
        stages: vec![StageConfig {
            name: STAGE.to_owned(),
            on_reject,
            ..Default::default()
        }],
        destinations: vec![DestinationConfig {
            name: "default".to_owned(),
            on_reject,
            ..Default::default()
        }],
        keep_payload_hours: 24,
        keep_original: Some(true),
        ..Default::default()
    }
}

fn number_in(payload: &[u8]) -> usize {
    let text = String::from_utf8_lossy(payload);
    let number = text.trim_end().rsplit('|').next().map(str::parse);
    number.and_then(Result::ok).expect("the clinic wrote it")
}

/// Sends orders until the faults end. Half of the rejected ones are sent once more, unchanged.
pub(super) async fn send(hospital: Rc<Hospital>) -> turmoil::Result {
    use Fate::{Invalid, Misjudged, Unknown, Valid};
    until(|| hospital.phase.get() >= Phase::Faults).await;
    let mut last_valid = 0;
    while last_valid < LAST_VALID {
        let fate = if hospital.phase.get() == Phase::Faults {
            [Valid, Valid, Invalid, Invalid, Misjudged, Unknown][hospital.draw(0..6) as usize]
        } else {
            last_valid += 1;
            Valid
        };
        let order = ClinicOrder {
            fate,
            // Some reports meet the end of the wait, so that either may come first in the log.
            validation_ms: match hospital.draw(0..8) {
                0 => hospital.draw(REPLY_WITHIN_MS - 60..REPLY_WITHIN_MS + 60),
                _ => hospital.draw(0..50),
            },
            is_accepted: None,
            is_rejected: false,
            times_filed: 0,
        };
        let number = hospital.clinic.lock().orders.len();
        hospital.clinic.lock().orders.push(order);
        let mut is_accepted = submit(&hospital, number).await;
        if !is_accepted && hospital.draw(0..2) == 0 {
            is_accepted = submit(&hospital, number).await;
            if is_accepted && fate == Misjudged {
                hospital.notes.count(REVALIDATED);
            }
        }
        hospital.clinic.lock().orders[number].is_accepted = Some(is_accepted);
        hospital.pause(0..800).await;
    }
    hospital.clinic.lock().is_done = true;
    std::future::pending().await
}

/// Sends an order through either gateway until it is accepted or rejected. Returns true if it is accepted.
async fn submit(hospital: &Hospital, number: usize) -> bool {
    let text =
        format!("MSH|^~\\&|HIS|CLINIC|LIS|LAB|20240101||ORM^O01|{number}|P|2.5\rPID|1||{number}");
    loop {
        let gateway = hospital.draw(0..2) as usize;
        match exchange(gateway, CLINIC_PORT, &text).await.as_deref() {
            Some("AA") => return true,
            Some("AR") => return false,
            _ => hospital.pause(50..200).await,
        }
    }
}

/// Runs the validator, which restarts every few seconds until the faults end.
pub(super) async fn validate(hospital: Rc<Hospital>) -> turmoil::Result {
    until(|| hospital.phase.get() > Phase::Preparing).await;
    loop {
        let record = Arc::clone(&hospital.clinic);
        let worker = hospital.cluster().worker().stage(STAGE, move |work| {
            verdict(
                Arc::clone(&record),
                work.sequence(),
                number_in(work.payload()),
            )
        });
        let worker = worker.start()?;
        hospital.pause(1_000..10_000).await;
        until(|| hospital.phase.get() == Phase::Faults).await;
        hospital.notes.line("FAULT the validator restarts");
        drop(worker);
        hospital.pause(0..2_000).await;
    }
}

async fn verdict(record: Arc<Mutex<ClinicRecord>>, sequence: u64, number: usize) -> Outcome {
    record.lock().by_sequence.insert(sequence, number);
    let validation_ms = record.lock().orders[number].validation_ms;
    sleep(Duration::from_millis(validation_ms)).await;
    let order = &mut record.lock().orders[number];
    if order.fate == Fate::Invalid || order.fate == Fate::Misjudged && !order.is_rejected {
        order.is_rejected = true;
        Outcome::reject("no test")
    } else {
        Outcome::complete()
    }
}

/// Runs the receiver, which files each sequence once.
pub(super) async fn receive(hospital: Rc<Hospital>) -> turmoil::Result {
    until(|| hospital.phase.get() > Phase::Preparing).await;
    let consumer = hospital.cluster().consumer().start()?;
    let mut deliveries = consumer.subscribe(SubscribeTo::interface(INTERFACE).credits(1));
    let mut filed = BTreeSet::new();
    while let Some(delivery) = deliveries.next().await {
        let delivery = delivery?;
        if delivery.message().is_some() {
            let order = &mut hospital.clinic.lock().orders[number_in(delivery.payload())];
            if order.fate == Fate::Unknown {
                order.is_rejected = true;
                delivery.reject("no such patient")?;
                continue;
            }
            if filed.insert(delivery.sequence()) {
                order.times_filed += 1;
            }
        }
        delivery.ack();
    }
    Err("the subscription has ended".into())
}

/// Waits until the clinic's orders have ended, and compares the replies with the status.
pub(super) async fn judge(hospital: &Hospital, admin: &Admin) -> turmoil::Result {
    until(|| hospital.clinic.lock().is_done).await;
    loop {
        let interface = admin.get_interface(INTERFACE).await?;
        if interface.destinations[0].checkpoint == interface.last_sequence {
            break;
        }
        sleep(Duration::from_millis(500)).await;
    }
    // A status may be reused for a moment.
    sleep(Duration::from_secs(2)).await;
    let mut sequences = Vec::new();
    for problem in admin.list_problems(Default::default()).await?.problems {
        let request = ListHeldRequest {
            problem_id: problem.id,
            limit: 1_000,
            ..Default::default()
        };
        let held = admin.list_held(request).await?.held.into_iter();
        sequences.extend(
            held.filter(|it| it.interface == INTERFACE)
                .map(|it| it.sequence),
        );
    }
    // The status shows other failures as groups of dead letters.
    let dead_letters = admin.list_dead_letters(INTERFACE, 0, 1_000).await?;
    let lost = dead_letters.dead_letters.iter();
    let lost = lost.filter(|it| it.cause() == DeadLetterCause::Losses);
    sequences.extend(lost.map(|it| it.sequence));
    let record = hospital.clinic.lock();
    let shown = sequences.iter().filter_map(|it| record.by_sequence.get(it));
    let shown: BTreeSet<usize> = shown.copied().collect();
    for (number, order) in record.orders.iter().enumerate() {
        let check = |name, holds| hospital.check(name, holds, ("clinic", number));
        check("a_revalidated_order_is_filed_once", order.times_filed <= 1);
        if order.is_accepted == Some(false) {
            hospital.notes.count(TOLD);
            check("only_a_rejected_order_is_refused", order.is_rejected);
            // After a fault, a copy of the order whose reply nobody reads can reach the cluster last.
            let is_offered = shown.contains(&number) && hospital.plan.is_calm;
            check("a_told_rejection_is_not_offered", !is_offered);
        } else if order.is_rejected && order.times_filed == 0 {
            hospital.notes.count(UNTOLD);
            check(
                "an_accepted_order_is_not_rejected_silently",
                shown.contains(&number),
            );
        }
    }
    Ok(())
}
