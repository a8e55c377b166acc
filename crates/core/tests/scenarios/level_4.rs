//! What feature level 4 corrects about recorded times.

use ordo_core::{Command, Entry, FeatureLevel, RaiseLevel, WallTime};
use ordo_test_support::state_machine::bench::ReplicaAction;
use ordo_test_support::state_machine::scenario::{Words, play};

#[test]
fn recorded_times_follow_a_clock_that_is_set_back_by_more_than_the_tolerance() {
    const NOW: u64 = 1_800_000_000_000;
    const FAST: u64 = NOW + 86_400_000;
    for (level, expected) in [
        (FeatureLevel::V3, [FAST, FAST, FAST]),
        (FeatureLevel::V4, [FAST, FAST, NOW]),
    ] {
        let mut scenario = play("interface lab -> version 1");
        let raise = Command::RaiseLevel(RaiseLevel { level });
        let recorded = [(FAST, "a"), (FAST - 2_000, "b"), (NOW, "c")].map(|(wall_ms, name)| {
            let ingest = scenario.command(&Words::of(&format!("ingest {name}")));
            let entry = Entry {
                cluster_time: scenario.bench.state.cluster_time(),
                wall_time: WallTime(wall_ms),
                position: scenario.bench.next_position(),
                commands: vec![raise.clone(), ingest],
                level,
            };
            scenario.bench.apply(&entry, ReplicaAction::Restarts);
            scenario.interface().activity.accepted_at.0
        });
        assert_eq!(recorded, expected, "level {level}");
        assert_eq!(scenario.bench.state.wall_time(), WallTime(FAST));
    }
}
