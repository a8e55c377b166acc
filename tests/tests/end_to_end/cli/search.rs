//! Dead letters and messages across interfaces, and the trace context of a message.

use crate::support::shell::Shell;

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_of_many_interfaces_are_grouped_found_and_resolved() {
    let shell = Shell::new().await;
    for name in ["lab/a", "lab/b", "rad"] {
        shell
            .ok(&format!(
                "ordo interface create {name} --stage s --index-header MSH-10 --keep-payload 0"
            ))
            .await;
        let lines = r"printf 'no patient 17\nno patient 230\nbad date\n'";
        shell
            .ok(&format!(
                "{lines} | ordo produce {name} --header MSH-10=C-{name}"
            ))
            .await;
    }
    let _worker =
        shell.start("ordo work --stage s --exec 'test -e fixed || { cat >&2; exit 65; }'");
    shell
        .until("ordo dlq summary | grep '9 dead letters in 3 interfaces'")
        .await;
    let summary = shell.json("ordo dlq summary --prefix lab/").await;
    let group = &summary["groups"][0];
    assert_eq!(
        (&group["dead_letters"], &group["interfaces"]),
        (&4.into(), &2.into())
    );
    let group = format!("--prefix lab/ --group {}", group["id"].as_str().unwrap());
    assert_eq!(
        shell
            .ok(&format!("ordo dlq export {group}"))
            .await
            .lines()
            .count(),
        4
    );

    let hits = shell.json("ordo message find --all C-lab/b").await;
    assert_eq!(hits.as_array().unwrap().len(), 3);
    assert_eq!(
        (&hits[0]["interface"], &hits[0]["matched_by"]),
        (&"lab/b".into(), &"control_id".into())
    );
    assert_eq!(shell.ok("ordo message read rad 3").await, "bad date");

    for (options, count) in [("", 9), ("--limit 4", 4), ("--reason other", 0)] {
        let listed = shell.json(&format!("ordo dlq list --all {options}")).await;
        assert_eq!(listed.as_array().unwrap().len(), count, "{options}");
    }

    shell.ok("touch fixed").await;
    let redrive = format!("dlq redrive {group}");
    let dry_run = format!("{redrive} --dry-run");
    for (command, status, part) in [
        ("dlq list --prefix ''", 2, "empty"),
        ("dlq list --prefix typo/", 3, "no interface"),
        ("dlq list --all --limit 1", 0, "more dead letters"),
        ("dlq redrive --all --group 17", 2, "12 hexadecimal digits"),
        ("dlq discard --all", 2, "--yes"),
        ("dlq discard --all --stage s", 2, "--yes"),
        ("dlq redrive --all", 2, "--yes"),
        (
            "dlq redrive --all --dry-run",
            0,
            "would redrive 3 messages of rad",
        ),
        ("dlq redrive --prefix typo/", 3, "no interface"),
        ("message find --all ''", 2, "empty"),
        ("message find --all 2 --limit 1", 0, "--cursor"),
        (dry_run.as_str(), 0, "would redrive 2 messages of lab/b"),
        (redrive.as_str(), 0, "redriving 2 messages of lab/b"),
        (
            "dlq discard --all --reason date --yes",
            0,
            "discarded 3 of 3",
        ),
        (
            "dlq discard --all --reason date --yes",
            0,
            "no dead letters",
        ),
    ] {
        shell.says(&format!("ordo {command}"), status, part).await;
    }
    assert_eq!(
        shell.ok("ordo consume lab/b --count 5").await,
        "no patient 17\nno patient 230\n"
    );
    shell
        .says("ordo message read lab/b 4", 3, "no longer kept")
        .await;
    let verdict = shell.ok("ordo audit verify").await;
    assert!(
        verdict.lines().count() == 1 && verdict.contains("13 sequences of 3 interfaces"),
        "{verdict}"
    );
    assert_eq!(
        shell.json("ordo audit verify lab/").await[1]["delivered"],
        2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trace_context_of_a_message_reaches_workers_and_consumers() {
    let shell = Shell::new().await;
    let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let order = "I 67e55044-10b1-426f-9247-bb680e5fe0c8";
    shell
        .ok("ordo interface create I --stage s --keep-payload 1h")
        .await;
    shell
        .ok(&format!(
            "echo x | ordo produce I --header traceparent={trace}"
        ))
        .await;
    let _worker = shell
        .start("ordo work --stage s --exec 'echo $TRACEPARENT >>worked; test -e fixed || exit 65'");
    // The message, which fails, then its redrive with another header, an order, and a message without a context.
    shell.until("ordo dlq show I 1").await;
    shell
        .ok("touch fixed && ordo dlq edit I 1 --header fixed=yes")
        .await;
    shell
        .ok(&format!(
            "ordo order begin {order} && echo z | ordo order add {order} item=-"
        ))
        .await;
    shell
        .ok(&format!(
            "ordo order finish {order} --items 1 --header Traceparent={trace}"
        ))
        .await;
    shell.ok("echo y | ordo produce I").await;
    let consume = "TRACEPARENT=other ordo consume I --exec 'echo $TRACEPARENT >>consumed' --count";
    shell
        .ok(&format!(
            "{consume} 4 && ordo resend I 2 --out-of-order && {consume} 1"
        ))
        .await;
    assert_eq!(
        shell.read("consumed"),
        format!("{trace}\n{trace}\n\n{trace}\n")
    );
    assert_eq!(shell.read("worked").matches(trace).count(), 3);
}
