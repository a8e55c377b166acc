//! After `--preload` has filled the cluster, waits for the nodes to finish the resulting compactions before the
//! measurement starts.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Serialize;
use tokio::time::sleep;

use super::report::{format_figure, rounded};
use super::target::{Meter, MeterReading};

/// Number of consecutive samples in which the nodes must be idle. Together the samples span the `--settle` time.
const QUIET_SAMPLES: u32 = 4;
/// Fraction of a core at which a node counts as busy. CPU usage is needed to detect a running compaction, whose bytes
/// are counted only when it ends.
const BUSY_SHARE: f64 = 0.25;
/// Maximum time to wait for busy nodes. The measurement then starts anyway.
const BUSY_MAX: Duration = Duration::from_secs(180);

/// Statistics of the `--preload` phase, which fills the cluster before the measurement.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Preload {
    /// Number of messages sent through the cluster before the measurement.
    pub messages: u64,
    /// Preloaded messages per second.
    pub msgs_s: f64,
    /// True if, after the preload, no node compacted or was busy for the whole `--settle` time.
    pub settled: bool,
    /// Seconds from the end of the preload until the start of the measurement.
    pub waited_s: f64,
}

impl Preload {
    /// Waits until the nodes have been idle for the duration `quiet`, or gives up if they are still busy after
    /// `BUSY_MAX`. `messages` and `took` are the size and duration of the preload, for the returned statistics.
    pub async fn settle(
        meter: &Meter,
        quiet: Duration,
        messages: u64,
        took: Duration,
    ) -> Result<Self> {
        let start = Instant::now();
        let pause = quiet / QUIET_SAMPLES;
        let mut quiet_looks = 0;
        while quiet_looks < QUIET_SAMPLES && (quiet_looks > 0 || start.elapsed() < BUSY_MAX) {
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
            settled: quiet_looks == QUIET_SAMPLES,
            waited_s: rounded(start.elapsed().as_secs_f64()),
        })
    }

    /// Formats the statistics as one human-readable line.
    pub fn text(&self) -> String {
        format!(
            "{} messages at {} per second; compactions {} after {} s",
            indicatif::HumanCount(self.messages),
            format_figure(self.msgs_s),
            if self.settled {
                "had settled"
            } else {
                "had NOT settled"
            },
            format_figure(self.waited_s)
        )
    }
}

fn is_quiet(used: &MeterReading, within: Duration) -> bool {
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
        let mut used = step().resources;
        let second = Duration::from_secs(1);
        assert!(!is_quiet(&used, second));
        used.counts.compaction_bytes = vec![Some(0)];
        assert!(is_quiet(&used, second));
        assert!(!is_quiet(&used, second / 10));
    }
}
