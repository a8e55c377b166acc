//! The faults that the shipping demo's script injects: it kills the leader, and closes the carrier for several
//! simulated days.

use std::time::Duration;

use anyhow::{Context, Result};
use axum::http::Method;
use ordo_cli_support::nodes::Nodes;
use ordo_client::Cluster;
use serde_json::json;
use tokio::time::sleep;

use super::super::screen::Screen;
use super::ORDERS;
use super::board::{Board, Progress};
use super::carrier::Books;
use super::json_client::JsonClient;

/// Minimum duration of the carrier's outage, in simulated days.
const CLOSED_DAYS: u32 = 3;

/// Kills the leader, waits for a new leader, and restarts the killed node one simulated day later.
pub async fn kill_the_leader(
    cluster: &Cluster,
    nodes: &mut Nodes,
    day: Duration,
    screen: &Screen,
) -> Result<()> {
    let killed = nodes.leader_other_than(0, cluster).await?;
    let pid = nodes.kill(killed).await?;
    screen.note(&format!(
        "node {killed} is the leader; its process {pid} gets SIGKILL"
    ));
    let leader = nodes.leader_other_than(killed, cluster).await?;
    screen.note(&format!("node {leader} is the new leader"));
    sleep(day).await;
    nodes.start(killed)?;
    nodes.wait_up(killed, cluster).await?;
    screen.note(&format!("node {killed} restarted"));
    Ok(())
}

/// Closes the carrier, and reopens it once `CLOSED_DAYS` have passed and at least one request has been refused.
pub async fn close_the_carrier(
    cluster: &Cluster,
    carrier: &JsonClient,
    day: Duration,
    screen: &Screen,
) -> Result<()> {
    let set_open = async |open: bool| {
        let body = json!(open);
        carrier
            .call_with_retries::<()>(Method::PUT, "/open", Some(&body))
            .await
    };
    set_open(false).await?;
    screen.note(&format!(
        "Bob's Post is closed for {CLOSED_DAYS} days; orders keep coming"
    ));
    sleep(day * CLOSED_DAYS).await;
    let turned_away = loop {
        let books: Books = carrier
            .call_with_retries(Method::GET, "/books", None)
            .await?;
        if books.turned_away > 0 {
            break books.turned_away;
        }
        sleep(day / 4).await;
    };
    // The call fails while the cluster has no leader. The demo then continues without the explanation.
    if let Ok(why) = cluster.admin().explain_interface(ORDERS).await {
        for sentence in why.sentences {
            screen.note(&format!("why {ORDERS}: {sentence}"));
        }
    }
    set_open(true).await?;
    screen.note(&format!(
        "Bob's Post is open again; it refused {turned_away} requests while closed"
    ));
    Ok(())
}

/// Waits until at least `count` orders are placed.
pub async fn wait_placed(board: &Board, count: u64) -> Result<()> {
    let mut orders = board.subscribe();
    let placed = orders.wait_for(|orders| {
        let placed = orders
            .iter()
            .filter(|order| order.progress > Progress::Open);
        placed.count() as u64 >= count
    });
    placed.await.context("waiting for orders")?;
    Ok(())
}
