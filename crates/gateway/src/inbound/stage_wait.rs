//! Delays the replies to a frame until its messages have left the stage that gives the verdict, so that a sender learns
//! of a final rejection.
//!
//! The messages are stored before the wait begins, so every outcome except a rejection leads to the usual acceptance. A
//! *marked* message's rejection would leave no dead letter, so it is accepted only after the cluster has confirmed that
//! the mark is gone. Nodes at feature level 9 mark nothing, and only a listener with `reply_after` waits there.
//!
//! The node ends a wait immediately if it knows that the stage is down. A stage that merely hangs is detected by the
//! timeout, and [`StallBreaker`] then keeps the listener's senders from waiting for that stage.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use ordo_client::proto::{StageOutcome, StageOutcomeKind as Kind};
use ordo_client::{CallError, Cluster};
use ordo_wire::limits::AWAITED_MESSAGES_MAX;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::LogThrottle;
use super::route::RETRY_PAUSE;
use super::stall::{StageWaitDecision, StallBreaker};
use super::verdicts::StageVerdict;
use crate::metrics::Metrics;

/// Maximum number of concurrent `AwaitStage` calls of a gateway. The calls share a connection, on which a node allows
/// 1,024 calls by default.
pub(crate) const WAITING_CALLS_MAX: usize = 512;
/// Maximum number of concurrent `AwaitStage` calls for one frame, whose messages may belong to many interfaces.
const FRAME_CALLS_MAX: usize = 32;

/// Waits for the outcomes of messages at a stage. This is the cluster, except in tests.
pub(crate) trait StageOutcomeSource: Send + Sync + 'static {
    /// Waits up to `limit` for `messages`, given as (id, sequence), to leave `stage`. See [`Cluster::verdicts`] if
    /// they `are_marked`, and otherwise [`Cluster::await_stage`].
    fn wait<'a>(
        &'a self,
        interface: &'a str,
        stage: &'a str,
        messages: &'a [(Uuid, u64)],
        limit: Duration,
        are_marked: bool,
    ) -> BoxFuture<'a, Result<Vec<StageOutcome>, CallError>>;
}

impl StageOutcomeSource for Cluster {
    fn wait<'a>(
        &'a self,
        interface: &'a str,
        stage: &'a str,
        messages: &'a [(Uuid, u64)],
        limit: Duration,
        are_marked: bool,
    ) -> BoxFuture<'a, Result<Vec<StageOutcome>, CallError>> {
        if are_marked {
            Box::pin(self.verdicts(interface, stage, messages, limit))
        } else {
            Box::pin(self.await_stage(interface, stage, messages, limit))
        }
    }
}

/// A stored message whose HL7 reply is delayed until a stage has processed it.
pub(super) struct AwaitedInboundMessage<'a> {
    /// The message's index in its frame.
    pub(super) index: usize,
    pub(super) interface: &'a str,
    pub(super) id: Uuid,
    pub(super) sequence: u64,
    pub(super) is_marked: bool,
}

/// Delays one listener's replies until the stage that gives the verdict has processed the messages.
pub(crate) struct StageWait {
    /// The stage that `reply_after` names, or empty for each interface's last stage with `on_reject = final`.
    stage: String,
    timeout: Duration,
    outcomes: Box<dyn StageOutcomeSource>,
    /// Limits the concurrent calls of all listeners together to [`WAITING_CALLS_MAX`].
    calls: Arc<Semaphore>,
    metrics: Metrics,
    stall: Mutex<StallBreaker>,
    warnings: LogThrottle,
    stop: CancellationToken,
    /// How long waits continue after `stop` is cancelled. This is at most half of the shutdown timeout, to leave time
    /// for writing the replies.
    grace: Duration,
    grace_end: OnceLock<Instant>,
}

impl StageWait {
    /// Creates the state for one listener. `shutdown` is how long the gateway keeps serving its connections after
    /// `stop` is cancelled.
    pub(crate) fn new(
        (stage, timeout): (Option<String>, Duration),
        outcomes: Box<dyn StageOutcomeSource>,
        calls: Arc<Semaphore>,
        metrics: Metrics,
        (stop, shutdown): (CancellationToken, Duration),
    ) -> Arc<Self> {
        Arc::new(Self {
            grace: timeout.min(shutdown / 2),
            stage: stage.unwrap_or_default(),
            timeout,
            outcomes,
            calls,
            metrics,
            stall: Mutex::default(),
            warnings: LogThrottle::default(),
            stop,
            grace_end: OnceLock::new(),
        })
    }

    /// Returns true if the listener has `reply_after`.
    pub(super) fn names_stage(&self) -> bool {
        !self.stage.is_empty()
    }

    /// Waits until the messages of one frame have left the stage, and returns their verdicts with their indexes in the
    /// frame. If the stage has recently timed out, it does not wait, and only clears the marks.
    pub(super) async fn verdicts(
        self: &Arc<Self>,
        messages: &[AwaitedInboundMessage<'_>],
    ) -> Vec<(usize, StageVerdict)> {
        let Some(last) = messages.last() else {
            return Vec::new();
        };
        let now = Instant::now();
        let admission = self.stall().admit(now);
        if admission == StageWaitDecision::Probe {
            self.probe(last);
        }
        let deadline = (admission == StageWaitDecision::Wait).then(|| now + self.timeout);
        if deadline.is_none() {
            self.metrics.stage_waits("skipped", messages.len());
        }
        let mut groups: BTreeMap<_, Vec<&AwaitedInboundMessage<'_>>> = BTreeMap::new();
        for message in messages {
            if message.is_marked || deadline.is_some() {
                let group = groups.entry((message.interface, message.is_marked));
                group.or_default().push(message);
            }
        }
        let mut calls = Vec::new();
        for group in groups.values() {
            for part in group.chunks(AWAITED_MESSAGES_MAX) {
                calls.push(self.verdicts_among(part, deadline));
            }
        }
        stream::iter(calls)
            .buffer_unordered(FRAME_CALLS_MAX)
            .concat()
            .await
    }

    /// Gets the verdicts of messages of one interface, of which all or none are marked. Waits until `deadline`, if
    /// there is one.
    async fn verdicts_among(
        &self,
        messages: &[&AwaitedInboundMessage<'_>],
        deadline: Option<Instant>,
    ) -> Vec<(usize, StageVerdict)> {
        let interface = messages[0].interface;
        let are_marked = messages[0].is_marked;
        let named = messages
            .iter()
            .map(|message| (message.id, message.sequence));
        let named: Vec<_> = named.collect();
        let mut outcomes = match deadline {
            Some(deadline) => self.call(interface, &named, deadline, are_marked).await,
            None => Err(Kind::Unknown),
        };
        if are_marked && outcomes.is_err() {
            outcomes = self.clear_marks(interface, &named).await;
        }
        let outcomes = outcomes.unwrap_or_else(|kind| {
            let outcome = StageOutcome {
                kind: kind.into(),
                reason: String::new(),
            };
            vec![outcome; messages.len()]
        });
        let has_timed_out =
            deadline.is_some() && outcomes.iter().any(|it| it.kind() == Kind::TimedOut);
        if has_timed_out && self.stall().record_timeout(Instant::now()) {
            self.warn(
                interface,
                "the stage has not answered within reply_within_ms",
            );
        }
        let mut verdicts = Vec::new();
        for (message, outcome) in messages.iter().zip(outcomes) {
            if deadline.is_some() {
                self.metrics.stage_waits(label_of(outcome.kind()), 1);
            }
            let verdict = match outcome.kind() {
                Kind::Rejected => StageVerdict::Rejected(outcome.reason),
                Kind::Unknown | Kind::Unspecified if are_marked => StageVerdict::Unreadable,
                Kind::NotFinal => {
                    self.warn(
                        interface,
                        "the interface lacks the stage, or on_reject = \"final\" there",
                    );
                    StageVerdict::NotRejected
                }
                _ => StageVerdict::NotRejected,
            };
            verdicts.push((message.index, verdict));
        }
        verdicts
    }

    /// Makes one `AwaitStage` call, and returns one outcome for each message. If the call fails, the error is
    /// `TimedOut` or `Unknown`.
    async fn call(
        &self,
        interface: &str,
        messages: &[(Uuid, u64)],
        deadline: Instant,
        are_marked: bool,
    ) -> Result<Vec<StageOutcome>, Kind> {
        let call = async {
            let Ok(_permit) = timeout_at(deadline, self.calls.acquire()).await else {
                return Err(Kind::TimedOut);
            };
            let limit = deadline.saturating_duration_since(Instant::now());
            let outcomes = self
                .outcomes
                .wait(interface, &self.stage, messages, limit, are_marked);
            outcomes.await.map_err(|error| {
                self.warn(interface, &error.to_string());
                if Instant::now() < deadline {
                    Kind::Unknown
                } else {
                    Kind::TimedOut
                }
            })
        };
        tokio::select! {
            biased;
            () = self.grace_over() => Err(Kind::Unknown),
            outcomes = call => outcomes,
        }
    }

    /// Clears the marks of messages without waiting for the stage, and returns the outcomes so far. Tries until the
    /// cluster answers or refuses permanently. The replies are delayed meanwhile, like every reply while there is no
    /// leader.
    async fn clear_marks(
        &self,
        interface: &str,
        messages: &[(Uuid, u64)],
    ) -> Result<Vec<StageOutcome>, Kind> {
        let _permit = self.calls.acquire().await;
        loop {
            let outcomes =
                self.outcomes
                    .wait(interface, &self.stage, messages, Duration::ZERO, true);
            match outcomes.await {
                Ok(outcomes) => return Ok(outcomes),
                Err(CallError::Refused(refusal)) if !refusal.is_transient() => {
                    return Err(Kind::Unknown);
                }
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Waits for a message in the background, without delaying its reply, to learn whether the stage responds in time
    /// again.
    fn probe(self: &Arc<Self>, message: &AwaitedInboundMessage<'_>) {
        let wait = Arc::clone(self);
        let interface = message.interface.to_owned();
        let named = [(message.id, message.sequence)];
        tokio::spawn(async move {
            let call = wait.call(&interface, &named, Instant::now() + wait.timeout, false);
            let outcomes = wait.stop.run_until_cancelled(call).await;
            let kind = outcomes.and_then(|outcomes| match outcomes {
                Ok(outcomes) => outcomes.first().map(StageOutcome::kind),
                Err(kind) => Some(kind),
            });
            wait.stall()
                .record_probe(kind.unwrap_or_default(), Instant::now());
        });
    }

    async fn grace_over(&self) {
        self.stop.cancelled().await;
        let end = *self.grace_end.get_or_init(|| Instant::now() + self.grace);
        sleep_until(end).await;
    }

    fn warn(&self, interface: &str, cause: &str) {
        if self.warnings.may_warn(interface) {
            let stage = &self.stage;
            tracing::warn!(
                interface,
                stage,
                cause,
                "accepting messages without their outcome"
            );
        }
    }

    fn stall(&self) -> MutexGuard<'_, StallBreaker> {
        self.stall.lock()
    }
}

/// Returns the value of the label `result` in the metric `stage_waits`.
const fn label_of(kind: Kind) -> &'static str {
    match kind {
        Kind::Done => "done",
        Kind::Rejected => "rejected",
        Kind::TimedOut => "timed_out",
        Kind::Delayed => "delayed",
        Kind::NotFinal => "not_final",
        Kind::Busy => "busy",
        Kind::Unknown | Kind::Unspecified => "unknown",
    }
}
