//! Delivers messages to an HTTP endpoint: in order, and one at a time for each (interface, destination).
//!
//! Skip markers are acknowledged without a request, as with MLLP.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use ordo_client::proto::DeliveredMessage;
use ordo_client::{
    Admin, Answer, CallError, ConsumeError, Consumer, Delivery, Position, ReceiverReply,
    SubscribeTo, Subscription, Uuid,
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::endpoint::{Endpoint, Failure, Post, Response};
use super::headers::{self, set};
use crate::backoff::Backoff;
use crate::config::{OnStatus, OutboundConfig};
use crate::denials::Denials;
use crate::metrics::{Direction, Metrics, Waiting};
use crate::outbound::resubscribe::Resubscribe;
use crate::outbound::{COMES_AGAIN_WITHIN, CREDITS, CUT_OFF, REVOKED};

/// Deliveries requested at once for each interface of a prefix: the next, while one is in flight.
const CREDITS_PREFIX: u32 = 2;

/// What the senders of one `[[send]]` share.
pub(crate) struct Receiver {
    pub(crate) endpoint: Endpoint,
    pub(crate) destination: String,
    pub(crate) is_prefix: bool,
    pub(crate) limits: OutboundConfig,
    pub(crate) admin: Admin,
    pub(crate) denials: Denials,
    pub(crate) metrics: Metrics,
    pub(crate) abort: CancellationToken,
}

/// Delivers the messages of one interface.
pub(crate) struct Sender {
    to: Arc<Receiver>,
    interface: String,
    backoff: Backoff,
    /// The message that was tried and is not settled.
    head: Option<Head>,
    /// Interface id and epoch of the last acknowledged message.
    acknowledged_in: Option<(Uuid, u64)>,
    /// The response to the last try, until it goes with the answer.
    reply: Option<ReceiverReply>,
    stop: CancellationToken,
}

struct Head {
    position: Position,
    waiting: Waiting,
    /// The last try got no response.
    is_unanswered: bool,
    /// An error about its repeats was logged.
    is_alarmed: bool,
}

impl Receiver {
    pub(crate) fn sender(self: &Arc<Self>, interface: &str, stop: CancellationToken) -> Sender {
        Sender {
            to: Arc::clone(self),
            interface: interface.to_owned(),
            backoff: Backoff::new(self.limits.pause_min, self.limits.pause_max),
            head: None,
            acknowledged_in: None,
            reply: None,
            stop,
        }
    }

    /// Returns a reason when work on a delivery must end.
    async fn give_up(&self, delivery: &Delivery) -> &'static str {
        tokio::select! {
            biased;
            () = delivery.revoked() => REVOKED,
            () = self.abort.cancelled() => CUT_OFF,
        }
    }

    /// Reads the number of consecutive rejections. The cluster counts them, so the count survives a restart or a
    /// takeover, and an operator's skip resets it.
    async fn rejections(&self, interface: &str) -> Result<u32, CallError> {
        let interface = self.admin.get_interface(interface).await?;
        let mut states = interface.destinations.iter();
        let state = states.find(|state| state.name == self.destination);
        Ok(state.map_or(0, |state| state.failures_in_a_row))
    }
}

impl Sender {
    /// Delivers until it is stopped; then finishes the request in flight and returns the grant.
    pub(crate) async fn run(mut self, consumer: Arc<Consumer>) {
        let mut resubscribe = Resubscribe::new(self.to.denials.clone());
        let credits = if self.to.is_prefix {
            CREDITS_PREFIX
        } else {
            CREDITS
        };
        loop {
            let to = SubscribeTo::interface(&self.interface).destination(&self.to.destination);
            let mut delivered = false;
            let subscription = consumer.subscribe(to.credits(credits));
            let Err(error) = self.deliver_all(subscription, &mut delivered).await else {
                return;
            };
            let pause = resubscribe.pause(&self.interface, &self.to.destination, &error, delivered);
            if self.stop.run_until_cancelled(sleep(pause)).await.is_none() {
                return;
            }
        }
    }

    async fn deliver_all(
        &mut self,
        mut subscription: Subscription,
        delivered: &mut bool,
    ) -> Result<(), ConsumeError> {
        while let Some(Some(delivery)) = self.stop.run_until_cancelled(subscription.next()).await {
            let delivery = delivery?;
            *delivered = true;
            let answer = match delivery.message() {
                // Boxed, so that the tasks of idle interfaces stay small.
                Some(message) => Box::pin(self.deliver(&delivery, message)).await,
                None => Some(Answer::Ack),
            };
            let Some(answer) = answer else { break };
            self.record(&answer);
            let answered = match self.reply.take() {
                Some(reply) => delivery.answer_with(answer, reply),
                None => delivery.answer(answer),
            };
            if let Err(error) = answered {
                tracing::info!(?delivery, %error, "the grant has ended; the message will be delivered again");
            }
        }
        Ok(())
    }

    /// Returns `None` if the sender was stopped before the request began.
    async fn deliver(&mut self, delivery: &Delivery, message: &DeliveredMessage) -> Option<Answer> {
        let to = Arc::clone(&self.to);
        self.begin(delivery.position());
        let slot = self.stop.run_until_cancelled(to.endpoint.slot()).await?;
        let (post, begin) = (post_of(delivery, message), Instant::now());
        let result = slot
            .post(post, delivery.begin(), to.give_up(delivery))
            .await;
        if let Some(head) = &mut self.head {
            head.is_unanswered = result.is_err();
        }
        Some(match result {
            Ok(response) => {
                to.metrics.acknowledged(&self.interface, begin.elapsed());
                self.responded(delivery, &response).await
            }
            Err(failure) => self.failed(delivery, failure),
        })
    }

    async fn responded(&mut self, delivery: &Delivery, response: &Response) -> Answer {
        let endpoint = &self.to.endpoint;
        let (address, status) = (endpoint.address(), response.status.as_u16());
        let meaning = endpoint.meaning(response);
        if meaning != OnStatus::Unavailable && self.backoff.reset() {
            tracing::info!(
                interface = self.interface,
                address,
                "the endpoint is available again"
            );
        }
        if meaning != OnStatus::Ack {
            let (interface, destination) = (delivery.interface(), delivery.destination());
            tracing::warn!(
                interface,
                destination,
                address,
                sequence = delivery.sequence(),
                status,
                ?meaning,
                "the endpoint did not accept a message"
            );
        }
        let reply = ReceiverReply {
            code: status.to_string(),
            body: response.unwanted_body.clone(),
            ..ReceiverReply::default()
        };
        self.reply = (meaning != OnStatus::Ack).then(|| reply.clone());
        match meaning {
            OnStatus::Ack => {
                self.acknowledged_in = Some(grant_of(delivery));
                let (status, reason) = (response.status, response.own_reason());
                if reason.is_some() || !status.is_success() {
                    let text = reason.or(status.canonical_reason());
                    delivery.ack_with_reply(text.unwrap_or_default(), reply);
                }
                Answer::Ack
            }
            OnStatus::Retry => {
                let after = endpoint.pause(response, self.backoff.after(delivery.attempts()));
                Answer::retry(after, endpoint.reason(response))
            }
            OnStatus::Unavailable => {
                let after = endpoint.pause(response, self.backoff.next());
                Answer::unavailable_sent(after, endpoint.reason(response))
            }
            OnStatus::Hold => hold(delivery, endpoint.reason(response)),
            OnStatus::Reject => self.rejected(delivery, endpoint.reason(response)).await,
        }
    }

    async fn rejected(&self, delivery: &Delivery, reason: String) -> Answer {
        let to = &self.to;
        let rejects_max = to.endpoint.config.rejects_max;
        // The cluster may not have the last acknowledgment yet. Every rejection begins a new epoch, so none has
        // followed an acknowledgment in this one.
        let earlier = if rejects_max <= 1 || self.acknowledged_in == Some(grant_of(delivery)) {
            Ok(0)
        } else {
            tokio::select! {
                biased;
                count = to.rejections(&self.interface) => count.map_err(|error| error.to_string()),
                reason = to.give_up(delivery) => Err(reason.to_owned()),
            }
        };
        match earlier {
            Ok(earlier) if to.endpoint.is_too_many(earlier) => hold(
                delivery,
                format!("{reason}; {rejects_max} messages in a row were rejected"),
            ),
            Ok(_) => Answer::reject(reason),
            Err(error) => {
                let reason = format!("{reason}; earlier rejections could not be counted: {error}");
                Answer::unavailable(to.limits.pause_min, reason)
            }
        }
    }

    fn failed(&mut self, delivery: &Delivery, Failure { reason, sent }: Failure) -> Answer {
        let (interface, destination) = (delivery.interface(), delivery.destination());
        let (sequence, after) = (delivery.sequence(), self.backoff.next());
        tracing::warn!(
            interface,
            destination,
            sequence,
            sent,
            reason,
            ?after,
            "the endpoint is unavailable"
        );
        let repeats = delivery.repeats().saturating_add(1);
        let is_often = sent && repeats >= self.to.limits.repeats_max;
        if let Some(head) = self
            .head
            .as_mut()
            .filter(|head| is_often && !head.is_alarmed)
        {
            head.is_alarmed = true;
            self.to.metrics.repeat_alarm(interface);
            tracing::error!(
                interface,
                destination,
                sequence,
                repeats,
                "a message was resent repeats_max times; later messages wait until the endpoint responds or an operator acts"
            );
        }
        Answer::Unavailable {
            after,
            sent,
            hold: is_often && self.to.limits.hold_after_repeats,
            reason,
        }
    }

    /// Updates the metrics before a try.
    fn begin(&mut self, position: Position) {
        let metrics = &self.to.metrics;
        match &self.head {
            Some(head) if head.position == position => {
                head.waiting.goes_on();
                if head.is_unanswered {
                    metrics.repeated(&self.interface);
                }
            }
            _ => {
                self.head = Some(Head {
                    position,
                    waiting: metrics.waiting(Direction::Out, &self.interface),
                    is_unanswered: false,
                    is_alarmed: false,
                });
            }
        }
    }

    /// Updates the metrics after a try.
    fn record(&mut self, answer: &Answer) {
        if matches!(answer, Answer::Unavailable { .. }) {
            self.to.metrics.unavailable(&self.interface);
        }
        match (answer, &self.head) {
            (Answer::Retry { after, .. } | Answer::Unavailable { after, .. }, Some(head)) => {
                head.waiting.ends_after(*after + COMES_AGAIN_WITHIN);
            }
            _ => self.head = None,
        }
    }
}

fn grant_of(delivery: &Delivery) -> (Uuid, u64) {
    (delivery.position().interface_id, delivery.epoch())
}

fn hold(delivery: &Delivery, reason: String) -> Answer {
    let (interface, destination) = (delivery.interface(), delivery.destination());
    tracing::error!(
        interface,
        destination,
        sequence = delivery.sequence(),
        "the destination is held until an operator resumes it or skips the message (see `ordo held`)"
    );
    Answer::Unavailable {
        after: Duration::from_secs(1),
        sent: false,
        hold: true,
        reason,
    }
}

fn post_of(delivery: &Delivery, message: &DeliveredMessage) -> Post {
    let position = delivery.position();
    let mut map = headers::of_message(&message.key, &message.headers);
    set(&mut map, "ordo-interface", delivery.interface());
    set(&mut map, "ordo-interface-id", position.interface_id);
    set(&mut map, "ordo-destination", delivery.destination());
    set(&mut map, "ordo-incarnation", position.incarnation);
    set(&mut map, "ordo-sequence", position.sequence);
    set(&mut map, "ordo-epoch", delivery.epoch());
    set(&mut map, "ordo-origin", message.origin);
    set(&mut map, "ordo-message-id", delivery.message_id());
    set(&mut map, "ordo-attempts", delivery.attempts());
    set(&mut map, "ordo-repeats", delivery.repeats());
    Post {
        id: webhook_id(position.interface_id, delivery.destination(), message),
        headers: map,
        payload: message.payload.clone(),
        wants_body: false,
    }
}

/// Derives the id by which a receiver discards repeats. Receivers store it, so the derivation must never change.
///
/// A resend has its own message id. The origin tells messages apart whose producer reuses an id after the
/// deduplication window. The incarnation is left out, so that a message keeps its id across a restore; but a restore
/// can lose an edit and count another under the same number, so an edited payload is included.
fn webhook_id(interface_id: Uuid, destination: &str, message: &DeliveredMessage) -> Uuid {
    let mut name = format!("{destination}:{}:{}:", message.origin, message.edits).into_bytes();
    name.extend_from_slice(&message.message_id);
    if message.edits > 0 {
        name.extend_from_slice(digest(&SHA256, &message.payload).as_ref());
    }
    Uuid::new_v5(&interface_id, &name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn different_messages_have_different_ids() {
        let id = |interface, destination, message_id: u8, origin, edits, payload: &'static str| {
            let message = DeliveredMessage {
                message_id: vec![message_id; 16].into(),
                origin,
                edits,
                payload: payload.into(),
                ..DeliveredMessage::default()
            };
            webhook_id(Uuid::from_u128(interface), destination, &message)
        };
        let ids = [
            id(1, "lab", 1, 1, 0, "a"),
            id(2, "lab", 1, 1, 0, "a"),
            id(1, "archive", 1, 1, 0, "a"),
            id(1, "lab", 2, 1, 0, "a"),
            id(1, "lab", 1, 2, 0, "a"),
            id(1, "lab", 1, 1, 1, "a"),
            id(1, "lab", 1, 1, 1, "b"),
        ];
        assert_eq!(BTreeSet::from(ids).len(), ids.len());
        assert_eq!(ids[0].to_string(), "958f919b-39e1-5924-bc4a-67052e359da9");
    }
}
