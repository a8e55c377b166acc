//! The systems around Ordo: wards, laboratories and the service that enriches orders.

use super::ledger::{ENRICHMENT, Ledger, MALFORMED, Order, UNKNOWN, VALID};
use super::outage::LABORATORY_DOWN;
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
/// The time that a slow laboratory takes for each order. On its four connections it files 2 of its 6 orders a second.
const SLOW_REPLY: Duration = Duration::from_secs(2);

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
                follow_ups: Vec::new(),
                outage: self.outage.subscribe(),
            };
            self.wards
                .spawn(wards.send(gateways.clone(), ledger.clone(), self.stop.clone()));
        }
    }

    /// Fails if a ward has given up.
    pub fn check_wards(&mut self) -> Result<()> {
        self.wards.try_join_next().transpose()?.unwrap_or(Ok(()))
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
        let outage = if name == LABORATORIES[0] {
            *outage.borrow()
        } else {
            None
        };
        let answer = match outage {
            Some(Outage::Laboratory(code)) => {
                format!("{code}|{id}|{LABORATORY_DOWN}")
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
        let wait = (outage == Some(Outage::SlowLaboratory)).then_some(Step::Wait(SLOW_REPLY));
        let write = Step::Write(framed(reply.as_bytes()));
        wait.into_iter().chain([write]).collect()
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
    /// The later orders of patients who have had one.
    follow_ups: Vec<Order>,
    /// Counts as changed from the first outage on, which ends the ordinary period.
    outage: watch::Receiver<Option<Outage>>,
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
            let order = self.order();
            let refusal = submit(&mut connection, &gateways, &ledger.send(order)).await?;
            ledger.answer(&order, refusal.as_deref())?;
        }
        Ok(())
    }

    /// Every other order is canceled some seconds later. Two thirds of the messages are therefore new orders, and with 3 in
    /// 200 of those, 1% of all messages are invalid. A malformed order is always followed by a valid one for its patient.
    /// After the ordinary period, a third of the invalid orders pass validation, and a laboratory refuses them.
    fn order(&mut self) -> Order {
        let place = self.random.random_range(0..30);
        if place < self.follow_ups.len() {
            return self.follow_ups.swap_remove(place);
        }
        let test = match self.random.random_range(0..200) {
            0 if self.outage.has_changed().unwrap_or(true) => UNKNOWN,
            0..3 => MALFORMED,
            _ => VALID,
        };
        let order = Order {
            // Wards 1 to 9 are together as busy as wards 1,000 to 9,999.
            ward: f64::from(self.count).powf(self.random.random()) as u32,
            patient: self.random.random(),
            laboratory: LABORATORIES[self.random.random_range(0..4) % LABORATORIES.len()],
            action: "NW",
            test,
        };
        if test == MALFORMED {
            self.follow_ups.push(Order {
                test: VALID,
                ..order
            });
        } else if self.random.random() {
            self.follow_ups.push(Order {
                action: "CA",
                test: VALID,
                ..order
            });
        }
        order
    }
}
