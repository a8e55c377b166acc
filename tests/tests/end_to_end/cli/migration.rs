//! Operator holds, first sequences, and switching an interface back and over.

use ordo_tests::eventually;
use serde_json::{Value, json};

use crate::support::shell::Shell;

const DECLARED: &str = r#"
[template.moved]
held = true

[[interface]]
name = "new/a"
template = "moved"
first_sequence = 5000

[[interface]]
name = "new/b"
template = "moved"
"#;

#[tokio::test(flavor = "multi_thread")]
async fn interfaces_are_held_numbered_and_switched_and_stay_so_after_a_restart() {
    let mut shell = Shell::new().await;
    holds_end_only_when_they_are_selected(&shell).await;
    downtime_and_migration_end_separately(&shell).await;
    a_refusal_and_an_operator_hold_end_separately(&shell).await;
    the_first_sequence_is_set_before_the_first_message(&shell).await;
    a_file_acts_only_at_creation(&shell).await;
    numbers_continue_from_a_checkpoint_table(&shell).await;
    originals_are_handed_back_in_order(&shell).await;
    only_a_drained_interface_is_switched_back(&shell).await;

    shell.nodes.nodes[0].kill().unwrap();
    shell.nodes.start(0).await;
    shell.nodes.leader().await;
    assert_eq!(
        holds(&shell, "lab/").await,
        json!([["lab/c", "lis", "batch 2"]])
    );
    switching_over_holds_delivery(&shell).await;
}

/// Checks the exit status of each command, and a part of what it prints.
async fn run(shell: &Shell, steps: &[(&str, i32, &str)]) {
    for (line, status, part) in steps {
        shell.says(&format!("ordo {line}"), *status, part).await;
    }
}

/// The interface, the destination and the reason of each operator hold under a prefix.
async fn holds(shell: &Shell, prefix: &str) -> Value {
    let mut holds = Vec::new();
    let interfaces = shell.json(&format!("ordo interface list {prefix}")).await;
    for interface in interfaces.as_array().unwrap() {
        for at in interface["destinations"].as_array().unwrap() {
            for hold in at["operator_holds"].as_array().unwrap() {
                holds.push(json!([interface["name"], at["name"], hold["reason"]]));
            }
        }
    }
    holds.into()
}

/// Waits for a problem, and returns the first command that `ordo status` prints for it.
async fn remedy(shell: &Shell, kind: &str, reason: &str) -> String {
    eventually(reason, async || {
        let status = shell.json("ordo status").await;
        let mut problems = status["problems"].as_array()?.iter();
        let problem = problems.find(|it| it["kind"] == kind && it["reason"] == reason)?;
        Some(problem["commands"][0]["command"].as_str()?.to_owned())
    })
    .await
}

async fn holds_end_only_when_they_are_selected(shell: &Shell) {
    shell.write(
        "labs.csv",
        "name,destinations\nlab/a,lis bill\nlab/b,lis\nlab/c,lis\n",
    );
    let too_long = format!("delivery hold --all --reason {}", "x".repeat(256));
    let steps = [
        ("apply labs.csv", 0, "3 created"),
        ("delivery hold ''", 2, "empty"),
        ("delivery hold --prefix ''", 2, "empty"),
        ("delivery hold --all --destination ''", 2, "empty"),
        ("delivery hold --prefix x", 3, "no interface name"),
        ("delivery hold --all --destination lob", 3, "\"lob\""),
        ("delivery hold lab/a --destination lob", 3, "lob"),
        (too_long.as_str(), 2, "256 bytes"),
        ("delivery hold lab/c --reason 'batch 2'", 0, "(batch 2)"),
        (
            "delivery hold lab/c --reason 'batch 2'",
            0,
            "nothing changed",
        ),
        (
            "delivery hold --all --reason 'batch 2' --dry-run",
            0,
            "would hold delivery on 2 interfaces; 1 unchanged",
        ),
        (
            "delivery hold --all --plan-id 000000000000@1",
            4,
            "repeat the dry run",
        ),
        (
            "delivery hold --prefix lab/ --destination lis --reason 'batch 1'",
            0,
            "on 3 of 3 interfaces; 1 held for another reason",
        ),
        (
            "delivery hold --prefix lab/ --destination lis --reason 'batch 1'",
            0,
            "nothing to change",
        ),
        ("delivery resume --all", 0, "left alone: 3 operator holds"),
        ("held", 0, "interfaces: 3"),
        ("why lab/b", 0, "to end the operator hold of lis"),
        ("interface list --state held", 0, "lis on operator hold"),
    ];
    run(shell, &steps).await;
    shell.ok("echo one | ordo produce lab/a").await;
    shell
        .says("ordo consume lab/a --destination bill --count 1", 0, "one")
        .await;
    shell
        .says(
            "ordo consume lab/a --destination lis --idle 100ms",
            0,
            "lis has an operator hold",
        )
        .await;

    let end = remedy(shell, "operator_hold", "batch 1").await;
    shell
        .says(&end.replace(" --operator-holds", ""), 2, "--operator-holds")
        .await;
    shell
        .says(&end, 0, "on 3 of 3 interfaces; 1 held for another reason")
        .await;
    shell.says(&end, 3, "may be resolved already").await;
    assert_eq!(
        holds(shell, "lab/").await,
        json!([["lab/c", "lis", "batch 2"]])
    );
    shell
        .says("ordo consume lab/a --destination lis --count 1", 0, "one")
        .await;

    let steps = [
        ("delivery hold lab/a", 0, "operator hold since"),
        (
            "delivery resume lab/a",
            0,
            "ended the operator hold of lis, bill",
        ),
        (
            "delivery resume lab/a --operator-holds",
            0,
            "no operator hold",
        ),
        ("audit list lab/a", 0, "end-delivery-hold"),
    ];
    run(shell, &steps).await;
}

async fn downtime_and_migration_end_separately(shell: &Shell) {
    let migration = "-site 0's $batch";
    let downtime = "LIS upgrade";
    shell.write("site.csv", "name,held\nsite/a,true\nsite/b,true\n");
    shell
        .ok(r#"ordo apply site.csv --why="-site 0's \$batch""#)
        .await;
    shell
        .ok("ordo delivery hold --prefix site/ --reason 'LIS upgrade'")
        .await;
    // The commands for one interface, printed before either hold ends.
    let shown = shell.ok("ordo interface show site/a").await;
    let ends: Vec<_> = shown
        .lines()
        .filter(|it| it.contains("ordo delivery resume"))
        .collect();
    shell
        .says(ends[0], 0, "still stopped: default has an operator hold")
        .await;
    shell
        .says(
            "ordo delivery resume --prefix site/ --reason 'LIS'",
            3,
            "2 held for another reason",
        )
        .await;
    shell
        .says(
            "ordo delivery resume site/a --reason 'LIS upgarde'",
            3,
            "LIS upgrade",
        )
        .await;
    shell
        .ok("echo site/b | ordo delivery resume --names-from - --reason 'LIS upgrade'")
        .await;
    assert_eq!(
        holds(shell, "site/").await,
        json!([
            ["site/a", "default", downtime],
            ["site/b", "default", migration]
        ])
    );
    shell
        .says(ends[1], 0, "the hold with the reason \"LIS upgrade\"")
        .await;
    shell.ok("ordo delivery hold site/b").await;
    let ended = shell
        .json("ordo delivery resume --prefix site/ --operator-holds")
        .await;
    assert_eq!(ended["ended"], json!({ "": 1, migration: 1 }));
}

async fn a_refusal_and_an_operator_hold_end_separately(shell: &Shell) {
    shell
        .ok("ordo interface create rad --destination default,on_failure=halt && echo one | ordo produce rad")
        .await;
    let consumer = shell.start("ordo consume rad --exec 'echo locked >&2; exit 65'");
    remedy(shell, "destination_held", "locked").await;
    let steps = [
        ("delivery hold rad", 0, "operator hold since"),
        ("delivery resume rad", 4, "and another hold"),
        (
            "delivery resume rad --operator-holds",
            0,
            "still stopped: default is held until an operator resolves #1",
        ),
        ("delivery hold rad --reason repair", 0, "(repair)"),
    ];
    run(shell, &steps).await;
    let retry = remedy(shell, "destination_held", "locked").await;
    shell.says(&retry, 0, "until its operator hold ends").await;
    assert_eq!(
        holds(shell, "rad").await,
        json!([["rad", "default", "repair"]])
    );
    drop(consumer);
    let end = remedy(shell, "operator_hold", "repair").await;
    shell
        .says(&end, 0, "ended the operator hold of default")
        .await;
}

async fn the_first_sequence_is_set_before_the_first_message(shell: &Shell) {
    let steps = [
        (
            "interface create late --first-sequence 0",
            2,
            "100000000000000",
        ),
        (
            "interface create late --paused --first-sequence 7",
            0,
            "the first will be 7",
        ),
        ("audit verify late", 0, "0 sequences of 1 interface"),
        ("interface update --all --first-sequence 9", 2, "--all"),
        (
            "interface update late --first-sequence 950 --discard",
            2,
            "",
        ),
        ("interface show late", 0, "the first will be 7"),
        (
            "interface update late --first-sequence 900 --resume",
            0,
            "the first will be 900",
        ),
    ];
    run(shell, &steps).await;
    shell
        .ok(r"printf 'a\nb\n' | ordo produce late && ordo consume late --count 1")
        .await;
    let steps = [
        ("interface show late", 0, "900 to 901"),
        (
            "interface update late --first-sequence 900",
            0,
            "nothing changed",
        ),
        (
            "interface update late --first-sequence 5",
            2,
            "first_sequence",
        ),
        ("audit verify late", 0, "2 sequences of 1 interface"),
        ("interface audit-trail late", 0, "900 to 901"),
        (
            "interface create unused --first-sequence 100000000000000",
            0,
            "unused",
        ),
        ("interface delete unused", 0, "deleted"),
    ];
    run(shell, &steps).await;
}

async fn a_file_acts_only_at_creation(shell: &Shell) {
    shell.write("new.toml", DECLARED);
    shell.write("wrong.csv", "name,first_sequence\nnew/c,100000000000001\n");
    let steps = [
        ("apply wrong.csv", 2, "line 2, column first_sequence"),
        (
            "apply new.toml --check",
            0,
            "held = true | first_sequence = 5000",
        ),
        ("apply new.toml --dry-run", 0, "first_sequence: 5000"),
        ("apply new.toml", 0, "2 created"),
        (
            "interface export --prefix new/",
            0,
            "held = true\nfirst_sequence = 5000",
        ),
        (
            "interface export --prefix new/ --format csv",
            0,
            "new/a,true,5000",
        ),
        (
            "delivery resume --prefix new/ --operator-holds",
            0,
            "on 2 of 2",
        ),
        ("interface update new/a --first-sequence 6000", 0, "#6000"),
        (
            "apply new.toml",
            0,
            "warning: new/a, new/b: `held` acts only at creation",
        ),
        (
            "apply new.toml",
            0,
            "warning: new/a: `first_sequence` acts only at creation",
        ),
        ("interface show new/a", 0, "the first will be 6000"),
    ];
    run(shell, &steps).await;
    assert_eq!(holds(shell, "new/").await, json!([]));
}

async fn numbers_continue_from_a_checkpoint_table(shell: &Shell) {
    shell.write(
        "old.csv",
        "name,first_sequence\nold/a,pending\nold/b,pending\n",
    );
    shell.write(
        "last.csv",
        "interface;sequence\r\nold/a;48211\r\nold/b;0\r\nold/later;5\r\n",
    );
    shell.write("used.csv", "old/a,7\nlate,7\n");
    let set = "interface set-first-sequences last.csv --prefix old/";
    let steps = [
        ("apply old.csv", 0, "2 created"),
        (
            "interface export --prefix old/",
            0,
            "first_sequence = \"pending\"",
        ),
        (
            "interface set-first-sequences last.csv",
            3,
            "1 unknown interface, so nothing was changed: old/later",
        ),
        (
            "interface set-first-sequences used.csv",
            4,
            "it has had messages",
        ),
        (
            "interface set-first-sequences used.csv --prefix old/",
            3,
            "no row for old/b",
        ),
        ("interface pause --names-from last.csv", 3, "old/later"),
        ("interface pause --names-from ''", 2, "--names-from"),
        (
            "interface list --names-from old.csv",
            0,
            "first sequence pending",
        ),
        (set, 0, "2 of 2 interfaces"),
        (set, 0, "nothing to change; 2 unchanged"),
    ];
    run(shell, &steps).await;
    shell
        .says("echo one | ordo produce old/a", 0, "#48212")
        .await;
    shell.says("echo one | ordo produce old/b", 0, "#1").await;
}

/// The messages are delivered, failed, ready with a replaced payload, cancelled, and waiting for a worker.
async fn originals_are_handed_back_in_order(shell: &Shell) {
    shell.write(
        "broken.csv",
        "name,stages,keep_original\nbroken/a,fix,true\nbroken/b,other,\n",
    );
    shell
        .ok("ordo apply broken.csv && seq 4 | ordo produce broken/a")
        .await;
    let worker =
        shell.start("ordo work --stage fix --exec 'read n; test $n = 2 && exit 65; echo changed'");
    shell.ok("ordo consume broken/a --count 1").await;
    shell
        .until("ordo interface show broken/a | grep -q 'released.*through 4'")
        .await;
    drop(worker);
    shell
        .ok("ordo cancel broken/a 4 --destination default")
        .await;
    shell.ok("seq 5 40 | ordo produce broken/a && echo 41 | ordo produce broken/b --key k --header ward=3").await;
    let hand_back = "interface hand-back --prefix broken/ --to back";
    let steps = [
        ("interface create back", 0, "back"),
        (hand_back, 4, "not draining"),
        ("interface drain --names-from broken.csv", 0, "2 updated"),
        (hand_back, 4, "ordo delivery hold"),
        ("delivery hold --names-from broken.csv", 0, "2 of 2"),
        (
            "dlq summary --names-from broken.csv",
            0,
            "1 dead letter in 1 interface",
        ),
    ];
    run(shell, &steps).await;
    shell
        .until(&format!("ordo {hand_back} 2>&1 | grep -q 'its consumer'"))
        .await;
    let _consumer = shell.start("ordo consume broken/a");
    shell
        .until(&format!("ordo {hand_back} 2>&1 | grep -q 'back must have'"))
        .await;
    let steps = [
        ("delivery hold back", 0, "operator hold since"),
        (
            &format!("{hand_back} --dry-run"),
            0,
            "would move 39 messages",
        ),
        (hand_back, 0, "moved 39 messages of 2 interfaces"),
        (hand_back, 0, "moved 0 messages"),
        ("message read back 39 -o json", 0, "\"ward\": \"3\""),
        ("interface switch-back --names-from broken.csv", 0, "2 of 2"),
        ("delivery resume back", 0, "ended"),
    ];
    run(shell, &steps).await;
    let got = shell.ok("ordo consume back --count 39 -o json").await;
    let payload = |line| serde_json::from_str::<Value>(line).unwrap()["payload"].clone();
    let expected = (2..=41)
        .filter(|it| *it != 4)
        .map(|it| json!(it.to_string()));
    assert_eq!(
        got.lines().map(payload).collect::<Vec<_>>(),
        expected.collect::<Vec<_>>()
    );
    shell
        .ok("ordo interface delete broken/a && ordo interface delete broken/b")
        .await;
}

async fn only_a_drained_interface_is_switched_back(shell: &Shell) {
    shell.ok("echo one | ordo produce new/a").await;
    shell.write("open.csv", "name,draining\nnew/a,false\n");
    let steps = [
        ("interface switch-back ''", 3, "unknown"),
        ("interface switch-back --prefix ''", 2, "empty"),
        ("interface switch-back new/b", 4, "drain"),
        ("interface drain --prefix new/", 0, "2 updated"),
        (
            "interface switch-back --prefix new/ --dry-run",
            4,
            "1 undelivered message",
        ),
        (
            "interface switch-back --prefix new/",
            4,
            "switched back 1 of 2 interfaces; 1 failed",
        ),
        ("consume new/a --count 1", 0, "one"),
        (
            "interface switch-back --prefix new/",
            0,
            "1 of 1 interface; 1 unchanged",
        ),
        ("interface switch-back new/a", 0, "already switched back"),
        ("interface resume new/a", 4, "switch-over"),
        ("interface update new/a --resume", 4, "switch-over"),
        ("interface resume --prefix new/", 0, "stays switched back"),
        ("apply open.csv", 0, "stays switched back"),
        ("apply new.toml", 0, "nothing to change: 2 unchanged"),
    ];
    run(shell, &steps).await;
}

async fn switching_over_holds_delivery(shell: &Shell) {
    let listed = shell.json("ordo interface list --state forwarding").await;
    let fields = |it: &Value| json!([it["name"], it["forwarding"], it["first_sequence"]]);
    assert_eq!(
        listed
            .as_array()
            .unwrap()
            .iter()
            .map(fields)
            .collect::<Value>(),
        json!([["new/a", true, 6000], ["new/b", true, 1]])
    );
    let steps = [
        ("why new/a", 0, "belong to another system"),
        ("interface switch-over new/b", 0, "(switched over)"),
        ("interface switch-over new/b", 0, "not switched back"),
        (
            "interface switch-over --all",
            0,
            "switched over 1 of 1 interface",
        ),
    ];
    run(shell, &steps).await;
    shell
        .says("echo two | ordo produce new/a", 0, "#6001")
        .await;
    let steps = [
        ("delivery resume new/a", 0, "ended the operator hold"),
        ("consume new/a --count 1", 0, "two"),
        ("audit verify", 0, "OK: "),
    ];
    run(shell, &steps).await;
}
