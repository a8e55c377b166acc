//! `ordo bench` as a program that compares two builds uses it: small runs, whose figures are only looked at for being there.

use crate::support::own_nodes::{alone, bench, nothing_is_left};
use ordo_tests::Nodes;

#[tokio::test(flavor = "multi_thread")]
async fn every_delivery_is_checked_and_everything_is_measured() {
    let _alone = alone().await;
    let directory = tempfile::tempdir().unwrap();
    let args = [
        "--messages",
        "4000",
        "--interfaces",
        "50",
        "--payload",
        "100",
        "--preload",
        "500",
        "--settle",
        "1",
        "--handler-time=20ms",
    ];
    let options = [
        "--safe",
        "--late-workers",
        "--chained",
        "--secure",
        "--backup",
    ];
    let report = bench(directory.path(), &[&args[..], &options].concat()).await;
    assert_eq!(report["options"], serde_json::json!(options), "{report}");
    assert_eq!(report["preload"]["messages"], 500, "{report}");
    assert_eq!(report["preload"]["settled"], true, "{report}");
    let quarters = report["quarters_msgs_s"].as_array().unwrap();
    assert_eq!(quarters.len(), 4, "{report}");
    let count = |field: &str| report[field].as_u64().unwrap();
    assert_eq!(report["ok"], true, "{report}");
    assert_eq!(count("delivered") + count("skipped"), 4_000, "{report}");
    // Ten of a thousand fail by default, and which ones does not depend on the run.
    assert!((10..100).contains(&count("skipped")), "{report}");
    for field in [
        "e2e_msgs_s",
        "acked_msgs_s",
        "machine_cpu_us_per_msg",
        "entries_per_msg",
        "fsyncs_per_msg",
        "commands_per_entry",
    ] {
        assert!(report[field].as_f64().unwrap() > 0.0, "{field}: {report}");
    }
    for latency in ["ack_latency", "delivery_latency", "e2e_latency"] {
        let latencies = ["p50_ms", "p90_ms", "p99_ms", "p999_ms", "max_ms"]
            .map(|field| report[latency][field].as_f64().unwrap());
        assert!(latencies[0] > 0.0 && latencies.is_sorted(), "{report}");
    }
    // Each message is delivered before it is acknowledged.
    let p50 = |latency: &str| report[latency]["p50_ms"].as_f64().unwrap();
    assert!(p50("delivery_latency") <= p50("e2e_latency"), "{report}");
    assert!(p50("delivery_latency") >= 12.0, "three handlers: {report}");
    for (field, processes) in [
        ("core_percent", 4),
        ("cpu_us_per_msg", 4),
        ("rss_mib", 3),
        ("disk_bytes_per_msg", 3),
        ("compaction_bytes_per_msg", 3),
    ] {
        let found = report[field].as_object().unwrap();
        assert_eq!(found.len(), processes, "{field}: {report}");
    }
    nothing_is_left(directory.path()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ingest_alone_is_measured_without_deliveries() {
    let _alone = alone().await;
    let directory = tempfile::tempdir().unwrap();
    let args = ["--mode", "ingest", "--messages", "2000", "--rate", "4000"];
    let report = bench(
        directory.path(),
        &[&args[..], &["--interfaces", "20"]].concat(),
    )
    .await;
    assert_eq!(report["ok"], true, "{report}");
    assert_eq!(report["delivered"], 0, "{report}");
    assert!(report["e2e_msgs_s"].is_null() && report["e2e_latency"].is_null());
    assert!(report["delivery_latency"].is_null(), "{report}");
    // They are due within half a second, and none is sent before.
    let accepted = report["acked_msgs_s"].as_f64().unwrap();
    assert!(accepted > 0.0 && accepted < 4_100.0, "{report}");
    nothing_is_left(directory.path()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_killed_leader_is_measured_and_costs_no_message() {
    let _alone = alone().await;
    let directory = tempfile::tempdir().unwrap();
    let args = [
        ["--interfaces", "50"],
        ["--rate", "400"],
        ["--messages", "5000"],
        ["--kills", "1"],
    ];
    let report = bench(directory.path(), &args.concat()).await;
    assert_eq!(report["ok"], true, "{report}");
    // No other node leads before the leader's lease has ended.
    let standstill = report["standstill"]["max_ms"].as_f64().unwrap();
    assert!(standstill > 100.0, "{report}");
    nothing_is_left(directory.path()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_is_left_as_it_was() {
    let nodes = Nodes::three().await.unwrap();
    let pids: Vec<_> = nodes.nodes.iter().map(|node| node.pid().unwrap()).collect();
    let pids = pids
        .iter()
        .map(u32::to_string)
        .collect::<Vec<_>>()
        .join(",");
    let metrics: Vec<_> = nodes
        .nodes
        .iter()
        .map(|node| node.http.to_string())
        .collect();
    let metrics = metrics.join(",");
    let cluster = nodes.addresses();
    let directory = tempfile::tempdir().unwrap();
    let args = [
        ["--messages", "1000"],
        ["--interfaces", "10"],
        ["--cluster", &cluster],
        ["--pids", &pids],
        ["--metrics", &metrics],
    ];
    let args = [&["--existing"][..], &args.concat()].concat();
    let report = bench(directory.path(), &args).await;
    assert_eq!(report["ok"], true, "{report}");
    assert!(report["skipped"].as_u64().unwrap() > 0, "{report}");
    assert!(report["commands_per_entry"].as_f64().unwrap() > 0.0);
    assert_eq!(report["rss_mib"].as_object().unwrap().len(), 3, "{report}");
    let left = nodes.cluster().unwrap().admin().all_interfaces("").await;
    assert!(left.unwrap().is_empty());
}
