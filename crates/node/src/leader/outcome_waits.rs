//! Tracks calls that wait until messages have left a stage, so that a gateway can tell the sender about a final
//! rejection.
//!
//! A wait is checked at the start, and then only in a round after something has happened on the interface: an effect, a
//! report, or the departure of a worker. A wait ends early if its messages are not expected to move soon, because an
//! outage must not push the backlog back into the senders. The waits are not replicated. They end when this node steps
//! down, and their callers ask the next leader.

use super::leader_view::LeaderView;
use ordo_core::{GiveUpCause, Interface, InterfaceId, OnReject, Sequence, StageNumber, Status};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::oneshot;

/// Maximum number of messages that all calls together may wait for.
const AWAITED_MAX: usize = 20_000;

/// Identifies a wait by its interface, and by a number that is unique on this node.
pub type WaitKey = (InterfaceId, u64);

/// A call that waits until some messages of one interface have left a stage.
pub struct OutcomeWait {
    /// The stage's name, or `None` for each message's last stage with `on_reject = final`.
    pub(crate) stage: Option<String>,
    pub(crate) sequences: Vec<Sequence>,
    /// Receives the progress of each message in `sequences` when the wait ends, and whether the message was then
    /// marked as awaiting its verdict.
    pub(crate) done: oneshot::Sender<Vec<(StageProgress, bool)>>,
}

/// A message's progress relative to the stage that a caller waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StageProgress {
    /// The message is in the awaited stage or an earlier one, and is not delayed.
    Pending,
    /// The message is pending, but is delayed by a pause, an outage, missing workers, a backoff or a deferral.
    Delayed,
    /// The message is pending, and the wait was refused because [`AWAITED_MAX`] was reached.
    Busy,
    /// The message has left the stage, and did not get a final rejection.
    Done,
    /// The message got a final rejection, or was parked, moved or finished, so the outcome must be read from the
    /// message's history.
    InHistory,
    /// Neither the awaited stage nor an earlier one has `on_reject = final`, or the interface has no such stage.
    NotFinal,
    /// The interface has no such message.
    Unknown,
}

/// The calls that are waiting on this leader for the outcomes of messages at a stage.
#[derive(Default)]
pub(super) struct OutcomeWaits {
    /// Each open wait, with the number of leading entries in `sequences` that are no longer awaited.
    open: BTreeMap<WaitKey, (OutcomeWait, usize)>,
    /// Total number of messages of all waits in `open`.
    awaited: usize,
    /// The open waits for stage outcomes that the leader loop checks in its next round.
    due: BTreeSet<WaitKey>,
}

impl OutcomeWaits {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn begin(&mut self, view: &LeaderView<'_>, key: WaitKey, wait: OutcomeWait) {
        self.awaited += wait.sequences.len();
        self.open.insert(key, (wait, 0));
        if self.awaited > AWAITED_MAX {
            self.end(view, key, StageProgress::Busy);
        } else {
            self.check(view, key);
        }
    }

    /// Ends a wait that is still open. Messages that are still pending are reported as `pending_as`.
    pub(super) fn end(&mut self, view: &LeaderView<'_>, key: WaitKey, pending_as: StageProgress) {
        let Some((wait, settled)) = self.open.remove(&key) else {
            return;
        };
        self.awaited -= wait.sequences.len();
        let progress = wait.sequences.iter().enumerate().map(|(at, sequence)| {
            match progress_of(view, key.0, wait.stage.as_deref(), *sequence) {
                // The message was delayed at an earlier check, and the delay has ended while the call waited for later
                // messages.
                StageProgress::Pending if at < settled => StageProgress::Delayed,
                StageProgress::Pending => pending_as,
                progress => progress,
            }
        });
        let interface = view.state.interface(key.0);
        let marks = wait.sequences.iter().map(|sequence| {
            interface.is_some_and(|interface| interface.is_verdict_awaited(*sequence))
        });
        let progress = progress.zip(marks).collect();
        // The caller may have disconnected.
        let _ = wait.done.send(progress);
    }

    /// Marks the open waits for stage outcomes on these interfaces to be checked in the leader loop's next round.
    pub(super) fn mark_due(&mut self, interfaces: impl Iterator<Item = InterfaceId>) {
        if self.is_empty() {
            return;
        }
        for interface in interfaces {
            let waits = self.open.range((interface, 0)..=(interface, u64::MAX));
            self.due.extend(waits.map(|(key, _)| *key));
        }
    }

    /// Marks every open wait for a stage outcome to be checked in the leader loop's next round.
    pub(super) fn mark_all_due(&mut self) {
        self.due.extend(self.open.keys());
    }

    pub(super) fn check_due(&mut self, view: &LeaderView<'_>) {
        while let Some(key) = self.due.pop_first() {
            self.check(view, key);
        }
    }

    fn check(&mut self, view: &LeaderView<'_>, key: WaitKey) {
        let Some((wait, settled)) = self.open.get_mut(&key) else {
            return;
        };
        let is_settled = |sequence: &&Sequence| {
            progress_of(view, key.0, wait.stage.as_deref(), **sequence) != StageProgress::Pending
        };
        let left = wait.sequences[*settled..].iter();
        *settled += left.take_while(is_settled).count();
        if *settled == wait.sequences.len() {
            self.end(view, key, StageProgress::Pending);
        }
    }
}

fn progress_of(
    view: &LeaderView<'_>,
    id: InterfaceId,
    stage: Option<&str>,
    sequence: Sequence,
) -> StageProgress {
    let interface = view.state.interface(id);
    let Some(interface) = interface.filter(|interface| sequence <= interface.last_sequence) else {
        return StageProgress::Unknown;
    };
    let named = stage.map(|name| final_stage(interface, name));
    if named == Some(None) && !interface.config.has_verdicts() {
        return StageProgress::NotFinal;
    }
    // Even if the named stage is the wrong one, another may have rejected the message.
    let Some(slot) = interface.slot(sequence) else {
        return StageProgress::InHistory;
    };
    if slot.status == Status::Parked || slot.given_up() == Some(GiveUpCause::Rejected) {
        return StageProgress::InHistory;
    }
    let awaited = match named {
        Some(None) => return StageProgress::NotFinal,
        Some(awaited) => awaited,
        None => interface.verdict_stage(slot),
    };
    let stages = interface.stages_left(slot);
    let last = stages.iter().position(|stage| Some(*stage) == awaited);
    let (Some(last), Status::Pending) = (last, slot.status) else {
        return StageProgress::Done;
    };
    let is_down = |stage: &StageNumber| {
        interface.outage(*stage).is_some()
            || view.lacks_workers(interface.stage_name(*stage), &interface.name)
    };
    if interface.is_work_stopped()
        || interface.quarantined().is_some()
        || interface.is_delayed(slot, view.cluster_time())
        || stages[..=last].iter().any(is_down)
    {
        StageProgress::Delayed
    } else {
        StageProgress::Pending
    }
}

/// Returns the number of the named stage, if that stage or an earlier one has `on_reject = final`.
fn final_stage(interface: &Interface, name: &str) -> Option<StageNumber> {
    let config = &interface.config;
    let last = config.stages.iter().position(|stage| stage.name == name)?;
    let mut stages = config.stages[..=last].iter();
    if stages.any(|stage| stage.on_reject == OnReject::Final) {
        config.stage_number(name)
    } else {
        None
    }
}
