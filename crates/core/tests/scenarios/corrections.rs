//! Another payload under an id whose dead letter was discarded.

use ordo_test_support::state_machine::scenario::run;

#[test]
fn what_was_discarded_comes_again_corrected_under_its_id() {
    run("
        interface lab granted           -> version 1
        ingest a payload=wrong          -> 1
        refused default 1               -> checkpoint 1
        ingest a payload=right          -> refused: the message_id was already accepted as sequence 1 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
        discard 1                       -> refused: sequence 1 has no dead letter of a stage
        discard 1/default               -> done
        ingest a payload=wrong          -> 1 again
        ingest a payload=right          -> 2
        corrects 2                      -> 1
        stored 1                        -> record DeliveryRejected Discarded Corrected
        see default                     -> 2
        ingest a payload=right          -> 2 again
        ingest a payload=wrong          -> 1 again
        ingest a payload=third          -> refused: the message_id was already accepted as sequence 2 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
        ack default 2                   -> checkpoint 2
        ingest a payload=right          -> 2 again
        ingest a payload=third          -> refused: the message_id was already accepted as sequence 2 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
    ");
}

#[test]
fn a_correction_that_fails_is_corrected_in_its_turn() {
    run("
        interface lab stages=check granted -> version 1
        ingest a payload=1              -> 1
        reject 1 check                  -> done
        discard 1                       -> done
        ingest a payload=2              -> 2
        reject 2 check                  -> done
        ingest a payload=3              -> refused: the message_id was already accepted as sequence 2 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
        discard 2                       -> done
        ingest a payload=3              -> 3
        corrects 3                      -> 2
        ingest a payload=2              -> 2 again
        ingest a payload=1              -> 1 again
        ingest a payload=4              -> refused: the message_id was already accepted as sequence 3 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
    ");
}

/// A producer that sends it again, long after the first one is forgotten, must not have it accepted twice.
#[test]
fn a_correction_is_known_under_the_id_it_was_sent_with_for_as_long_as_any_message() {
    run("
        interface lab dedup=2 granted   -> version 1
        ingest a payload=wrong          -> 1
        refused default 1               -> checkpoint 1
        discard 1/default               -> done
        ingest a payload=right          -> 2
        ack default 2                   -> checkpoint 2
        ingest b                        -> 3
        ack default 3                   -> checkpoint 3
        known a                         -> no
        ingest a payload=right          -> 2 again
        ingest a payload=third          -> refused: the message_id was already accepted as sequence 2 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
        ingest c                        -> 4
        ack default 4                   -> checkpoint 4
        ingest a payload=third          -> 5
        corrects 5                      -> nothing
    ");
}

/// Redriven at the tail, it has a dead letter under another sequence, and is the producer's message all the same.
#[test]
fn a_redrive_that_failed_and_was_discarded_is_corrected_under_the_first_id() {
    run("
        interface lab granted           -> version 1
        ingest a payload=wrong          -> 1
        refused default 1               -> checkpoint 1
        redrive 1/default               -> as 2
        refused default 2               -> checkpoint 2
        ingest a payload=right          -> refused: the message_id was already accepted as sequence 1 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
        discard 2/default               -> done
        ingest a payload=right          -> 3
        corrects 3                      -> 1
        refused default 3               -> checkpoint 3
        redrive 3/default               -> as 4
        corrects 4                      -> 1
        ingest a payload=right          -> 3 again
    ");
}

/// Other destinations have had the old payload: they get the corrected one, too.
#[test]
fn a_correction_is_for_every_destination() {
    run("
        interface lab to=his,ris granted -> version 1
        ingest a payload=wrong          -> 1
        refused his 1                   -> checkpoint 1
        discard 1/his                   -> done
        ingest a payload=right          -> 2
        see his                         -> 2
        see ris                         -> 1, 2
        refused ris 1                   -> checkpoint 1
        discard 1/ris                   -> done
        ingest a payload=third          -> refused: the message_id was already accepted as sequence 2 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
    ");
}

#[test]
fn a_correction_has_a_number_of_its_own() {
    run("
        interface lab granted           -> version 1
        ingest a payload=wrong by=p:1   -> 1
        refused default 1               -> checkpoint 1
        discard 1/default               -> done
        ingest a payload=right by=p:1   -> refused: producer_sequence 1 was already used for another message; 2 is expected
        ingest a payload=right by=p:2   -> 2
        ingest a payload=right by=p:2   -> 2 again
        ingest a payload=wrong by=p:2   -> refused: producer_sequence 2 was already used for another message; 3 is expected
        ingest a payload=third by=p:3   -> refused: the message_id was already accepted as sequence 2 with another payload or other headers; repeat it unchanged, since a new message_id makes a second message
        ingest b by=p:4                 -> 3
    ");
}

#[test]
fn a_corrections_number_has_its_answer_even_when_the_correction_is_forgotten() {
    run("
        interface lab dedup=2 granted   -> version 1
        ingest a payload=wrong by=p:1   -> 1
        refused default 1               -> checkpoint 1
        discard 1/default               -> done
        ingest a payload=right by=p:2   -> 2
        ingest b,c                      -> 3, 4
        ack default 4                   -> checkpoint 4
        ingest a payload=right by=p:2   -> 2 again
        ingest d by=p:2                 -> refused: producer_sequence 2 was already used for another message; 3 is expected
    ");
}
