//! The systems around Ordo: wards, laboratories and the service that enriches orders.

use super::ledger::{ENRICHMENT, Ledger, MALFORMED, Order, UNKNOWN, VALID};
use super::{DayPlan, LABORATORIES, Outage};
use crate::PATIENCE;
use crate::mllp::{field, framed};
use crate::scripted_lab::{ScriptedLab, Step};
use crate::torture::hl7::submit;
use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

const ORDERS_A_SECOND: f64 = 12.0;
/// Connections on which the wards send.
const SENDERS: u32 = 4;

pub struct Neighbors {
    pub laboratories: Vec<ScriptedLab>,
    pub service: SocketAddr,
    pub outage: watch::Sender<Option<Outage>>,
    _serving: JoinSet<()>,
    wards: JoinSet<Result<()>>,
    stop: CancellationToken,
}

impl Neighbors {
    /// Opens the laboratories and the service.
    pub async fn start(ledger: &Ledger) -> Result<Self> {
        let outage = watch::Sender::new(None);
        let mut laboratories = Vec::new();
        for name in LABORATORIES {
            laboratories.push(laboratory(name, ledger.clone(), outage.subscribe()).await?);
        }
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let service = listener.local_addr()?;
        let mut serving = JoinSet::new();
        serving.spawn(serve(listener, outage.subscribe()));
        Ok(Self {
            laboratories,
            service,
            outage,
            _serving: serving,
            wards: JoinSet::new(),
            stop: CancellationToken::new(),
        })
    }

    pub fn start_wards(&mut self, plan: &DayPlan, gateways: &[SocketAddr], ledger: &Ledger) {
        let mut seeds = StdRng::seed_from_u64(plan.seed);
        let mut gateways = gateways.to_vec();
        for _ in 0..SENDERS {
            gateways.rotate_left(1);
            let wards = Wards {
                count: plan.interfaces,
                random: StdRng::seed_from_u64(seeds.random()),
                cancellations: Vec::new(),
            };
            self.wards
                .spawn(wards.send(gateways.clone(), ledger.clone(), self.stop.clone()));
        }
    }

    pub async fn stop_wards(&mut self) -> Result<()> {
        self.stop.cancel();
        let stopped = timeout(PATIENCE, std::mem::take(&mut self.wards).join_all()).await;
        stopped
            .context("an order was never acknowledged")?
            .into_iter()
            .collect()
    }
}

async fn laboratory(
    name: &'static str,
    ledger: Ledger,
    outage: watch::Receiver<Option<Outage>>,
) -> std::io::Result<ScriptedLab> {
    ScriptedLab::start(move |received| {
        let id = &received.control_id;
        let answer = match *outage.borrow() {
            Some(Outage::Laboratory(code)) if name == LABORATORIES[0] => {
                format!("{code}|{id}|database not available")
            }
            _ if field(&received.order, "OBR", 4) == UNKNOWN => format!("AR|{id}|unknown test"),
            _ => {
                ledger.file(name, received.order.clone());
                format!("AA|{id}")
            }
        };
        let ward = field(&received.order, "MSH", 4);
        let copy = received.earlier;
        let reply = format!(
            "MSH|^~\\&|LIS|{name}|HIS|{ward}|20260105080000||ACK|A{id}.{copy}|P|2.5\rMSA|{answer}\r"
        );
        vec![Step::Write(framed(reply.as_bytes()))]
    })
    .await
}

async fn serve(listener: TcpListener, outage: watch::Receiver<Option<Outage>>) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut lines = BufReader::new(&mut stream).lines();
        while matches!(lines.next_line().await, Ok(Some(line)) if !line.is_empty()) {}
        let response = if *outage.borrow() == Some(Outage::Service) {
            "HTTP/1.0 500 Internal Server Error\r\n\r\n".to_owned()
        } else {
            format!("HTTP/1.0 200 OK\r\n\r\n{ENRICHMENT}")
        };
        // A worker that has gone needs no response.
        let _ = stream.write_all(response.as_bytes()).await;
    }
}

/// Makes the orders of one connection. All orders of a patient take the same one.
struct Wards {
    count: u32,
    random: StdRng,
    cancellations: Vec<Order>,
}

impl Wards {
    async fn send(
        mut self,
        gateways: Vec<SocketAddr>,
        ledger: Ledger,
        stop: CancellationToken,
    ) -> Result<()> {
        let mut connection = None;
        let mut due = Instant::now();
        while !stop.is_cancelled() {
            let pause = self.random.random_range(0.0..2.0) * f64::from(SENDERS) / ORDERS_A_SECOND;
            due += Duration::from_secs_f64(pause);
            sleep_until(due).await;
            submit(&mut connection, &gateways, &ledger.send(self.order())).await?;
        }
        Ok(())
    }

    /// Every other order is canceled some seconds later. Two thirds of the messages are therefore new orders, and with 3 in
    /// 200 of those, 1% of all messages are invalid.
    fn order(&mut self) -> Order {
        let place = self.random.random_range(0..30);
        if place < self.cancellations.len() {
            return self.cancellations.swap_remove(place);
        }
        let test = match self.random.random_range(0..200) {
            0 | 1 => MALFORMED,
            2 => UNKNOWN,
            _ => VALID,
        };
        let order = Order {
            // Wards 1 to 9 are together as busy as wards 1,000 to 9,999.
            ward: f64::from(self.count).powf(self.random.random()) as u32,
            patient: self.random.random(),
            laboratory: LABORATORIES[self.random.random_range(0..4) % LABORATORIES.len()],
            action: "NW",
            test,
            is_due: test == VALID,
        };
        if self.random.random() {
            self.cancellations.push(Order {
                action: "CA",
                test: VALID,
                ..order
            });
        }
        order
    }
}
