//! Stages that are suspended, how they are tried, and messages that their stages defer.

use ordo_test_support::state_machine::scenario::run;

#[test]
fn an_outage_suspends_its_stage_and_costs_no_attempt() {
    run("
        interface lab stages=check,send -> version 1
        ingest a,b                      -> 1, 2
        stage check                     -> open generation 0
        time +100
        outage 1 check after=500        -> done
        stage check                     -> suspended until 600 probes 0 generation 1
        stage send                      -> open generation 0
        slot 1                          -> pending check turn 2 attempts 0 losses 0 from 0
        # Another worker found the same before it could know: one outage.
        outage 2 check after=9000 generation=0  -> done
        stage check                     -> suspended until 600 probes 0 generation 1
        stored 1                        -> payload Unavailable
        stored 2                        -> payload
        # What a worker finishes all the same is done, and says nothing about the outage.
        complete 2 check                -> done
        slot 2                          -> pending send turn 3 attempts 0 losses 0 from 0
        stage check                     -> suspended until 600 probes 0 generation 1
    ");
}

#[test]
fn an_outage_without_a_pause_lasts_a_second_at_first() {
    run("
        interface lab stages=check pause_max=700    -> version 1
        interface ris stages=check      -> version 1
        ingest a                        -> 1
        outage 1 check after=0          -> done
        stage check                     -> suspended until 1000 probes 0 generation 1
    ");
}

#[test]
fn a_suspended_stage_is_tried_with_one_message_after_the_pause() {
    run("
        interface lab stages=check      -> version 1
        ingest a,b                      -> 1, 2
        probe 1 check                   -> refused: the report for turn 1, stage 0 came too late and changed nothing
        outage 1 check after=500        -> done
        probe 1 check                   -> refused: the report for turn 2, stage 0 came too late and changed nothing
        time +500
        probe 1 check generation=0      -> refused: the report for turn 2, stage 0 came too late and changed nothing
        probe 3 check                   -> refused: the report for turn 0, stage 0 came too late and changed nothing
        probe 1 check                   -> done
        stage check                     -> suspended until 500 probes 0 tried with 1 generation 1
        probe 2 check                   -> refused: the report for turn 1, stage 0 came too late and changed nothing
        complete 1 check                -> done
        stage check                     -> open generation 2
    ");
}

#[test]
fn a_probe_that_fails_doubles_the_pause_up_to_its_limit() {
    run("
        interface lab stages=check pause_max=3000 losses=9 attempts=9   -> version 1
        ingest a                        -> 1
        outage 1 check after=500        -> done
        time +500
        probe 1 check                   -> done
        outage 1 check after=1          -> done
        stage check                     -> suspended until 1500 probes 1 generation 2
        time +1000
        probe 1 check                   -> done
        lose 1 check                    -> done
        stage check                     -> suspended until 3500 probes 2 generation 3
        # A worker that knows better may ask for more, within the limit.
        time +2000
        probe 1 check                   -> done
        outage 1 check after=99000      -> done
        stage check                     -> suspended until 6500 probes 3 generation 4
    ");
}

#[test]
fn whatever_a_probe_comes_to_the_stage_resumes() {
    for report in ["complete", "filter", "reject", "defer", "retry"] {
        run(&format!(
            "
            interface lab stages=check  -> version 1
            ingest a                    -> 1
            outage 1 check after=500    -> done
            time +500
            probe 1 check               -> done
            {report} 1 check            -> done
            stage check                 -> open generation 2
            "
        ));
    }
}

#[test]
fn a_message_that_outlasts_every_lease_does_not_keep_its_stage_suspended() {
    run("
        interface lab stages=check losses=2 pause_max=500 -> version 1
        ingest a,b                      -> 1, 2
        outage 1 check after=500        -> done
        time +500
        probe 1 check                   -> done
        timeout 1 check                 -> done
        slot 1                          -> pending check turn 4 attempts 0 losses 1 from 0
        time +500
        probe 1 check                   -> done
        timeout 1 check                 -> done
        dead_letters                    -> 1 Losses
        time +500
        probe 2 check                   -> done
        complete 2 check                -> done
        stage check                     -> open generation 4
    ");
}

#[test]
fn a_late_report_says_nothing_about_an_outage() {
    run("
        interface lab stages=check      -> version 1
        ingest a,b                      -> 1, 2
        outage 1 check after=500        -> done
        time +500
        probe 1 check                   -> done
        complete 1 check                -> done
        # Assigned before the outage that is over: it suspends nothing, and the message is ready again.
        outage 2 check generation=0     -> done
        stage check                     -> open generation 2
        slot 2                          -> pending check turn 2 attempts 0 losses 0 from 0
        outage 2 check turn=1           -> refused: the report for turn 1, stage 0 came too late and changed nothing
        outage 2 check after=500        -> done
        stage check                     -> suspended until 1000 probes 0 generation 3
    ");
}

#[test]
fn another_message_is_tried_when_the_probe_goes_on_otherwise() {
    run("
        interface lab stages=check      -> version 1
        ingest a,b,c                    -> 1, 2, 3
        outage 1 check after=500        -> done
        time +500
        probe 1 check                   -> done
        cancel 1                        -> done
        stage check                     -> suspended until 500 probes 0 generation 1
        complete 1 check turn=3         -> refused: the report for turn 3, stage 0 came too late and changed nothing
        probe 2 check                   -> done
        # The work of an earlier assignment is done after all. It may have been done before the outage.
        complete 2 check turn=1         -> done
        stage check                     -> suspended until 500 probes 0 generation 1
        probe 3 check                   -> done
        complete 3 check                -> done
        stage check                     -> open generation 2
    ");
}

#[test]
fn a_deferred_message_waits_and_its_worker_gets_its_state_back() {
    run("
        interface lab stages=book,send deadline=1000    -> version 1
        ingest a                        -> 1
        time +100
        defer 1 book after=300 state=parcel-7   -> done
        slot 1                          -> pending book turn 2 attempts 0 losses 0 from 400
        state 1                         -> parcel-7
        defer 1 book after=1001         -> refused: a deferral of 1001 ms is beyond the stage's deadline of 1000 ms
        defer 1 book after=9 turn=1     -> refused: the report for turn 1, stage 0 came too late and changed nothing
        slot 1                          -> pending book turn 2 attempts 0 losses 0 from 400
        defer 1 book after=300 state=parcel-8   -> done
        state 1                         -> parcel-8
        stored 1                        -> payload Deferred
        complete 1 book                 -> done
        state 1                         ->
        slot 1                          -> pending send turn 4 attempts 0 losses 0 from 0
    ");
}

#[test]
fn a_deferral_resets_the_attempts_from_level_8_on() {
    for (level, attempts) in [(7, 1), (8, 0)] {
        run(&format!("
            raise to={level}                -> done
            interface lab stages=book deadline=1000 breaker=0   -> version 1
            ingest a                        -> 1
            retry 1 book                    -> done
            defer 1 book after=300          -> done
            slot 1                          -> pending book turn 3 attempts {attempts} losses 0 from 300
        "));
    }
}

#[test]
fn a_message_fails_at_the_deadline_that_its_first_deferral_began() {
    run("
        interface lab stages=book deadline=1000 on_failure=halt -> version 1
        ingest a                        -> 1
        expire 1 book                   -> refused: the report for turn 1, stage 0 came too late and changed nothing
        time +100
        defer 1 book after=600 state=parcel-7   -> done
        time +600
        defer 1 book after=600 state=parcel-7   -> done
        time +399
        expire 1 book                   -> refused: the report for turn 3, stage 0 came too late and changed nothing
        time +1
        expire 1 book turn=2            -> refused: the report for turn 2, stage 0 came too late and changed nothing
        expire 1 book                   -> done
        slot 1                          -> failed book Deadline turn 4 attempts 0 losses 0 from 1300
        dead_letters                    -> 1 Deadline
        # A redrive begins another deadline, and keeps the state.
        redrive 1                       -> in place
        state 1                         -> parcel-7
        time +5000
        expire 1 book                   -> refused: the report for turn 5, stage 0 came too late and changed nothing
        defer 1 book after=1000         -> done
        time +1000
        # The worker defers it once more at the same moment.
        defer 1 book after=1            -> done
        slot 1                          -> failed book Deadline turn 7 attempts 0 losses 0 from 7101
    ");
}

#[test]
fn a_deadline_stands_still_while_the_stage_is_suspended_or_the_interface_paused() {
    run("
        interface lab stages=book deadline=1000     -> version 1
        ingest a,b                      -> 1, 2
        time +100
        defer 1 book after=1            -> done
        time +100
        outage 2 book after=500         -> done
        time +5000
        expire 1 book                   -> refused: the report for turn 2, stage 0 came too late and changed nothing
        probe 2 book                    -> done
        complete 2 book                 -> done
        time +100
        update version=1 stages=book deadline=1000 paused   -> version 2
        time +3000
        expire 1 book                   -> refused: the report for turn 2, stage 0 came too late and changed nothing
        update version=2 stages=book deadline=1000  -> version 3
        time +799
        expire 1 book                   -> refused: the report for turn 2, stage 0 came too late and changed nothing
        time +1
        expire 1 book                   -> done
        dead_letters                    -> 1 Deadline
    ");
}

#[test]
fn a_stage_that_takes_the_place_of_another_had_no_outage() {
    run("
        interface lab stages=check granted -> version 1
        ingest a                        -> 1
        outage 1 check after=500        -> done
        complete 1 check                -> done
        update version=1 stages=send    -> refused: changing stages needs a drained interface: 1 messages are not delivered and 0 dead letters not resolved
        ack default 1                   -> checkpoint 1
        update version=1 stages=check attempts=5    -> version 2
        stage check                     -> suspended until 500 probes 0 generation 1
        update version=2 stages=send    -> version 3
        stage send                      -> open generation 0
        ingest b                        -> 2
        outage 2 send after=500         -> done
        stage send                      -> suspended until 500 probes 0 generation 1
    ");
}
