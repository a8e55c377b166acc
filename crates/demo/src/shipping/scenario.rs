//! Runs the shipping demo's whole scenario, from starting three empty nodes to building the report.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, bail};
use axum::http::Method;
use futures_util::future::try_join_all;
use ordo_cli_support::nodes::Nodes;
use ordo_client::{Admin, Cluster, Delivery, MessageSelector};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::super::screen::Screen;
use super::board::{Board, Progress, ShopOrder};
use super::json_client::JsonClient;
use super::mail::{self, Mailer};
use super::overdue::Staff;
use super::part::DemoSubprocess;
use super::report::{Report, ShippingEvidence};
use super::{Args, ORDERS, SHIPPED, browser, faults, packers, stages, web};

/// Timeout for calls to the cluster, which may have to wait for a leader election.
const CALL_MAX: Duration = Duration::from_secs(30);
/// Lower bound on the timeout for calls to the carrier, which otherwise is one simulated day.
const CARRIER_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The demo fails if no order makes progress for this many simulated days plus `STANDSTILL`. That is longer than any
/// order's deadline.
const STANDSTILL_DAYS: u32 = 20;
const STANDSTILL: Duration = Duration::from_secs(60);

/// The components that the scenario's script drives and observes.
struct ShippingScenario<'a> {
    args: &'a Args,
    cluster: &'a Cluster,
    screen: &'a Screen,
    board: &'a Board,
    carrier: &'a JsonClient,
    shop: JsonClient,
}

/// Runs the scenario on nodes that are configured but not yet started. With `--serve`, returns only on an error.
pub async fn play(args: &Args, screen: &Arc<Screen>, nodes: &mut Nodes) -> Result<Report> {
    let day = args.day;
    let addresses = nodes.addresses().join(",");
    let cluster = Cluster::connect(nodes.addresses())?;
    let leader = nodes.start_all(&cluster).await?;
    screen.note(&format!(
        "three nodes are running at {addresses}; node {leader} is the leader"
    ));
    stages::create_interfaces(&admin(&cluster), day).await?;

    let mut post = DemoSubprocess::start(day, &["--carrier"])?;
    let address = post.line().await.context("the carrier")?;
    screen.note(&format!("the carrier, Bob's Post, is at {address}"));
    let carrier = JsonClient::new(address.parse()?, day.max(CARRIER_TIMEOUT_MIN));
    let board = Arc::new(Board::new(Arc::clone(screen)));
    let _clerk = stages::start(&cluster, carrier.clone(), Arc::clone(&board), day)?;
    let mail_server = match &args.smtp {
        Some(server) => server.clone(),
        None => mail::start_server().await?,
    };
    let mailer = Mailer::new(mail_server);
    let consumer = cluster.consumer().start()?;
    let staff = Staff::new(admin(&cluster), &carrier, day, screen);
    let listener = TcpListener::bind(args.http).await;
    let listener = listener.with_context(|| format!("listening at {}", args.http))?;
    let address = listener.local_addr()?;
    screen.note(&format!("the shop is at http://{address}/"));

    let shop = ShippingScenario {
        args,
        cluster: &cluster,
        screen,
        board: &board,
        carrier: &carrier,
        shop: JsonClient::new(address, 2 * CALL_MAX),
    };
    let story = async {
        if args.serve {
            pending::<()>().await;
        }
        shop.play(nodes).await?;
        shop.report(&mailer, &staff).await
    };
    let killed_at = if args.serve { [0, 0] } else { [2, 3] };
    let packing = killed_at.map(|at| packers::supervise_packer(&addresses, day, at, screen));
    let packing = async { try_join_all(packing).await.map(drop) };
    let receive = async |delivery: &Delivery| mailer.receive(delivery).await;
    let telling = async { anyhow::Ok(consumer.run([ORDERS, SHIPPED], receive).await?) };
    let router = web::router(cluster.orders().timeout(CALL_MAX), Arc::clone(&board));
    let serving = async { anyhow::Ok(axum::serve(listener, router).await?) };
    let carrying = async { post.line().await.map(drop) };
    tokio::select! {
        report = story => report,
        error = unexpected_end("packing", packing) => Err(error),
        error = unexpected_end("notifying customers", telling) => Err(error),
        error = unexpected_end("serving the page", serving) => Err(error),
        error = unexpected_end("the carrier", carrying) => Err(error),
        error = unexpected_end("watching the orders", board.follow(&cluster)) => Err(error),
        error = unexpected_end("handling overdue orders", staff.work()) => Err(error),
    }
}

/// Awaits a background task that is meant to run forever, and turns its ending into an error that names the task
/// (`what`).
async fn unexpected_end(what: &'static str, rest: impl Future<Output = Result<()>>) -> Error {
    match rest.await {
        Ok(()) => anyhow!("{what} ended"),
        Err(error) => error.context(what),
    }
}

fn admin(cluster: &Cluster) -> Admin {
    cluster.admin().timeout(CALL_MAX)
}

impl ShippingScenario<'_> {
    /// Places the orders while injecting the leader kill and the carrier outage, and waits until every order is
    /// notified and delivered.
    async fn play(&self, nodes: &mut Nodes) -> Result<()> {
        let Args {
            orders, day, seed, ..
        } = *self.args;
        self.screen.note(&format!(
            "placing {orders} orders; a simulated day takes {} ms",
            day.as_millis()
        ));
        let placing = browser::place_orders(&self.shop, orders, day, seed);
        let killing = async {
            faults::wait_placed(self.board, orders.div_ceil(3)).await?;
            faults::kill_the_leader(self.cluster, nodes, day, self.screen).await
        };
        // Close the shipping carrier concurrently with the leader kill, so that the last orders find it closed however
        // long the killed node takes to restart.
        let closing = async {
            faults::wait_placed(self.board, (2 * orders).div_ceil(3)).await?;
            faults::close_the_carrier(self.cluster, self.carrier, day, self.screen).await
        };
        tokio::try_join!(placing, killing, closing)?;
        self.wait_notified().await?;
        timeout(STANDSTILL, self.wait_delivered())
            .await
            .context("all customers were notified, but not all orders were delivered")
    }

    async fn wait_notified(&self) -> Result<()> {
        let mut orders = self.board.subscribe();
        let limit = STANDSTILL + self.args.day * STANDSTILL_DAYS;
        let is_left = |order: &&ShopOrder| order.progress < Progress::Told;
        loop {
            let left: Vec<_> = orders
                .borrow_and_update()
                .iter()
                .filter(is_left)
                .cloned()
                .collect();
            if left.is_empty() {
                return Ok(());
            }
            if timeout(limit, orders.changed()).await.is_err() {
                bail!("no progress for {} s; remaining: {left:?}", limit.as_secs());
            }
        }
    }

    /// Waits until the interface `orders` has delivered every message, including redriven copies, and has no dead
    /// letters.
    async fn wait_delivered(&self) {
        loop {
            if let Ok(orders) = admin(self.cluster).get_interface(ORDERS).await {
                let mut destinations = orders.destinations.iter();
                let is_done = destinations.all(|to| to.checkpoint == orders.last_sequence);
                if is_done && orders.dead_letters == 0 {
                    return;
                }
            }
            sleep(self.args.day / 4).await;
        }
    }

    async fn report(&self, mailer: &Mailer, staff: &Staff<'_>) -> Result<Report> {
        let admin = admin(self.cluster);
        let last = admin.get_interface(ORDERS).await?.last_sequence;
        let mut messages = Vec::new();
        for sequence in 1..=last {
            let message = MessageSelector::Sequence(sequence);
            messages.push(admin.get_message(ORDERS, message).await?);
        }
        let books = self
            .carrier
            .call_with_retries(Method::GET, "/books", None)
            .await?;
        let orders = self.board.subscribe().borrow().clone();
        Ok(Report::new(ShippingEvidence {
            orders,
            books,
            mails: mailer.sent().clone(),
            dead_letters: staff.dead_letters().clone(),
            messages,
        }))
    }
}
