//! What precedes a measurement on a cluster that is not empty: the nodes finish the work that filling it has caused.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Serialize;
use tokio::time::sleep;

use super::report::{decimals, rounded};
use super::target::{Meter, Reading};

/// Looks in a row at which the nodes must be quiet.
const LOOKS: u32 = 4;
/// Share of a core from which a node is busy. A compaction's bytes are counted only when it ends.
const BUSY_SHARE: f64 = 0.25;
/// Time for which the nodes may stay busy before the measurement begins all the same.
const BUSY_MAX: Duration = Duration::from_secs(180);

/// How the cluster was filled.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Preload {
    /// Messages that passed through it before the measurement.
    pub messages: u64,
    /// Their number per second.
    pub msgs_s: f64,
    /// Afterwards, no node compacted or was busy for the time of `--settle`.
    pub settled: bool,
    /// Seconds from the last of them until the measurement.
    pub waited_s: f64,
}

impl Preload {
    /// Waits until the nodes have been quiet for the time `quiet`, after so many messages that `took` so long.
    pub async fn settle(
        meter: &Meter,
        quiet: Duration,
        messages: u64,
        took: Duration,
    ) -> Result<Self> {
        let start = Instant::now();
        let pause = quiet / LOOKS;
        let mut quiet_looks = 0;
        while quiet_looks < LOOKS && (quiet_looks > 0 || start.elapsed() < BUSY_MAX) {
            let begin = meter.begin().await?;
            sleep(pause).await;
            quiet_looks = if is_quiet(&meter.end(&begin).await?, pause) {
                quiet_looks + 1
            } else {
                0
            };
        }
        Ok(Self {
            messages,
            msgs_s: rounded(messages as f64 / took.as_secs_f64().max(f64::EPSILON)),
            settled: quiet_looks == LOOKS,
            waited_s: rounded(start.elapsed().as_secs_f64()),
        })
    }

    /// Says it in a line.
    pub fn text(&self) -> String {
        format!(
            "{} messages at {} per second; compactions {} after {} s",
            indicatif::HumanCount(self.messages),
            decimals(self.msgs_s),
            if self.settled {
                "had settled"
            } else {
                "had NOT settled"
            },
            decimals(self.waited_s)
        )
    }
}

fn is_quiet(used: &Reading, within: Duration) -> bool {
    let compacted: u64 = used.counts.compaction_bytes.iter().flatten().sum();
    let busy = within.mul_f64(BUSY_SHARE);
    compacted == 0 && used.usage.nodes().all(|node| node.cpu < busy)
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::step;
    use super::*;

    #[test]
    fn a_node_that_compacts_or_is_busy_has_not_settled() {
        let mut used = step().used;
        let second = Duration::from_secs(1);
        assert!(!is_quiet(&used, second));
        used.counts.compaction_bytes = vec![Some(0)];
        assert!(is_quiet(&used, second));
        assert!(!is_quiet(&used, second / 10));
    }
}
