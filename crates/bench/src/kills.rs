//! Kills the leader again and again, and measures for how long nothing is delivered.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result};
use ordo_cli_support::nodes::Nodes;
use ordo_client::Cluster;
use tokio::time::{Instant, sleep};

use super::latency::Latencies;
use super::progress::Progress;

/// Time between the return of a node and the next kill: it has caught up by then.
const PAUSE: Duration = Duration::from_secs(3);
/// Time in which what the killed node had sent still arrives. No other node leads as early as that.
const ECHO: Duration = Duration::from_millis(100);
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// Kills the leader `times` times, and records how long it took each time until a checkpoint moved again. Never returns
/// but with an error, since the measurement goes on.
pub async fn kill_leaders(
    nodes: &mut Nodes,
    cluster: &Cluster,
    progress: &Progress,
    times: u32,
    standstills: &mut Latencies,
) -> Result<Infallible> {
    for _ in 0..times {
        sleep(PAUSE).await;
        let leader = nodes.leader_other_than(0, cluster).await?;
        let killed = Instant::now();
        nodes.kill(leader).await?;
        sleep(ECHO).await;
        let before = Progress::read(&progress.done);
        while Progress::read(&progress.done) == before {
            sleep(LOOK_EVERY).await;
        }
        standstills.record(killed.elapsed());
        nodes.start(leader)?;
        let back = nodes.wait_up(leader, cluster).await;
        back.context("restarting a killed node")?;
    }
    std::future::pending().await
}
