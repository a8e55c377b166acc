//! The state store compared with a replica in memory; damage that it refuses; and calls to its observer.

use crate::state_support::{INTERFACES, Running, Script, assert_same, interface_id, log_id};
use bytes::Bytes;
use openraft::storage::RaftStateMachine;
use ordo_core::{BodyId, Command, Entry, PayloadRow, Sequence, State, Status};
use ordo_storage::{
    ApplyBatch, BodyLocation, EntryPayload, Machine, MachineHandle, MachineOptions, MachineStep,
    Observer, StateStore, StateView, StepWatch, StoreError, StoreOptions,
};
use ordo_test_support::MemoryState;
use ordo_test_support::waiting::until;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

#[tokio::test]
async fn a_store_is_at_every_lump_what_a_replica_in_memory_is() {
    let directory = tempfile::tempdir().unwrap();
    let mut script = Script::new(1);
    let mut running = Running::open(directory.path()).unwrap();
    for round in 0..12 {
        running.apply(script.take(1 + round * 7)).await.unwrap();
        assert_same(&running, &script).await;
        // A clean end flushes, and what comes back is all of it.
        running.stop().await;
        running = Running::open(directory.path()).unwrap();
        assert_eq!(running.store.applied().index(), script.index);
        assert_same(&running, &script).await;
    }
    let applied = running.store.applied();
    assert_eq!(applied.last_log_id, Some(log_id(script.index)));
    assert_eq!(*applied.membership.log_id(), Some(log_id(1)));
    assert_eq!(applied.membership.membership().nodes().count(), 2);
    running.stop().await;
}

#[tokio::test]
async fn a_store_in_memory_is_the_same_and_forgets_what_was_not_flushed() {
    let directory = tempfile::tempdir().unwrap();
    let memory = MemoryState::default();
    let mut script = Script::new(2);
    let mut running = Running::in_memory(&memory, directory.path());
    let kept = script.take(100);
    running.apply(kept).await.unwrap();
    running.flush().await.unwrap();
    assert_eq!(running.store.flushed_index(), 100);
    let hash = running.hash().await;
    let more = script.take(20);
    running.apply(more.clone()).await.unwrap();
    assert_same(&running, &script).await;
    // No `stop`: a crash.
    let mut running = Running::in_memory(&memory, directory.path());
    let applied = running.store.applied().index();
    assert!((100..=120).contains(&applied));
    if applied == 100 {
        assert_eq!(running.hash().await, hash);
    }
    let rest = more
        .into_iter()
        .filter(|entry| entry.log_id.index > applied)
        .collect();
    running.apply(rest).await.unwrap();
    assert_same(&running, &script).await;
    running.stop().await;
}

/// Everything that a reader can learn about every message.
fn everything(state: &State, store: &StateStore) -> Vec<String> {
    let mut recorded = Vec::new();
    for interface in (0..INTERFACES).filter_map(|n| state.interface(interface_id(n))) {
        let id = interface.id;
        for at in 1..=interface.last_sequence.0 {
            let record = store.record(id, Sequence(at)).unwrap();
            let events = store.events(id, Sequence(at)).unwrap();
            recorded.push(format!("{id} {at}: {record:?} {events:?}"));
        }
        let slots = interface
            .slots()
            .map(|(_, slot)| (slot.body, slot.header_rows));
        let dead_letters = interface
            .dead_letters
            .iter()
            .map(|dead_letter| state.dead_letter(store, id, dead_letter.at()).unwrap())
            .map(|dead_letter| (dead_letter.body, dead_letter.header_rows));
        for (body, header_rows) in slots.chain(dead_letters) {
            let found = store
                .body(id, body, header_rows)
                .unwrap()
                .expect("what the state knows is stored");
            let headers: Vec<_> = found
                .headers
                .iter()
                .map(|h| format!("{}={}", h.name, h.value))
                .collect();
            recorded.push(format!(
                "{id} {body}: {:x?} {headers:?}",
                &found.payload[..]
            ));
        }
    }
    recorded
}

fn unfinished_bodies(state: &State) -> Vec<BodyLocation> {
    let bodies = state.interfaces().flat_map(|interface| {
        let slots = interface.slots().map(|(_, slot)| slot);
        let needed = slots.filter(|slot| matches!(slot.status, Status::Pending | Status::Ready));
        needed.map(|slot| BodyLocation {
            interface: interface.id,
            body: slot.body,
            header_rows: slot.header_rows,
        })
    });
    bodies.collect()
}

async fn read_everything(running: &Running<()>) -> Vec<String> {
    let read = |view: StateView<'_>| everything(view.state, view.store);
    running.handle.query(read).await.unwrap()
}

#[tokio::test]
async fn bodies_records_and_events_read_the_same_from_cache_tables_and_memory() {
    let directory = tempfile::tempdir().unwrap();
    let mut script = Script::new(3);
    let entries = script.take(400);
    let small = StoreOptions {
        cache_bytes_max: 20_000,
        ..StoreOptions::default()
    };
    let mut of = Vec::new();
    for options in [StoreOptions::default(), small] {
        let directory = tempfile::tempdir().unwrap();
        let store = StateStore::open(directory.path(), options).unwrap();
        let mut running = Running::over(store, ()).unwrap();
        for entries in entries.chunks(20) {
            running.apply(entries.to_vec()).await.unwrap();
            // Later entries change the bodies that a stream has read into the cache.
            let places = running.handle.query(|view| unfinished_bodies(view.state));
            running.store.prefetch_bodies(&places.await.unwrap()).await;
        }
        of.push(read_everything(&running).await);
        assert!(of[0].len() > 500, "{} things to tell", of[0].len());
        running.stop().await;
        // The cache is empty.
        let running = Running::open(directory.path()).unwrap();
        of.push(read_everything(&running).await);
        running.stop().await;
    }
    let mut in_memory = Running::in_memory(&MemoryState::default(), directory.path());
    in_memory.apply(entries).await.unwrap();
    of.push(read_everything(&in_memory).await);
    in_memory.stop().await;
    for other in &of[1..] {
        assert!(*other == of[0], "two stores tell different things");
    }
}

/// Records the calls that it gets.
#[derive(Clone, Default)]
struct RecordingObserver(Arc<Mutex<Vec<String>>>);

impl RecordingObserver {
    fn say(&self, what: String) {
        self.0.lock().unwrap().push(what);
    }

    fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

impl Observer for RecordingObserver {
    type Event = u64;

    fn applied(&mut self, view: StateView<'_>, batch: &ApplyBatch) {
        assert_eq!(view.applied_index, batch.last_log_id.index);
        assert_eq!(
            view.store.applied().index(),
            view.applied_index,
            "written before the observer sees it"
        );
        self.say(format!(
            "applied {} effects {}",
            view.applied_index,
            !batch.effects.is_empty()
        ));
    }

    fn event(&mut self, view: StateView<'_>, event: u64) {
        self.say(format!("event {event} at {}", view.applied_index));
    }

    fn installed(&mut self, view: StateView<'_>) {
        self.say(format!("installed {}", view.applied_index));
    }

    fn idle(&mut self, _: StateView<'_>) {
        self.say("idle".to_owned());
    }
}

#[tokio::test]
async fn lumps_events_and_questions_come_in_order_and_a_burst_ends_with_idle() {
    let directory = tempfile::tempdir().unwrap();
    let recorded = RecordingObserver::default();
    let store = StateStore::open(directory.path(), StoreOptions::default()).unwrap();
    let mut running = Running::over(store, recorded.clone()).unwrap();
    let mut script = Script::new(4);
    running.apply(script.take(17)).await.unwrap();
    running.handle.send(5);
    running.handle.send(6);
    let index = running
        .handle
        .query(|view| view.applied_index)
        .await
        .unwrap();
    assert_eq!(index, 17);
    // A stop within the burst would end it.
    let is_idle = || recorded.all().iter().any(|what| what == "idle");
    until("the burst ends", is_idle).await;
    running.stop().await;
    let all = recorded.all();
    let of: Vec<_> = all
        .iter()
        .filter(|what| *what != "idle")
        .map(String::as_str)
        .collect();
    assert_eq!(
        of,
        [
            "applied 7 effects true",
            "applied 14 effects true",
            "applied 17 effects true",
            "event 5 at 17",
            "event 6 at 17"
        ]
    );
}

#[tokio::test]
async fn an_event_is_answered_although_nothing_else_happens() {
    let directory = tempfile::tempdir().unwrap();
    let recorded = RecordingObserver::default();
    let store = StateStore::open(directory.path(), StoreOptions::default()).unwrap();
    let running = Running::over(store, recorded.clone()).unwrap();
    let handle: MachineHandle<u64> = running.handle.clone();
    handle.send(1);
    let is_observed = || recorded.all() == ["event 1 at 0", "idle"];
    until("the event is observed", is_observed).await;
    running.stop().await;
    assert!(
        handle.query(|view| view.applied_index).await.is_err(),
        "it has ended"
    );
    assert!(matches!(
        handle.state_hash().await,
        Err(StoreError::Stopped)
    ));
    handle.stop().await.unwrap();
}

fn reported(store: &StateStore) -> Arc<Mutex<Vec<String>>> {
    let reports = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&reports);
    store.on_failure(move |error| recorded.lock().unwrap().push(error.to_string()));
    reports
}

#[tokio::test]
async fn an_entry_that_means_nothing_stops_everything_after_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut script = Script::new(5);
    let mut running = Running::open(directory.path()).unwrap();
    let reports = reported(&running.store);
    let mut entries = script.take(20);
    entries[14].payload = EntryPayload::Normal(Bytes::from_static(b"\x63PID|secret").into());
    let error = running.apply(entries).await.unwrap_err().to_string();
    assert!(
        error.contains("log entry 15") && error.contains("format 99"),
        "{error}"
    );
    assert!(!error.contains("secret"));
    let later = running.apply(script.take(1)).await.unwrap_err().to_string();
    assert!(later.contains("earlier failure"), "{later}");
    // Its batch, the third of seven, changed nothing on the disk.
    assert_eq!(running.store.applied().index(), 14);
    assert_eq!(
        reports.lock().unwrap().len(),
        1,
        "a failure is reported once"
    );
}

#[tokio::test]
async fn an_entry_left_out_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut script = Script::new(6);
    let mut running = Running::open(directory.path()).unwrap();
    let mut entries = script.take(10);
    entries.remove(5);
    let error = running.apply(entries).await.unwrap_err().to_string();
    assert!(
        error.contains("log entry 7 cannot be applied: expected entry 6"),
        "{error}"
    );
}

/// A store with some table files, closed.
async fn made() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let mut script = Script::new(7);
    for _ in 0..3 {
        let mut running = Running::open(directory.path()).unwrap();
        running.apply(script.take(200)).await.unwrap();
        running.stop().await;
    }
    directory
}

fn files(directory: &Path, ends: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(directory.join("state/00000001"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut found: Vec<_> = all
        .filter(|path| path.to_str().unwrap().contains(ends))
        .collect();
    found.sort();
    assert!(!found.is_empty(), "no file {ends}");
    found
}

fn name(path: &Path) -> String {
    path.file_name().unwrap().to_str().unwrap().to_owned()
}

/// Opens the store in `directory`, and returns the text of the refusal.
fn refusal(directory: &Path) -> String {
    match Running::open(directory) {
        Ok(_) => panic!("a damaged store was opened"),
        Err(error) => {
            assert!(matches!(error, StoreError::Damage { .. }), "{error:?}");
            error.to_string()
        }
    }
}

#[tokio::test]
async fn a_flipped_bit_in_a_table_file_is_refused_with_the_files_name() {
    let made = made().await;
    let table = files(made.path(), ".sst").remove(0);
    let bytes = fs::read(&table).unwrap();
    // Past the first rows (the clock's and the like), in a part that every start reads.
    for at in [40, bytes.len() - 20] {
        let mut flipped = bytes.clone();
        flipped[at] ^= 0x10;
        fs::write(&table, flipped).unwrap();
        let text = refusal(made.path());
        assert!(text.contains(&name(&table)), "{text}");
    }
    fs::write(&table, bytes).unwrap();
    Running::open(made.path()).unwrap().stop().await;
}

#[tokio::test]
async fn a_flipped_bit_in_a_payload_is_found_when_it_is_read_and_stops_the_store() {
    let directory = tempfile::tempdir().unwrap();
    let mut script = Script::new(8);
    let mut running = Running::open(directory.path()).unwrap();
    running.apply(script.take(300)).await.unwrap();
    running.stop().await;
    // Damage in parts that no start reads goes unnoticed at first: try some.
    let table = files(directory.path(), ".sst").remove(0);
    let bytes = fs::read(&table).unwrap();
    let mut flipped = bytes.clone();
    let middle = bytes.len() / 2;
    flipped[middle] ^= 0x10;
    fs::write(&table, &flipped).unwrap();
    let text = match Running::open(directory.path()) {
        Err(error) => error.to_string(),
        Ok(running) => {
            let reports = reported(&running.store);
            let store = running.store.clone();
            let read = move |view: StateView<'_>| {
                (0..INTERFACES).find_map(|n| {
                    let interface = view.state.interface(interface_id(n))?;
                    let bodies = interface
                        .slots()
                        .map(|(_, slot)| (slot.body, slot.header_rows));
                    let mut bodies = bodies.map(|(at, rows)| store.body(interface.id, at, rows));
                    bodies.find_map(Result::err)
                })
            };
            let error = running
                .handle
                .query(read)
                .await
                .unwrap()
                .expect("the payload's block does not check");
            assert!(matches!(error, StoreError::Damage { .. }), "{error:?}");
            assert_eq!(*reports.lock().unwrap(), [error.to_string()]);
            assert!(
                running.handle.stop().await.is_err(),
                "nothing is written any more"
            );
            error.to_string()
        }
    };
    assert!(text.contains(&name(&table)), "{text}");
}

#[tokio::test]
async fn a_missing_or_shortened_file_is_refused_with_its_name() {
    for (ends, cut) in [
        (".sst", false),
        (".sst", true),
        ("MANIFEST-", false),
        ("CURRENT", false),
    ] {
        let made = made().await;
        let file = files(made.path(), ends).remove(0);
        if cut {
            fs::File::options()
                .write(true)
                .open(&file)
                .unwrap()
                .set_len(100)
                .unwrap();
        } else {
            fs::remove_file(&file).unwrap();
        }
        let text = refusal(made.path());
        let named =
            text.contains(&name(&file)) || (ends == "CURRENT" && text.contains("does not exist"));
        assert!(named, "{} {cut}: {text}", name(&file));
    }
}

#[tokio::test]
async fn a_directory_in_use_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let running = Running::open(directory.path()).unwrap();
    let error = StateStore::open(directory.path(), StoreOptions::default()).unwrap_err();
    assert!(
        matches!(&error, StoreError::Engine { what, .. } if what.contains("LOCK")),
        "{error}"
    );
    running.stop().await;
}

#[tokio::test]
async fn a_state_that_the_log_no_longer_reaches_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut running = Running::open(directory.path()).unwrap();
    running.apply(Script::new(9).take(30)).await.unwrap();
    let store = running.store.clone();
    store.check_purged(None).unwrap();
    store.check_purged(Some(log_id(30))).unwrap();
    let error = store.check_purged(Some(log_id(31))).unwrap_err();
    assert!(
        matches!(
            error,
            StoreError::Behind {
                applied: 30,
                purged: 31
            }
        ),
        "{error}"
    );
    running.stop().await;
}

/// The entry that follows a script's, with a message for the first interface that has a stage.
fn ingest(script: &Script, payload: Bytes, headers: Vec<ordo_core::Header>) -> ordo_storage::Entry {
    following(script, vec![message(1, payload, headers)])
}

fn message(number: u128, payload: Bytes, headers: Vec<ordo_core::Header>) -> Command {
    Command::Ingest(ordo_core::Ingest {
        lookup: ordo_core::Lookup::Skipped,
        awaits_verdict: false,
        interface: interface_id(1),
        message_id: ordo_core::MessageId(uuid::Uuid::from_u128(number)),
        digest: ordo_core::Digest([0; 16]),
        payload,
        headers,
        numbered: None,
        session: None,
        key: None,
    })
}

fn following(script: &Script, commands: Vec<Command>) -> ordo_storage::Entry {
    let position = script.state.position();
    let entry = Entry {
        cluster_time: script.state.cluster_time(),
        wall_time: script.state.wall_time(),
        position: ordo_core::RunPosition {
            n: position.n + 1,
            ..position
        },
        commands,
        level: ordo_core::FeatureLevel::BASE,
    };
    let data = ordo_storage::entry::encode(&entry).into();
    ordo_storage::Entry {
        log_id: log_id(script.index + 1),
        payload: EntryPayload::Normal(data),
    }
}

#[tokio::test]
async fn an_idle_machine_hands_its_state_over_before_it_has_to() {
    let directory = tempfile::tempdir().unwrap();
    let mut running = Running::in_memory(&MemoryState::default(), directory.path());
    let mut script = Script::new(11);
    running.apply(script.take(2)).await.unwrap();
    // A table in memory ends at 64 KiB.
    let most = Bytes::from(vec![b'x'; 60_000]);
    let entry = ingest(&script, most, Vec::new());
    running.apply(vec![entry]).await.unwrap();
    let saved = async {
        while running.store.stats().buffered_bytes > 0 {
            running.handle.query(|_| ()).await.unwrap();
        }
    };
    let saved = tokio::time::timeout(Duration::from_secs(60), saved).await;
    saved.expect("there is nothing else to do");
    running.stop().await;
}

#[tokio::test]
async fn many_waiting_messages_are_handed_over_in_parts_to_the_end() {
    let directory = tempfile::tempdir().unwrap();
    let options = StoreOptions::default();
    let store =
        StateStore::open_with(Arc::new(MemoryState::default()), directory.path(), options).unwrap();
    let saved = Arc::new(Mutex::new(0));
    let count = Arc::clone(&saved);
    let watch = move |step: MachineStep, _| {
        if step == MachineStep::Save {
            *count.lock().unwrap() += 1;
        }
    };
    let options = MachineOptions {
        // Percent of 64 KiB: a part alone has more than those.
        first_save_percent: 2_000,
        steps: Some(StepWatch(Arc::new(watch))),
        ..MachineOptions::default()
    };
    let (mut machine, machine_loop) = Machine::new(store.clone(), (), options).unwrap();
    // A task has done what it does when it is idle before anybody receives its answer.
    let running = tokio::spawn(machine_loop.run());
    let mut script = Script::new(11);
    let mut entries = script.take(2);
    // With their payloads the table is at 95 % of that, and a part of their slots takes 5 %.
    let length = |number: u128| if number <= 2 { 546_000 } else { 0 };
    let messages = (1..=2_100).map(|n| message(n, vec![b'x'; length(n)].into(), Vec::new()));
    entries.push(following(&script, messages.collect()));
    let blank = |index| ordo_storage::Entry {
        log_id: log_id(index),
        payload: EntryPayload::Blank,
    };
    entries.extend((4..8).map(blank));
    for entry in entries {
        let entry = futures_util::stream::iter([Ok((entry, None))]);
        machine.apply(entry).await.unwrap();
    }
    assert_eq!(*saved.lock().unwrap(), 5, "500 messages each");
    assert_eq!(store.stats().buffered_bytes, 0);
    machine.handle().stop().await.unwrap();
    running.await.unwrap();
}

#[tokio::test]
async fn payloads_stay_out_of_texts() {
    let directory = tempfile::tempdir().unwrap();
    let mut running = Running::open(directory.path()).unwrap();
    let mut script = Script::new(10);
    running.apply(script.take(2)).await.unwrap();
    let headers = vec![ordo_core::Header {
        name: "n".to_owned(),
        value: "secret".to_owned(),
    }];
    let entry = ingest(&script, Bytes::from_static(b"PID|secret"), headers);
    running.apply(vec![entry]).await.unwrap();
    let body = running
        .store
        .body(interface_id(1), BodyId::of(Sequence(1)), 1)
        .unwrap()
        .unwrap();
    assert_eq!(body.payload, "PID|secret");
    assert_eq!(body.headers[0].value, "secret");
    assert!(!format!("{body:?}").contains("secret"));
    assert_eq!(
        running
            .store
            .body(interface_id(1), BodyId::of(Sequence(2)), 0)
            .unwrap(),
        None
    );
    assert!(running.store.stats().cache_bytes > 0);
    running.stop().await;
}

#[tokio::test]
async fn nobody_waits_for_the_cache_while_a_large_payload_is_read() {
    let directory = tempfile::tempdir().unwrap();
    let mut running = Running::open(directory.path()).unwrap();
    let mut script = Script::new(10);
    running.apply(script.take(2)).await.unwrap();
    let large = Bytes::from(vec![b'x'; 100_000]);
    let entry = ingest(&script, large.clone(), Vec::new());
    running.apply(vec![entry]).await.unwrap();
    let store = &running.store;
    let read = |payload: &PayloadRow, _| {
        let (done, is_done) = mpsc::channel();
        let other = store.clone();
        thread::spawn(move || done.send(other.stats().cache_bytes));
        let cached = is_done.recv_timeout(Duration::from_secs(30));
        assert!(cached.expect("the cache is free") > 100_000);
        payload.payload.clone()
    };
    let read = store.with_body(interface_id(1), BodyId::of(Sequence(1)), 0, read);
    assert_eq!(read.unwrap(), Some(large));
    running.stop().await;
}

#[tokio::test]
async fn only_what_is_not_in_memory_any_more_is_read_ahead() {
    let directory = tempfile::tempdir().unwrap();
    let mut script = Script::new(9);
    let mut running = Running::open(directory.path()).unwrap();
    running.apply(script.take(200)).await.unwrap();
    let places = unfinished_bodies(&script.state);
    assert!(places.len() > 1);
    assert_eq!(running.store.prefetch_bodies(&places).await, None);
    running.stop().await;
    // The cache is empty after a start.
    let running = Running::open(directory.path()).unwrap();
    assert!(running.store.prefetch_bodies(&places).await.is_some());
    let again = running.store.prefetch_bodies(&places).await;
    assert_eq!(again, None, "a body is read once");
    assert_eq!(running.store.backpressure_reason(), None);
    running.stop().await;
}

#[tokio::test]
async fn every_kind_of_step_is_reported_with_how_long_it_took() {
    let directory = tempfile::tempdir().unwrap();
    let store = StateStore::open(directory.path(), StoreOptions::default()).unwrap();
    let recorded = Arc::new(Mutex::new(Vec::new()));
    let steps: Arc<Mutex<Vec<(MachineStep, Duration)>>> = Arc::clone(&recorded);
    let watch = move |step, took| steps.lock().unwrap().push((step, took));
    let options = MachineOptions {
        steps: Some(StepWatch(Arc::new(watch))),
        ..MachineOptions::default()
    };
    let (mut machine, machine_loop) = Machine::new(store.clone(), (), options).unwrap();
    let handle = machine.handle();
    let thread = machine_loop.spawn().unwrap();
    let entries = Script::new(9).take(20).into_iter();
    let entries = entries.map(|entry| Ok((entry, None)));
    machine
        .apply(futures_util::stream::iter(entries))
        .await
        .unwrap();
    let pause = Duration::from_millis(20);
    let (wait, waited) = mpsc::channel::<()>();
    let slow = handle
        .query(move |_| waited.recv_timeout(pause).is_err())
        .await;
    assert!(slow.unwrap());
    drop(wait);
    // What comes before the thread has looked at its queue again is part of the same burst.
    let is_idle = || {
        let steps = recorded.lock().unwrap();
        steps.iter().any(|(step, _)| *step == MachineStep::Idle)
    };
    until("a burst ends when the queue is empty", is_idle).await;
    handle.stop().await.unwrap();
    drop((machine, store));
    thread.join().unwrap();
    let recorded = recorded.lock().unwrap();
    let longest = |wanted| {
        let of_kind = recorded.iter().filter(|(step, _)| *step == wanted);
        of_kind.map(|(_, took)| *took).max()
    };
    assert!(longest(MachineStep::Query) >= Some(pause), "{recorded:?}");
    assert!(
        longest(MachineStep::Write) <= longest(MachineStep::Apply),
        "{recorded:?}"
    );
    assert!(longest(MachineStep::Idle).is_some() && longest(MachineStep::Install).is_none());
}
