//! Matches late replies to their messages through lookups in the cluster, and records the results there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ordo_client::proto::{
    AwaitingMessage, AwaitingMessages, NoteDeliveryRequest, ReceiverHabits, ReplyChanges,
};
use ordo_client::{CallError, Cluster, Reason};
use tokio::sync::{Semaphore, broadcast, mpsc};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::matching::{LOOKUPS_MAX, LOOKUPS_SETTLED, MatchResult, WaitChange, count_reply, covers};
use super::{
    BROADCAST_MAX, LateReplies, LateReply, PAUSE_MAX, PAUSE_MIN, QUEUED_BYTES_MAX, QueuedReply,
    ReplySource, retry_transient, track,
};
use crate::backoff::Backoff;
use crate::config::SendConfig;
use crate::metrics::Metrics;
use crate::outbound::millis;
use crate::outbound::reply::MllpReply;
use crate::refusals::{RefusalList, Refused};
use crate::refused_frames::RefusedFrames;

/// Maximum number of late replies in one batch. The cluster deduplicates reports of unmatched rejections only among the
/// last 64.
const BATCH_MAX: usize = 64;
/// Time that the reporter gets for the remaining replies after the gateway's shutdown timeout has expired.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// The task that matches the queued late replies to their messages, and records them in the cluster.
pub(crate) struct Reporter {
    /// The gateway's `[[send]]` tables that use MLLP.
    pub(crate) send_configs: Vec<Arc<SendConfig>>,
    /// Time after which an owed reply is overdue.
    pub(crate) reply_within: Duration,
    pub(crate) cluster: Cluster,
    pub(crate) metrics: Metrics,
    pub(crate) refusals: RefusalList,
    pub(crate) frames: RefusedFrames,
    pub(crate) abort: CancellationToken,
}

type Queue = mpsc::UnboundedReceiver<QueuedReply>;

/// The late replies that the reporter has taken from the channel and not yet finished.
#[derive(Default)]
struct LookupSchedule {
    /// Replies keyed by the time of their next lookup, and by a serial number that keeps the keys unique.
    waiting: BTreeMap<(Instant, u64), QueuedReply>,
    last_number: u64,
    batch: Vec<QueuedReply>,
}

impl LookupSchedule {
    fn add(&mut self, queued: QueuedReply, pause: Duration) {
        self.last_number += 1;
        let at = Instant::now() + pause;
        self.waiting.insert((at, self.last_number), queued);
    }

    /// Moves the replies whose lookup is due into `batch`. Two replies with the same control id and addressee go into
    /// separate batches, so that the second lookup sees the effect of the first.
    fn fill_batch(&mut self, queue: &mut Queue) {
        while let Ok(queued) = queue.try_recv() {
            self.add(queued, Duration::ZERO);
        }
        let mut ids = BTreeSet::new();
        let due = self.waiting.range(..(Instant::now(), u64::MAX));
        let distinct = due.take(16 * BATCH_MAX).filter(|(_, queued)| {
            let query = queued.late.query();
            ids.insert((query.id_hash, query.sender_hash))
        });
        let keys: Vec<_> = distinct.map(|(key, _)| *key).take(BATCH_MAX).collect();
        self.batch
            .extend(keys.iter().filter_map(|key| self.waiting.remove(key)));
    }
}

impl Reporter {
    /// Returns the handle for queueing late replies, and the future that processes them.
    pub(crate) fn start(self) -> (LateReplies, impl Future<Output = ()>) {
        self.metrics.dropped_replies(0, 0);
        let (sender, queue) = mpsc::unbounded_channel();
        let input = LateReplies {
            queue: sender,
            bytes: Arc::new(Semaphore::new(QUEUED_BYTES_MAX)),
            send_configs: self.send_configs.clone().into(),
            at_listeners: broadcast::Sender::new(BROADCAST_MAX),
            metrics: self.metrics.clone(),
        };
        (input, self.run(queue))
    }

    async fn run(self, mut queue: Queue) {
        let mut backlog = LookupSchedule::default();
        // The `[[send]]` tasks end when the gateway's shutdown timeout expires, and may queue their last replies then,
        // so this reporting task runs slightly longer.
        let aborted = async {
            self.abort.cancelled().await;
            sleep(SHUTDOWN_GRACE).await;
        };
        tokio::select! {
            () = self.report_all(&mut queue, &mut backlog) => {}
            () = aborted => {}
        }
        backlog.fill_batch(&mut queue);
        // A rejection that arrived at a listener is not lost, because the listener has stored it as a message.
        let is_lost = |late: &LateReply| late.source.is_some() && late.reply.ack.is_rejection();
        let left = backlog.waiting.values().chain(&backlog.batch);
        let rejections = left.filter(|queued| is_lost(&queued.late)).count() as u64;
        if rejections > 0 {
            self.metrics.dropped_replies(0, rejections);
            tracing::error!(
                rejections,
                "stopping before all late rejections were stored; check the last messages at the receiver"
            );
        }
    }

    async fn report_all(&self, queue: &mut Queue, backlog: &mut LookupSchedule) {
        loop {
            let is_closed = queue.is_closed();
            backlog.fill_batch(queue);
            if backlog.batch.is_empty() {
                let next = backlog.waiting.keys().next().map(|(at, _)| *at);
                if is_closed && next.is_none() {
                    return;
                }
                tokio::select! {
                    queued = queue.recv(), if !is_closed => if let Some(queued) = queued { backlog.add(queued, Duration::ZERO) },
                    () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
                }
                continue;
            }
            let batch = &backlog.batch;
            let queries: Vec<_> = batch.iter().map(|queued| queued.late.query()).collect();
            let admin = self.cluster.admin();
            // A refused lookup counts as finding nothing, so that a rejection is still reported, as unmatched.
            let results = retry_transient(|| admin.find_awaited_replies(queries.clone()));
            let mut results = results.await.unwrap_or_default();
            results.resize_with(queries.len(), Default::default);
            let mut reports = Vec::new();
            for (queued, found) in backlog.batch.iter_mut().zip(results) {
                queued.lookups += 1;
                if is_closed && queued.lookups > LOOKUPS_SETTLED {
                    queued.lookups = LOOKUPS_MAX;
                }
                reports.push(self.report(queued, found));
            }
            let are_done = join_all(reports).await;
            let batch = std::mem::take(&mut backlog.batch);
            for (mut queued, is_done) in batch.into_iter().zip(are_done) {
                // If an HL7 reply that arrives on a listener has no immediate match, it is usually an ordinary message
                // to be passed on. The listener therefore waits for only one lookup, or for a few if the reply is a
                // rejection.
                if !queued.late.reply.ack.is_rejection() || queued.lookups >= LOOKUPS_SETTLED {
                    queued.listener = None;
                }
                if !is_done {
                    let pause = Backoff::new(PAUSE_MIN, PAUSE_MAX).after(queued.lookups - 1);
                    backlog.add(queued, pause);
                }
            }
        }
    }

    /// Matches a late reply to the candidates in `found`, and records the result in the cluster. Returns false if the
    /// reply has to be looked up again.
    async fn report(&self, queued: &mut QueuedReply, mut found: AwaitingMessages) -> bool {
        let lookups = queued.lookups;
        let late = &mut queued.late;
        let address = late.source.as_ref().map(|origin| origin.to.address.clone());
        let mut tables: Vec<&SendConfig> = self.send_configs.iter().map(Arc::as_ref).collect();
        tables.retain(|table| address.as_ref().is_none_or(|from| *from == table.address));
        let table_of =
            |message: &AwaitingMessage| tables.iter().copied().find(|table| covers(table, message));
        late.narrow(&mut found, lookups, |message| {
            // An owed reply matches even with `application_replies = false`, because an earlier receiver of the
            // destination may owe it.
            let may_take = |table: &&SendConfig| {
                address.is_some() || message.is_owed || table.application_replies != Some(false)
            };
            Some(table_of(message).filter(may_take)?.address.as_str())
        });
        let is_alone = tables.len() <= 1 && tables.iter().all(|table| table.prefix().is_none());
        let reply = &late.reply;
        let (messages, is_matched) = match late.resolve_match(found, lookups, is_alone) {
            MatchResult::Undecided => return false,
            MatchResult::Repetition => return true,
            MatchResult::Unknown => {
                if let Some(ReplySource { to, interface }) = &late.source {
                    self.report_unmatched(reply, to, interface).await;
                }
                return true;
            }
            MatchResult::One(message) => (vec![message], true),
            MatchResult::Several(messages) => (messages, false),
        };
        let first = &messages[0];
        let Some(to) = table_of(first) else {
            return true;
        };
        if !is_matched {
            self.report_unmatched(reply, to, &first.interface).await;
        } else if !self.record_match(late, to, first, lookups).await {
            return false;
        }
        let habits = infer_habits(late, to, &messages, table_of);
        self.update_waits(reply, &messages, habits).await;
        true
    }

    /// Records a late reply that matches exactly one message. If the cluster refuses the record, the reply is reported
    /// as unmatched, unless the message was withdrawn. Returns false if the reply has to be looked up again, because
    /// the message is not acknowledged yet.
    async fn record_match(
        &self,
        late: &LateReply,
        to: &SendConfig,
        message: &AwaitingMessage,
        lookups: u32,
    ) -> bool {
        let reply = &late.reply;
        let is_withdrawn = late.is_for_withdrawn(message);
        let Err(error) = self
            .record_in_history(reply, to, message, is_withdrawn)
            .await
        else {
            return true;
        };
        if error.refusal().reason == Reason::NotAcknowledged && lookups < LOOKUPS_MAX {
            return false;
        }
        tracing::warn!(interface = message.interface, destination = to.destination, sequence = message.sequence, %error, "could not store the receiver's late reply in the message's history");
        if !is_withdrawn {
            self.report_unmatched(reply, to, &message.interface).await;
        }
        true
    }

    /// Records in the cluster which of a late reply's candidate messages no longer await a reply, and which may or may
    /// not have been answered. `habits`, what the reply reveals about the receiver, is recorded with each wait that
    /// ends.
    async fn update_waits(
        &self,
        reply: &MllpReply,
        messages: &[AwaitingMessage],
        habits: Option<ReceiverHabits>,
    ) {
        for (message, counted) in messages.iter().zip(count_reply(messages)) {
            let mut changes = ReplyChanges::default();
            match counted {
                WaitChange::Doubtful => changes.doubtful.push(message.sequence),
                WaitChange::Closed if message.awaited.is_some() && !reply.only_commits() => {
                    changes.closed.push(message.sequence);
                    changes.next_within_ms = millis(self.reply_within);
                    changes.habits = habits;
                }
                WaitChange::Closed | WaitChange::Unchanged => continue,
            }
            if let Err(error) = track(&self.cluster.admin(), message, changes).await {
                tracing::warn!(interface = message.interface, sequence = message.sequence, %error, "could not record that a reply has come");
            }
        }
    }

    /// Records a late reply in the history of its message.
    async fn record_in_history(
        &self,
        reply: &MllpReply,
        to: &SendConfig,
        message: &AwaitingMessage,
        is_withdrawn: bool,
    ) -> Result<(), CallError> {
        let request = NoteDeliveryRequest {
            sequence: message.sequence,
            epoch: message.epoch,
            interface_id: message.interface_id.clone(),
            reply: Some(reply.to_proto(to)),
            is_withdrawn,
            ..note_request(reply, to, &message.interface)
        };
        let admin = self.cluster.admin();
        retry_transient(|| admin.note_delivery(request.clone())).await?;
        self.metrics
            .late_reply(&message.interface, reply.ack.code.as_str());
        if request.is_rejection && !is_withdrawn {
            tracing::error!(
                interface = message.interface,
                destination = to.destination,
                sequence = message.sequence,
                code = request.code,
                "the receiver refused a message that it had accepted earlier; check the message at the receiver"
            );
        }
        Ok(())
    }

    /// Logs a rejection that could not be recorded for any message, counts it at the destination, and stores the reply
    /// like a refused frame. Does nothing for an acceptance.
    async fn report_unmatched(&self, reply: &MllpReply, to: &SendConfig, interface: &str) {
        if !reply.is_rejection(to) {
            return;
        }
        let destination = &to.destination;
        let address = &to.address;
        let code = reply.ack.code;
        tracing::error!(interface, destination, address, %code, "the receiver sent a rejection that matches no message; check at the receiver which one it refused");
        self.metrics.unmatched_rejection(interface);
        // This reason goes into the list of refusals, which must not contain text from the receiver.
        let reason =
            format!("a rejection ({code}) from destination {destination} matches no message");
        let mut refused = Refused::now(interface, address, &reply.ack.control_id, &reason);
        self.refusals.add(refused.clone());
        let request = NoteDeliveryRequest {
            unmatched_id: self.cluster.random_uuid().as_u64_pair().1,
            ..note_request(reply, to, interface)
        };
        let admin = self.cluster.admin();
        let counted = retry_transient(|| admin.note_delivery(request.clone())).await;
        if let Err(error) = &counted {
            tracing::warn!(interface, destination, %error, "could not count an unmatched rejection in the cluster");
        }
        refused.reason = format!("{reason}: {}", reply.describe());
        self.frames
            .add_rejection(&reply.body, &refused, counted.is_ok())
            .await;
    }
}

/// Returns what a late reply reveals about the kinds of replies that the receiver `to` sends, if anything. Only a plain
/// acceptance reveals this, and only if all candidates in `messages`, which must not be empty, went to that receiver's
/// address.
fn infer_habits<'a>(
    late: &LateReply,
    to: &SendConfig,
    messages: &[AwaitingMessage],
    table_of: impl Fn(&AwaitingMessage) -> Option<&'a SendConfig>,
) -> Option<ReceiverHabits> {
    let shows_habit = to.application_replies != Some(false)
        && late.reply.is_plain_acceptance()
        && messages.iter().all(|message| {
            table_of(message).is_some_and(|table| table.address == to.address)
                && (messages.len() == 1 || message.is_owed)
        })
        && !late.is_for_withdrawn(&messages[0])
        && late.hint.as_ref().is_none_or(|hint| hint.was_committed);
    let is_untied = late.source.is_none() && to.files_in_commit_order != Some(false);
    let habits = ReceiverHabits {
        replies_later: (to.application_replies.is_none()).then_some(true),
        replies_at_listener: is_untied.then_some(true),
        ..Default::default()
    };
    shows_habit.then_some(habits)
}

fn note_request(reply: &MllpReply, to: &SendConfig, interface: &str) -> NoteDeliveryRequest {
    NoteDeliveryRequest {
        interface: interface.to_owned(),
        destination: to.destination.clone(),
        code: reply.to_proto(to).code,
        text: reply.ack.text.clone(),
        is_rejection: reply.is_rejection(to),
        ..NoteDeliveryRequest::default()
    }
}
