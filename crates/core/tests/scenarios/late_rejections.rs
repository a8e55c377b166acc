//! What an open late rejection keeps beyond the retention.

use ordo_core::limits::LATE_REJECTIONS_MAX;
use ordo_core::{Command, DestinationNumber, DismissRejections, Entry, Reply, Sequence};
use ordo_test_support::state_machine::bench::ReplicaAction;
use ordo_test_support::state_machine::scenario::{Scenario, Words, play, play_on};

const EXPIRE: &str = "time +900000000\nforget 9999 -> done";

fn apply(scenario: &mut Scenario, commands: Vec<Command>) {
    let state = &scenario.bench.state;
    let entry = Entry {
        cluster_time: state.cluster_time(),
        wall_time: state.wall_time(),
        position: scenario.bench.next_position(),
        commands,
        level: state.level(),
    };
    for reply in scenario.bench.apply(&entry, ReplicaAction::Restarts) {
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
    }
}

fn reject(
    scenario: &mut Scenario,
    destination: &str,
    sequences: impl IntoIterator<Item = usize>,
    origin: Option<u64>,
) {
    let rejection = |sequence| {
        let mut command = scenario.command(&Words::of(&format!("note {destination} {sequence}")));
        if let Command::NoteDelivery(note) = &mut command {
            note.is_rejection = true;
            note.origin = origin.map(Sequence);
        }
        command
    };
    let commands = sequences.into_iter().map(rejection).collect();
    apply(scenario, commands);
}

fn dismiss_first_destination(scenario: &mut Scenario) {
    let dismiss = DismissRejections {
        interface: scenario.interface().id,
        destination: DestinationNumber(0),
        sequences: Vec::new(),
    };
    apply(scenario, vec![Command::DismissRejections(dismiss)]);
}

fn delivered(level: u32, keep_payload: u32, count: usize) -> Scenario {
    let mut scenario = play(&format!(
        "raise to={level} -> done
         interface lab to=his,ris keep_payload={keep_payload} granted -> version 1"
    ));
    let ingest = |number| scenario.command(&Words::of(&format!("ingest m{number}")));
    let commands = (0..count).map(ingest).collect();
    apply(&mut scenario, commands);
    play_on(
        &mut scenario,
        &format!("ack his {count} -> checkpoint {count}\nack ris {count} -> checkpoint {count}"),
    );
    scenario
}

#[test]
fn a_message_stays_until_its_last_rejection_is_closed() {
    for (level, keep_payload, kept) in [
        (6, 24, ""),
        (7, 0, "record RejectedLate RejectedLate Dismissed"),
        (7, 24, "payload record RejectedLate RejectedLate Dismissed"),
    ] {
        let mut scenario = delivered(level, keep_payload, 3);
        reject(&mut scenario, "his", [1, 2], None);
        reject(&mut scenario, "ris", [2], None);
        play_on(&mut scenario, EXPIRE);
        dismiss_first_destination(&mut scenario);
        play_on(
            &mut scenario,
            &format!(
                "stored 1 ->
                 stored 2 -> {kept}
                 stored 3 ->
                 update version=1 to=his -> version 2
                 stored 2 ->"
            ),
        );
    }
}

#[test]
fn a_rejected_copy_keeps_the_payload_of_its_origin() {
    for (copy, origin) in [(2, Some(1)), (3, None)] {
        let mut scenario = delivered(7, 24, 1);
        play_on(
            &mut scenario,
            "resend his 1 1 -> 1 from 2
             resend his 1 1 -> 1 from 3
             ack his 3      -> checkpoint 3",
        );
        reject(&mut scenario, "his", [copy], origin);
        play_on(&mut scenario, EXPIRE);
        play_on(&mut scenario, "stored 1 -> payload");
        dismiss_first_destination(&mut scenario);
        play_on(&mut scenario, &format!("stored 1 ->\nstored {copy} ->"));
    }
}

#[test]
fn rejections_beyond_the_list_keep_nothing() {
    let count = LATE_REJECTIONS_MAX + 1;
    let mut scenario = delivered(7, 24, count);
    reject(&mut scenario, "his", 1..=count, None);
    play_on(&mut scenario, EXPIRE);
    assert_eq!(
        scenario.interface().outlived_after(Sequence::ZERO).count(),
        LATE_REJECTIONS_MAX
    );
    play_on(&mut scenario, &format!("stored {count} ->"));
}
