//! A rogue producer on raw gRPC, which drops streams with messages in flight, replays those messages, repeats answered
//! messages, and sometimes ignores refusals.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ordo_client::proto::ingest_service_client::IngestServiceClient;
use ordo_client::proto::{
    IngestBatch, IngestMessage, IngestRequest, IngestResponse, IngestResult, Reason, ingest_result,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::raw::{Raw, RawStream};
use super::script::{MessageScript, ScriptOdds};
use super::{random_duration_around, reason_name, sleep_unless_stopped};
use crate::history::{EventBody, InterfaceShape, SendResult};
use crate::name::Digest;
use crate::recorder::EventLog;

/// If messages stay unanswered for this long, the producer drops the stream and reconnects.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long the producer waits for results before it sends the next frame.
const RESULT_WAIT: Duration = Duration::from_millis(5);

/// Parameters of a rogue producer, which drops streams and ignores refusals on purpose.
#[derive(Clone, Debug)]
pub struct RogueProducerPlan {
    /// Seed for the producer's random choices.
    pub seed: u64,
    /// The interfaces to send to.
    pub interfaces: Vec<InterfaceShape>,
    /// Total number of messages to send, not counting repeats.
    pub messages: u64,
    /// Mean pause between two frames.
    pub pace: Duration,
    /// Maximum number of new messages in a frame.
    pub frame_max: usize,
    /// No new frame is sent while this many messages are unanswered.
    pub unanswered_max: usize,
    /// Maximum payload size, in bytes.
    pub payload_bytes_max: usize,
    /// Probabilities of the instructions that payloads carry for workers and consumers.
    pub odds: ScriptOdds,
    /// Percentage of frames after which the producer drops the stream.
    pub cut_percent: u8,
    /// Percentage of frames that include a duplicate of an already answered message.
    pub repeat_percent: u8,
    /// Percentage of frames that acknowledge the latest transient refusal (`after_refusal`), as the protocol requires
    /// before the interface accepts messages again.
    pub heed_percent: u8,
}

impl RogueProducerPlan {
    /// Generates a random plan that sends `messages` messages to these interfaces.
    pub fn draw(random: &mut StdRng, interfaces: &[InterfaceShape], messages: u64) -> Self {
        Self {
            seed: random.random(),
            interfaces: interfaces.to_vec(),
            messages,
            pace: Duration::from_millis(random.random_range(0..50)),
            frame_max: 1 << random.random_range(0..6),
            unanswered_max: 1 << random.random_range(0..9),
            payload_bytes_max: 1 << random.random_range(6..14),
            odds: ScriptOdds::draw(random),
            cut_percent: random.random_range(0..10),
            repeat_percent: random.random_range(0..50),
            heed_percent: random.random_range(20..=100),
        }
    }
}

/// A message that the rogue producer has sent, kept so that it can be replayed or repeated.
#[derive(Clone)]
struct ReplayableMessage {
    call: u64,
    interface: usize,
    message_id: Uuid,
    payload: Bytes,
    /// True if the message was also sent on an earlier stream. A refusal then proves nothing, because the earlier send
    /// may have been accepted.
    sent_before: bool,
}

struct RogueProducer<'a> {
    plan: &'a RogueProducerPlan,
    event_log: &'a EventLog,
    random: StdRng,
    orders: Vec<u64>,
    /// Number of distinct messages created so far.
    begun: u64,
    unanswered: VecDeque<ReplayableMessage>,
    /// For each interface, the number of the latest transient refusal on the current stream; 0 for none.
    refusals: Vec<u64>,
    answered: Option<ReplayableMessage>,
}

/// Why the rogue producer stopped using a stream: all messages are answered, or the stream broke or was dropped.
enum IngestStreamEnd {
    Done,
    Cut,
}

/// Runs a rogue producer until all of the plan's messages are answered or `stop` is cancelled.
pub async fn rogue_produce(
    raw: Raw,
    event_log: EventLog,
    plan: RogueProducerPlan,
    stop: CancellationToken,
) {
    let mut run = RogueProducer {
        plan: &plan,
        event_log: &event_log,
        random: StdRng::seed_from_u64(plan.seed),
        orders: vec![0; plan.interfaces.len()],
        begun: 0,
        unanswered: VecDeque::new(),
        refusals: Vec::new(),
        answered: None,
    };
    let producing = async {
        loop {
            run.refusals = vec![0; plan.interfaces.len()];
            let open = raw.open(None, |channel, frames| async move {
                IngestServiceClient::new(channel).ingest(frames).await
            });
            if let IngestStreamEnd::Done = run.stream(open.await, &stop).await {
                return;
            }
            for unanswered in &mut run.unanswered {
                unanswered.sent_before = true;
            }
        }
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = producing => {}
    }
}

impl RogueProducer<'_> {
    /// Runs one ingest stream: replays the unanswered messages in order, and then sends new messages.
    async fn stream(
        &mut self,
        mut frames: RawStream<IngestRequest, IngestResponse>,
        stop: &CancellationToken,
    ) -> IngestStreamEnd {
        let replay: Vec<_> = self.unanswered.iter().cloned().collect();
        if !replay.is_empty() && frames.requests.send(self.frame(&replay)).await.is_err() {
            return IngestStreamEnd::Cut;
        }
        loop {
            let fresh = if self.unanswered.len() < self.plan.unanswered_max {
                self.next_frame_messages()
            } else {
                Vec::new()
            };
            let sent = !fresh.is_empty();
            let idle = self.unanswered.is_empty();
            if sent {
                self.unanswered.extend(fresh.iter().cloned());
                if frames.requests.send(self.frame(&fresh)).await.is_err() {
                    return IngestStreamEnd::Cut;
                }
                if self.chance(self.plan.cut_percent) {
                    return IngestStreamEnd::Cut;
                }
                sleep_unless_stopped(
                    random_duration_around(&mut self.random, self.plan.pace),
                    stop,
                )
                .await;
            } else if idle && self.begun >= self.plan.messages {
                return IngestStreamEnd::Done;
            }
            let patience = if sent { RESULT_WAIT } else { SILENCE_MAX };
            match timeout(patience, frames.responses.message()).await {
                Ok(Ok(Some(response))) => {
                    for result in response.results {
                        self.handle_result(result);
                    }
                }
                Err(_) if sent => {}
                _ => return IngestStreamEnd::Cut,
            }
        }
    }

    /// Generates the messages of the next frame, and records them in the history. Sometimes adds a duplicate of the
    /// last answered message.
    fn next_frame_messages(&mut self) -> Vec<ReplayableMessage> {
        let left = (self.plan.messages - self.begun).min(self.plan.frame_max as u64);
        if left == 0 {
            return Vec::new();
        }
        let mut fresh = Vec::new();
        for _ in 0..self.random.random_range(1..=left) {
            let interface = self.random.random_range(0..self.plan.interfaces.len());
            let shape = &self.plan.interfaces[interface];
            let script = MessageScript::draw(&mut self.random, shape, &self.plan.odds);
            let bytes = self.random.random_range(0..=self.plan.payload_bytes_max);
            let payload = script.payload(bytes, &mut self.random);
            let message_id = Uuid::from_u128(self.random.random());
            self.begun += 1;
            self.orders[interface] += 1;
            let order = Some(self.orders[interface]);
            fresh.push(self.begin(interface, message_id, payload, order));
        }
        let again = self.answered.clone();
        if self.chance(self.plan.repeat_percent)
            && let Some(again) = again
        {
            fresh.push(self.begin(again.interface, again.message_id, again.payload, None));
        }
        fresh
    }

    fn begin(
        &self,
        interface: usize,
        message_id: Uuid,
        payload: Bytes,
        order: Option<u64>,
    ) -> ReplayableMessage {
        let call = self.event_log.next_call();
        self.event_log.record(EventBody::Send {
            call,
            interface: self.plan.interfaces[interface].name.clone(),
            message_id,
            digest: Digest::of(&payload),
            order,
            numbered: None,
        });
        ReplayableMessage {
            call,
            interface,
            message_id,
            payload,
            sent_before: false,
        }
    }

    fn frame(&mut self, messages: &[ReplayableMessage]) -> IngestRequest {
        let heeds = self.chance(self.plan.heed_percent);
        let batches = messages.iter().map(|message| IngestBatch {
            interface: self.plan.interfaces[message.interface].name.to_string(),
            messages: vec![IngestMessage {
                message_id: Bytes::copy_from_slice(message.message_id.as_bytes()),
                payload: message.payload.clone(),
                ..IngestMessage::default()
            }],
            producer: String::new(),
            after_refusal: if heeds {
                self.refusals[message.interface]
            } else {
                0
            },
            ..IngestBatch::default()
        });
        IngestRequest {
            batches: batches.collect(),
        }
    }

    /// Records a result, which belongs to the oldest unanswered message.
    fn handle_result(&mut self, result: IngestResult) {
        let Some(message) = self.unanswered.pop_front() else {
            return;
        };
        let result = match result.result {
            Some(ingest_result::Result::Accepted(accepted)) => SendResult::Accepted {
                sequence: accepted.sequence,
                duplicate: accepted.duplicate,
            },
            Some(ingest_result::Result::Refused(refused)) => {
                let refusal = &mut self.refusals[message.interface];
                *refusal = (*refusal).max(refused.refusal);
                match refused.reason() {
                    reason if message.sent_before || reason == Reason::OutcomeUnknown => {
                        SendResult::Unknown {
                            why: format!("{} after it was sent before", reason_name(reason)),
                        }
                    }
                    reason => SendResult::Refused {
                        reason: reason_name(reason),
                    },
                }
            }
            None => SendResult::Unknown {
                why: "a result without a kind".to_owned(),
            },
        };
        let call = message.call;
        self.event_log.record(EventBody::Sent { call, result });
        self.answered = Some(message);
    }

    fn chance(&mut self, of_hundred: u8) -> bool {
        self.random.random_range(0..100) < of_hundred
    }
}
