//! A final rejection is silent only if its sender awaits the verdict. Any other is a dead letter that holds nothing.

use ordo_test_support::state_machine::scenario::run;

const CONFLICT: &str = "with another payload or other headers; repeat it unchanged, since a new message_id makes a second message";

/// Runs `lines` on an interface with a final stage, under the strictest policies.
fn on_strict_interface(settings: &str, lines: &str) {
    run(&format!(
        "
        raise -> done
        interface a {settings} stages=check final keep_payload=24 hold_key on_failure=halt delivery_on_failure=halt granted -> version 1
        {}",
        lines
            .replace("conflict with", "refused: the message_id was already accepted as sequence")
            .replace("...", CONFLICT)
    ));
}

#[test]
fn only_the_rejection_of_a_marked_message_leaves_no_dead_letter() {
    on_strict_interface("", "
        ingest w,x,y awaits key=k   -> 1, 2, 3
        ingest z key=k              -> 4
        forgo 2                     -> done
        # A sender that does not wait gets an acceptance, and a later one that waits cannot take that back.
        ingest y key=k              -> 3 again
        ingest y awaits key=k       -> 3 again
        reject 1,2,3,4 check        -> done
        forgo 1                     -> done
        watermark                   -> 4
        dead_letters                -> 2 FinalRejection, 3 FinalRejection, 4 FinalRejection
        held                        ->
        listed                      ->
    ");
}

#[test]
fn untold_rejections_count_toward_no_cap_and_expire_with_their_records() {
    on_strict_interface("dead_letters=1", "
        ingest v,w,x,y,z    -> 1, 2, 3, 4, 5
        complete 1,2 check  -> done
        reject 3,4,5 check  -> done
        watermark           -> 5
        refused default 1   -> checkpoint 1
        refused default 2   -> checkpoint 2
        ack default 5       -> checkpoint 5
        dismiss 4           -> 1 dismissed, 4 left
        dead_letters        -> 1/default FinalDeliveryRejection, 2/default FinalDeliveryRejection, 3 FinalRejection, 5 FinalRejection
        time +1000000000
        forget 3            -> done
        dead_letters        -> 5 FinalRejection
        stored 3            ->
    ");
}

#[test]
fn a_correction_resolves_a_rejection_unless_another_destination_has_the_message() {
    on_strict_interface(
        "to=lis,ris",
        "
        ingest x,y,z            -> 1, 2, 3
        complete 1 check        -> done
        complete 2 check for=lis -> done
        reject 3 check          -> done
        refused lis 1           -> checkpoint 1
        refused lis 2           -> checkpoint 2
        ingest x payload=mended -> conflict with 1 ...
        ingest x                -> 1 again
        ingest y payload=mended -> 4
        ingest z payload=mended -> 5
        dead_letters            -> 1/lis FinalDeliveryRejection
    ",
    );
}

#[test]
fn an_identical_message_is_validated_again_unless_it_is_a_replay() {
    on_strict_interface(
        "",
        "
        ingest x awaits session=1:0 by=ward:1   -> 1
        reject 1 check                          -> done
        ingest x awaits session=1:0             -> 1 again
        ingest x awaits session=2:0 by=ward:1   -> 1 again
        ingest x awaits session=1:1             -> 2
        ingest x awaits session=1:1             -> 2 again
        reject 2 check                          -> done
        dead_letters                            ->
        ingest x awaits session=2:0 by=ward:2   -> 3
        complete 3 check                        -> done
        ingest x awaits session=2:3             -> 3 again
    ",
    );
}

#[test]
fn a_repeat_of_an_accepted_message_stays_in_the_status_until_an_operator_decides() {
    on_strict_interface(
        "",
        "
        ingest x            -> 1
        reject 1 check      -> done
        ingest x awaits     -> 2
        dead_letters        ->
        reject 2 check      -> done
        dead_letters        -> 2 FinalRejection
        discard 2           -> done
        ingest x awaits     -> 2 again
    ",
    );
}

#[test]
fn a_repeat_of_an_earlier_version_leaves_the_dead_letter_of_its_correction() {
    on_strict_interface(
        "",
        "
        ingest x awaits         -> 1
        reject 1 check          -> done
        ingest x payload=mended -> 2
        reject 2 check          -> done
        ingest x awaits         -> 1 again
        dead_letters            -> 2 FinalRejection
    ",
    );
}

#[test]
fn a_redrive_that_is_rejected_again_blocks_neither_its_key_nor_a_correction() {
    on_strict_interface(
        "",
        "
        ingest x key=k          -> 1
        reject 1 check          -> done
        redrive 1               -> as 2
        ingest x payload=mended -> conflict with 1 ...
        ingest x key=k          -> 1 again
        reject 2 check          -> done
        held                    ->
        dead_letters            -> 2 FinalRejection
        ingest x payload=mended -> 3
        dead_letters            ->
    ",
    );
}

#[test]
fn a_rejected_copy_allows_a_correction_only_if_nothing_was_delivered() {
    on_strict_interface(
        "",
        "
        ingest x,y awaits       -> 1, 2
        reject 1 check          -> done
        complete 2 check        -> done
        ack default 2           -> checkpoint 2
        reprocess default 1     -> 1 from 3
        reprocess default 2     -> 1 from 4
        reject 3,4 check        -> done
        ingest y                -> 2 again
        ingest x payload=mended -> 5
        dead_letters            -> 4 FinalRejection
    ",
    );
}

#[test]
fn a_restore_ends_every_wait_for_a_verdict() {
    on_strict_interface(
        "",
        "
        ingest x awaits -> 1
        restore 2       -> done
        release ingest delivery -> released 1
        reject 1 check  -> done
        dead_letters    -> 1 FinalRejection
    ",
    );
}

#[test]
fn level_9_has_no_marks() {
    run("
        raise to=9          -> done
        interface a stages=check final keep_payload=24 granted -> version 1
        ingest x,y awaits   -> 1, 2
        reject 1 check      -> done
        ingest x awaits     -> 1 again
        raise               -> done
        reject 2 check      -> done
        dead_letters        -> 2 FinalRejection
    ");
}
