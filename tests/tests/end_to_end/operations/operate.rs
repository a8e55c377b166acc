//! The whole product, operated while its surroundings change. `torture operate` runs any seed.

use ordo_tests::torture::{TorturePlan, operate};

fn plan(seed: u64, rounds: u32) -> TorturePlan {
    TorturePlan {
        seed,
        rounds,
        minutes: None,
        harms: Vec::new(),
        actions: Vec::new(),
        program: None,
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_short_seed_passes() {
    let rounds = std::env::var("ORDO_OPERATE_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    let passed = operate(&plan(2, rounds)).await;
    passed.unwrap_or_else(|error| panic!("{error}"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes many minutes"]
async fn every_harm_is_shown_and_green_is_safe() {
    let rare_backups = plan(4, 18);
    let frequent_backups = plan(5, 18);
    let (first, second) = tokio::join!(operate(&rare_backups), operate(&frequent_backups));
    first.and(second).unwrap_or_else(|error| panic!("{error}"));
}
