//! The laboratory. It does nothing that the guarantees list as beyond any sender: it drops what it has not read of an
//! abandoned connection, and files what it has committed within `affinity_ms`.

use super::plan::{IGNORED, Manner, Route, UNASKED, order_in};
use super::wards::send_until_accepted;
use super::{Hospital, ORDERS_PORT, OUTAGES, Order, Phase, RESULTS_PORT, WARDS, until};
use futures_util::{SinkExt, StreamExt};
use ordo_gateway::mllp::MllpCodec;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc};
use tokio::task::spawn_local;
use tokio::time::timeout;
use tokio_util::codec::Framed;
use turmoil::net::{TcpListener, TcpStream};

const SERVED_FEW: usize = 2;
/// Committed orders that may wait to be filed.
const UNFILED_MAX: usize = 30;

#[derive(Default)]
pub struct Lab {
    pub is_hung: Cell<bool>,
    /// Its database is down until then.
    pub down_until_ms: Cell<u64>,
    /// The replies to write on each open connection.
    links: RefCell<BTreeMap<u64, mpsc::UnboundedSender<String>>>,
    /// The numbers of each ward's orders, as they reached its machine.
    pub(super) arrived: RefCell<[Vec<u64>; WARDS]>,
    pub(super) filed: RefCell<[Vec<u64>; WARDS]>,
    pub(super) rejected: RefCell<BTreeSet<Order>>,
    pub(super) unfiled: Cell<usize>,
    /// Replies on connections of its own that no gateway has committed yet.
    pub(super) uncommitted: Cell<usize>,
    /// Connections that began during the faults and have carried nothing. If a gateway is killed before its `connect`
    /// returns, turmoil sends neither FIN nor RST, so the laboratory's end stays open.
    unproven: RefCell<BTreeSet<u64>>,
}

impl Lab {
    /// The number of open connections, without those that may be half open.
    pub fn connections(&self) -> usize {
        let unproven = self.unproven.borrow();
        self.links
            .borrow()
            .keys()
            .filter(|link| !unproven.contains(link))
            .count()
    }

    /// Ends all connections. What it has committed survives.
    pub fn restart(&self) {
        self.links.borrow_mut().clear();
    }

    fn close(&self, link: u64) {
        self.links.borrow_mut().remove(&link);
    }

    fn write(&self, link: u64, reply: String) {
        if let Some(replies) = self.links.borrow().get(&link) {
            // The connection may be ending.
            let _ = replies.send(reply);
        }
    }
}

pub(super) async fn run(hospital: Rc<Hospital>) -> turmoil::Result {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, ORDERS_PORT)).await?;
    for link in 1.. {
        let (stream, peer) = listener.accept().await?;
        hospital
            .notes
            .line(format_args!("lab: connection {link} from {}", peer.ip()));
        spawn_local(carry(Rc::clone(&hospital), link, stream));
    }
    Ok(())
}

/// The operating system's part of a connection, which goes on while the laboratory hangs.
async fn carry(hospital: Rc<Hospital>, link: u64, stream: TcpStream) {
    let lab = &hospital.lab;
    let (reply, mut replies) = mpsc::unbounded_channel();
    let (arrival, arrivals) = mpsc::unbounded_channel();
    lab.links.borrow_mut().insert(link, reply);
    if hospital.phase.get() == Phase::Faults {
        lab.unproven.borrow_mut().insert(link);
    }
    spawn_local(serve(Rc::clone(&hospital), link, arrivals));
    let mut connection = Framed::new(stream, MllpCodec::default());
    loop {
        tokio::select! {
            biased;
            reply = replies.recv() => match reply {
                Some(reply) => drop(connection.send(reply).await),
                None => break,
            },
            frame = connection.next() => {
                let Some(Ok(frame)) = frame else { break };
                lab.unproven.borrow_mut().remove(&link);
                let (ward, number) = order_in(&frame).expect("only orders are sent");
                hospital.notes.line(format_args!("lab: W{ward}/{number} arrives on {link}"));
                lab.arrived.borrow_mut()[ward].push(number);
                let _ = arrival.send((ward, number));
            }
        }
    }
    hospital
        .notes
        .line(format_args!("lab: connection {link} ends"));
    lab.close(link);
}

async fn serve(hospital: Rc<Hospital>, link: u64, mut arrivals: mpsc::UnboundedReceiver<Order>) {
    let Hospital { lab, plan, .. } = &*hospital;
    until(|| !plan.serves_few || lab.links.borrow().range(..link).count() < SERVED_FEW).await;
    let idle_max = Duration::from_secs(if plan.serves_few { 1 } else { 3_600 });
    let queue = Rc::new(Mutex::new(()));
    while let Ok(Some(order)) = timeout(idle_max, arrivals.recv()).await {
        until(|| !lab.is_hung.get() && lab.unfiled.get() < UNFILED_MAX).await;
        if plan.answers_everything() && !lab.links.borrow().contains_key(&link) {
            break;
        }
        let commits = matches!(plan.manner, Manner::CommitsFirst(_));
        if order.1 == IGNORED {
            continue;
        } else if hospital.notes.now_us() / 1_000 < lab.down_until_ms.get() {
            hospital.notes.count(OUTAGES);
            lab.write(
                link,
                reply(&hospital, order, if commits { "CE" } else { "AE" }, "") + "\rERR|||207|E",
            );
        } else {
            lab.unfiled.update(|count| count + 1);
            let queue = if plan.is_concurrent {
                Rc::default()
            } else {
                Rc::clone(&queue)
            };
            let filing = spawn_local(file(Rc::clone(&hospital), link, order, queue));
            if commits {
                lab.write(link, reply(&hospital, order, "CA", ""));
            } else if plan.closes_after_each {
                filing.await.expect("it is not aborted");
            }
        }
        if plan.closes_after_each {
            break;
        }
    }
    lab.close(link);
}

async fn file(hospital: Rc<Hospital>, link: u64, order: Order, queue: Rc<Mutex<()>>) {
    let Hospital { lab, plan, .. } = &*hospital;
    let (ward, number) = order;
    let turn = queue.lock().await;
    hospital.pause(0..200).await;
    drop(turn);
    let is_silent = !plan.answers_everything() && plan.modes[ward] == UNASKED;
    let code = if !is_silent && number < IGNORED && (number + ward as u64) % 7 == 6 {
        lab.rejected.borrow_mut().insert(order);
        "AR"
    } else {
        lab.filed.borrow_mut()[ward].push(number);
        if plan.manner == Manner::AsRequested && plan.modes[ward] == "AL|NE" {
            "CA"
        } else {
            "AA"
        }
    };
    hospital
        .notes
        .line(format_args!("lab: W{ward}/{number} gets {code}"));
    lab.unfiled.update(|count| count - 1);
    match plan.manner {
        _ if is_silent => {}
        Manner::CommitsFirst(Route::Own) => {
            lab.uncommitted.update(|count| count + 1);
            send_until_accepted(
                &hospital,
                RESULTS_PORT,
                &reply(&hospital, order, code, "AL|NE"),
            )
            .await;
            lab.uncommitted.update(|count| count - 1);
        }
        Manner::CommitsFirst(Route::Newest) => {
            until(|| !lab.links.borrow().is_empty()).await;
            let newest = lab.links.borrow().keys().last().copied().unwrap_or(link);
            lab.write(newest, reply(&hospital, order, code, ""));
        }
        _ => lab.write(link, reply(&hospital, order, code, "")),
    }
}

fn reply(hospital: &Hospital, order: Order, code: &str, mode: &str) -> String {
    let ward = if hospital.plan.addresses_replies {
        order.0.to_string()
    } else {
        String::new()
    };
    let own_id = hospital.draw(0..u64::MAX);
    let id = hospital.plan.control_id(order);
    format!("MSH|^~\\&|LIS|LAB|HIS|W{ward}|20240101||ACK|{own_id}|P|2.5|||{mode}\rMSA|{code}|{id}")
}
