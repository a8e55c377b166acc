//! From feature level 8 on, a destination is removed while the others have messages and dead letters.

use ordo_test_support::state_machine::scenario::{play, play_on, run};

#[test]
fn the_others_keep_their_messages_dead_letters_and_grants() {
    run("
        raise                           -> done
        interface lab to=his,ris,lis granted -> version 1
        ingest a,b                      -> 1, 2
        refused lis 1                   -> checkpoint 1
        update version=1 to=his,lis     -> refused: removing destinations needs a drained interface: 2 messages are not delivered and 0 dead letters not resolved
        grant ris position=2            -> epoch 2 after 2
        update version=1 to=lis,his     -> refused: removing or reordering destinations needs a drained interface: 2 messages are not delivered and 1 dead letters not resolved
        update version=1 to=his,lis     -> version 2
        redrive 1/lis                   -> as 3
        ack his 2 epoch=1               -> checkpoint 3
        ack lis 2                       -> checkpoint 2
        see lis                         -> 3
        hold                            -> his, lis
        update version=2 to=his,lis,ris -> version 3
        grant ris                       -> epoch 3 after 3
    ");
}

#[test]
fn a_message_that_was_routed_only_to_a_removed_destination_becomes_a_dead_letter() {
    let scenario = play(
        "
        raise                           -> done
        interface lab stages=check to=his,ris -> version 1
        ingest a,b,c                    -> 1, 2, 3
        complete 2 check for=ris        -> done
        complete 3 check for=his,ris    -> done
        update version=1 stages=check to=his -> version 2
        complete 1 check                -> done
        grant his position=1            -> epoch 1 after 2
        see his                         -> 3
        discard 2                       -> done
    ",
    );
    assert_eq!(scenario.interface().failed, 1);
}

#[test]
fn the_placeholders_go_when_no_number_is_left() {
    let mut scenario = play("raise -> done\n interface lab to=his,d1 -> version 1");
    for version in 1..ordo_core::limits::DESTINATIONS_MAX {
        let next = version + 1;
        assert_eq!(scenario.interface().destinations.len(), next);
        play_on(
            &mut scenario,
            &format!("update version={version} to=his,d{next} -> version {next}"),
        );
    }
    assert_eq!(scenario.interface().destinations.len(), 2);
}
