//! The data directory of a node of version 0.1.0 is read by this version: its state, its log and its snapshot.
//! `tests/data/README.md` says what is in it, and how it was made.

use crate::state_snapshot::transfer;
use crate::state_support::{Running, open_log};
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftStateMachine};
use ordo_core::{
    DestinationNumber, EventKind, FailCause, Interface, Sequence, State, Status, TryKind, Turn,
    invariants,
};
use ordo_storage::StateStore;
use std::process::Command;
use tempfile::TempDir;

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/0.1.0.tar.gz");
/// The last entry that is in the stored state. Later ones are in the log only.
const STORED: u64 = 100;

fn unpacked() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.args(["-xzf", ARCHIVE, "-C"]).arg(directory.path());
    assert!(tar.status().unwrap().success());
    directory
}

#[tokio::test]
async fn the_state_of_0_1_0_is_loaded_and_its_log_goes_on_from_there() {
    let directory = unpacked();
    let mut running = Running::open(directory.path()).unwrap();
    assert_eq!(running.store.applied().index(), STORED);
    let (mut log, thread) = open_log(directory.path());
    let there = log.get_log_state().await.unwrap();
    let purged = there.last_purged_log_id;
    running.store.check_purged(purged).unwrap();
    let last = there.last_log_id.unwrap().index;
    let mut reader = log.get_log_reader().await;
    let entries = reader.try_get_log_entries(STORED + 1..=last).await.unwrap();
    assert_eq!(entries.len() as u64, last - STORED);
    running.apply(entries).await.unwrap();
    drop((reader, log));
    thread.join();
    check(&running).await;
    running.stop().await;
    // Some of the rows are those of this version now.
    let running = Running::open(directory.path()).unwrap();
    assert_eq!(running.store.applied().index(), last);
    check(&running).await;
    running.stop().await;
}

#[tokio::test]
async fn a_snapshot_of_0_1_0_is_sent_and_installed() {
    let directory = unpacked();
    let other = tempfile::tempdir().unwrap();
    let mut here = Running::open(directory.path()).unwrap();
    let mut there = Running::open(other.path()).unwrap();
    let snapshot = here.machine.get_current_snapshot().await.unwrap().unwrap();
    transfer(&snapshot, &mut there).await;
    assert_eq!(there.store.applied(), here.store.applied());
    assert_eq!(there.hash().await, here.hash().await);
    here.stop().await;
    there.stop().await;
}

async fn check(running: &Running<()>) {
    let state = running.handle.query(|view| view.state.clone());
    let state: State = state.await.unwrap();
    invariants::check(&state).unwrap();
    let interfaces = state.interfaces_by_name("").map(|there| &*there.name);
    assert!(interfaces.eq(["orders", "radiology", "till"]));
    let named = |name| state.interface_named(name).unwrap();
    check_orders(named("orders"), &running.store);
    check_radiology(named("radiology"), &running.store);
    check_till(named("till"), &running.store);
}

/// Checks payload and headers of an unfinished message.
fn check_body(
    (interface, store): (&Interface, &StateStore),
    sequence: u64,
    payload: &str,
    headers: &[(&str, &str)],
) {
    let slot = interface.slot(Sequence(sequence)).unwrap();
    let body = store.body(interface.id, slot.body, slot.header_rows);
    let body = body.unwrap().unwrap();
    assert_eq!(body.payload, payload);
    let pairs = body.headers.iter();
    let pairs = pairs.map(|there| (there.name.as_str(), there.value.as_str()));
    assert_eq!(pairs.collect::<Vec<_>>(), headers);
}

fn check_orders(orders: &Interface, store: &StateStore) {
    let stages = orders.config.stages.iter().map(|stage| &*stage.name);
    assert!(stages.eq(["check", "price"]));
    assert_eq!((orders.config_version, orders.config.window), (2, 500));
    assert_eq!(orders.last_sequence, Sequence(11));
    assert_eq!(orders.watermark, Sequence(6));
    assert_eq!((orders.failed, orders.filtered), (2, 1));
    let counted = orders.destinations.iter();
    let counted = counted.map(|there| (there.checkpoint.0, there.delivered, there.skipped));
    assert!(counted.eq([(6, 2, 4), (3, 1, 2)]), "shop and archive");

    let failed = Status::Failed(FailCause::Rejected);
    let slots = orders
        .slots()
        .map(|(sequence, slot)| (sequence.0, slot.stage.0, slot.status));
    assert!(slots.eq([
        (4, 2, Status::Ready),
        (5, 0, failed),
        (6, 2, Status::Ready),
        (7, 1, Status::Pending),
        (8, 2, Status::Ready),
        (9, 0, failed),
        (10, 0, Status::Pending),
        (11, 0, Status::Pending),
    ]));
    let head = orders.slot(Sequence(7)).unwrap();
    assert_eq!((head.attempts, head.losses), (1, 1));
    let web = ("channel", "web");
    check_body((orders, store), 7, "checked slow nuts", &[web]);
    check_body((orders, store), 10, "bad pears", &[web]);
    let phone = [("channel", "phone"), ("rush", "yes")];
    check_body((orders, store), 11, "good kiwis", &phone);

    let shop = Some(DestinationNumber(0));
    let whole = |at| {
        (
            at,
            store.stored_dead_letter(orders.id, at).unwrap().unwrap(),
        )
    };
    let dead_letters = orders
        .dead_letters
        .iter()
        .map(|dead_letter| whole(dead_letter.at()));
    let dead_letters: Vec<_> = dead_letters.collect();
    let dead_letters = dead_letters.iter().map(|(key, dead_letter)| {
        let redriven_as = dead_letter.redriven_as.map(|sequence| sequence.0);
        (
            key.sequence.0,
            key.destination,
            &*dead_letter.reason,
            redriven_as,
        )
    });
    assert!(dead_letters.eq([
        (2, None, "not sold here", Some(10)),
        (4, shop, "no plums please", None),
        (9, None, "not sold here", None),
    ]));
    let record = store.record(orders.id, Sequence(1)).unwrap().unwrap();
    assert_eq!((record.status, record.config_version), (Status::Ready, 1));
    let events = store.events(orders.id, Sequence(7)).unwrap();
    let events = events
        .iter()
        .map(|event| (event.kind, &*event.place, &*event.reason));
    assert!(events.eq([
        (EventKind::Retried, "price", "no price yet"),
        (EventKind::Lost, "price", "worker pricer went away"),
    ]));
}

fn check_radiology(radiology: &Interface, store: &StateStore) {
    assert_eq!(radiology.last_sequence, Sequence(4));
    assert_eq!(radiology.watermark, Sequence(4));
    let lab = &radiology.destinations[0];
    assert!(lab.is_held() && lab.holder.is_none());
    assert_eq!((lab.checkpoint, lab.repeats), (Sequence(0), 2));
    assert_eq!(lab.turn, Turn(2));
    let tries = lab.tries.iter().map(|one| (one.kind, &*one.reason));
    assert!(tries.eq([(TryKind::Sent, "no acknowledgement within 300ms"); 2]));

    assert!(radiology.dead_letters.is_empty(), "it was discarded");
    let corrected = radiology.slot(Sequence(3)).unwrap();
    assert_eq!(radiology.corrects(corrected), Some(Sequence(2)));
    let payload = "MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|2|P|2.5\rPID|1||1002\rORC|NW|4711\r\
                   OBR|1|4711||X^Chest|S\rZOR|1|1|STAT|general\r";
    let headers = [
        ("message_type", "ORM^O01"),
        ("control_id", "2"),
        ("lab", "general"),
        ("priority", "stat"),
    ];
    check_body((radiology, store), 3, payload, &headers);
}

fn check_till(till: &Interface, store: &StateStore) {
    assert_eq!(till.last_sequence, Sequence(120));
    let producer = &till.producers["till-7"];
    assert_eq!(
        (producer.last, producer.sequence),
        (120, Some(Sequence(120)))
    );
    let books = &till.destinations[0];
    assert_eq!((books.checkpoint, books.delivered), (Sequence(110), 110));
    assert_eq!(books.holder.as_ref().unwrap().name, "books");
    assert_eq!(books.reason, "the books are closed");
    assert!(!books.is_held());
    check_body((till, store), 111, "receipt 111", &[]);
}
