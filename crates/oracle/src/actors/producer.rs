//! The producer actor, which sends messages in order, repeats some of them, and sometimes reuses a message id with a
//! different payload.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ordo_client::{Cluster, ConfigError, Message, OnRefusal, Producer, SendError, Uuid};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::script::{MessageScript, ScriptOdds, key};
use super::{random_duration_around, reason_name, sleep_unless_stopped};
use crate::history::{EventBody, InterfaceShape, Numbered, SendResult};
use crate::name::{Digest, Name};
use crate::recorder::EventLog;

/// Maximum number of recent messages, per interface, that are kept as candidates for repeats.
const RECENT_MAX: usize = 32;

/// Parameters of a producer actor.
#[derive(Clone, Debug)]
pub struct ProducerPlan {
    /// Seed for the producer's random choices.
    pub seed: u64,
    /// The interfaces that receive the messages, round-robin.
    pub interfaces: Vec<InterfaceShape>,
    /// Total number of messages to send, not counting repeats.
    pub messages: u64,
    /// Mean pause between two messages; zero to send as fast as possible.
    pub pace: Duration,
    /// Maximum payload size, in bytes.
    pub payload_bytes_max: usize,
    /// Probabilities of the instructions that payloads carry for workers and consumers.
    pub odds: ScriptOdds,
    /// Probability, in thousandths, that a message is followed by a duplicate of a recent message.
    pub repeats: u16,
    /// Probability, in thousandths, that a message is followed by a conflicting one: a known id with a different
    /// payload, or a used producer sequence with a different id.
    pub conflicts: u16,
    /// True if the producer gives its messages producer sequences, with the actor's name as the producer name.
    pub numbered: bool,
    /// Number of distinct message keys on each interface; 0 for messages without keys.
    pub keys: u32,
    /// True if the producer drops a message after a transient refusal instead of retrying. Must not be combined with
    /// `numbered`, because that would leave gaps in the producer sequences.
    pub gives_up: bool,
    /// Maximum number of messages in flight without a response.
    pub unanswered_max: usize,
    /// How long the client library waits on a silent stream before it replays the unanswered messages.
    pub stall_max: Duration,
}

impl ProducerPlan {
    /// Generates a random plan that sends `messages` messages to these interfaces.
    pub fn draw(random: &mut StdRng, interfaces: &[InterfaceShape], messages: u64) -> Self {
        let numbered = random.random_bool(0.3);
        Self {
            seed: random.random(),
            interfaces: interfaces.to_vec(),
            messages,
            pace: Duration::from_millis(random.random_range(0..40)),
            payload_bytes_max: 1 << random.random_range(6..14),
            odds: ScriptOdds::draw(random),
            repeats: random.random_range(0..100),
            conflicts: random.random_range(0..50),
            numbered,
            keys: if random.random_bool(0.6) {
                // Aim for only 3 to 14 messages per key, because all parked messages of a key get new sequences
                // whenever its hold ends.
                let of_each = random.random_range(3..15) * interfaces.len().max(1) as u64;
                u32::try_from(messages / of_each).unwrap_or(u32::MAX).max(1)
            } else {
                0
            },
            gives_up: !numbered && random.random_bool(0.3),
            unanswered_max: 1 << random.random_range(0..9),
            stall_max: Duration::from_millis(random.random_range(1_000..10_000)),
        }
    }
}

/// What a producer actor has sent to one interface: the count, and the most recent messages.
struct InterfaceProgress {
    shape: InterfaceShape,
    sent: u64,
    recent: VecDeque<RecentMessage>,
}

#[derive(Clone)]
struct RecentMessage {
    message_id: Uuid,
    payload: Bytes,
    key: Bytes,
    number: Option<u64>,
}

struct ProducerActor<'a> {
    plan: &'a ProducerPlan,
    event_log: &'a EventLog,
    producer: Producer,
    random: StdRng,
    interfaces: Vec<InterfaceProgress>,
    answers: JoinSet<()>,
}

/// Sends the plan's messages, until all are sent or `stop` is cancelled, and then waits for the responses.
///
/// # Errors
/// The client library rejects the plan's settings.
pub async fn produce(
    cluster: Cluster,
    event_log: EventLog,
    plan: ProducerPlan,
    stop: CancellationToken,
) -> Result<(), ConfigError> {
    let mut builder = cluster.producer().stall_max(plan.stall_max);
    if plan.numbered {
        builder = builder.name(&**event_log.actor());
    }
    if plan.gives_up {
        builder = builder.on_refusal(OnRefusal::GiveUp);
    }
    let interfaces = plan.interfaces.iter().map(|shape| InterfaceProgress {
        shape: shape.clone(),
        sent: 0,
        recent: VecDeque::new(),
    });
    let mut run = ProducerActor {
        plan: &plan,
        event_log: &event_log,
        producer: builder.start()?,
        random: StdRng::seed_from_u64(plan.seed),
        interfaces: interfaces.collect(),
        answers: JoinSet::new(),
    };
    for number in 0..plan.messages {
        if stop.is_cancelled() {
            break;
        }
        let index = (number % plan.interfaces.len() as u64) as usize;
        run.send_new_message(index).await;
        let pause = random_duration_around(&mut run.random, plan.pace);
        if !pause.is_zero() {
            sleep_unless_stopped(pause, &stop).await;
        }
    }
    while run.answers.join_next().await.is_some() {}
    run.producer.close().await;
    Ok(())
}

impl ProducerActor<'_> {
    /// Sends one new message to interface `index`, possibly followed by a duplicate and a conflicting message.
    async fn send_new_message(&mut self, index: usize) {
        let plan = self.plan;
        let script =
            MessageScript::draw(&mut self.random, &self.interfaces[index].shape, &plan.odds);
        let bytes = self.random.random_range(0..=plan.payload_bytes_max);
        let payload = script.payload(bytes, &mut self.random);
        let message_id = self.uuid();
        let key = match plan.keys {
            0 => Bytes::new(),
            keys => key(self.random.random_range(0..keys)),
        };
        let sent = &mut self.interfaces[index];
        sent.sent += 1;
        let order = sent.sent;
        let known = RecentMessage {
            message_id,
            payload,
            key,
            number: plan.numbered.then_some(order),
        };
        sent.recent.push_back(known.clone());
        if sent.recent.len() > RECENT_MAX {
            sent.recent.pop_front();
        }
        self.send(index, &known, Some(order)).await;
        if self.chance(plan.repeats) {
            let again = self.pick_recent_message(index);
            self.send(index, &again, None).await;
        }
        if self.chance(plan.conflicts) {
            let mut other = self.pick_recent_message(index);
            if plan.numbered {
                other.message_id = self.uuid();
            } else {
                other.payload = script.payload(bytes, &mut self.random);
            }
            self.send(index, &other, None).await;
        }
    }

    /// Picks a recently sent message. With producer sequences it must be the latest message, because the cluster
    /// remembers the message id only for a producer's last number.
    fn pick_recent_message(&mut self, index: usize) -> RecentMessage {
        let recent = &self.interfaces[index].recent;
        let index = if self.plan.numbered {
            recent.len() - 1
        } else {
            self.random.random_range(0..recent.len())
        };
        recent[index].clone()
    }

    async fn send(&mut self, index: usize, known: &RecentMessage, order: Option<u64>) {
        while self.answers.len() >= self.plan.unanswered_max.max(1) {
            self.answers.join_next().await;
        }
        let interface: &Name = &self.interfaces[index].shape.name;
        let call = self.event_log.next_call();
        let numbered = known.number.map(|number| Numbered {
            producer: self.event_log.actor().clone(),
            number,
        });
        self.event_log.record(EventBody::Send {
            call,
            interface: interface.clone(),
            message_id: known.message_id,
            digest: Digest::of(&known.payload),
            order,
            numbered,
        });
        let message = Message::new(known.payload.clone()).with_id(known.message_id);
        let mut message = message.with_key(known.key.clone());
        message.producer_sequence = known.number;
        let receipt = self.producer.enqueue(interface, message).await;
        let event_log = self.event_log.clone();
        self.answers.spawn(async move {
            let result = match receipt {
                Ok(receipt) => receipt.await,
                Err(error) => Err(error),
            };
            let result = match result {
                Ok(accepted) => SendResult::Accepted {
                    sequence: accepted.sequence,
                    duplicate: accepted.duplicate,
                },
                Err(error) => failed(&error),
            };
            event_log.record(EventBody::Sent { call, result });
        });
    }

    fn uuid(&mut self) -> Uuid {
        Uuid::from_u128(self.random.random())
    }

    fn chance(&mut self, of_thousand: u16) -> bool {
        self.random.random_range(0..1000) < of_thousand
    }
}

fn failed(error: &SendError) -> SendResult {
    match error {
        SendError::Refused(refusal) => SendResult::Refused {
            reason: reason_name(refusal.reason),
        },
        SendError::Invalid { .. }
        | SendError::QueueFull { .. }
        | SendError::Closed
        | SendError::Unsent(_) => SendResult::Refused {
            reason: "UNSENT".to_owned(),
        },
        _ => SendResult::Unknown {
            why: error.to_string(),
        },
    }
}
