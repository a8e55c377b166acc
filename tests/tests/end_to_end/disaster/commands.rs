//! `ordo backup` and `ordo restore` on a directory.

use super::{MIB, contents, list, number, text};
use crate::support::shell::Shell;
use serde_json::{Value, json};

const CREATE: &str = "ordo backup create --unencrypted --to backups";

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_incremental_and_a_prune_keeps_what_the_newest_needs() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create lab").await;
    shell.fill(&["lab"], 8, MIB / 4).await;
    let first = shell.json(CREATE).await;
    assert!(number(&first["uploaded_bytes"]) > 2 * MIB as u64, "{first}");
    shell.fill(&["lab"], 1, 10).await;
    let second = shell.json(CREATE).await;
    assert!(number(&second["uploaded_bytes"]) < MIB as u64, "{second}");
    assert!(number(&second["reused_bytes"]) > 2 * MIB as u64, "{second}");

    let ids = async || {
        let listed = shell.json("ordo backup list --from backups").await;
        let backups = list(&listed["backups"]).iter();
        backups.map(|it| it["id"].clone()).collect::<Value>()
    };
    assert_eq!(ids().await, json!([first["id"], second["id"]]));
    let verify = "ordo backup verify --from backups";
    let verify_first = format!("{verify} --backup {}", text(&first["id"]));
    assert_eq!(shell.json(&verify_first).await["pending_messages"], 8);

    let prune = "ordo backup prune --from backups";
    let before = contents(&shell.path("backups"));
    shell.says(prune, 2, "--keep").await;
    shell.says(&format!("{prune} --keep 0"), 2, "--keep").await;
    shell
        .says(
            &format!("{prune} --keep 1 --dry-run"),
            0,
            "would delete 1 backup",
        )
        .await;
    shell
        .says(&format!("{prune} --keep-for 1h"), 0, "deleted 0 backups")
        .await;
    assert_eq!(contents(&shell.path("backups")), before);
    shell
        .says(&format!("{prune} --keep 1"), 0, "deleted 1 backup")
        .await;
    shell
        .says(
            &format!("{prune} --keep 1"),
            0,
            "deleted 0 backups, 0 files",
        )
        .await;
    assert_eq!(ids().await, json!([second["id"]]));
    shell.says(&verify_first, 3, "has no backup").await;
    assert_eq!(shell.json(verify).await["pending_messages"], 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_clusters_share_a_location_and_each_restore_has_its_own_incarnation() {
    let (mut shell, other) = tokio::join!(Shell::new(), Shell::new());
    let location = shell.path("backups");
    let create = format!(
        "ordo backup create --unencrypted --to {}",
        location.display()
    );
    other.ok("ordo interface create other").await;
    other.json(&create).await;
    let others = other.json(&create).await;
    let others = location.join(text(&others["cluster_id"]));
    let untouched = contents(&others);
    shell.ok("ordo interface create lab").await;
    shell
        .ok("printf 'a\\nb\\n' | ordo produce lab --producer his")
        .await;
    shell
        .ok("ordo interface create old --held --first-sequence 500")
        .await;
    shell
        .ok("ordo interface drain old && ordo interface switch-back old")
        .await;
    shell.json(&create).await;
    let created = shell.json(&create).await;
    let id = text(&created["cluster_id"]);
    shell.destroy();

    for command in [
        "backup list",
        "backup verify",
        "backup prune --keep 1",
        "restore --config node1.toml",
    ] {
        shell
            .says(&format!("ordo {command} --from backups"), 2, id)
            .await;
    }
    let source = format!("--from backups --cluster-id {id}");
    let prune = format!("ordo backup prune {source} --keep 1");
    shell.says(&prune, 0, "deleted 1 backup").await;

    let first = shell
        .restore(&format!("{source} --data-dir first --report report.json"))
        .await;
    assert_eq!(
        serde_json::from_str::<Value>(&shell.read("report.json")).unwrap(),
        first
    );
    assert_eq!(list(&first["interfaces"]).len(), 2, "{first}");
    let lab = &first["interfaces"][0];
    assert_eq!(lab["producers"], json!([{"name": "his", "last_number": 2}]));
    let restore = format!("ordo restore --config node1.toml {source}");
    let shown = shell.ok(&restore).await;
    for part in [
        "resend",
        "revoked",
        "message_id",
        "ordo serve",
        "ordo interface release",
    ] {
        assert!(shown.contains(part), "{part} is not in {shown}");
    }
    shell.serve(0).await;
    let status = shell.json("ordo cluster status").await;
    assert!(
        number(&status["incarnation"]) > number(&first["incarnation"]),
        "{status}"
    );
    assert!(status["cluster_id"].is_string() && status["cluster_id"] != first["cluster_id"]);
    assert_eq!(status["held_interfaces"], 2);
    shell
        .ok("ordo interface release old --ingest --delivery")
        .await;
    let kept = shell.json("ordo interface show old").await;
    let hold = &kept["destinations"][0]["operator_hold"]["reason"];
    assert_eq!(
        json!([
            kept["first_sequence"],
            kept["last_sequence"],
            kept["forwarding"],
            hold
        ]),
        json!([500, 499, true, "created held"])
    );
    shell
        .says("echo c | ordo produce lab --no-wait", 5, "restore")
        .await;
    assert_eq!(contents(&others), untouched);

    shell.ok(&create).await;
    let new_id = text(&status["cluster_id"]);
    let list_new = format!("ordo backup list --from backups --cluster-id {new_id}");
    assert_eq!(
        shell.json(&list_new).await["restored_from"]["cluster_id"],
        id
    );
    let old = shell.json(&format!("ordo backup list {source}")).await;
    assert_eq!(old["restored_as"][1]["cluster_id"], new_id);
    let origin = format!("restored from {id}");
    shell
        .says("ordo backup list --from backups", 2, &origin)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_prints_the_command_that_deletes_the_backups_of_a_superseded_cluster() {
    let mut shell = Shell::new().await;
    shell
        .ok("ordo interface create lab && echo patient | ordo produce lab")
        .await;
    let old = shell.json(CREATE).await["cluster_id"].take();
    let delete = |id: &Value| format!("ordo backup prune --from backups --cluster-id {id} --all");
    shell.says(&delete(&old), 2, "is not superseded").await;
    shell.destroy();
    shell.restore("--from backups --supersede").await;
    shell
        .says(&delete(&old), 2, "may be the only backups")
        .await;
    shell.serve(0).await;
    let new = shell.json(CREATE).await["cluster_id"].take();

    let prune = "ordo backup prune --from backups --keep 1";
    shell.says(prune, 0, text(&old)).await;
    let pruned = shell.json(prune).await;
    assert_eq!(pruned["cluster_id"], new);
    let command = text(&pruned["obsolete"][0]["command"]);
    let before = contents(&shell.path("backups"));
    shell
        .says(&format!("{command} --dry-run"), 0, "would delete 1 backup")
        .await;
    shell.says(&delete(&new), 2, "is not superseded").await;
    assert_eq!(contents(&shell.path("backups")), before);
    shell.ok(&format!("mv backups/{new}/files away")).await;
    shell.says(command, 1, "newest backup is damaged").await;
    shell.ok(&format!("mv away backups/{new}/files")).await;
    shell.says(command, 0, "deleted 1 backup").await;
    let left = format!("find backups/{old} -type f");
    assert_eq!(shell.ok(&left).await, "");
    assert_eq!(shell.json(prune).await["obsolete"], json!([]));
    let verified = shell.json("ordo backup verify --from backups").await;
    assert_eq!(verified["pending_messages"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_without_a_key_is_written_only_on_request() {
    let shell = Shell::new().await;
    shell
        .says("ordo backup create --to backups", 2, "--unencrypted")
        .await;
    assert!(!shell.path("backups").exists());
    assert_eq!(shell.json(CREATE).await["keys"], json!([]));
}
