//! The drill's producer, which remembers every sent message, and after a restore resends from the point that the loss
//! report names.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ordo_client::{Cluster, ConfigError, Message, OnRefusal, Producer};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::event::{DrillJournal, InterfaceEvent};
use super::{DrillError, DrillPlan, Loss, RETRY_PAUSE, STAGES, worker};
use crate::actors::{random_duration_around, sleep_unless_stopped, sub_seed};
use crate::name::{Digest, Name};

/// The producer name used for producer sequences.
const PRODUCER: &str = "sender";
/// Number of messages in flight for a sender that uses producer sequences. Other senders have only one in flight,
/// because nothing else would keep their order after a refusal.
const BATCH: usize = 8;
/// Number of new messages that are sent ahead of the resent ones, so that lost sequences are reused for different
/// messages.
const OVERTAKING: u64 = 3;

#[derive(Clone, Copy, Debug)]
struct DrillMessage {
    message_id: Uuid,
    producer_sequence: Option<u64>,
}

/// The producer for one drill interface.
#[derive(Debug)]
pub(super) struct DrillSender {
    pub(super) interface: Name,
    /// True if, after a restore, the sender sends new messages before it resends the lost ones.
    pub(super) is_overtaken: bool,
    is_numbered: bool,
    producer: Producer,
    journal: DrillJournal,
    random: StdRng,
    pace: Duration,
    payload_bytes: usize,
    /// All messages created so far, in the order in which the cluster must accept them.
    messages: Vec<DrillMessage>,
    /// Number of messages at the start of `messages` that the cluster has accepted.
    accepted: usize,
    last_number: u64,
}

impl DrillSender {
    pub(super) fn new(
        cluster: &Cluster,
        journal: &DrillJournal,
        plan: &DrillPlan,
        index: usize,
        interface: &Name,
    ) -> Result<Self, ConfigError> {
        // Disable automatic retries. They would send queued messages ahead of the lost ones as soon as the ingest hold
        // ends.
        let producer = cluster.producer().on_refusal(OnRefusal::GiveUp);
        Ok(Self {
            interface: interface.clone(),
            is_overtaken: index & 1 == 0,
            is_numbered: index & 2 != 0,
            producer: producer.start()?,
            journal: journal.clone(),
            random: StdRng::seed_from_u64(sub_seed(plan.seed, interface)),
            pace: plan.pace,
            payload_bytes: plan.payload_bytes,
            messages: Vec::new(),
            accepted: 0,
            last_number: 0,
        })
    }

    /// Sends new messages until `stop` is cancelled, and returns the sender.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Self {
        loop {
            let pause = if self.send_next().await {
                random_duration_around(&mut self.random, self.pace)
            } else {
                RETRY_PAUSE
            };
            if !sleep_unless_stopped(pause, &stop).await {
                return self;
            }
        }
    }

    /// Sends the messages that are not yet accepted, retrying until all are, and returns the sender.
    pub(super) async fn catch_up(mut self) -> Self {
        while self.accepted < self.messages.len() {
            if !self.send_batch().await {
                sleep(RETRY_PAUSE).await;
            }
        }
        self
    }

    /// Sends one batch: the oldest unaccepted messages, or new ones if all are accepted. Returns false if any message
    /// of the batch is refused.
    pub(super) async fn send_next(&mut self) -> bool {
        if self.accepted == self.messages.len() {
            for _ in 0..if self.is_numbered { BATCH } else { 1 } {
                self.last_number += 1;
                let mut message = self.create(PRODUCER.into(), self.last_number);
                message.producer_sequence = self.is_numbered.then_some(self.last_number);
                self.messages.push(message);
            }
        }
        self.send_batch().await
    }

    /// Rewinds to the last message that the loss report says was kept. That message is resent too, and the cluster must
    /// recognize it as a duplicate.
    pub(super) fn rewind(&mut self, loss: &Loss) -> Result<(), DrillError> {
        let kept = self.kept(loss).map_err(|text| DrillError::Report {
            interface: self.interface.clone(),
            text,
        })?;
        self.accepted = kept.saturating_sub(1);
        if self.is_overtaken {
            let sender = Name::from(format!("new in {}", loss.incarnation));
            let new = (1..=OVERTAKING).map(|number| self.create(sender.clone(), number));
            let new: Vec<_> = new.collect();
            self.messages.splice(kept..kept, new);
        }
        Ok(())
    }

    /// Returns how many of this sender's messages the restored cluster kept, or an error if the loss report contradicts
    /// what was sent.
    fn kept(&self, loss: &Loss) -> Result<usize, String> {
        let loss = loss.of(&self.interface).ok_or("it is missing")?;
        let kept = match loss.last_message_id {
            Some(last) => {
                let index = self.messages.iter().position(|it| it.message_id == last);
                index.ok_or_else(|| format!("{last} was never sent"))? + 1
            }
            None => 0,
        };
        if kept as u64 != loss.last_sequence {
            return Err(format!("{loss:?} names message {kept} as the last"));
        }
        let mut newest_first = self.messages[..kept].iter().rev();
        let number = newest_first.find_map(|message| message.producer_sequence);
        let reported = loss.producers.iter().find(|it| &*it.name == PRODUCER);
        if reported.map(|producer| producer.last_number) == number {
            Ok(kept)
        } else {
            Err(format!("{loss:?} should have the last number {number:?}"))
        }
    }

    fn create(&mut self, sender: Name, number: u64) -> DrillMessage {
        let message_id = Uuid::from_u128(self.random.random());
        let stages = STAGES.iter();
        let output = stages.fold(self.payload(message_id), |it, stage| {
            worker::output(&it, stage)
        });
        let sent = InterfaceEvent::Sent {
            message_id,
            sender,
            number,
            digest: Digest::of(&output),
        };
        self.journal.record(&self.interface, sent);
        DrillMessage {
            message_id,
            producer_sequence: None,
        }
    }

    fn payload(&self, message_id: Uuid) -> Bytes {
        let mut payload = message_id.to_string().into_bytes();
        payload.resize(payload.len().max(self.payload_bytes), b'.');
        payload.into()
    }

    async fn send_batch(&mut self) -> bool {
        let waiting = &self.messages[self.accepted..];
        let numbered = waiting.iter().take(BATCH);
        let numbered = numbered.take_while(|message| message.producer_sequence.is_some());
        let batch = &waiting[..numbered.count().max(1)];
        let accepted = join_all(batch.iter().map(|message| self.send(*message))).await;
        self.accepted += accepted.iter().take_while(|accepted| **accepted).count();
        !accepted.contains(&false)
    }

    /// Queues a message immediately, before the future is polled, which preserves the sending order. The future
    /// resolves to true if the message is accepted.
    fn send(&self, outgoing: DrillMessage) -> impl Future<Output = bool> {
        let message_id = outgoing.message_id;
        let mut message = Message::new(self.payload(message_id)).with_id(message_id);
        if let Some(number) = outgoing.producer_sequence {
            message = message.numbered_by(PRODUCER, number);
        }
        let response = self.producer.send(&self.interface, message);
        async move {
            let Ok(accepted) = response.await else {
                return false;
            };
            let event = InterfaceEvent::Accepted {
                message_id,
                sequence: accepted.sequence,
                duplicate: accepted.duplicate,
            };
            self.journal.record(&self.interface, event);
            true
        }
    }
}
