//! Whatever is sent again, the receiver gets each message once and in order.

use super::input::HL7;
use crate::support::shell::Shell;
use ordo_client::{Message, Reason, SendError, Uuid};

/// Everything that is still to be delivered, separated by spaces.
async fn rest(shell: &Shell) -> String {
    let interface = shell.json("ordo interface show I").await;
    let count = interface["last_sequence"].as_u64().unwrap()
        - interface["destinations"][0]["checkpoint"].as_u64().unwrap();
    if count == 0 {
        return String::new();
    }
    shell
        .ok(&format!(
            "ordo consume I --count {count} | xargs printf '%s '"
        ))
        .await
        .trim()
        .to_owned()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn messages_and_orders_are_known_beyond_memory_and_after_a_restore() {
    let mut shell = Shell::new().await;
    let order = |call: &str, rest: &str| {
        format!("ordo order {call} I 00000000-0000-4000-8000-000000000001 {rest}")
    };
    let finish = order("finish", "--items 2");
    let whole = |items| {
        format!(
            "{} >&2 && {} >&2 && {finish}",
            order("begin", ""),
            order("add", items)
        )
    };
    shell.ok(&format!(r"{HL7}; mkdir in new; for n in $(seq 1600); do hl7 $n '\r'; done >in/a.hl7; hl7 1 '|x\r' >new/a.hl7")).await;
    shell
        .ok("echo a >a; echo b >b; ordo interface create I")
        .await;
    assert_eq!(shell.json(&whole("1=a 2=b")).await["sequence"], 1);
    let files = "ordo produce I --hl7-dir in";
    shell
        .ok(&format!("{files} && ordo consume I --count 1601"))
        .await;
    // Other contents under a forgotten id are a new message, and both are known from then on.
    shell
        .says("ordo produce I --hl7-dir new", 0, "1 accepted")
        .await;
    shell.ok("ordo consume I --count 1").await;
    shell
        .ok(&format!(
            "ordo backup create --unencrypted --to {}",
            shell.path("backups").display()
        ))
        .await;
    shell.destroy();
    shell
        .ok("ordo restore --config node1.toml --from backups")
        .await;
    shell.serve(0).await;
    // Ingest is still held.
    shell.says(files, 0, "0 accepted, 1600 deduplicated").await;
    shell
        .ok("ordo interface release I --ingest --delivery")
        .await;
    shell.says(files, 0, "0 accepted, 1600 deduplicated").await;
    shell.says(&finish, 3, "begin it again").await;
    for again in [order("add", "2=b"), whole("2=b 1=a")] {
        assert_eq!(shell.json(&again).await["sequence"], 1, "{again}");
    }
    assert_eq!(rest(&shell).await, "");
    assert_ne!(shell.run(&order("abandon", "")).await.0, 0);
    assert_eq!(shell.run(&order("add", "2=a")).await.0, 3);
    assert_eq!(shell.json(&whole("1=a 2=a")).await["sequence"], 1603);
    shell.says(&order("add", "2=b"), 4, "it has no item").await;
    assert_eq!(shell.json(&whole("1=a 2=b")).await["sequence"], 1);
    let discard = |sequence| {
        format!(
            "ordo resolve I {sequence} skip --destination default && ordo dlq discard I {sequence}"
        )
    };
    shell.ok(&discard(1603)).await;
    // Someone abandons a correction before its producer has finished it.
    shell
        .run(&whole("1=b 2=b").replace(&finish, &order("abandon", "")))
        .await;
    shell.says(&finish, 3, "begin it again").await;
    assert_eq!(shell.json(&whole("1=b 2=b")).await["sequence"], 1604);
    // Each of these calls repeats a version, but the order repeats none.
    shell
        .ok(&[order("begin", ""), order("add", "1=b"), order("add", "2=a")].join(" && "))
        .await;
    for _ in 0..2 {
        assert_eq!(shell.run(&finish).await.0, 4);
    }
    shell.run(&order("abandon", "")).await;
    for (items, sequence) in [("2=a 1=a", 1603), ("1=a 2=b", 1), ("1=b 2=b", 1604)] {
        assert_eq!(shell.json(&whole(items)).await["sequence"], sequence);
    }
    shell.ok(&discard(1604)).await;
    let with_key = whole("1=b 2=b").replace("begin", "begin --key ann");
    for _ in 0..2 {
        assert_eq!(shell.json(&with_key).await["sequence"], 1605);
    }
    assert_eq!(shell.json(&whole("1=b 2=b")).await["sequence"], 1604);
    assert_eq!(
        shell.json("ordo interface show I").await["last_sequence"],
        1605
    );
    let lab = "ordo produce lab --hl7-dir new";
    shell
        .ok(&format!(
            "ordo interface create lab && {lab} && ordo resolve lab 1 skip --destination default && ordo dlq discard lab 1"
        ))
        .await;
    shell.says(lab, 0, "whose dead letter was discarded").await;
    let with_key = format!("{lab} --key ann");
    shell.says(&with_key, 0, "which has another key").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_overtakes_a_refused_message() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create lines --payload-max 20 && ordo interface create lab")
        .await;
    let lines = "{ seq 3; printf '%030d\\n' 4; seq 5 6; } | ordo produce lines";
    shell
        .says(lines, 1, "stopped at line 4, and stored nothing after it")
        .await;
    shell
        .says(&format!("{lines} --keep-going"), 1, "5 accepted")
        .await;
    assert_eq!(
        shell
            .ok("ordo consume lines --count 8 -o json | jq -j .payload")
            .await,
        "12312356"
    );

    // Files 1 and 2 are duplicates, 3 is a conflict, and 5 conflicts with 4 of its own run.
    shell.ok("mkdir orders").await;
    let write = |file: u32, id: u32, test: &str| {
        let order = format!("MSH|^~\\&|HIS|WARD|LIS|LAB|||ORM^O01|{id}|P|2.5\rOBR|1|||{test}\r");
        shell.write(&format!("orders/{file}.hl7"), &order);
    };
    let produce = "ordo produce lab --hl7-dir orders";
    (1..=3).for_each(|file| write(file, file, "GLU"));
    shell.ok(produce).await;
    // Old files that were sent recently do not stop the reruns.
    shell.ok("touch -d '30 hours ago' orders/*").await;
    for (file, id, test) in [(3, 3, "NA"), (4, 4, "GLU"), (5, 4, "NA"), (6, 6, "GLU")] {
        write(file, id, test);
    }
    shell
        .says(produce, 4, "0 accepted, 2 deduplicated, 1 refused")
        .await;
    write(3, 3, "GLU");
    shell
        .says(
            produce,
            4,
            "1 accepted, #4 to #4, 3 deduplicated, 1 refused",
        )
        .await;
    write(5, 5, "NA");
    shell.says(produce, 0, "2 accepted, #5 to #6").await;
    shell.ok("sed -i 's/LAB||/LAB|20260105|/' orders/*").await;
    shell.says(produce, 0, "0 accepted, 6 deduplicated").await;
    write(0, 7, "GLU");
    shell.ok("touch -d '30 hours ago' orders/*").await;
    shell.says(produce, 1, "could be delivered twice").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_retry_with_other_contents_is_refused_unless_its_id_is_reusable() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create shop").await;
    let cluster = shell.nodes.cluster().unwrap();
    let order = |time: &'static str| Message::new(time).with_id(Uuid::from_u128(1));
    let producer = cluster.producer().start().unwrap();
    producer.send("shop", order("09:00")).await.unwrap();
    // The second message tells the node that the first one's response has arrived.
    producer.send("shop", Message::new("next")).await.unwrap();
    shell
        .ok("seq 1100 | ordo produce shop && ordo consume shop --count 1102")
        .await;

    assert!(
        producer
            .send("shop", order("09:00"))
            .await
            .unwrap()
            .duplicate
    );
    let Err(SendError::Refused(refusal)) = producer.send("shop", order("09:05")).await else {
        panic!("the retry is not refused");
    };
    assert_eq!(
        (refusal.reason, refusal.sequence),
        (Reason::ConflictingPayload, Some(1))
    );
    let relay = cluster.producer().reusable_ids(true).start().unwrap();
    for (time, sequence) in [("09:05", 1103), ("09:00", 1), ("09:05", 1103)] {
        assert_eq!(
            relay.send("shop", order(time)).await.unwrap().sequence,
            sequence
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn other_input_under_a_used_name_is_not_sent_but_an_old_repeat_is_continued() {
    let shell = Shell::new().await;
    let daily =
        |day: &str, count: u8| format!("seq -f {day}%g {count} | ordo produce I --producer daily");
    shell.ok("ordo interface create I --dedup-messages 2").await;
    shell.ok(&daily("mon", 3)).await;
    shell.says(&daily("tue", 5), 4, "use a new name").await;
    assert_eq!(rest(&shell).await, "mon1 mon2 mon3");
    // After so many other sessions, the interface knows none of Monday's ids.
    shell
        .ok("for n in $(seq 17); do echo $n | ordo produce I; done; ordo consume I --count 17")
        .await;
    shell.says(&daily("tue", 5), 4, "line 3 is not what").await;
    shell
        .says(&(daily("mon", 5) + " --stop-on-refusal"), 4, "2 accepted")
        .await;
    assert_eq!(rest(&shell).await, "mon4 mon5");
    shell
        .ok("seq 1 | ordo produce I --producer k --key ann")
        .await;
    shell
        .says(
            "seq 3 | ordo produce I --producer k --key bob",
            4,
            "line 1 is not what",
        )
        .await;
    shell
        .ok("seq 2 | ordo produce I --producer k --key ann")
        .await;
    assert_eq!(rest(&shell).await, "1 2");
    // Only the store knows the line that differs.
    shell.ok("ordo interface create J && seq 1700 | ordo produce J --producer p && ordo consume J --count 1700").await;
    shell
        .says(
            "seq 1701 | sed 1s/1/x/ | ordo produce J --producer p",
            4,
            "line 1 is not what",
        )
        .await;
    shell
        .says("seq 1701 | ordo produce J --producer p", 0, "1 accepted")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_stops_says_where_to_continue() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create I --payload-max 20").await;
    for (name, advice, next) in [
        ("''", "from there on", "2 3"),
        ("p", "the same command again", "1 2 3"),
    ] {
        let produce = format!("ordo produce I --producer {name} --stop-on-refusal --whole");
        shell
            .ok("echo create >1; echo 'update, and far too long' >2; echo cancel >3")
            .await;
        let (status, _, said) = shell.run(&format!("{produce} 1 2 3")).await;
        assert!(
            status != 0 && said.contains("stopped at 2") && said.contains(advice),
            "{said}"
        );
        shell.ok(&format!("echo update >2; {produce} {next}")).await;
        assert_eq!(rest(&shell).await, "create update cancel");
    }
    assert_ne!(
        shell
            .run("printf %021d 1 | ordo produce I --producer q --keep-going")
            .await
            .0,
        0
    );
    shell
        .says(
            "seq 3 | ordo produce I --producer q",
            2,
            "stopped at line 1",
        )
        .await;
    assert_eq!(rest(&shell).await, "");
    let interrupted = "mkfifo pipe; ordo produce I <pipe & exec 3>pipe; seq 2 >&3; ordo consume I --count 2; kill $!; wait $!";
    shell
        .says(interrupted, 1, "send the input after line 2")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_message_that_suspends_its_stage_lets_others_pass_and_can_be_set_aside() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create I --stage book,pause_ms_max=1s && echo poison | ordo produce I")
        .await;
    let _worker = shell.start(
        "ordo work --stage book --exec 'read order; test $order != poison -o -e fixed || exit 69'",
    );
    shell.until("ordo interface show I | grep suspended").await;
    shell.ok("seq 3 | ordo produce I").await;
    shell.until("{ ordo status >status; grep 'message #1, which has kept failing in stage book' status; }").await;
    shell
        .ok("grep -o 'ordo resolve I 1 skip.*' status >command && sh command")
        .await;
    assert_eq!(rest(&shell).await, "1 2 3");
    shell
        .ok("touch fixed && ordo dlq redrive I --all --out-of-order")
        .await;
    assert_eq!(rest(&shell).await, "poison");
    // The others pass at once, and one of them has the key of the message that fails.
    shell
        .ok(r"rm fixed; ordo interface update I --hold-key")
        .await;
    shell
        .ok(r"printf 'poison\nship\n' | ordo produce I --key k; echo other | ordo produce I")
        .await;
    shell
        .until("{ ordo status >status; grep 'message #6' status; }")
        .await;
    shell.ok("ordo resolve I 6 skip").await;
    assert_eq!(rest(&shell).await, "other");
}

#[tokio::test(flavor = "multi_thread")]
async fn hl7_files_are_found_by_patient_and_control_id_and_repeat_messages_without_them() {
    let shell = Shell::new().await;
    let order = |id: &str, patient: &str| {
        format!("MSH|^~\\&|A|B|C|D|||ORM^O01|{id}|P|2.5\rPID|1||{patient}\r")
    };
    let orders = [
        order("C1", "P1"),
        order("C2", "P2^^^HOSP"),
        order("C3", &"9".repeat(256)),
    ];
    shell
        .ok("mkdir in; ordo interface create I && ordo interface create bare")
        .await;
    shell.write("in/a.hl7", &orders.concat());
    // The first order has its id, the user's headers and nothing else.
    let id = ordo_hl7::msh::Msh::scan(orders[0].as_bytes())
        .unwrap()
        .message_id()
        .unwrap();
    let first = ordo_client::Message::new(orders[0].clone())
        .with_id(id)
        .with_header("b", "1")
        .with_header("a", "2");
    let producer = shell.nodes.cluster().unwrap().producer().start().unwrap();
    producer.send("I", first).await.unwrap();

    let produced = shell
        .ok("ordo produce I --hl7-dir in --header b=1 --header a=2 2>&1")
        .await;
    assert!(!produced.contains("another key"), "{produced}");
    assert_eq!(
        shell.json("ordo interface show I").await["last_sequence"],
        3
    );
    shell.ok("ordo produce bare --hl7-dir in --no-key").await;
    for (text, expected) in [("P2", 1), ("C2", 2), ("C3", 2)] {
        let found = shell.json(&format!("ordo message find --all {text}")).await;
        assert_eq!(found.as_array().unwrap().len(), expected, "{text}: {found}");
    }
}
