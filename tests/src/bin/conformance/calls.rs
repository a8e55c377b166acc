//! Handler calls, and the events of the oracle that stand for them.

use crate::actors::Actor;
use crate::protocol::{Delivery, Item, Outcome, Work};
use anyhow::{Context, Result};
use ordo_client::{SkipReason, proto};
use ordo_oracle::{AnswerKind, Content, Digest, EventBody, EventLog, ReportKind};
use prost::Message as _;
use tokio_util::sync::CancellationToken;

/// A handler call that waits for the suite.
pub struct Call<T> {
    input: T,
    /// Canceled when the library has aborted a consumer's handler.
    pub aborted: CancellationToken,
}

impl<T> Call<T> {
    pub fn new(input: T) -> Self {
        let aborted = CancellationToken::new();
        Self { input, aborted }
    }
}

impl<T> std::ops::Deref for Call<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.input
    }
}

/// The input of a handler.
pub trait Handled {
    /// Records the outcome, and passes it to the handler.
    fn answer(&self, actor: &Actor, outcome: Outcome);
}

impl Handled for Work {
    fn answer(&self, actor: &Actor, outcome: Outcome) {
        let kind = match &outcome {
            Outcome::Complete(changes) => {
                let destinations = changes.destinations.iter().flatten();
                ReportKind::Complete {
                    digest: changes.payload.as_ref().map(|it| Digest::of(it.as_bytes())),
                    destinations: destinations.map(|it| it.as_str().into()).collect(),
                }
            }
            Outcome::Retry { .. } | Outcome::Throw { .. } => ReportKind::Retry,
            Outcome::Reject { .. } => ReportKind::Reject,
            Outcome::Filter { .. } => ReportKind::Filter,
            Outcome::Defer { state, .. } => ReportKind::Defer {
                state: Digest::of(state.as_bytes()),
            },
            Outcome::Unavailable { .. } => ReportKind::Unavailable,
            Outcome::Ack | Outcome::Positions { .. } | Outcome::ThrowOutage { .. } => {
                unreachable!("workers have no such outcome")
            }
        };
        actor.log.record(EventBody::Report {
            call: actor.log.next_call(),
            interface: self.interface.as_str().into(),
            sequence: self.sequence,
            stage: self.stage.as_str().into(),
            turn: self.turn,
            kind,
        });
        actor.driver.end_call(self.call, outcome);
    }
}

impl Handled for Delivery {
    fn answer(&self, actor: &Actor, outcome: Outcome) {
        let kind = match &outcome {
            Outcome::Ack => AnswerKind::Ack,
            Outcome::Retry { .. } | Outcome::Throw { .. } => AnswerKind::Retry,
            Outcome::Reject { .. } => AnswerKind::Reject,
            Outcome::ThrowOutage { .. } | Outcome::Unavailable { .. } => AnswerKind::Unavailable,
            _ => unreachable!("consumers have no such answer"),
        };
        actor.log.record(EventBody::Answer {
            call: actor.log.next_call(),
            interface: self.interface.as_str().into(),
            destination: self.destination.as_str().into(),
            epoch: self.epoch,
            sequence: self.position.sequence,
            kind,
        });
        actor.driver.end_call(self.call, outcome);
    }
}

/// The digest of the payload of an order with these items.
pub fn order_digest(items: &[Item]) -> Digest {
    let items = items.iter().map(|item| proto::OrderItem {
        key: item.key.clone(),
        payload: item.payload.clone().into(),
    });
    let items = items.collect();
    Digest::of(&proto::Order { items }.encode_to_vec())
}

pub fn record_assignment(log: &EventLog, work: &Work) {
    log.record(EventBody::Assigned {
        interface: work.interface.as_str().into(),
        sequence: work.sequence,
        message_id: work.message_id,
        stage: work.stage.as_str().into(),
        turn: work.turn,
        attempts: work.attempts,
        digest: match work.items.as_ref().filter(|items| !items.is_empty()) {
            Some(items) => order_digest(items),
            None => Digest::of(work.contents.payload.as_bytes()),
        },
    });
}

pub fn record_delivery(log: &EventLog, delivery: &Delivery) -> Result<()> {
    let content = match &delivery.skip {
        Some(skip) => Content::Skip {
            cause: SkipReason::from_str_name(&skip.reason)
                .context("unknown skip reason")?
                .into(),
            dead_letter: skip.dead_letter,
        },
        None => Content::Message {
            digest: Digest::of(delivery.contents.payload.as_bytes()),
            redrive_of: 0,
        },
    };
    log.record(EventBody::Delivered {
        interface: delivery.interface.as_str().into(),
        destination: delivery.destination.as_str().into(),
        epoch: delivery.epoch,
        sequence: delivery.position.sequence,
        message_id: delivery.message_id,
        content,
        repeats: None,
        raw: false,
    });
    Ok(())
}
