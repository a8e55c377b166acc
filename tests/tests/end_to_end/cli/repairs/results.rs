//! What follows when a repair does not go as previewed, and the forms of commands that keep the order of a key.

use std::sync::{Arc, Mutex};

use ordo_client::proto::{NoteDeliveryRequest, RepairKind, RepairMessagesRequest};
use ordo_client::{Admin, Outcome, Reason, Worker};
use ordo_operations::browse::MessageListFilter;
use ordo_operations::resend::{RepairOptions, RepairPlan};
use ordo_tests::{PATIENCE, eventually};

use super::procedure::{commands, until_all};
use crate::support::shell::Shell;

type Rule = fn(&str) -> Outcome;

const WRONG: Rule = |text| Outcome::complete_with(format!("{text}?"));
const RIGHT: Rule = |text| Outcome::complete_with(format!("{text}!"));
const REJECTS_ORDER: Rule = |text| {
    if text.contains("order") {
        Outcome::reject("no such code")
    } else {
        RIGHT(text)
    }
};
const REPROCESS: &str = "ordo resend --prefix lab/ --reprocess --repeat-later --destination lis --destination ris --newer-than 1h";

async fn until_expired(shell: &Shell, message: &str) {
    let show = format!("ordo message show {message}");
    eventually("the expiry", async || {
        (shell.run(&show).await.0 != 0).then_some(())
    })
    .await;
}

/// One interface whose laboratory has been sent an order and its cancellation.
struct Incident {
    shell: Shell,
    admin: Admin,
    name: &'static str,
    rule: Arc<Mutex<Rule>>,
    _worker: Worker,
}

impl Incident {
    async fn new(name: &'static str, options: &str, rule: Rule) -> Self {
        Self::on(Shell::new().await, name, options, rule).await
    }

    async fn on(shell: Shell, name: &'static str, options: &str, rule: Rule) -> Self {
        let cluster = shell.nodes.cluster().unwrap();
        let rule = Arc::new(Mutex::new(rule));
        let current = Arc::clone(&rule);
        let worker = cluster
            .worker()
            .stage_sync("map", move |assignment| {
                current.lock().unwrap()(&String::from_utf8_lossy(assignment.payload()))
            })
            .stage_sync("decode", |assignment| {
                Outcome::complete_with([b"+", &assignment.payload()[..]].concat())
            });
        shell.ok(&format!("ordo interface create {name} {options} --stage map --destination lis --destination ris --keep-payload 1d --keep-original &&
            printf 'order\\ncancel\\n' | ordo produce {name} --key P1")).await;
        let incident = Self {
            admin: cluster.admin().timeout(PATIENCE),
            _worker: worker.start().unwrap(),
            shell,
            name,
            rule,
        };
        incident.received().await;
        incident
    }

    async fn deploy(&self, rule: Rule) {
        until_all(&self.admin, |interface| {
            interface.watermark == interface.last_sequence
        })
        .await;
        *self.rule.lock().unwrap() = rule;
    }

    /// Lets both receivers take all that waits, and returns what `lis` got.
    async fn received(&self) -> String {
        self.shell.write("lis", "");
        let mut consumers = ["lis", "ris"].map(|to| {
            self.shell.start(&format!(
                "ordo consume {} --destination {to} --exec 'xargs >>{to}'",
                self.name
            ))
        });
        until_all(&self.admin, |interface| {
            interface
                .destinations
                .iter()
                .all(|state| state.checkpoint == interface.last_sequence)
        })
        .await;
        for consumer in &mut consumers {
            self.shell
                .ok(&format!("kill {}", consumer.id().unwrap()))
                .await;
            consumer.wait().await.unwrap();
        }
        self.shell
            .read("lis")
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Runs a preview and its confirmation.
    async fn confirm(&self, preview: &str, confirm: &str) {
        let plan = self.shell.json(preview).await;
        self.shell
            .ok(&format!("PLAN={}; {confirm}", plan["plan_id"]))
            .await;
    }

    async fn open(&self) -> serde_json::Value {
        let (status, output, errors) = self
            .shell
            .run("ordo repair show --prefix lab/ --wait 10m -o json")
            .await;
        assert_eq!(status, 4, "{errors}");
        serde_json::from_str(&output).unwrap()
    }

    async fn kinds(&self) -> Vec<serde_json::Value> {
        let open = self.open().await;
        open["interfaces"][0]["differences"]
            .as_array()
            .unwrap()
            .iter()
            .map(|difference| difference["kind"].clone())
            .collect()
    }

    async fn accept(&self) {
        let accept = commands("Differences")[2];
        self.shell
            .says(&format!("LIST=0@1; {accept}"), 4, "none was accepted")
            .await;
        self.shell
            .ok(&format!("LIST={}; {accept}", self.open().await["plan_id"]))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_destination_gets_nothing_until_its_differences_are_repaired() {
    let incident = Incident::new("lab/a", "", WRONG).await;
    let shell = &incident.shell;
    let bad_fixes: [(&str, Rule); 5] = [
        ("failed", REJECTS_ORDER),
        ("filtered", |_| Outcome::filter("not wanted")),
        ("routed_elsewhere", |text| {
            WRONG(text).for_destinations(["ris"])
        }),
        ("key_changed", |text| WRONG(text).with_key("ward")),
        ("withdrawn", RIGHT),
    ];
    for (kind, rule) in bad_fixes {
        incident.deploy(rule).await;
        // The repair must not take this hold for its own.
        shell
            .ok(&format!(
                "ordo delivery hold lab/a --reason 'unfinished repair' && {REPROCESS}"
            ))
            .await;
        incident.deploy(RIGHT).await;
        if kind == "withdrawn" {
            let last = incident
                .admin
                .get_interface("lab/a")
                .await
                .unwrap()
                .last_sequence;
            shell
                .says(
                    &format!(
                        "ordo repair show --wait 10m && ordo cancel lab/a {last} --destination lis"
                    ),
                    0,
                    "only a copy of #2; if an earlier version was delivered",
                )
                .await;
        }
        shell
            .says("ordo delivery resume lab/a", 0, "ended the operator hold")
            .await;
        let open = &incident.open().await["interfaces"][0];
        assert_eq!(open["differences"][0]["kind"], kind);
        assert_eq!(open["held"][0], "lis");
        eventually("the problem", async || {
            shell
                .run("ordo status")
                .await
                .1
                .contains("between a repair and its preview")
                .then_some(())
        })
        .await;
        let again = commands("Differences");
        incident.confirm(again[0], again[1]).await;
        assert_eq!(incident.received().await, "order! cancel!", "{kind}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_starts_with_the_producers_key_and_an_accepted_difference_goes_out() {
    let incident = Incident::new("lab/a", "", |text| {
        if text == "order" {
            WRONG(text).with_key("ward")
        } else {
            RIGHT(text)
        }
    })
    .await;
    incident
        .deploy(|text| RIGHT(text).for_destinations(["lis"]))
        .await;
    incident.shell.ok("ordo delivery hold lab/a && ordo resend lab/a 1 --reprocess --repeat-later --destination lis --destination ris && ordo delivery resume lab/a").await;
    assert_eq!(
        incident.open().await["interfaces"][0]["held"],
        serde_json::json!(["ris"])
    );
    incident.accept().await;
    assert_eq!(incident.received().await, "order! cancel!");
    incident
        .shell
        .ok("echo other | ordo produce lab/a --key P2")
        .await;
    incident.received().await;
    incident
        .shell
        .ok("ordo resend lab/a 1 --set-key P2 --destination lis --repeat-later")
        .await;
    assert_eq!(incident.received().await, "order! other!");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_is_followed_by_the_later_messages_of_its_key() {
    let redrive = commands("Dead letters");
    let resolve = "ordo resolve LAB --key P1 retry --repeat-later";
    for (options, preview, confirm) in [
        ("", redrive[0], redrive[1]),
        (
            "--hold-key",
            &format!("{resolve} --dry-run"),
            &format!("{resolve} --plan-id $PLAN"),
        ),
    ] {
        let incident = Incident::new("LAB", options, REJECTS_ORDER).await;
        incident.deploy(RIGHT).await;
        incident
            .shell
            .ok("echo next | ordo produce LAB --key P1")
            .await;
        incident.confirm(preview, confirm).await;
        assert_eq!(incident.received().await, "order! cancel! next!");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_that_fails_again_is_only_a_dead_letter_and_a_plan_outlasts_other_failures() {
    let incident = Incident::new("LAB", "", REJECTS_ORDER).await;
    let shell = &incident.shell;
    shell
        .ok("ordo dlq redrive LAB 1 --repeat-later && ordo repair show --wait 10m")
        .await;
    assert_eq!(incident.received().await, "");

    let redrive = commands("Dead letters");
    let plan = shell.json(redrive[0]).await;
    let discard = shell.json("ordo dlq discard --prefix L --dry-run").await;
    shell
        .ok("printf 'order\\ncancel\\n' | ordo produce LAB --key P2")
        .await;
    assert_eq!(incident.received().await, "cancel!");
    incident.deploy(RIGHT).await;
    shell
        .ok(&format!("PLAN={}; {}", plan["plan_id"], redrive[1]))
        .await;
    shell
        .until("ordo status | grep 'LAB has 1 dead letter'")
        .await;
    assert_eq!(incident.received().await, "order! cancel!");
    let stale = format!(
        "ordo dlq discard --prefix L --plan-id {}",
        discard["plan_id"]
    );
    shell.says(&stale, 4, "repeat the dry run").await;

    shell
        .says(
            "ordo dlq discard LAB 6 --dry-run",
            0,
            "corrected message, lis gets that after 1 later message of the same key (LAB #7)",
        )
        .await;
    // A script may have a terminal, and nobody to answer.
    shell
        .says(
            "echo n | script -qec 'ordo dlq redrive LAB 6 --out-of-order' /dev/null",
            0,
            "(LAB #7)",
        )
        .await;
    assert_eq!(incident.received().await, "order!");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_says_what_it_misses_and_that_it_has_changed_nothing() {
    let incident = Incident::new("lab/a", "", WRONG).await;
    let shell = &incident.shell;
    let unchanged = "identical to the version that it replaces (2 compared)";
    shell
        .says(
            &format!("{REPROCESS} && ordo repair show --prefix lab/ --wait 10m"),
            0,
            unchanged,
        )
        .await;

    shell.ok("ordo interface create b --stage late --keep-payload 1d --keep-original && echo x | ordo produce b").await;
    let began = shell.ok("date -u +%FT%T.%3NZ").await;
    let began = began.trim();
    let worker = shell.nodes.cluster().unwrap().worker();
    let _worker = worker
        .stage_sync("late", |_| Outcome::complete())
        .start()
        .unwrap();
    shell.ok("ordo consume b --count 1").await;
    for (options, verb) in [("--reprocess", "processed"), ("", "delivered")] {
        let resend = format!("ordo resend b --destination default --dry-run {options}");
        let warning = format!("were {verb} since it began (b #1)");
        shell
            .says(&format!("{resend} --from {began}"), 3, &warning)
            .await;
        shell
            .says(
                &format!("{resend} --{verb}-from {began}"),
                0,
                "1 message of b",
            )
            .await;
        let later = format!("{resend} --{verb}-from $(date -u +%FT%T.%3NZ)");
        shell.says(&later, 3, "no message matches").await;
    }

    shell
        .ok("echo y | ordo produce b && ordo consume b --count 1")
        .await;
    let keyless = "ordo resend b 1 --repeat-later --dry-run";
    shell
        .says(keyless, 0, "default gets 1 other message a second time")
        .await;
    let read = "ordo message read b 1 --original --newest";
    for letter in ["A", "B"] {
        shell.ok(&format!("printf %s{letter} $({read}) | ordo resend b 1 --destination default --payload - --reprocess --out-of-order && ordo consume b --count 1")).await;
    }
    assert_eq!(shell.ok(read).await.trim(), "xAB");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_that_was_mapped_wrongly_is_reprocessed_from_its_stage() {
    for (options, expected) in [("", "edit! cancel!"), ("--stage decode", "edit! +cancel!")] {
        let incident = Incident::new("lab/a", options, REJECTS_ORDER).await;
        incident.deploy(WRONG).await;
        incident
            .shell
            .ok("printf edit | ordo dlq edit lab/a 1 --payload - --repeat-later")
            .await;
        assert!(incident.received().await.starts_with("edit? "));
        incident.deploy(RIGHT).await;
        incident.shell.ok(REPROCESS).await;
        assert_eq!(incident.received().await, expected);
        incident
            .shell
            .ok("printf new | ordo resend lab/a 2 --reprocess --payload - --destination lis")
            .await;
        assert!(incident.received().await.ends_with("new!"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_asks_before_it_passes_a_discarded_message() {
    let incident = Incident::new("lab/a", "", |_| Outcome::reject("no")).await;
    let redrive = "ordo dlq discard lab/a 2 && ordo dlq redrive lab/a 1 --repeat-later";
    incident
        .shell
        .says(redrive, 4, "has discarded (lab/a #2)")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_order_is_unknown_once_later_records_have_expired() {
    let incident = Incident::on(
        Shell::with_hour_ms(50).await,
        "lab/a",
        "--keep-records 24h",
        REJECTS_ORDER,
    )
    .await;
    let shell = &incident.shell;
    until_expired(shell, "lab/a 2").await;
    for (line, status) in [
        ("lab/a 1 --dry-run", 0),
        ("--all --dry-run", 0),
        ("lab/a 1 --repeat-later", 4),
    ] {
        shell
            .says(
                &format!("ordo dlq redrive {line}"),
                status,
                "records have expired",
            )
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_version_is_unknown_once_its_record_has_expired() {
    let shell = Shell::with_hour_ms(50).await;
    // The dead letter at `ris` lets #1 outlive its edit, #3.
    shell
        .ok("ordo interface create a --destination lis --destination ris --keep-payload 1d --keep-records 24h &&
            seq 2 | ordo produce a &&
            ordo consume a --destination ris --exec 'grep -q 2 || exit 65' --count 1 &&
            ordo consume a --destination lis --count 2 &&
            printf edit | ordo resend a 1 --destination lis --payload - --out-of-order &&
            ordo consume a --destination lis --count 1")
        .await;
    until_expired(&shell, "a 3").await;
    let read = "ordo message read a 1 --newest --destination lis";
    shell.says(read, 3, "newest version is unknown").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn anyone_can_continue_or_abandon_a_stored_repair() {
    let incident = Incident::new("lab/a", "", WRONG).await;
    let shell = &incident.shell;
    let [finish, abandon] = commands("Interruptions")[..] else {
        panic!("the page has changed")
    };
    incident.deploy(RIGHT).await;
    for is_stored_in_part in [true, false] {
        shell.ok("ordo delivery hold lab/a").await;
        let request = RepairMessagesRequest {
            interface: "lab/a".into(),
            kind: RepairKind::Reprocess.into(),
            sequences: vec![1, 2],
            id: "lost".into(),
            store: true,
            is_stored_in_part,
            ..Default::default()
        };
        incident.admin.repair_messages(request).await.unwrap();
        shell
            .says("ordo delivery resume lab/a", 0, "a repair still holds")
            .await;
        shell.says(REPROCESS, 4, "unfinished repair").await;
        if is_stored_in_part {
            shell.says(finish, 4, "has sent nothing").await;
            shell
                .ok(&format!("PLAN=lost; {abandon} && ordo repair show"))
                .await;
        }
    }
    shell.ok(finish).await;
    assert_eq!(incident.received().await, "order! cancel!");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_destination_goes_on_from_its_own_newest_processed_version() {
    let incident = Incident::new("lab/a", "", |text| WRONG(text).with_key("P2")).await;
    let shell = &incident.shell;
    incident.deploy(|_| Outcome::filter("not wanted")).await;
    shell
        .ok(&format!("ordo delivery hold lab/a && {REPROCESS}"))
        .await;
    incident.deploy(|text| RIGHT(text).with_key("P2")).await;
    assert_eq!(
        shell.ok("ordo message read lab/a 1 --newest").await.trim(),
        "order?"
    );
    shell
        .says(
            "ordo resend lab/a 1 --destination lis --set-header a=1",
            2,
            "the old payload",
        )
        .await;
    shell
        .ok("printf edit | ordo resend lab/a 2 --destination ris --payload -")
        .await;
    assert_eq!(shell.json("ordo message show lab/a 5").await["key"], "P2");
    shell.ok("printf new | ordo resend lab/a 1 --destination ris --payload - --reprocess && ordo resend lab/a 1 --destination lis --repeat-later --out-of-order").await;
    incident.open().await;
    shell
        .says(
            "ordo interface update lab/a --remove-destination ris --discard",
            4,
            "while a repair is open",
        )
        .await;
    shell
        .ok("ordo repair again --destination ris && ordo delivery resume lab/a")
        .await;
    assert_eq!(incident.received().await, "order! cancel!");
    assert!(shell.read("ris").ends_with("new!\nedit\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_message_that_gets_another_key_frees_the_old_one() {
    for edit in ["dlq edit lab/a 1", "resolve lab/a --key P1 edit"] {
        let incident = Incident::new("lab/a", "--hold-key", REJECTS_ORDER).await;
        let shell = &incident.shell;
        shell
            .ok(&format!(
                "printf edit | ordo {edit} --payload - --set-key P2"
            ))
            .await;
        assert_eq!(incident.received().await, "edit! cancel!");
        shell.says("ordo held", 0, "nothing is waiting").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_repair_keeps_its_messages_and_the_destinations_that_it_had_named() {
    let incident = Incident::on(
        Shell::with_hour_ms(50).await,
        "lab/a",
        "--keep-records 24h",
        RIGHT,
    )
    .await;
    let shell = &incident.shell;
    incident
        .deploy(|text| WRONG(text).for_destinations(["ris"]))
        .await;
    shell.ok("echo late | ordo produce lab/a --key P2").await;
    incident.deploy(|_| Outcome::filter("not wanted")).await;
    shell
        .ok("ordo resend lab/a 3 --reprocess --destination lis --destination ris")
        .await;
    assert_eq!(incident.received().await, "");
    shell.ok("ordo interface create clock --keep-records 48h && echo x | ordo produce clock && ordo consume clock --count 1").await;
    until_expired(shell, "clock 1").await;
    incident.deploy(RIGHT).await;
    incident.open().await;
    shell.ok("ordo repair again").await;
    assert_eq!(incident.received().await, "late!");
    until_expired(shell, "lab/a 3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_is_parked_before_the_failed_message_goes_on_with_it() {
    let incident = Incident::new("lab/a", "--hold-key", |text| {
        if text == "order" {
            WRONG(text)
        } else {
            Outcome::reject("no")
        }
    })
    .await;
    incident.deploy(RIGHT).await;
    incident
        .shell
        .ok("ordo resend lab/a 1 --reprocess --destination lis")
        .await;
    assert!(incident.open().await.to_string().contains("ordo held"));
    incident
        .shell
        .ok("ordo resolve lab/a --key P1 retry --repeat-later && ordo repair show --wait 10m")
        .await;
    assert_eq!(incident.received().await, "order! cancel!");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_at_the_wrong_receiver_stays_a_difference_when_the_right_one_gets_an_edit() {
    let incident = Incident::new("lab/a", "", |text| WRONG(text).for_destinations(["lis"])).await;
    incident
        .deploy(|text| RIGHT(text).for_destinations(["ris"]))
        .await;
    incident
        .shell
        .ok("ordo resend lab/a 2 --reprocess --destination lis --destination ris")
        .await;
    incident.open().await;
    incident
        .shell
        .ok("printf edit | ordo resend lab/a 2 --destination lis --payload -")
        .await;
    assert_eq!(incident.kinds().await, ["routed_here"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_all_held_keys_asks_about_later_messages() {
    let incident = Incident::new("lab/a", "--hold-key", REJECTS_ORDER).await;
    let shell = &incident.shell;
    shell.ok("ordo resolve lab/a --key P1 skip").await;
    assert_eq!(incident.received().await, "cancel!");
    shell
        .says("ordo dlq redrive lab/a 1 --out-of-order", 0, "Out of order")
        .await;
    let retry = eventually("the hold", async || {
        let status = shell.run("ordo status").await.1;
        status
            .lines()
            .find(|line| line.contains("--problem") && line.contains(" retry"))
            .map(str::to_owned)
    })
    .await;
    shell.says(&retry, 4, "--repeat-later").await;
    shell
        .says(&format!("{retry} --repeat-later"), 0, "retried 1 of 1")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_route_of_a_redrive_under_a_hold_stops_no_destination() {
    let incident = Incident::new("lab/a", "", REJECTS_ORDER).await;
    incident
        .deploy(|text| RIGHT(text).for_destinations(["lis"]))
        .await;
    incident.shell.ok("ordo delivery hold lab/a && ordo dlq redrive lab/a 1 --repeat-later && ordo delivery resume lab/a").await;
    incident.shell.ok("ordo repair show --wait 10m").await;
    assert_eq!(incident.received().await, "order! cancel!");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_a_redrive_under_a_hold_is_checked() {
    let incident = Incident::new("lab/a", "", REJECTS_ORDER).await;
    incident.deploy(|text| WRONG(text).with_key("ward")).await;
    incident.shell.ok("ordo delivery hold lab/a && ordo dlq redrive lab/a 1 --repeat-later && ordo delivery resume lab/a").await;
    assert_eq!(incident.kinds().await, ["key_changed"; 2]);
    incident.deploy(RIGHT).await;
    incident.shell.ok("ordo repair again").await;
    assert_eq!(incident.received().await, "order! cancel!");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_loses_its_key_has_to_stay_before_all_later_messages() {
    let incident = Incident::new("lab/a", "", |text| {
        if text == "1" {
            WRONG(text).with_key("ward")
        } else {
            RIGHT(text)
        }
    })
    .await;
    incident.shell.ok("seq 2 | ordo produce lab/a").await;
    incident.received().await;
    incident.deploy(RIGHT).await;
    incident
        .shell
        .ok("ordo resend lab/a 3 --reprocess --destination lis --repeat-later")
        .await;
    assert_eq!(incident.kinds().await, ["key_changed", "out_of_order"]);
    incident.shell.ok("ordo repair again").await;
    assert_eq!(incident.kinds().await, ["key_changed"]);
    assert_eq!(incident.received().await, "1! 2!");
}

#[tokio::test(flavor = "multi_thread")]
async fn dismissing_the_rejection_of_a_repeat_is_a_difference() {
    let incident = Incident::new("lab/a", "", RIGHT).await;
    incident
        .shell
        .ok("ordo resend lab/a 1 --destination lis --repeat-later")
        .await;
    assert_eq!(incident.received().await, "order! cancel!");
    let rejection = NoteDeliveryRequest {
        interface: "lab/a".into(),
        destination: "lis".into(),
        sequence: 4,
        epoch: 1,
        code: "AR".into(),
        is_rejection: true,
        ..Default::default()
    };
    incident.admin.note_delivery(rejection).await.unwrap();
    incident
        .shell
        .ok("ordo delivery dismiss lab/a 4 --destination lis")
        .await;
    assert_eq!(incident.kinds().await, ["withdrawn"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interface_whose_messages_change_during_a_repair_of_many_stays_in_the_status() {
    let incident = Incident::new("lab/a", "", RIGHT).await;
    let shell = &incident.shell;
    shell.ok("ordo interface create lab/b --keep-payload 1d && echo x | ordo produce lab/b && ordo consume lab/b --count 1").await;
    let filter = MessageListFilter {
        prefix: "lab/".into(),
        ..MessageListFilter::default()
    };
    let repair = RepairOptions {
        order: ordo_operations::resend::OrderChoice::REPEAT_LATER,
        ..RepairKind::Resend.into()
    };
    let mut plan = RepairPlan::matching(&incident.admin, filter, repair, 100)
        .await
        .unwrap();
    shell.ok("echo next | ordo produce lab/a --key P1").await;
    assert_eq!(incident.received().await, "next!");

    let refused = plan
        .execute(&incident.admin, true, || true)
        .await
        .unwrap_err();
    assert_eq!(refused.refusal().reason, Reason::Stale);
    shell.says("ordo repair show", 4, "1 of 2 interfaces").await;
    assert!(
        shell
            .run("ordo status")
            .await
            .1
            .contains("unfinished repair")
    );
    shell
        .says(
            "ordo resend --finish --dry-run",
            0,
            "1 later delivered message",
        )
        .await;
    shell
        .ok("ordo resend --finish && ordo repair show && ordo consume lab/b --count 1")
        .await;
    assert_eq!(incident.received().await, "order! cancel! next!");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_status_offers_the_originals_to_a_stage_that_follows_another() {
    for policy in ["", "--hold-key", "--on-failure halt"] {
        let shell = Shell::new().await;
        let is_wrong = Arc::new(Mutex::new(false));
        let spoils = Arc::clone(&is_wrong);
        let worker = shell.nodes.cluster().unwrap().worker();
        let worker = worker.stage_sync("enrich", move |_| {
            if *spoils.lock().unwrap() {
                Outcome::complete_with("order")
            } else {
                Outcome::complete()
            }
        });
        let _worker = worker.start().unwrap();
        let options = format!("{policy} --stage enrich");
        let incident = Incident::on(shell, "lab/a", &options, RIGHT).await;
        let shell = &incident.shell;
        incident.deploy(REJECTS_ORDER).await;
        *is_wrong.lock().unwrap() = true;
        shell.ok("echo next | ordo produce lab/a --key P1").await;
        let preview = eventually("the advice", async || {
            let status = shell.run("ordo status").await.1;
            let advice = status.lines().find(|line| line.contains("--from-original"));
            advice.map(str::to_owned)
        })
        .await;
        *is_wrong.lock().unwrap() = false;
        let confirm = preview.replace("--dry-run", "--plan-id $PLAN");
        incident.confirm(&preview, &confirm).await;
        assert_eq!(incident.received().await, "next!", "{policy}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_is_parked_behind_a_later_invalid_order_is_not_made_again() {
    let incident = Incident::new("lab/a", "--hold-key", WRONG).await;
    let shell = &incident.shell;
    incident.deploy(|_| Outcome::reject("invalid")).await;
    shell.ok("echo bad | ordo produce lab/a --key P1").await;
    incident.deploy(RIGHT).await;
    let repair = "ordo delivery hold lab/a && ordo resend lab/a 1 2 --reprocess --destination lis";
    shell.says(repair, 0, "resolve that first").await;
    assert_eq!(incident.kinds().await, ["failed", "failed"]);
    let (_, output, errors) = shell.run("ordo repair again lab/a --dry-run").await;
    let said = output + &errors;
    assert!(said.contains("their copies are parked"), "{said}");
    shell.ok("ordo resolve lab/a --key P1 skip && ordo repair show --wait 10m && ordo delivery resume lab/a").await;
    assert_eq!(incident.received().await, "order! cancel!");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_forgets_a_repair_as_soon_as_it_is_checked() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create lab --stage map --keep-payload 1d --keep-original && seq 2 | ordo produce lab").await;
    shell
        .says(
            "ordo resend lab 1 --reprocess --destination default",
            0,
            "pass only the stages that they have left",
        )
        .await;
    assert!(shell.run("ordo status").await.1.contains("not checked yet"));
    let cluster = shell.nodes.cluster().unwrap();
    let _worker = cluster
        .worker()
        .stage_sync("map", |_| Outcome::complete())
        .start()
        .unwrap();
    shell.ok("ordo repair show --wait 10m").await;
    assert!(!shell.run("ordo status").await.1.contains("repair"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_keeps_its_key_although_the_copy_for_another_destination_has_none() {
    let incident = Incident::new("lab/a", "", |text| WRONG(text).with_key("ward")).await;
    let shell = &incident.shell;
    shell.ok("seq 2 | ordo produce lab/a && ordo consume lab/a --destination lis --exec 'grep -q 2 || exit 65' --count 1").await;
    incident.received().await;
    incident.deploy(RIGHT).await;
    shell
        .ok("ordo resend lab/a 3 --reprocess --destination ris --out-of-order")
        .await;
    incident.open().await;
    shell
        .ok("ordo dlq redrive lab/a 3 --destination lis --repeat-later")
        .await;
    assert_eq!(incident.received().await, "1? 2?");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_without_a_key_repeats_all_later_messages_once_that_is_confirmed() {
    let incident = Incident::new("lab/a", "", RIGHT).await;
    let shell = &incident.shell;
    incident.deploy(REJECTS_ORDER).await;
    shell
        .ok("printf 'order\\ncancel\\n' | ordo produce lab/a")
        .await;
    assert_eq!(incident.received().await, "cancel!");
    incident.deploy(RIGHT).await;
    shell
        .until("ordo why lab/a | grep '1 dead letter; see `ordo dlq list lab/a`'")
        .await;
    shell
        .says("ordo resolve lab/a 3 retry", 4, "`ordo dlq redrive`")
        .await;
    let redrive = "ordo dlq redrive lab/a 3 --repeat-later";
    shell
        .says(
            &format!("echo n | script -qec '{redrive}' /dev/null"),
            1,
            "Send anyway?",
        )
        .await;
    shell.says(redrive, 4, "repeats all later ones").await;
    shell
        .ok(&format!("echo y | script -qec '{redrive}' /dev/null"))
        .await;
    assert_eq!(incident.received().await, "order! cancel!");
    let resend = "ordo resend --destination lis --repeat-later lab/a";
    shell
        .says(&format!("{resend} 3"), 3, "under a later sequence")
        .await;
    shell.ok(&format!("{resend} 5")).await;
    assert_eq!(incident.received().await, "order! cancel!");
}
