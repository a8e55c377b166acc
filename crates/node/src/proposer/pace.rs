//! Paces the submission of log entries that are not full.

use std::time::Duration;
use tokio::time::Instant;

/// Number of commands per entry at which pacing reaches the longest interval. Also the number of entries over which the
/// moving average of commands is taken.
const MANY: u32 = 8;
/// Maximum interval that pacing imposes between two entries.
const INTERVAL_MAX: Duration = Duration::from_millis(3);
/// The burst allowance: how far entries may run ahead of their paced schedule before one has to wait.
const BURST_ALLOWANCE: Duration = Duration::from_millis(10);

/// A rate limiter for entries that are not full, because an entry has a fixed cost on every node, whatever it holds.
/// Under steady load, commands accumulate a little longer. That halves the cost without adding latency, since less work
/// waits for a CPU core. The entries of a lone message fit in the burst allowance, and do not wait.
#[derive(Debug)]
pub(super) struct EntryPacer {
    /// Moving average of the time from submitting an entry until it is applied.
    latency: Duration,
    /// Moving average of the number of commands per entry, multiplied by [`MANY`].
    commands: u32,
    /// The time of the next entry in the paced schedule. The entry may be submitted up to `BURST_ALLOWANCE` earlier.
    due: Instant,
}

impl EntryPacer {
    pub fn new() -> Self {
        Self {
            latency: Duration::ZERO,
            commands: 0,
            due: Instant::now(),
        }
    }

    /// Returns how long an entry that is not full must wait, counted from `now`.
    pub fn wait(&self, now: Instant) -> Duration {
        let early = self.due.saturating_duration_since(now);
        early.saturating_sub(BURST_ALLOWANCE)
    }

    /// Records that an entry with this many commands was submitted. The next entry is scheduled one average commit
    /// latency later, or up to twice that if recent entries had many commands.
    pub fn sent(&mut self, now: Instant, commands: usize) {
        let commands = u32::try_from(commands).unwrap_or(MANY).min(MANY);
        self.commands = self.commands - self.commands / MANY + commands;
        let apart = self.latency + self.latency * self.commands / (MANY * MANY);
        // Full entries bypass pacing, and must not push the schedule far ahead. After any number of them, the next
        // command waits for one interval at most.
        self.due = self.due.clamp(now, now + BURST_ALLOWANCE) + apart.min(INTERVAL_MAX);
    }

    /// Records how long an entry took from submission until it was applied.
    pub fn applied(&mut self, took: Duration) {
        self.latency = (self.latency * 7 + took) / 8;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Entries that go out within a second if one with so many commands is always waiting, and every entry takes a
    /// millisecond.
    fn sent_while_busy(pace: &mut EntryPacer, mut now: Instant, commands: usize) -> u32 {
        let end = now + 1_000 * MS;
        let mut sent = 0;
        while now < end {
            now += pace.wait(now);
            pace.sent(now, commands);
            now += MS;
            pace.applied(MS);
            sent += 1;
        }
        sent
    }

    #[test]
    fn under_load_entries_keep_apart() {
        let sent = sent_while_busy(&mut EntryPacer::new(), Instant::now(), 100);
        assert!((490..=530).contains(&sent), "{sent} entries");
        let sent = sent_while_busy(&mut EntryPacer::new(), Instant::now(), 1);
        assert!((850..=950).contains(&sent), "{sent} entries");
    }

    #[test]
    fn entries_of_a_lone_message_do_not_wait() {
        let mut pace = EntryPacer::new();
        let mut now = Instant::now();
        for _ in 0..100 {
            for _ in 0..5 {
                assert_eq!(pace.wait(now), Duration::ZERO);
                pace.sent(now, 1);
                now += MS;
                pace.applied(MS);
            }
            now += 5 * MS;
        }
    }

    #[test]
    fn neither_a_slow_disk_nor_a_flood_delays_the_next_command_for_long() {
        let mut pace = EntryPacer::new();
        let now = Instant::now();
        for _ in 0..100 {
            pace.applied(1_000 * MS);
            pace.sent(now, 1);
        }
        assert_eq!(pace.wait(now), INTERVAL_MAX);
    }
}
