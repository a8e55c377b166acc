//! What people ask later: what became of messages, which of them have a key, a header or an id, and what operators did.

use ordo_core::{
    Command, Ingest, InterfaceConfig, InterfaceId, Key, MessageId, MessageKey, Production, Reply,
    Sequence, State, limits,
};
use ordo_test_support::commands::{ack, create, entry, grant, message};
use ordo_test_support::state_machine::scenario::{Scenario, id_of, play, run};
use ordo_test_support::state_machine::store::MapStore;

#[test]
fn a_watch_reports_how_each_message_ends_for_each_destination() {
    run("
        interface lab stages=check to=his,ris granted -> version 1
        ingest a,b,c,d                  -> 1, 2, 3, 4
        complete 1 check                -> done
        reject 2 check                  -> done
        complete 3 check for=his        -> done
        filter 4 check                  -> done
        watch                           -> b 2 failed Rejected
        ack his 4                       -> checkpoint 4
        watch                           -> a 1 to his delivered, b 2 to his skipped Rejected may come, c 3 to his delivered, d 4 to his skipped Filtered
        # Nothing is reported of what is for others.
        ack ris 2                       -> checkpoint 3
        ack ris 4                       -> checkpoint 4
        watch                           -> a 1 to ris delivered, b 2 to ris skipped Rejected may come, d 4 to ris skipped Filtered
        redrive 2                       -> as 5
        complete 5 check                -> done
        ack his 5                       -> checkpoint 5
        watch                           -> b 5 of 2 to his delivered
    ");
}

#[test]
fn a_watch_reports_each_hold_once_and_what_ends_it() {
    run("
        interface lab stages=check on_failure=halt granted -> version 1
        ingest a,b,c,d                  -> 1, 2, 3, 4
        reject 2 check                  -> done
        watch                           -> b 2 failed Rejected
        # It holds nobody before its turn comes.
        complete 1 check                -> done
        watch                           -> b 2 held
        resolve 2 edit                  -> turn 3 released 0
        reject 2 check                  -> done
        watch                           -> b 2 failed Rejected, b 2 held
        resolve 2 skip                  -> turn 5 released 1
        discard 2                       -> done
        reject 3 check                  -> done
        discard 3                       -> done
        watch                           -> b 2 discarded, c 3 failed Rejected, c 3 held, c 3 discarded
        cancel 4                        -> done
        ack default 4                   -> checkpoint 4
        watch                           -> a 1 to default delivered, b 2 to default skipped Rejected, c 3 to default skipped Rejected, d 4 to default skipped Cancelled
    ");
}

#[test]
fn a_watch_follows_what_waits_for_its_key() {
    run("
        interface lab stages=check hold_key granted -> version 1
        ingest a,b,c key=k              -> 1, 2, 3
        complete 2,3 check              -> done
        reject 1 check                  -> done
        watch                           -> a 1 failed Rejected, a 1 held
        ack default 3                   -> checkpoint 3
        watch                           -> a 1 to default skipped Rejected may come, b 2 to default skipped Parked may come, c 3 to default skipped Parked may come
        cancel 3                        -> done
        resolve_key k retry             -> 2 from 4
        complete 4 check                -> done
        ack default 5                   -> checkpoint 5
        watch                           -> c 3 cancelled, a 4 of 1 to default delivered, b 5 of 2 to default delivered
    ");
}

#[test]
fn a_watch_reports_a_hold_that_another_policy_begins() {
    run("
        interface lab stages=check dead_letters=1   -> version 1
        ingest a,b                      -> 1, 2
        reject 1,2 check                -> done
        watch                           -> a 1 failed Rejected, b 2 failed Rejected
        update version=1 stages=check dead_letters=1 on_failure=halt    -> version 2
        watch                           -> b 2 held
        update version=2 stages=check dead_letters=1 on_failure=halt backlog=50  -> version 3
        watch                           ->
    ");
}

#[test]
fn a_watch_reports_that_a_consumer_holds_its_destination() {
    run("
        interface lab granted           -> version 1
        ingest a                        -> 1
        unavailable default 1 after=5000    -> checkpoint 0
        watch                           ->
        unavailable default 1 after=hold sent=1 -> checkpoint 0
        watch                           -> a 1 to default held
    ");
}

#[test]
fn a_watch_calls_nothing_lost_that_another_destination_may_get() {
    run("
        interface lab stages=check to=his,ris hold_key granted -> version 1
        ingest a key=k                  -> 1
        complete 1 check                -> done
        refused his 1                   -> checkpoint 1
        refused ris 1                   -> checkpoint 1
        ingest b key=k                  -> 2
        redrive 1/ris                   -> as 3
        reject 2 check                  -> done
        ack his 3                       -> checkpoint 3
        ack ris 3                       -> checkpoint 3
        watch                           -> a 1 to his skipped DeliveryRejected may come, a 1 to ris skipped DeliveryRejected may come, b 2 failed Rejected, b 2 held, b 2 to his skipped Rejected may come, b 2 to ris skipped Rejected may come, a 3 of 1 to ris skipped Parked may come
        cancel 3                        -> done
        watch                           -> a 3 of 1 cancelled may come
    ");
}

#[test]
fn a_watch_reports_what_one_destination_refuses() {
    run("
        interface lab to=his,ris delivery_on_failure=halt granted -> version 1
        ingest a                        -> 1
        refused his 1                   -> checkpoint 0
        ack ris 1                       -> checkpoint 1
        watch                           -> a 1 to his held, a 1 to ris delivered
        resolve 1/his edit payload=for-his  -> turn 2 released 0
        refused his 1                   -> checkpoint 0
        resolve 1/his skip              -> turn 4 released 0
        watch                           -> a 1 to his held, a 1 to his skipped DeliveryRejected may come
        redrive 1/his                   -> as 2
        ack his 2                       -> checkpoint 2
        watch                           -> a 2 of 1 to his delivered
        ingest b                        -> 3
        cancel 3/ris                    -> done
        ack his 3                       -> checkpoint 3
        ack ris 3                       -> checkpoint 3
        watch                           -> b 3 to his delivered, b 3 to ris skipped Cancelled
    ");
}

#[test]
fn an_event_has_the_id_under_which_its_producer_sent_the_message() {
    run("
        interface lab dedup=2 granted   -> version 1
        ingest a payload=wrong          -> 1
        refused default 1               -> checkpoint 1
        discard 1/default               -> done
        ingest a payload=right          -> 2
        refused default 2               -> checkpoint 2
        watch                           -> a 1 to default skipped DeliveryRejected may come, a 1 to default discarded, a 2 to default skipped DeliveryRejected may come
        redrive 2/default               -> as 3
        refused default 3               -> checkpoint 3
        ingest b,c,d                    -> 4, 5, 6
        ack default 6                   -> checkpoint 6
        watch                           -> a 3 of 2 to default skipped DeliveryRejected may come, b 4 to default delivered, c 5 to default delivered, d 6 to default delivered
        # Only this dead letter still knows the id.
        discard 3/default               -> done
        watch                           -> a 3 of 2 to default discarded
    ");
}

#[test]
fn what_became_of_messages_is_kept_as_long_as_the_records_of_any_interface() {
    run("
        interface ris keep_records=48   -> version 1
        interface lab keep_records=24 granted -> version 1
        ingest a                        -> 1
        ack default 1                   -> checkpoint 1
        time +90000000
        ingest b                        -> 2
        ack default 2                   -> checkpoint 2
        watch all                       -> a 1 to default delivered, b 2 to default delivered
        time +86400000
        ingest c                        -> 3
        ack default 3                   -> checkpoint 3
        # The last events that are old enough to go stay: who has seen them has missed nothing.
        watch all                       -> a 1 to default delivered, b 2 to default delivered, c 3 to default delivered
        time +90000000
        ingest d                        -> 4
        ack default 4                   -> checkpoint 4
        watch all                       -> b 2 to default delivered, c 3 to default delivered, d 4 to default delivered
    ");
}

#[test]
fn messages_are_found_by_what_they_came_with_and_by_what_stages_gave_them() {
    run("
        interface lab stages=check index=order,room index_ids   -> version 1
        ingest a key=k headers=order:7,from:ward    -> 1
        ingest b headers=order:7        -> 2
        ingest c                        -> 3
        find id=a                       -> 1
        find key=k                      -> 1
        find header=order:7             -> 1, 2
        find header=from:ward           ->
        complete 3 check key=k headers=room:7   -> done
        find key=k                      -> 1, 3
        find header=room:7              -> 3
        # What is made from a message has its key, and an id of its own.
        reject 1 check                  -> done
        redrive 1                       -> as 4
        find key=k                      -> 1, 3, 4
        find id=a                       -> 1
        find id_of=4                    -> 4
        find origin=1                   -> 4
    ");
}

#[test]
fn a_correction_is_found_by_its_own_id_and_by_the_one_under_which_it_came() {
    run("
        interface lab index_ids granted -> version 1
        ingest a payload=wrong          -> 1
        refused default 1               -> checkpoint 1
        discard 1/default               -> done
        ingest a payload=right          -> 2
        find id=a                       -> 1, 2
        find id_of=2                    -> 2
        # Where ids are not indexed, only deduplication knows them.
        update version=1                -> version 2
        ingest b                        -> 3
        find id=b                       ->
        find id=a                       -> 1, 2
    ");
}

#[test]
fn what_messages_are_found_by_goes_with_their_records_by_parts_of_their_time() {
    run("
        interface lab dedup=2 granted   -> version 1
        ingest a key=k                  -> 1
        time +39600000
        ingest b key=k                  -> 2
        time +39600000
        ingest c,d key=k                -> 3, 4
        ack default 4                   -> checkpoint 4
        forget 1                        -> done
        find key=k                      -> 2, 3, 4
        # Deduplication needs the others.
        forget 4                        -> done
        find key=k                      -> 3, 4
        ingest e key=k                  -> 5
        ack default 5                   -> checkpoint 5
        # What came in the same eleven hours, a sixteenth of a week, is found still.
        forget 3                        -> done
        find key=k                      -> 3, 4, 5
        time +90000000
        forget 5                        -> done
        find key=k                      ->
    ");
}

#[test]
fn what_messages_are_found_by_goes_where_later_ones_have_nothing_to_be_found_by() {
    run("
        interface lab dedup=2 granted   -> version 1
        ingest a key=k                  -> 1
        time +39600000
        ingest b,c,d                    -> 2, 3, 4
        ack default 4                   -> checkpoint 4
        forget 2                        -> done
        ingest e,f                      -> 5, 6
        ack default 6                   -> checkpoint 6
        forget 4                        -> done
        find key=k                      ->
    ");
}

/// Checks who did what to which interface, and that each row says a certain thing about it.
fn did(scenario: &Scenario, expected: &[[&str; 4]]) {
    let rows = scenario.bench.store.audit();
    let seen = rows.iter().map(|(_, row)| {
        let actor = &row.actor;
        let action = &row.action;
        let interface = &row.interface;
        [actor.as_str(), action.as_str(), interface.as_str()]
    });
    let actions = expected
        .iter()
        .map(|[actor, action, interface, _]| [*actor, *action, *interface]);
    assert_eq!(seen.collect::<Vec<_>>(), actions.collect::<Vec<_>>());
    for ((_, row), [.., detail]) in rows.iter().zip(expected) {
        assert!(row.detail.contains(*detail), "{row:?} lacks {detail:?}");
    }
}

#[test]
fn what_operators_do_leaves_a_row_and_what_is_refused_none() {
    let scenario = play("
        by alice: interface lab stages=check to=his,ris on_failure=halt     -> version 1
        grant his                       -> epoch 1 after 0
        ingest a,b,c                    -> 1, 2, 3
        reject 1 check                  -> done
        by alice: resolve 1 retry why=typo  -> turn 3 released 0
        by bob: resolve 1 skip turn=2   -> refused: the turn is 3, not 2: another answer or decision came first; nothing changed
        complete 1 check                -> done
        reject 2 check                  -> done
        by bob: discard 2               -> done
        by bob: cancel 3                -> done
        by bob: cancel 1/his            -> done
        by carol: update version=1 stages=check to=his,ris on_failure=halt paused   -> version 2
        by carol: update version=2 stages=check to=his,ris on_failure=halt  -> version 3
        by carol: update version=3 stages=check to=his,ris on_failure=halt halt_after=2 -> version 4
        by carol: delete                -> refused: deleting it needs a drained interface: 3 messages are not delivered and 1 dead letters not resolved
        by carol: delete discard        -> done
        by dave: member 4               -> done
    ");
    did(
        &scenario,
        &[
            ["alice", "create", "lab", "version 1"],
            ["alice", "retry", "lab", "sequence 1"],
            ["bob", "discard", "lab", "sequence 2"],
            ["bob", "cancel", "lab", "sequence 3"],
            ["bob", "cancel", "lab", "his"],
            ["carol", "pause", "lab", "version 2"],
            ["carol", "resume", "lab", "version 3"],
            ["carol", "update", "lab", "halt_after_failures 0 → 2; "],
            ["carol", "delete", "lab", "everything"],
            ["dave", "add node", "", "4"],
        ],
    );
    let rows = scenario.bench.store.audit();
    let reasons: Vec<_> = rows.iter().map(|(_, row)| row.why.as_str()).collect();
    assert_eq!(reasons[..3], ["", "typo", ""]);
}

#[test]
fn no_row_names_a_key_which_may_be_a_patient() {
    let scenario = play(
        "
        interface lab stages=check hold_key keep_payload=24 granted -> version 1
        ingest a key=smith              -> 1
        reject 1 check                  -> done
        by alice: resolve_key smith retry   -> 1 from 2
        complete 2 check                -> done
        ack default 2                   -> checkpoint 2
        by alice: resend default 2 2    -> 1 from 3
    ",
    );
    let expected = [
        ["alice", "retry", "lab", "sequence 1"],
        ["alice", "resend", "lab", "default"],
    ];
    did(&scenario, &expected);
    let rows = scenario.bench.store.audit();
    let names_it = rows.iter().any(|(_, row)| row.detail.contains("smith"));
    assert!(!names_it, "{rows:?}");
}

/// The bench verifies the chain after every entry, from the anchor on.
#[test]
fn what_operators_did_is_kept_for_ninety_days() {
    let scenario = play(
        "
        by alice: interface lab         -> version 1
        by alice: update version=1 paused   -> version 2
        time +86400000
        by bob: update version=2        -> version 3
        time +7776000000
        by carol: update version=3 paused   -> version 4
    ",
    );
    let expected = [
        ["bob", "resume", "lab", "version 3"],
        ["carol", "pause", "lab", "version 4"],
    ];
    did(&scenario, &expected);
    let (anchor, _) = scenario.bench.state.audit().anchor();
    assert_eq!(anchor, 2);
}

/// The rows of one entry that delivers so many messages.
fn delivered(messages: u64, level: ordo_core::FeatureLevel) -> MapStore {
    let interface = InterfaceId(id_of("lab"));
    let config = InterfaceConfig::default();
    let mut commands = vec![create(interface, "lab", config), grant(interface)];
    commands.extend((1..=messages).map(|n| {
        Command::Ingest(Ingest {
            key: MessageKey::new(b"k"),
            ..message(interface, MessageId(id_of(&n.to_string())), "order")
        })
    }));
    commands.push(ack(interface, messages));
    let mut entry = entry(1, 0, commands);
    entry.level = level;
    let mut state = State::default();
    let mut store = MapStore::default();
    let replies = state.apply(&Production, 1, entry, &mut Vec::new());
    let checkpoint = Sequence(messages);
    assert_eq!(replies.last(), Some(&Reply::Answered { checkpoint }));
    store.take(&mut state);
    store
}

#[test]
fn an_entry_that_ends_many_messages_has_several_rows() {
    let messages = limits::WATCH_EVENTS_MAX as u64 + 500;
    let store = delivered(messages, ordo_core::FeatureLevel::V2);
    let rows = store.rows.keys();
    let rows = rows.filter(|key| matches!(key, Key::Watch(..))).count();
    assert_eq!(rows, 2);
    let events = store.watch_events(1).into_iter();
    let events: Vec<u64> = events.map(|(_, _, event)| event.sequence.0).collect();
    assert_eq!(events, (1..=messages).collect::<Vec<_>>());
}

#[test]
fn entries_of_0_1_0_tell_nothing() {
    let tells = |key: &Key| {
        matches!(
            key,
            Key::Watch(..) | Key::WatchHours | Key::Term(..) | Key::TermHours(_)
        )
    };
    assert!(
        !delivered(1, ordo_core::FeatureLevel::V1)
            .rows
            .keys()
            .any(tells)
    );
    let now = delivered(1, ordo_core::FeatureLevel::V2);
    assert_eq!(now.rows.keys().filter(|key| tells(key)).count(), 4);
}

#[test]
fn headers_by_which_messages_are_found_are_few_and_distinct() {
    let wrong = |headers: &[&str]| {
        let config = InterfaceConfig {
            indexed_headers: headers.iter().map(|name| (*name).to_owned()).collect(),
            ..InterfaceConfig::default()
        };
        config.validate().err().map(|error| error.field)
    };
    assert_eq!(wrong(&["order", "room"]), None);
    let many: Vec<String> = (0..=limits::INDEXED_HEADERS_MAX)
        .map(|n| n.to_string())
        .collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    for headers in [&["order", "order"][..], &[""][..], &many[..]] {
        assert_eq!(wrong(headers), Some("indexed_headers".to_owned()));
    }
}
