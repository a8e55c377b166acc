//! Raises the cluster's feature level once every member has supported the higher level for [`RAISE_AFTER_MS`].
//!
//! Each node counts that time for itself, and reports the remainder when it is polled. The leader raises when no member
//! has any time left, so neither an election nor a new member shortens the period in which an upgrade can be rolled back.
//! A node counts on its monotonic clock, because a wrong wall clock must not cause a change that cannot be undone.

pub(super) mod stored;

use super::resource_exchange::{every, members, next_tick};
use crate::calls::audit::Actor;
use crate::calls::change::propose;
use crate::context::Context;
use crate::level::{AutoRaise, HoldCause, SUPPORTED};
use crate::membership::RaiseTime;
use crate::raft::PeerSupport;
use ordo_core::{Command, FeatureLevel, RaiseLevel};
use ordo_storage::log::Log;
use ordo_wire::status::Failure;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Time for which every member must have supported a higher level before the leader raises to it. An upgrade that stays
/// unfinished for as long is reported.
const RAISE_AFTER_MS: u64 = 24 * 3_600_000;
const COUNT_EVERY: Duration = Duration::from_millis(500);
/// Interval at which the count is saved, and so the most that a crash takes from it.
const SAVE_EVERY: Duration = Duration::from_secs(60);
/// Interval at which a leader without time left asks the other members whether the raise is due.
const TRY_EVERY: Duration = Duration::from_secs(5);

/// The times that a node has counted while it was running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Countdown {
    /// The time for which every member has supported the level, and none has held it back.
    supported_ms: u64,
    /// The time for which a member has not supported the level.
    unfinished_ms: u64,
}

impl Countdown {
    /// Counts the time `elapsed`, and returns this node's position on the raise. `others` has what each other member has
    /// last reported, or `None` if the member has not answered since this node started.
    fn count(
        &mut self,
        elapsed: Duration,
        others: &[(u64, Option<PeerSupport>)],
        is_enabled: bool,
    ) -> AutoRaise {
        let elapsed_ms = elapsed.as_millis() as u64;
        let known = || others.iter().filter_map(|(id, peer)| Some((*id, (*peer)?)));
        if let Some((node_id, _)) = known().find(|(_, peer)| peer.level < SUPPORTED) {
            self.supported_ms = 0;
            self.unfinished_ms = self.unfinished_ms.saturating_add(elapsed_ms);
            return if self.unfinished_ms < RAISE_AFTER_MS {
                AutoRaise::NotPossible
            } else {
                AutoRaise::HeldBack(HoldCause::NotUpgraded { node_id })
            };
        }
        // Time under a hold does not count. Otherwise the first step of a rollback, which removes the setting, would
        // raise the level.
        let is_held = !is_enabled || known().any(|(_, peer)| peer.holds_back);
        if is_held {
            self.supported_ms = 0;
        }
        if known().count() < others.len() {
            return AutoRaise::NotPossible;
        }
        self.unfinished_ms = 0;
        if !is_enabled {
            AutoRaise::HeldBack(HoldCause::Setting)
        } else if is_held {
            AutoRaise::NotPossible
        } else {
            self.supported_ms = self.supported_ms.saturating_add(elapsed_ms);
            let left_ms = RAISE_AFTER_MS.saturating_sub(self.supported_ms);
            AutoRaise::DueIn(Duration::from_millis(left_ms))
        }
    }
}

/// Continues `countdown`, and makes the raise on the leader. Ends when the cluster has this node's highest level, or when
/// `stop` is canceled.
pub(super) async fn run(
    context: Arc<Context>,
    log: Log,
    mut countdown: Countdown,
    stop: CancellationToken,
) {
    let levels = &context.peers.levels;
    // This also removes a file that was not valid.
    let mut saved = save(&context, &log, countdown).await;
    let mut obstacle = String::new();
    let mut ticks = every(COUNT_EVERY);
    let [mut counted_at, mut tried_at] = [Instant::now(); 2];
    while next_tick(&mut ticks, &stop).await {
        if levels.cluster.get().0 >= SUPPORTED {
            countdown = Countdown::default();
            break;
        }
        let elapsed = std::mem::replace(&mut counted_at, Instant::now()).elapsed();
        let mut members = members(&context.raft);
        if members.remove(&context.config.node_id).is_none() {
            continue;
        }
        let others = members.keys().map(|id| (*id, levels.support_of(*id)));
        let others: Vec<_> = others.collect();
        let position = countdown.count(elapsed, &others, context.config.raft.auto_raise_level);
        levels.cluster.set_auto_raise(position);
        if countdown.supported_ms < saved.supported_ms
            || stored::term_of(&log) != saved.term
            || saved.at.elapsed() >= SAVE_EVERY
        {
            saved = save(&context, &log, countdown).await;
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
    save(&context, &log, countdown).await;
}

/// The parts of the last save that decide when the next one is needed.
struct LastSave {
    supported_ms: u64,
    term: u64,
    at: Instant,
}

async fn save(context: &Context, log: &Log, countdown: Countdown) -> LastSave {
    let identity = Arc::clone(&context.identity);
    let term = stored::term_of(log);
    // `spawn_blocking` fails only while the runtime shuts down.
    let _ = tokio::task::spawn_blocking(move || stored::save(identity.data_dir(), countdown, term))
        .await;
    LastSave {
        supported_ms: countdown.supported_ms,
        term,
        at: Instant::now(),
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
    use AutoRaise::{DueIn, HeldBack, NotPossible};

    const HOUR: Duration = Duration::from_secs(3_600);
    const UPGRADED: Option<PeerSupport> = peer(SUPPORTED, false);
    const OLDER: Option<PeerSupport> = peer(SUPPORTED - 1, false);
    const HOLDING: Option<PeerSupport> = peer(SUPPORTED, true);

    const fn peer(level: u32, holds_back: bool) -> Option<PeerSupport> {
        Some(PeerSupport { level, holds_back })
    }

    /// Each step has its hours, node 3's report, this node's setting, and the position that follows.
    fn check(steps: &[(u32, Option<PeerSupport>, bool, AutoRaise)]) {
        let mut countdown = Countdown::default();
        for (place, &(hours, third, is_enabled, expected)) in steps.iter().enumerate() {
            let position = countdown.count(hours * HOUR, &[(2, UPGRADED), (3, third)], is_enabled);
            assert_eq!(position, expected, "step {place}");
        }
    }

    #[test]
    fn only_the_time_since_the_last_member_was_upgraded_counts() {
        check(&[
            (23, UPGRADED, true, DueIn(HOUR)),
            // A member that has not answered yet may have any version.
            (5, None, true, NotPossible),
            (0, UPGRADED, true, DueIn(HOUR)),
            (0, OLDER, true, NotPossible),
            (1, UPGRADED, true, DueIn(23 * HOUR)),
            (30, UPGRADED, true, DueIn(Duration::ZERO)),
        ]);
    }

    #[test]
    fn a_whole_day_follows_the_end_of_a_hold_on_any_member() {
        check(&[
            (23, UPGRADED, true, DueIn(HOUR)),
            (72, UPGRADED, false, HeldBack(HoldCause::Setting)),
            (1, UPGRADED, true, DueIn(23 * HOUR)),
            (72, HOLDING, true, NotPossible),
            (1, UPGRADED, true, DueIn(23 * HOUR)),
        ]);
    }

    #[test]
    fn an_upgrade_that_stays_unfinished_for_a_day_holds_the_level_back() {
        let unfinished = HeldBack(HoldCause::NotUpgraded { node_id: 3 });
        check(&[
            (23, OLDER, false, NotPossible),
            (1, OLDER, true, unfinished),
            // As after a restart of this node.
            (0, None, true, NotPossible),
            (0, OLDER, true, unfinished),
            (1, UPGRADED, true, DueIn(23 * HOUR)),
            (1, OLDER, true, NotPossible),
        ]);
    }
}
