//! Delays the replies to a frame until its messages have left a stage (`reply_after`), so that a sender learns of a
//! final rejection.
//!
//! The messages are stored before the wait begins, so every outcome except a rejection leads to the usual acceptance.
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
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::LogThrottle;
use super::stall::{StageWaitDecision, StallBreaker};
use crate::config::ReplyAfter;
use crate::metrics::Metrics;

/// Maximum number of concurrent `AwaitStage` calls of a gateway. The calls share a connection, on which a node allows
/// 1,024 calls by default.
pub(crate) const WAITING_CALLS_MAX: usize = 512;
/// Maximum number of concurrent `AwaitStage` calls for one frame, whose messages may belong to many interfaces.
const FRAME_CALLS_MAX: usize = 32;

/// Waits for the outcomes of messages at a stage. This is the cluster, except in tests.
pub(crate) trait StageOutcomeSource: Send + Sync + 'static {
    /// Waits up to `limit` for `messages`, given as (id, sequence), to leave `stage`. See [`Cluster::await_stage`].
    fn wait<'a>(
        &'a self,
        interface: &'a str,
        stage: &'a str,
        messages: &'a [(Uuid, u64)],
        limit: Duration,
    ) -> BoxFuture<'a, Result<Vec<StageOutcome>, CallError>>;
}

impl StageOutcomeSource for Cluster {
    fn wait<'a>(
        &'a self,
        interface: &'a str,
        stage: &'a str,
        messages: &'a [(Uuid, u64)],
        limit: Duration,
    ) -> BoxFuture<'a, Result<Vec<StageOutcome>, CallError>> {
        Box::pin(self.await_stage(interface, stage, messages, limit))
    }
}

/// A stored message whose HL7 reply is delayed until a stage has processed it.
pub(super) struct AwaitedInboundMessage<'a> {
    /// The message's index in its frame.
    pub(super) index: usize,
    pub(super) interface: &'a str,
    pub(super) id: Uuid,
    pub(super) sequence: u64,
}

/// Delays one listener's replies until the stage named in `reply_after` has processed the messages.
pub(crate) struct StageWait {
    config: ReplyAfter,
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
        config: ReplyAfter,
        outcomes: Box<dyn StageOutcomeSource>,
        calls: Arc<Semaphore>,
        metrics: Metrics,
        (stop, shutdown): (CancellationToken, Duration),
    ) -> Arc<Self> {
        Arc::new(Self {
            grace: config.timeout.min(shutdown / 2),
            config,
            outcomes,
            calls,
            metrics,
            stall: Mutex::default(),
            warnings: LogThrottle::default(),
            stop,
            grace_end: OnceLock::new(),
        })
    }

    /// Waits until the messages of one frame have left the stage. Returns (index in the frame, reason) for each message
    /// that got a final rejection. Does not wait if the stage has recently timed out.
    pub(super) async fn rejections(
        self: &Arc<Self>,
        messages: &[AwaitedInboundMessage<'_>],
    ) -> Vec<(usize, String)> {
        let Some(last) = messages.last() else {
            return Vec::new();
        };
        let now = Instant::now();
        let admission = self.stall().admit(now);
        if admission != StageWaitDecision::Wait {
            if admission == StageWaitDecision::Probe {
                self.probe(last);
            }
            self.metrics.stage_waits("skipped", messages.len());
            return Vec::new();
        }
        let mut by_interface: BTreeMap<&str, Vec<&AwaitedInboundMessage<'_>>> = BTreeMap::new();
        for message in messages {
            by_interface
                .entry(message.interface)
                .or_default()
                .push(message);
        }
        let mut calls = Vec::new();
        for of_interface in by_interface.values() {
            for part in of_interface.chunks(AWAITED_MESSAGES_MAX) {
                calls.push(self.rejections_among(part, now + self.config.timeout));
            }
        }
        stream::iter(calls)
            .buffer_unordered(FRAME_CALLS_MAX)
            .concat()
            .await
    }

    /// Waits for messages of one interface with a single call. Returns (index in the frame, reason) for each message
    /// that got a final rejection.
    async fn rejections_among(
        &self,
        messages: &[&AwaitedInboundMessage<'_>],
        deadline: Instant,
    ) -> Vec<(usize, String)> {
        let interface = messages[0].interface;
        let named = messages
            .iter()
            .map(|message| (message.id, message.sequence));
        let named: Vec<_> = named.collect();
        let outcomes = self.call(interface, &named, deadline).await;
        if outcomes
            .iter()
            .any(|outcome| outcome.kind() == Kind::TimedOut)
            && self.stall().record_timeout(Instant::now())
        {
            self.warn(
                interface,
                "the stage has not answered within reply_within_ms",
            );
        }
        let mut rejections = Vec::new();
        for (message, outcome) in messages.iter().zip(outcomes) {
            self.metrics.stage_waits(label_of(outcome.kind()), 1);
            match outcome.kind() {
                Kind::Rejected => rejections.push((message.index, outcome.reason)),
                Kind::NotFinal => self.warn(
                    interface,
                    "the interface lacks the stage, or on_reject = \"final\" there",
                ),
                _ => {}
            }
        }
        rejections
    }

    /// Makes one `AwaitStage` call, and returns one outcome for each message. If the call fails, every outcome is
    /// `TimedOut` or `Unknown`.
    async fn call(
        &self,
        interface: &str,
        messages: &[(Uuid, u64)],
        deadline: Instant,
    ) -> Vec<StageOutcome> {
        let call = async {
            let Ok(_permit) = timeout_at(deadline, self.calls.acquire()).await else {
                return Err(Kind::TimedOut);
            };
            let limit = deadline.saturating_duration_since(Instant::now());
            let outcomes = self
                .outcomes
                .wait(interface, &self.config.stage, messages, limit);
            outcomes.await.map_err(|error| {
                self.warn(interface, &error.to_string());
                if Instant::now() < deadline {
                    Kind::Unknown
                } else {
                    Kind::TimedOut
                }
            })
        };
        let outcomes = tokio::select! {
            biased;
            () = self.grace_over() => Err(Kind::Unknown),
            outcomes = call => outcomes,
        };
        outcomes.unwrap_or_else(|kind| {
            let outcome = StageOutcome {
                kind: kind.into(),
                reason: String::new(),
            };
            vec![outcome; messages.len()]
        })
    }

    /// Waits for a message in the background, without delaying its reply, to learn whether the stage responds in time
    /// again.
    fn probe(self: &Arc<Self>, message: &AwaitedInboundMessage<'_>) {
        let wait = Arc::clone(self);
        let interface = message.interface.to_owned();
        let named = [(message.id, message.sequence)];
        tokio::spawn(async move {
            let call = wait.call(&interface, &named, Instant::now() + wait.config.timeout);
            let outcomes = wait.stop.run_until_cancelled(call).await;
            let kind = outcomes.iter().flatten().next().map(StageOutcome::kind);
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
            let stage = &self.config.stage;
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
