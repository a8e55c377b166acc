//! An operator who only follows the advice gets to OK.
//!
//! A seed decides whether keys are held, where an incident strikes, and which orders are invalid. Once the cause is
//! fixed, the operator runs nothing but the commands that `ordo status` prints, while valid orders keep arriving.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use ordo_client::{
    Admin, Answer, Assignment, Delivery, Message, Outcome, Producer, SubscribeTo, Uuid,
};
use ordo_tests::PATIENCE;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::procedure::until_all;
use crate::support::large::size;
use crate::support::shell::Shell;

const WARDS: [&str; 3] = ["in/a", "in/b", "in/c"];
const LABORATORIES: [&str; 2] = ["lis", "ris"];
const PATIENTS: u8 = 4;
const ROUNDS: usize = 3;
const INVALID: &str = "no test code";

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
struct Order {
    number: usize,
    ward: usize,
    patient: u8,
    is_valid: bool,
}

impl Order {
    fn laboratory(self) -> &'static str {
        LABORATORIES[usize::from(self.number.is_multiple_of(3))]
    }
}

/// What fails, for every so many orders.
#[derive(Clone, Copy, Debug)]
enum Incident {
    Stage(usize),
    Laboratory(usize),
}

#[derive(Default)]
struct World {
    incident: Option<Incident>,
    /// The idempotency keys under which each stage has run for each order.
    runs: BTreeMap<(String, usize), BTreeSet<Uuid>>,
    /// The orders of each laboratory, ward and patient, as their last copies arrived.
    books: BTreeMap<(String, usize, u8), Vec<usize>>,
}

impl World {
    /// Records a run of a stage, and returns its order.
    fn record_run(&mut self, assignment: &Assignment) -> Order {
        let order: Order = serde_json::from_slice(assignment.payload()).unwrap();
        self.runs
            .entry((assignment.stage().to_owned(), order.number))
            .or_default()
            .insert(assignment.idempotency_key());
        order
    }
}

struct Site {
    shell: Shell,
    admin: Admin,
    producer: Producer,
    rng: StdRng,
    orders: Vec<Order>,
}

impl Site {
    /// Sends orders, of which so many in a hundred are invalid, and waits until nothing moves.
    async fn send(&mut self, count: usize, invalid_percent: u32) {
        for _ in 0..count {
            let order = Order {
                number: self.orders.len(),
                ward: self.rng.random_range(0..WARDS.len()),
                patient: self.rng.random_range(0..PATIENTS),
                is_valid: !self.rng.random_ratio(invalid_percent, 100),
            };
            self.orders.push(order);
            let message = Message::new(serde_json::to_vec(&order).unwrap())
                .with_key(order.patient.to_string());
            self.producer
                .send(WARDS[order.ward], message)
                .await
                .unwrap();
        }
        until_all(&self.admin, |interface| {
            let mut destinations = interface.destinations.iter();
            destinations.all(|state| state.checkpoint == interface.last_sequence)
        })
        .await;
    }

    async fn problems(&self) -> Vec<Value> {
        self.shell.ok("ordo repair show --wait 10m").await;
        let status: Value =
            serde_json::from_str(&self.shell.run("ordo status -o json").await.1).unwrap();
        let problems = status["problems"].as_array().unwrap().iter();
        problems
            .filter(|problem| problem["interfaces"] != 0)
            .cloned()
            .collect()
    }

    /// Gives up invalid orders and sends the others, with a preview wherever that prints an id.
    async fn follow(&mut self, problem: &Value) {
        let in_outage = problem["in_outage"]["count"].as_u64().unwrap();
        let own = problem["count"].as_u64().unwrap() - in_outage;
        if in_outage > 0 && (own == 0 || problem["kind"] == "dead_letters") {
            // The advice is to deal with the outage first.
            return;
        }
        // An invalid order that failed in the outage is sent too, and is listed by its reason when it fails again.
        let is_outage = problem["troubleshooting"] == "a-dependency-is-failing";
        let is_invalid = !is_outage && problem["reason"].as_str().unwrap().contains(INVALID);
        let verbs = if is_invalid {
            ["dlq discard", " skip"]
        } else {
            ["dlq redrive", " retry"]
        };
        let mut commands = problem["commands"]
            .as_array()
            .unwrap()
            .iter()
            .map(|remedy| remedy["command"].as_str().unwrap());
        let command = commands.find(|command| verbs.iter().any(|verb| command.contains(verb)));
        let mut command = command
            .unwrap_or_else(|| panic!("no advice for {problem}"))
            .replace(" --dry-run", "");
        let preview = self.shell.json(&format!("{command} --dry-run")).await;
        if let Some(id) = preview["plan_id"].as_str() {
            command += &format!(" --plan-id {id}");
        }
        let done = self.shell.json(&command).await;
        let counts = [
            &done["resolved"],
            &done["discarded"],
            &done["total"]["changed"],
        ];
        let steps = done["steps"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|step| &step["messages"]);
        let acted: u64 = counts
            .into_iter()
            .chain(steps)
            .filter_map(Value::as_u64)
            .sum();
        assert_eq!(own, acted, "{problem}: {done}");
    }
}

async fn run(seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let every = rng.random_range(1..4);
    let incident = if rng.random_ratio(2, 3) {
        Incident::Stage(every)
    } else {
        Incident::Laboratory(every)
    };
    let holds = if seed.is_multiple_of(2) {
        ""
    } else {
        "--hold-key"
    };
    println!("seed {seed}: {incident:?} {holds}");
    let shell = Shell::new().await;
    for ward in WARDS {
        shell.ok(&format!("ordo interface create {ward} --stage book --stage map --destination lis --destination ris --keep-payload 1d {holds}")).await;
    }
    let cluster = shell.nodes.cluster().unwrap();
    let world = Arc::new(Mutex::new(World::default()));
    let booking = Arc::clone(&world);
    let mapping = Arc::clone(&world);
    let worker = cluster
        .worker()
        .stage_sync("book", move |assignment| {
            booking.lock().unwrap().record_run(&assignment);
            Outcome::complete()
        })
        .stage_sync("map", move |assignment| {
            let mut world = mapping.lock().unwrap();
            let order = world.record_run(&assignment);
            match world.incident {
                _ if !order.is_valid => Outcome::reject(INVALID),
                Some(Incident::Stage(every)) if order.number.is_multiple_of(every) => {
                    Outcome::reject("the table of codes is missing")
                }
                _ => Outcome::complete().for_destinations([order.laboratory()]),
            }
        });
    let _worker = worker.start().unwrap();
    let receive = async |delivery: &Delivery| {
        if let Some(message) = delivery.message() {
            let order: Order = serde_json::from_slice(&message.payload).unwrap();
            let mut world = world.lock().unwrap();
            if matches!(world.incident, Some(Incident::Laboratory(every)) if order.number.is_multiple_of(every))
            {
                return Answer::reject("the catalog is locked");
            }
            let book = (delivery.destination().to_owned(), order.ward, order.patient);
            let book = world.books.entry(book).or_default();
            book.retain(|number| *number != order.number);
            book.push(order.number);
        }
        Answer::Ack
    };
    let mut site = Site {
        admin: cluster.admin().timeout(PATIENCE),
        producer: cluster.producer().start().unwrap(),
        shell,
        rng,
        orders: Vec::new(),
    };
    let operate = async {
        site.send(20, 1).await;
        world.lock().unwrap().incident = Some(incident);
        site.send(60, 1).await;
        world.lock().unwrap().incident = None;
        site.send(20, 1).await;
        for _ in 0..ROUNDS {
            for listed in site.problems().await {
                // The JSON also counts an outage's failures by their reasons, so one command can end several problems.
                let mut current = site.problems().await.into_iter();
                if let Some(problem) = current.find(|it| it["id"] == listed["id"]) {
                    site.follow(&problem).await;
                }
            }
            site.send(5, 0).await;
        }
        assert_eq!(site.problems().await, [] as [Value; 0]);
    };
    let consumer = cluster.consumer().start().unwrap();
    let subscriptions = WARDS
        .iter()
        .flat_map(|ward| LABORATORIES.map(|name| SubscribeTo::interface(*ward).destination(name)));
    tokio::select! {
        ended = consumer.run(subscriptions, receive) => panic!("{ended:?}"),
        () = operate => {}
    }
    let mut expected = BTreeMap::<_, Vec<_>>::new();
    for order in site.orders.iter().filter(|order| order.is_valid) {
        let book = (order.laboratory().to_owned(), order.ward, order.patient);
        expected.entry(book).or_default().push(order.number);
    }
    let world = world.lock().unwrap();
    assert_eq!(world.books, expected);
    // A retry or a redrive runs the failed stage under a new message id, but under the same idempotency key.
    assert_eq!(world.runs.len(), 2 * site.orders.len());
    assert!(world.runs.values().all(|keys| keys.len() == 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_status_lead_to_ok_within_three_rounds() {
    for seed in size("ORDO_ADVICE_FROM", 0)..size("ORDO_ADVICE_SEEDS", 2) {
        run(seed as u64).await;
    }
}
