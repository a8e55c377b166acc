//! The limits of live changes of stages. The model test covers the rest.

use ordo_core::limits::STAGE_LISTS_MAX;
use ordo_test_support::state_machine::scenario::{play, play_on};

#[test]
fn a_list_is_forgotten_only_when_nothing_uses_it() {
    let mut scenario = play("raise -> done\n interface lab stages=s1 to=his granted -> version 1");
    for version in 1..STAGE_LISTS_MAX {
        let next = version + 1;
        play_on(&mut scenario, &format!("ingest m{version} -> {version}"));
        play_on(
            &mut scenario,
            &format!("update version={version} stages=s{next} to=his live -> version {next}"),
        );
    }
    play_on(&mut scenario, "
        # No message has the current list, so it makes room.
        update version=16 stages=new to=his live -> version 17
        ingest m16                      -> 16
        reject 1 s1                     -> done
        ack his 1                       -> checkpoint 1
        update version=17 stages=newer to=his live -> refused: stages: messages and dead letters still use 16 lists of stages; the limit is 16 lists with 63 different stages. Let the oldest messages be delivered, and redrive or discard their dead letters
        complete 2 s2                   -> done
        ack his 2                       -> checkpoint 2
        update version=17 stages=newer to=his live -> version 18
        ingest m17                      -> 17
        redrive 1                       -> as 18
        slot 17                         -> pending newer turn 1 attempts 0 losses 0 from 0
        slot 18                         -> pending s1 turn 1 attempts 0 losses 0 from 0
    ");
}
