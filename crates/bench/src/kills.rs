//! Kills the leader repeatedly, and measures the gap in deliveries after each kill.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result};
use ordo_cli_support::nodes::Nodes;
use ordo_client::Cluster;
use tokio::time::{Instant, sleep};

use super::latency::Latencies;
use super::progress::BenchProgress;

/// Time from the restart of a node until the next kill, long enough for the node to catch up.
const PAUSE: Duration = Duration::from_secs(3);
/// Time after a kill in which progress is ignored, because data that the killed leader had sent may still arrive. No
/// new leader is elected this quickly.
const GRACE_AFTER_KILL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Kills and restarts the leader `times` times, and records in `standstills` the time from each kill until a checkpoint
/// advances again. Returns only on error: after the last kill it stays pending while the measurement continues.
pub async fn kill_leaders(
    nodes: &mut Nodes,
    cluster: &Cluster,
    progress: &BenchProgress,
    times: u32,
    standstills: &mut Latencies,
) -> Result<Infallible> {
    for _ in 0..times {
        sleep(PAUSE).await;
        let leader = nodes.leader_other_than(0, cluster).await?;
        let killed = Instant::now();
        nodes.kill(leader).await?;
        sleep(GRACE_AFTER_KILL).await;
        let before = BenchProgress::read(&progress.done);
        while BenchProgress::read(&progress.done) == before {
            sleep(POLL_INTERVAL).await;
        }
        standstills.record(killed.elapsed());
        nodes.start(leader)?;
        let back = nodes.wait_up(leader, cluster).await;
        back.context("restarting a killed node")?;
    }
    std::future::pending().await
}
