//! Fault injection for the HL7 demo: kills the leader, and takes one laboratory down for a few seconds.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use ordo_cli_support::nodes::Nodes;
use ordo_client::proto::Interface;
use ordo_client::{Admin, Cluster};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::super::screen::Screen;
use super::INTERFACES;
use super::routing::LABS;
use crate::lab::Lab;

/// How long the second laboratory stays down.
const LAB_DOWN: Duration = Duration::from_secs(4);
/// Minimum time from killing a node to restarting it.
const NODE_DOWN: Duration = Duration::from_secs(2);
/// Timeout for recovering from a fault: for a node to catch up, or for deliveries to resume.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The injected faults, and the time to recover from each.
#[derive(Debug, Serialize)]
pub struct Faults {
    #[serde(flatten)]
    leader: LeaderChange,
    #[serde(flatten)]
    lab: LabOutage,
}

#[derive(Debug, Serialize)]
struct LeaderChange {
    killed_node_id: u64,
    leader_id: u64,
    /// Time from killing the leader until another node is the leader.
    led_again_ms: u64,
    /// Time from killing the leader until a laboratory files the next message.
    delivered_again_ms: u64,
}

#[derive(Debug, Serialize)]
struct LabOutage {
    lab_down_ms: u64,
    /// Time from the laboratory's restart until it files the next message.
    lab_served_again_ms: u64,
}

/// Injects faults into a running demonstration.
pub struct FaultScript<'a> {
    pub cluster: &'a Cluster,
    pub admin: &'a Admin,
    pub screen: &'a Screen,
    /// Number of messages that the gateway has replied to so far. Reaches `total` at the end of the run.
    pub answered: watch::Receiver<u64>,
    pub total: u64,
}

impl FaultScript<'_> {
    /// Kills the leader after a third of the messages, and takes the second laboratory down after two thirds.
    pub async fn play(
        &self,
        nodes: &mut Nodes,
        [first, second]: &mut [Vec<Lab>; LABS.len()],
    ) -> Result<Faults> {
        let (leader, lab) =
            tokio::try_join!(self.kill_the_leader(nodes, first), self.close_a_lab(second))?;
        Ok(Faults { leader, lab })
    }

    /// Waits until the gateway has replied to at least `answered` messages.
    pub async fn wait_for(&self, answered: u64) -> Result<()> {
        self.answered
            .clone()
            .wait_for(|count| *count >= answered)
            .await
            .context("the simulated hospital stopped sending")?;
        Ok(())
    }

    /// Kills the leader, measures the failover, and restarts the killed node. Deliveries count as resumed once `lab`
    /// files another message.
    async fn kill_the_leader(&self, nodes: &mut Nodes, lab: &[Lab]) -> Result<LeaderChange> {
        self.wait_for(self.total.div_ceil(3)).await?;
        let killed = nodes.leader_other_than(0, self.cluster).await?;
        let pid = nodes.kill(killed).await?;
        let start = Instant::now();
        let before = filed(lab);
        self.screen.note(&format!(
            "node {killed} is the leader; its process {pid} gets SIGKILL"
        ));
        let leader = nodes.leader_other_than(killed, self.cluster).await?;
        let led_again = start.elapsed();
        self.screen.note(&format!(
            "node {leader} is the new leader, {} after the kill",
            seconds(led_again)
        ));
        self.wait_filed_beyond(before, lab, LABS[0]).await?;
        let delivered_again = start.elapsed();
        self.screen.note(&format!(
            "deliveries resumed {} after the kill",
            seconds(delivered_again)
        ));
        sleep(NODE_DOWN.saturating_sub(start.elapsed())).await;
        self.restart(nodes, killed).await?;
        Ok(LeaderChange {
            killed_node_id: killed,
            leader_id: leader,
            led_again_ms: milliseconds(led_again),
            delivered_again_ms: milliseconds(delivered_again),
        })
    }

    async fn restart(&self, nodes: &mut Nodes, id: u64) -> Result<()> {
        let start = Instant::now();
        nodes.start(id)?;
        nodes.wait_up(id, self.cluster).await?;
        let status = self.admin.cluster_status().await;
        let goal = status
            .context("reading the cluster's log position")?
            .committed_index;
        let caught_up = async {
            loop {
                if let Ok(status) = self.admin.cluster_status_of(&nodes.address(id)).await
                    && status.applied_index >= goal
                {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(RECOVERY_TIMEOUT, caught_up).await.is_err() {
            bail!(
                "node {id} did not catch up within {} s",
                RECOVERY_TIMEOUT.as_secs()
            );
        }
        let took = seconds(start.elapsed());
        self.screen.note(&format!(
            "node {id} restarted and caught up in {took}, through log index {goal}"
        ));
        Ok(())
    }

    /// Takes the second laboratory down for `LAB_DOWN`, and measures how soon its deliveries resume. The first
    /// laboratory keeps receiving messages.
    async fn close_a_lab(&self, lab: &mut [Lab]) -> Result<LabOutage> {
        self.wait_for((2 * self.total).div_ceil(3)).await?;
        let name = LABS[1];
        let start = Instant::now();
        for address in lab.iter_mut() {
            address.down().await;
        }
        self.screen
            .note(&format!("{name} is down for {} s", LAB_DOWN.as_secs()));
        sleep(LAB_DOWN * 3 / 4).await;
        self.explain(INTERFACES[0].0).await?;
        sleep(LAB_DOWN.saturating_sub(start.elapsed())).await;
        let all = interfaces(self.admin).await?;
        let before = filed(lab);
        for address in lab.iter_mut() {
            let opened = address.up().await;
            opened.with_context(|| format!("restarting {name}"))?;
        }
        let up = Instant::now();
        let lab_down_ms = milliseconds(start.elapsed());
        let missed = behind(&all, name);
        let other = behind(&all, LABS[0]);
        self.screen.note(&format!(
            "{name} is back, {missed} sequences behind; {} kept receiving and is {other} behind",
            LABS[0]
        ));
        self.wait_filed_beyond(before, lab, name).await?;
        self.screen.note(&format!(
            "deliveries to {name} resumed {} after its return",
            seconds(up.elapsed())
        ));
        Ok(LabOutage {
            lab_down_ms,
            lab_served_again_ms: milliseconds(up.elapsed()),
        })
    }

    /// Prints the output of `ordo why`.
    async fn explain(&self, name: &str) -> Result<()> {
        let why = self.admin.explain_interface(name).await;
        let why = why.with_context(|| format!("asking why {name} is waiting"))?;
        self.screen.note(&format!("$ ordo why {name}"));
        for sentence in why.sentences {
            self.screen.note(&sentence);
        }
        Ok(())
    }

    /// Waits until the laboratory has filed more than `before` messages, or until nothing is left to deliver to it.
    async fn wait_filed_beyond(&self, before: u64, lab: &[Lab], name: &str) -> Result<()> {
        let go_on = async {
            while filed(lab) <= before {
                let is_last = *self.answered.borrow() >= self.total;
                if is_last
                    && let Ok(all) = interfaces(self.admin).await
                    && behind(&all, name) == 0
                {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(RECOVERY_TIMEOUT, go_on)
            .await
            .with_context(|| format!("deliveries to {name} did not resume"))
    }
}

/// Returns the number of messages that a laboratory has filed, summed over its listeners (one per interface).
fn filed(lab: &[Lab]) -> u64 {
    lab.iter().map(|address| address.summary().filed()).sum()
}

/// Fetches the current state of every demo interface, including the checkpoints.
pub async fn interfaces(admin: &Admin) -> Result<Vec<Interface>> {
    let mut interfaces = Vec::new();
    for (name, _) in INTERFACES {
        let interface = admin.get_interface(name).await;
        interfaces.push(interface.with_context(|| format!("reading the checkpoint of {name}"))?);
    }
    Ok(interfaces)
}

/// Returns the number of sequences beyond the checkpoint of the destination `lab`, summed over all interfaces.
pub fn behind(interfaces: &[Interface], lab: &str) -> u64 {
    let behind = interfaces.iter().flat_map(|interface| {
        let destinations = interface.destinations.iter();
        destinations
            .filter(move |destination| destination.name == lab)
            .map(move |destination| interface.last_sequence - destination.checkpoint)
    });
    behind.sum()
}

fn seconds(duration: Duration) -> String {
    format!("{:.2} s", duration.as_secs_f64())
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
