//! The Outcome service, with which a producer waits for the outcome of its messages in a stage.
//!
//! The leader loops do the waiting (`leader/outcome_waits.rs`). The store is read only for messages that were rejected,
//! moved or finished by the time the wait ends.
//!
//! A caller that passes the answer on as the verdict accepts every message that is not rejected. The marks of those are
//! cleared through the log before the call returns, so that a later rejection leaves a dead letter.

use super::super::unary::methods;
use super::super::views::view_named;
use super::originals::{self, MOVES_MAX, ProcessingOutcome};
use crate::access::Caller;
use crate::calls::arguments::unknown_interface;
use crate::calls::change::propose;
use crate::calls::leadership::{not_leader, require_leadership, stopped};
use crate::context::Context;
use crate::leader::{Event, OutcomeWait, StageProgress, WaitKey};
use ordo_core::{Command, FeatureLevel, ForgoVerdicts, InterfaceId, MessageId, Sequence};
use ordo_storage::StateView;
use ordo_wire::limits::{AWAITED_MESSAGES_MAX, STAGE_WAIT_MS_MAX};
use ordo_wire::request::{name_of, sequence_of, uuid_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, StageOutcomeKind as Kind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use tonic::{Request, Response, Status};

/// Implements `OutcomeService`.
pub(crate) struct OutcomeHandler {
    context: Arc<Context>,
    /// A counter that gives each wait for a stage's outcome a unique key.
    waits: AtomicU64,
}

/// A message whose outcome an `AwaitStage` request is waiting for.
struct AwaitedStageMessage {
    message_id: MessageId,
    /// The sequence under which the producer knows the message.
    accepted_as: Sequence,
    /// The message's current sequence, which differs from `accepted_as` if the message was moved to the tail.
    sequence: Sequence,
    outcome: Option<v1::StageOutcome>,
    /// True if the message was marked as awaiting its verdict when the wait ended.
    is_marked: bool,
}

/// A guard that cancels a wait for a stage's outcome in the leader loops on drop, which happens on timeout or when the
/// caller disconnects.
struct WaitGuard<'a> {
    context: &'a Context,
    key: Option<WaitKey>,
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.context.machine.send(Event::EndWait(key));
        }
    }
}

ordo_wire::unary_methods!(OutcomeService, methods, OutcomeHandler);

impl OutcomeHandler {
    pub(crate) const fn new(context: Arc<Context>) -> Self {
        let waits = AtomicU64::new(0);
        Self { context, waits }
    }

    async fn await_stage(
        &self,
        request: Request<v1::AwaitStageRequest>,
    ) -> Result<Response<v1::AwaitStageResponse>, Status> {
        let caller = Caller::of(&request);
        let outcomes = self.outcomes(&caller, request.into_inner()).await;
        let outcomes = outcomes.map_err(|failure| failure.to_status())?;
        Ok(Response::new(v1::AwaitStageResponse { outcomes }))
    }

    async fn outcomes(
        &self,
        caller: &Caller,
        request: v1::AwaitStageRequest,
    ) -> Result<Vec<v1::StageOutcome>, Failure> {
        caller.check(&request.interface)?;
        let mut messages = messages_of(&request)?;
        let named = Some(request.stage).filter(|name| !name.is_empty());
        let stage = named.map(|name| name_of("stage", name)).transpose()?;
        let deadline = Instant::now() + Duration::from_millis(request.wait_ms);
        require_leadership(&self.context).await?;
        let view = view_named(&self.context, &request.interface).await?;
        let id = view
            .ok_or_else(|| unknown_interface(&request.interface))?
            .id;
        let is_verdict =
            request.is_verdict && self.context.proposer.level() >= FeatureLevel::AWAITED_VERDICTS;
        for _ in 0..MOVES_MAX {
            let open = messages.iter_mut();
            let open: Vec<_> = open.filter(|message| message.outcome.is_none()).collect();
            if open.is_empty() {
                break;
            }
            let sequences = open.iter().map(|message| message.sequence).collect();
            let progress = self.wait(id, stage.clone(), sequences, deadline).await?;
            self.decide(id, open, progress, is_verdict).await?;
        }
        if is_verdict {
            self.forgo_verdicts(id, &mut messages).await?;
        }
        let outcomes = messages.into_iter();
        let outcomes =
            outcomes.map(|message| message.outcome.unwrap_or_else(|| plain(Kind::Unknown)));
        Ok(outcomes.collect())
    }

    /// Clears the marks that are left, and then looks for rejections that came before that.
    async fn forgo_verdicts(
        &self,
        interface: InterfaceId,
        messages: &mut [AwaitedStageMessage],
    ) -> Result<(), Failure> {
        let marked = messages.iter_mut().filter(|message| message.is_marked);
        let marked: Vec<_> = marked.collect();
        if marked.is_empty() {
            return Ok(());
        }
        let sequences = marked.iter().map(|message| message.sequence).collect();
        let command = Command::ForgoVerdicts(ForgoVerdicts {
            interface,
            sequences,
        });
        propose(&self.context, None, command, Vec::new()).await?;
        self.read_histories(interface, marked, true).await
    }

    async fn wait(
        &self,
        interface: InterfaceId,
        stage: Option<String>,
        sequences: Vec<Sequence>,
        deadline: Instant,
    ) -> Result<Vec<(StageProgress, bool)>, Failure> {
        let context = &*self.context;
        let key = (interface, self.waits.fetch_add(1, Ordering::Relaxed));
        let (done, mut ended) = oneshot::channel();
        let wait = OutcomeWait {
            stage,
            sequences,
            done,
        };
        context.machine.send(Event::BeginWait(key, Box::new(wait)));
        let mut guard = WaitGuard {
            context,
            key: Some(key),
        };
        let progress = tokio::select! {
            biased;
            progress = &mut ended => {
                guard.key = None;
                progress
            }
            () = context.stop.cancelled() => return Err(stopped(context)),
            () = sleep_until(deadline) => {
                drop(guard);
                ended.await
            }
        };
        progress.map_err(|_| not_leader(context))
    }

    /// Sets each message's outcome from `progress`, reading the history where necessary. A message that was moved to
    /// the tail gets the new sequence instead, and is awaited again.
    async fn decide(
        &self,
        id: InterfaceId,
        messages: Vec<&mut AwaitedStageMessage>,
        progress: Vec<(StageProgress, bool)>,
        is_verdict: bool,
    ) -> Result<(), Failure> {
        let mut in_history = Vec::new();
        for (message, (progress, is_marked)) in messages.into_iter().zip(progress) {
            message.is_marked = is_marked;
            let kind = match progress {
                StageProgress::Pending => Kind::TimedOut,
                StageProgress::Delayed => Kind::Delayed,
                StageProgress::Busy => Kind::Busy,
                StageProgress::Done => Kind::Done,
                StageProgress::NotFinal if is_verdict && !is_marked => {
                    // The stage may have stopped being final after it rejected the message.
                    message.outcome = Some(plain(Kind::NotFinal));
                    in_history.push(message);
                    continue;
                }
                StageProgress::NotFinal => Kind::NotFinal,
                StageProgress::Unknown => Kind::Unknown,
                StageProgress::InHistory => {
                    in_history.push(message);
                    continue;
                }
            };
            message.outcome = Some(plain(kind));
        }
        self.read_histories(id, in_history, is_verdict).await
    }

    /// Sets each message's outcome from its history. An outcome that is already set stays unless the message was
    /// rejected, or may have been.
    async fn read_histories(
        &self,
        id: InterfaceId,
        in_history: Vec<&mut AwaitedStageMessage>,
        is_verdict: bool,
    ) -> Result<(), Failure> {
        if in_history.is_empty() {
            return Ok(());
        }
        let places = in_history.iter().map(|message| (id, message.accepted_as));
        let originals = originals::look_up(&self.context, places.collect()).await?;
        let are_known = self.are_known(id, &in_history).await?;
        for (message, is_known) in in_history.into_iter().zip(are_known) {
            let original = &originals[&(id, message.accepted_as)];
            let earlier = message.outcome.take();
            let unrejected = || Some(earlier.clone().unwrap_or_else(|| plain(Kind::Done)));
            message.outcome = match &original.fate {
                _ if is_verdict && original.is_left_to_operator() => unrejected(),
                // After a restore, or if the interface was created again, this sequence may belong to a different
                // message.
                ProcessingOutcome::Rejected(_) if !is_known => Some(plain(Kind::Unknown)),
                ProcessingOutcome::Rejected(reason) => Some(v1::StageOutcome {
                    kind: Kind::Rejected.into(),
                    reason: reason.clone(),
                }),
                ProcessingOutcome::Moved(copy) if *copy != message.sequence => {
                    message.sequence = *copy;
                    earlier.clone()
                }
                ProcessingOutcome::NotRejected
                | ProcessingOutcome::Reprocessed
                | ProcessingOutcome::Moved(_) => unrejected(),
                ProcessingOutcome::Unreadable => Some(plain(Kind::Unknown)),
            };
        }
        Ok(())
    }

    /// Returns for each message whether the state confirms that `message_id` was accepted under the sequence
    /// `accepted_as`.
    async fn are_known(
        &self,
        id: InterfaceId,
        messages: &[&mut AwaitedStageMessage],
    ) -> Result<Vec<bool>, Failure> {
        let sent = messages
            .iter()
            .map(|message| (message.message_id, message.accepted_as));
        let sent: Vec<_> = sent.collect();
        let ask = move |view: StateView<'_>| {
            let interface = view.state.interface(id);
            let is_known = |(message_id, sequence): &(MessageId, Sequence)| {
                interface.is_some_and(|interface| interface.all_of(*message_id).contains(sequence))
            };
            sent.iter().map(is_known).collect()
        };
        let known = self.context.machine.query(ask).await;
        known.map_err(|_| stopped(&self.context))
    }
}

fn plain(kind: Kind) -> v1::StageOutcome {
    v1::StageOutcome {
        kind: kind.into(),
        reason: String::new(),
    }
}

fn messages_of(request: &v1::AwaitStageRequest) -> Result<Vec<AwaitedStageMessage>, Failure> {
    let wait_ms = request.wait_ms;
    if wait_ms > STAGE_WAIT_MS_MAX {
        let text = format!("wait_ms is {wait_ms}; at most {STAGE_WAIT_MS_MAX} are allowed");
        return Err(Failure::field("wait_ms", text));
    }
    let count = request.messages.len();
    if count > AWAITED_MESSAGES_MAX {
        let text =
            format!("messages has {count} items; at most {AWAITED_MESSAGES_MAX} are allowed");
        return Err(Failure::field("messages", text));
    }
    let messages = request.messages.iter().map(|message| {
        let sequence = sequence_of("messages.sequence", message.sequence)?;
        Ok(AwaitedStageMessage {
            message_id: MessageId(uuid_of("messages.message_id", &message.message_id)?),
            accepted_as: sequence,
            sequence,
            outcome: None,
            is_marked: false,
        })
    });
    messages.collect()
}
