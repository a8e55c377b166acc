//! Reports to the cluster what receivers say after their messages were settled.
//!
//! A receiver may answer a day's backlog at once, far faster than the cluster stores it, or while there is no leader. So
//! each sender has a queue, and all queues share one bound in bytes. Plain acceptances go last, and are dropped first:
//! their messages then stay "committed". A rejection is tried until the cluster answers. If that does not take it for
//! its message, it is reported like one that matches none: counted at the destination, and kept as refused frames are.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ordo_client::proto::NoteDeliveryRequest;
use ordo_client::{Admin, CallError, Consumer, Held, Reason, ReceiverReply};
use ordo_hl7::ack::ReceivedAck;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::reply_text;
use super::sent_history::SentHistory;
use super::sent_messages::Note;
use crate::backoff::Backoff;
use crate::config::SendConfig;
use crate::metrics::Metrics;
use crate::refusals::{Refusals, Refused};
use crate::refused_frames::RefusedFrames;

/// Bytes of the replies that wait in the whole gateway. Acceptances leave half of them free, and unmatched rejections a
/// quarter.
const QUEUED_BYTES_MAX: usize = 256 << 20;
/// What a reply counts beside its text and its frame.
const OVERHEAD_BYTES: usize = size_of::<Queued>();
/// Bytes of a reply that the protocol allows.
const REPLY_BYTES_MAX: usize = 16 << 10;
/// Calls at once. The cluster recognizes a repeated report of an unmatched rejection among the last 64.
const CALLS_MAX: usize = 32;
/// Tries for a message whose acknowledgement is still under way, and the pauses between any tries.
const ATTEMPTS_MAX: u32 = 8;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Time for the remaining acceptances when the gateway stops.
const END_MAX: Duration = Duration::from_secs(1);

/// What all senders of a gateway share for late replies. Clones share it.
#[derive(Clone)]
pub(crate) struct LateReplies {
    pub(super) history: SentHistory,
    pub(crate) sockets: Arc<dyn crate::seams::Sockets>,
    pub(super) metrics: Metrics,
    bytes: Arc<Semaphore>,
    calls: Arc<Semaphore>,
    refusals: Refusals,
    frames: Option<RefusedFrames>,
}

/// The replies of one sender that wait to be reported.
pub(super) struct LateQueue {
    pub(super) shared: LateReplies,
    destination: String,
    address: String,
    waiting: Mutex<Waiting>,
    added: Notify,
}

#[derive(Default)]
struct Waiting {
    /// Held messages that a reply has settled; one for each interface at most.
    settled: VecDeque<Held>,
    /// Rejections, and acceptances that say more.
    whole: VecDeque<Queued>,
    plain: VecDeque<Queued>,
    /// Rejections that are queued, or being reported.
    rejections: usize,
    /// The last reply was dropped, which has been logged.
    is_dropping: bool,
    /// Nothing more is added.
    is_closed: bool,
}

struct Queued {
    note: Note,
    /// That of its message, or else the one that has last used the connection.
    interface: Arc<str>,
    frame_bytes: u32,
    _bytes: OwnedSemaphorePermit,
}

impl LateReplies {
    pub(crate) fn new(metrics: Metrics, refusals: Refusals, frames: Option<RefusedFrames>) -> Self {
        metrics.dropped_replies(0, 0);
        metrics.evicted_connections(true, 0);
        Self {
            history: SentHistory::default(),
            sockets: Arc::new(crate::seams::SystemSockets),
            metrics,
            bytes: Arc::new(Semaphore::new(QUEUED_BYTES_MAX)),
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
            refusals,
            frames,
        }
    }

    pub(super) fn queue(self, to: &SendConfig) -> Arc<LateQueue> {
        Arc::new(LateQueue {
            shared: self,
            destination: to.destination.clone(),
            address: to.address.clone(),
            waiting: Mutex::default(),
            added: Notify::new(),
        })
    }
}

impl LateQueue {
    /// Queues a reply that came as `frame`, on a connection that `last_interface` has last used.
    pub(super) fn add(&self, mut note: Note, frame: &[u8], last_interface: &Arc<str>) {
        let LateReplies { metrics, bytes, .. } = &self.shared;
        let interface = Arc::clone(
            note.message
                .as_ref()
                .map_or(last_interface, |it| &it.interface),
        );
        if let Some(message) = &note.message {
            metrics.late_reply(&interface, note.code.as_str());
            if note.is_rejection {
                tracing::error!(interface = &*interface, destination = &*message.destination, sequence = message.position.sequence, code = %note.code, "the receiver refused a message that it had accepted earlier; check the message at the receiver");
            }
        }
        let is_plain = !note.is_rejection && note.text.is_empty();
        if !is_plain {
            note.frame = Bytes::copy_from_slice(&frame[..frame.len().min(REPLY_BYTES_MAX)]);
        }
        let needed = OVERHEAD_BYTES + note.text.len() + note.frame.len();
        let permit = Arc::clone(bytes).try_acquire_many_owned(needed as u32).ok();
        let reserved = match note.message {
            None => QUEUED_BYTES_MAX / 4,
            Some(_) if note.is_rejection => 0,
            Some(_) => QUEUED_BYTES_MAX / 2,
        };
        let permit = permit.filter(|_| bytes.available_permits() >= reserved);
        let mut waiting = self.waiting();
        let was_dropping = std::mem::replace(&mut waiting.is_dropping, permit.is_none());
        let Some(permit) = permit else {
            metrics.dropped_replies((!note.is_rejection).into(), note.is_rejection.into());
            if !was_dropping {
                tracing::error!(
                    interface = &*interface,
                    "too many late replies are waiting to be stored in the cluster; dropping some"
                );
            }
            return;
        };
        waiting.rejections += usize::from(note.is_rejection);
        let queue = if is_plain {
            &mut waiting.plain
        } else {
            &mut waiting.whole
        };
        queue.push_back(Queued {
            note,
            interface,
            frame_bytes: u32::try_from(frame.len()).unwrap_or(u32::MAX),
            _bytes: permit,
        });
        self.added.notify_one();
    }

    /// Has a held message delivered once more, to be answered with what its receiver said late.
    pub(super) fn add_settled(&self, held: Held) {
        self.waiting().settled.push_back(held);
        self.added.notify_one();
    }

    /// Reports replies while `deliver` runs, and after that the remaining rejections until `abort`.
    pub(super) async fn report_during(
        &self,
        deliver: impl Future<Output = ()>,
        consumer: &Consumer,
        admin: &Admin,
        abort: &CancellationToken,
    ) {
        let mut report = pin!(self.report_all(consumer, admin));
        tokio::select! {
            () = deliver => {}
            () = &mut report => return,
        }
        self.waiting().is_closed = true;
        self.added.notify_one();
        while timeout(END_MAX, &mut report).await.is_err() {
            let rejections = self.waiting().rejections;
            if rejections == 0 {
                return tracing::warn!(
                    address = self.address,
                    "stopping before all late acceptances were stored"
                );
            }
            if abort.is_cancelled() {
                self.shared.metrics.dropped_replies(0, rejections as u64);
                return tracing::error!(
                    address = self.address,
                    rejections,
                    "stopping before all late rejections were stored; earlier lines name their messages"
                );
            }
        }
    }

    async fn report_all(&self, consumer: &Consumer, admin: &Admin) {
        loop {
            let (settled, next, is_closed) = {
                let mut waiting = self.waiting();
                (
                    waiting.settled.pop_front(),
                    waiting.take_next(),
                    waiting.is_closed,
                )
            };
            if let Some(held) = &settled {
                resume(consumer, held).await;
            } else if next.is_empty() {
                if is_closed {
                    return;
                }
                self.added.notified().await;
            }
            // A message keeps its last reply, and no acceptance follows its rejection.
            for is_rejection in [false, true] {
                let some = next
                    .iter()
                    .filter(|it| it.note.is_rejection == is_rejection);
                join_all(some.map(|it| self.report(admin, it))).await;
            }
        }
    }

    async fn report(&self, admin: &Admin, queued: &Queued) {
        let note = &queued.note;
        let destination = note
            .message
            .as_ref()
            .map_or(&*self.destination, |it| &it.destination);
        let request = NoteDeliveryRequest {
            interface: queued.interface.to_string(),
            destination: destination.to_owned(),
            code: note.code.as_str().to_owned(),
            text: note.text.clone(),
            is_rejection: note.is_rejection,
            ..NoteDeliveryRequest::default()
        };
        let mut is_stored = false;
        if let Some(message) = &note.message {
            let sequence = message.position.sequence;
            let reply = ReceiverReply {
                body: note.frame.clone(),
                body_bytes: queued.frame_bytes,
                ..ReceiverReply::default()
            };
            let matched = NoteDeliveryRequest {
                sequence,
                epoch: message.epoch,
                interface_id: Bytes::copy_from_slice(message.position.interface_id.as_bytes()),
                reply: (!note.frame.is_empty()).then_some(reply),
                ..request.clone()
            };
            match self.call(admin, &matched).await {
                Ok(()) => is_stored = true,
                Err(error) => {
                    tracing::warn!(interface = request.interface, destination, sequence, code = request.code, %error, "could not store the receiver's late reply in the message's history")
                }
            }
        }
        if note.is_rejection {
            if !is_stored {
                self.report_unmatched(admin, note, request).await;
            }
            self.waiting().rejections -= 1;
        }
    }

    async fn report_unmatched(&self, admin: &Admin, note: &Note, mut request: NoteDeliveryRequest) {
        request.unmatched_id = RandomState::new().hash_one(()).max(1);
        let (interface, destination) = (&request.interface, &request.destination);
        tracing::error!(
            interface,
            destination,
            address = self.address,
            code = request.code,
            "the receiver sent a rejection that matches no message; check at the receiver which one it refused"
        );
        self.shared.metrics.unmatched_rejection(interface);
        let control_id = ReceivedAck::read_in_any_case(&note.frame).map(|it| it.control_id);
        // The list of refusals has none of a receiver's words.
        let reason = format!(
            "a rejection ({}) from destination {destination} matches no message",
            note.code
        );
        let mut refused = Refused::now(
            interface,
            &self.address,
            &control_id.unwrap_or_default(),
            &reason,
        );
        self.shared.refusals.add(refused.clone());
        let counted = self.call(admin, &request).await;
        if let Err(error) = &counted {
            tracing::warn!(interface, destination, %error, "could not count an unmatched rejection in the cluster");
        }
        if let Some(frames) = &self.shared.frames {
            refused.reason = format!("{reason}: {}", reply_text(note.code, &note.text));
            frames
                .add_rejection(&note.frame, &refused, counted.is_ok())
                .await;
        }
    }

    /// Calls until the cluster takes the note, or refuses it for good.
    async fn call(&self, admin: &Admin, request: &NoteDeliveryRequest) -> Result<(), CallError> {
        let mut pauses = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut attempts = 1;
        loop {
            let permit = self.shared.calls.acquire().await;
            let Err(error) = admin.note_delivery(request.clone()).await else {
                return Ok(());
            };
            drop(permit);
            if error.refusal().reason == Reason::NotAcknowledged && attempts < ATTEMPTS_MAX {
                attempts += 1;
            } else if is_final(&error) {
                return Err(error);
            }
            sleep(pauses.next()).await;
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(test)]
    pub(super) fn take_notes(&self) -> Vec<Note> {
        let waiting = &mut *self.waiting();
        waiting
            .whole
            .drain(..)
            .chain(waiting.plain.drain(..))
            .map(|it| it.note)
            .collect()
    }
}

impl Waiting {
    /// The replies to report at once.
    fn take_next(&mut self) -> Vec<Queued> {
        let queue = if self.whole.is_empty() {
            &mut self.plain
        } else {
            &mut self.whole
        };
        if queue.len() <= CALLS_MAX {
            // Frees the memory of a backlog.
            return std::mem::take(queue).into();
        }
        queue.drain(..CALLS_MAX).collect()
    }
}

/// Ends the hold of a message. Without a leader that is tried until there is one: nobody else would.
async fn resume(consumer: &Consumer, held: &Held) {
    let mut pauses = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    while let Err(error) = consumer.resume(held).await {
        if is_final(&error) {
            tracing::info!(?held, %error, "could not resume a held message after its receiver responded");
            return;
        }
        sleep(pauses.next()).await;
    }
}

/// True if the cluster has refused a call for a reason that does not pass.
fn is_final(error: &CallError) -> bool {
    matches!(error, CallError::Refused(refusal) if !refusal.is_about_credentials() && !refusal.is_transient())
}

#[cfg(test)]
mod tests {
    use ordo_hl7::ack::AckCode::{ApplicationAccept, ApplicationReject};

    use super::*;
    use crate::outbound::tests::{late_replies, outgoing};

    #[test]
    fn rejections_go_first_and_are_dropped_last() {
        let queue = late_replies().queue(&SendConfig::default());
        for _ in 0..3 {
            for code in [ApplicationAccept, ApplicationReject] {
                let note = Note {
                    message: Some(outgoing(1)),
                    is_rejection: code == ApplicationReject,
                    code,
                    text: String::new(),
                    frame: Bytes::new(),
                };
                queue.add(note, b"MSH", &"RAD".into());
            }
            queue.shared.bytes.forget_permits(QUEUED_BYTES_MAX / 2);
        }
        let next = || Vec::from_iter(queue.waiting().take_next().iter().map(|it| it.note.code));
        assert_eq!(next(), [ApplicationReject; 2]);
        assert_eq!(next(), [ApplicationAccept]);
        let metrics = queue.shared.metrics.text();
        assert!(metrics.contains("dropped_replies_total{kind=\"rejection\"} 1"));
    }
}
