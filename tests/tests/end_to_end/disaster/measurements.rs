//! What a backup costs, and how long a restore takes. The tests print ratios, and assert only correctness.
//!
//! `ORDO_TEST_PROGRAM` should name a release build. `ORDO_TEST_INTERFACES`, `ORDO_TEST_MESSAGES`, `ORDO_TEST_PAIRS` and
//! `ORDO_TEST_STATE_MIB` choose other sizes.

use super::{MIB, list, number};
use crate::support::large::{create_all, size};
use crate::support::own_nodes::bench;
use crate::support::shell::Shell;
use ordo_tests::clients::staged;
use ordo_tests::{PATIENCE, eventually};
use std::time::Instant;

const MEMORY: &str = "[limits]\nmemory_bytes = 4000000000\n";

/// Creates interfaces whose messages wait for a worker.
async fn create_interfaces(shell: &Shell, count: usize) -> Vec<String> {
    let admin = shell.nodes.cluster().unwrap().admin().timeout(PATIENCE);
    let names: Vec<_> = (0..count).map(|n| format!("waiting/{n}")).collect();
    create_all(&admin, &names, &staged(&["waiting"])).await;
    names
}

/// Restarts the nodes with these configurations. With `backups` they get an empty repository and the default settings,
/// so that a full backup begins; it returns once that is running and the archive has caught up.
async fn restart(shell: &mut Shell, configurations: &[String], backups: bool) {
    shell.kill_all();
    shell.ok("rm -rf backups && sync").await;
    for (node, text) in shell.nodes.nodes.iter().zip(configurations) {
        std::fs::write(&node.config, text).unwrap();
    }
    if backups {
        shell.configure(&format!(
            "[backup]\nunencrypted = true\nto = {:?}\n",
            shell.path("backups")
        ));
    }
    shell.nodes.start_all().unwrap();
    let index = shell.applied_index().await;
    for place in 0..configurations.len() {
        eventually("a node to catch up", async || {
            (shell.nodes.status(place).await?.applied_index >= index).then_some(())
        })
        .await;
    }
    if backups {
        let has_begun = shell.backups("a backup to begin", |it| {
            (it.running_on_node_id != 0 || it.last_backup.is_some())
                && it.archived_index >= Some(index)
        });
        has_begun.await;
    }
}

/// Returns the messages per second of `ordo bench`, which checks every delivery.
async fn throughput(shell: &Shell) -> f64 {
    let arguments = format!(
        "--existing --cluster {} --interfaces {} --messages {}",
        shell.nodes.addresses(),
        size("ORDO_TEST_INTERFACES", 25_000),
        size("ORDO_TEST_MESSAGES", 500_000)
    );
    let arguments: Vec<_> = arguments.split(' ').collect();
    let report = bench(shell.nodes.directory(), &arguments).await;
    assert_eq!(report["ok"], true, "{report}");
    report["e2e_msgs_s"].as_f64().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes and gigabytes"]
async fn throughput_with_and_without_a_backup_and_the_archive() {
    let mut shell = Shell::configured(3, 3);
    shell.configure(MEMORY);
    shell.start_cluster(3).await;
    // At the default rate, a backup of this state lasts longer than a run.
    let waiting = 16 * size("ORDO_TEST_STATE_MIB", 512);
    let names = create_interfaces(&shell, 16).await;
    shell.fill(&names, waiting, MIB / 16).await;
    let configurations = [1, 2, 3].map(|id| shell.read(&format!("node{id}.toml")));

    let mut ratios = Vec::new();
    for pair in 0..size("ORDO_TEST_PAIRS", 3) {
        let mut rates = [0.0; 2];
        for backups in [pair % 2 == 1, pair % 2 == 0] {
            restart(&mut shell, &configurations, backups).await;
            rates[usize::from(backups)] = throughput(&shell).await;
            if !backups {
                continue;
            }
            let status = shell.backups("the status", |_| true).await;
            assert!(
                status.gap.is_none() && status.archive_error.is_empty(),
                "{status:?}"
            );
            if status.running_on_node_id == 0 {
                println!("the backup ended before the run; raise ORDO_TEST_STATE_MIB");
            }
            if pair == 0 {
                shell.wait_archived().await;
                let verified = shell.json("ordo backup verify --from backups").await;
                assert_eq!(verified["pending_messages"], waiting, "{verified}");
            }
        }
        let [without, with] = rates;
        println!(
            "{without:.0} messages/s without, {with:.0} with: {:.3}",
            with / without
        );
        ratios.push(with / without);
    }
    let mean = ratios
        .iter()
        .product::<f64>()
        .powf(1.0 / ratios.len() as f64);
    println!(
        "throughput with a backup and the archive, relative to none: {mean:.3} (geometric mean)"
    );
}

/// Starts the node, and returns the seconds since `began` once it has answered a read of the last interface.
async fn serving(shell: &mut Shell, began: Instant, last: &str) -> f64 {
    shell.serve(0).await;
    let admin = shell.nodes.cluster().unwrap().admin().timeout(PATIENCE);
    admin.get_interface(last).await.unwrap();
    began.elapsed().as_secs_f64()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes and gigabytes"]
async fn a_large_restore_against_copying_the_files() {
    let interfaces = size("ORDO_TEST_INTERFACES", 25_000);
    let messages = size("ORDO_TEST_MESSAGES", 3_000_000);
    let mut shell = Shell::configured(1, 1);
    shell.configure(MEMORY);
    shell.start_cluster(1).await;
    let names = create_interfaces(&shell, interfaces).await;
    shell.fill(&names, messages, 256).await;
    let backup = shell
        .json("ordo backup create --unencrypted --to backups")
        .await;
    shell.kill_all();
    let last = names.last().unwrap();

    // The backup has flushed the state, so no log is replayed. The time for copying the log is left out.
    shell.ok("mv node1/state state && sync").await;
    let began = Instant::now();
    shell
        .ok("cp -a --reflink=never state node1/state && sync")
        .await;
    let copying = serving(&mut shell, began, last).await;
    shell.destroy();

    shell.ok("rm -r state && sync").await;
    let began = Instant::now();
    shell
        .ok("ordo restore --drill --config node1.toml --from backups --report report.json")
        .await;
    let restoring = serving(&mut shell, began, last).await;
    println!(
        "{interfaces} interfaces, {messages} messages, {} MiB: copying and starting {copying:.2} s, restoring and \
         starting {restoring:.2} s, ratio {:.2}",
        number(&backup["bytes"]) >> 20,
        restoring / copying
    );

    let report: serde_json::Value = serde_json::from_str(&shell.read("report.json")).unwrap();
    let reported = list(&report["interfaces"]).iter();
    let reported: u64 = reported.map(|it| number(&it["last_sequence"])).sum();
    let released = shell
        .json("ordo interface release --all --ingest --delivery")
        .await;
    assert_eq!(released["delivery_released"], interfaces);
    let admin = shell.nodes.cluster().unwrap().admin().timeout(PATIENCE);
    let all = admin.all_interfaces("").await.unwrap();
    let served: u64 = all.iter().map(|it| it.last_sequence).sum();
    assert_eq!([reported, served], [messages as u64; 2]);
}
