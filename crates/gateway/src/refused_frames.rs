//! Stores refused frames, each with its reply, in the interface that `inbound.refused_interface` names.
//!
//! A frame whose sender is not told of the refusal exists nowhere else, so it becomes a dead letter. Without that
//! setting, only such frames are stored, in [`DEFAULT_INTERFACE`], which the gateway creates for the first one.
//!
//! A listener only puts the frame into a bounded queue, so no reply waits for the cluster. The gateway itself acts as
//! the interface's worker and consumer: it filters each frame in the stage [`STAGE`], with the refusal's reason, and
//! acknowledges the resulting skip markers. So the interface needs no other client, and message listings do not show a
//! refused frame as delivered.
//!
//! Receivers' rejections that match no message are stored here too.

use std::error::Error;
use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use ordo_client::proto::{Interface, InterfaceConfig, ListInterfacesRequest, StageConfig};
use ordo_client::{CallError, Cluster, Consumer, Message, OnRefusal, Outcome, Producer, Reason};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::config::InboundConfig;
use crate::gateway::{NAME, StartError};
use crate::metrics::Metrics;
use crate::refusals::Refused;

const DEFAULT_INTERFACE: &str = "refused-frames";
/// Name of the only stage of the interface for refused frames.
const STAGE: &str = "refused";
/// Name of the header that marks a frame of which the cluster has no other lasting record: one whose sender was not
/// told, or an unmatched rejection that could not be counted. The gateway turns such a frame into a dead letter, so that
/// `ordo status` shows it.
const UNCOUNTED: &str = "uncounted";
/// Ends the reason of such a dead letter.
const NO_REDRIVE: &str =
    "a redrive cannot deliver it, so deal with it at its source, and discard it";
/// Maximum number of frames that are queued for storage.
const QUEUED_MAX: usize = 256;
/// Maximum number of bytes that are stored of a refused frame. The rest is truncated.
const FRAME_BYTES_MAX: usize = 256 << 10;
/// Maximum number of bytes that are stored of the reply to a refused frame.
const REPLY_BYTES_MAX: usize = 4 << 10;
/// Bytes that each frame is charged against the hourly limit in addition to its payload, to cover its headers and its
/// record.
const OVERHEAD_BYTES: usize = 1 << 10;
const HOUR: Duration = Duration::from_secs(60 * 60);
/// Timeout for storing one frame in the cluster. `SHUTDOWN_TIMEOUT` limits storing the queued frames at shutdown, and
/// closing the consumer.
const STORE_TIMEOUT: Duration = Duration::from_secs(30);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before the worker or the consumer for refused frames is restarted after an error.
const PAUSE: Duration = Duration::from_secs(5);

/// Returns the name of the interface for refused frames.
pub(crate) fn interface_of(config: &InboundConfig) -> &str {
    (config.refused_interface.as_deref()).unwrap_or(DEFAULT_INTERFACE)
}

/// A handle for queueing refused frames to be stored.
#[derive(Clone)]
pub(crate) struct RefusedFrames {
    queue: mpsc::Sender<WriterJob>,
    /// True if `inbound.refused_interface` is set.
    stores_all: bool,
    metrics: Metrics,
}

enum WriterJob {
    Store(Box<Message>),
    /// Serve the interface if it exists.
    Resume,
}

/// The budget that enforces `inbound.refused_bytes_per_hour`.
struct HourlyByteBudget {
    each_hour: usize,
    left: usize,
    since: Instant,
}

impl RefusedFrames {
    /// Starts the tasks that store, filter and acknowledge refused frames. The tasks end after `stop` is cancelled.
    pub(crate) fn start(
        cluster: &Cluster,
        config: &InboundConfig,
        metrics: Metrics,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Result<Self, StartError> {
        let (queue, frames) = mpsc::channel(QUEUED_MAX);
        let mut writer = RefusedFrameWriter {
            cluster: cluster.clone(),
            producer: None,
            interface: interface_of(config).to_owned(),
            allowance: HourlyByteBudget::new(config.refused_bytes_per_hour),
            metrics: metrics.clone(),
            is_failing: false,
            tasks: tasks.clone(),
            stop: stop.clone(),
        };
        let stores_all = config.refused_interface.is_some();
        if stores_all {
            writer.serve()?;
        }
        metrics.refused_frames(0, 0);
        tasks.spawn(writer.run(frames));
        Ok(Self {
            queue,
            stores_all,
            metrics,
        })
    }

    /// Serves the default interface if an earlier gateway has created it, and may have left frames in its stage.
    pub(crate) fn resume(&self) {
        // A full queue has a frame, which has the same effect.
        let _ = self.queue.try_send(WriterJob::Resume);
    }

    /// Queues a frame whose sender knows of the refusal, or drops the frame if the queue is full.
    pub(crate) fn add(&self, frame: &[u8], refused: &Refused, reply: &[u8]) {
        if !self.stores_all {
            return;
        }
        let message = Self::message(frame, refused, reply, true);
        if self
            .queue
            .try_send(WriterJob::Store(message.into()))
            .is_err()
        {
            self.metrics.refused_frames(0, 1);
        }
    }

    /// Queues a frame whose sender is not told of the refusal. Its repeats are duplicates.
    pub(crate) async fn add_untold(&self, frame: &[u8], refused: &Refused) {
        let mut message = Self::message(frame, refused, b"", false).known_by(frame);
        let interface = Uuid::new_v5(&Uuid::nil(), refused.interface.as_bytes());
        message.message_id = Some(Uuid::new_v5(&interface, frame));
        self.enqueue(message).await;
    }

    /// Queues a receiver's rejection that matches no message. `is_counted` is true if the cluster has counted the
    /// rejection.
    pub(crate) async fn add_rejection(&self, frame: &[u8], refused: &Refused, is_counted: bool) {
        if self.stores_all {
            self.enqueue(Self::message(frame, refused, b"", is_counted))
                .await;
        }
    }

    /// Waits for room in the queue, because a peer that works off a backlog causes a burst.
    async fn enqueue(&self, message: Message) {
        let queued = self
            .queue
            .send_timeout(WriterJob::Store(message.into()), STORE_TIMEOUT);
        if queued.await.is_err() {
            self.metrics.refused_frames(0, 1);
            tracing::warn!(
                "a refused frame is dropped, because {QUEUED_MAX} others wait for the cluster"
            );
        }
    }

    fn message(frame: &[u8], refused: &Refused, reply: &[u8], is_known: bool) -> Message {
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
            (UNCOUNTED, if is_known { "" } else { "true" }),
        ] {
            if !value.is_empty() {
                message = message.with_header(name, value);
            }
        }
        message
    }
}

impl HourlyByteBudget {
    fn new(each_hour: usize) -> Self {
        Self {
            each_hour,
            left: each_hour,
            since: Instant::now(),
        }
    }

    /// Charges a frame of `bytes` bytes against this hour's budget. Returns false, and charges nothing, if too little
    /// is left.
    fn take(&mut self, bytes: usize) -> bool {
        if self.since.elapsed() >= HOUR {
            *self = Self::new(self.each_hour);
        }
        let left = self.left.checked_sub(bytes + OVERHEAD_BYTES);
        self.left = left.unwrap_or(self.left);
        left.is_some()
    }
}

type WriterError = Box<dyn Error + Send + Sync>;

struct RefusedFrameWriter {
    cluster: Cluster,
    /// `None` until the interface is served.
    producer: Option<Producer>,
    interface: String,
    allowance: HourlyByteBudget,
    metrics: Metrics,
    /// True if the last frame could not be stored, so that a series of failures is logged only once.
    is_failing: bool,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl RefusedFrameWriter {
    /// Starts the interface's producer, worker and consumer.
    fn serve(&mut self) -> Result<&Producer, StartError> {
        let producer = self.cluster.producer().on_refusal(OnRefusal::GiveUp);
        let producer = producer.give_up_after(STORE_TIMEOUT).start()?;
        let consumer = self.cluster.consumer().name(NAME).start()?;
        let worker = filter(
            self.cluster.clone(),
            self.interface.clone(),
            self.stop.clone(),
        );
        self.tasks.spawn(worker);
        self.tasks.spawn(acknowledge(
            consumer,
            self.interface.clone(),
            self.stop.clone(),
        ));
        Ok(self.producer.insert(producer))
    }

    async fn find_interface(&self) -> Result<Option<Interface>, CallError> {
        let request = ListInterfacesRequest {
            prefix: self.interface.clone(),
            limit: 1,
            ..ListInterfacesRequest::default()
        };
        let listed = self.cluster.admin().list_interfaces(request).await?;
        Ok(listed
            .interfaces
            .into_iter()
            .find(|it| it.name == self.interface))
    }

    /// Serves the default interface, and creates it unless `found`. Without its stage, it would deliver the frames.
    async fn open(&mut self, found: Option<Interface>) -> Result<&Producer, WriterError> {
        let interface = if let Some(found) = found {
            found
        } else {
            let config = InterfaceConfig {
                stages: vec![StageConfig {
                    name: STAGE.to_owned(),
                    ..StageConfig::default()
                }],
                breaker_failures: Some(0),
                ..InterfaceConfig::default()
            };
            let admin = self.cluster.admin();
            match admin.create_interface(&self.interface, config).await {
                Err(error) if error.refusal().reason == Reason::InterfaceExists => {
                    admin.get_interface(&self.interface).await?
                }
                created => created?,
            }
        };
        let stages = interface.config.unwrap_or_default().stages;
        if stages.iter().map(|stage| &stage.name).ne([STAGE]) {
            return Err(format!("the interface needs the single stage {STAGE:?}").into());
        }
        Ok(self.serve()?)
    }

    async fn resume(&mut self) {
        if self.producer.is_none()
            && let Ok(found @ Some(_)) = self.find_interface().await
            && let Err(error) = self.open(found).await.map(drop)
        {
            tracing::warn!(interface = self.interface, %error, "the interface for refused frames cannot be served");
        }
    }

    async fn send(&mut self, frame: Message) -> Result<(), WriterError> {
        if !self.allowance.take(frame.payload.len()) {
            return Err("inbound.refused_bytes_per_hour is used up".into());
        }
        let producer = if let Some(producer) = &self.producer {
            producer.clone()
        } else {
            let found = self.find_interface().await?;
            self.open(found).await?.clone()
        };
        producer.send(&self.interface, frame).await?;
        Ok(())
    }

    async fn run(mut self, mut frames: mpsc::Receiver<WriterJob>) {
        let stop = self.stop.clone();
        let store_all = async {
            loop {
                let frame = tokio::select! {
                    biased;
                    frame = frames.recv() => frame,
                    () = stop.cancelled() => None,
                };
                match frame {
                    Some(WriterJob::Store(frame)) => self.store(*frame).await,
                    Some(WriterJob::Resume) => self.resume().await,
                    None => return,
                }
            }
        };
        let cut_off = async {
            stop.cancelled().await;
            sleep(SHUTDOWN_TIMEOUT).await;
        };
        tokio::select! {
            () = store_all => {}
            () = cut_off => {}
        }
    }

    async fn store(&mut self, frame: Message) {
        let stored = self.send(frame).await;
        self.metrics
            .refused_frames(stored.is_ok().into(), stored.is_err().into());
        if let (Err(error), false) = (&stored, self.is_failing) {
            tracing::warn!(
                interface = self.interface,
                %error,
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
                Some(reason) if assignment.header(UNCOUNTED).is_some() => {
                    Outcome::reject(format!("{reason}; {NO_REDRIVE}"))
                }
                Some(reason) => Outcome::filter(reason),
                // Without a `reason` header this is a real message, such as a lab order that a listener's template
                // routed here. Make it a dead letter, so that it is not lost.
                None => Outcome::reject(
                    "this interface is only for frames that the gateway has refused",
                ),
            }
        });
        let result = worker.run_until(stop.cancelled()).await;
        if !pause_before_retry(result, &interface, &mut logged, &stop).await {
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
                // Never acknowledge a real message: the setting may mistakenly name an interface that is in use.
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
        if !pause_before_retry(result, &interface, &mut logged, &stop).await {
            // If closing times out, the grant ends when its lease expires.
            let _ = timeout(SHUTDOWN_TIMEOUT, consumer.close()).await;
            return;
        }
    }
}

/// Handles the end of a run of the worker or the consumer. After an error, logs the error unless it equals `logged`,
/// pauses, and returns true to retry. Returns false if the run ended normally or `stop` is cancelled.
async fn pause_before_retry(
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
        let mut allowance = HourlyByteBudget::new(3 * OVERHEAD_BYTES);
        let taken = [OVERHEAD_BYTES, 1, 0, 0].map(|bytes| allowance.take(bytes));
        assert_eq!(taken, [true, false, true, false]);
        sleep(HOUR).await;
        assert!(allowance.take(2 * OVERHEAD_BYTES));
    }
}
