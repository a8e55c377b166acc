//! HL7's sequence number protocol (version 2.5, chapter 2, section 2.10.1), for the listeners that enable it.
//!
//! MSH-13 is the sender's own number for a message. The cluster stores the last number of each sender (MSH-3 and MSH-4)
//! on each interface, so every gateway knows the number, even after a restart. MSA-4 of the reply tells the sender how
//! to continue:
//!
//! | MSH-13 | The message is | MSA-4 |
//! | --- | --- | --- |
//! | last + 1, or any if there is no last | handled as usual; a permanent refusal also consumes the number | MSH-13 |
//! | any other positive number | refused, unless it is a duplicate, which gets its first answer again | last + 1 |
//! | 0 (restart the link) | not stored | last + 1, or -1 if there is no last |
//! | -1 (reset the numbering) | not stored, and the last number is forgotten | -1 |
//!
//! A message without a number is handled as on any other listener.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use ordo_client::{Admin, CallError, Message, Reason, SendError};
use ordo_hl7::ack::{AckRefusal, AckVerdict, ErrorCondition};
use ordo_hl7::msh::{Msh, is_blank, printable};
use tokio::time::sleep;
use uuid::Uuid;

use super::arrival::FrameArrival;
use super::intake::IngestResult;
use super::route::{IngestTarget, RETRY_PAUSE};
use super::{InboundListener, IngestSink};
use crate::denials::DenialTracker;

/// The value of MSA-4 that tells the sender that any sequence number may come next.
const ANY: i64 = -1;
/// The largest number that fits in MSH-13: 15 digits.
const NUMBER_MAX: i64 = 999_999_999_999_999;

/// The store of each sender's last HL7 sequence number (MSH-13). This is the cluster, except in tests.
pub(crate) trait SequenceNumberStore: Send + Sync + 'static {
    /// Returns a sender's last sequence number on an interface, or 0 if there is none.
    fn last<'a>(
        &'a self,
        interface: &'a str,
        sender: &'a str,
    ) -> BoxFuture<'a, Result<u64, CallError>>;

    /// Changes a sender's last sequence number from `from` to `to`. Fails as stale if the stored number is no longer
    /// `from`.
    fn compare_and_set<'a>(
        &'a self,
        interface: &'a str,
        sender: &'a str,
        from: u64,
        to: u64,
    ) -> BoxFuture<'a, Result<(), CallError>>;
}

impl SequenceNumberStore for Admin {
    fn last<'a>(
        &'a self,
        interface: &'a str,
        sender: &'a str,
    ) -> BoxFuture<'a, Result<u64, CallError>> {
        Box::pin(self.producer_sequence(interface, sender))
    }

    fn compare_and_set<'a>(
        &'a self,
        interface: &'a str,
        sender: &'a str,
        from: u64,
        to: u64,
    ) -> BoxFuture<'a, Result<(), CallError>> {
        Box::pin(self.set_producer_sequence(interface, sender, from, to))
    }
}

/// The value of MSH-13: a message's sequence number, or one of the two control values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hl7SequenceNumber {
    /// The value 0, with which the sender restarts the link and asks which number is expected next.
    Restart,
    /// The value -1, with which the sender resets the numbering, so that any number may come next.
    Reset,
    Value(u64),
}

impl Hl7SequenceNumber {
    /// Parses MSH-13. Returns `None` if the field is blank.
    fn read(msh: &Msh<'_>) -> Result<Option<Self>, AckRefusal> {
        let field = msh.sequence_number();
        if is_blank(field) {
            return Ok(None);
        }
        let number = std::str::from_utf8(field.trim_ascii()).ok();
        match number.and_then(|number| number.parse::<i64>().ok()) {
            Some(-1) => Ok(Some(Self::Reset)),
            Some(0) => Ok(Some(Self::Restart)),
            Some(number @ 1..=NUMBER_MAX) => Ok(Some(Self::Value(number.unsigned_abs()))),
            _ => Err(AckRefusal {
                msh_field: Some(13),
                ..AckRefusal::new(
                    ErrorCondition::DataType,
                    format!(
                        "MSH-13 sequence number is {}; allowed: -1, 0 and numbers up to {NUMBER_MAX}",
                        describe_invalid_number(field)
                    ),
                )
            }),
        }
    }
}

/// The sequence number protocol for one message: the message's MSH-13, and the sender and interface whose last number
/// it must follow.
pub(super) struct NumberedSubmission<'a, K> {
    numbers: &'a dyn SequenceNumberStore,
    denials: &'a DenialTracker,
    target: Arc<IngestTarget<K>>,
    sender: String,
    number: Hl7SequenceNumber,
}

impl<K: IngestSink> InboundListener<K> {
    /// Refuses a message whose MSH-13 is invalid, if the listener uses sequence numbers.
    pub(super) fn check_number(&self, msh: &Msh<'_>) -> Result<(), AckRefusal> {
        match self.numbers {
            Some(_) => Hl7SequenceNumber::read(msh).map(drop),
            None => Ok(()),
        }
    }

    /// Prepares the sequence number protocol for a message. Returns `None` if the listener does not use sequence
    /// numbers, or the message has none.
    pub(super) fn numbered_submission(
        &self,
        msh: &Msh<'_>,
        target: &Arc<IngestTarget<K>>,
    ) -> Option<NumberedSubmission<'_, K>> {
        let numbers = self.numbers.as_deref()?;
        Some(NumberedSubmission {
            numbers,
            denials: &self.denials,
            number: Hl7SequenceNumber::read(msh).ok()??,
            target: Arc::clone(target),
            sender: msh.sender_id().to_string(),
        })
    }

    /// Returns the expected sequence number (MSA-4) for a reply with this verdict. A rejection also consumes the
    /// message's number. Returns `None` if the protocol does not apply to the message, or the number cannot be
    /// determined.
    pub(super) async fn expected_number(&self, payload: &[u8], verdict: AckVerdict) -> Option<i64> {
        self.numbers.as_ref()?;
        let msh = self.parse_for_reply(payload).ok()?.msh();
        let target = self.router.resolve(&msh, &self.denials).await.ok()?;
        let link = self.numbered_submission(&msh, &target)?;
        link.expected(verdict).await.ok()
    }
}

impl<K: IngestSink> NumberedSubmission<'_, K> {
    /// Submits the message under its sequence number. Returns `None` after a successful control message (MSH-13 is 0 or
    /// -1), which is not stored.
    pub(super) async fn submit(
        &self,
        id: Uuid,
        message: &Message,
        arrival: &FrameArrival,
    ) -> Option<IngestResult> {
        let intake = &self.target.intake;
        let Hl7SequenceNumber::Value(number) = self.number else {
            // Let the messages in flight finish first, because they may still advance the last number.
            intake.wait_for_in_flight().await;
            let forgotten = match self.number {
                Hl7SequenceNumber::Reset => self.forget().await,
                _ => Ok(()),
            };
            return forgotten.err().map(Err);
        };
        let message = message.clone().numbered_by(self.sender.as_str(), number);
        let answer = intake.submit(id, message.clone(), arrival).await;
        if !is_refused_first_number(&answer) {
            return Some(answer);
        }
        // The sender has no last number yet, so any number is allowed: store the preceding number and resubmit. If
        // another message came first meanwhile, the cluster refuses this one, and the reply names the expected number.
        Some(match self.change(0, number - 1).await {
            Ok(()) => intake.submit(id, message, arrival).await,
            Err(error) => Err(error),
        })
    }

    async fn expected(&self, verdict: AckVerdict) -> Result<i64, SendError> {
        match (self.number, verdict) {
            (Hl7SequenceNumber::Value(number), AckVerdict::Accept) => Ok(number.cast_signed()),
            (Hl7SequenceNumber::Value(number), AckVerdict::Reject) => {
                self.consume_number(number).await
            }
            (Hl7SequenceNumber::Reset, AckVerdict::Accept) => Ok(ANY),
            _ => Ok(expected_after(self.last().await?)),
        }
    }

    /// Consumes the sequence number of a permanently refused message, if that number was the expected one, and returns
    /// MSA-4. If the refusal came from the cluster, the cluster has already consumed the number.
    async fn consume_number(&self, number: u64) -> Result<i64, SendError> {
        loop {
            let last = self.last().await?;
            if last == number {
                return Ok(number.cast_signed());
            }
            if last != 0 && last + 1 != number {
                return Ok(expected_after(last));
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
        call_until_answered(self.denials, || self.numbers.last(interface, &self.sender)).await
    }

    /// Changes the sender's last number from `from` to `to`. Does nothing, and succeeds, if the number is no longer
    /// `from`.
    async fn change(&self, from: u64, to: u64) -> Result<(), SendError> {
        let interface = self.target.interface.as_str();
        match call_until_answered(self.denials, || {
            self.numbers
                .compare_and_set(interface, &self.sender, from, to)
        })
        .await
        {
            Err(SendError::Refused(refusal)) if refusal.reason == Reason::Stale => Ok(()),
            changed => changed,
        }
    }
}

/// Retries a call until it succeeds or is permanently refused. The reply to the sender is delayed meanwhile, like every
/// reply while there is no leader.
async fn call_until_answered<'a, T>(
    denials: &DenialTracker,
    ask: impl Fn() -> BoxFuture<'a, Result<T, CallError>>,
) -> Result<T, SendError> {
    loop {
        match ask().await {
            Ok(answer) => return Ok(answer),
            Err(error) if denials.record(error.refusal(), RETRY_PAUSE) => sleep(RETRY_PAUSE).await,
            Err(CallError::Refused(refusal)) if !refusal.is_transient() => {
                return Err(SendError::Refused(refusal));
            }
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}

/// Formats an invalid MSH-13 for the text of a refusal. Only numeric-looking values are quoted, because an extra
/// separator may have shifted patient data, such as a name, into the field.
fn describe_invalid_number(field: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_digit() || b"+-.".contains(byte);
    if field.iter().all(is_plain) {
        printable(field, 20)
    } else {
        format!("{} bytes that are not a number", field.len())
    }
}

/// Returns true if the cluster refused a message because the sender has no last number yet and the message's number is
/// not 1.
fn is_refused_first_number(answer: &IngestResult) -> bool {
    matches!(answer, Err(SendError::Refused(refusal)) if refusal.expected_producer_sequence == Some(1))
}

/// Returns the value of MSA-4 that follows the last sequence number. `last` is 0 if there is none.
fn expected_after(last: u64) -> i64 {
    match last {
        0 => ANY,
        last => last.cast_signed() + 1,
    }
}
