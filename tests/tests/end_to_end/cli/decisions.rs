//! What the command line shows an operator, and which decisions it refuses.

use ordo_tests::eventually;

use crate::support::shell::Shell;

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_value_selects_nothing_and_held_lists_dead_letters() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create I && seq 3 | ordo produce I")
        .await;
    shell
        .says(
            "ordo consume I --count 1 --exec 'grep -q 3 || exit 65'",
            0,
            "#2 rejected",
        )
        .await;
    for command in [
        "dlq discard I --reason ''",
        "dlq discard I --stage ' '",
        "dlq redrive I --destination ''",
        "dlq edit I 1 --payload -",
        "cancel I 1 --destination ''",
        "resend I 1 --destination ''",
    ] {
        shell.says(&format!("ordo {command}"), 2, "empty").await;
    }
    shell
        .says("ordo dlq discard I --older-than 100y", 0, "0 dead letters")
        .await;
    shell
        .says("ordo dlq list I --limit 1", 0, "more dead letters")
        .await;
    shell.says("ordo held", 0, "ordo dlq list I").await;
    assert_eq!(shell.json("ordo held").await[0]["dead_letters"], 2);
    shell
        .says("ordo audit verify TYPO", 3, "no interface")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn control_characters_from_users_are_escaped() {
    let shell = Shell::new().await;
    let hostile = "no\x1b[2J\r\u{9b}\u{202e}yes";
    let forged = format!("{hostile}\nforged");
    shell.ok(&format!("ordo interface create I --stage s --on-failure halt --why '{forged}' --actor '{forged}'")).await;
    shell
        .ok(&format!("echo x | ordo produce I --header 'h={forged}'"))
        .await;
    let _worker = shell.start(&format!(
        "ordo work --stage s --exec 'echo \"{hostile}\" >&2; exit 65'"
    ));
    shell.until("ordo dlq show I 1").await;
    assert_eq!(shell.json("ordo held").await.as_array().unwrap().len(), 1);
    for command in [
        "held",
        "why I",
        "dlq list I",
        "dlq show I 1",
        "message show I 1",
        "message history I 1",
        "audit list",
    ] {
        for format in ["table", "json"] {
            let shown = shell.ok(&format!("ordo {command} -o {format}")).await;
            assert!(shown.contains("[2J"), "{command}: {shown:?}");
            assert!(
                !shown.contains(['\x1b', '\r', '\u{9b}', '\u{202e}']),
                "{command}: {shown:?}"
            );
            assert!(
                !shown
                    .lines()
                    .any(|line| line.trim_start().starts_with("forged")),
                "{command}: {shown}"
            );
        }
    }
    assert_eq!(shell.json("ordo dlq show I 1").await["reason"], hostile);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_a_receiver_refused_is_resolved_with_the_command_that_held_prints() {
    let shell = Shell::new().await;
    let created = shell.json("ordo interface create I --hold-key --destination lab --destination log,on_failure=skip").await;
    assert_eq!(created["destinations"][0]["on_failure"], "hold key");
    assert_eq!(created["destinations"][1]["on_failure"], "skip");
    let created = shell.json("ordo interface create DEFAULT --hold-key").await;
    assert_eq!(created["destinations"][0]["on_failure"], "hold key");
    shell.ok(r"printf 'new\nchange\n' | ordo produce I --key 'P&1' && echo other | ordo produce I --key P2").await;
    shell
        .ok("ordo consume I --destination lab --count 2 --exec 'grep -v new >>got || exit 65'")
        .await;
    assert_eq!(shell.ok("cat got").await, "other\n");
    assert_eq!(
        shell.json("ordo interface show I").await["destinations"][0]["held_keys"],
        1
    );
    let summary = shell.json("ordo dlq summary").await;
    let group = summary["groups"][0]["id"].as_str().unwrap();
    for selection in ["--prefix I".to_owned(), format!("I --group {group}")] {
        shell
            .says(
                &format!("ordo dlq discard {selection} --yes"),
                4,
                "whose key is held",
            )
            .await;
    }
    let held = shell.json("ordo held").await;
    assert_eq!(held.as_array().unwrap().len(), 1, "{held}");
    shell
        .says(
            "ordo resolve I retry --key 'P&1' --destination log",
            3,
            "is not held",
        )
        .await;
    shell
        .says(
            held[0]["command"].as_str().unwrap(),
            0,
            "redriving 1 message of I for lab",
        )
        .await;
    assert_eq!(
        shell.ok("ordo consume I --destination lab --count 2").await,
        "new\nchange\n"
    );

    // Three keys are held for two reasons, and are decided by reason.
    shell
        .ok("for key in A B C; do echo $key | ordo produce I --key $key; done")
        .await;
    let consumer = shell.start(
        "ordo consume I --destination lab --exec 'grep -q C && echo locked >&2 || echo unknown >&2; exit 65'",
    );
    let keys_held = async |reason: &str, count: u64| {
        let status = shell.json("ordo status").await;
        let mut problems = status["problems"].as_array().unwrap().iter();
        let found = problems.find(|it| {
            it["kind"] == "keys_held"
                && it["count"] == count
                && it["reason"].as_str().unwrap().contains(reason)
        })?;
        found["commands"][0]["command"].as_str().map(str::to_owned)
    };
    let retry = eventually("one locked key", async || keys_held("locked", 1).await).await;
    drop(consumer);
    let skip = keys_held("unknown", 2)
        .await
        .unwrap()
        .replace("retry", "skip");
    let plan = shell.json(&format!("{skip} --dry-run")).await;
    let unknown = plan["reasons"][0]["id"].as_str().unwrap();
    shell
        .says(
            &format!("{retry} --reason-id {unknown}"),
            3,
            "has the reason id",
        )
        .await;
    shell.says(&skip, 0, "skipped 2 of 2 holds").await;
    shell.says(&retry, 0, "retried 1 of 1 hold").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_action_that_breaks_the_order_of_a_key_says_so() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create I --keep-payload 1d && seq 4 | ordo produce I --key P")
        .await;
    shell
        .ok("ordo consume I --count 2 --exec 'grep -q [34] || exit 65'")
        .await;
    for command in [
        "dlq redrive I 1",
        "dlq edit I 2 --header fixed=yes",
        "resend I 3",
    ] {
        for (option, status, part) in [
            ("--dry-run", 0, "without --dry-run, this fails"),
            ("", 4, "--repeat-later"),
            ("--out-of-order", 0, "Out of order"),
        ] {
            shell
                .says(&format!("ordo {command} {option}"), status, part)
                .await;
        }
    }
}

/// Has a destination's receiver reject all that waits for it, with each payload as the reason.
async fn reject(shell: &Shell, interface: &str, destination: &str, dead_letters: u64) {
    let _consumer = shell.start(&format!(
        "ordo consume {interface} --destination {destination} --exec 'cat >&2; exit 65'"
    ));
    eventually("the rejections", async || {
        let shown = shell
            .json(&format!("ordo interface show {interface}"))
            .await;
        let mut all = shown["destinations"].as_array().unwrap().iter();
        let there = all.find(|it| it["name"] == destination).unwrap();
        (shown["dead_letters"] == dead_letters && there["checkpoint"] == shown["last_sequence"])
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_search_shows_what_became_of_a_message_through_its_copies() {
    let shell = Shell::new().await;
    let produce = |test: &str| {
        // The message id is derived from MSH, so another test code under it is a correction.
        let order = format!(r"MSH|^~\&|HIS|W1|LIS|LAB|20260101||ORM^O01|C7|P|2.5\nOBR|1|{test}");
        format!(
            "mkdir -p in && printf '{order}' >in/a.hl7 && ordo produce I --header MSH-10=C7 --hl7-dir in"
        )
    };
    shell.ok("ordo interface create I --destination lab --destination log --index-header MSH-10 --keep-payload 1d").await;
    shell.ok(&produce("XXX")).await;
    let found = async |status: &str, text: &str| {
        let hits = shell.json("ordo message find I C7").await;
        let outcome = &hits[0]["outcome"];
        assert_eq!(
            (&outcome["status"], &outcome["text"]),
            (&status.into(), &text.into())
        );
        shell
            .says("ordo message find I", 0, &format!("#1 {text}"))
            .await;
        shell.says("ordo message show I 1", 0, text).await;
    };
    shell.ok("ordo consume I --destination log --count 1").await;
    reject(&shell, "I", "lab", 1).await;
    found("partly_delivered", "delivered to log; skipped for lab").await;
    shell.ok("ordo dlq redrive I 1").await;
    found("partly_delivered", "delivered to log; ready for lab as #2").await;
    reject(&shell, "I", "lab", 1).await;
    shell.ok("ordo dlq redrive I 2").await;
    reject(&shell, "I", "lab", 1).await;
    shell
        .ok(&format!("ordo dlq discard I 3 && {}", produce("CBC")))
        .await;
    shell.ok("ordo consume I --destination lab --count 1").await;
    let corrected = "delivered to log; delivered to lab as the correction #4";
    found("delivered", corrected).await;
    shell.says("ordo message history I 1", 0, corrected).await;

    // A resend that fails does not undo a delivery.
    shell.ok("ordo resend I 4 --destination lab").await;
    reject(&shell, "I", "lab", 1).await;
    shell
        .says("ordo message show I 5", 0, "delivered as #4; this copy is")
        .await;
    shell.ok("ordo dlq discard I 5 --destination lab").await;
    let again = "ordo resend I --newer-than 1d --destination lab --dry-run";
    shell.says(again, 0, "would resend 1 message").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmation_from_before_an_interface_was_created_again_changes_nothing() {
    let shell = Shell::new().await;
    let fail = async || {
        shell
            .ok("ordo interface create I && echo no | ordo produce I")
            .await;
        reject(&shell, "I", "default", 1).await;
    };
    let text = async |command: &str, field: &str| {
        shell.json(command).await[field]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let many = [
        "ordo interface pause --prefix I",
        "ordo dlq discard --prefix I",
    ];
    let confirmations = async || {
        let mut commands = Vec::new();
        for command in many {
            let id = text(&format!("{command} --dry-run"), "plan_id").await;
            commands.push(format!("{command} --plan-id {id}"));
        }
        commands
    };
    fail().await;
    let old = text("ordo dlq show I 1", "instance").await;
    let mut stale = confirmations().await;
    shell.ok("ordo interface delete I --discard").await;
    fail().await;
    let single = [
        "dlq discard I 1",
        "dlq discard I --all",
        "dlq redrive I 1",
        "dlq edit I 1 --header a=b",
        "resolve I 1 skip",
        "resolve I retry --generation 1",
        "cancel I 1 --destination default",
        "resend I 1",
        "delivery hold I",
        "delivery hold I --dry-run",
        "delivery resume I",
        "delivery resume I --operator-holds",
        "delivery skip I --sequence 1 --turn 1",
        "delivery received I --through 1",
        "interface pause I",
        "interface switch-back I",
        "interface switch-over I",
        "interface update I --window 5",
        "interface release I --ingest",
        "interface delete I --discard",
    ];
    stale.extend(single.map(|command| format!("ordo {command} --instance {old}")));
    let audited = shell.ok("ordo audit list").await;
    for command in stale {
        shell.says(&command, 4, "deleted and created again").await;
    }
    assert_eq!(shell.ok("ordo audit list").await, audited);
    shell
        .says(&format!("{} --instance {old}", many[1]), 2, "one interface")
        .await;
    for command in confirmations().await {
        shell.ok(&command).await;
    }
    let shown = shell.json("ordo interface show I").await;
    assert_eq!(
        (&shown["paused"], &shown["dead_letters"]),
        (&true.into(), &0.into())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_shows_its_exact_reasons_and_status_selects_what_it_counted() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create I --hold-key").await;
    // The message with a key holds it, and so is not counted with the others.
    shell.ok(r"printf 'code 204\ncode 207\ncode 207\n' | ordo produce I && echo code 205 | ordo produce I --key P").await;
    reject(&shell, "I", "default", 4).await;
    let problem = eventually("three dead letters", async || {
        let status = shell.json("ordo status").await;
        let mut problems = status["problems"].as_array().unwrap().iter();
        problems
            .find(|it| it["kind"] == "dead_letters" && it["count"] == 3)
            .cloned()
    })
    .await;
    assert!(
        problem["sentence"]
            .as_str()
            .unwrap()
            .contains("reasons such as"),
        "{problem}"
    );
    shell.ok("echo code 208 | ordo produce I").await;
    reject(&shell, "I", "default", 5).await;
    let command = |place: usize| problem["commands"][place]["command"].as_str().unwrap();
    assert_eq!(shell.json(command(0)).await.as_array().unwrap().len(), 3);
    shell.says(command(2), 0, "different reasons").await;
    let reasons = shell.json(command(2)).await["groups"][0]["reasons"].clone();
    assert_eq!(reasons.as_array().unwrap().len(), 2, "{reasons}");
    assert!(reasons[0]["reason"].as_str().unwrap().contains("code 207"));

    let discard = format!(
        "ordo dlq discard --all --group {}",
        reasons[0]["id"].as_str().unwrap()
    );
    shell.says(&discard, 0, "discarded 2 of 2").await;
    let redriven = shell.json(command(1)).await;
    assert_eq!(redriven["steps"][0]["origins"], serde_json::json!([[1]]));
}
