//! Random sequences of an operator's repairs, judged from the receivers' side.
//!
//! Some of the commands are killed or repeated. A ledger that knows only orders, decisions and previews checks each
//! message that the two receivers get.
//!
//! `ORDO_REPAIR_SEEDS=FIRST..END` chooses the seeds.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ordo_client::MessageSelector;
use ordo_client::proto::{DeadLetter, Message, MessageStatus, NoteDeliveryRequest};
use ordo_oracle::repairs::{RepairJournal, play};
use ordo_tests::PATIENCE;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::ledger::{DESTINATIONS, Due, Order, Receipt};
use super::ward::Ward;
use crate::support::shell::Shell;

const STEPS: usize = 60;
const BOTH: &str = "--destination lis --destination archive";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn receivers_get_exactly_what_the_previews_of_repairs_announce() {
    let shell = Shell::new().await;
    for seed in seeds() {
        let options = [
            "--destination lis",
            "--destination lis --hold-key",
            "--destination 'lis,on_failure=hold key' --hold-key",
        ];
        let options = format!("{} --destination archive", options[seed as usize % 3]);
        let mut operator = Operator {
            ward: Ward::new(&shell, format!("seed-{seed}/lab"), &options, seed % 4 == 3).await,
            random: StdRng::seed_from_u64(seed),
            confirmed: Vec::new(),
            decided: BTreeSet::new(),
        };
        operator.ward.ledger().is_mapping_wrong = true;
        operator.ward.send(0).await;
        for _ in 0..STEPS {
            operator.step().await;
        }
        operator.finish().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_books_are_right_whenever_the_status_is_although_records_expire() {
    struct Printed(u64);
    impl RepairJournal for Printed {
        fn line(&self, line: String) {
            println!("seed {}: {line}", self.0);
        }

        fn count(&self, _: &'static str) {}
    }

    let hour = Duration::from_millis(200);
    let shell = Shell::with_hour_ms(hour.as_millis() as u64).await;
    let cluster = &shell.nodes.cluster().unwrap();
    let runs = stream::iter(seeds()).for_each_concurrent(8, |seed| async move {
        let result =
            tokio::time::timeout(5 * PATIENCE, play(cluster, seed, 3, hour, &Printed(seed))).await;
        assert_eq!(result, Ok(Ok(())), "seed {seed}");
    });
    runs.await;
}

fn seeds() -> std::ops::Range<u64> {
    let seeds = std::env::var("ORDO_REPAIR_SEEDS").unwrap_or_else(|_| "0..8".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

struct Operator<'a> {
    ward: Ward<'a>,
    random: StdRng,
    /// The commands that have confirmed a plan.
    confirmed: Vec<String>,
    /// The orders that were ever withdrawn or edited.
    decided: BTreeSet<usize>,
}

impl Operator<'_> {
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.random).unwrap().clone()
    }

    async fn step(&mut self) {
        let interface = self.ward.settle().await;
        let open = self
            .ward
            .ledger()
            .accounts
            .values()
            .filter(|it| it.rejected.is_some())
            .count();
        assert_eq!(
            interface
                .destinations
                .iter()
                .map(|it| it.late_rejections)
                .sum::<u64>(),
            open as u64,
            "open late rejections"
        );
        let sequence = self.random.random_range(1..=interface.last_sequence);
        let to = self.pick(&["--destination lis", "--destination archive", BOTH]);
        let later = self.pick(&["--out-of-order", "--repeat-later"]);
        let filter = self.pick(&[
            "--newer-than 1h",
            "--key P0",
            "--contains '\"is_wrong\":true'",
            "--contains '\"is_cancellation\":false'",
            "--outcome rejected",
            "--outcome failed",
            "--outcome waiting",
        ]);
        match self.random.random_range(0..28) {
            0..6 => {
                let patient = self.pick(&[0, 1, 2]);
                self.ward.send(patient).await;
            }
            6 => self.ward.ledger().is_mapping_wrong = self.random.random(),
            7 => self.ward.set_working(self.random.random_bool(0.6)).await,
            8..11 => {
                let command = self.pick(&[
                    "hold %",
                    "hold % --destination lis",
                    "resume --prefix %",
                    "resume --prefix %",
                ]);
                self.ward
                    .ordo(&format!("delivery {command} --reason repair"))
                    .await;
            }
            11..13 => {
                self.cancel(interface.last_sequence - sequence % 4.min(interface.last_sequence))
                    .await
            }
            13..16 => self.decide_about_dead_letter().await,
            16..20 => self.act_on_receipt(later).await,
            20..22 => {
                self.repair(&format!("{filter} --reprocess {to} {later}"), None)
                    .await
            }
            22 => {
                self.repair(&format!("{sequence} --reprocess {to} {later}"), None)
                    .await
            }
            23 => self.repair(&format!("{filter} {to} {later}"), None).await,
            24 => {
                self.repair(&format!("--outcome rejected {later}"), None)
                    .await
            }
            25..27 => {
                let names = self.pick(&["map", "1 map", "map 1 2", "2 map 1"]);
                self.ward.change_stages(names).await;
            }
            _ => self.repeat_confirmed().await,
        }
    }

    async fn message(&self, sequence: u64) -> Message {
        self.ward
            .admin
            .get_message(&self.ward.name, MessageSelector::Sequence(sequence))
            .await
            .unwrap()
    }

    /// The order of a sequence, and the named destination or else all that it is meant for.
    async fn subject(&self, sequence: u64, destination: &str) -> (usize, Vec<&'static str>) {
        let message = self.message(sequence).await;
        let is_meant = |name: &&str| {
            message.results.iter().any(|it| it.destination == *name)
                && ["", name].contains(&destination)
        };
        (
            self.ward.origins[&message.origin],
            DESTINATIONS.into_iter().filter(is_meant).collect(),
        )
    }

    async fn cancel(&mut self, sequence: u64) {
        let destination = self.pick(&["", "lis", "archive"]);
        // Cancelling it again succeeds too.
        if self.message(sequence).await.status() != MessageStatus::Cancelled {
            self.withdraw("cancel", sequence, destination).await;
        }
    }

    async fn withdraw(&mut self, command: &str, sequence: u64, destination: &str) {
        let (order, destinations) = self.subject(sequence, destination).await;
        if self
            .ward
            .ordo(&format!("{command} % {sequence} {}", option(destination)))
            .await
            .is_some()
        {
            self.decided.insert(order);
            let is_copy = self.message(sequence).await.resend_of > 0;
            for destination in destinations {
                self.ward
                    .ledger()
                    .withdraw(order, destination, is_copy, command != "cancel");
            }
        }
    }

    /// Writes an edit of an order to a file, and returns the option that names it.
    fn edit(&mut self, order: usize) -> (String, Due) {
        self.decided.insert(order);
        let edited_at = self.ward.ledger().tick();
        let edited = Order {
            edited_at,
            ..self.ward.ledger().orders[order]
        };
        self.ward.shell.write(
            &format!("edit{edited_at}"),
            &serde_json::to_string(&edited).unwrap(),
        );
        (format!("--payload edit{edited_at}"), Due::Edit(edited_at))
    }

    async fn dead_letters(&self) -> Vec<DeadLetter> {
        let mut all = self
            .ward
            .admin
            .list_dead_letters(&self.ward.name, 0, 0)
            .await
            .unwrap()
            .dead_letters;
        all.retain(|it| it.redriven_as == 0);
        all
    }

    async fn decide_about_dead_letter(&mut self) {
        let Some(it) = self.dead_letters().await.choose(&mut self.random).cloned() else {
            return;
        };
        match self.random.random_range(0..6) {
            0 => {
                self.withdraw("dlq discard", it.sequence, &it.destination)
                    .await
            }
            1 => self.withdraw("cancel", it.sequence, &it.destination).await,
            2 => {
                let (payload, due) = self.edit(self.ward.origins[&it.origin]);
                if let Due::Edit(at) = due
                    && it.destination.is_empty()
                {
                    self.ward.ledger().staged_edits.push(at);
                }
                self.redrive(&it, &format!("edit {payload}"), Some(due))
                    .await;
            }
            3 => {
                let due = Due::Original(self.ward.ledger().tick());
                self.redrive(&it, "redrive --from-original", Some(due))
                    .await;
            }
            4 => self.redrive_all().await,
            _ => self.redrive(&it, "redrive", None).await,
        }
    }

    /// Retries its key instead, if that is held.
    async fn redrive(&mut self, it: &DeadLetter, command: &str, due: Option<Due>) {
        let (order, destinations) = self.subject(it.sequence, &it.destination).await;
        let to = option(&it.destination);
        let Some(result) = self
            .ward
            .ordo(&format!(
                "dlq {command} % {} {to} --out-of-order",
                it.sequence
            ))
            .await
        else {
            let patient = self.ward.ledger().orders[order].patient;
            self.ward
                .ordo(&format!("resolve % --key P{patient} {to} retry"))
                .await;
            return;
        };
        for destination in destinations {
            self.allow_passing(order, destination, &result);
            if let Some(due) = due {
                self.ward.ledger().account(order, destination).change(due);
            }
        }
    }

    async fn redrive_all(&mut self) {
        let rows = self.ward.ordo("dlq list %").await.unwrap_or_default();
        let Some(report) = self.ward.ordo("dlq redrive % --all --out-of-order").await else {
            return;
        };
        for row in rows.as_array().into_iter().flatten() {
            let (order, destinations) = self
                .subject(
                    row["sequence"].as_u64().unwrap(),
                    row["destination"].as_str().unwrap(),
                )
                .await;
            for destination in destinations {
                self.allow_passing(order, destination, &report);
            }
        }
    }

    /// Lets an order arrive after later ones, if the repair's report has announced that.
    fn allow_passing(&self, order: usize, destination: &'static str, report: &Value) {
        if report["warnings"].to_string().contains("Out of order") {
            self.ward.ledger().account(order, destination).passes_orders = self.ward.origins.len();
        }
    }

    async fn act_on_receipt(&mut self, later: &str) {
        let receipts = self.ward.ledger().receipts.clone();
        let Some(&Receipt {
            order,
            destination,
            sequence,
            epoch,
        }) = receipts.choose(&mut self.random)
        else {
            return;
        };
        let number = order.number;
        if self
            .ward
            .ledger()
            .account(number, destination)
            .due
            .is_some()
        {
            return;
        }
        let rejected = self.ward.ledger().account(number, destination).rejected;
        let is_newest = self.ward.ledger().newest(number, destination) == Some(order);
        let is_last = !receipts.iter().any(|it| {
            (it.order.number, it.destination) == (number, destination) && it.sequence > sequence
        });
        let to = option(destination);
        match (self.random.random_range(0..4), rejected) {
            (0, _) => {
                let (payload, due) = self.edit(number);
                self.repair(&format!("{sequence} {to} {payload} {later}"), Some(due))
                    .await;
            }
            (1, _) if rejected.is_none_or(|it| it == sequence) => {
                if let Some(result) = self
                    .ward
                    .ordo(&format!("resend % {sequence} {to} --out-of-order"))
                    .await
                {
                    assert!(
                        is_newest || result["warnings"][0].is_string(),
                        "no warning of an outdated version"
                    );
                    self.ward
                        .ledger()
                        .account(number, destination)
                        .change(Due::Repeat(order));
                    self.allow_passing(number, destination, &result);
                }
            }
            (_, Some(rejected)) => {
                self.ward
                    .ordo(&format!("delivery dismiss % {rejected} {to}"))
                    .await
                    .unwrap();
                self.decided.insert(number);
                self.ward.ledger().account(number, destination).rejected = None;
                self.ward.ledger().account(number, destination).is_withdrawn = true;
            }
            _ if is_newest
                && is_last
                && !self.ward.ledger().account(number, destination).is_withdrawn =>
            {
                let interface = self.ward.name.clone();
                let note = NoteDeliveryRequest {
                    interface,
                    destination: destination.into(),
                    sequence,
                    epoch,
                    code: "AR".into(),
                    is_rejection: true,
                    ..Default::default()
                };
                self.ward.admin.note_delivery(note).await.unwrap();
                self.ward.ledger().account(number, destination).rejected = Some(sequence);
                self.ward.note(format!("{destination} rejects #{sequence}"));
            }
            _ => {}
        }
    }

    /// Previews a repair and confirms it. The first confirmation may be killed at any moment.
    async fn repair(&mut self, arguments: &str, edit: Option<Due>) {
        let Some(plan) = self
            .ward
            .ordo(&format!("resend % {arguments} --dry-run"))
            .await
        else {
            return;
        };
        for step in plan["steps"].as_array().unwrap() {
            self.announce(step, arguments, edit);
        }
        let confirm = format!(
            "resend % {arguments} --plan-id {}",
            plan["plan_id"].as_str().unwrap()
        );
        if self.random.random() {
            let mut interrupted = self.ward.shell.start(&self.ward.command(&confirm));
            tokio::time::sleep(Duration::from_millis(self.random.random_range(5..60))).await;
            interrupted.kill().await.unwrap();
        }
        self.ward
            .ordo(&confirm)
            .await
            .expect("the plan is still valid");
        self.confirmed.push(confirm);
        if self.random.random() {
            self.repeat_confirmed().await;
        }
    }

    fn announce(&self, step: &Value, arguments: &str, edit: Option<Due>) {
        let mut ledger = self.ward.ledger();
        let contents = edit.or(arguments
            .contains("--reprocess")
            .then_some(Due::Original(ledger.tick())));
        let is_named = !arguments.starts_with("--");
        let mut overtaken = 0;
        let mut out_of_order = 0;
        for (index, name) in step["destinations"].as_array().unwrap().iter().enumerate() {
            let destination = DESTINATIONS.into_iter().find(|it| name == it).unwrap();
            let orders = |field: &str| {
                step[field][index]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|it| self.ward.origins[&it.as_u64().unwrap()])
                    .collect::<Vec<_>>()
            };
            for order in orders("origins") {
                let is_rejected = ledger.account(order, destination).rejected.is_some();
                assert!(
                    is_rejected || contents.is_some() || !arguments.contains("rejected"),
                    "{destination} has no open rejection of order {order}"
                );
                let due = contents
                    .unwrap_or_else(|| Due::Repeat(ledger.newest(order, destination).unwrap()));
                ledger.announce(order, destination, due, is_named);
            }
            for order in orders("repeated_origins") {
                let due = Due::Repeat(ledger.newest(order, destination).unwrap());
                ledger.announce(order, destination, due, false);
            }
            for order in ledger.later(&orders("origins"), destination) {
                overtaken += 1;
                if ledger.account(order, destination).due.is_none() {
                    out_of_order += 1;
                }
            }
        }
        assert_eq!(step["overtaken_by_key"], overtaken, "overtaken_by_key");
        assert!(
            step["out_of_order"].as_u64() >= Some(out_of_order),
            "{out_of_order} are out of order"
        );
    }

    async fn repeat_confirmed(&mut self) {
        let Some(command) = self.confirmed.choose(&mut self.random).cloned() else {
            return;
        };
        let before = self.ward.settle().await.last_sequence;
        self.ward.ordo(&command).await;
        assert_eq!(
            self.ward.settle().await.last_sequence,
            before,
            "a plan ran twice"
        );
    }

    /// Hands the rest back, or repairs the mapping as the manual says. Nothing may be due afterward.
    async fn finish(&mut self) {
        self.ward.settle().await;
        self.ward
            .ordo("delivery hold % --reason repair")
            .await
            .unwrap();
        if !(self.random.random() && self.hand_back().await) {
            self.ward.ledger().is_mapping_wrong = false;
            self.ward.set_working(true).await;
            self.ward.settle().await;
            self.repair(
                &format!("--newer-than 1h --reprocess --repeat-later {BOTH}"),
                None,
            )
            .await;
            self.ward
                .ordo("delivery resume --prefix % --reason repair")
                .await
                .unwrap();
            for _ in 0..STEPS {
                self.ward.settle().await;
                let Some(it) = self.dead_letters().await.pop() else {
                    break;
                };
                self.redrive(&it, "redrive", None).await;
            }
            let ledger = self.ward.ledger();
            for (order, destination) in ledger
                .accounts
                .keys()
                .filter(|(order, _)| !self.decided.contains(order))
            {
                assert!(
                    !ledger.newest(*order, destination).unwrap().is_wrong,
                    "order {order} stays wrong at {destination}"
                );
            }
        }
        let ledger = self.ward.ledger();
        let lost = ledger.accounts.iter().find(|(_, it)| it.due.is_some());
        assert!(lost.is_none(), "never delivered: {lost:?}");
    }

    /// The other system sends each original to both receivers. Returns false if the command refuses.
    async fn hand_back(&mut self) -> bool {
        for command in ["interface create back/% --held", "interface drain %"] {
            self.ward.ordo(command).await.unwrap();
        }
        let Some(moved) = self.ward.ordo("interface hand-back % --to back/%").await else {
            return false;
        };
        self.ward
            .ordo("interface hand-back % --to back/%")
            .await
            .unwrap();
        let back = format!("back/{}", self.ward.name);
        let count = self
            .ward
            .admin
            .get_interface(&back)
            .await
            .unwrap()
            .last_sequence;
        assert_eq!(moved["messages"], count);
        for sequence in 1..=count {
            let order: Order = serde_json::from_str(
                &self
                    .ward
                    .shell
                    .ok(&format!("ordo message read {back} {sequence}"))
                    .await,
            )
            .unwrap();
            for destination in DESTINATIONS {
                let mut ledger = self.ward.ledger();
                let account = ledger.account(order.number, destination);
                assert!(
                    account.due.take().is_some() && account.edited_at == 0,
                    "order {} is handed back for {destination}",
                    order.number
                );
            }
        }
        true
    }
}

fn option(destination: &str) -> String {
    if destination.is_empty() {
        String::new()
    } else {
        format!("--destination {destination}")
    }
}
