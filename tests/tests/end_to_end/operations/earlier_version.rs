//! A node of this version goes on with the data directories that the released versions left, at the floor and at the latest
//! feature level, and restores their backups. `tests/data/README.md` says what is in them, and how they were made.

use ordo_client::Outcome;
use ordo_client::proto::ListAuditRowsRequest;
use ordo_tests::clients::worker;
use ordo_tests::{Nodes, PATIENCE, eventually};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

const FLOOR: u32 = ordo_core::FeatureLevel::FLOOR.0;
const LATEST: u32 = ordo_core::FeatureLevel::LATEST.0;
const B4ABAAC: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/0.1.0.tar.gz");
const AA2BA34: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/aa2ba34.tar.gz");

/// A release that left a data directory and a repository.
struct Release {
    commit: &'static str,
    level: u32,
    /// The last index in its archive.
    archived: u64,
    /// Its backup of the empty cluster, after which every entry is read from the archive.
    first_backup: &'static str,
}

const V0_2: Release = Release {
    commit: "05bdb0c",
    level: 3,
    archived: 192,
    first_backup: "20261228T025514Z",
};
const V0_3: Release = Release {
    commit: "765fce11",
    level: 4,
    archived: 206,
    first_backup: "20261229T165818Z",
};
const V0_4: Release = Release {
    commit: "0d3382e3",
    level: 5,
    archived: 213,
    first_backup: "20261231T010724Z",
};
const V0_5: Release = Release {
    commit: "b641b4f3",
    level: 6,
    archived: 237,
    first_backup: "20270101T024815Z",
};
const V0_6: Release = Release {
    commit: "29ef98bf",
    level: 7,
    archived: 284,
    first_backup: "20270102T155815Z",
};
const V0_7: Release = Release {
    commit: "b5ae2d86",
    level: 8,
    archived: 338,
    first_backup: "20270104T223619Z",
};
const V0_8: Release = Release {
    commit: "acdc07a4",
    level: 9,
    archived: 383,
    first_backup: "20270108T162243Z",
};

impl Release {
    fn archive(&self, suffix: &str) -> String {
        let data = concat!(env!("CARGO_MANIFEST_DIR"), "/data");
        format!("{data}/{}{suffix}.tar.gz", self.commit)
    }
}

pub(super) fn unpack(archive: &str, directory: &Path) {
    std::fs::create_dir_all(directory).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf", archive, "-C"])
        .arg(directory);
    assert!(tar.status().unwrap().success());
}

/// Starts a node with the archive's data. A second one is configured, and not started.
async fn node(archive: &str) -> Nodes {
    start_with(Nodes::configure_some(2, 1, "").unwrap(), archive).await
}

async fn start_with(mut nodes: Nodes, archive: &str) -> Nodes {
    let node = &mut nodes.nodes[0];
    unpack(archive, &node.data);
    node.start().unwrap();
    nodes.wait_up(0).await;
    nodes.leader().await;
    // The directory has the addresses that the node had then.
    let moved = format!("cluster move {}", nodes.nodes[0].arguments());
    ordo(&nodes, &moved).await;
    nodes
}

/// Runs `ordo` with these arguments, and returns what it printed.
pub(super) async fn ordo(nodes: &Nodes, args: &str) -> Vec<Value> {
    let options = ["--output", "json", "--timeout", "45"];
    let args: Vec<_> = args.split(' ').chain(options).collect();
    let output = nodes.ordo(&args).await.unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {errors}");
    let printed = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    printed.collect::<Result<_, _>>().unwrap()
}

/// Sequences and payloads of deliveries; for a skip marker its reason.
fn contents(deliveries: &[Value]) -> Vec<(u64, &str)> {
    let contents = deliveries.iter().map(|delivery| {
        let content = delivery.get("payload").or(delivery.get("skipped"));
        let sequence = delivery["sequence"].as_u64().unwrap();
        (sequence, content.unwrap().as_str().unwrap())
    });
    contents.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_goes_on_where_one_of_0_1_0_was_killed() {
    let nodes = node(B4ABAAC).await;
    go_on_after_b4abaac(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_b4abaac_is_used_after_a_raise() {
    let nodes = node(B4ABAAC).await;
    ordo(&nodes, "cluster level raise").await;
    go_on_after_b4abaac(nodes).await;
}

async fn go_on_after_b4abaac(nodes: Nodes) {
    let _worker = worker(&nodes.cluster().unwrap(), &["check", "price"]).unwrap();
    let archived = ordo(&nodes, "consume orders --destination archive --count 8").await;
    let expected = [
        (4, "checked good plums"),
        (5, "rejected"),
        (6, "checked good dates"),
        (7, "checked slow nuts"),
        (8, "checked good limes"),
        (9, "rejected"),
        (10, "rejected"),
        (11, "good kiwis"),
    ];
    assert_eq!(contents(&archived), expected);
    let to_shop = ordo(&nodes, "consume orders --destination shop --count 5").await;
    assert_eq!(contents(&to_shop), expected[3..]);

    // Held until an operator decides.
    ordo(&nodes, "delivery resume radiology --turn 2").await;
    let examined = ordo(&nodes, "consume radiology --count 4").await;
    let skipped = examined.iter().map(|order| order.get("skipped").is_some());
    assert!(skipped.eq([false, true, false, false]));
    assert_eq!(examined[2]["headers"]["lab"], "general");

    // A numbered producer that begins again from its first message.
    let receipts: Vec<_> = (1..=121).map(|n| format!("receipt {n}")).collect();
    let file = nodes.directory().join("receipts");
    std::fs::write(&file, receipts.join("\n")).unwrap();
    let produce = format!("produce till --producer till-7 --file {}", file.display());
    let sent = ordo(&nodes, &produce).await;
    let new: Vec<_> = sent
        .iter()
        .filter(|one| one["duplicate"] == false)
        .collect();
    assert_eq!((sent.len(), new.len()), (121, 1));
    assert_eq!(new[0]["sequence"], 121);
    let booked = ordo(&nodes, "consume till --count 11").await;
    let expected = (111..).zip(receipts[110..].iter().map(String::as_str));
    assert!(contents(&booked).into_iter().eq(expected));
}

/// The cluster's level, and whether a raise is due.
async fn level(nodes: &Nodes) -> (Value, Value) {
    let status = &mut ordo(nodes, "cluster status").await[0];
    let due = status["feature_level_raise_due"].take();
    (status["feature_level"].take(), due)
}

async fn restart(nodes: &mut Nodes) {
    nodes.nodes[0].kill().unwrap();
    nodes.nodes[0].start().unwrap();
    nodes.leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_aa2ba34_is_used_at_the_floor() {
    let mut nodes = node(AA2BA34).await;
    go_on_after_aa2ba34(&nodes).await;
    restart(&mut nodes).await;
    assert_eq!(level(&nodes).await, (FLOOR.into(), true.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_never_raised_has_the_features_of_the_floor() {
    let nodes = node(AA2BA34).await;
    ordo(
        &nodes,
        "interface create safe --safe --stage check,on_reject=final",
    )
    .await;
    ordo(&nodes, "interface update a/keys --keep-header H").await;
    // These messages finished without an entry in the index of outcomes.
    let failed = ordo(&nodes, "message list a/letters --outcome failed").await;
    assert_eq!(failed[0]["matches"], 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_level_is_raised_once_all_members_confirm_it_and_the_data_of_aa2ba34_is_used() {
    let mut nodes = node(AA2BA34).await;
    nodes.start(1).await;
    let add = format!("cluster add {}", nodes.nodes[1].arguments());
    ordo(&nodes, &add).await;
    nodes.agree().await;
    nodes.nodes[1].kill().unwrap();
    let admin = nodes.cluster().unwrap().admin().timeout(PATIENCE);
    let refused = admin.raise_feature_level().await.unwrap_err();
    let text = &refused.refusal().text;
    assert!(text.contains("node 2 has not confirmed"), "{text}");
    assert_eq!(level(&nodes).await, (FLOOR.into(), false.into()));

    nodes.nodes[1].start().unwrap();
    let raised = eventually("the learner to confirm", async || {
        admin.raise_feature_level().await.ok()
    })
    .await;
    assert_eq!((raised.previous_level, raised.level), (FLOOR, LATEST));
    let again = ordo(&nodes, "cluster level raise").await;
    assert_eq!(again[0]["previous_level"], LATEST);
    let rows = admin.audit_rows(ListAuditRowsRequest::default());
    let rows = rows.await.unwrap().rows;
    assert_eq!(rows.iter().filter(|row| row.action == "raise").count(), 1);

    restart(&mut nodes).await;
    go_on_after_aa2ba34(&nodes).await;
    assert_eq!(nodes.wait_status(0).await.feature_level, LATEST);
    nodes.agree().await;
}

async fn go_on_after_aa2ba34(nodes: &Nodes) {
    let _worker = worker(&nodes.cluster().unwrap(), &["check-a"]).unwrap();
    let file = nodes.directory().join("payload");
    std::fs::write(&file, "repaired").unwrap();
    let payload = format!("--payload {}", file.display());

    let resent = ordo(nodes, "consume a/keys --count 1").await;
    assert_eq!(contents(&resent), [(9, "cy 1")]);
    ordo(
        nodes,
        &format!("resolve a/keys --key ann edit {payload} --out-of-order"),
    )
    .await;
    let keyed = ordo(nodes, "consume a/keys --count 3").await;
    let expected = [(10, "repaired"), (11, "ann 2"), (12, "ann 3")];
    assert_eq!(contents(&keyed), expected);

    ordo(
        nodes,
        &format!("dlq edit a/letters 10 {payload} --out-of-order"),
    )
    .await;
    let to_lab = ordo(nodes, "consume a/letters --destination lab --count 2").await;
    assert_eq!(contents(&to_lab), [(12, "cancelled"), (13, "repaired")]);

    let corrected = ordo(nodes, "consume a/corrected --count 1").await;
    let (sequence, text) = contents(&corrected)[0];
    assert!(
        sequence == 2 && text.contains("NTE|1||good"),
        "{corrected:?}"
    );

    let open = "00000000-0000-4000-8000-000000000002";
    let finished = ordo(nodes, &format!("order finish a/orders {open} --items 2")).await;
    assert_eq!(finished[0]["sequence"], 2);

    ordo(nodes, "resolve a/halted 2 retry --destination lab").await;
    ordo(nodes, "resolve a/halted 3 skip").await;
    let resumed = ordo(nodes, "consume a/halted --destination lab --count 2").await;
    assert_eq!(contents(&resumed), [(2, "two"), (3, "rejected")]);

    let booked = ordo(nodes, "consume a/till --count 1").await;
    assert_eq!(contents(&booked), [(111, "receipt 111")]);
    ordo(nodes, "audit verify").await;
}

/// Configures a node that backs up to a release's repository. Also returns the options with which it is read.
fn with_repository(release: &Release) -> (Nodes, String) {
    let nodes = Nodes::configure(1, "").unwrap();
    unpack(&release.archive("-backups"), nodes.directory());
    let [to, recipients, identity] =
        ["repository", "recipients", "identity"].map(|name| nodes.directory().join(name));
    let backup = format!(
        "[backup]\nto = {to:?}\nrecipients_file = {recipients:?}\narchive_interval_ms = 200\n"
    );
    nodes.nodes[0].configure_more(&backup).unwrap();
    let from = format!(
        "--from {} --identity-file {}",
        to.display(),
        identity.display()
    );
    (nodes, from)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_05bdb0c_is_used_and_its_archive_is_continued() {
    use_data_and_continue_archive(&V0_2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_data_of_765fce11_is_used_and_its_archive_is_continued() {
    use_data_and_continue_archive(&V0_3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_data_of_0d3382e3_is_used_and_its_archive_is_continued() {
    use_data_and_continue_archive(&V0_4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_data_of_b641b4f3_is_used_and_its_archive_is_continued() {
    use_data_and_continue_archive(&V0_5).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_data_of_29ef98bf_is_used_and_its_archive_is_continued() {
    use_data_and_continue_archive(&V0_6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_b5ae2d86_is_used_and_its_archive_is_continued() {
    use_data_and_continue_archive(&V0_7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_acdc07a4_is_used_and_its_archive_is_continued() {
    use_data_and_continue_archive(&V0_8).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_acdc07a4_is_used_after_a_raise() {
    let release = &V0_8;
    let (nodes, _) = with_repository(release);
    let mut nodes = start_with(nodes, &release.archive("")).await;
    ordo(&nodes, "cluster level raise").await;
    restart(&mut nodes).await;
    assert_eq!(level(&nodes).await, (LATEST.into(), false.into()));
    go_on_after(&nodes, release).await;
}

async fn use_data_and_continue_archive(release: &Release) {
    let (nodes, from) = with_repository(release);
    let mut nodes = start_with(nodes, &release.archive("")).await;
    go_on_after(&nodes, release).await;
    let index = nodes.wait_status(0).await.applied_index;
    eventually("the archive", async || {
        (nodes.status(0).await?.backup?.archived_index >= Some(index)).then_some(())
    })
    .await;
    nodes.nodes[0].kill().unwrap();
    std::fs::remove_dir_all(&nodes.nodes[0].data).unwrap();
    assert!(restore_from_first_backup(&nodes, &from, release).await >= index);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_encrypted_backups_of_05bdb0c_are_restored_whole() {
    restore_whole(&V0_2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_encrypted_backups_of_765fce11_are_restored_whole() {
    restore_whole(&V0_3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_encrypted_backups_of_0d3382e3_are_restored_whole() {
    restore_whole(&V0_4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_encrypted_backups_of_b641b4f3_are_restored_whole() {
    restore_whole(&V0_5).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_encrypted_backups_of_29ef98bf_are_restored_whole() {
    restore_whole(&V0_6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_encrypted_backups_of_b5ae2d86_are_restored_whole() {
    restore_whole(&V0_7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_encrypted_backups_of_acdc07a4_are_restored_whole() {
    restore_whole(&V0_8).await;
}

async fn restore_whole(release: &Release) {
    let (mut nodes, from) = with_repository(release);
    ordo(&nodes, &format!("backup verify {from}")).await;
    assert_eq!(
        restore_from_first_backup(&nodes, &from, release).await,
        release.archived
    );
    std::fs::remove_dir_all(&nodes.nodes[0].data).unwrap();
    assert_eq!(restore(&nodes, &from).await, release.archived);

    nodes.nodes[0].start().unwrap();
    nodes.leader().await;
    ordo(&nodes, "interface release --all --ingest").await;
    ordo(&nodes, "interface release --all --delivery").await;
    go_on_after(&nodes, release).await;
}

/// Restores the node, and returns the last index that it has.
async fn restore(nodes: &Nodes, options: &str) -> u64 {
    let config = nodes.nodes[0].config.display();
    let report = ordo(
        nodes,
        &format!("restore --drill --config {config} {options}"),
    )
    .await;
    report[0]["restored_index"].as_u64().unwrap()
}

async fn restore_from_first_backup(nodes: &Nodes, from: &str, release: &Release) -> u64 {
    restore(nodes, &format!("{from} --backup {}", release.first_backup)).await
}

async fn go_on_after(nodes: &Nodes, release: &Release) {
    go_on_after_05bdb0c(nodes).await;
    if release.level >= 4 {
        go_on_after_765fce11(nodes).await;
    }
    if release.level >= 5 {
        go_on_after_0d3382e3(nodes).await;
    }
    if release.level >= 6 {
        go_on_after_b641b4f3(nodes).await;
    }
    if release.level >= 7 {
        go_on_after_29ef98bf(nodes).await;
    }
    if release.level >= 8 {
        go_on_after_b5ae2d86(nodes).await;
    }
    if release.level >= 9 {
        go_on_after_acdc07a4(nodes).await;
    }
}

async fn go_on_after_acdc07a4(nodes: &Nodes) {
    // The rejection of the first message with this key holds nothing.
    let unreplaced = ordo(nodes, "consume a/final --count 1").await;
    assert_eq!(contents(&unreplaced), [(3, "ann 3")]);
    let rejected = ordo(nodes, "message list a/final --outcome rejected").await;
    assert_eq!(rejected[0]["matches"], 1);

    let _worker = worker(&nodes.cluster().unwrap(), &["sour-a"]).unwrap();
    send_casualties(nodes, "a/listed", "dependency_failing", 12).await;
    let sent = ordo(nodes, "consume a/listed --count 12").await;
    let payloads = contents(&sent).into_iter().map(|(_, text)| text.to_owned());
    assert!(payloads.eq((1..=12).map(|n| n.to_string())), "{sent:?}");
}

/// Waits until the status lists `count` failed messages of this interface in a problem of this kind, and sends them.
async fn send_casualties(nodes: &Nodes, interface: &str, kind: &str, count: u64) {
    let problem = eventually("the outage's failed messages", async || {
        let status = ordo(nodes, &format!("status --prefix {interface}")).await;
        let mut problems = status[0]["problems"].as_array()?.iter();
        let outage = problems.find(|problem| problem["kind"] == kind)?;
        (outage["count"] == count).then(|| outage["id"].as_str().unwrap().to_owned())
    })
    .await;
    let retry = format!("resolve {interface} --problem {problem} retry");
    ordo(nodes, &retry).await;
}

async fn go_on_after_b5ae2d86(nodes: &Nodes) {
    let cluster = nodes.cluster().unwrap();
    // The excused messages pass without an operator, and one command sends those that have failed.
    let _worker = worker(&cluster, &["broken-a", "down-a"]).unwrap();
    let casualties = ["order 1", "order 2", "order 3", "order 4"];
    let outages = [
        ("a/outage", "", 6),
        ("a/refused", " --destination lab --receiver lis-a", 2),
    ];
    for (interface, options, waiting) in outages {
        let consume = async |count: usize| {
            let line = format!("consume {interface} --count {count}{options}");
            ordo(nodes, &line).await
        };
        let resumed = consume(waiting).await;
        let excused = &resumed[waiting - 2..];
        assert_eq!(contents(excused), [(5, "order 5"), (6, "order 6")]);
        send_casualties(nodes, interface, "failed_in_outage", 4).await;
        let sent = consume(4).await;
        let mut payloads: Vec<_> = contents(&sent).iter().map(|(_, text)| *text).collect();
        // Each of these messages has a key of its own, so their order is not guaranteed.
        payloads.sort_unstable();
        assert_eq!(payloads, casualties, "{interface}");
    }
    let reported = ordo(nodes, "consume a/down --count 1").await;
    assert_eq!(contents(&reported), [(1, "one")]);

    let reject = async |_| Outcome::reject("it is bad");
    let _strict = cluster.worker().stage("strict-a", reject).start().unwrap();
    let bypassed = ordo(nodes, "consume a/bypassed --count 5").await;
    assert_eq!(contents(&bypassed)[4], (5, "rejected"));

    let archived = ordo(nodes, "consume a/retired --destination archive --count 2").await;
    assert_eq!(contents(&archived), [(1, "one"), (2, "two")]);

    // A subscription by name is served once the killed gateway has lost its prefix.
    let file = nodes.directory().join("payload");
    let produce = format!("produce a/owned/ward --file {}", file.display());
    ordo(nodes, &produce).await;
    let unowned = ordo(nodes, "consume a/owned/ward --count 1").await;
    assert_eq!(contents(&unowned), [(2, "repaired")]);
}

async fn go_on_after_29ef98bf(nodes: &Nodes) {
    let order = "MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|1|P|2.5|||AL|AL\r";
    let orders = tempfile::tempdir().unwrap();
    std::fs::write(orders.path().join("1.hl7"), order).unwrap();
    let produce = format!("produce a/ids --hl7-dir {}", orders.path().display());
    assert_eq!(ordo(nodes, &produce).await[0]["duplicate"], true);
    assert_eq!(
        ordo(nodes, "interface show a/ids").await[0]["keep_id_hours"],
        168
    );

    let receiver = &ordo(nodes, "interface show a/replies").await[0]["destinations"][0];
    assert_eq!(receiver["late_rejections"], 1, "{receiver}");
    assert_eq!(receiver["owed_replies"], 1, "{receiver}");

    ordo(nodes, "resolve a/suspect 1 skip").await;
    let freed = ordo(nodes, "consume a/suspect --count 2").await;
    assert_eq!(contents(&freed), [(1, "rejected"), (2, "even")]);

    let repair = nodes.ordo(&["repair", "show", "a/differs"]).await.unwrap();
    let shown = String::from_utf8_lossy(&repair.stdout);
    assert!(shown.contains("The copy #2 of #1 was filtered"), "{shown}");
}

async fn go_on_after_b641b4f3(nodes: &Nodes) {
    let needing = nodes.succeeds("interface list --stage removed-a").await;
    assert!(needing.contains("a/live"), "{needing}");
    let _worker = worker(&nodes.cluster().unwrap(), &["removed-a"]).unwrap();
    let live = ordo(nodes, "consume a/live --count 2").await;
    assert_eq!(contents(&live), [(1, "one"), (2, "two+")]);

    let to_lab = ordo(nodes, "consume a/repaired --destination lab --count 1").await;
    assert_eq!(contents(&to_lab), [(6, "edited\n")]);
}

async fn go_on_after_0d3382e3(nodes: &Nodes) {
    let rejected = ordo(nodes, "message list a/originals --outcome rejected").await;
    assert_eq!(rejected[0]["matches"], 1);
    // Unlike the worker that added a "+" then, this one leaves payloads unchanged.
    let _worker = worker(&nodes.cluster().unwrap(), &["first-a"]).unwrap();
    ordo(nodes, "resend a/originals 2 --reprocess --destination lab").await;
    let to_lab = ordo(nodes, "consume a/originals --destination lab --count 1").await;
    assert_eq!(contents(&to_lab), [(4, "two")]);

    ordo(nodes, "delivery resume a/pending --reason cutover").await;
    let shown = nodes.succeeds("interface show a/pending").await;
    let has = ["cutover", "maintenance", "tester"].map(|part| shown.contains(part));
    assert_eq!(has, [false, true, true], "{shown}");
    let file = nodes.directory().join("payload");
    let produce = format!("produce a/pending --file {}", file.display());
    ordo(nodes, "interface update a/pending --first-sequence 700").await;
    assert_eq!(ordo(nodes, &produce).await[0]["sequence"], 700);
}

async fn go_on_after_765fce11(nodes: &Nodes) {
    let chained = ordo(nodes, "consume a/chained --count 1").await;
    assert_eq!(contents(&chained), [(2, "two++")]);
    let shown = nodes.succeeds("interface show a/chained").await;
    assert!(
        shown.contains("chained") && shown.contains("ward"),
        "{shown}"
    );
    let listed = nodes.succeeds("message list a/chained").await;
    assert!(listed.contains("north"), "{listed}");

    let shown = nodes.succeeds("interface show a/moved").await;
    assert!(shown.contains("operator hold"), "{shown}");
    ordo(nodes, "delivery resume a/moved --operator-holds").await;
    let moved = ordo(nodes, "consume a/moved --count 1").await;
    assert_eq!(contents(&moved), [(48211, "one")]);

    let forwarding = nodes.succeeds("interface list --state forwarding").await;
    assert!(forwarding.contains("a/back"), "{forwarding}");
}

async fn go_on_after_05bdb0c(nodes: &Nodes) {
    go_on_after_aa2ba34(nodes).await;
    let late = ordo(nodes, "consume a/late --count 2").await;
    assert_eq!(contents(&late), [(1, "one"), (2, "two")]);
    let marked = ordo(nodes, "consume a/marked --count 1").await;
    assert_eq!(contents(&marked), [(3, "three")]);

    ordo(nodes, "resolve a/wards --key ann --destination lab retry").await;
    let to_lab = ordo(nodes, "consume a/wards --destination lab --count 2").await;
    assert_eq!(contents(&to_lab), [(4, "ann 1"), (5, "ann 2")]);

    let token = nodes.directory().join("admin.token");
    let as_admin = async |command: &str| {
        let line = format!("{command} --token-file {}", token.display());
        ordo(nodes, &line).await.remove(0)
    };
    let access = as_admin("access list").await;
    assert_eq!(access["grants"][1]["identity"], "token:kept", "{access}");
    assert_eq!(access["grants"][1]["destination"], "lab", "{access}");
    assert_eq!(access["denied_certificates"][0], "4711", "{access}");
    assert_eq!(as_admin("token list").await[2]["state"], "revoked");
    assert_eq!(as_admin("audit retention").await["days"], 3660);
}
