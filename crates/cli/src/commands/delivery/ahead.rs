//! `ordo delivery received --ahead`: after a restore, records for each receiver that is ahead of the cluster which
//! messages it already has.

use anyhow::{Context, Result, bail, ensure};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ordo_client::Admin;
use ordo_client::proto::Held;
use ordo_operations::query::no_such_prefix;
use ordo_wire::units::counted;
use serde::Serialize;

use crate::commands::expected::ExpectedPlan;
use crate::exit::{ConflictError, NotFoundError};
use crate::output::Output;
use crate::views::{InterfaceSelector, instance};

/// Maximum number of calls in flight. The leader batches concurrent changes into one commit.
const CALLS_MAX: usize = 256;

/// The result of `ordo delivery received --ahead`, as counts of receivers. `ahead` is the sum of `marked`, `unrelated`
/// and `unfinished`.
#[derive(Debug, Default, Serialize)]
struct Counts {
    dry_run: bool,
    plan_id: String,
    ahead: u64,
    marked: u64,
    /// Receivers that were skipped because their position may be from another history (another restore, a revert or a
    /// clone).
    unrelated: u64,
    /// Receivers for which the messages that they already have may not have been recorded, because a call failed.
    unfinished: u64,
}

pub async fn run(
    admin: &Admin,
    output: Output,
    selection: InterfaceSelector<'_>,
    expected: &ExpectedPlan,
    dry_run: bool,
) -> Result<()> {
    let mut held = list_holds(admin, selection).await?;
    held.retain(|held| held.ahead.is_some());
    let plan_id = instance::plan_id(held.iter().map(|held| {
        let mark = (
            &held.destination,
            held.ahead.map(|ahead| ahead.through_sequence),
        );
        (held.instance.as_str(), instance::step(("received", mark)))
    }));
    expected.check(&plan_id)?;
    let mark = async |held: &Held, through| {
        if !dry_run {
            let interface = &held.interface;
            let destination = &held.destination;
            let admin = admin.clone().for_instance(interface, &held.instance);
            let marked = admin.mark_received(interface, destination, through).await;
            marked.with_context(|| {
                format!(
                    "stopped at destination {destination:?} of {interface:?}; repeat the command to continue"
                )
            })?;
        }
        Ok(())
    };
    let (counts, result) = mark_all(&held, mark).await;
    let counts = Counts {
        dry_run,
        plan_id,
        ..counts
    };
    output.done(&counts.summary(), &counts)?;
    if dry_run && counts.marked > 0 {
        ExpectedPlan::offer(output, &counts.plan_id);
    }
    result
}

/// Lists the holds on the selected interfaces. Fails if the name or prefix matches no interface.
async fn list_holds(admin: &Admin, selection: InterfaceSelector<'_>) -> Result<Vec<Held>> {
    match selection {
        InterfaceSelector::Name(name) => {
            admin.get_interface(name).await?;
            let mut held = admin.all_held(name).await?;
            held.retain(|held| held.interface == name);
            Ok(held)
        }
        InterfaceSelector::Prefix(prefix) => {
            let held = admin.all_held(prefix).await?;
            if held.is_empty()
                && !prefix.is_empty()
                && admin.all_interfaces(prefix).await?.is_empty()
            {
                bail!(NotFoundError(no_such_prefix(prefix)));
            }
            Ok(held)
        }
    }
}

/// Calls `mark`, which records the messages that a receiver already has, for each receiver that is ahead, except those
/// whose position is from another history. The result is an error if any receiver remains unmarked. After the first
/// failed call, no new call starts, but the calls in flight are awaited.
async fn mark_all(
    held: &[Held],
    mark: impl AsyncFn(&Held, u64) -> Result<()>,
) -> (Counts, Result<()>) {
    let (unrelated, related): (Vec<_>, Vec<_>) = (held.iter())
        .filter_map(|held| Some((held, held.ahead?)))
        .partition(|(_, ahead)| ahead.unrelated);
    let mut counts = Counts {
        ahead: (related.len() + unrelated.len()) as u64,
        unrelated: unrelated.len() as u64,
        ..Counts::default()
    };
    let mut waiting = (related.into_iter()).map(|(held, ahead)| mark(held, ahead.through_sequence));
    let mut calls: FuturesUnordered<_> = waiting.by_ref().take(CALLS_MAX).collect();
    let mut result = Ok(());
    while let Some(marked) = calls.next().await {
        if marked.is_ok() {
            counts.marked += 1;
        }
        result = result.and(marked);
        if result.is_ok() {
            calls.extend(waiting.next());
        }
    }
    counts.unfinished = counts.ahead - counts.unrelated - counts.marked;
    let result = result.and_then(|()| counts.check_unrelated());
    (counts, result)
}

impl Counts {
    fn summary(&self) -> String {
        if self.ahead == 0 {
            return "no receiver is ahead".to_owned();
        }
        format!(
            "{} {} of {} ahead of the cluster",
            if self.dry_run { "would mark" } else { "marked" },
            self.marked,
            counted(self.ahead, "receiver")
        )
    }

    fn check_unrelated(&self) -> Result<()> {
        ensure!(
            self.unrelated == 0,
            ConflictError(format!(
                "still held: {} whose position is from another restore, a revert or a clone, so the cluster cannot tell \
                 which messages it has; send everything after the checkpoint with `ordo delivery resume --ahead`. Only after \
                 another restore may you instead check at the receiver, and give the sequence with --through",
                counted(self.unrelated, "receiver")
            ))
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use std::cell::{Cell, RefCell};

    use ordo_client::proto::ReceiverAhead;

    use super::*;
    use crate::exit::Exit;

    fn ahead(through_sequence: u64, unrelated: bool) -> Held {
        Held {
            ahead: Some(ReceiverAhead {
                sequence: through_sequence + 5,
                through_sequence,
                unrelated,
                ..Default::default()
            }),
            ..Held::default()
        }
    }

    #[tokio::test]
    async fn receivers_are_marked_concurrently_except_those_of_another_restore() {
        let mut held = vec![Held::default(), ahead(7, true)];
        held.extend((0..25_000).map(|through| ahead(through, false)));
        let marks = RefCell::new(Vec::new());
        let started = Cell::new(0);
        let most = Cell::new(0);
        let mark = async |_: &Held, through| {
            started.set(started.get() + 1);
            most.set(most.get().max(started.get() - marks.borrow().len()));
            tokio::task::yield_now().await;
            marks.borrow_mut().push(through);
            Ok(())
        };
        let (counts, result) = mark_all(&held, mark).await;
        let mut marks = marks.into_inner();
        marks.sort_unstable();
        assert!(marks.into_iter().eq(0..25_000));
        assert!((2..=CALLS_MAX).contains(&most.get()), "{most:?}");
        assert_eq!((counts.unrelated, counts.unfinished), (1, 0));
        assert!(counts.summary().starts_with("marked 25000 of 25001 "));
        assert_eq!(Exit::of(&result.unwrap_err()), Exit::Conflict);
    }

    #[tokio::test]
    async fn no_call_starts_after_one_has_failed() {
        let held: Vec<_> = (0..1_000).map(|through| ahead(through, false)).collect();
        let mark = async |_: &Held, through| {
            ensure!(through != 0, "no quorum");
            Ok(())
        };
        let (counts, result) = mark_all(&held, mark).await;
        assert_eq!(result.unwrap_err().to_string(), "no quorum");
        let marked = CALLS_MAX as u64 - 1;
        assert_eq!((counts.marked, counts.unfinished), (marked, 1_000 - marked));
    }
}
