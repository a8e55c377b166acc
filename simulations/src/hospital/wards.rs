//! The simulated wards, which send lab orders. A ward that asks for replies resends each order through either gateway
//! until the order is accepted.

use super::plan::{AFFINITY_MS, UNASKED};
use super::{GATEWAYS, Hospital, ORDERS_PORT, Phase, WARDS, until};
use futures_util::future::join_all;
use futures_util::{SinkExt, StreamExt};
use ordo_gateway::mllp::MllpCodec;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::codec::Framed;
use turmoil::net::TcpStream;

const PATIENCE: Duration = Duration::from_secs(3);

pub(super) async fn run(hospital: Rc<Hospital>) -> turmoil::Result {
    until(|| hospital.phase.get() > Phase::Preparing).await;
    join_all((0..WARDS).map(|ward| send_orders(&hospital, ward))).await;
    hospital.are_wards_done.set(true);
    std::future::pending().await
}

async fn send_orders(hospital: &Hospital, ward: usize) {
    let mut number = 0;
    while hospital.phase.get() < Phase::Draining {
        // The last ward pauses so that its orders arrive just before or after its subscription ends for being idle.
        let is_quiet = ward == WARDS - 1 && hospital.phase.get() == Phase::Faults;
        hospital
            .pause(if is_quiet {
                2 * AFFINITY_MS..2 * AFFINITY_MS + 4_000
            } else {
                100..5_000
            })
            .await;
        for _ in 0..hospital.draw(1..6) {
            number += 1;
            let text = hospital.plan.text((ward, number));
            if hospital.plan.modes[ward] == UNASKED {
                let gateway = ward % GATEWAYS.len();
                // A ward that asks for no reply cannot tell whether the order arrived, so it ignores errors.
                let _ = timeout(PATIENCE, write(gateway, ORDERS_PORT, &text)).await;
                hospital
                    .unasked
                    .borrow_mut()
                    .insert((ward, number), hospital.starts[gateway].get());
            } else {
                send_until_accepted(hospital, ORDERS_PORT, &text).await;
                hospital.acknowledged.borrow_mut().insert((ward, number));
            }
        }
    }
}

async fn write(gateway: usize, port: u16, text: &str) -> Option<Framed<TcpStream, MllpCodec>> {
    let stream = TcpStream::connect((GATEWAYS[gateway], port)).await.ok()?;
    let mut connection = Framed::new(stream, MllpCodec::default());
    connection.send(text).await.ok()?;
    Some(connection)
}

/// Sends a message over a new connection, and returns the reply's code if one comes in time.
pub(super) async fn exchange(gateway: usize, port: u16, text: &str) -> Option<String> {
    let reply = async { write(gateway, port, text).await?.next().await?.ok() };
    let reply = timeout(PATIENCE, reply).await.ok()??;
    let reply = String::from_utf8_lossy(&reply);
    Some(reply.split_once("MSA|")?.1.get(..2)?.to_owned())
}

pub(super) async fn send_until_accepted(hospital: &Hospital, port: u16, text: &str) {
    loop {
        // When two gateways concurrently match indistinguishable application replies by counting them, the replies stay
        // overdue. So after the faults, send everything to one gateway.
        let is_sticky = hospital.plan.is_ambiguous() && hospital.phase.get() >= Phase::Draining;
        let gateway = if is_sticky {
            0
        } else {
            hospital.draw(0..GATEWAYS.len() as u64) as usize
        };
        if let Some("AA" | "CA") = exchange(gateway, port, text).await.as_deref() {
            return;
        }
        hospital.pause(50..200).await;
    }
}
