//! MLLP out: one (interface, destination) is one receiver's address, or all with one prefix are (see
//! [`prefix_sender`]).
//!
//! One message is on its way at a time, in sequence order, on one connection that is kept between messages. What the
//! receiver makes of it decides the answer to the cluster:
//!
//! | receiver | answer | what follows |
//! | --- | --- | --- |
//! | AA, or CA where no AA is awaited | `ack`, with its text if it has any | the next sequence |
//! | the same with an order control code that refuses an order | `ack`, as a rejection after the delivery | the next sequence |
//! | AE, CE | `retry` | an attempt is counted; again after a pause that doubles with each |
//! | AR, CR | `reject` | a dead letter for this destination, then the next sequence |
//! | AR, CR with error code 206 or 207 | `unavailable` | no attempt is counted; again after a pause that doubles with each failure |
//! | CA where AA is awaited, and nothing more in time | `unavailable` with a hold, *committed, unanswered* | it is sent again only when an operator says so; a reply that comes late settles it |
//! | no connection, a failed TLS handshake, no reply in time, none that can be taken | `unavailable` | no attempt is counted; again after a pause that doubles with each failure |
//!
//! `on_ae` and `on_ar` choose other answers for AE and CE, and for AR and CR.
//!
//! What a receiver is expected to reply is for [`expect`] to say, which message a reply means for [`sent_messages`],
//! and for how long it is listened to for [`receiver_client`]. What is held, here or where `hold_after_repeats` is set,
//! the cluster keeps so: whichever gateway comes next does not send it. Where its reply comes late the hold is ended,
//! the message delivered here once more, and answered with that reply. A reply that comes after its message was
//! acknowledged to the cluster changes nothing and is kept with the message's history; where it refuses the message, the
//! cluster reports a problem, and an error is logged (see [`late_replies`]).
//!
//! Every reply other than a plain acceptance goes to the cluster whole, and so does the fact that there was none.
//!
//! An idle connection is closed once its interface is switched back, since the other system may need the receiver's only one.
//!
//! A message that can't be sent over MLLP at all (no readable header, no MSH-10 to match a reply with, a framing byte
//! within) is rejected without asking the receiver. A skip marker is acknowledged at once: the receiver never learns of
//! it. A message is given up, and the connection closed, before the grant can be another's ([`Delivery::revoked`]).

pub(crate) mod budget;
pub(crate) mod dial;
mod expect;
mod inbox;
mod late_replies;
mod prefix_sender;
mod receiver_client;
pub(crate) mod resubscribe;
mod sent_history;
mod sent_messages;
mod shared_pause;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use ordo_client::{
    Admin, Answer, ConsumeError, Consumer, Content, Delivery, Held, Position, ReceiverReply,
    SubscribeTo, Subscription, Uuid,
};
use ordo_hl7::ack::AckCode;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub(crate) use self::late_replies::LateReplies;
pub(crate) use self::prefix_sender::PrefixSender;

use self::budget::{Budget, Waiter};
use self::late_replies::LateQueue;
use self::receiver_client::{ReceiverClient, SendOutcome};
use self::resubscribe::Resubscribe;
use self::sent_messages::{Acknowledgement, Message};
use crate::backoff::Backoff;
use crate::config::{OnReply, OutboundConfig, SendConfig};
use crate::denials::Denials;
use crate::metrics::{ConnectionGauge, Direction, Metrics, Waiting};
use crate::tls::TlsClient;

/// Deliveries requested at once: enough that the next is at hand, few enough that their payloads take little memory.
pub(crate) const CREDITS: u32 = 16;
/// Time after its pause for which an unsettled message is still counted as waiting here.
pub(crate) const COMES_AGAIN_WITHIN: Duration = Duration::from_secs(10);
/// Time between two questions whether the interface of an idle connection is switched back, and the same where each
/// interface of a prefix has a connection: there may be thousands.
const IDLE_ASKED_EVERY: Duration = Duration::from_secs(5);
const MANY_IDLE_ASKED_EVERY: Duration = Duration::from_secs(60);

/// Messages after which a connection with a backlog gives way to an interface that has no connection.
const TURN_MESSAGES: u32 = 64;

/// Reason given when the cluster has been silent for so long that another consumer may hold the grant.
pub(crate) const REVOKED: &str = "given up: the grant may have been assigned to another consumer";
/// Reason given when the gateway has stopped and its time for messages in flight is over.
pub(crate) const CUT_OFF: &str = "given up: the gateway stopped before the receiver answered";

/// What a try showed about the receiver.
#[derive(Debug, PartialEq, Eq)]
enum Contact {
    /// It is up.
    Answered,
    /// It is unavailable. The reason has none of the receiver's words, which are about one interface's message.
    Failed(String),
}

/// A message that was sent and is not settled.
struct Unsettled {
    position: Position,
    /// The receiver gave no answer to the last try.
    unanswered: bool,
    /// The last try was answered with a hold.
    held: Option<Held>,
    waiting: Waiting,
}

/// Delivers messages to one receiver.
pub(crate) struct Outbound {
    to: SendConfig,
    client: ReceiverClient,
    unavailable: Backoff,
    pause_min: Duration,
    repeats_max: u32,
    hold_after_repeats: bool,
    /// The last message for which an error about repeated sending was logged.
    repeated: Option<Position>,
    /// The last message that was logged as committed and unanswered.
    unanswered: Option<Position>,
    /// Queue of late replies to be stored.
    late: Arc<LateQueue>,
    metrics: Metrics,
    denials: Denials,
    /// The message of each interface that was sent and is not settled.
    unsettled: HashMap<Uuid, Unsettled>,
    /// Label for its connections, and the one that is open.
    name: String,
    open: Option<[ConnectionGauge; 2]>,
    /// Result of the last try, until a shared connection takes it.
    contact: Option<Contact>,
    idle_asked_every: Duration,
    /// The bound on its prefix's connections, and its permit while it has one of them.
    budget: Option<Arc<Budget>>,
    permit: Option<OwnedSemaphorePermit>,
    /// The reply to the last try, until it goes with the answer.
    reply: Option<ReceiverReply>,
    stop: CancellationToken,
    /// Ends the wait for the message in flight, after `stop`.
    abort: CancellationToken,
}

impl Outbound {
    pub(crate) fn new(
        to: SendConfig,
        tls: Option<Arc<TlsClient>>,
        denials: Denials,
        limits: OutboundConfig,
        late: LateReplies,
        stop: CancellationToken,
        abort: CancellationToken,
    ) -> Self {
        let late = late.queue(&to);
        Self {
            metrics: late.shared.metrics.clone(),
            denials,
            unsettled: HashMap::new(),
            name: to.interface.clone(),
            open: None,
            unavailable: Backoff::new(limits.pause_min, limits.pause_max),
            pause_min: limits.pause_min,
            repeats_max: limits.repeats_max,
            hold_after_repeats: limits.hold_after_repeats,
            repeated: None,
            unanswered: None,
            late: Arc::clone(&late),
            client: ReceiverClient::to(&to, tls, limits, late).until(stop.clone()),
            to,
            contact: None,
            idle_asked_every: IDLE_ASKED_EVERY,
            budget: None,
            permit: None,
            reply: None,
            stop,
            abort,
        }
    }

    /// Delivers until it is stopped; then finishes the message in flight and returns the grant.
    pub(crate) async fn run(mut self, consumer: &Consumer, admin: &Admin) {
        let (late, abort) = (Arc::clone(&self.late), self.abort.clone());
        let deliver = self.run_deliveries(consumer, admin);
        late.report_during(deliver, consumer, admin, &abort).await;
    }

    async fn run_deliveries(&mut self, consumer: &Consumer, admin: &Admin) {
        let mut resubscribe = Resubscribe::new(self.denials.clone());
        loop {
            let to = SubscribeTo::interface(&self.to.interface)
                .destination(&self.to.destination)
                .credits(CREDITS);
            let mut subscription = consumer.subscribe(to);
            let mut delivered = false;
            let Err(error) = self
                .deliver_all(&mut subscription, admin, &mut delivered)
                .await
            else {
                return self.finish().await;
            };
            drop(subscription);
            let pause =
                resubscribe.pause(&self.to.interface, &self.to.destination, &error, delivered);
            tokio::select! {
                () = self.stop.cancelled() => return self.finish().await,
                () = sleep(pause) => {}
            }
        }
    }

    /// Delivers until it is stopped or the consumer is closed.
    async fn deliver_all(
        &mut self,
        subscription: &mut Subscription,
        admin: &Admin,
        delivered: &mut bool,
    ) -> Result<(), ConsumeError> {
        let stop = self.stop.clone();
        let mut in_turn = 0;
        loop {
            let next = stop.run_until_cancelled(subscription.next());
            let Some(Some(delivery)) = self.idle_until(admin, next).await else {
                return Ok(());
            };
            let delivery = delivery?;
            *delivered = true;
            if let (Some(budget), None, Some(_)) = (&self.budget, &self.permit, delivery.message())
            {
                self.permit = stop.run_until_cancelled(budget.acquire()).await;
                in_turn = 0;
            }
            if stop.is_cancelled() {
                return Ok(());
            }
            let answer = self.deliver(&delivery).await;
            send_answer(&delivery, answer, self.reply.take());
            in_turn = (in_turn + 1) % TURN_MESSAGES;
            if in_turn == 0
                && let Some(waiter) = self.eviction().now_or_never()
            {
                self.evict(waiter, Instant::now()).await;
            }
        }
    }

    /// Looks after the connection until `next` is ready.
    async fn idle_until<T>(&mut self, admin: &Admin, next: impl Future<Output = T>) -> T {
        let mut next = std::pin::pin!(next);
        loop {
            let since = Instant::now();
            let eviction = self.eviction();
            tokio::select! {
                biased;
                next = &mut next => return next,
                // In a pool, this is the interface that has used the connection last.
                () = switched_back(admin, &self.to.interface, self.idle_asked_every), if self.client.is_open() => self.close().await,
                // Notices when a receiver closes an idle connection, and reads its late replies.
                () = self.client.watch() => {
                    self.tell_late();
                    self.count_surplus();
                    self.count_connection();
                }
                waiter = eviction => self.evict(waiter, since).await,
            }
        }
    }

    /// Waits until another interface needs this connection's permit.
    fn eviction(&self) -> impl Future<Output = Waiter> + use<> {
        let budget = self.budget.clone().filter(|_| self.permit.is_some());
        let is_owed = budget.is_some() && self.client.is_owed_a_reply();
        async move {
            match budget {
                Some(budget) => budget.eviction(is_owed).await,
                None => std::future::pending().await,
            }
        }
    }

    async fn evict(&mut self, waiter: Waiter, idle_since: Instant) {
        let is_owed = self.client.evict(idle_since).await;
        if let (Some(budget), Some(permit)) = (&self.budget, self.permit.take()) {
            // If nobody waits any more, it returns to the budget.
            let _ = waiter.send(permit);
            self.metrics.evicted_connections(is_owed, 1);
            let count = budget.count_eviction(is_owed);
            if count.is_power_of_two() {
                tracing::warn!(
                    interface = self.to.interface,
                    address = self.to.address,
                    connections_max = budget.size,
                    count,
                    reply_owed = is_owed,
                    "closed an idle connection for lack of file descriptors; set `connections` to a number, or raise `ulimit -n`"
                );
            }
        }
        self.tell_late();
        self.count_connection();
    }

    /// Closes the connection at a stop. The grants must last until then, so that no other gateway overtakes.
    async fn finish(&mut self) {
        let closed = self
            .abort
            .run_until_cancelled(self.client.close_idle(Instant::now()))
            .await;
        if closed.unwrap_or_else(|| self.client.is_owed_a_reply()) {
            tracing::warn!(
                interface = self.name,
                address = self.to.address,
                "closed a connection on which the receiver may still have replied"
            );
        }
    }

    /// Closes the idle connection. The next message opens another one.
    async fn close(&mut self) {
        tracing::info!(
            interface = self.to.interface,
            address = self.to.address,
            "the interface is switched back; closing the connection to its receiver"
        );
        self.client.close().await;
        self.tell_late();
        self.count_connection();
    }

    async fn deliver(&mut self, delivery: &Delivery) -> Answer {
        let sequence = delivery.sequence();
        let message = match delivery.content() {
            Content::Message(message) => message,
            Content::Skip(skip) => {
                let SendConfig {
                    interface,
                    destination,
                    ..
                } = &self.to;
                let reason = skip.reason().as_str_name();
                let dead_letter = skip.dead_letter;
                tracing::info!(
                    interface,
                    destination,
                    sequence,
                    reason,
                    dead_letter,
                    "skipped"
                );
                return Answer::Ack;
            }
        };
        // It has waited for a connection, which is no failure of the receiver.
        if !delivery.may_begin() && delivery.revoked().now_or_never().is_some() {
            self.count_connection();
            return Answer::unavailable(self.pause_min, REVOKED);
        }
        let position = delivery.position();
        self.begin(position);
        let begin = Instant::now();
        let outgoing = Message {
            interface: delivery.interface().into(),
            destination: self.to.destination.as_str().into(),
            position,
            epoch: delivery.epoch(),
            repeats: delivery.repeats(),
        };
        let outcome = tokio::select! {
            biased;
            outcome = self.client.deliver(outgoing, &message.payload, delivery.begin()) => Ok(outcome),
            // The delivery is dropped, and its connection with it.
            () = delivery.revoked() => Err(REVOKED),
            // It is still answered, so that the cluster knows that it may have arrived, and the grant is given back.
            () = self.abort.cancelled() => Err(CUT_OFF),
        };
        let is_given_up = outcome.is_err();
        let outcome = outcome.unwrap_or_else(|reason| self.client.given_up(position, reason));
        if matches!(outcome, SendOutcome::Unanswered { .. }) {
            self.client.held(position, delivery.repeats());
        }
        self.tell_late();
        self.count(&outcome, begin.elapsed());
        self.reply = self.client.take_reply(&outcome);
        match &outcome {
            SendOutcome::Acknowledged(
                Acknowledgement::Remarked { text, .. } | Acknowledgement::OrderRefused { text, .. },
            ) => {
                delivery.ack_with_reply(text, self.reply.take().unwrap_or_default());
            }
            SendOutcome::Acknowledged(Acknowledgement::Accepted) => {
                match self.reply.take_if(|it| !it.code.is_empty()) {
                    Some(commit) if commit.is_late => delivery.ack_with_reply("", commit),
                    // Only a note, so that the reply to an earlier attempt stays.
                    Some(commit) => delivery.ack_with(&commit.code, ""),
                    None => {}
                }
            }
            _ => {}
        }
        let is_answered = matches!(outcome, SendOutcome::Acknowledged(_));
        let answer = self.judge(outcome, position, delivery.attempts(), delivery.repeats());
        if is_given_up {
            self.contact = None;
        }
        self.end(delivery, &answer, is_answered);
        answer
    }

    /// Answers a delivery that is not tried because the shared connection is paused.
    fn postpone(&mut self, delivery: &Delivery, after: Duration, reason: String) -> Answer {
        let (interface, position) = (self.to.interface.as_str(), delivery.position());
        self.metrics.unavailable(interface);
        let is_known = |known: &Unsettled| known.position == position;
        if !self
            .unsettled
            .get(&position.interface_id)
            .is_some_and(is_known)
        {
            self.begin(position);
        }
        if let Some(unsettled) = self.unsettled.get_mut(&position.interface_id) {
            unsettled.held = None;
            unsettled.waiting.ends_after(after + COMES_AGAIN_WITHIN);
        }
        Answer::unavailable(after, reason)
    }

    /// Records that a message is being sent, perhaps not for the first time.
    fn begin(&mut self, position: Position) {
        let interface = self.to.interface.as_str();
        let of = position.interface_id;
        match self.unsettled.get_mut(&of) {
            Some(earlier) if earlier.position == position => {
                earlier.held = None;
                earlier.waiting.goes_on();
                if earlier.unanswered {
                    self.metrics.repeated(interface);
                }
            }
            _ => {
                let unsettled = Unsettled {
                    position,
                    unanswered: false,
                    held: None,
                    waiting: self.metrics.waiting(Direction::Out, interface),
                };
                self.unsettled.insert(of, unsettled);
            }
        }
    }

    /// Updates the metrics after a try.
    fn count(&mut self, outcome: &SendOutcome, took: Duration) {
        self.count_connection();
        self.count_surplus();
        let interface = self.to.interface.as_str();
        match outcome {
            SendOutcome::Acknowledged(_) => self.metrics.acknowledged(interface, took),
            SendOutcome::Unsendable { .. } => {}
            SendOutcome::Nothing { .. } | SendOutcome::Unanswered { .. } => {
                self.metrics.unavailable(interface)
            }
        }
    }

    /// Records the result of sending a message. One that comes again does so after a pause; if it does not, another
    /// gateway has it by then.
    fn end(&mut self, delivery: &Delivery, answer: &Answer, is_answered: bool) {
        let of = delivery.position().interface_id;
        let (after, hold) = match answer {
            Answer::Ack | Answer::Reject { .. } => {
                self.unsettled.remove(&of);
                return;
            }
            Answer::Retry { after, .. } => (*after, false),
            Answer::Unavailable { after, hold, .. } => (*after, *hold),
        };
        if let Some(unsettled) = self.unsettled.get_mut(&of) {
            unsettled.unanswered = !is_answered;
            unsettled.held = hold.then(|| delivery.held());
            unsettled.waiting.ends_after(after + COMES_AGAIN_WITHIN);
        }
    }

    fn count_surplus(&mut self) {
        let count = self.client.take_surplus();
        self.metrics.surplus_replies(&self.to.interface, count);
    }

    fn count_connection(&mut self) {
        match self.client.is_open() {
            false => {
                self.open = None;
                self.permit = None;
            }
            true if self.open.is_none() => {
                let is_tls = self.to.tls.is_some();
                self.open = Some([
                    self.metrics.connection(Direction::Out, &self.name),
                    self.metrics.transport(Direction::Out, &self.name, is_tls),
                ]);
            }
            true => {}
        }
    }

    /// Turns the result of a try into the answer to the cluster. The receiver's own words go there, to be kept with the
    /// message, and into no log.
    fn judge(
        &mut self,
        outcome: SendOutcome,
        position: Position,
        attempts: u32,
        repeats: u32,
    ) -> Answer {
        let sequence = position.sequence;
        let SendConfig {
            interface,
            destination,
            address,
            ..
        } = &self.to;
        match outcome {
            SendOutcome::Acknowledged(
                Acknowledgement::Accepted | Acknowledgement::Remarked { .. },
            ) => {
                tracing::debug!(interface, destination, sequence, "delivered");
                self.answers_again();
                Answer::Ack
            }
            SendOutcome::Acknowledged(Acknowledgement::OrderRefused { .. }) => {
                tracing::error!(
                    interface,
                    destination,
                    sequence,
                    "the receiver took a message, but refused an order in it"
                );
                self.answers_again();
                Answer::Ack
            }
            SendOutcome::Acknowledged(Acknowledgement::Error { code, text }) => {
                self.refused(self.to.on_ae, code, &text, sequence, attempts)
            }
            SendOutcome::Acknowledged(Acknowledgement::Rejected { code, text }) => {
                let meaning = self.to.on_ar.unwrap_or(OnReply::Reject);
                self.refused(meaning, code, &text, sequence, attempts)
            }
            SendOutcome::Acknowledged(Acknowledgement::Outage { code, text }) => {
                let meaning = self.to.on_ar.unwrap_or(OnReply::Unavailable);
                self.refused(meaning, code, &text, sequence, attempts)
            }
            SendOutcome::Unsendable { reason } => {
                tracing::warn!(
                    interface,
                    destination,
                    sequence,
                    reason,
                    "a message can't be sent over MLLP"
                );
                Answer::reject(reason)
            }
            SendOutcome::Nothing { reason, sent } => {
                let after = self.unavailable.next();
                let named = with_address(address, &reason);
                self.contact = Some(Contact::Failed(named.clone()));
                tracing::warn!(
                    interface,
                    destination,
                    address,
                    sequence,
                    sent,
                    reason,
                    ?after,
                    "the receiver is unavailable"
                );
                let often = sent && self.count_repeat(position, repeats);
                Answer::Unavailable {
                    after,
                    sent,
                    hold: often && self.hold_after_repeats,
                    reason: named,
                }
            }
            SendOutcome::Unanswered { reason } => {
                // The hold has no end; this only bounds how long the message counts as waiting here.
                let after = match self.client.is_open() {
                    true => self.pause_min,
                    false => self.unavailable.next(),
                };
                if self.unanswered != Some(position) {
                    self.unanswered = Some(position);
                    self.metrics.unanswered(interface);
                    tracing::error!(
                        interface,
                        destination,
                        address,
                        sequence,
                        "the receiver committed a message (CA) but sent no application acknowledgement; the message is held until one arrives or an operator acts (see `ordo held`)"
                    );
                }
                // Counted as a try that arrived: by that it is known once an operator has it sent again.
                Answer::Unavailable {
                    after,
                    sent: true,
                    hold: true,
                    reason,
                }
            }
        }
    }

    /// Turns a negative reply into the answer that the configuration maps it to.
    fn refused(
        &mut self,
        meaning: OnReply,
        code: AckCode,
        text: &str,
        sequence: u64,
        attempts: u32,
    ) -> Answer {
        if meaning != OnReply::Unavailable {
            self.answers_again();
        }
        let SendConfig {
            interface,
            destination,
            address,
            ..
        } = &self.to;
        match meaning {
            OnReply::Retry => {
                let after = self.unavailable.after(attempts);
                tracing::warn!(interface, destination, sequence, attempts, %code, ?after, "the receiver answered with an error");
                Answer::retry(after, reply_text(code, text))
            }
            OnReply::Reject => {
                tracing::warn!(interface, destination, sequence, %code, "the receiver rejected the message");
                Answer::reject(reply_text(code, text))
            }
            OnReply::Unavailable => {
                let after = self.unavailable.next();
                tracing::warn!(interface, destination, address, sequence, %code, ?after, "the receiver answered that it is unavailable");
                self.metrics.unavailable(interface);
                let answered = format!("the receiver answered {code}");
                self.contact = Some(Contact::Failed(with_address(address, &answered)));
                // It has said that it did not take the message, so sending it again is no repeat.
                Answer::unavailable(after, with_address(address, &reply_text(code, text)))
            }
        }
    }

    fn answers_again(&mut self) {
        self.contact = Some(Contact::Answered);
        if self.unavailable.reset() {
            let SendConfig {
                interface,
                destination,
                address,
                ..
            } = &self.to;
            tracing::info!(
                interface,
                destination,
                address,
                "the receiver is available again"
            );
        }
    }

    /// A try that may have reached the receiver is followed by another; this is reported once a message. `earlier`: how
    /// often it was so before, by whichever gateway. True once it was so often that it is reported.
    fn count_repeat(&mut self, position: Position, earlier: u32) -> bool {
        let repeats = earlier.saturating_add(1);
        let often = repeats >= self.repeats_max;
        if often && self.repeated != Some(position) {
            self.repeated = Some(position);
            self.metrics.repeat_alarm(&self.to.interface);
            let SendConfig {
                interface,
                destination,
                address,
                ..
            } = &self.to;
            let sequence = position.sequence;
            tracing::error!(
                interface,
                destination,
                address,
                sequence,
                repeats,
                "a message was resent repeats_max times without a response; later messages wait until the receiver responds or an operator acts"
            );
        }
        often
    }

    /// Reports the replies that settle held messages.
    fn tell_late(&mut self) {
        for position in self.client.take_settled() {
            let unsettled = self.unsettled.get_mut(&position.interface_id);
            let unsettled = unsettled.filter(|there| there.position == position);
            if let Some(held) = unsettled.and_then(|there| there.held.take()) {
                tracing::info!(?held, "the receiver responded to a held message");
                self.late.add_settled(held);
            }
        }
    }
}

fn send_answer(delivery: &Delivery, answer: Answer, reply: Option<ReceiverReply>) {
    let answered = match reply {
        Some(reply) => delivery.answer_with(answer, reply),
        None => delivery.answer(answer),
    };
    if let Err(error) = answered {
        // The grant has ended, so the sequence comes again to its next holder.
        tracing::info!(interface = delivery.interface(), destination = delivery.destination(), sequence = delivery.sequence(), %error, "the receiver's response arrived after the grant ended; the message will be delivered again");
    }
}

/// Returns once an interface is switched back. It asks nothing at first, so a busy connection causes no calls.
async fn switched_back(admin: &Admin, interface: &str, every: Duration) {
    loop {
        sleep(every).await;
        // Boxed, so that the tasks of busy interfaces stay small.
        if Box::pin(admin.get_interface(interface))
            .await
            .is_ok_and(|there| there.forwarding)
        {
            return;
        }
    }
}

fn reply_text(code: AckCode, text: &str) -> String {
    if text.is_empty() {
        format!("the receiver answered {code} without a reason")
    } else {
        format!("the receiver answered {code}: {text}")
    }
}

/// Makes the reason of an outage name the receiver: `ordo status` groups interfaces by that address.
pub(crate) fn with_address(address: &str, reason: &str) -> String {
    match reason.contains(address) {
        true => reason.to_owned(),
        false => format!("{address}: {reason}"),
    }
}

#[cfg(test)]
mod tests;
