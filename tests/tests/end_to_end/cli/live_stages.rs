//! The commands of docs/operating/stages.md, and the counts of the messages that were sent meanwhile.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ordo_client::proto::InterfaceConfig;
use ordo_client::{Answer, Delivery, Message, Outcome};
use ordo_tests::{Nodes, PATIENCE, eventually};

use crate::support::large::{create_all, size};
use crate::support::shell::Shell;

#[tokio::test(flavor = "multi_thread")]
async fn a_stage_is_added_and_removed_under_traffic_although_the_leader_is_killed() {
    let page = include_str!("../../../../docs/operating/stages.md").lines();
    let commands: Vec<_> = page
        .map(str::trim)
        .filter(|it| it.starts_with("ordo "))
        .collect();
    let [preview, trial, show, summary, add, remove, list, redrive] = commands[..] else {
        panic!("the page has changed")
    };
    let mut shell = Shell {
        nodes: Nodes::three().await.unwrap(),
    };
    let cluster = shell.nodes.cluster().unwrap();
    let admin = cluster.admin().timeout(PATIENCE);
    let mut names: Vec<_> = (1..size("ORDO_LARGE_INTERFACES", 100))
        .map(|it| format!("lab/{it}"))
        .collect();
    names.push("lab/trial/1".to_owned());
    create_all(&admin, &names, &InterfaceConfig::default()).await;
    shell.ok("ordo interface update --all --stage validate --stage route,chained=true --keep-original --keep-payload 1d").await;
    let start = |stages: &[&'static str]| {
        let worker = stages.iter().fold(cluster.worker(), |worker, &stage| {
            worker.stage_sync(stage, move |it| match (stage, &it.payload()[..]) {
                ("audit", b"bad v") => Outcome::reject("unknown"),
                (_, payload) => Outcome::complete_with([payload, &stage.as_bytes()[..1]].concat()),
            })
        });
        worker.start().unwrap()
    };
    let _worker = start(&["validate", "route"]);
    let producer = cluster.producer().start().unwrap();

    let is_sending = Cell::new(true);
    let send = async {
        let mut ticks =
            tokio::time::interval(Duration::from_secs(1) / names.len().min(1_000) as u32);
        let mut receipts = Vec::new();
        while is_sending.get() {
            ticks.tick().await;
            let name = &names[receipts.len() % (names.len() - 1)];
            let message = Message::new(format!("{} ", receipts.len()));
            receipts.push((name, producer.enqueue(name, message).await.unwrap()));
        }
        receipts
    };
    let received = RefCell::new(BTreeMap::<String, Vec<Option<_>>>::new());
    let receive = async |delivery: &Delivery| {
        let mut all = received.borrow_mut();
        let own = all.entry(delivery.interface().to_owned()).or_default();
        if delivery.sequence() > own.len() as u64 {
            own.push(
                delivery
                    .message()
                    .map(|it| String::from_utf8_lossy(&it.payload).into_owned()),
            );
        }
        Answer::Ack
    };
    let first_sequences = async || {
        let all = admin.all_interfaces("").await.unwrap().into_iter();
        all.map(|it| (it.name, it.stages_from_sequence))
            .collect::<BTreeMap<_, _>>()
    };
    let run = async {
        let operate = async {
            let unserved = "no connected worker serves stage audit";
            assert!(
                shell
                    .ok(&format!("{preview} 2>&1"))
                    .await
                    .contains(unserved)
            );
            let audit = start(&["audit"]);
            shell.ok(trial).await;
            producer
                .send("lab/trial/1", Message::new("bad "))
                .await
                .unwrap();
            eventually("the failure", async || {
                shell.ok(summary).await.find("audit")
            })
            .await;
            let (status, _, error) = shell
                .run("ordo interface update lab/trial/1 --no-stages")
                .await;
            assert!(status == 4 && error.contains("--live"), "{error}");
            let misspelled = "ordo interface update lab/trial/1 --live --stage adit,max_attempts=5";
            assert_eq!(shell.run(misspelled).await.0, 2);

            let leader = shell.nodes.leader().await;
            let began = Instant::now();
            let mut adding = shell.start(add);
            eventually("the first change", async || {
                (admin
                    .get_interface("lab/1")
                    .await
                    .ok()?
                    .stages_from_sequence
                    > 0)
                .then_some(())
            })
            .await;
            shell.nodes.nodes[leader].kill().unwrap();
            assert!(adding.wait().await.unwrap().success());
            println!(
                "{} interfaces changed in {:?}",
                names.len(),
                began.elapsed()
            );
            let added = first_sequences().await;
            shell.ok(remove).await;
            assert!(
                shell
                    .ok(show)
                    .await
                    .contains("audit is still needed by 1 dead letter (#1)")
            );
            eventually("the last user of the stage", async || {
                (shell.json(list).await.as_array()?.len() == 1).then_some(())
            })
            .await;
            audit.drain().await.unwrap();
            let dry_run = shell
                .ok("ordo dlq redrive lab/trial/1 1 --dry-run 2>&1")
                .await;
            assert!(dry_run.contains(unserved), "{dry_run}");
            shell.ok(redrive).await;
            assert!(shell.json(list).await[0].is_null());
            is_sending.set(false);
            (added, first_sequences().await)
        };
        let (receipts, (added, removed)) = tokio::join!(send, operate);
        let sent = receipts.len();
        let mut expected = BTreeMap::from([(
            "lab/trial/1".to_owned(),
            vec![None, Some("bad vr".to_owned())],
        )]);
        for (number, (name, receipt)) in receipts.into_iter().enumerate() {
            let has_audit = (added[name]..removed[name]).contains(&receipt.await.unwrap().sequence);
            let payload = format!("{number} {}", if has_audit { "var" } else { "vr" });
            expected
                .entry(name.clone())
                .or_default()
                .push(Some(payload));
        }
        eventually("all deliveries", async || {
            (received.borrow().values().flatten().count() >= sent + 2).then_some(())
        })
        .await;
        assert_eq!(*received.borrow(), expected);
        assert!(
            shell
                .ok("ordo message show lab/trial/1 1")
                .await
                .contains("validate")
        );
        // The machine's database lacks the zone.
        shell.ok("mkdir zones && printf TZif >zones/Other").await;
        let counts = shell
            .json("TZDIR=zones ordo message count --prefix lab/ --zone Asia/Calcutta")
            .await;
        assert_eq!(
            ["accepted", "failed", "resent"].map(|it| counts["total"][it].clone()),
            [sent + 1, 1, 1]
        );
        let earlier = shell
            .ok("ordo message count --all --through 2020-01-01 --zone UTC --csv")
            .await;
        assert!(
            earlier.contains(r#""2020-01-01","0","0","0","complete","UTC""#),
            "{earlier}"
        );
        assert_ne!(
            shell
                .run("TZ=Europe/Berln ordo message count --all")
                .await
                .0,
            0
        );

        let reprocess = "ordo resend lab/1 1 --reprocess --destination default";
        let plan = eventually("the acknowledgments", async || {
            let there = admin.get_interface("lab/1").await.ok()?;
            (there.destinations[0].checkpoint == there.last_sequence).then_some(())?;
            Some(shell.json(&format!("{reprocess} --dry-run")).await)
        })
        .await;
        shell
            .ok("ordo interface update lab/1 --live --remove-stage validate")
            .await;
        let outdated = shell
            .run(&format!("{reprocess} --plan-id {}", plan["plan_id"]))
            .await;
        assert_eq!(outdated.0, 4, "{outdated:?}");
    };
    let consumer = cluster.consumer().start().unwrap();
    tokio::select! {
        () = run => {}
        ended = consumer.run(names.iter().map(String::as_str), receive) => panic!("{ended:?}"),
    }
}
