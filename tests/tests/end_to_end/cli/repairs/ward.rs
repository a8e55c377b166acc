//! One interface with its sender, its mapping and its two receivers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ordo_client::proto::Interface;
use ordo_client::{Admin, Cluster, Consumer, Message, Outcome, Producer, SubscribeTo, Worker};
use ordo_operations::browse::MessageListFilter;
use ordo_operations::repairs::OpenRepairs;
use ordo_tests::PATIENCE;
use serde_json::Value;
use tokio::task::JoinSet;

use super::ledger::{DESTINATIONS, Due, Ledger, Order, Receipt};
use crate::support::shell::Shell;

pub struct Ward<'a> {
    pub shell: &'a Shell,
    pub name: String,
    pub admin: Admin,
    /// The number of the order with each origin.
    pub origins: BTreeMap<u64, usize>,
    cluster: Cluster,
    producer: Producer,
    consumer: Consumer,
    worker: Option<Worker>,
    stage_sets_keys: bool,
    /// The marks of each list of stages, by its first sequence.
    lists: BTreeMap<u64, u32>,
    ledger: Arc<Mutex<Ledger>>,
    /// What the receivers have accepted since the last step.
    inbox: Arc<Mutex<Vec<Receipt>>>,
    receivers: JoinSet<()>,
    /// Printed after a failure.
    transcript: Vec<String>,
}

impl<'a> Ward<'a> {
    pub async fn new(shell: &'a Shell, name: String, options: &str, stage_sets_keys: bool) -> Self {
        let cluster = shell.nodes.cluster().unwrap();
        let mut ward = Self {
            shell,
            name,
            admin: cluster.admin().timeout(PATIENCE),
            origins: BTreeMap::new(),
            producer: cluster.producer().start().unwrap(),
            consumer: cluster.consumer().start().unwrap(),
            cluster,
            worker: None,
            stage_sets_keys,
            lists: [(0, 0)].into(),
            ledger: Arc::default(),
            inbox: Arc::default(),
            receivers: JoinSet::new(),
            transcript: Vec::new(),
        };
        ward.ordo(&format!(
            "interface create % --stage map --keep-payload 1d --keep-original {options}"
        ))
        .await
        .unwrap();
        for destination in DESTINATIONS {
            ward.subscribe(destination);
        }
        ward.set_working(true).await;
        ward
    }

    /// The laboratory rejects some of what is mapped wrongly, until the mapping is fixed.
    fn subscribe(&mut self, destination: &'static str) {
        let mut subscription = self.consumer.subscribe(
            SubscribeTo::interface(&self.name)
                .destination(destination)
                .credits(1),
        );
        let ledger = Arc::clone(&self.ledger);
        let inbox = Arc::clone(&self.inbox);
        self.receivers.spawn(async move {
            let mut position = 0;
            while let Some(Ok(delivery)) = subscription.next().await {
                let sequence = delivery.sequence();
                if let Some(message) = delivery.message()
                    && sequence > position
                {
                    let order: Order = serde_json::from_slice(&message.payload).unwrap();
                    if destination == "lis"
                        && order.is_wrong
                        && order.number % 4 == 1
                        && ledger.lock().unwrap().is_mapping_wrong
                    {
                        delivery.reject("unknown code").unwrap();
                        continue;
                    }
                    position = sequence;
                    inbox.lock().unwrap().push(Receipt {
                        order,
                        destination,
                        sequence,
                        epoch: delivery.epoch(),
                    });
                }
                delivery.ack();
            }
        });
    }

    /// Starts or stops the worker. While its mapping is wrong, it also fails on some orders.
    pub async fn set_working(&mut self, is_working: bool) {
        self.note(format!("working: {is_working}"));
        if let Some(worker) = self.worker.take() {
            worker.drain().await.unwrap();
        }
        let ledger = Arc::clone(&self.ledger);
        let sets_keys = self.stage_sets_keys;
        let worker = self
            .cluster
            .worker()
            .interface_prefix(&self.name)
            .stage_sync("map", move |assignment| {
                let mut ledger = ledger.lock().unwrap();
                let mut order: Order = serde_json::from_slice(assignment.payload()).unwrap();
                order.mapped_at = ledger.tick();
                order.is_wrong = ledger.is_mapping_wrong;
                let mapped = Outcome::complete_with(serde_json::to_vec(&order).unwrap());
                if sets_keys {
                    mapped.with_key(format!("P{}", order.patient))
                } else if order.is_wrong && order.edited_at == 0 && order.number % 4 == 2 {
                    Outcome::reject("no such code")
                } else {
                    mapped
                }
            });
        let worker = [1, 2].into_iter().fold(worker, |worker, digit| {
            worker.stage_sync(digit.to_string(), move |assignment| {
                let mut order: Order = serde_json::from_slice(assignment.payload()).unwrap();
                order.marks = order.marks * 10 + digit;
                Outcome::complete_with(serde_json::to_vec(&order).unwrap())
            })
        });
        self.worker = is_working.then(|| worker.start().unwrap());
    }

    pub async fn change_stages(&mut self, names: &str) {
        let command = format!(
            "interface update % --live --stage {}",
            names.replace(' ', " --stage ")
        );
        let first = self.ordo(&command).await.unwrap()["stages_from_sequence"]
            .as_u64()
            .unwrap();
        let marks = names.replace(|it: char| !it.is_numeric(), "").parse();
        self.lists.insert(first, marks.unwrap_or(0));
    }

    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap()
    }

    pub fn note(&mut self, line: String) {
        self.transcript.push(line);
    }

    /// A patient's orders and their cancellations alternate.
    pub async fn send(&mut self, patient: u8) {
        let earlier = self
            .ledger()
            .orders
            .iter()
            .filter(|it| it.patient == patient)
            .count();
        let order = Order {
            number: self.origins.len(),
            patient,
            is_cancellation: earlier % 2 == 1,
            ..Order::default()
        };
        self.ledger().orders.push(order);
        for destination in DESTINATIONS {
            self.ledger()
                .account(order.number, destination)
                .change(Due::Original(0));
        }
        let mut message = Message::new(serde_json::to_vec(&order).unwrap());
        if !self.stage_sets_keys {
            message = message.with_key(format!("P{patient}"));
        }
        let origin = self
            .producer
            .send(&self.name, message)
            .await
            .unwrap()
            .sequence;
        self.origins.insert(origin, order.number);
        self.note(format!("order {} of P{patient} is #{origin}", order.number));
    }

    /// The command line for arguments in which `%` is the interface.
    pub fn command(&self, arguments: &str) -> String {
        format!("ordo {} -o json", arguments.replace('%', &self.name))
    }

    /// Returns `None` if the command finds nothing to do, or is refused.
    pub async fn ordo(&mut self, arguments: &str) -> Option<Value> {
        let (status, output, errors) = self.shell.run(&self.command(arguments)).await;
        let result = serde_json::from_str(&output).unwrap_or(Value::Null);
        self.note(format!(
            "$ {arguments}: {status} {result} {}",
            errors.trim()
        ));
        assert!([0, 3, 4].contains(&status), "{arguments}: {errors}");
        (status == 0).then_some(result)
    }

    /// The ledger follows what becomes of the copies by itself. Returns true if no repair was open.
    async fn accept_differences(&self) -> bool {
        let scope = MessageListFilter {
            interface: self.name.clone(),
            ..MessageListFilter::default()
        };
        let open = OpenRepairs::read(&self.admin, &scope).await.unwrap();
        // They may have changed, and are then read again.
        let _ = open.accept(&self.admin).await;
        open.interfaces.is_empty()
    }

    /// Waits until nothing moves, and checks what the receivers have got.
    pub async fn settle(&mut self) -> Interface {
        let settled = async {
            loop {
                let is_checked = self.accept_differences().await;
                let it = self.admin.get_interface(&self.name).await.unwrap();
                // Its deliveries could otherwise begin at any moment.
                let awaits_check = it
                    .destinations
                    .iter()
                    .any(|state| state.repair_hold.is_some() && state.operator_hold.is_none());
                if awaits_check && self.worker.is_none() {
                    self.set_working(true).await;
                }
                if (is_checked || self.worker.is_none())
                    && (self.worker.is_none() || it.watermark == it.last_sequence)
                    && it
                        .destinations
                        .iter()
                        .all(|at| at.operator_hold.is_some() || at.checkpoint == it.watermark)
                {
                    return it;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let interface = tokio::time::timeout(PATIENCE, settled).await.unwrap();
        let receipts = std::mem::take(&mut *self.inbox.lock().unwrap());
        for receipt in receipts {
            self.note(format!(
                "{} gets order {} as #{}",
                receipt.destination, receipt.order.number, receipt.sequence
            ));
            // An order that was neither edited nor started again has passed the stages of its origin.
            let order = receipt.order;
            if self.ledger().account(order.number, receipt.destination).due
                == Some(Due::Original(0))
            {
                let origin = self.origins.keys().nth(order.number).unwrap();
                assert_eq!(order.marks, *self.lists.range(..=origin).last().unwrap().1);
            }
            self.ledger().receive(receipt);
        }
        interface
    }
}

impl Drop for Ward<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}:\n{}", self.name, self.transcript.join("\n"));
        }
    }
}
