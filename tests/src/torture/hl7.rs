//! Orders from a sender through the gateway to a laboratory. MLLP tells neither side a sequence, so the oracle cannot
//! judge them.

use super::{POLL, until};
use crate::PATIENCE;
use crate::mllp::{Sender, framed};
use crate::scripted_lab::{ScriptedLab, Step};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Every order has it.
pub const PATIENT: &str = "SYNTHETIC^PATIENT";
const PAUSE: Duration = Duration::from_secs(1);

pub struct Orders {
    pub lab: ScriptedLab,
    is_lab_down: Arc<AtomicBool>,
    stop: CancellationToken,
    sending: JoinSet<Result<u64>>,
}

impl Orders {
    /// Opens the laboratory.
    pub async fn new() -> Result<Self> {
        let is_lab_down = Arc::new(AtomicBool::new(false));
        let is_down = Arc::clone(&is_lab_down);
        let lab = ScriptedLab::start(move |order| {
            let id = &order.control_id;
            let ack = format!(
                "MSH|^~\\&|LIS|LAB|HIS|WARD|20260105080000||ACK|A{id}|P|2.5\rMSA|AA|{id}\r"
            );
            if is_down.load(Ordering::Relaxed) {
                vec![Step::Close]
            } else {
                vec![Step::Write(framed(ack.as_bytes()))]
            }
        });
        Ok(Self {
            lab: lab.await?,
            is_lab_down,
            stop: CancellationToken::new(),
            sending: JoinSet::new(),
        })
    }

    pub fn start_sending(&mut self, gateway: SocketAddr) {
        self.sending.spawn(send(gateway, self.stop.clone()));
    }

    /// While it is down, the laboratory closes its connection instead of answering.
    pub fn set_lab_down(&self, is_down: bool) {
        self.is_lab_down.store(is_down, Ordering::Relaxed);
    }

    /// The orders that the laboratory received, without repeats.
    fn arrived(&self) -> Vec<Bytes> {
        let first = self.lab.seen().into_iter().filter(|it| it.earlier == 0);
        first.map(|it| it.order).collect()
    }

    /// Stops sending, and checks that exactly the acknowledged orders arrive, unchanged and in order. Returns their
    /// number.
    pub async fn finish(&mut self) -> Result<u64> {
        self.stop.cancel();
        let sent = tokio::time::timeout(PATIENCE, self.sending.join_next()).await;
        let sent = sent.context("an order was never acknowledged")?;
        let sent = sent.context("the sender was started")???;
        until("every acknowledged order to arrive", async || {
            let arrived = self.arrived().len() as u64;
            ensure!(arrived == sent, "{arrived} of {sent} have arrived");
            Ok(())
        })
        .await?;
        for (number, arrived) in (1..).zip(self.arrived()) {
            ensure!(arrived == order(number), "{arrived:?} arrived as {number}");
        }
        Ok(sent)
    }
}

fn order(number: u64) -> Bytes {
    let header = format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20260105080000||ORM^O01|{number}|P|2.5");
    format!("{header}\rPID|1||{number}||{PATIENT}\r").into()
}

/// Sends each order until it is acknowledged, and returns their number.
async fn send(gateway: SocketAddr, stop: CancellationToken) -> Result<u64> {
    let mut sent = 0;
    let mut connection = None;
    while !stop.is_cancelled() {
        sent += 1;
        let refusal = submit(&mut connection, &[gateway], &order(sent)).await?;
        ensure!(refusal.is_none(), "an order was refused: {refusal:?}");
        tokio::time::sleep(PAUSE).await;
    }
    Ok(sent)
}

/// Sends an order until it is accepted or refused, and returns the text of a refusal. Without a connection, it takes the
/// first gateway that listens.
pub async fn submit(
    connection: &mut Option<Sender>,
    gateways: &[SocketAddr],
    order: &Bytes,
) -> Result<Option<String>> {
    loop {
        for gateway in gateways {
            if connection.is_none() {
                *connection = Sender::connect(*gateway).await.ok();
            }
        }
        let reply = match connection {
            Some(connection) => connection.send(order).await.ok(),
            None => None,
        };
        match reply {
            Some((code, _)) if code == "AA" => return Ok(None),
            Some((code, text)) if code == "AR" => return Ok(Some(text)),
            Some((code, text)) => ensure!(code == "AE", "an order got {code}: {text}"),
            None => *connection = None,
        }
        tokio::time::sleep(POLL).await;
    }
}
