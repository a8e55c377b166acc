//! Compares everything that is observable in the real state with the reference model.

use super::model::{self, InterfaceModel, Model, ModelWait};
use ordo_core::limits::TRIES_MAX;
use ordo_core::{
    BodyId, BodyRef, ClusterTime, DeadLetterKey, DestinationNumber, Interface, MessageDetails,
    ReleaseWait, Sequence, StageNumber, State, Status,
};
use std::collections::BTreeSet;

pub fn same_status(status: Status, model: model::Status) -> bool {
    match (status, model) {
        (Status::Pending, model::Status::Pending)
        | (Status::Ready, model::Status::Ready)
        | (Status::Filtered, model::Status::Filtered)
        | (Status::Cancelled, model::Status::Cancelled)
        | (Status::Parked, model::Status::Parked) => true,
        (Status::Failed(a), model::Status::Failed(b)) => a == b,
        _ => false,
    }
}

pub fn key(key: &DeadLetterKey) -> (u64, Option<u8>) {
    (key.sequence.0, key.destination.map(|d| d.0))
}

/// Compares everything that can be read from the state with the model.
pub fn state(state: &State, model: &Model) {
    assert_eq!(
        state.cluster_time(),
        ClusterTime(model.time),
        "cluster time"
    );
    assert_eq!(state.wall_time().0, model.wall, "wall time");
    assert_eq!(state.position(), model.position, "the last proposal");
    assert_eq!(
        state.interfaces().count(),
        model.interfaces.len(),
        "interfaces"
    );
    for modelled in &model.interfaces {
        let interface = state.interface(modelled.id).expect("the model has it");
        assert_eq!(
            state.interface_named(&modelled.name).map(|i| i.id),
            Some(modelled.id)
        );
        assert_eq!(
            interface.config_version, modelled.version,
            "configuration version"
        );
        let mut config = (*interface.config).clone();
        config.numbered_stages.clear();
        assert_eq!(config, modelled.config, "configuration");
        counters(interface, modelled);
        waits(interface, modelled);
        stages(interface, modelled, state.cluster_time());
        held_keys(interface, modelled);
        orders(interface, modelled);
        slots(interface, modelled);
        destinations(interface, modelled);
        dead_letters(state, interface, modelled);
        known(interface, modelled);
        deliverable_contents(interface, modelled);
    }
}

/// Closes in the model each late rejection that the real state has closed, provided that the message has a later copy.
/// The model does not specify at which point in the copy's processing the rejection closes.
pub fn follow_closed_rejections(state: &State, model: &mut Model) {
    for modelled in &mut model.interfaces {
        let interface = state.interface(modelled.id).expect("the model has it");
        for (number, expected) in modelled.destinations.iter_mut().enumerate() {
            let open = &interface.destinations[number].extension.replies.late;
            expected.rejected_late.retain(|sequence| {
                let (before, later) = modelled.messages.split_at(*sequence as usize);
                let is_copy =
                    |m: &model::Message| before.last().is_some_and(|it| it.root == m.root);
                open.iter().any(|it| it.0.0 == *sequence) || !later.iter().any(is_copy)
            });
        }
        modelled.release_rejected();
    }
}

fn counters(interface: &Interface, modelled: &InterfaceModel) {
    let of = |status: fn(&model::Status) -> bool| {
        let released = modelled.messages.iter().filter(|m| m.released);
        released.filter(|m| status(&m.status)).count() as u64
    };
    assert_eq!(interface.last_sequence.0, modelled.last(), "last sequence");
    assert_eq!(interface.watermark.0, modelled.watermark(), "watermark");
    assert_eq!(
        interface.finished_through().0,
        modelled.finished(),
        "finished"
    );
    assert_eq!(
        interface.window(),
        modelled.last() - modelled.watermark(),
        "window"
    );
    assert_eq!(
        interface.backlog(),
        modelled.watermark() - modelled.finished(),
        "backlog"
    );
    assert_eq!(
        interface.failed,
        of(|s| matches!(s, model::Status::Failed(_))),
        "failed"
    );
    assert_eq!(
        interface.filtered,
        of(|s| *s == model::Status::Filtered),
        "filtered"
    );
    assert_eq!(
        interface.forgotten_through.0, modelled.forgotten,
        "forgotten"
    );
    assert_eq!(
        interface.failures_in_a_row, modelled.failures,
        "failures in a row"
    );
    let gone = interface.bodies_forgotten_through.0;
    assert_eq!(gone, modelled.payloads_gone, "payloads kept");
    let producers = interface
        .producers
        .iter()
        .map(|(name, p)| (name.clone(), p.last, p.message_id, p.sequence.map(|s| s.0)));
    let mut expected: Vec<_> = modelled
        .producers
        .iter()
        .map(|p| (p.name.clone(), p.last, p.message_id, p.sequence))
        .collect();
    expected.sort();
    assert_eq!(producers.collect::<Vec<_>>(), expected, "producers");
}

/// Compares the reason for which the first unreleased message is waiting.
fn waits(interface: &Interface, modelled: &InterfaceModel) {
    let next = interface.watermark.next();
    let waits = interface
        .slot(next)
        .and_then(|slot| interface.wait_of(slot));
    let expected = modelled
        .message(next.0)
        .and_then(|m| modelled.wait_reason(m));
    let expected = expected.map(|expected| match expected {
        ModelWait::Stage => ReleaseWait::Stage,
        ModelWait::Operator => ReleaseWait::Operator,
        ModelWait::Until(ms) => ReleaseWait::Until(ms),
        ModelWait::Capacity => ReleaseWait::DeadLetters,
    });
    assert_eq!(waits, expected, "what {next} waits for");
}

fn stages(interface: &Interface, modelled: &InterfaceModel, now: ClusterTime) {
    assert_eq!(
        interface.time_ms(now),
        modelled.clock,
        "the interface's clock"
    );
    for (number, expected) in modelled.stages.iter().enumerate() {
        let stage = StageNumber(u8::try_from(number).expect("small"));
        let at = |what: &str| format!("{what} of stage {number}");
        assert_eq!(interface.stage_name(stage), expected.config.name);
        if !modelled.list.contains(&number) {
            let messages = modelled
                .messages
                .iter()
                .filter(|it| it.status == super::model::Status::Pending && it.redrive_of.is_none());
            let messages = messages.filter(|it| it.stages_left().contains(&number));
            let dead_letters = modelled
                .dead_letters
                .iter()
                .filter(|it| it.message.stages_left().contains(&number));
            let (_, found) = interface
                .removed_stages()
                .find(|it| it.0 == stage)
                .unwrap_or_default();
            assert_eq!(found.messages, messages.count() as u64);
            assert_eq!(found.dead_letters, dead_letters.count() as u64);
        }
        let clock = interface.stage_time_ms(stage, now);
        assert_eq!(clock, expected.clock, "{}", at("clock"));
        let generation = interface.stages.get(&stage).map_or(0, |s| s.generation);
        assert_eq!(generation, expected.generation, "{}", at("generation"));
        let over = expected.outages + u32::from(expected.outage.is_some());
        assert_eq!(interface.outages(stage), over, "{}", at("outages"));
        let seen = interface.outage(stage).map(|there| {
            let times = (there.until.0, there.pause_ms, there.probes);
            (times, there.reason.clone())
        });
        let outage = expected.outage.as_ref().map(|there| {
            let times = (there.until, there.pause, there.probes);
            (times, there.reason.clone())
        });
        assert_eq!(seen, outage, "{}", at("outage"));
        let probe = interface.probe(stage).map(|s| s.0);
        assert_eq!(probe, modelled.probe(number), "{}", at("probe"));
    }
    let configured = modelled.stages.len();
    let mut numbers = interface.stages.keys();
    assert!(
        numbers.all(|stage| usize::from(stage.0) < configured),
        "a stage that is gone"
    );
}

fn held_keys(interface: &Interface, modelled: &InterfaceModel) {
    assert_eq!(interface.held_key_count(), modelled.held.len(), "held keys");
    for expected in &modelled.held {
        let scope = expected.scope.map(DestinationNumber);
        let held = interface
            .holds(scope)
            .get(&expected.key)
            .expect("the key is held");
        let seen = (held.generation, held.failed.0);
        assert_eq!(
            seen,
            (expected.generation, expected.failed),
            "hold of a key"
        );
        let parked = modelled.parked(expected);
        let seen: Vec<_> = interface
            .parked(scope, &expected.key)
            .map(|s| s.0)
            .collect();
        assert_eq!(seen, parked, "parked messages in order of their origins");
        assert_eq!(
            interface.parked_count(scope, &expected.key),
            parked.len(),
            "number of them"
        );
    }
}

/// Compares the storage id and the sizes of a message's payload and headers.
fn contents(contents: BodyRef, message: &model::Message, at: &str) {
    let body = BodyId::of(Sequence(message.root)).edited(message.edit);
    assert_eq!(contents.body, body, "body {at}");
    let set = (contents.header_count.into(), contents.header_bytes.into());
    assert_eq!(set, message.headers_set, "headers {at}");
    let length = message.body.payload.len();
    assert_eq!(
        contents.payload_bytes as usize, length,
        "payload bytes {at}"
    );
}

/// Compares the rarely used fields of a message, which are boxed in `MessageDetails`.
fn details(details: Option<&MessageDetails>, message: &model::Message, at: &str) {
    let none = MessageDetails::default();
    let details = details.unwrap_or(&none);
    assert_eq!(details.key, message.key, "key {at}");
    let resend_of = details.resend_of.map(|s| s.0);
    assert_eq!(resend_of, message.resend_of, "resend_of {at}");
    let only_for: Vec<_> = details.only_for.numbers().map(|d| d.0).collect();
    let named = message.only_for.as_deref().unwrap_or_default();
    assert_eq!(only_for, named, "only_for {at}");
    let ledgers = (u32::from(details.timeouts), details.deferrals);
    let expected = (message.timeouts, message.deferrals);
    assert_eq!(ledgers, expected, "time-outs and deferrals {at}");
    assert_eq!(*details.defer_state, *message.defer_state, "state {at}");
    assert_eq!(details.deadline_ms, message.deadline, "deadline {at}");
    assert_eq!(
        details.failed_at_ms, message.failed_at,
        "time of failure {at}"
    );
    assert_eq!(details.given_up, message.given_up, "given up {at}");
    assert_eq!(details.sender, message.sender, "sender {at}");
}

/// Returns the sequence of the discarded message that `message` corrects. A copy corrects the same message as its
/// origin.
pub fn corrects(modelled: &InterfaceModel, message: &model::Message) -> Option<u64> {
    modelled.message(message.root).expect("in range").corrects
}

fn slots(interface: &Interface, modelled: &InterfaceModel) {
    for sequence in 1..=modelled.last() {
        let message = modelled.message(sequence).expect("in range");
        let slot = interface.slot(Sequence(sequence));
        assert_eq!(slot.is_none(), message.is_finished(), "slot of {sequence}");
        let Some(slot) = slot else { continue };
        let at = |what: &str| format!("{what} of {sequence}");
        assert_eq!(slot.message_id, message.id, "{}", at("id"));
        assert_eq!(slot.digest, message.digest, "{}", at("digest"));
        assert!(
            same_status(slot.status, message.status),
            "status of {sequence}: {:?}, expected {:?}",
            slot.status,
            message.status
        );
        assert_eq!(usize::from(slot.stage.0), message.stage, "{}", at("stage"));
        assert_eq!(
            slot.stage_times().len(),
            message.stages_passed(),
            "{}",
            at("stage times")
        );
        assert_eq!(slot.turn.0, message.turn, "{}", at("turn"));
        assert_eq!(
            u32::from(slot.attempts),
            message.attempts,
            "{}",
            at("attempts")
        );
        assert_eq!(u32::from(slot.losses), message.losses, "{}", at("losses"));
        assert_eq!(slot.not_before.0, message.not_before, "{}", at("back-off"));
        let redrive_of = slot.redrive_of().map(key);
        assert_eq!(redrive_of, message.redrive_of, "{}", at("redrive_of"));
        assert_eq!(
            interface.corrects(slot).map(|s| s.0),
            corrects(modelled, message),
            "{}",
            at("corrects")
        );
        contents(slot.contents(), message, &at(""));
        details(slot.details.as_deref(), message, &at(""));
        assert_eq!(
            slot.outages_before(),
            message.outages_before,
            "{}",
            at("outages")
        );
        for number in 0..modelled.destinations.len() {
            let destination = DestinationNumber(u8::try_from(number).expect("small"));
            let is_for = slot.destinations.contains(destination);
            assert_eq!(is_for, message.is_for(number), "{}", at("destinations"));
            if modelled.is_removed(number) {
                continue;
            }
            let rejected = message.ends[number] == Some(model::DeliveryEnd::Rejected);
            assert_eq!(
                slot.rejected.contains(destination),
                rejected,
                "{}",
                at("rejected")
            );
        }
    }
}

fn destinations(interface: &Interface, modelled: &InterfaceModel) {
    assert_eq!(
        interface.destinations.len(),
        modelled.destinations.len(),
        "destinations"
    );
    for (number, expected) in modelled.destinations.iter().enumerate() {
        let there = &interface.destinations[number];
        let at = |what: &str| format!("{what} of destination {number}");
        assert_eq!(
            there.is_removed(),
            modelled.is_removed(number),
            "{}",
            at("removal")
        );
        assert_eq!(
            there.checkpoint.0,
            modelled.checkpoint(number),
            "{}",
            at("checkpoint")
        );
        assert_eq!(there.epoch.0, expected.epoch, "{}", at("epoch"));
        let holder = there.holder.as_ref().map(|h| (h.consumer, h.name.clone()));
        assert_eq!(holder, expected.holder, "{}", at("holder"));
        assert_eq!(
            there.suspended_until.0,
            expected.suspended_until,
            "{}",
            at("suspension")
        );
        assert_eq!(there.attempts, expected.attempts, "{}", at("attempts"));
        assert_eq!(there.reason, expected.reason, "{}", at("reason"));
        assert_eq!(there.repeats, expected.repeats, "{}", at("repeats"));
        assert_eq!(there.turn.0, expected.turn, "{}", at("turn"));
        let tries = there.tries.iter();
        let tries: Vec<_> = tries
            .map(|there| (there.kind, there.at.0, there.reason.clone()))
            .collect();
        let first = expected.tries.len().saturating_sub(TRIES_MAX);
        assert_eq!(tries, expected.tries[first..], "{}", at("tries"));
        let refused = there.refused.map(|refused| (refused.cause, refused.at_ms));
        assert_eq!(refused, expected.refused, "{}", at("refusal"));
        let edits = there.edited.map(|contents| contents.body.edits());
        let edited = expected.edited.as_ref().map(|(edits, _)| *edits);
        assert_eq!(edits, edited, "{}", at("edit"));
        assert_eq!(there.delivered, expected.delivered, "{}", at("delivered"));
        assert_eq!(there.skipped, expected.skipped, "{}", at("skipped"));
        let more = &there.extension;
        assert_eq!(more.losses, expected.losses, "{}", at("losses"));
        let failures = more.failures_in_a_row;
        assert_eq!(failures, expected.failures, "{}", at("failures"));
        let holds: Vec<_> = more
            .operator_holds
            .iter()
            .map(|it| it.reason.clone())
            .collect();
        assert_eq!(holds, expected.operator_holds, "{}", at("holds"));
        let late: BTreeSet<_> = more.replies.late.iter().map(|it| it.0.0).collect();
        assert_eq!(late, expected.rejected_late, "{}", at("late rejections"));
        let sendable = interface.sendable_through(DestinationNumber(number as u8));
        assert_eq!(sendable.0, modelled.sendable(number), "{}", at("sendable"));
    }
}

fn dead_letters(state: &State, interface: &Interface, modelled: &InterfaceModel) {
    let dead_letters = super::store::dead_letters(state, interface.id);
    let keys: BTreeSet<_> = dead_letters.iter().map(|(at, _)| key(at)).collect();
    let expected: BTreeSet<_> = modelled
        .dead_letters
        .iter()
        .map(|dead_letter| dead_letter.key)
        .collect();
    assert_eq!(keys, expected, "dead letters");
    for (there, dead_letter) in &dead_letters {
        let expected = modelled
            .dead_letter(key(there))
            .expect("the keys are the same");
        let at = |what: &str| format!("{what} of dead letter {there:?}");
        assert_eq!(dead_letter.message_id, expected.message.id, "{}", at("id"));
        assert_eq!(
            dead_letter.digest,
            expected.message.digest,
            "{}",
            at("digest")
        );
        assert_eq!(
            usize::from(dead_letter.stage.0),
            expected.message.stage,
            "{}",
            at("stage")
        );
        assert_eq!(dead_letter.cause, expected.cause, "{}", at("cause"));
        assert_eq!(
            dead_letter.attempts,
            expected.attempts,
            "{}",
            at("attempts")
        );
        assert_eq!(dead_letter.losses, expected.losses, "{}", at("losses"));
        assert_eq!(dead_letter.reason, expected.reason, "{}", at("reason"));
        assert_eq!(
            dead_letter.redriven_as.map(|s| s.0),
            expected.redriven_as,
            "{}",
            at("redriven_as")
        );
        let redrive_of = dead_letter.redrive_of.as_ref().map(key);
        assert_eq!(
            redrive_of,
            expected.message.redrive_of,
            "{}",
            at("redrive_of")
        );
        contents(dead_letter.contents(), &expected.message, &at(""));
        details(dead_letter.details.as_deref(), &expected.message, &at(""));
        assert_eq!(dead_letter.outages, expected.outages, "{}", at("outages"));
        assert_eq!(dead_letter.parked, expected.parked, "{}", at("parked"));
        for number in 0..modelled.destinations.len() {
            let destination = DestinationNumber(u8::try_from(number).expect("small"));
            let is_for = dead_letter.destinations.contains(destination);
            assert_eq!(
                is_for,
                expected.message.is_for(number),
                "{}",
                at("destinations")
            );
        }
    }
    assert_eq!(
        interface.dead_letters_full(),
        modelled.over_cap(),
        "dead letters over their cap"
    );
}

/// Asserts that the state remembers exactly the same message ids for deduplication as the model.
fn known(interface: &Interface, modelled: &InterfaceModel) {
    assert_eq!(
        interface.known_from().0,
        modelled.dedup_evicted_through + 1,
        "known from"
    );
    assert_eq!(
        interface.unreceived_messages(),
        modelled.unreceived.len() as u64,
        "unreceived"
    );
    for message in &modelled.messages {
        let there = interface.sequence_of(message.id).map(|s| s.0);
        assert_eq!(there, modelled.known(message.id), "known id {}", message.id);
    }
}

/// Compares what each destination's consumer would receive for the sequences from checkpoint + 1 to the watermark.
fn deliverable_contents(interface: &Interface, modelled: &InterfaceModel) {
    for (number, destination) in interface.destinations.iter().enumerate() {
        let at = DestinationNumber(u8::try_from(number).expect("small"));
        for sequence in destination.checkpoint.0 + 1..=interface.watermark.0 {
            let slot = interface
                .slot(Sequence(sequence))
                .expect("it is not finished");
            let expected = modelled.content_for(sequence, number);
            let same = match (slot.destinations.contains(at), slot.status_for(at)) {
                (false, _) => expected == model::DeliveredContent::Nothing,
                (true, Status::Ready) => expected == model::DeliveredContent::Message,
                (true, status) => {
                    matches!(expected, model::DeliveredContent::Skip(skipped) if same_status(status, skipped))
                }
            };
            assert!(
                same,
                "{sequence} at destination {number}: expected {expected:?}"
            );
        }
    }
}

fn orders(interface: &Interface, modelled: &InterfaceModel) {
    assert_eq!(interface.orders.len(), modelled.orders.len(), "orders");
    let expired = modelled.orders.iter().filter(|order| order.expired);
    assert_eq!(interface.expired_orders, expired.count(), "all left open");
    for modelled in &modelled.orders {
        let order = &interface.orders[&modelled.id];
        let items = order.in_order().into_iter();
        let items =
            items.map(|(key, item)| (key.to_owned(), item.digest, item.payload_bytes as usize));
        assert_eq!(items.collect::<Vec<_>>(), modelled.items, "items");
        assert_eq!(order.bytes, modelled.bytes(), "bytes of an order");
        assert_eq!(order.row.expires.0, modelled.until, "end of an order");
        assert_eq!(
            order.row.expired_at.is_some(),
            modelled.expired,
            "left open"
        );
        assert_eq!(order.row.key, modelled.key, "key of an order");
    }
}
