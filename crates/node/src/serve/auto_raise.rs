//! Raises the cluster's feature level once every member has supported the higher level for [`RAISE_AFTER`].
//!
//! Each node counts that time for itself, and reports the remainder when it is polled. The leader raises when no member
//! has any time left, so neither an election nor a new member shortens the period in which an upgrade can be rolled back.
//! A node counts on its monotonic clock, because a wrong wall clock must not cause a change that cannot be undone. It
//! keeps the count in the file UPGRADE, so that regular restarts do not postpone the raise forever.

use super::resource_exchange::{every, members, next_tick};
use crate::calls::audit::Actor;
use crate::calls::change::propose;
use crate::context::Context;
use crate::identity::markers::Marker;
use crate::level::{AutoRaise, SUPPORTED};
use crate::membership::RaiseTime;
use ordo_core::{Command, FeatureLevel, RaiseLevel};
use ordo_wire::status::Failure;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Time for which every member must have supported a higher level before the leader raises to it.
const RAISE_AFTER: Duration = Duration::from_secs(24 * 3_600);
const COUNT_EVERY: Duration = Duration::from_millis(500);
/// Interval at which the count is saved, and so the most that a crash takes from it.
const SAVE_EVERY: Duration = Duration::from_secs(60);
/// Interval at which a leader without time left asks the other members whether the raise is due.
const TRY_EVERY: Duration = Duration::from_secs(5);

/// The file UPGRADE, which records how long this node has run while every member supported `level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SupportTime {
    level: u32,
    supported_ms: u64,
}

impl Marker for SupportTime {
    const FILE: &'static str = "UPGRADE";
}

impl SupportTime {
    const NONE: Self = Self {
        level: SUPPORTED,
        supported_ms: 0,
    };

    /// Counts the time `elapsed`, and returns this node's position on the raise. `levels` has the highest level that each
    /// other member supports, or `None` if the member has not reported one since this node started.
    fn count(&mut self, elapsed: Duration, levels: &[Option<u32>], is_enabled: bool) -> AutoRaise {
        if levels.iter().flatten().any(|level| *level < SUPPORTED) {
            // The upgrade is unfinished, or is being rolled back.
            *self = Self::NONE;
            return AutoRaise::NotPossible;
        }
        if levels.contains(&None) {
            return AutoRaise::NotPossible;
        }
        self.supported_ms = self.supported_ms.saturating_add(elapsed.as_millis() as u64);
        if is_enabled {
            AutoRaise::DueIn(RAISE_AFTER.saturating_sub(Duration::from_millis(self.supported_ms)))
        } else {
            AutoRaise::HeldBack
        }
    }
}

/// Counts down to the raise, and makes it on the leader. Ends when the cluster has this node's highest level, or when
/// `stop` is canceled.
pub(super) async fn run(context: Arc<Context>, stop: CancellationToken) {
    let levels = &context.peers.levels;
    let directory = context.identity.data_dir();
    let stored = SupportTime::read(directory).unwrap_or_else(|error| {
        tracing::warn!("the time until the feature level is raised starts again: {error}");
        None
    });
    let stored = stored.filter(|stored| stored.level == SUPPORTED);
    let mut time = stored.unwrap_or(SupportTime::NONE);
    let mut saved = time;
    let mut obstacle = String::new();
    let mut ticks = every(COUNT_EVERY);
    let [mut counted_at, mut saved_at, mut tried_at] = [Instant::now(); 3];
    while next_tick(&mut ticks, &stop).await {
        if levels.cluster.get().0 >= SUPPORTED {
            // A file that stays behind is harmless, because the next version ignores the count for another level.
            let _ = tokio::task::spawn_blocking(move || {
                SupportTime::remove(context.identity.data_dir())
            })
            .await;
            return;
        }
        let elapsed = std::mem::replace(&mut counted_at, Instant::now()).elapsed();
        let mut members = members(&context.raft);
        if members.remove(&context.config.node_id).is_none() {
            continue;
        }
        let supported: Vec<_> = members.keys().map(|id| levels.supported(*id)).collect();
        let position = time.count(elapsed, &supported, context.config.raft.auto_raise_level);
        levels.cluster.set_auto_raise(position);
        if time.supported_ms < saved.supported_ms
            || (time != saved && saved_at.elapsed() >= SAVE_EVERY)
        {
            save(&context, time).await;
            saved = time;
            saved_at = Instant::now();
        }
        if position == AutoRaise::DueIn(Duration::ZERO)
            && context.raft.is_leader()
            && tried_at.elapsed() >= TRY_EVERY
        {
            if let Some(Err(failure)) = stop.run_until_cancelled(raise(&context)).await
                && failure.text != obstacle
            {
                tracing::info!("{}", failure.text);
                obstacle = failure.text;
            }
            tried_at = Instant::now();
        }
    }
    if time != saved {
        save(&context, time).await;
    }
}

async fn save(context: &Arc<Context>, time: SupportTime) {
    let identity = Arc::clone(&context.identity);
    let written = tokio::task::spawn_blocking(move || time.write(identity.data_dir())).await;
    if let Ok(Err(error)) = written {
        tracing::warn!("the time until the feature level is raised was not saved: {error}");
    }
}

/// Raises the level if every other member agrees that the raise is due.
async fn raise(context: &Context) -> Result<FeatureLevel, Failure> {
    let actor = Actor::system(
        "upgrade",
        "every member has supported the level for 24 hours",
    );
    let commit = |level| {
        let command = Command::RaiseLevel(RaiseLevel { level });
        propose(context, Some(&actor), command, Vec::new())
    };
    context
        .cluster
        .raise_level(RaiseTime::WhenDue, commit)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);
    const UPGRADED: [Option<u32>; 2] = [Some(SUPPORTED); 2];

    #[test]
    fn only_the_time_since_the_last_member_was_upgraded_counts() {
        let mut time = SupportTime::NONE;
        let mut count = |hours, levels: &[_]| time.count(hours * HOUR, levels, true);
        assert_eq!(count(23, &UPGRADED), AutoRaise::DueIn(HOUR));
        // A member that has not answered yet may have any version.
        assert_eq!(count(5, &[Some(SUPPORTED), None]), AutoRaise::NotPossible);
        assert_eq!(count(0, &UPGRADED), AutoRaise::DueIn(HOUR));
        assert_eq!(
            count(0, &[Some(SUPPORTED - 1), None]),
            AutoRaise::NotPossible
        );
        assert_eq!(count(1, &UPGRADED), AutoRaise::DueIn(23 * HOUR));
        assert_eq!(count(30, &UPGRADED), AutoRaise::DueIn(Duration::ZERO));
    }

    #[test]
    fn a_level_is_held_back_only_if_it_could_be_raised() {
        let mut time = SupportTime::NONE;
        let older = [Some(SUPPORTED - 1)];
        assert_eq!(time.count(HOUR, &older, false), AutoRaise::NotPossible);
        assert_eq!(time.count(25 * HOUR, &UPGRADED, false), AutoRaise::HeldBack);
    }
}
