//! The commands of docs/operating/repairs.md.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use futures_util::future::try_join_all;
use ordo_client::proto::{
    DestinationConfig, Interface, InterfaceConfig, NoteDeliveryRequest, StageConfig,
};
use ordo_client::{Admin, Answer, Delivery, Message, Outcome, SubscribeTo};
use ordo_tests::{Nodes, PATIENCE, eventually};

use crate::support::large::{create_all, size};
use crate::support::shell::Shell;

/// Patients of the first interface, whose repair takes several commands. The others have one.
const PATIENTS: usize = 400;

/// Those under a heading.
pub fn commands(heading: &str) -> Vec<&'static str> {
    let mut sections = include_str!("../../../../../docs/operating/repairs.md").split("\n## ");
    let lines = sections
        .find(|section| section.starts_with(heading))
        .unwrap()
        .lines();
    lines
        .map(str::trim)
        .filter(|it| it.starts_with("ordo "))
        .collect()
}

pub async fn until_all(admin: &Admin, holds: fn(&Interface) -> bool) {
    eventually("all interfaces", async || {
        admin
            .all_interfaces("")
            .await
            .ok()?
            .iter()
            .all(holds)
            .then_some(())
    })
    .await;
}

fn is_delivered(it: &Interface) -> bool {
    it.destinations[0].checkpoint == it.last_sequence
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_mapping_is_repaired_under_traffic_although_command_and_leader_are_killed() {
    let mut shell = Shell {
        nodes: Nodes::three().await.unwrap(),
    };
    let cluster = shell.nodes.cluster().unwrap();
    let admin = cluster.admin().timeout(PATIENCE);
    let names: Vec<_> = (0..size("ORDO_LARGE_INTERFACES", 150))
        .map(|it| format!("lab/{it}"))
        .collect();
    let config = InterfaceConfig {
        stages: vec![StageConfig {
            name: "map".into(),
            ..Default::default()
        }],
        destinations: vec![DestinationConfig {
            name: "lis".into(),
            ..Default::default()
        }],
        hold_key: true,
        keep_original: Some(true),
        keep_payload_hours: 24,
        ..Default::default()
    };
    create_all(&admin, &names, &config).await;

    // The third message of each patient with an even number fails, and so the fourth is parked.
    let is_fixed = Arc::new(AtomicBool::new(false));
    let fixed = Arc::clone(&is_fixed);
    let worker = cluster.worker().stage_sync("map", move |it| {
        match (fixed.load(Ordering::SeqCst), &it.payload()[..]) {
            (true, _) => Outcome::complete(),
            (false, b"3") if it.key().last().is_some_and(|digit| digit % 2 == 0) => {
                Outcome::reject("no such code")
            }
            (false, _) => Outcome::complete_with("x"),
        }
    });
    let _worker = worker.start().unwrap();
    let producer = cluster.producer().start().unwrap();
    let patients: Vec<_> = std::iter::repeat_n(&names[0], PATIENTS)
        .chain(&names[1..])
        .enumerate()
        .collect();
    let send = async |payloads: &[&'static str]| {
        for some in patients.chunks(patients.len() / 50) {
            for payload in payloads {
                try_join_all(some.iter().map(|(patient, name)| {
                    producer.send(name, Message::new(*payload).with_key(patient.to_string()))
                }))
                .await
                .unwrap();
            }
        }
    };
    // Each patient's last sequence and payloads.
    let received = Mutex::new(BTreeMap::<_, (u64, String)>::new());
    let receive = async |delivery: &Delivery| {
        if let Some(message) = delivery.message() {
            let mut received = received.lock().unwrap();
            let (position, payloads) = received.entry(message.key.clone()).or_default();
            if delivery.sequence() > *position {
                *position = delivery.sequence();
                payloads.push_str(&String::from_utf8_lossy(&message.payload));
            }
        }
        Answer::Ack
    };

    let operate = async {
        let [hold, preview, confirm, result, resume] = commands("A wrong mapping")[..] else {
            panic!("the page has changed")
        };
        send(&["1"]).await;
        until_all(&admin, is_delivered).await;
        shell.ok(hold).await;
        send(&["2", "3", "4"]).await;
        until_all(&admin, |it| it.watermark == it.last_sequence).await;
        is_fixed.store(true, Ordering::SeqCst);
        let range = format!(
            "BEGAN=2020-01-01T00:00Z FIXED={}",
            shell.ok("date -u +%FT%T.%3NZ").await.trim()
        );
        let began = Instant::now();
        let plan = shell.json(&format!("{range}; {preview}")).await;
        println!("the preview: {:.1} s", began.elapsed().as_secs_f64());
        shell.write(
            "confirm",
            &format!("{range} PLAN={}; exec {confirm}", plan["plan_id"]),
        );

        let mut first = shell.start("sh confirm");
        let leader = shell.nodes.leader().await;
        let has_begun = async || {
            admin.get_interface(&names[0]).await.unwrap().last_sequence > 4 * PATIENTS as u64
        };
        eventually("the first copies", async || has_begun().await.then_some(())).await;
        first.kill().await.unwrap();
        let repeat = async {
            shell.nodes.nodes[leader].kill().unwrap();
            shell.nodes.leader().await;
            shell.ok("sh confirm").await;
        };
        tokio::join!(repeat, send(&["5", "6"]));
        println!("with the repair: {:.1} s", began.elapsed().as_secs_f64());
        shell
            .says("sh confirm", 0, "already sent by an earlier run")
            .await;
        let shown = shell.ok(result).await;
        assert!(
            shown.contains("The last repair") && !shown.contains("warning"),
            "{shown}"
        );
        shell.ok(resume).await;
        until_all(&admin, |it| is_delivered(it) && it.dead_letters == 0).await;
    };
    let consumer = cluster.consumer().start().unwrap();
    tokio::select! {
        ended = consumer.run(names.iter().map(|it| SubscribeTo::interface(it).destination("lis")), receive) => panic!("{ended:?}"),
        () = operate => {}
    }
    shell.ok("ordo audit verify lab/0").await;
    let received = received.lock().unwrap();
    assert_eq!(received.len(), patients.len());
    assert_eq!(
        received
            .iter()
            .find(|(_, (_, payloads))| payloads != "x123456"),
        None
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrected_order_is_followed_by_its_cancellation() {
    let shell = Shell::new().await;
    let [read, resend] = commands("Correct a message")[..] else {
        panic!("the page has changed")
    };
    shell
        .ok(&format!(
            "set -e
        ordo interface create LAB --destination lis --keep-payload 1h --first-sequence 17
        printf 'typo\\ncancel\\n' | ordo produce LAB --key P1
        echo other | ordo produce LAB --key P2
        ordo consume LAB --destination lis --count 3
        {read}
        ordo resend LAB 17 --destination lis --payload order.hl7 --out-of-order
        sed -i s/typo/order/ order.hl7
        {resend}
        echo end | ordo produce LAB --key P1
        ordo consume LAB --destination lis --count 4 --exec 'xargs >>got'"
        ))
        .await;
    assert_eq!(shell.read("got"), "order\ncancel\nend\n");
    let header_only = "ordo resend LAB 17 --destination lis --set-header ward=3 --out-of-order";
    shell.says(header_only, 0, "#24").await;
    assert_eq!(shell.ok("ordo message read LAB 24").await.trim(), "order");
    shell
        .says(
            &format!("{resend} --dry-run"),
            0,
            "The edit overwrites a newer version",
        )
        .await;
    shell.says(resend, 0, "#25").await;
    let waiting = shell.json("ordo message show LAB 25").await;
    assert_eq!(waiting["outcome"]["status"], "ready");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_receiver_gets_what_it_has_lost_before_what_waits() {
    let shell = Shell::new().await;
    let [hold, preview, confirm, resume] = commands("A receiver was restored")[..] else {
        panic!("the page has changed")
    };
    let consume = "ordo consume lab/1 --destination lis";
    shell
        .ok(&format!(
            "set -e
        ordo interface create lab/1 --destination lis --destination archive --safe
        echo backed-up | ordo produce lab/1 --key P1
        {consume} --count 1
        echo order | ordo produce lab/1 --key P1
        date -u +%FT%T.%3NZ >backup
        echo other | ordo produce lab/1 --key P2
        {consume} --count 2
        {hold}
        echo cancel | ordo produce lab/1 --key P1"
        ))
        .await;
    let plan = shell
        .json(&format!("BACKUP=$(cat backup); {preview}"))
        .await;
    shell
        .ok(&format!(
            "set -e; BACKUP=$(cat backup) PLAN={}
        {confirm}
        {resume}
        echo end | ordo produce lab/1 --key P1",
            plan["plan_id"]
        ))
        .await;
    let _receiver = shell.start(&format!("{consume} --exec 'xargs >>got'"));
    shell.until("grep end got").await;
    assert_eq!(shell.read("got"), "order\nother\ncancel\nend\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn dismissed_rejections_are_not_resent_even_if_they_were_too_many_to_list() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create lab --keep-payload 1h && seq 2010 | ordo produce lab && ordo consume lab --count 2010").await;
    let admin = shell.nodes.cluster().unwrap().admin().timeout(PATIENCE);
    for sequences in [1..=1_005, 1_006..=2_010] {
        shell.ok("ordo delivery dismiss lab").await;
        let note = |sequence| NoteDeliveryRequest {
            interface: "lab".into(),
            sequence,
            epoch: 1,
            code: "AR".into(),
            is_rejection: true,
            ..Default::default()
        };
        for some in sequences.collect::<Vec<_>>().chunks(67) {
            try_join_all(some.iter().map(|it| admin.note_delivery(note(*it))))
                .await
                .unwrap();
        }
    }
    shell
        .says(
            "ordo resend lab --outcome rejected",
            0,
            "resending 1005 messages",
        )
        .await;
    shell
        .says("ordo resend lab --outcome rejected", 3, "nothing was sent")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_that_is_withdrawn_in_flight_stays_possibly_delivered() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create lab && echo a | ordo produce lab")
        .await;
    let consumer = shell.nodes.cluster().unwrap().consumer().start().unwrap();
    let mut subscription = consumer.subscribe("lab");
    let _unanswered = subscription.next().await;
    shell
        .ok("ordo delivery hold lab && echo b | ordo produce lab")
        .await;
    for (line, part) in [
        (
            "resend lab 1 --reprocess --destination default",
            "may have been sent 1 unacknowledged",
        ),
        (
            "message list lab --outcome unacknowledged",
            "1 message matches",
        ),
        (
            "cancel lab 3 --destination default",
            "may already have received it",
        ),
        ("cancel lab 4 --destination default", "never sent"),
    ] {
        shell.says(&format!("ordo {line}"), 0, part).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_repair_has_moved_is_handed_back_and_what_was_delivered_is_not() {
    let shell = Shell::new().await;
    shell.ok("set -e
        ordo interface create back --held
        ordo interface create lab --destination lis --destination archive --keep-payload 1h --held
        seq 3 | ordo produce lab
        for name in lis archive; do ordo delivery received lab --destination $name --through 1; done").await;
    let _consumers = ["lis", "archive"]
        .map(|name| shell.start(&format!("ordo consume lab --destination {name}")));
    until_all(&shell.nodes.cluster().unwrap().admin(), |it| {
        it.name == "back" || it.destinations.iter().all(|at| !at.holder.is_empty())
    })
    .await;
    let hand_back = "interface hand-back lab --to back";
    for (line, status, part) in [
        (
            "resend lab 1 --reprocess --destination lis --dry-run",
            0,
            "archive is not named",
        ),
        (
            "resend lab 1 --reprocess --destination lis --destination archive",
            0,
            "from #4",
        ),
        ("interface drain lab", 0, ""),
        (hand_back, 4, "has them already"),
        (
            "cancel lab 4 --destination lis && ordo cancel lab 4 --destination archive",
            0,
            "",
        ),
        (hand_back, 0, "moved 2 messages"),
    ] {
        shell.says(&format!("ordo {line}"), status, part).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misrouted_message_that_was_moved_can_go_to_every_named_destination() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create lab --stage route --destination lis --destination ris --keep-payload 1h && seq 2 | ordo produce lab").await;
    let cluster = shell.nodes.cluster().unwrap();
    let _worker = cluster
        .worker()
        .stage_sync("route", |_| Outcome::complete().for_destinations(["ris"]))
        .start()
        .unwrap();
    until_all(&cluster.admin(), |it| it.watermark == 2).await;
    shell
        .ok("ordo resend lab 1 --reprocess --destination ris")
        .await;
    until_all(&cluster.admin(), |it| it.watermark == 4).await;
    shell
        .says(
            "ordo cancel lab 2 --destination ris",
            4,
            "goes on as sequence",
        )
        .await;
    shell
        .says("ordo cancel lab 2", 4, "at ris it goes on as sequence 4")
        .await;
    let plan = shell.json("ordo resend lab --outcome waiting --reprocess --destination lis --destination ris --dry-run").await;
    assert_eq!(
        plan["steps"][0]["origins"],
        serde_json::json!([[1, 2], [1, 2]])
    );
    for (line, status, part) in [
        ("cancel lab 4 --destination ris", 0, "never sent"),
        (
            "resend lab 4 --reprocess --destination lis --dry-run",
            0,
            "although they were canceled",
        ),
        ("delivery hold lab", 0, ""),
        ("delivery received lab --destination ris --through 4", 0, ""),
        ("delivery received lab --destination lis --through 4", 0, ""),
        (
            "resend lab 3 --set-header a=1 --destination lis --destination ris --dry-run",
            0,
            "Left out for some destinations",
        ),
        (
            "interface drain lab && ordo interface switch-back lab",
            0,
            "",
        ),
        (
            "resend lab 3 --reprocess --destination ris --dry-run",
            2,
            "is switched back",
        ),
    ] {
        shell.says(&format!("ordo {line}"), status, part).await;
    }
}
