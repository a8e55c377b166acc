//! Responds to a heartbeat without waiting for the disk.
//!
//! openraft responds only once all earlier entries are synced, so a short stall of the followers' disks would depose a
//! healthy leader. A response to a heartbeat has to show only that this node followed the leader after the heartbeat
//! was sent, and renewed its lease. The early response therefore says nothing about the log.

use super::handle::Raft;
use futures_util::{Stream, StreamExt, stream};
use openraft::alias::InstantOf;
use openraft::errors::Fatal;
use openraft::raft::StreamAppendResult;
use ordo_storage::{TypeConfig, Vote};
use std::future::ready;
use std::time::Duration;
use tokio::sync::oneshot;

type Answer = Result<StreamAppendResult<TypeConfig>, Fatal<TypeConfig>>;

/// A heartbeat's vote, and a time before it was passed to consensus.
pub(super) type Received = (Vote, InstantOf<TypeConfig>);

/// The first of `answers`, or an early response if that is late.
pub(super) fn answer(
    raft: Raft,
    answers: impl Stream<Item = Answer> + Send + 'static,
    received: oneshot::Receiver<Received>,
) -> impl Stream<Item = Answer> + Send {
    let first = async move {
        let mut answers = Box::pin(answers);
        tokio::select! {
            biased;
            answer = answers.next() => answer,
            Some(()) = accepted(&raft, received) => Some(Ok(Ok(None))),
        }
    };
    stream::once(first).filter_map(ready)
}

/// Returns `Some` if consensus has accepted the heartbeat after a part of the time that the leader waits.
async fn accepted(raft: &Raft, received: oneshot::Receiver<Received>) -> Option<()> {
    let (vote, at) = received.await.ok()?;
    tokio::time::sleep(Duration::from_millis(raft.config().heartbeat_interval) / 4).await;
    let follows = raft.with_raft_state(move |state| {
        *state.vote_ref() == vote && state.vote_last_modified() >= Some(at)
    });
    follows.await.ok()?.then_some(())
}
