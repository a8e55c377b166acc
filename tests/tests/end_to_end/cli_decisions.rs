//! What the command line shows an operator, and which decisions it refuses.

use ordo_tests::eventually;

use super::shell::Shell;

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
                &format!("ordo dlq redrive {selection}"),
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
            "no longer held for lab",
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
    let problem = eventually("three held keys", async || {
        let status = shell.json("ordo status").await;
        let mut problems = status["problems"].as_array().unwrap().iter();
        let found = problems.find(|it| it["kind"] == "keys_held" && it["count"] == 3);
        found.cloned()
    })
    .await;
    drop(consumer);
    let retry = problem["commands"][0]["command"].as_str().unwrap();
    let plan = shell.json(&format!("{retry} --dry-run")).await;
    let unknown = plan["reasons"][0]["id"].as_str().unwrap();
    let skip = format!("{} --reason-id {unknown}", retry.replace("retry", "skip"));
    shell.says(&skip, 0, "skipped 2 of 2 holds").await;
    shell.says(&skip, 3, "has the reason id").await;
    shell.says(retry, 0, "retried 1 of 1 hold").await;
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
        "dlq redrive I --all --dry-run",
        "dlq redrive I 1 --dry-run",
        "dlq redrive I 1",
        "dlq edit I 2 --header fixed=yes",
        "resend I 3",
    ] {
        shell
            .says(&format!("ordo {command}"), 0, "out of order within a key")
            .await;
    }
}
