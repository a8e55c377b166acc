//! The laboratory, a second one and an archive. The laboratory does nothing that the guarantees list as beyond any sender: it drops what it has not read of an
//! abandoned connection, and files what it has committed within `affinity_ms`.

use super::plan::{Filing, Habits, IGNORED, Manner, Route, UNASKED, mode_in, order_in};
use super::wards::send_until_accepted;
use super::{
    ARCHIVE_PORT, Hospital, ORDERS_PORT, OUTAGES, Order, Phase, RESULTS_PORT, SECOND_PORT, WARDS,
    until,
};
use futures_util::future::try_join_all;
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

pub(super) const FILING_MS_MAX: u64 = 200;
const SERVED_FEW: usize = 2;
/// Committed orders that may wait to be filed.
const UNFILED_MAX: usize = 30;

#[derive(Default)]
pub struct Lab {
    pub is_hung: Cell<bool>,
    /// Its database is down until then.
    pub down_until_ms: Cell<u64>,
    /// It commits this order once without filing it.
    pub(super) loses: Cell<Option<Order>>,
    /// The connections through this number carry nothing any more.
    pub(super) dead_through: Cell<u64>,
    pub(super) accepted: Cell<u64>,
    /// The connections to the second laboratory.
    of_second: RefCell<BTreeSet<u64>>,
    /// The queue of a laboratory that files in the order of its commits.
    queue: Rc<Mutex<()>>,
    /// The replies to write on each open connection.
    links: RefCell<BTreeMap<u64, mpsc::UnboundedSender<String>>>,
    /// The numbers of each ward's orders, as they reached its machine.
    pub(super) arrived: RefCell<[Vec<u64>; WARDS]>,
    pub(super) filed: RefCell<[Vec<u64>; WARDS]>,
    pub(super) archived: RefCell<[Vec<u64>; WARDS]>,
    pub(super) rejected: RefCell<BTreeSet<Order>>,
    /// The numbers of the orders that each connection has carried.
    carried: RefCell<BTreeSet<(u64, u64)>>,
    /// The connections on which a reply has shown that it is for another connection's order.
    tangled: RefCell<BTreeSet<u64>>,
    /// The numbers of the orders whose replies no gateway can tell apart.
    pub(super) confusable: RefCell<BTreeSet<u64>>,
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

    /// Notes a reply that names no ward, and goes to a connection other than its order's. If that connection has carried
    /// an order with the same control id, and nothing has shown yet that replies stray, the reply looks like that order's.
    fn note_stray_reply(&self, link: u64, number: u64) {
        if !self.carried.borrow().contains(&(link, number)) {
            self.tangled.borrow_mut().insert(link);
        } else if !self.tangled.borrow().contains(&link) {
            self.confusable.borrow_mut().insert(number);
        }
    }

    fn write(&self, link: u64, reply: String) {
        if let Some(replies) = self.links.borrow().get(&link) {
            // The connection may be ending.
            let _ = replies.send(reply);
        }
    }
}

/// An order, and its MSH-15 and MSH-16.
type Arrival = (Order, String);

pub(super) async fn run(hospital: Rc<Hospital>) -> turmoil::Result {
    try_join_all([ORDERS_PORT, SECOND_PORT, ARCHIVE_PORT].map(|port| listen(&hospital, port)))
        .await?;
    Ok(())
}

async fn listen(hospital: &Rc<Hospital>, port: u16) -> turmoil::Result {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
    loop {
        let (stream, peer) = listener.accept().await?;
        hospital.lab.accepted.update(|count| count + 1);
        let link = hospital.lab.accepted.get();
        hospital.notes.line(format_args!(
            "lab: connection {link} from {} to {port}",
            peer.ip()
        ));
        spawn_local(carry(Rc::clone(hospital), port, link, stream));
    }
}

/// The operating system's part of a connection, which goes on while the laboratory hangs.
async fn carry(hospital: Rc<Hospital>, port: u16, link: u64, stream: TcpStream) {
    let lab = &hospital.lab;
    let (reply, mut replies) = mpsc::unbounded_channel();
    let (arrival, arrivals) = mpsc::unbounded_channel();
    if port == ARCHIVE_PORT {
        return archive(&hospital, stream).await;
    }
    if port == SECOND_PORT {
        lab.of_second.borrow_mut().insert(link);
    }
    lab.links.borrow_mut().insert(link, reply);
    if hospital.phase.get() == Phase::Faults {
        lab.unproven.borrow_mut().insert(link);
    }
    spawn_local(serve(
        Rc::clone(&hospital),
        hospital.plan.habits_at(port),
        link,
        arrivals,
    ));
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
                if link <= lab.dead_through.get() {
                    continue;
                }
                let (ward, number) = order_in(&frame).expect("only orders are sent");
                hospital.notes.line(format_args!("lab: W{ward}/{number} arrives on {link}"));
                lab.arrived.borrow_mut()[ward].push(number);
                lab.carried.borrow_mut().insert((link, number));
                let _ = arrival.send(((ward, number), mode_in(&frame).unwrap_or_default().to_owned()));
            }
        }
    }
    hospital
        .notes
        .line(format_args!("lab: connection {link} ends"));
    lab.close(link);
}

async fn archive(hospital: &Hospital, stream: TcpStream) {
    let mut connection = Framed::new(stream, MllpCodec::default());
    while let Some(Ok(frame)) = connection.next().await {
        let order = order_in(&frame).expect("only orders are sent");
        hospital.lab.archived.borrow_mut()[order.0].push(order.1);
        // The next read notices an end.
        let _ = connection.send(reply(hospital, order, "CA", "")).await;
    }
}

async fn serve(
    hospital: Rc<Hospital>,
    habits: Habits,
    link: u64,
    mut arrivals: mpsc::UnboundedReceiver<Arrival>,
) {
    let lab = &hospital.lab;
    until(|| !habits.serves_few || lab.links.borrow().range(..link).count() < SERVED_FEW).await;
    let idle_max = Duration::from_secs(if habits.serves_few { 1 } else { 3_600 });
    let queue = Rc::new(Mutex::new(()));
    while let Ok(Some((order, mode))) = timeout(idle_max, arrivals.recv()).await {
        until(|| !lab.is_hung.get() && lab.unfiled.get() < UNFILED_MAX).await;
        if habits.answers_everything() && !lab.links.borrow().contains_key(&link) {
            break;
        }
        let commits = matches!(habits.manner, Manner::CommitsFirst(_));
        if order.1 == IGNORED {
            continue;
        } else if lab.loses.get() == Some(order) {
            lab.loses.set(None);
            lab.write(link, reply(&hospital, order, "CA", ""));
        } else if hospital.notes.now_us() / 1_000 < lab.down_until_ms.get() {
            hospital.notes.count(OUTAGES);
            lab.write(
                link,
                reply(&hospital, order, if commits { "CE" } else { "AE" }, "") + "\rERR|||207|E",
            );
        } else {
            lab.unfiled.update(|count| count + 1);
            let queue = match habits.filing {
                Filing::Concurrently => Rc::default(),
                Filing::ByConnection => Rc::clone(&queue),
                Filing::InCommitOrder => Rc::clone(&lab.queue),
            };
            let filing = spawn_local(file(
                Rc::clone(&hospital),
                habits,
                link,
                (order, mode),
                queue,
            ));
            if commits {
                lab.write(link, reply(&hospital, order, "CA", ""));
            } else if habits.closes_after_each {
                filing.await.expect("it is not aborted");
            }
        }
        if habits.closes_after_each {
            break;
        }
    }
    lab.close(link);
}

async fn file(
    hospital: Rc<Hospital>,
    habits: Habits,
    link: u64,
    (order, mode): Arrival,
    queue: Rc<Mutex<()>>,
) {
    let lab = &hospital.lab;
    let (ward, number) = order;
    let turn = queue.lock().await;
    hospital.pause(0..FILING_MS_MAX).await;
    drop(turn);
    let is_silent = !habits.answers_everything() && mode == UNASKED;
    let code = if !is_silent && number < IGNORED && (number + ward as u64) % 7 == 6 {
        lab.rejected.borrow_mut().insert(order);
        "AR"
    } else {
        lab.filed.borrow_mut()[ward].push(number);
        if habits.manner == Manner::CommitsOnly
            || (habits.manner == Manner::AsRequested && mode == "AL|NE")
        {
            "CA"
        } else {
            "AA"
        }
    };
    hospital
        .notes
        .line(format_args!("lab: W{ward}/{number} gets {code}"));
    lab.unfiled.update(|count| count - 1);
    match habits.manner {
        _ if is_silent => {}
        Manner::CommitsFirst(Route::Own) => {
            lab.uncommitted.update(|count| count + 1);
            tokio::time::sleep(Duration::from_millis(habits.reply_delay_ms)).await;
            send_until_accepted(
                &hospital,
                RESULTS_PORT,
                &reply(&hospital, order, code, "AL|NE"),
            )
            .await;
            lab.uncommitted.update(|count| count - 1);
        }
        Manner::CommitsFirst(Route::Newest) => {
            let newest = || {
                lab.links
                    .borrow()
                    .keys()
                    .copied()
                    .rfind(|link| !lab.of_second.borrow().contains(link))
            };
            until(|| newest().is_some()).await;
            let newest = newest().unwrap_or(link);
            if newest != link && hospital.plan.is_ambiguous() {
                lab.note_stray_reply(newest, number);
            }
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
