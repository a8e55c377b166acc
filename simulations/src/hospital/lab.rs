//! The simulated receivers: a laboratory, a second laboratory and an archive. The laboratory avoids the behaviors that
//! the guarantees list as beyond any sender's control: it drops unread data of an abandoned connection, and files
//! (processes) committed orders within `affinity_ms`.

use super::plan::{
    FilingDiscipline, Habits, IGNORED, LabReplyRoute, LabReplyStyle, UNASKED, mode_in, order_in,
};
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
/// The maximum number of lab orders that the laboratory has committed (CA) but not yet processed.
const UNFILED_MAX: usize = 30;

#[derive(Default)]
pub struct Lab {
    pub is_hung: Cell<bool>,
    /// The simulated time until which the laboratory's database is down.
    pub down_until_ms: Cell<u64>,
    /// A lab order that the laboratory will, on one occasion, commit (CA) without processing it.
    pub(super) loses: Cell<Option<Order>>,
    /// Connections numbered up to and including this one silently drop everything that arrives.
    pub(super) dead_through: Cell<u64>,
    pub(super) accepted: Cell<u64>,
    /// The numbers of the connections to the second laboratory.
    of_second: RefCell<BTreeSet<u64>>,
    /// The lock that serializes the laboratory's processing of orders, if it processes them in the order of its commits
    /// (CA).
    queue: Rc<Mutex<()>>,
    /// The channel for writing replies to each open connection, keyed by connection number.
    links: RefCell<BTreeMap<u64, mpsc::UnboundedSender<String>>>,
    /// For each ward, the order numbers in the sequence in which they reached the laboratory's machine.
    pub(super) arrived: RefCell<[Vec<u64>; WARDS]>,
    pub(super) filed: RefCell<[Vec<u64>; WARDS]>,
    pub(super) archived: RefCell<[Vec<u64>; WARDS]>,
    pub(super) rejected: RefCell<BTreeSet<Order>>,
    /// The orders that arrived on each connection, as (connection number, order number).
    carried: RefCell<BTreeSet<(u64, u64)>>,
    /// The connections that have carried a reply which was recognizably for another connection's order.
    saw_stray_reply: RefCell<BTreeSet<u64>>,
    /// The order numbers whose replies no gateway can attribute to the right ward.
    pub(super) confusable: RefCell<BTreeSet<u64>>,
    pub(super) unfiled: Cell<usize>,
    /// The number of replies that the laboratory sends over connections that it opens itself, and that no gateway has
    /// acknowledged with a commit (CA) yet.
    pub(super) uncommitted: Cell<usize>,
    /// Connections that were opened during fault injection and have carried no data. If a gateway is killed before its
    /// `connect` returns, turmoil sends neither FIN nor RST, so the laboratory's end stays open.
    unproven: RefCell<BTreeSet<u64>>,
}

impl Lab {
    /// Returns the number of open connections, excluding those that may be half open.
    pub fn connections(&self) -> usize {
        let unproven = self.unproven.borrow();
        self.links
            .borrow()
            .keys()
            .filter(|link| !unproven.contains(link))
            .count()
    }

    /// Simulates a restart of the laboratory, which closes all connections. Committed orders survive.
    pub fn restart(&self) {
        self.links.borrow_mut().clear();
    }

    fn close(&self, link: u64) {
        self.links.borrow_mut().remove(&link);
    }

    /// Records a reply that names no ward and is sent on a connection other than its order's. A gateway will inevitably
    /// mistake the reply for another order's if that connection has carried the same control id and no earlier stray
    /// reply has warned the gateway.
    fn note_stray_reply(&self, link: u64, number: u64) {
        if !self.carried.borrow().contains(&(link, number)) {
            self.saw_stray_reply.borrow_mut().insert(link);
        } else if !self.saw_stray_reply.borrow().contains(&link) {
            self.confusable.borrow_mut().insert(number);
        }
    }

    fn write(&self, link: u64, reply: String) {
        if let Some(replies) = self.links.borrow().get(&link) {
            // The send fails if the connection is closing, which loses the reply.
            let _ = replies.send(reply);
        }
    }
}

/// A lab order that has arrived, with its acknowledgment mode (MSH-15 and MSH-16).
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

/// Reads orders from a connection and writes replies to it. This models the operating system's socket buffers, so it
/// continues while the laboratory application hangs.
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
        // Ignore errors: the next read detects a closed connection.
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
        let commits = matches!(habits.manner, LabReplyStyle::CommitsFirst(_));
        if order.1 == IGNORED {
            continue;
        } else if lab.loses.get() == Some(order) {
            lab.loses.set(None);
            lab.write(link, reply(&hospital, order, "CA", ""));
        } else if hospital.notes.now_us() / 1_000 < lab.down_until_ms.get() {
            hospital.notes.count(OUTAGES);
            // The laboratory does not take this copy, which a look-ahead may have sent out of turn.
            let arrived = &mut lab.arrived.borrow_mut()[order.0];
            if let Some(copy) = arrived.iter().rposition(|number| *number == order.1) {
                arrived.remove(copy);
            }
            lab.write(
                link,
                reply(&hospital, order, if commits { "CE" } else { "AE" }, "") + "\rERR|||207|E",
            );
        } else {
            lab.unfiled.update(|count| count + 1);
            let queue = match habits.filing {
                FilingDiscipline::Concurrently => Rc::default(),
                FilingDiscipline::ByConnection => Rc::clone(&queue),
                FilingDiscipline::InCommitOrder => Rc::clone(&lab.queue),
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
        if habits.manner == LabReplyStyle::CommitsOnly
            || (habits.manner == LabReplyStyle::AsRequested && mode == "AL|NE")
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
        LabReplyStyle::CommitsFirst(LabReplyRoute::Own) => {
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
        LabReplyStyle::CommitsFirst(LabReplyRoute::Newest) => {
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
