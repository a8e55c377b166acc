//! Delivers messages to an HTTP endpoint: in order, and one at a time for each (interface, destination).
//!
//! Skip markers are acknowledged without a request, as with MLLP.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use futures_util::StreamExt;
use ordo_client::proto::DeliveredMessage;
use ordo_client::{
    Answer, AnswerBasis, CallError, ConsumeError, Delivery, GrantState, Offer, Position,
    PrefixEvent, ReceiverReply, RelayEvent, Subscription, Uuid,
};
use ordo_wire::phrases::gateway::{CUT_OFF, REVOKED};
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;

use super::endpoint::{
    RequestFailure, WebhookEndpoint, WebhookRequest, WebhookResponse, reaches_rejects_max,
};
use super::headers::{self, set};
use crate::backoff::Backoff;
use crate::config::{OnStatus, SendConfig};
use crate::metrics::{Direction, WaitGaugeGuard};
use crate::outbound::directory::{DiscoveryEvent, discover_interfaces, subscription_options};
use crate::outbound::resubscribe::ResubscribeBackoff;
use crate::outbound::{self, BEGIN_RETRY_PAUSE, SendContext, is_withdrawn, redelivery_timeout};

/// One `[[send]]` with a URL: the state that the senders of all its interfaces share.
pub(crate) struct WebhookReceiver {
    pub(crate) endpoint: WebhookEndpoint,
    pub(crate) config: SendConfig,
    pub(crate) shared: SendContext,
}

/// Delivers the messages of one interface.
struct WebhookSender {
    to: Arc<WebhookReceiver>,
    interface: String,
    backoff: Backoff,
    /// The endpoint's count of answered deliveries when this sender first found it unavailable. A higher count later
    /// shows that the endpoint is answering other interfaces.
    answers_before: Option<u64>,
    /// The message that has been tried, but not yet accepted or rejected.
    head: Option<UnsettledMessage>,
    /// True if an operator holds the destination.
    is_held: bool,
    /// The endpoint's response to the last try, kept until it is sent to the cluster with the answer.
    reply: Option<ReceiverReply>,
    /// Whether the endpoint's last response was the application's own rejection, or only a status.
    basis: AnswerBasis,
}

struct UnsettledMessage {
    position: Position,
    waiting: WaitGaugeGuard,
    /// True if the last try got no response.
    is_unanswered: bool,
    /// True if the error about reaching `repeats_max` has been logged for this message.
    is_alarmed: bool,
}

impl WebhookReceiver {
    /// Runs one sender task for each interface of the `[[send]]`, until the gateway stops.
    pub(crate) async fn run(self: Arc<Self>, tasks: TaskTracker) {
        let stop = &self.shared.stop;
        let mut interfaces = discover_interfaces(&self.config, &self.shared);
        while let Some(Some(found)) = stop.run_until_cancelled(interfaces.next()).await {
            match found {
                DiscoveryEvent::Named(name) => {
                    tasks.spawn(self.sender(&name).run());
                }
                DiscoveryEvent::Prefix(PrefixEvent::Offer(offer)) => {
                    tasks.spawn(self.sender(offer.interface()).serve(offer));
                }
                DiscoveryEvent::Prefix(_) | DiscoveryEvent::PrefixEnded => {}
            }
        }
    }

    fn sender(self: &Arc<Self>, interface: &str) -> WebhookSender {
        WebhookSender {
            to: Arc::clone(self),
            interface: interface.to_owned(),
            backoff: Backoff::new(self.shared.limits.pause_min, self.shared.limits.pause_max),
            answers_before: None,
            head: None,
            is_held: false,
            reply: None,
            basis: AnswerBasis::BareStatus,
        }
    }

    /// Waits until a delivery must be abandoned, because the grant is revoked or the shutdown timeout has expired, and
    /// returns the reason.
    async fn give_up(&self, delivery: &Delivery) -> &'static str {
        tokio::select! {
            biased;
            () = delivery.revoked() => REVOKED,
            () = self.shared.abort.cancelled() => CUT_OFF,
        }
    }

    /// Reads the number of consecutive rejections. The cluster counts them, so the count survives a restart or a
    /// takeover, and an operator's skip resets it.
    async fn rejections(&self, interface: &str) -> Result<u32, CallError> {
        let interface = self.shared.admin.get_interface(interface).await?;
        let mut states = interface.destinations.iter();
        let state = states.find(|state| state.name == self.config.destination);
        Ok(state.map_or(0, |state| state.failures_in_a_row))
    }
}

impl WebhookSender {
    /// Accepts an interface that the leader has offered under a prefix, and delivers until the interface is idle. After
    /// an error, the leader offers the interface again if it still exists.
    async fn serve(mut self, offer: Offer) {
        if let Err(error) = self.deliver_all(offer.accept(None), &mut false).await {
            let pause = ResubscribeBackoff::new(self.to.shared.denials.clone()).pause(
                &self.interface,
                &self.to.config.destination,
                &error,
                false,
            );
            self.to.shared.stop.run_until_cancelled(sleep(pause)).await;
        }
    }

    /// Subscribes to the interface by name and delivers until the sender is stopped, subscribing again after errors. A
    /// stop lets the request in flight finish, and then returns the grant.
    async fn run(mut self) {
        let mut resubscribe = ResubscribeBackoff::new(self.to.shared.denials.clone());
        loop {
            let to = subscription_options(&self.to.config, &self.to.shared.limits, &self.interface);
            let mut delivered = false;
            let subscription = self.to.shared.consumer.subscribe(to);
            let Err(error) = self.deliver_all(subscription, &mut delivered).await else {
                return;
            };
            let pause = resubscribe.pause(
                &self.interface,
                &self.to.config.destination,
                &error,
                delivered,
            );
            if self
                .to
                .shared
                .stop
                .run_until_cancelled(sleep(pause))
                .await
                .is_none()
            {
                return;
            }
        }
    }

    async fn deliver_all(
        &mut self,
        mut subscription: Subscription,
        delivered: &mut bool,
    ) -> Result<(), ConsumeError> {
        let mut pending_delivery: Option<Box<Delivery>> = None;
        loop {
            tokio::select! {
                biased;
                () = self.to.shared.stop.cancelled() => return Ok(()),
                event = subscription.next_event() => match event.transpose()? {
                    None => return Ok(()),
                    Some(RelayEvent::Delivery(delivery)) => pending_delivery = Some(delivery),
                    Some(RelayEvent::Changed(standing)) => {
                        self.is_held = standing.update.hold_turn != 0;
                        pending_delivery.take_if(|delivery| !matches!(standing.grant, GrantState::Granted { epoch, .. } if epoch == delivery.epoch()));
                    }
                },
                () = sleep(BEGIN_RETRY_PAUSE), if pending_delivery.is_some() && !self.is_held => {}
            }
            if let Some(delivery) = pending_delivery.take() {
                *delivered = true;
                // Boxed, so that the tasks of idle interfaces stay small.
                pending_delivery = Box::pin(self.attempt(delivery, &mut subscription)).await?;
            }
        }
    }

    /// Posts one delivery and answers the cluster, while watching the subscription for a withdrawal or redelivery of
    /// the message. Returns the delivery to try next, if the request was not begun or another delivery has replaced it.
    async fn attempt(
        &mut self,
        delivery: Box<Delivery>,
        subscription: &mut Subscription,
    ) -> Result<Option<Box<Delivery>>, ConsumeError> {
        let mut newer: Option<Box<Delivery>> = None;
        let mut is_held = self.is_held;
        let mut is_void = false;
        let withdrawal = async {
            while let Some(event) = subscription.next_event().await.transpose()? {
                match event {
                    RelayEvent::Changed(standing) => {
                        is_held = standing.update.hold_turn != 0;
                        is_void |= !matches!(standing.grant, GrantState::Granted { epoch, .. } if epoch == delivery.epoch());
                        if is_withdrawn(&standing, delivery.position()) {
                            break;
                        }
                    }
                    RelayEvent::Delivery(next) => {
                        let is_same = next.position() == delivery.position()
                            && next.message() == delivery.message();
                        newer = Some(next);
                        if !is_same {
                            break;
                        }
                    }
                }
            }
            Ok::<_, ConsumeError>(())
        };
        let answer = tokio::select! {
            biased;
            answer = self.deliver(&delivery) => answer,
            withdrawn = withdrawal => {
                withdrawn?;
                self.head = None;
                self.reply = None;
                is_void = true;
                None
            }
        };
        self.is_held = is_held;
        let Some(answer) = answer else {
            return Ok(newer.or((!is_void).then_some(delivery)));
        };
        self.record(&delivery, &answer);
        outbound::answer_as(
            &newer.unwrap_or(delivery),
            self.basis,
            answer,
            self.reply.take(),
        );
        Ok(None)
    }

    /// Posts a delivery, and returns the answer for the cluster. Returns `None` if the request may not begin, as during
    /// a hold or a shutdown.
    async fn deliver(&mut self, delivery: &Delivery) -> Option<Answer> {
        let Some(message) = delivery.message() else {
            return Some(Answer::Ack);
        };
        if !delivery.may_begin() {
            return None;
        }
        let to = Arc::clone(&self.to);
        self.begin(delivery.position());
        let slot = self
            .to
            .shared
            .stop
            .run_until_cancelled(to.endpoint.slot())
            .await?;
        let begin = Instant::now();
        let mut is_refused = false;
        let may_begin = || {
            is_refused = !delivery.try_begin();
            !is_refused
        };
        let result = slot
            .post(post_of(delivery, message), may_begin, to.give_up(delivery))
            .await;
        if is_refused {
            return None;
        }
        if let Some(head) = &mut self.head {
            head.is_unanswered = result.is_err();
        }
        Some(match result {
            Ok(response) => {
                to.shared
                    .metrics
                    .acknowledged(&self.interface, begin.elapsed());
                self.answer_for_response(delivery, &response).await
            }
            Err(failure) => self.answer_for_failure(delivery, failure),
        })
    }

    async fn answer_for_response(
        &mut self,
        delivery: &Delivery,
        response: &WebhookResponse,
    ) -> Answer {
        let to = Arc::clone(&self.to);
        let endpoint = &to.endpoint;
        let address = endpoint.address();
        let status = response.status.as_u16();
        let meaning = endpoint.answer(response, delivery.needs_evidence());
        if meaning != OnStatus::Unavailable {
            endpoint.answers.fetch_add(1, Ordering::Relaxed);
            self.answers_before = None;
        }
        if meaning != OnStatus::Unavailable && self.backoff.reset() {
            tracing::info!(
                interface = self.interface,
                address,
                "the endpoint is available again"
            );
        }
        if meaning != OnStatus::Ack {
            let interface = delivery.interface();
            let destination = delivery.destination();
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
        self.basis = if response.says_reject() {
            AnswerBasis::Application
        } else {
            AnswerBasis::BareStatus
        };
        match meaning {
            OnStatus::Ack => {
                let status = response.status;
                let reason = response.own_reason();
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
                let after = endpoint.pause(response, self.next_pause(delivery, false));
                Answer::unavailable_sent(after, endpoint.reason(response))
            }
            OnStatus::Hold if endpoint.meaning(response, false) == OnStatus::Ack => hold(
                delivery,
                format!("{address}: ordo-outcome must be ack, retry or reject"),
            ),
            OnStatus::Hold => hold(delivery, endpoint.reason(response)),
            OnStatus::Reject => {
                self.answer_for_rejection(delivery, endpoint.reason(response))
                    .await
            }
        }
    }

    async fn answer_for_rejection(&self, delivery: &Delivery, reason: String) -> Answer {
        let to = &self.to;
        let rejects_max = to
            .endpoint
            .config
            .rejects_max_for(delivery.needs_evidence());
        let earlier = if rejects_max <= 1 {
            Ok(0)
        } else {
            tokio::select! {
                biased;
                count = to.rejections(&self.interface) => count.map_err(|error| error.to_string()),
                reason = to.give_up(delivery) => Err(reason.to_owned()),
            }
        };
        match earlier {
            Ok(earlier) if reaches_rejects_max(earlier, rejects_max) => hold(
                delivery,
                format!("{reason}; {rejects_max} messages in a row were rejected"),
            ),
            Ok(_) => Answer::reject(reason),
            Err(error) => {
                let reason = format!("{reason}; earlier rejections could not be counted: {error}");
                Answer::unavailable(to.shared.limits.pause_min, reason)
            }
        }
    }

    fn answer_for_failure(
        &mut self,
        delivery: &Delivery,
        RequestFailure { reason, sent }: RequestFailure,
    ) -> Answer {
        let interface = delivery.interface();
        let destination = delivery.destination();
        let sequence = delivery.sequence();
        let after = self.next_pause(delivery, sent);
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
        let is_often = sent && repeats >= self.to.shared.limits.repeats_max;
        if let Some(head) = self
            .head
            .as_mut()
            .filter(|head| is_often && !head.is_alarmed)
        {
            head.is_alarmed = true;
            self.to.shared.metrics.repeat_alarm(interface);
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
            hold: is_often && self.to.shared.limits.hold_after_repeats,
            reason,
        }
    }

    /// Counts a failed try, and returns the pause before the next try. `unanswered_copy` is true if the request may
    /// have arrived but got no response.
    fn next_pause(&mut self, delivery: &Delivery, unanswered_copy: bool) -> Duration {
        let answers = self.to.endpoint.answers.load(Ordering::Relaxed);
        let answers_others = answers > *self.answers_before.get_or_insert(answers);
        let pause = self.backoff.next();
        if delivery.has_breaker() {
            self.backoff
                .under_breaker(pause, answers_others, unanswered_copy)
        } else {
            pause
        }
    }

    /// Updates the metrics before a try.
    fn begin(&mut self, position: Position) {
        let metrics = &self.to.shared.metrics;
        match &self.head {
            Some(head) if head.position == position => {
                head.waiting.keep_counting();
                if head.is_unanswered {
                    metrics.repeated(&self.interface);
                }
            }
            _ => {
                self.head = Some(UnsettledMessage {
                    position,
                    waiting: metrics.waiting(Direction::Out, &self.interface),
                    is_unanswered: false,
                    is_alarmed: false,
                });
            }
        }
    }

    /// Updates the metrics after a try.
    fn record(&mut self, delivery: &Delivery, answer: &Answer) {
        if matches!(answer, Answer::Unavailable { .. }) {
            self.to.shared.metrics.unavailable(&self.interface);
        }
        match (answer, &self.head) {
            (Answer::Retry { after, .. } | Answer::Unavailable { after, .. }, Some(head)) => {
                head.waiting
                    .ends_after(redelivery_timeout(delivery, *after));
            }
            _ => self.head = None,
        }
    }
}

fn hold(delivery: &Delivery, reason: String) -> Answer {
    let interface = delivery.interface();
    let destination = delivery.destination();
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

fn post_of(delivery: &Delivery, message: &DeliveredMessage) -> WebhookRequest {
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
    WebhookRequest {
        id: webhook_id(position.interface_id, delivery.destination(), message),
        interface: delivery.interface().to_owned(),
        headers: map,
        payload: message.payload.clone(),
        wants_body: false,
    }
}

/// Derives the id by which a receiver discards repeats. Receivers store the id, so the derivation must never change.
///
/// A resend has its own message id. The origin distinguishes messages whose producer reuses an id after the
/// deduplication window. The incarnation is left out, so that a message keeps its id across a restore. A restore can
/// lose an edit and give a different edit the same number, so the hash of an edited payload is included.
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
