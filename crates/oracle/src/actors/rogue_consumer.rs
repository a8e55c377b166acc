//! A rogue consumer on raw gRPC. It acknowledges unsent sequences, uses wrong epochs, repeats acknowledgments, asks to
//! retry acknowledged messages, and stops sending heartbeats. Every delivery that arrives on the wire is recorded.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ordo_client::proto::delivery_service_client::DeliveryServiceClient;
use ordo_client::proto::{
    self, AnswerAck, AnswerResult, AnswerRetry, DeliverRequest, DeliverResponse, Deliveries,
    Subscribe, answer, delivery, subscription_state,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::finish::uuid_of;
use super::raw::{Raw, RawStream};
use super::{RestartSchedule, random_duration_around, sleep_unless_stopped, verdict};
use crate::history::{AnswerKind, Content, EventBody, Traits, Verdict};
use crate::name::{Digest, Name};
use crate::recorder::EventLog;

/// An offset that puts a sequence or an epoch far beyond any that exists.
const FAR_OFFSET: u64 = 1_000_000;
const HEARTBEAT: Duration = Duration::from_secs(2);
/// The subscription number. The stream carries only this one subscription.
const SUBSCRIPTION: u32 = 1;

/// Parameters of a rogue consumer, which sends invalid answers on purpose.
#[derive(Clone, Debug)]
pub struct RogueConsumerPlan {
    /// Seed for the consumer's random choices.
    pub seed: u64,
    /// The interface to subscribe to.
    pub interface: Name,
    /// The destination to subscribe to.
    pub destination: Name,
    /// Maximum number of unacknowledged deliveries.
    pub credits: u32,
    /// Mean pause before the deliveries of a frame are acknowledged.
    pub pace: Duration,
    /// Percentage of delivery frames to which the consumer adds an invalid answer.
    pub wrong_percent: u8,
    /// Probability, in thousandths, that the consumer sends nothing for `silence` after a delivery frame.
    pub silent: u16,
    /// Duration of a silence. Longer than a grant survives without a heartbeat.
    pub silence: Duration,
    /// When the consumer disconnects and reconnects. It should be disconnected most of the time, so that other
    /// consumers get the grant.
    pub restarts: RestartSchedule,
}

impl RogueConsumerPlan {
    /// Generates a random plan for this destination.
    pub fn draw(random: &mut StdRng, interface: Name, destination: Name) -> Self {
        let mut lives = RestartSchedule::draw(random);
        lives.pause += Duration::from_secs(2);
        Self {
            seed: random.random(),
            interface,
            destination,
            credits: random.random_range(1..50),
            pace: Duration::from_millis(random.random_range(0..20)),
            wrong_percent: random.random_range(10..=100),
            silent: random.random_range(0..20),
            silence: Duration::from_secs(random.random_range(11..15)),
            restarts: lives,
        }
    }
}

/// An answer that was sent, and whose result has not arrived yet.
enum AnswerInFlight {
    /// A valid acknowledgment, with its call number in the history.
    Ack(u64),
    /// An invalid answer that the cluster must refuse, with the number of the guarantee at stake and the text of the
    /// violation if it is accepted.
    Wrong(u8, String),
}

struct RogueConsumerConnection<'a> {
    plan: &'a RogueConsumerPlan,
    event_log: &'a EventLog,
    random: &'a mut StdRng,
    epoch: u64,
    /// The last sequence received in the current epoch, or the grant's checkpoint before the first delivery.
    last: u64,
    pending: VecDeque<AnswerInFlight>,
}

/// Runs a rogue consumer until `stop` is cancelled.
pub async fn rogue_consume(
    raw: Raw,
    event_log: EventLog,
    plan: RogueConsumerPlan,
    stop: CancellationToken,
) {
    let mut random = StdRng::seed_from_u64(plan.seed);
    let mut consumer_id: [u8; 16] = random.random();
    while !stop.is_cancelled() {
        // Reconnect with a new consumer id half of the time, and otherwise with the same id.
        if random.random_bool(0.5) {
            consumer_id = random.random();
        }
        let subscribe = Subscribe {
            subscription: SUBSCRIPTION,
            interface: plan.interface.to_string(),
            destination: plan.destination.to_string(),
            consumer_id: Bytes::copy_from_slice(&consumer_id),
            name: event_log.actor().to_string(),
            credits: plan.credits,
            credit_bytes: 0,
            is_relay: false,
            position: None,
            receiver: String::new(),
            idle_ms: 0,
            knows_habits: false,
            stores_positions: false,
            prefix: None,
        };
        let first = DeliverRequest {
            subscribe: vec![subscribe],
            heartbeat: 1,
            ..DeliverRequest::default()
        };
        let length = RestartSchedule::length(Some(&plan.restarts), &mut random);
        let mut life = RogueConsumerConnection {
            plan: &plan,
            event_log: &event_log,
            random: &mut random,
            epoch: 0,
            last: 0,
            pending: VecDeque::new(),
        };
        let living = async {
            let open = raw.open(Some(first), |channel, frames| async move {
                DeliveryServiceClient::new(channel).deliver(frames).await
            });
            life.serve_stream(open.await).await;
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = tokio::time::timeout(length, living) => {}
        }
        sleep_unless_stopped(plan.restarts.pause, &stop).await;
    }
}

impl RogueConsumerConnection<'_> {
    /// Receives deliveries, and sends answers and heartbeats, until the stream or the subscription ends.
    async fn serve_stream(&mut self, mut frames: RawStream<DeliverRequest, DeliverResponse>) {
        let mut heartbeat_at = Instant::now() + HEARTBEAT;
        loop {
            let mut request = DeliverRequest::default();
            tokio::select! {
                biased;
                response = frames.responses.message() => match response {
                    Ok(Some(response)) => {
                        let Some(answers) = self.handle_frame(response).await else { return };
                        request.answers = answers;
                    }
                    _ => return,
                },
                () = sleep_until(heartbeat_at) => {
                    request.heartbeat = 1;
                    request.answers.extend(self.late_ack());
                    heartbeat_at = Instant::now() + HEARTBEAT;
                }
            }
            let says_something = request.heartbeat > 0 || !request.answers.is_empty();
            if says_something && frames.requests.send(request).await.is_err() {
                return;
            }
        }
    }

    /// Handles a frame from the node, and returns the answers to send. Returns `None` if the subscription has ended.
    async fn handle_frame(&mut self, response: DeliverResponse) -> Option<Vec<proto::Answer>> {
        for result in &response.results {
            self.handle_result(result);
        }
        for state in response.states {
            match state.state {
                Some(subscription_state::State::Granted(granted)) => {
                    (self.epoch, self.last) = (granted.epoch, granted.checkpoint);
                    self.event_log.record(EventBody::Granted {
                        interface: self.plan.interface.clone(),
                        destination: self.plan.destination.clone(),
                        epoch: granted.epoch,
                        checkpoint: granted.checkpoint,
                        raw: true,
                    });
                }
                Some(subscription_state::State::Ended(_)) => return None,
                _ => {}
            }
        }
        if response.deliveries.is_empty() {
            return Some(Vec::new());
        }
        for deliveries in response.deliveries {
            self.record_deliveries(deliveries);
        }
        let pause = random_duration_around(self.random, self.plan.pace);
        if !pause.is_zero() {
            sleep(pause).await;
        }
        if self.random.random_range(0..1000) < self.plan.silent {
            sleep(self.plan.silence).await;
        }
        Some(self.answers())
    }

    fn record_deliveries(&mut self, deliveries: Deliveries) {
        for delivery in deliveries.deliveries {
            let traits = match &delivery.content {
                Some(delivery::Content::Message(message)) => {
                    let origin = message.origin;
                    let resend_of = message.resend_of;
                    Traits::of(delivery.sequence, origin, resend_of, &message.key)
                }
                _ => None,
            };
            let (message_id, content) = match delivery.content {
                Some(delivery::Content::Message(message)) => (
                    uuid_of(&message.message_id),
                    Content::Message {
                        digest: Digest::of(&message.payload),
                        redrive_of: message.redrive_of,
                    },
                ),
                Some(delivery::Content::Skip(skip)) => (
                    uuid_of(&skip.message_id),
                    Content::Skip {
                        cause: skip.reason().into(),
                        dead_letter: skip.dead_letter,
                    },
                ),
                None => continue,
            };
            self.event_log.record(EventBody::Delivered {
                interface: self.plan.interface.clone(),
                destination: self.plan.destination.clone(),
                epoch: deliveries.epoch,
                sequence: delivery.sequence,
                message_id,
                content,
                repeats: Some(delivery.repeats),
                raw: true,
            });
            let interface = &self.plan.interface;
            self.event_log
                .record_traits(interface, delivery.sequence, traits);
            if deliveries.epoch == self.epoch {
                self.last = delivery.sequence;
            }
        }
    }

    /// Sometimes builds an acknowledgment of a sequence that was already acknowledged. The cluster accepts such an
    /// answer without moving the checkpoint.
    fn late_ack(&mut self) -> Option<proto::Answer> {
        let sequence = self.last.checked_sub(self.random.random_range(1..10))?;
        let is_of_epoch = self.epoch > 0 && sequence > 0 && self.random.random_bool(0.5);
        if !is_of_epoch {
            return None;
        }
        let (answer, pending) = self.ack(sequence);
        self.pending.push_back(pending);
        Some(answer)
    }

    /// Builds an acknowledgment under the current epoch, and records it in the history before it is sent.
    fn ack(&self, sequence: u64) -> (proto::Answer, AnswerInFlight) {
        let call = self.event_log.next_call();
        self.event_log.record(EventBody::Answer {
            call,
            interface: self.plan.interface.clone(),
            destination: self.plan.destination.clone(),
            epoch: self.epoch,
            sequence,
            kind: AnswerKind::Ack,
        });
        (ack(self.epoch, sequence), AnswerInFlight::Ack(call))
    }

    /// Returns an acknowledgment of all received deliveries, sometimes preceded or followed by an invalid answer.
    fn answers(&mut self) -> Vec<proto::Answer> {
        let epoch = self.epoch;
        let last = self.last;
        let mut answers = vec![self.ack(last)];
        if self.random.random_range(0..100) < self.plan.wrong_percent {
            let wrong = |guarantee, text: String| AnswerInFlight::Wrong(guarantee, text);
            let (at, answer, pending) = match self.random.random_range(0..4) {
                0 => {
                    let text = format!(
                        "an ack of {} was recorded, and {last} was the last that was sent",
                        last + FAR_OFFSET
                    );
                    (0, ack(epoch, last + FAR_OFFSET), wrong(6, text))
                }
                1 => {
                    let text = format!(
                        "an ack under epoch {} was recorded, and the grant's is {epoch}",
                        epoch - 1
                    );
                    (0, ack(epoch - 1, last), wrong(6, text))
                }
                2 => {
                    // Use a far higher epoch. `epoch + 1` might be valid for this consumer by now, because an
                    // operator's action starts a new epoch.
                    let text = format!(
                        "an ack under epoch {} was recorded, and the grant's is {epoch}",
                        epoch + FAR_OFFSET
                    );
                    (1, ack(epoch + FAR_OFFSET, last), wrong(6, text))
                }
                _ => {
                    let text = format!("a retry of {last} was recorded after it was acknowledged");
                    (1, retry(epoch, last), wrong(5, text))
                }
            };
            answers.insert(at, (answer, pending));
        }
        let (answers, pending): (Vec<_>, Vec<_>) = answers.into_iter().unzip();
        self.pending.extend(pending);
        answers
    }

    /// Matches a result with the oldest answer in flight. Records the result of a valid answer, or a violation if an
    /// invalid answer was accepted.
    fn handle_result(&mut self, result: &AnswerResult) {
        let verdict = verdict(result.reason, &result.text);
        let recorded = verdict == Verdict::Recorded;
        match self.pending.pop_front() {
            Some(AnswerInFlight::Ack(call)) => self.event_log.record(EventBody::Answered {
                call,
                verdict,
                checkpoint: recorded.then_some(result.checkpoint),
            }),
            Some(AnswerInFlight::Wrong(guarantee, text)) if recorded => {
                self.event_log.record(EventBody::Unlawful {
                    interface: self.plan.interface.clone(),
                    guarantee,
                    text,
                });
            }
            _ => {}
        }
    }
}

fn ack(epoch: u64, sequence: u64) -> proto::Answer {
    proto::Answer {
        subscription: SUBSCRIPTION,
        epoch,
        sequence,
        answer: Some(answer::Answer::Ack(AnswerAck::default())),
        reply: None,
    }
}

fn retry(epoch: u64, sequence: u64) -> proto::Answer {
    let retry = AnswerRetry {
        after_ms: 1,
        reason: "of what is done".to_owned(),
    };
    proto::Answer {
        answer: Some(answer::Answer::Retry(retry)),
        ..ack(epoch, sequence)
    }
}
