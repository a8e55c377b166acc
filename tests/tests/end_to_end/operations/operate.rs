//! The whole product, operated while its surroundings change. `torture operate` runs any seed.

use ordo_tests::torture::{Action, Harm, TorturePlan, operate};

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

/// Version 0.2.0 has faults that the checks must find.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of 05bdb0c"]
async fn the_faults_of_05bdb0c_are_found() {
    let program = std::env::var_os("ORDO_TEST_05BDB0C").expect("tests/run operate sets it");
    let run = async |harm, action| {
        let plan = TorturePlan {
            harms: vec![harm],
            actions: vec![action],
            program: Some(program.clone().into()),
            ..plan(2, 1)
        };
        operate(&plan).await
    };
    let finds = async |harm, action, parts: &[&str]| {
        let report = run(harm, action).await.unwrap_err().to_string();
        let (cause, _) = report.split_once("To repeat it").unwrap();
        assert!(parts.iter().all(|it| cause.contains(it)), "{report}");
    };
    // It passes where it has no fault.
    let passed = run(Harm::NodeKilled, Action::Apply).await;
    passed.unwrap_or_else(|error| panic!("{error}"));
    let silent = "`ordo status` does not show";
    let parts = [silent, "a restore does not reach what is reported"];
    finds(Harm::ShareDrops, Action::Apply, &parts).await;
    let parts = [silent, "a payload is readable in the encrypted repository"];
    finds(Harm::NoRecipients, Action::Apply, &parts).await;
    let parts = [silent, "cannot be restarted"];
    finds(Harm::RenewalForServersOnly, Action::Apply, &parts).await;
    let parts = ["what happened is not what was announced"];
    finds(Harm::NodeKilled, Action::StaleConfirmation, &parts).await;
}
