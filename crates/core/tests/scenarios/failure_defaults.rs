//! The defaults of `breaker_failures` and of a destination's `max_losses`, from feature level 10 on.

use ordo_core::State;
use ordo_test_support::state_machine::scenario::{Scenario, play, play_on};
use std::sync::Arc;

/// Returns an interface's `breaker_failures`, followed by the `max_losses` of each destination.
fn limits(state: &State, name: &str) -> Vec<u32> {
    let config = &state.interface_named(name).expect("it exists").config;
    let losses = config.named_destinations().map(|it| it.max_losses);
    std::iter::once(config.breaker_failures)
        .chain(losses)
        .collect()
}

fn at_level_9() -> Scenario {
    play(
        "raise to=9 -> done
        interface a defaults -> version 1
        interface b defaults -> version 1
        interface own breaker=9 delivery_losses=7 defaults -> version 1
        interface jms-bridge/lock defaults -> version 1",
    )
}

#[test]
fn the_raise_fills_in_what_is_not_set() {
    let mut scenario = at_level_9();
    assert_eq!(limits(&scenario.bench.state, "a"), [0, 0]);
    play_on(&mut scenario, "raise to=10 -> done");
    let state = &scenario.bench.state;
    assert_eq!(limits(state, "a"), [5, 3]);
    assert_eq!(limits(state, "own"), [9, 7]);
    assert_eq!(limits(state, "jms-bridge/lock"), [0, 0]);
    let [a, b] = ["a", "b"].map(|name| state.interface_named(name).unwrap());
    assert!(Arc::ptr_eq(&a.config, &b.config));
    assert_eq!(a.config_version, 1);
}

#[test]
fn a_creation_or_an_update_fills_in_what_is_not_turned_off() {
    let mut scenario = play("raise to=10 -> done");
    for (line, expected) in [
        ("interface a to=x defaults -> version 1", &[5, 3][..]),
        ("update version=1 to=x -> version 2", &[0, 0]),
        ("update version=2 to=x,y defaults -> version 3", &[5, 3, 3]),
    ] {
        play_on(&mut scenario, line);
        assert_eq!(limits(&scenario.bench.state, "a"), expected, "{line}");
    }
}
