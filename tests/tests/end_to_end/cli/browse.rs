//! `ordo message list`, and the commands that act on what it finds.

use ordo_client::proto::{NoteDeliveryRequest, ReceiverReply};
use serde_json::Value;

use crate::support::shell::Shell;

fn sequences(page: &Value) -> Vec<u64> {
    let messages = page["messages"].as_array().unwrap().iter();
    messages
        .map(|it| it["sequence"].as_u64().unwrap())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_listed_filtered_paged_and_saved() {
    let shell = Shell::new().await;
    shell.ok(r#"set -e
        ordo interface create ward/a --keep-payload 1h --keep-header MSH-10 --keep-header PID-3.1 --index-header PID-3.1
        ordo interface create ward/b --keep-payload 0
        printf 'MSH|^~\\&|A|B|C|D|||ORM^O01|C1|P|2.5||||||8859/1\rPID|||4711||M\374ller\rOBR|1|||CBC^Count\r' >order
        ordo produce ward/a --whole order --header MSH-10=C1 --header PID-3.1=4711
        echo bad | ordo produce ward/a --header MSH-10==C2
        echo good | ordo produce ward/a --key K
        echo other | ordo produce ward/b
        ordo consume ward/b --count 1
        ordo consume ward/a --count 2 --exec '! grep -q bad || { echo no such test >&2; exit 65; }'"#).await;

    let list = async |options: &str| shell.json(&format!("ordo message list {options}")).await;
    let all = list("ward/a").await;
    assert_eq!(sequences(&all), [3, 2, 1]);
    assert_eq!(all["matches"], 3);
    assert_eq!(all["messages"][2]["headers"]["PID-3.1"], "4711");
    assert_eq!(all["messages"][1]["answer"]["kind"], "rejected");
    assert_eq!(list("ward/a").await["messages"], all["messages"]);
    for (options, expected) in [
        ("--outcome failed", &[2][..]),
        ("--outcome rejected", &[2]),
        ("--outcome unacknowledged", &[]),
        ("--key K --newer-than 1d", &[3]),
        ("--header MSH-10=C1", &[1]),
        ("--contains Müller", &[1]),
        ("--field PID-5=Müller", &[1]),
        ("--field OBR-4~cbc", &[1]),
        ("--before 2020-01-01T00:00:00+01:00", &[]),
    ] {
        let page = list(&format!("ward/a {options}")).await;
        assert_eq!(sequences(&page), expected, "{options}");
    }

    let turn = async |page: &Value, cursor: &str| {
        let cursor = page[cursor].as_str().unwrap();
        list(&format!("ward/a --limit 2 --cursor {cursor}")).await
    };
    let older = turn(&list("ward/a --limit 2").await, "older_cursor").await;
    assert_eq!(sequences(&older), [1]);
    assert_eq!(sequences(&turn(&older, "newer_cursor").await), [3, 2]);

    for (options, status, part) in [
        ("ward/a", 0, "CONTROL ID  PATIENT"),
        ("ward/a", 0, "failed at default"),
        ("ward/a --csv", 0, "\"'=C2\""),
        ("ward/a --csv --limit 1", 0, "This file is cut off"),
        ("--prefix ward/ --header PID-3.1=x", 0, "indexed in ward/b"),
        ("ward/b --contains other", 0, "payload was not kept"),
        ("''", 2, "empty"),
        ("--prefix ''", 2, "empty"),
        ("ward/a --contains ''", 2, "empty"),
        ("ward/a --from '2026-10-25 02:30:00'", 2, "zone"),
        ("--prefix typo/", 3, "no interface"),
    ] {
        let line = format!("ordo message list {options}");
        shell.says(&line, status, part).await;
    }
    shell.ok("ordo message read ward/a 1 | cmp - order").await;

    let clear = "ordo interface update ward/a --no-keep-headers";
    shell.says(clear, 0, "removed kept header PID-3.1").await;
    shell.says(clear, 0, "nothing changed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejection_is_found_if_it_holds_its_destination_or_comes_late() {
    let shell = Shell::new().await;
    shell
        .ok(r#"set -e
        ordo interface create lab --keep-payload 1h --destination default,on_failure=halt
        printf 'a\nb\nc\nd\n' | ordo produce lab
        ordo consume lab --count 3"#)
        .await;
    let lab = shell.json("ordo interface show lab").await;
    let admin = shell.nodes.cluster().unwrap().admin();
    for sequence in [1, 2] {
        let note = NoteDeliveryRequest {
            interface: "lab".into(),
            destination: "default".into(),
            sequence,
            epoch: lab["destinations"][0]["epoch"].as_u64().unwrap(),
            code: "AR".into(),
            text: "not filed".into(),
            is_rejection: true,
            reply: Some(ReceiverReply {
                body: "ERR|the real reason".into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        admin.note_delivery(note).await.unwrap();
    }
    let _rejecting = shell.start("ordo consume lab --exec 'exit 65'");
    shell
        .until("ordo message list lab --outcome failed | grep 'waiting.*rejected it'")
        .await;

    let rejected = shell.json("ordo message list lab --outcome rejected").await;
    assert_eq!(sequences(&rejected), [4, 2, 1]);
    assert_eq!(rejected["messages"][1]["state"], "rejected");
    for (line, status, part) in [
        ("status | cat", 0, "ordo delivery dismiss lab 1"),
        ("status | grep 'ordo resend'", 0, "--dry-run"),
        ("interface show lab", 0, "2 rejected after delivery"),
        ("message show lab 1", 0, "after its delivery: AR: not filed"),
        ("message read lab 1 --reply", 0, "ERR|the real reason"),
        ("message read lab 3 --reply", 3, "no reply is kept"),
        (
            "delivery dismiss lab 1",
            0,
            "1 rejection of default; 1 still",
        ),
        ("delivery dismiss lab 1", 0, "0 rejections"),
        ("resend lab", 2, "either sequences, or filters"),
        ("resend lab 1 --outcome failed", 2, "either sequences"),
        ("resend lab --outcome filtered", 3, "no message matches"),
        (
            "resend lab --outcome rejected --dry-run",
            0,
            "were not delivered: 1 message",
        ),
        ("resend lab --outcome rejected --plan-id 0@0", 4, "plan"),
        (
            "resend --prefix l --outcome rejected --out-of-order",
            0,
            "1 message of lab for default, from #5",
        ),
        ("delivery dismiss lab", 0, "1 rejection of default; 0 still"),
    ] {
        shell.says(&format!("ordo {line}"), status, part).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_mapping_is_repaired_from_the_originals() {
    let shell = Shell::new().await;
    shell
        .ok(r#"set -e
        ordo interface create lab --stage map --keep-payload 1h --keep-original
        printf 'a\nb\nc\nd\n' | ordo produce lab"#)
        .await;
    let mut wrong = shell.start("ordo work --stage map --exec 'tr a-d w-z'");
    shell
        .ok("ordo consume lab --count 2 --exec '! grep -q [wx] || exit 65'")
        .await;
    wrong.kill().await.unwrap();
    shell
        .until("ordo clients --workers -o json | grep -Fx '[]'")
        .await;

    let reprocess = "resend lab --reprocess --destination default";
    for (line, status, part) in [
        ("interface export", 0, "keep_payload = \"1h\""),
        ("message read lab 1 | grep -x w", 0, ""),
        ("message read lab 1 --original | grep -x a", 0, ""),
        ("message list lab --contains b", 0, "no matching"),
        (
            "message list lab --contains b --original",
            0,
            "1 message matches",
        ),
        ("resend lab 1 --reprocess", 2, "--destination"),
        ("resend lab 1 --reprocess --destination lis", 2, "\"lis\""),
        (&format!("{reprocess} 1 10001"), 2, "at most 10000"),
        (
            "dlq redrive lab --all --from-original --out-of-order",
            0,
            "redriving 2 messages",
        ),
        (
            &format!("{reprocess} 1 4 --dry-run"),
            0,
            "default already has 2",
        ),
        (
            &format!("{reprocess} --newer-than 1d"),
            0,
            "new version of 2 waiting, parked or failed messages",
        ),
        ("message list lab", 0, "(reprocessed from #3)"),
    ] {
        shell.says(&format!("ordo {line}"), status, part).await;
    }
    let _right = shell.start("ordo work --stage map --exec 'tr a-d A-D'");
    shell
        .ok("ordo consume lab --count 6 --exec 'cat >>got'")
        .await;
    assert_eq!(shell.read("got").replace('\n', ""), "ABCD");
}
