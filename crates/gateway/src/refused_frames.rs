//! Stores refused frames, each with its reply, in the interface that `inbound.refused_interface` names.
//!
//! A listener only puts a frame into a bounded queue, so no reply waits for the cluster. The gateway itself filters each
//! frame in the stage [`STAGE`], with the reason of its refusal, and acknowledges the skip markers. So the interface needs
//! no other worker or consumer, and a list does not call a refused frame delivered.
//!
//! Receivers' rejections that match no message are stored here too.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use ordo_client::{Cluster, Consumer, Message, OnRefusal, Outcome, Producer};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::gateway::{NAME, StartError};
use crate::metrics::Metrics;
use crate::refusals::Refused;

/// The one stage of the interface.
const STAGE: &str = "refused";
/// Header of a rejection that the cluster could not count. It becomes a dead letter, so that status shows it.
const UNCOUNTED: &str = "uncounted";
/// Frames that wait to be stored.
const QUEUED_MAX: usize = 256;
/// Bytes that are stored of a frame, and of its reply.
const FRAME_BYTES_MAX: usize = 256 << 10;
const REPLY_BYTES_MAX: usize = 4 << 10;
/// What a frame counts against the hourly limit beside its own bytes, for its headers and its record.
const OVERHEAD_BYTES: usize = 1 << 10;
const HOUR: Duration = Duration::from_secs(60 * 60);
/// Time for storing one frame, and for those that wait when the gateway stops.
const STORED_WITHIN: Duration = Duration::from_secs(30);
const LAST_STORED_WITHIN: Duration = Duration::from_secs(1);
/// Pause after the cluster has refused the worker or the consumer.
const PAUSE: Duration = Duration::from_secs(5);

/// The way to that interface.
#[derive(Clone)]
pub(crate) struct RefusedFrames {
    queue: mpsc::Sender<Message>,
    metrics: Metrics,
}

/// The bytes that may still be stored in this hour.
struct Allowance {
    each_hour: usize,
    left: usize,
    since: Instant,
}

impl RefusedFrames {
    /// Starts the tasks, which end after `stop`.
    pub(crate) fn start(
        cluster: &Cluster,
        interface: &str,
        bytes_per_hour: usize,
        metrics: Metrics,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Result<Self, StartError> {
        let producer = cluster.producer().on_refusal(OnRefusal::GiveUp);
        let producer = producer.give_up_after(STORED_WITHIN).start()?;
        let consumer = cluster.consumer().name(NAME).start()?;
        let (queue, frames) = mpsc::channel(QUEUED_MAX);
        let store = Store {
            producer,
            interface: interface.to_owned(),
            allowance: Allowance::new(bytes_per_hour),
            metrics: metrics.clone(),
            is_failing: false,
        };
        metrics.refused_frames(0, 0);
        tasks.spawn(store.run(frames, stop.clone()));
        tasks.spawn(filter(cluster.clone(), interface.to_owned(), stop.clone()));
        tasks.spawn(acknowledge(consumer, interface.to_owned(), stop.clone()));
        Ok(Self { queue, metrics })
    }

    /// Queues a frame, or drops it if the queue is full.
    pub(crate) fn add(&self, frame: &[u8], refused: &Refused, reply: &[u8]) {
        if self
            .queue
            .try_send(Self::message(frame, refused, reply))
            .is_err()
        {
            self.metrics.refused_frames(0, 1);
        }
    }

    /// Queues a receiver's rejection that matches no message. It waits for capacity, since a backlog's come all at once.
    pub(crate) async fn add_rejection(&self, frame: &[u8], refused: &Refused, is_counted: bool) {
        let mut message = Self::message(frame, refused, b"");
        if !is_counted {
            message = message.with_header(UNCOUNTED, "true");
        }
        if self
            .queue
            .send_timeout(message, STORED_WITHIN)
            .await
            .is_err()
        {
            self.metrics.refused_frames(0, 1);
        }
    }

    fn message(frame: &[u8], refused: &Refused, reply: &[u8]) -> Message {
        let reply = String::from_utf8_lossy(&reply[..reply.len().min(REPLY_BYTES_MAX)]);
        let stored = Bytes::copy_from_slice(&frame[..frame.len().min(FRAME_BYTES_MAX)]);
        let mut message = Message::new(stored);
        for (name, value) in [
            ("MSH-10", refused.control_id.as_str()),
            ("interface", &refused.interface),
            ("peer", &refused.peer),
            ("reason", &refused.reason),
            ("reply", &reply),
            ("frame-bytes", &frame.len().to_string()),
        ] {
            if !value.is_empty() {
                message = message.with_header(name, value);
            }
        }
        message
    }
}

impl Allowance {
    fn new(each_hour: usize) -> Self {
        Self {
            each_hour,
            left: each_hour,
            since: Instant::now(),
        }
    }

    /// Takes the bytes of a frame, if so many are left.
    fn take(&mut self, bytes: usize) -> bool {
        if self.since.elapsed() >= HOUR {
            *self = Self::new(self.each_hour);
        }
        let left = self.left.checked_sub(bytes + OVERHEAD_BYTES);
        self.left = left.unwrap_or(self.left);
        left.is_some()
    }
}

struct Store {
    producer: Producer,
    interface: String,
    allowance: Allowance,
    metrics: Metrics,
    /// The last frame was dropped, which has been logged.
    is_failing: bool,
}

impl Store {
    async fn run(mut self, mut frames: mpsc::Receiver<Message>, stop: CancellationToken) {
        let store_all = async {
            loop {
                let frame = tokio::select! {
                    biased;
                    frame = frames.recv() => frame,
                    () = stop.cancelled() => None,
                };
                match frame {
                    Some(frame) => self.store(frame).await,
                    None => return,
                }
            }
        };
        let cut_off = async {
            stop.cancelled().await;
            sleep(LAST_STORED_WITHIN).await;
        };
        tokio::select! {
            () = store_all => {}
            () = cut_off => {}
        }
    }

    async fn store(&mut self, frame: Message) {
        let stored = if self.allowance.take(frame.payload.len()) {
            let sent = self.producer.send(&self.interface, frame).await;
            sent.map(drop).map_err(|error| error.to_string())
        } else {
            Err("inbound.refused_bytes_per_hour is used up".to_owned())
        };
        self.metrics
            .refused_frames(stored.is_ok().into(), stored.is_err().into());
        if let (Err(error), false) = (&stored, self.is_failing) {
            tracing::warn!(
                interface = self.interface,
                error,
                "refused frames are not being stored"
            );
        }
        self.is_failing = stored.is_err();
    }
}

async fn filter(cluster: Cluster, interface: String, stop: CancellationToken) {
    let mut logged = None;
    let prefix = interface.as_str();
    loop {
        let worker = cluster.worker().name(NAME).interface_prefix(prefix);
        let worker = worker.stage_spawned(STAGE, |assignment| async move {
            match assignment.header("reason") {
                Some(reason) if assignment.header(UNCOUNTED).is_some() => Outcome::reject(reason),
                Some(reason) => Outcome::filter(reason),
                // Such as an order that a template has routed here: it must not vanish.
                None => Outcome::reject(
                    "this interface is only for frames that the gateway has refused",
                ),
            }
        });
        let result = worker.run_until(stop.cancelled()).await;
        if !pauses_after(result, &interface, &mut logged, &stop).await {
            return;
        }
    }
}

async fn acknowledge(consumer: Consumer, interface: String, stop: CancellationToken) {
    let mut logged = None;
    loop {
        let mut subscription = consumer.subscribe(interface.as_str());
        let run = async move {
            while let Some(delivery) = subscription.next().await {
                let delivery = delivery.map_err(|error| error.to_string())?;
                // It may be an order: the name may be that of an interface in use.
                if delivery.message().is_some() {
                    let sequence = delivery.sequence();
                    return Err(format!(
                        "sequence {sequence} was not filtered; the interface needs the stage {STAGE:?}"
                    ));
                }
                delivery.ack();
            }
            Ok(())
        };
        let result = stop.run_until_cancelled(run).await.unwrap_or(Ok(()));
        if !pauses_after(result, &interface, &mut logged, &stop).await {
            // Otherwise the grant ends by its lease.
            let _ = timeout(LAST_STORED_WITHIN, consumer.close()).await;
            return;
        }
    }
}

/// Logs a new error and pauses. Returns false if the work is over.
async fn pauses_after(
    result: Result<(), impl Display>,
    interface: &str,
    logged: &mut Option<String>,
    stop: &CancellationToken,
) -> bool {
    let Err(error) = result.map_err(|error| error.to_string()) else {
        return false;
    };
    if logged.as_ref() != Some(&error) {
        tracing::warn!(
            interface,
            error,
            "the interface for refused frames cannot be served"
        );
        *logged = Some(error);
    }
    stop.run_until_cancelled(sleep(PAUSE)).await.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_allowance_begins_again_after_an_hour() {
        let mut allowance = Allowance::new(3 * OVERHEAD_BYTES);
        let taken = [OVERHEAD_BYTES, 1, 0, 0].map(|bytes| allowance.take(bytes));
        assert_eq!(taken, [true, false, true, false]);
        sleep(HOUR).await;
        assert!(allowance.take(2 * OVERHEAD_BYTES));
    }
}
