//! HL7's sequence number protocol (version 2.5, chapter 2, section 2.10.1), on the listeners that have agreed on it.
//!
//! MSH-13 is a sender's own number for a message. The cluster keeps the last one of each sender (MSH-3 and MSH-4) and
//! interface, so that it is known whichever gateway the next message comes to, and after a restart. MSA-4 of the reply says
//! how it goes on:
//!
//! | MSH-13 | the message | MSA-4 |
//! | --- | --- | --- |
//! | the last one + 1, or any where there is none | as without a number; refused for good, it uses its number up, too | the same |
//! | another | not taken, unless it is known: then it gets its first answer | the last one + 1 |
//! | 0, the link starts again | not stored | the last one + 1, or -1 where there is none |
//! | -1, the numbers begin again | not stored; the last one is forgotten | -1 |
//!
//! A message without a number is taken as on any other listener.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use ordo_client::{Admin, CallError, Message, Reason, SendError};
use ordo_hl7::ack::{ErrorCondition, Refusal, Verdict};
use ordo_hl7::msh::{Msh, is_blank, printable};
use tokio::time::sleep;
use uuid::Uuid;

use super::arrival::Arrival;
use super::intake::Answer;
use super::route::{ASKED_EVERY, Target};
use super::{Inbound, Sink};
use crate::denials::Denials;

/// MSA-4 where any number may come next.
const ANY: i64 = -1;
/// The largest number that fits in MSH-13: 15 digits.
const NUMBER_MAX: i64 = 999_999_999_999_999;

/// Where the senders' last numbers are kept. The cluster, but for tests.
pub(crate) trait Numbers: Send + Sync + 'static {
    /// A sender's last number on an interface, 0 for none.
    fn last<'a>(
        &'a self,
        interface: &'a str,
        sender: &'a str,
    ) -> BoxFuture<'a, Result<u64, CallError>>;

    /// Changes it, as long as it is the one that was read.
    fn change<'a>(
        &'a self,
        interface: &'a str,
        sender: &'a str,
        from: u64,
        to: u64,
    ) -> BoxFuture<'a, Result<(), CallError>>;
}

impl Numbers for Admin {
    fn last<'a>(
        &'a self,
        interface: &'a str,
        sender: &'a str,
    ) -> BoxFuture<'a, Result<u64, CallError>> {
        Box::pin(self.producer_sequence(interface, sender))
    }

    fn change<'a>(
        &'a self,
        interface: &'a str,
        sender: &'a str,
        from: u64,
        to: u64,
    ) -> BoxFuture<'a, Result<(), CallError>> {
        Box::pin(self.set_producer_sequence(interface, sender, from, to))
    }
}

/// MSH-13.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Number {
    /// 0: the link starts again.
    Restart,
    /// -1: the numbers begin again.
    Reset,
    Of(u64),
}

impl Number {
    /// `None` where the message has none.
    fn read(msh: &Msh<'_>) -> Result<Option<Self>, Refusal> {
        let field = msh.sequence_number();
        if is_blank(field) {
            return Ok(None);
        }
        let number = std::str::from_utf8(field.trim_ascii()).ok();
        match number.and_then(|number| number.parse::<i64>().ok()) {
            Some(-1) => Ok(Some(Self::Reset)),
            Some(0) => Ok(Some(Self::Restart)),
            Some(number @ 1..=NUMBER_MAX) => Ok(Some(Self::Of(number.unsigned_abs()))),
            _ => Err(Refusal {
                msh_field: Some(13),
                ..Refusal::new(
                    ErrorCondition::DataType,
                    format!(
                        "MSH-13 sequence number is {}; allowed: -1, 0 and numbers up to {NUMBER_MAX}",
                        shown(field)
                    ),
                )
            }),
        }
    }
}

/// A numbered message, and the one whose numbers it goes by.
pub(super) struct Link<'a, K> {
    numbers: &'a dyn Numbers,
    denials: &'a Denials,
    target: Arc<Target<K>>,
    sender: String,
    number: Number,
}

impl<K: Sink> Inbound<K> {
    /// Refuses what is no number, where numbers are looked at.
    pub(super) fn check_number(&self, msh: &Msh<'_>) -> Result<(), Refusal> {
        match self.numbers {
            Some(_) => Number::read(msh).map(drop),
            None => Ok(()),
        }
    }

    /// `None` where numbers are not looked at, or the message has none.
    pub(super) fn link(&self, msh: &Msh<'_>, target: &Arc<Target<K>>) -> Option<Link<'_, K>> {
        let numbers = self.numbers.as_deref()?;
        Some(Link {
            numbers,
            denials: &self.denials,
            number: Number::read(msh).ok()??,
            target: Arc::clone(target),
            sender: msh.sender_id().to_string(),
        })
    }

    /// MSA-4 of the reply to a message that ended so.
    pub(super) async fn expected(&self, payload: &[u8], verdict: Verdict) -> Option<i64> {
        self.numbers.as_ref()?;
        let msh = self.addressed(payload).ok()?.msh();
        let target = self.router.of(&msh, &self.denials).await.ok()?;
        let link = self.link(&msh, &target)?;
        link.expected(verdict).await.ok()
    }
}

impl<K: Sink> Link<'_, K> {
    /// Hands the message over. `None` where there is nothing to hand over: it only says how the link goes on.
    pub(super) async fn take(
        &self,
        id: Uuid,
        message: &Message,
        arrival: &Arrival,
    ) -> Option<Answer> {
        let intake = &self.target.intake;
        let Number::Of(number) = self.number else {
            // What was sent before counts.
            intake.settled().await;
            let forgotten = match self.number {
                Number::Reset => self.forget().await,
                _ => Ok(()),
            };
            return forgotten.err().map(Err);
        };
        let message = message.clone().numbered_by(self.sender.as_str(), number);
        let answer = intake.take(id, message.clone(), arrival).await;
        if !is_first(&answer) {
            return Some(answer);
        }
        // Where another message was the first meanwhile, the reply to this one names the expected number.
        Some(match self.change(0, number - 1).await {
            Ok(()) => intake.take(id, message, arrival).await,
            Err(error) => Err(error),
        })
    }

    async fn expected(&self, verdict: Verdict) -> Result<i64, SendError> {
        match (self.number, verdict) {
            (Number::Of(number), Verdict::Accept) => Ok(number.cast_signed()),
            (Number::Of(number), Verdict::Reject) => self.use_up(number).await,
            (Number::Reset, Verdict::Accept) => Ok(ANY),
            _ => Ok(after(self.last().await?)),
        }
    }

    /// A message that is refused for good uses its number up. The cluster sees to that where it is the one that refuses.
    async fn use_up(&self, number: u64) -> Result<i64, SendError> {
        loop {
            let last = self.last().await?;
            if last == number {
                return Ok(number.cast_signed());
            }
            if last != 0 && last + 1 != number {
                return Ok(after(last));
            }
            self.change(last, number).await?;
        }
    }

    async fn forget(&self) -> Result<(), SendError> {
        loop {
            match self.last().await? {
                0 => return Ok(()),
                last => self.change(last, 0).await?,
            }
        }
    }

    async fn last(&self) -> Result<u64, SendError> {
        let interface = self.target.interface.as_str();
        answered(self.denials, || self.numbers.last(interface, &self.sender)).await
    }

    /// Changes the last number, unless it has changed meanwhile.
    async fn change(&self, from: u64, to: u64) -> Result<(), SendError> {
        let interface = self.target.interface.as_str();
        match answered(self.denials, || {
            self.numbers.change(interface, &self.sender, from, to)
        })
        .await
        {
            Err(SendError::Refused(refusal)) if refusal.reason == Reason::Stale => Ok(()),
            changed => changed,
        }
    }
}

/// Asks until a leader answers: the reply is delayed meanwhile, as every reply is without one.
async fn answered<'a, T>(
    denials: &Denials,
    ask: impl Fn() -> BoxFuture<'a, Result<T, CallError>>,
) -> Result<T, SendError> {
    loop {
        match ask().await {
            Ok(answer) => return Ok(answer),
            Err(error) if denials.record(error.refusal(), ASKED_EVERY) => sleep(ASKED_EVERY).await,
            Err(CallError::Refused(refusal)) if !refusal.is_transient() => {
                return Err(SendError::Refused(refusal));
            }
            Err(_) => sleep(ASKED_EVERY).await,
        }
    }
}

/// A field as a refusal may show it. Where a separator too many has shifted the fields it holds anything, a name even.
fn shown(field: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_digit() || b"+-.".contains(byte);
    if field.iter().all(is_plain) {
        printable(field, 20)
    } else {
        format!("{} bytes that are not a number", field.len())
    }
}

/// Whether a message was refused because its sender has no number yet, and its own is not 1.
fn is_first(answer: &Answer) -> bool {
    matches!(answer, Err(SendError::Refused(refusal)) if refusal.expected_producer_sequence == Some(1))
}

/// What is expected after the last number.
fn after(last: u64) -> i64 {
    match last {
        0 => ANY,
        last => last.cast_signed() + 1,
    }
}
