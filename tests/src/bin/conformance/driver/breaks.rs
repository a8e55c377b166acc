//! Mistakes that the Rust driver makes on purpose, to show that the suite catches them.

use clap::ValueEnum;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use ordo_client::{Accepted, Message, Producer, SendError, Uuid};
use tokio::sync::oneshot;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Break {
    /// Send the first message after the second.
    ReorderSends,
    /// Send a replayed message again under a new id.
    ReplayWithNewId,
    /// Report a refused message as closed without sending, which loses the reason.
    HideRefusal,
    /// Take more assignments than the concurrency allows.
    ExtraCredits,
    /// Let leases expire.
    NoExtension,
    /// Drop the work in progress when a worker stops.
    NoDrain,
    /// Give the stages of a chain the idempotency key of the first.
    ReuseKey,
    /// Send the text of an exception to the cluster.
    LeakException,
    /// Acknowledge the second delivery without calling the handler.
    DropDelivery,
    /// Acknowledge before calling the handler.
    AckEarly,
    /// Handle queued deliveries after the grant has ended.
    IgnoreGrant,
    /// Subscribe without the stored position.
    IgnorePosition,
    /// Leave out a watch event.
    DropEvent,
}

impl Break {
    pub fn name(self) -> String {
        let value = self.to_possible_value().expect("no rule is hidden");
        value.get_name().to_owned()
    }

    /// The case, and the check that must fail in it.
    pub fn caught_by(self) -> (&'static str, &'static str) {
        match self {
            Self::ReorderSends => ("back_pressure", "producer_order"),
            Self::ReplayWithNewId => ("replay", "nothing_is_invented"),
            Self::HideRefusal => ("refusals", "refusals_are_reported"),
            Self::ExtraCredits => ("concurrency", "concurrency_equals_credits"),
            Self::NoExtension => ("slow_worker", "leases_are_extended"),
            Self::NoDrain => ("drain_worker", "drain_finishes_work"),
            Self::ReuseKey => ("chains", "handlers_see_their_input"),
            Self::LeakException => ("exceptions", "exception_text_is_private"),
            Self::DropDelivery => ("consumer_answers", "effects_happen_once"),
            Self::AckEarly => ("slow_consumer", "checkpoints_are_earned"),
            Self::IgnoreGrant => ("takeover", "epochs_only_grow"),
            Self::IgnorePosition => ("restore", "ReceiversAheadAreHeld"),
            Self::DropEvent => ("watch", "watch_leaves_nothing_out"),
        }
    }
}

type Sent = LocalBoxFuture<'static, Result<Accepted, SendError>>;

/// Hands messages to producers, wrongly if a rule about sending is broken.
#[derive(Default)]
pub struct Sends {
    count: u64,
    /// The first message, and the receiver of its future result.
    withheld: Option<(String, Message, oneshot::Sender<Sent>)>,
}

impl Sends {
    pub fn send(
        &mut self,
        broken: Option<Break>,
        producer: &Producer,
        interface: String,
        message: Message,
    ) -> Sent {
        self.count += 1;
        match broken {
            Some(Break::ReorderSends) if self.count == 1 => {
                let (sender, sent) = oneshot::channel();
                self.withheld = Some((interface, message, sender));
                Box::pin(async { sent.await.map_err(|_| SendError::Closed)?.await })
            }
            // The case `replay` sends its second message into the outage.
            Some(Break::ReplayWithNewId) if self.count == 2 => {
                let copy = message.clone().with_id(Uuid::new_v4());
                let sent = producer.send(&interface, message);
                drop(producer.send(&interface, copy));
                sent.boxed_local()
            }
            Some(Break::HideRefusal) => {
                let sent = producer.send(&interface, message);
                Box::pin(async { sent.await.map_err(|_| SendError::Closed) })
            }
            _ => {
                let sent = producer.send(&interface, message);
                if let Some((interface, message, sender)) = self.withheld.take() {
                    let _ = sender.send(producer.send(&interface, message).boxed_local());
                }
                sent.boxed_local()
            }
        }
    }
}
