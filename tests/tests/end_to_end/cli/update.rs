//! `ordo interface update` changes what is named, and says what it removes.

use crate::support::shell::Shell;

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_are_not_named_stay_and_removals_are_printed() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create I --stage check,max_attempts=10 --stage enrich --destination lab,on_failure=halt").await;
    shell
        .ok("ordo interface update I --destination lab,max_attempts=5 --payload-max 2MiB")
        .await;
    let shown = shell
        .json("ordo interface update I --stage check,lease_ms=1.5m")
        .await;
    let check = &shown["stages"][0];
    let lab = &shown["destinations"][0];
    assert_eq!(
        (&check["max_attempts"], &check["lease_ms"]),
        (&10.into(), &90_000.into())
    );
    assert_eq!(
        (&lab["on_failure"], &lab["max_attempts"]),
        (&"halt".into(), &5.into())
    );
    assert_eq!(shown["stages"][1]["name"], "enrich");
    assert_eq!(shown["payload_bytes_max"], 2 << 20);

    for (options, status, part) in [
        ("--stage check", 0, "removed stage enrich"),
        ("--add-stage route", 0, "check: 10 attempts"),
        ("--add-stage route", 4, "already exists"),
        ("--remove-stage rout", 3, "no stage \"rout\""),
        ("--remove-stage route", 0, "removed stage route"),
        ("--remove-destination lab", 2, "needs a destination"),
        ("--discard", 2, "removes no destination"),
        ("--payload-max 0", 2, "more than 0"),
        ("--stage check", 0, "nothing changed"),
    ] {
        shell
            .says(&format!("ordo interface update I {options}"), status, part)
            .await;
    }
    assert_eq!(
        shell.json("ordo interface update I --pause").await["paused"],
        true
    );
    assert_eq!(
        shell.json("ordo interface update I --resume").await["paused"],
        false
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_destination_with_a_backlog_is_removed_only_with_discard() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create I --destination old --destination lab && seq 5 | ordo produce I")
        .await;
    shell.ok("ordo consume I --destination lab --count 5").await;
    let remove = "ordo interface update I --remove-destination old";
    shell.says(remove, 4, "--discard").await;
    shell
        .says(&format!("{remove} --discard"), 0, "removed destination old")
        .await;
    let next = "echo next | ordo produce I >&2 && ordo consume I --destination lab --count 1";
    assert_eq!(shell.ok(next).await, "next\n");
}
