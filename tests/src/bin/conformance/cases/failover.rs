//! Clients whose leader dies, freezes or cannot be reached.

use super::watch::{first_events, require_events};
use crate::actors::{Events, Pending, Producer, all_accepted};
use crate::case::{Case, poll, with_stages};
use crate::protocol::{Delivery, Outcome, Subscription, Watched};
use crate::site::MEMBERS;
use anyhow::Result;
use ordo_client::proto::{ClusterProblemKind, MoveNodeRequest};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// A producer, two workers, a consumer and a watch on three interfaces with two stages. The consumer subscribes to two
/// of them by name, and owns the prefix of the third.
struct Traffic {
    interfaces: Vec<String>,
    producer: Producer,
    watch: Events<Watched>,
    received: Rc<RefCell<Vec<Delivery>>>,
    sent: usize,
}

impl Traffic {
    const STAGES: [&str; 2] = ["first", "second"];

    /// Returns when every client has a stream.
    async fn start(case: &Case) -> Result<Self> {
        let mut interfaces = Vec::new();
        for name in ["0", "1", "owned/0"] {
            interfaces.push(case.declare(name, with_stages(&Self::STAGES)).await?);
        }
        for _ in 0..2 {
            case.client.worker(&Self::STAGES, 4).await?.serve(|work| {
                let payload = format!("{} {}", work.contents.payload, work.stage);
                Ok(Outcome::complete_with(payload))
            });
        }
        let subscriptions = vec![
            Subscription::to(&interfaces[0]),
            Subscription::to(&interfaces[1]),
            Subscription::to_prefix(&format!("{}owned/", case.prefix)),
        ];
        let mut traffic = Self {
            received: case.client.consumer_with(subscriptions).await?.ack_all(),
            producer: case.client.producer().await?,
            watch: case.client.watch("0").await?,
            interfaces,
            sent: 0,
        };
        all_accepted(traffic.send(1)).await?;
        traffic.delivered(traffic.sent).await?;
        Ok(traffic)
    }

    /// Sends `count` messages to each interface.
    fn send(&mut self, count: usize) -> Vec<Pending> {
        self.sent += count * self.interfaces.len();
        let rounds = (0..count).flat_map(|_| &self.interfaces);
        let sends = rounds.flat_map(|interface| self.producer.send_many(interface, 1));
        sends.collect()
    }

    async fn delivered(&self, count: usize) -> Result<()> {
        poll("progress", &format!("{count} deliveries"), async || {
            let received = self.received.borrow();
            let ids: BTreeSet<_> = received.iter().map(|it| it.message_id).collect();
            (ids.len() >= count).then_some(())
        })
        .await
    }

    async fn require_watched(mut self, case: &Case) -> Result<()> {
        require_events(&mut self.watch, &first_events(case, self.sent).await?).await
    }
}

/// Two leaders are killed with messages at every step. Nothing is lost, doubled or reordered.
pub async fn leader_kills(case: &Case) -> Result<()> {
    let mut traffic = Traffic::start(case).await?;
    let mut nodes = case.site.nodes.lock().await;
    for _ in 0..2 {
        let leader = nodes.leader().await;
        let before = traffic.sent;
        let mut sends = traffic.send(15);
        traffic.delivered(before + 1).await?;
        sends.extend(traffic.send(5));
        nodes.nodes[leader].kill()?;
        sends.extend(traffic.send(5));
        all_accepted(sends).await?;
        nodes.nodes[leader].start()?;
        traffic.delivered(traffic.sent).await?;
        nodes.wait_up(leader).await;
    }
    traffic.require_watched(case).await
}

/// Clients leave a leader that keeps its connections open and responds to nothing.
pub async fn frozen_leader(case: &Case) -> Result<()> {
    let mut traffic = Traffic::start(case).await?;
    let leader = case.site.nodes.lock().await.leader().await;
    let mut sends = traffic.send(3);
    case.site.signal([leader], "STOP").await?;
    sends.extend(traffic.send(3));
    all_accepted(sends).await?;
    traffic.delivered(traffic.sent).await?;
    case.site.signal([leader], "CONT").await?;
    traffic.require_watched(case).await
}

/// A client tells the follower that redirects it that the leader does not respond, and goes on once it does. It knows
/// the follower by a DNS name.
pub async fn unreachable_leader(case: &Case) -> Result<()> {
    let interface = case.declare("0", with_stages(&[])).await?;
    let mut nodes = case.site.nodes.lock().await;
    let mut is_reported = false;
    // An election ends the fault, and the case begins again.
    while !is_reported {
        let place = nodes.leader().await;
        let leader = &nodes.nodes[place];
        let follower = (place + 1) % MEMBERS;
        let advertise = |public_address| {
            case.admin.move_node(MoveNodeRequest {
                node_id: leader.id,
                peer_address: leader.peer.to_string(),
                public_address,
            })
        };
        let nowhere = &case.site.addresses[MEMBERS];
        advertise(nowhere.clone()).await?;
        poll("progress", "the leader's new address", async || {
            let members = nodes.status(follower).await?.nodes;
            members.into_iter().find(|it| it.public_address == *nowhere)
        })
        .await?;
        let named = format!("localhost:{}", nodes.nodes[follower].public.port());
        let client = case.client_at(&[named], case.token_files()).await?;
        let sends = client.producer().await?.send_many(&interface, 1);
        is_reported = poll("unreachable_leader_is_reported", "a report", async || {
            let status = nodes.status(follower).await?;
            let mut problems = status.typed_problems.iter();
            let is_named = problems.any(|it| {
                it.kind() == ClusterProblemKind::ClientsCutOff && it.text.contains(&case.name)
            });
            (is_named || status.leader_id != leader.id).then_some(is_named)
        })
        .await?;
        advertise(leader.public.to_string()).await?;
        all_accepted(sends).await?;
    }
    case.client.consumer(&[&interface]).await?.ack_all();
    Ok(())
}

/// Messages that a leader has taken but not answered are replayed under their ids, in order and before newer ones.
pub async fn replay(case: &Case) -> Result<()> {
    let interface = case.declare("0", with_stages(&[])).await?;
    let producer = case.client.producer().await?;
    all_accepted(producer.send_many(&interface, 1)).await?;
    let mut nodes = case.site.nodes.lock().await;
    let leader = nodes.leader().await;
    let followers = (0..MEMBERS).filter(|place| *place != leader);
    for place in followers.clone() {
        nodes.nodes[place].signal("STOP")?;
    }
    let last_index = async || Some(nodes.status(leader).await?.last_log_index);
    let before = poll("progress", "the leader's status", last_index).await?;
    let mut sends = producer.send_many(&interface, 30);
    // A leader without a quorum stops appending after a while. The messages are replayed either way.
    let grown = async || last_index().await.filter(|index| *index > before);
    ordo_tests::within(std::time::Duration::from_secs(2), grown).await;
    nodes.nodes[leader].kill()?;
    sends.extend(producer.send_many(&interface, 15));
    // The followers now read what the leader had sent them, so some of the replays are duplicates.
    for place in followers {
        nodes.nodes[place].signal("CONT")?;
    }
    sends.extend(producer.send_many(&interface, 15));
    all_accepted(sends).await?;
    nodes.nodes[leader].start()?;
    case.client.consumer(&[&interface]).await?.ack_all();
    nodes.wait_up(leader).await;
    Ok(())
}
