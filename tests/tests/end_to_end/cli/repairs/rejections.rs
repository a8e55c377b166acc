//! What users see of finally rejected messages, and what the receivers get when those are corrected or sent again.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use ordo_client::{Admin, Consumer, Message, Outcome, Producer, SubscribeTo, Uuid, Worker};
use ordo_tests::PATIENCE;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::procedure::until_all;
use crate::support::shell::Shell;

const BOTH: &str = "--destination lis --destination ris";
const WARNING: &str = "finally rejected, so their senders may have sent them again";

/// The interface `lab`. Until `is_fixed`, its stage rejects payloads with `invalid`, and `lis` those with `unknown`. The
/// stage routes payloads with `blood` only to `lis`, and defers the payload `slow`.
struct Site {
    shell: Shell,
    admin: Admin,
    producer: Producer,
    is_fixed: Arc<AtomicBool>,
    /// What `lis` and `ris` have accepted.
    inboxes: [Arc<Mutex<Vec<String>>>; 2],
    _clients: (Worker, Consumer, JoinSet<()>),
}

impl Site {
    async fn new() -> Self {
        let shell = Shell::new().await;
        let create = "ordo interface create lab --safe --stage validate,on_reject=final \
                      --destination lis,on_reject=final --destination ris";
        shell.ok(create).await;
        let cluster = shell.nodes.cluster().unwrap();
        let is_fixed = Arc::new(AtomicBool::new(false));
        let fixed = Arc::clone(&is_fixed);
        let worker = cluster.worker().stage_sync("validate", move |assignment| {
            let text = String::from_utf8_lossy(assignment.payload());
            if text.contains("invalid") && !fixed.load(Ordering::SeqCst) {
                Outcome::reject("no test code")
            } else if text.contains("blood") {
                Outcome::complete().try_for_destinations(["lis"]).unwrap()
            } else if text == "slow" {
                Outcome::defer(std::time::Duration::from_hours(1), "")
            } else {
                Outcome::complete()
            }
        });
        let consumer = cluster.consumer().start().unwrap();
        let mut receivers = JoinSet::new();
        let inboxes = ["lis", "ris"].map(|name| {
            let inbox = Arc::new(Mutex::new(Vec::new()));
            let accepted = Arc::clone(&inbox);
            let fixed = Arc::clone(&is_fixed);
            let to = SubscribeTo::interface("lab").destination(name).credits(1);
            let mut subscription = consumer.subscribe(to);
            receivers.spawn(async move {
                while let Some(Ok(delivery)) = subscription.next().await {
                    if let Some(message) = delivery.message() {
                        let text = String::from_utf8_lossy(&message.payload).into_owned();
                        if name == "lis"
                            && text.contains("unknown")
                            && !fixed.load(Ordering::SeqCst)
                        {
                            delivery.reject("no such patient").unwrap();
                            continue;
                        }
                        accepted.lock().unwrap().push(text);
                    }
                    delivery.ack();
                }
            });
            inbox
        });
        Self {
            admin: cluster.admin().timeout(PATIENCE),
            producer: cluster.producer().start().unwrap(),
            _clients: (worker.start().unwrap(), consumer, receivers),
            shell,
            is_fixed,
            inboxes,
        }
    }

    /// Sends a message whose key is the first letter of its payload. Returns false if it is refused. The senders of
    /// `A` and `B` are told of a stage's rejection, so it leaves no dead letter.
    async fn send(&self, id: u128, payload: &'static str) -> bool {
        let mut message = Message::new(payload)
            .with_id(Uuid::from_u128(id))
            .with_key(&payload[..1]);
        message.awaits_verdict = payload < "C";
        self.producer.send("lab", message).await.is_ok()
    }

    /// Waits until everything is delivered, and returns what `lis` and `ris` have accepted since the last call.
    async fn received(&self) -> [String; 2] {
        until_all(&self.admin, |interface| {
            let mut destinations = interface.destinations.iter();
            destinations.all(|state| state.checkpoint == interface.last_sequence)
        })
        .await;
        let take = |inbox: &Arc<Mutex<Vec<String>>>| std::mem::take(&mut *inbox.lock().unwrap());
        self.inboxes.each_ref().map(|inbox| take(inbox).join(" "))
    }

    async fn rejected(&self, options: &str) -> Vec<Value> {
        let list = format!("ordo message list lab --outcome rejected {options} -o json");
        let output = self.shell.ok(&list).await;
        let page: Value = serde_json::from_str(&output).unwrap();
        let rows = page["messages"].as_array().unwrap().iter();
        rows.map(|row| row["standing"].clone()).collect()
    }
}

#[tokio::test]
async fn finally_rejected_messages_are_shown_as_rejected_before_and_after_their_release() {
    let site = Site::new().await;
    let shell = &site.shell;
    shell.ok("ordo delivery hold lab --destination ris").await;
    for (id, payload) in (1..).zip(["A-unknown", "slow", "B-invalid"]) {
        assert!(site.send(id, payload).await);
    }
    shell
        .until("ordo message show lab 1 | grep -q final && ordo message show lab 3 | grep -q final")
        .await;
    for is_finished in [false, true] {
        let rows = site.rejected("").await;
        assert_eq!(rows[0], "rejected in validate: no test code");
        assert!(
            rows[1].as_str().unwrap().contains("rejected by lis"),
            "{rows:?}"
        );
        assert_eq!(site.rejected("--destination ris").await.len(), 1);
        let shown = shell.json("ordo message show lab 3").await;
        assert_eq!(shown["outcome"]["status"], "rejected");
        let shown = shell.json("ordo message show lab 1").await;
        let rejection = json!({ "stage": "", "destination": "lis", "reason": "no such patient" });
        assert_eq!(shown["final_rejections"], json!([rejection]));
        let texts = "ordo message show lab 1; ordo message show lab 3; ordo message read lab 3";
        let texts = shell.ok(texts).await;
        assert!(
            texts.contains("B-invalid") && !texts.contains("failed"),
            "{texts}"
        );
        let counts = shell.json("ordo message count lab").await;
        assert_eq!(counts["total"]["finally_rejected"], 2);
        let verify =
            "ordo audit verify -o json | grep -o '\"finally_rejected\": *[0-9]*' | tr -dc 0-9";
        assert_eq!(shell.ok(verify).await, "21");
        if !is_finished {
            shell
                .ok("ordo cancel lab 2 && ordo delivery resume lab --destination ris")
                .await;
            assert_eq!(site.received().await, ["", "A-unknown"]);
        }
    }
    let events = shell.ok("ordo watch lab --after 0 --count 2").await;
    assert!(
        events.contains("#3 failed: rejected; the rejection is final"),
        "{events}"
    );
    assert!(
        events.contains("#1 skipped for lis: refused; it may still be delivered"),
        "{events}"
    );
}

#[tokio::test]
async fn finally_rejected_messages_are_sent_only_if_selected_and_never_after_their_correction() {
    let site = Site::new().await;
    let shell = &site.shell;
    let payloads = [
        "A-invalid-blood",
        "A-cancel",
        "B-invalid",
        "C-unknown",
        "C-cancel",
        "D-unknown",
        "E-invalid",
    ];
    for (id, payload) in (1..).zip(payloads) {
        assert!(site.send(id, payload).await);
    }
    assert_eq!(
        site.received().await,
        ["A-cancel C-cancel", "A-cancel C-unknown C-cancel D-unknown"]
    );
    assert!(site.send(3, "B-corrected").await);
    assert!(!site.send(4, "C-corrected").await, "ris has the message");
    assert_eq!(site.received().await, ["B-corrected"; 2]);

    // An edit is for one destination, and a stage's rejection needs the stages.
    let edit = "echo -n D-edited | ordo resend lab 6 --destination lis --payload -";
    shell.says(edit, 0, WARNING).await;
    let edit = "echo -n E-edited | ordo resend lab 7 --payload -";
    shell
        .says(&format!("{edit} {BOTH}"), 3, "need --reprocess")
        .await;
    shell.ok(&format!("{edit} {BOTH} --reprocess")).await;
    assert_eq!(site.received().await, ["D-edited E-edited", "E-edited"]);

    site.is_fixed.store(true, Ordering::SeqCst);
    for options in ["--newer-than 1h", "--outcome failed"] {
        let reprocess = format!("ordo resend lab {options} {BOTH} --reprocess --dry-run");
        let (_, output, errors) = shell.run(&reprocess).await;
        let text = output + &errors;
        assert!(
            text.contains(&format!("because they were {WARNING}")),
            "{text}"
        );
        assert!(!text.contains("Sent although they were finally"), "{text}");
    }
    shell
        .says(
            &format!("ordo resend lab 3 {BOTH} --reprocess"),
            3,
            "corrected",
        )
        .await;
    shell
        .says("ordo resend lab 1 --destination lis", 3, "need --reprocess")
        .await;
    let range = shell.ok("ordo resend lab 4 5 --destination lis").await;
    assert!(
        range.contains("Left out") && !range.contains("Sent although"),
        "{range}"
    );
    assert_eq!(site.received().await, ["C-cancel", ""]);
    shell
        .says(
            "ordo resend lab 4 --destination lis --out-of-order",
            0,
            "Out of order",
        )
        .await;
    assert_eq!(site.received().await, ["C-unknown", ""]);

    let reprocess = format!("ordo resend lab --outcome rejected {BOTH} --reprocess --repeat-later");
    shell.says(&reprocess, 0, WARNING).await;
    assert_eq!(site.received().await, ["A-invalid-blood A-cancel", ""]);
    shell
        .ok("ordo repair show --wait 10m && ordo audit verify")
        .await;
    shell.says(&reprocess, 3, "nothing was sent").await;
}
