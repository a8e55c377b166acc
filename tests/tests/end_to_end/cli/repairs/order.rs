//! No command sends a message behind a later one of its key, unless the operator has chosen that.

use ordo_client::Outcome;

use super::procedure::until_all;
use crate::support::shell::Shell;

/// Returns what each laboratory has not received yet, separated by spaces.
async fn received(shell: &Shell) -> [String; 2] {
    let admin = shell.nodes.cluster().unwrap().admin();
    let mut inboxes = [String::new(), String::new()];
    let mut consumers = Vec::new();
    for lab in ["chem", "hema"] {
        shell.write(lab, "");
        consumers.push(shell.start(&format!(
            "ordo consume lab --destination {lab} --exec 'xargs >>{lab}'"
        )));
    }
    until_all(&admin, |interface| {
        let mut destinations = interface.destinations.iter();
        destinations.all(|state| state.checkpoint == interface.last_sequence)
    })
    .await;
    for (inbox, lab) in inboxes.iter_mut().zip(["chem", "hema"]) {
        *inbox = shell.read(lab).trim().replace('\n', " ");
    }
    inboxes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_asks_first_and_repeats_only_where_its_copy_goes() {
    for key in ["--key P1", ""] {
        let shell = Shell::new().await;
        shell
            .ok("ordo interface create lab --stage route --destination chem --destination hema --keep-payload 1h")
            .await;
        let fixed = shell.nodes.directory().join("fixed");
        let cluster = shell.nodes.cluster().unwrap();
        let router = cluster.worker().stage_sync("route", move |assignment| {
            let order = str::from_utf8(assignment.payload()).unwrap();
            match order {
                "chem-new" if !fixed.exists() => Outcome::reject("unknown code"),
                _ => Outcome::complete().for_destinations([&order[..4]]),
            }
        });
        let _router = router.start().unwrap();
        shell
            .ok(&format!(
                "printf '%s\\n' chem-new hema-new chem-cancel | ordo produce lab {key}"
            ))
            .await;
        assert_eq!(received(&shell).await, ["chem-cancel", "hema-new"]);

        shell.write("fixed", "");
        shell
            .until("ordo status | grep -q 'dead letter in stage route'")
            .await;
        let problem = &shell.json("ordo status").await["problems"][0]["id"];
        let resolve = format!("ordo resolve --problem {problem} retry");
        for command in [
            "ordo dlq redrive lab 1",
            "ordo dlq redrive lab --all",
            &resolve,
        ] {
            let dry_run = shell.json(&format!("{command} --dry-run")).await;
            assert_eq!(dry_run["needs_order_choice"], true, "{command}");
            shell.says(command, 4, "--out-of-order").await;
        }
        assert_eq!(
            shell.json("ordo interface show lab").await["last_sequence"],
            3
        );

        let repeat = format!("{resolve} --repeat-later");
        let plan = shell.json(&format!("{repeat} --dry-run")).await;
        shell
            .ok(&format!("{repeat} --plan-id {}", plan["plan_id"]))
            .await;
        assert_eq!(
            received(&shell).await,
            ["chem-new chem-cancel", ""],
            "{key}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_key_is_retried_although_its_destination_has_filled_the_backlog() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create lab --destination chem,on_failure='hold key' --destination hema --backlog 2").await;
    shell
        .ok("printf '%s\\n' new cancel | ordo produce lab --key P1")
        .await;
    let refusing = shell.start("ordo consume lab --destination chem --exec 'exit 65'");
    shell
        .until("ordo interface show lab -o json | grep -q '\"parked\": *1'")
        .await;
    drop(refusing);
    shell
        .ok("ordo resolve lab retry --key P1 --destination chem")
        .await;
    assert_eq!(received(&shell).await, ["new cancel", "new cancel"]);
}
