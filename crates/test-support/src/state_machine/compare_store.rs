//! Compares the stored rows with the reference model.

use super::compare::{corrects, key, same_status};
use super::model::{Body, InterfaceModel, Model};
use super::store::MapStore;
use ordo_core::{
    BodyId, BodyRef, Header, IndexKey, Key, Production, Rules, Sequence, State, Status,
};
use std::collections::{BTreeMap, BTreeSet};

/// Asserts that the store agrees with the model: every body that is still needed exists, no other body is leaked, and
/// records and events are retained for exactly the right time.
pub fn store(store: &MapStore, state: &State, model: &Model) {
    let mut expected: BTreeSet<Key> = BTreeSet::new();
    for modelled in &model.interfaces {
        let interface = state.interface(modelled.id).expect("the model has it");
        expected.extend(bodies(modelled));
        for message in &modelled.messages {
            if let Some(original) = &message.original
                && modelled.is_stored(message.root)
            {
                let body = BodyId::of(Sequence(message.root)).original();
                let stored = store.body(modelled.id, body, 0).map(|it| it.0);
                assert_eq!(stored.as_ref(), Some(original), "original of {body}");
                expected.insert(Key::Payload(modelled.id, body));
            }
        }
        for (sequence, slot) in interface.slots() {
            let message = modelled.message(sequence.0).expect("in range");
            // Do not check a skipped message. Its body belongs to its dead letter, and a redrive may be modifying that
            // body.
            if !matches!(slot.status, Status::Pending | Status::Ready) {
                continue;
            }
            is_stored(store, modelled, slot.contents(), &message.body);
            let row = store.payload_row(modelled.id, slot.body);
            assert!(
                row.is_some_and(|row| slot.status == Status::Ready
                    || Production.is_stage_input(row, slot.stages_passed())),
                "the payload of {sequence} is of row {row:?}, and it is in stage {}",
                slot.stage.0
            );
        }
        for (there, dead_letter) in &super::store::dead_letters(state, interface.id) {
            let expected = modelled.dead_letter(key(there)).expect("compared already");
            // A dead letter that is being redriven shares the body with the redrive, which may modify the body.
            if expected.redriven_as.is_none() {
                is_stored(
                    store,
                    modelled,
                    dead_letter.contents(),
                    &expected.message.body,
                );
            }
        }
        for (number, there) in modelled.destinations.iter().enumerate() {
            let edited = interface.destinations[number].edited;
            if let (Some(contents), Some((_, body))) = (edited, &there.edited) {
                is_stored(store, modelled, contents, body);
            }
        }
        history(store, modelled);
        terms(store, modelled);
    }
    let there: BTreeSet<Key> = store.body_keys().cloned().collect();
    assert_eq!(
        there, expected,
        "stored bodies, and those that somebody needs"
    );
}

/// Returns the keys of all payload and header rows that must exist. Everything that was stored for an origin and its
/// edits is kept until no part is needed any more.
fn bodies(modelled: &InterfaceModel) -> Vec<Key> {
    let mut keys = Vec::new();
    for (root, edit, writer) in &modelled.stored {
        if !modelled.is_stored(*root) {
            continue;
        }
        let body = BodyId::of(Sequence(*root)).edited(*edit);
        keys.push(match writer {
            None => Key::Payload(modelled.id, body),
            Some(row) => Key::Headers(modelled.id, body, *row),
        });
        if *edit > 0 {
            keys.push(Key::Edits(modelled.id, Sequence(*root)));
        }
    }
    keys
}

/// Asserts that the index finds every retained message by key, and every copy by origin.
fn terms(store: &MapStore, modelled: &InterfaceModel) {
    let there = store.terms(modelled.id);
    if modelled.forgotten == modelled.last() {
        assert!(there.is_empty(), "terms of what is forgotten: {there:?}");
    }
    for sequence in modelled.forgotten + 1..=modelled.last() {
        let message = modelled.message(sequence).expect("in range");
        let key = message.key.as_ref().map(IndexKey::key);
        let origin = IndexKey::origin(Sequence(message.root));
        let origin = (message.root != sequence).then_some(origin);
        for term in key.into_iter().chain(origin) {
            let is_found = there.contains(&(term, Sequence(sequence)));
            assert!(is_found, "{sequence} is not found by {term:?}");
        }
    }
}

fn is_stored(store: &MapStore, modelled: &InterfaceModel, contents: BodyRef, expected: &Body) {
    let of = contents.body;
    let body = store.body(modelled.id, of, contents.header_rows);
    let (payload, headers) = body.unwrap_or_else(|| panic!("the body of {of} is missing"));
    assert_eq!(payload, expected.payload, "payload of {of}");
    let pairs = |of: &[Header]| {
        let pairs = of.iter().map(|h| (h.name.clone(), h.value.clone()));
        pairs.collect::<BTreeMap<_, _>>()
    };
    assert_eq!(pairs(&headers), pairs(&expected.headers), "headers of {of}");
}

fn history(store: &MapStore, modelled: &InterfaceModel) {
    for sequence in 1..=modelled.last() {
        let message = modelled.message(sequence).expect("in range");
        let forgotten = !modelled.has_history(sequence);
        let record = store.record(modelled.id, Sequence(sequence));
        assert_eq!(
            record.is_some(),
            message.is_finished() && !forgotten,
            "record of {sequence}"
        );
        if let Some(record) = record {
            assert_eq!(record.message_id, message.id, "recorded id of {sequence}");
            assert!(
                if modelled.dropped.contains(&sequence) {
                    record.status == ordo_core::Status::Cancelled
                } else {
                    same_status(record.status, message.status)
                },
                "recorded status of {sequence}"
            );
            let of = record.corrects.map(|s| s.0);
            assert_eq!(of, corrects(modelled, message), "{sequence} corrected");
            assert_eq!(
                Some(record.finished.0),
                message.finished_at,
                "end of {sequence}"
            );
        }
        let expected = if forgotten { &[][..] } else { &message.events };
        let events = store.events(modelled.id, Sequence(sequence));
        assert_eq!(events, expected, "events of {sequence}");
    }
    assert!(
        store
            .record(modelled.id, Sequence(modelled.last() + 1))
            .is_none()
    );
}
