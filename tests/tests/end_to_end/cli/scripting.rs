//! The command line as scripts use it: its output, and its exit status.

use crate::support::shell::Shell;
use ordo_tests::{Nodes, eventually, ordo};
use serde_json::Value;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};

/// Checks a command's exit status, and that its standard error has all of `parts`. Returns that.
async fn fails(shell: &Shell, line: &str, expected: i32, parts: &[&str]) -> String {
    let (status, _, errors) = shell.run(line).await;
    let has_all = parts.iter().all(|part| errors.contains(part));
    assert!(status == expected && has_all, "{line}: {status} {errors}");
    errors
}

/// A shell for nodes that do not run. `extra` is added to their configurations.
fn offline(count: usize, extra: &str) -> Shell {
    let nodes = Nodes::configure(count, extra).unwrap();
    Shell { nodes }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_readmes_commands_work_and_their_exit_status_says_what_happened() {
    let nodes = Nodes::stable().await.unwrap();
    let shell = Shell { nodes };
    let create = "ordo interface create RAD --stage validate --stage enrich";
    shell.ok(create).await;
    fails(&shell, create, 4, &["RAD"]).await;
    let (status, _, errors) = shell.run("ordo interface create 'bad name'").await;
    assert!(
        status != 0 && errors.contains("bad name") && errors.contains("[A-Za-z0-9._/-]"),
        "{status} {errors}"
    );
    fails(&shell, "ordo interface show NOWHERE", 3, &[]).await;
    fails(&shell, "ordo interface fly", 2, &[]).await;

    let lines: String = (1..=20).map(|n| format!("order {n}\n")).collect();
    shell.write("lines", &lines);
    shell.ok("ordo produce RAD --file lines").await;
    let why = shell.ok("ordo why RAD").await;
    assert!(why.contains("validate"), "{why}");

    let reject = r#"grep -q "order 13" && { echo unlucky >&2; exit 65; } || exit 0"#;
    let _validate = shell.start(&format!("ordo work --stage validate --exec '{reject}'"));
    let _enrich = shell.start("ordo work --stage enrich --exec 'sed s/order/ORDER/'");
    let seen = shell.ok("ordo consume RAD --count 20 --output json").await;
    let parse = |line| serde_json::from_str::<Value>(line).unwrap();
    let seen: Vec<_> = seen.lines().map(parse).collect();
    let sequences = seen.iter().map(|it| it["sequence"].as_u64().unwrap());
    assert_eq!(sequences.collect::<Vec<_>>(), (1..=20).collect::<Vec<_>>());
    let rejected = seen[12].to_string();
    assert!(rejected.to_lowercase().contains("rejected"), "{rejected}");

    let shown = shell.ok("ordo message show RAD 13").await;
    assert!(
        shown.contains("unlucky") && !shown.contains("order 13"),
        "{shown}"
    );
    let dead_letter = shell.ok("ordo dlq show RAD 13 --payload").await;
    assert!(dead_letter.contains("order 13"), "{dead_letter}");
    let redriven = shell.ok("ordo dlq redrive RAD 13 --out-of-order").await;
    assert!(redriven.contains("21"), "it enters at the tail: {redriven}");
    eventually("the redrive to fail again", async || {
        let (_, listed, _) = shell.run("ordo dlq list RAD --output json").await;
        let listed: Value = serde_json::from_str(&listed).ok()?;
        listed.to_string().contains("\"sequence\":21").then_some(())
    })
    .await;
    shell.ok("ordo dlq discard RAD 21").await;
    fails(&shell, "ordo dlq show RAD 21", 3, &[]).await;
    dead_letters_of_destinations(&shell).await;
    a_hung_program_is_no_attempt(&shell).await;
    what_would_be_sent_twice_is_not_unavailable(&shell).await;
    let members = shell.json("ordo cluster status").await;
    assert!(members.to_string().contains("leader"), "{members}");
}

/// Checks that `--destination` is only needed if there are several, and that the error then names them.
async fn dead_letters_of_destinations(shell: &Shell) {
    shell.write("two", "refused by both\nrefused by one\ntaken\n");
    for line in [
        "ordo interface create TWO --destination lab --destination billing",
        "ordo produce TWO --file two",
        "ordo consume TWO --destination lab --count 1 --exec 'grep -q refused && exit 65; exit 0'",
        "ordo consume TWO --destination billing --count 2 --exec 'grep -q both && exit 65; exit 0'",
    ] {
        shell.ok(line).await;
    }
    let advice = ["lab, billing", "--destination"];
    fails(shell, "ordo dlq discard TWO 1", 2, &advice).await;
    for which in ["1 --destination lab", "1", "2"] {
        shell.ok(&format!("ordo dlq discard TWO {which}")).await;
    }
}

/// Checks that a receiver's program that hangs is killed, and its message tried again without counting an attempt.
async fn a_hung_program_is_no_attempt(shell: &Shell) {
    shell.ok("ordo interface create HUNG").await;
    shell.write("hung", "taken at the second try\n");
    shell.ok("ordo produce HUNG --file hung").await;
    let hangs_once = "[ -e tried ] || { touch tried; sleep 1000; }";
    let consume = format!("ordo consume HUNG --count 1 --exec '{hangs_once}' --exec-timeout 1");
    let taken = shell.json(&consume).await;
    assert_eq!(taken["attempts"], 0, "{taken}");
}

/// Checks that `ordo produce` that stops half-way is only unavailable where a second run sends nothing twice.
async fn what_would_be_sent_twice_is_not_unavailable(shell: &Shell) {
    shell.write("half", "accepted\nrefused\n");
    for (name, producer, status) in [("HALF", "", 1), ("NUMBERED", "feed", 5)] {
        let create = format!("ordo interface create {name} --stage nobody --window 1");
        shell.ok(&create).await;
        let produce = format!("ordo produce {name} --file half --no-wait --producer '{producer}'");
        fails(shell, &produce, status, &["1 accepted"]).await;
        fails(shell, &produce, 5, &["0 accepted"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_there_is_unavailable() {
    let errors = fails(&offline(3, ""), "ordo interface list --timeout 1", 5, &[]).await;
    assert!(!errors.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_may_have_been_done_is_not_unavailable() {
    let shell = offline(1, "");
    // Takes the call, and never answers.
    let _silent = std::net::TcpListener::bind(shell.nodes.nodes[0].public).unwrap();
    let cancel = "ordo cancel RAD 1 --timeout 1";
    fails(&shell, cancel, 1, &["may have been executed"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_configuration_names_every_wrong_value_and_what_is_allowed() {
    let wrong = "[limits]\nconnections = 0\n[raft]\nheartbeat_ms = \"soon\"\ncolour = 1\n";
    let check = "ordo config check --config node1.toml";
    let (status, output, errors) = offline(1, wrong).run(check).await;
    let said = output + &errors;
    assert_ne!(status, 0);
    for part in ["limits.connections", "heartbeat_ms", "soon", "colour"] {
        assert!(said.contains(part), "{part}: {said}");
    }
    offline(1, "").ok(check).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateways_configuration_is_checked_without_a_gateway() {
    let shell = offline(1, "");
    let state = shell.nodes.directory().join("state");
    let fine = format!(
        "cluster = [\"127.0.0.1:7400\"]\nstate = {state:?}\n[[listen]]\naddress = \"127.0.0.1:2575\"\n\
         interface = \"RAD\"\n"
    );
    let check = "ordo gateway check --config gateway.toml";
    shell.write(
        "gateway.toml",
        &format!("{fine}[inbound]\nconnections = 0\n"),
    );
    let wrong = "inbound.connections is 0; allowed: a number from 1 to 10000";
    fails(&shell, check, 2, &[wrong]).await;
    shell.write("gateway.toml", &fine);
    shell.ok(check).await;
    assert!(!state.exists(), "nothing is changed");
}

#[tokio::test(flavor = "multi_thread")]
async fn init_waits_for_nodes_that_are_not_there_yet_and_says_for_which() {
    let mut shell = offline(2, "");
    let late = "not all nodes were reachable within 1 s";
    fails(&shell, "ordo cluster init --timeout 1", 5, &[late]).await;
    let nodes = &mut shell.nodes;
    nodes.nodes[0].start().unwrap();
    let mut init = tokio::process::Command::new(ordo());
    init.env("ORDO_CLUSTER", nodes.addresses())
        .args(["cluster", "init", "--timeout", "45"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    let mut init = init.spawn().unwrap();
    let mut said = BufReader::new(init.stderr.take().unwrap()).lines();
    let waits = format!("waiting: node 2 at {}", nodes.nodes[1].peer);
    let waiting = async {
        while !said.next_line().await.unwrap().unwrap().starts_with(&waits) {}
        nodes.nodes[1].start().unwrap();
        init.wait().await.unwrap()
    };
    let ended = tokio::time::timeout(ordo_tests::PATIENCE, waiting).await;
    assert!(ended.unwrap().success());
}
