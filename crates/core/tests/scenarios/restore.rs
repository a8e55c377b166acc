//! Incarnations, holds and branch points.

use ordo_core::{
    BeginOrder, BodyId, ClusterTime, Command, Entry, Epoch, ExpireOrder, FeatureLevel,
    HeldInterfaces, Incarnation, InterfaceId, Key, MessageId, QuarantineInterface, ReceiverAhead,
    Refusal, Reply, Row, Rules, Sequence, SharedHistory, WallTime,
};
use ordo_test_support::state_machine::bench::ReplicaAction;
use ordo_test_support::state_machine::scenario::{Scenario, Words, id_of, play, play_on, run};
use uuid::Uuid;

const HOUR_MS: u64 = 3_600_000;

/// Restored with the checkpoint at 1, the watermark at 3 and five messages. Epochs go on from 2 << 24 = 33554432.
const RESTORED: &str = "
    raise                           -> done
    interface lab stages=check to=his granted -> version 1
    ingest a,b,c,d,e                -> 1, 2, 3, 4, 5
    complete 1,2,3 check            -> done
    ack his 1                       -> checkpoint 1
    restore 2                       -> done
";

fn restored(lines: &str) -> Scenario {
    play(&format!("{RESTORED}{lines}"))
}

fn entry(scenario: &Scenario, time_ms: u64, command: Command) -> Entry {
    Entry {
        cluster_time: ClusterTime(time_ms),
        wall_time: WallTime(0),
        position: scenario.bench.next_position(),
        commands: vec![command],
        level: FeatureLevel::LATEST,
    }
}

pub(super) fn apply(scenario: &mut Scenario, time_ms: u64, command: Command) -> Reply {
    let entry = entry(scenario, time_ms, command);
    scenario
        .bench
        .apply(&entry, ReplicaAction::Restarts)
        .remove(0)
}

pub(super) fn ahead(scenario: &Scenario) -> Option<ReceiverAhead> {
    scenario.interface().destinations[0].ahead().copied()
}

pub(super) fn audit(scenario: &Scenario) -> Vec<String> {
    let rows = scenario.bench.store.audit().into_iter();
    rows.map(|(_, row)| format!("{} [{}] {}", row.action, row.interface, row.detail))
        .collect()
}

fn held(ingest: u64, delivery: u64, any: u64) -> HeldInterfaces {
    HeldInterfaces {
        ingest,
        delivery,
        any,
    }
}

#[test]
fn a_restore_branches_and_holds_every_interface_and_ends_its_grants() {
    let scenario = restored(
        "ack his 2 epoch=1          -> refused: the answer has epoch 1, but the grant's epoch is 33554432
         restore 2                  -> refused: incarnation 2 is not above the cluster's, which is 2",
    );
    let state = &scenario.bench.state;
    let lab = scenario.interface();
    assert_eq!((state.incarnation().0, lab.incarnation.0), (2, 2));
    let branches = lab.branches().iter();
    let branches = branches.map(|it| (it.incarnation.0, it.watermark.0, it.last_sequence.0));
    assert_eq!(branches.collect::<Vec<_>>(), [(1, 3, 5)]);
    assert!(lab.destinations[0].holder.is_none() && lab.clock.is_stopped());
    assert_eq!(state.held_interfaces(), held(1, 1, 1));
    let point = state
        .restore_after(Incarnation::FIRST)
        .expect("an ancestor");
    assert_eq!((point.incarnation.0, point.log_index), (2, 12));
    assert_eq!(state.restore_after(Incarnation(2)), None);
    let detail = "through log entry 12, from incarnation 1 to 2; interfaces held: 1";
    let row = format!("restore [] cluster {} {detail}", Uuid::nil());
    assert_eq!(audit(&scenario), [row]);
}

#[test]
fn the_commands_need_feature_level_3() {
    let mut scenario = play("interface lab to=his -> version 1");
    for line in ["restore 2", "release ingest", "received his 0"] {
        let command = scenario.command(&Words::of(line));
        let entry = entry(&scenario, 0, command);
        let state = &mut scenario.bench.state;
        let replies = state.apply(&ordo_core::Production, 2, entry, &mut Vec::new());
        let is_refused = matches!(replies[0], Reply::Refused(Refusal::FeatureLevel { .. }));
        assert!(is_refused, "{line}: {replies:?}");
    }
}

#[test]
fn a_restored_cluster_ingests_in_a_lower_term_than_the_old_one_had() {
    run("
        position 9.1.1
        raise                       -> done
        interface lab               -> version 1
        restore 2                   -> done
        position 1.1.1
        ingest a                    -> 1
    ");
}

#[test]
fn a_new_interface_has_the_clusters_incarnation_and_is_not_held() {
    let scenario = restored(
        "interface new to=his       -> version 1
         grant his position=0       -> refused: the position presented is of incarnation 1; the interface's is 2
         grant his                  -> epoch 33554433 after 0",
    );
    assert!(!scenario.interface().is_held());
}

#[test]
fn a_copy_gets_the_restore_holds_that_its_template_still_has() {
    for (ended, expected) in [
        ("", held(2, 2, 2)),
        ("release ingest -> released 1\n", held(0, 2, 2)),
        ("release delivery -> released 1\n", held(2, 0, 2)),
        ("release ingest delivery -> released 1\n", held(0, 0, 0)),
    ] {
        let scenario = restored(&format!(
            "{ended}interface new to=his like=lab -> version 1"
        ));
        assert_eq!(scenario.bench.state.held_interfaces(), expected, "{ended}");
        let loaded = scenario.bench.store.load();
        assert_eq!(loaded.held_interfaces(), expected, "{ended}");
        assert_eq!(loaded.broken_at_load().count(), 0, "{ended}");
    }
    restored(
        "interface new to=his like=lab -> version 1
         release ingest delivery       -> released 2
         ingest order                  -> 1",
    );
}

#[test]
fn holds_end_separately_with_one_audit_row_for_each_batch_that_changes_something() {
    let mut scenario = play(
        "raise                      -> done
         interface b                -> version 1
         interface a                -> version 1
         interface c                -> version 1
         restore 2                  -> done
         by anna: release ingest    -> released 3
         by anna: release ingest    -> released 0",
    );
    assert_eq!(scenario.bench.state.held_interfaces(), held(0, 3, 3));
    play_on(
        &mut scenario,
        "delete                     -> done
         delete interface=b         -> done
         by anna: release ingest delivery  -> released 1",
    );
    assert_eq!(scenario.bench.state.held_interfaces(), held(0, 0, 0));
    let rows = [
        "release [] ingest of 3 interfaces, from a to c",
        "release [a] ingest and delivery",
    ];
    assert_eq!(audit(&scenario)[1..], rows);
}

#[test]
fn a_quarantined_interface_is_branched_and_held_too() {
    let mut scenario = play("raise -> done\n interface lab -> version 1");
    let interface = scenario.interface().id;
    let invariant = "ids_are_known".to_owned();
    let quarantine = Command::QuarantineInterface(QuarantineInterface {
        interface,
        invariant,
    });
    // The bench accepts no quarantine.
    for command in [quarantine, scenario.command(&Words::of("restore 2"))] {
        let entry = entry(&scenario, 0, command);
        let state = &mut scenario.bench.state;
        let replies = state.apply(&ordo_core::Production, 3, entry, &mut Vec::new());
        assert_eq!(replies, [Reply::Done]);
    }
    let lab = scenario.interface();
    assert!(lab.is_held() && lab.quarantined().is_some() && lab.incarnation.0 == 2);
}

#[test]
fn a_hold_and_a_pause_do_not_end_each_other() {
    let mut scenario = restored(
        "update version=1 stages=check to=his paused  -> version 2
         update version=2 stages=check to=his         -> version 3",
    );
    let is_stopped = |scenario: &Scenario| {
        let lab = scenario.interface();
        (lab.is_work_stopped(), lab.clock.is_stopped())
    };
    assert_eq!(is_stopped(&scenario), (true, true));
    play_on(
        &mut scenario,
        "update version=3 stages=check to=his paused  -> version 4
         release delivery           -> released 1",
    );
    assert_eq!(is_stopped(&scenario), (true, true));
    play_on(
        &mut scenario,
        "time +5000
         update version=4 stages=check to=his         -> version 5",
    );
    assert_eq!(is_stopped(&scenario), (false, false));
    assert_eq!(scenario.interface().time_ms(ClusterTime(5_007)), 7);
}

#[test]
fn an_old_position_counts_up_to_the_branch_point() {
    restored(
        "grant his position=2       -> epoch 33554433 after 2
         grant his position=3       -> epoch 33554434 after 3
         counts his                 -> delivered 3 skipped 0 attempts 0 until 0
         grant his position=3 incarnation=3  -> refused: the position presented is of incarnation 3; the interface's is 2
         grant his position=3 incarnation=0  -> refused: the position presented is of incarnation 0; the interface's is 2",
    );
}

#[test]
fn a_position_beyond_the_branch_point_holds_the_destination_once() {
    let mut scenario = restored(
        "release ingest delivery    -> released 1
         complete 4 check           -> done
         grant his position=9       -> epoch 33554433 after 3
         grant his position=7       -> epoch 33554434 after 3
         counts his                 -> delivered 3 skipped 0 attempts 0 until decided",
    );
    let position = ahead(&scenario).expect("it is held");
    assert_eq!(position.sequence, Sequence(9));
    let counts = (position.beyond(), position.kept(), position.lost());
    assert_eq!(counts, (6, 2, 4));
    play_on(
        &mut scenario,
        "resume his turn=1          -> refused: the turn is 2, not 1: another answer or decision came first; nothing changed
         resume his turn=2          -> turn 3
         grant his position=9       -> epoch 33554436 after 3
         counts his                 -> delivered 3 skipped 0 attempts 0 until 0
         see his                    -> 4
         grant his position=10      -> epoch 33554437 after 3
         counts his                 -> delivered 3 skipped 0 attempts 0 until decided",
    );
}

#[test]
fn only_a_decision_about_the_receiver_ends_its_hold() {
    restored(
        "complete 4,5 check         -> done
         grant his position=4       -> epoch 33554433 after 3
         unavailable his 4 after=1  -> checkpoint 3
         resolve 4/his retry        -> turn 4 released 0
         cancel 4/his               -> done
         grant his position=4 incarnation=2  -> epoch 33554437 after 4
         counts his                 -> delivered 3 skipped 1 attempts 0 until decided
         received his 4             -> checkpoint 4
         counts his                 -> delivered 3 skipped 1 attempts 0 until 0",
    );
}

#[test]
fn each_earlier_incarnation_has_its_own_branch_point_and_a_stranger_has_none() {
    let mut scenario = restored(
        "complete 4 check           -> done
         restore 4                  -> done
         grant his position=2 incarnation=3  -> epoch 67108865 after 1",
    );
    let stranger = ahead(&scenario).expect("it is held");
    assert_eq!((stranger.incarnation.0, stranger.branch), (3, None));
    play_on(
        &mut scenario,
        "resume his                 -> turn 4
         grant his position=4       -> epoch 67108867 after 3
         resume his                 -> turn 6
         grant his position=4 incarnation=2  -> epoch 67108869 after 4",
    );
    assert_eq!(ahead(&scenario), None);
}

#[test]
fn a_position_of_a_forked_incarnation_acknowledges_nothing_even_after_another_restore() {
    for later in ["", "restore 4 -> done", "restore 4 forked=2 -> done"] {
        let scenario = restored(&format!(
            "restore 3 forked=2         -> done
             {later}
             restore 5                  -> done
             grant his position=2 incarnation=2  -> epoch 83886081 after 1
             counts his                 -> delivered 1 skipped 0 attempts 0 until decided
             grant his position=2 incarnation=1  -> epoch 83886082 after 2
             grant his position=3 incarnation=3  -> epoch 83886083 after 3"
        ));
        assert_eq!(ahead(&scenario).map(|it| it.branch), Some(None));
    }
}

#[test]
fn a_fork_that_only_a_later_restore_knows_of_counts_from_then_on() {
    restored(
        "restore 3 forked=1         -> done
         grant his position=3       -> epoch 50331649 after 1",
    );
    let scenario = restored(
        "grant his position=5       -> epoch 33554433 after 3
         restore 3 forked=1         -> done",
    );
    assert_eq!(ahead(&scenario).map(|it| it.kept()), Some(0));
    let restores = scenario.bench.state.restores().iter();
    assert!(restores.map(|it| it.log_index > 0).eq([false, true]));
}

#[test]
fn what_a_forked_incarnation_accepted_or_edited_gets_new_idempotency_keys() {
    let scenario = play(
        "raise                      -> done
         interface lab stages=check to=his on_failure=halt -> version 1
         ingest a                   -> 1
         reject 1 check             -> done
         resolve 1 edit             -> turn 3 released 0
         restore 2                  -> done
         ingest b                   -> 2
         reject 1 check             -> done
         resolve 1 edit             -> turn 5 released 0
         restore 3 forked=2         -> done
         restore 4 forked=2         -> done",
    );
    let bodies = [(1, 0), (1, 1), (1, 2), (2, 0)];
    let bodies = bodies.map(|(origin, edits)| BodyId::of(Sequence(origin)).edited(edits));
    assert_eq!(
        bodies.map(|it| scenario.interface().incarnation_of(it).0),
        [1, 1, 3, 3]
    );
}

#[test]
fn rules_can_move_the_branch_point() {
    #[derive(Debug)]
    struct Trusting;
    impl Rules for Trusting {
        fn limit_old_position(&self, _: Sequence, position: Sequence) -> Sequence {
            position
        }
    }
    let mut scenario = restored("complete 4 check -> done");
    let grant = scenario.command(&Words::of("grant his position=9"));
    let entry = entry(&scenario, 0, grant);
    let state = &mut scenario.bench.state;
    let replies = state.apply(&Trusting, 99, entry, &mut Vec::new());
    let epoch = Epoch(33_554_433);
    let checkpoint = Sequence(4);
    assert_eq!(replies, [Reply::Granted { epoch, checkpoint }]);
    assert_eq!(ahead(&scenario), None);
}

#[test]
fn received_messages_pass_their_stages_and_are_acknowledged_when_released() {
    let scenario = restored(
        "grant his position=9       -> epoch 33554433 after 3
         received his 6             -> refused: sequence 6 is not known; the last one is 5
         ingest f,g                 -> 6, 7
         by anna: received his 6    -> checkpoint 3
         by anna: received his 6    -> unchanged
         slot 4                     -> pending check turn 1 attempts 0 losses 0 from 0
         complete 7,6,4 check       -> done
         slot 4                     -> finished
         see his                    ->
         reject 5 check             -> done
         dead_letters               -> 5 Rejected
         see his                    -> 7
         counts his                 -> delivered 5 skipped 1 attempts 0 until 0
         by anna: received his 6    -> unchanged
         redrive 5                  -> as 8
         complete 8 check           -> done
         see his                    -> 7, 8",
    );
    assert_eq!(
        audit(&scenario)[1..],
        ["received [lab] through sequence 6 for his"]
    );
}

#[test]
fn a_mark_voids_deliveries_in_flight_and_concerns_one_destination() {
    run("
        raise                       -> done
        interface lab stages=check to=his,ris  -> version 1
        grant his                   -> epoch 1 after 0
        ingest a,b,c,d              -> 1, 2, 3, 4
        complete 1 check            -> done
        received his 4              -> checkpoint 1
        ack his 1 epoch=1           -> refused: the answer has epoch 1, but the grant's epoch is 2
        # A later mark corrects what is not acknowledged yet.
        received his 3              -> checkpoint 1
        complete 2 check for=ris    -> done
        complete 3,4 check          -> done
        see his                     -> 4
        see ris                     -> 1, 2, 3, 4
        counts his                  -> delivered 2 skipped 0 attempts 0 until 0
    ");
}

#[test]
fn a_mark_is_followed_in_bounded_steps() {
    let mut scenario = restored(
        "received his 5             -> checkpoint 3
         complete 5 check           -> done
         steps 1
         complete 4 check           -> done
         watermark                  -> 4
         see his                    ->",
    );
    for _ in 0..10 {
        play_on(&mut scenario, "continue -> done\n see his ->");
    }
    assert!(!scenario.interface().has_work_left);
    play_on(
        &mut scenario,
        "slot 5                     -> finished
         counts his                 -> delivered 5 skipped 0 attempts 0 until 0",
    );
}

#[test]
fn a_mark_does_not_pass_a_message_whose_key_is_held_for_the_destination() {
    run("
        raise                       -> done
        interface lab stages=check to=his delivery_on_failure=hold:key granted -> version 1
        ingest new,change key=k     -> 1, 2
        ingest other key=o          -> 3
        complete 1 check            -> done
        refused his 1               -> checkpoint 1
        restore 2                   -> done
        received his 3              -> checkpoint 1
        complete 3,2 check          -> done
        held for=his                -> k 1 1: 2
        counts his                  -> delivered 1 skipped 2 attempts 0 until 0
        resolve_key k retry for=his -> 2 from 4
        see his                     -> 4, 5
    ");
}

#[test]
fn a_hold_and_an_epoch_stay_with_their_destination_when_it_is_renumbered() {
    run("
        raise to=7                  -> done
        interface lab to=his,ris    -> version 1
        restore 2                   -> done
        grant ris position=1        -> epoch 33554433 after 0
        update version=1 to=ris,lis -> version 2
        counts ris                  -> delivered 0 skipped 0 attempts 0 until decided
        counts lis                  -> delivered 0 skipped 0 attempts 0 until 0
        grant lis                   -> epoch 33554434 after 0
    ");
}

#[test]
fn a_note_about_a_lost_delivery_does_not_reach_the_new_message_of_its_sequence() {
    restored(
        "ingest f                   -> 6
         received his 6             -> checkpoint 3
         complete 4,5,6 check       -> done
         note his 5 epoch=1         -> done
         note his 6 epoch=1         -> refused: the answer has epoch 1, but the grant's epoch is 33554433
         note his 6                 -> done",
    );
}

#[test]
fn what_was_known_at_the_restore_is_known_for_a_day_after_ingest_is_released() {
    let mut scenario = play(&format!(
        "raise                      -> done
         interface lab to=his dedup=2 keep_records=24  -> version 1
         ingest a,b,c,d             -> 1, 2, 3, 4
         grant his position=1       -> epoch 1 after 1
         restore 2                  -> done
         grant his position=4       -> epoch 33554433 after 4
         time +{week}
         forget 4                   -> done
         release ingest delivery    -> released 1
         time +{almost_a_day}
         forget 4                   -> done
         ingest a                   -> 1 again
         ingest d                   -> 4 again",
        week = 7 * 24 * HOUR_MS,
        almost_a_day = 24 * HOUR_MS - 1,
    ));
    let state = &scenario.bench.state;
    let lab = scenario.interface();
    let now = state.cluster_time();
    assert_eq!(state.forgettable(lab, now), None);
    assert_eq!(state.forgettable(lab, now.after_ms(1)), Some(Sequence(4)));
    play_on(
        &mut scenario,
        "time +1
         forget 4                   -> done
         known d                    -> no",
    );
}

#[test]
fn payloads_are_kept_while_an_interface_is_held() {
    let mut scenario = play(&format!(
        "raise                      -> done
         interface lab to=his keep_payload=1  -> version 1
         ingest a                   -> 1
         grant his position=1       -> epoch 1 after 1
         restore 2                  -> done
         time +{}
         release ingest             -> released 1
         forget 1                   -> done
         stored 1                   -> payload record",
        3 * HOUR_MS
    ));
    let state = &scenario.bench.state;
    let forgettable = state.forgettable(scenario.interface(), state.cluster_time());
    assert_eq!(forgettable, None);
    play_on(
        &mut scenario,
        "release delivery           -> released 1
         forget 1                   -> done
         stored 1                   -> record",
    );
}

#[test]
fn an_order_does_not_age_while_ingest_is_held() {
    let mut scenario = play("raise -> done\n interface lab -> version 1");
    let interface = scenario.interface().id;
    let order = MessageId(Uuid::max());
    let begin = |order| {
        Command::BeginOrder(BeginOrder {
            interface,
            order,
            ttl_ms: 1_000,
            key: None,
            reopens: false,
        })
    };
    let expire = |order| Command::ExpireOrder(ExpireOrder { interface, order });
    apply(&mut scenario, 0, begin(order));
    play_on(
        &mut scenario,
        "time +400
         restore 2                  -> done
         time +10000
         release ingest             -> released 1",
    );
    let later = MessageId(Uuid::from_u128(1));
    apply(&mut scenario, 10_400, begin(later));
    for (order, expires_ms) in [(order, 11_000), (later, 11_400)] {
        let early = apply(&mut scenario, expires_ms - 1, expire(order));
        assert_eq!(early, Reply::Refused(Refusal::UnknownOrder(order)));
        assert_eq!(apply(&mut scenario, expires_ms, expire(order)), Reply::Done);
    }
}

#[test]
fn an_answer_received_in_the_lost_history_confirms_nothing_in_the_new_one() {
    run("
        raise                       -> done
        interface lab to=his dedup=4  -> version 1
        restore 2                   -> done
        release ingest delivery     -> released 1
        ingest a session=7:2        -> 1
        ingest b                    -> 2
        ingest c session=7:2        -> 3
        ingest d,e,f                -> 4, 5, 6
        grant his position=6 incarnation=2  -> epoch 33554433 after 6
        known b                     -> no
        known a                     -> 1
        ingest g session=7:3        -> 7
        known a                     -> no
    ");
}

#[test]
fn a_derived_id_of_the_lost_history_is_not_used_again() {
    let id_of_redrive = |restore: &str| {
        let scenario = play(&format!(
            "raise                  -> done
             interface lab stages=check  -> version 1
             ingest a               -> 1
             reject 1 check         -> done
             {restore}
             redrive 1              -> as 2"
        ));
        let slot = scenario.interface().slot(Sequence(2));
        slot.expect("it is in its stage").message_id
    };
    let ids = ["", "restore 2 -> done", "restore 3 -> done"].map(id_of_redrive);
    assert_eq!(ids[0], MessageId(id_of("a")).derived(1));
    assert!(ids[0] != ids[1] && ids[1] != ids[2] && ids[0] != ids[2]);
}

#[test]
fn a_body_keeps_the_incarnation_in_which_it_was_accepted_or_edited() {
    let mut scenario = play(
        "raise                      -> done
         interface lab stages=check to=his on_failure=halt  -> version 1
         ingest a                   -> 1
         reject 1 check             -> done
         resolve 1 edit             -> turn 3 released 0
         restore 2                  -> done
         ingest b                   -> 2
         reject 1 check             -> done
         resolve 1 edit             -> turn 5 released 0
         reject 1 check             -> done
         resolve 1 edit             -> turn 7 released 0
         restore 3                  -> done
         ingest c                   -> 3
         reject 1 check             -> done
         resolve 1 edit             -> turn 9 released 0",
    );
    let of = |origin, edits| {
        let body = BodyId::of(Sequence(origin)).edited(edits);
        scenario.interface().incarnation_of(body).0
    };
    assert_eq!([0, 1, 2, 3, 4].map(|edits| of(1, edits)), [1, 1, 2, 2, 3]);
    assert_eq!([of(2, 0), of(3, 0)], [2, 3]);
    play_on(
        &mut scenario,
        "complete 1 check           -> done
         received his 1             -> checkpoint 1",
    );
    let mut keys = scenario.bench.store.rows.keys();
    assert!(!keys.any(|key| matches!(key, Key::LaterEdits(..))));
}

/// Plays `tail` as entries that are not known to be committed, and begins `incarnation` after them.
pub(super) fn recover(scenario: &mut Scenario, tail: &str, incarnation: u32) -> SharedHistory {
    let shared = SharedHistory::of(&scenario.bench.state, scenario.bench.index);
    play_on(scenario, tail);
    let shared = shared.differing_from(&scenario.bench.state);
    let mut command = scenario.command(&Words::of(&format!("restore {incarnation}")));
    if let Command::Restore(restore) = &mut command {
        restore.shared = Some(Box::new(shared.clone()));
    }
    assert!(matches!(apply(scenario, 0, command), Reply::Done));
    shared
}

#[test]
fn a_recovery_branches_before_its_tail() {
    let mut scenario = play(
        "raise                      -> done
         interface idle to=his      -> version 1
         interface lab to=his       -> version 1
         ingest a                   -> 1",
    );
    let committed = scenario.bench.index;
    let tail = "
        ingest b                    -> 2
        interface new to=his        -> version 1
        ingest c                    -> 1";
    assert_eq!(recover(&mut scenario, tail, 2).interfaces.len(), 2);
    let state = &scenario.bench.state;
    assert_eq!(state.restores()[0].log_index, committed);
    for (name, shared, last) in [("idle", 0, 0), ("lab", 1, 2), ("new", 0, 1)] {
        let interface = state.interface_named(name).expect("it was kept");
        let branch = interface.branches()[0];
        assert_eq!(
            (branch.watermark.0, branch.last_sequence.0),
            (shared, shared)
        );
        assert_eq!(interface.last_sequence.0, last);
    }

    // The receiver's 2 may be another message, with the key that `b` had.
    scenario.interface = Some(InterfaceId(id_of("lab")));
    play_on(
        &mut scenario,
        "grant his position=2 -> epoch 33554433 after 1",
    );
    let position = ahead(&scenario).expect("it is held");
    assert_eq!((position.kept(), position.lost()), (0, 1));
    let of = |origin| {
        scenario
            .interface()
            .incarnation_of(BodyId::of(Sequence(origin)))
    };
    assert_eq!((of(1).0, of(2).0), (1, 2));
}

#[test]
fn edits_in_a_tail_belong_to_the_new_incarnation() {
    let mut scenario = play(
        "raise                      -> done
         interface lab stages=check to=his on_failure=halt  -> version 1
         ingest a                   -> 1
         reject 1 check             -> done
         resolve 1 edit             -> turn 3 released 0
         restore 2                  -> done",
    );
    let tail = "
        reject 1 check              -> done
        resolve 1 edit              -> turn 5 released 0";
    recover(&mut scenario, tail, 3);
    let of = |edits| {
        let body = BodyId::of(Sequence(1)).edited(edits);
        scenario.interface().incarnation_of(body).0
    };
    assert_eq!([0, 1, 2].map(of), [1, 1, 3]);
}

#[test]
fn the_last_message_is_the_last_one_that_a_producer_sent() {
    let mut scenario = play("raise -> done\n interface lab stages=check to=his -> version 1");
    assert_eq!(scenario.interface().last_message(), None);
    play_on(
        &mut scenario,
        "ingest a,b                 -> 1, 2
         reject 1 check             -> done
         redrive 1                  -> as 3",
    );
    let last = Some((Sequence(2), MessageId(id_of("b"))));
    assert_eq!(scenario.interface().last_message(), last);
    play_on(
        &mut scenario,
        "complete 2,3 check         -> done
         received his 3             -> checkpoint 3",
    );
    assert_eq!(scenario.interface().last_message(), last);
}

#[test]
fn damaged_rows_about_a_restore_are_found_when_the_state_is_loaded() {
    type Damage = fn(&mut Row);
    let cases: [(Damage, &str); 4] = [
        (
            |row| {
                if let Row::Restored(row) = row {
                    row.branches[0].watermark = Sequence(4);
                }
            },
            "branches_are_in_order",
        ),
        (
            |row| {
                if let Row::Counters(row) = row {
                    row.clock = ordo_core::Stopwatch::default();
                }
            },
            "held_stands_still",
        ),
        (
            |row| {
                if let Row::Destination(row) = row {
                    row.suspended_until = ClusterTime(0);
                }
            },
            "receiver_ahead_is_held",
        ),
        (
            |row| {
                if let Row::Destination(row) = row {
                    let extension = &mut row.details.get_or_insert_default().extension;
                    extension.receiver.received_through = Sequence(6);
                }
            },
            "received_at_most_last",
        ),
    ];
    let scenario = restored("grant his position=9 -> epoch 33554433 after 3");
    for (damage, invariant) in cases {
        let mut store = scenario.bench.store.clone();
        store.rows.values_mut().for_each(damage);
        let state = store.load();
        let suspects: Vec<_> = state
            .broken_at_load()
            .map(|(it, name)| (it.id, name))
            .collect();
        assert_eq!(suspects, [(InterfaceId(id_of("lab")), invariant)]);
    }
}

#[test]
fn a_known_gap_crosses_a_restore_but_the_last_acknowledged_message_does_not() {
    let state = |lines: &str| restored(lines).interface().destinations[0].clone();
    assert_eq!(state("").last_acknowledged.0, 0);
    // Its position 9 of the old history counts up to the branch point.
    let behind = state(
        "release delivery   -> released 1
         complete 4,5 check -> done
         grant his          -> epoch 33554433 after 1
         ack his 4          -> checkpoint 4
         behind his 5 9     -> checkpoint 4
         restore 3          -> done",
    );
    assert_eq!(behind.missing(), Some(4..=4));
}

#[test]
fn a_decision_about_a_store_that_is_ahead_keeps_what_the_backup_knows_of_its_history() {
    for (incarnation, acknowledged) in [(1, 2), (2, 0)] {
        let mut scenario = play(
            "
            raise                           -> done
            interface lab to=his            -> version 1
            ingest a,b                      -> 1, 2
            grant his position=2 stores     -> epoch 1 after 2
            restore 3                       -> done
        ",
        );
        scenario.line(&Words::of(&format!(
            "present his 3 incarnation={incarnation}"
        )));
        assert!(scenario.interface().destinations[0].ahead().is_some());
        scenario.line(&Words::of("received his 2"));
        let destination = &scenario.interface().destinations[0];
        assert_eq!(
            (destination.ahead(), destination.last_acknowledged.0),
            (None, acknowledged)
        );
    }
}
