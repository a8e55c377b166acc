//! Results that a handler reports for an assignment.

use crate::error::NoDestinations;
use crate::{bounded_reason, pause_ms};
use bytes::Bytes;
use ordo_wire::encoded::work::body_bytes;
use ordo_wire::v1::work_report::Outcome as Kind;
use ordo_wire::v1::{
    Header, WorkComplete, WorkDefer, WorkFilter, WorkReject, WorkRetry, WorkUnavailable,
};
use std::fmt;
use std::sync::Once;
use std::time::Duration;

/// The result that a handler returns for an assignment.
#[derive(Clone)]
#[must_use]
pub struct Outcome {
    /// `None` is a completion that changes nothing, which is the most common outcome. The others are boxed to keep
    /// reports small, since each is retained until its result arrives.
    kind: Option<Box<Kind>>,
}

impl Outcome {
    /// Completes the stage, leaving the payload unchanged.
    pub fn complete() -> Self {
        Self { kind: None }
    }

    /// Completes the stage and replaces the payload. Bytes are never converted, and a string stands for its UTF-8, so
    /// encode an HL7 message in the character set of its MSH-18 first.
    pub fn complete_with(payload: impl Into<Bytes>) -> Self {
        Self::of(Kind::Complete(WorkComplete {
            payload: Some(payload.into()),
            ..WorkComplete::default()
        }))
    }

    /// Reports a failed attempt. The stage is retried after a backoff.
    ///
    /// In all outcomes, `reason` is human-readable, must not contain patient data, and is truncated to 1,024 bytes.
    pub fn retry(reason: impl Into<String>) -> Self {
        Self::of(Kind::Retry(WorkRetry {
            reason: bounded_reason(reason),
        }))
    }

    /// Fails the message at once, without further attempts, because it can never succeed.
    pub fn reject(reason: impl Into<String>) -> Self {
        Self::of(Kind::Reject(WorkReject {
            reason: bounded_reason(reason),
        }))
    }

    /// Skips a message that is not wanted downstream, without leaving a dead letter.
    pub fn filter(reason: impl Into<String>) -> Self {
        Self::of(Kind::Filter(WorkFilter {
            reason: bounded_reason(reason),
        }))
    }

    /// Asks for the stage to run again after the delay `after`, for example to wait for an external system. This does
    /// not count as a failed attempt. `state`, at most 4,096 bytes, is passed back as
    /// [`Assignment::defer_state`](super::Assignment::defer_state), so that the handler can skip the work that is
    /// already done.
    ///
    /// From its first deferral on, a message may stay in the stage until the stage's deadline, and then fails. A delay
    /// beyond that deadline, or a larger state, counts as a failed attempt with a reason that says so.
    pub fn defer(after: Duration, state: impl Into<Bytes>) -> Self {
        Self::of(Kind::Defer(WorkDefer {
            after_ms: u64::try_from(after.as_millis()).unwrap_or(u64::MAX),
            state: state.into(),
        }))
    }

    /// Reports that a dependency of the stage is unavailable. This does not count as a failed attempt, but suspends the
    /// stage for the whole interface.
    ///
    /// After `pause`, one message is tried as a probe. If the probe succeeds the stage resumes, and otherwise the pause
    /// doubles. The pause is capped at one day, and a pause under one millisecond is replaced by the default of one
    /// second.
    pub fn unavailable(pause: Duration, reason: impl Into<String>) -> Self {
        Self::of(Kind::Unavailable(WorkUnavailable {
            after_ms: pause_ms(pause),
            reason: bounded_reason(reason),
            stage_generation: 0,
        }))
    }

    /// Sets the message's key (1 to 255 bytes), a value shared by related messages such as a patient or order id. Has
    /// no effect unless the outcome is a completion.
    pub fn with_key(mut self, key: impl Into<Bytes>) -> Self {
        if let Some(complete) = self.completion() {
            complete.key = key.into();
        }
        self
    }

    /// Sets a header, or removes the header if `value` is empty. Has no effect unless the outcome is a completion.
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        if let Some(complete) = self.completion() {
            complete.headers.push(Header {
                name: name.into(),
                value: value.into(),
            });
        }
        self
    }

    /// Routes the message to these destinations. Has no effect unless the outcome is a completion.
    ///
    /// An empty list does not mean none: the routing stays as it is, which by default is every destination, and a
    /// warning is logged once. For a computed list, use [`Outcome::try_for_destinations`].
    pub fn for_destinations<D: Into<String>>(
        mut self,
        destinations: impl IntoIterator<Item = D>,
    ) -> Self {
        if let Some(complete) = self.completion() {
            complete
                .destinations
                .extend(destinations.into_iter().map(Into::into));
            if complete.destinations.is_empty() {
                static WARNED: Once = Once::new();
                WARNED.call_once(|| {
                    tracing::warn!(
                        "Outcome::for_destinations got an empty list, so the message goes to every destination that it was meant for; use Outcome::filter to deliver to none, or try_for_destinations to get an error (logged once)"
                    );
                });
            }
        }
        self
    }

    /// Like [`Outcome::for_destinations`], but refuses an empty list.
    ///
    /// # Errors
    /// [`NoDestinations`] if `destinations` is empty. To deliver to none, report [`Outcome::filter`].
    pub fn try_for_destinations<D: Into<String>>(
        self,
        destinations: impl IntoIterator<Item = D>,
    ) -> Result<Self, NoDestinations> {
        let mut destinations = destinations.into_iter().peekable();
        match destinations.peek() {
            Some(_) => Ok(self.for_destinations(destinations)),
            None => Err(NoDestinations),
        }
    }

    pub(super) fn panicked() -> Self {
        Self::retry("handler panicked")
    }

    fn of(kind: Kind) -> Self {
        Self {
            kind: Some(Box::new(kind)),
        }
    }

    /// Returns the completion's changes to the message for editing; `None` if the outcome is not a completion.
    fn completion(&mut self) -> Option<&mut WorkComplete> {
        let kind = self.kind.get_or_insert_with(|| Box::new(unchanged()));
        match &mut **kind {
            Kind::Complete(complete) => Some(complete),
            _ => None,
        }
    }

    /// Returns a name for the outcome ("completion" or "deferral") if it carries data that a node may refuse
    /// permanently; `None` for the other outcomes.
    pub(super) fn refusable_name(&self) -> Option<&'static str> {
        match self.kind.as_deref() {
            None | Some(Kind::Complete(_)) => Some("completion"),
            Some(Kind::Defer(_)) => Some("deferral"),
            Some(Kind::Retry(_) | Kind::Reject(_) | Kind::Filter(_) | Kind::Unavailable(_)) => None,
        }
    }

    /// Returns the size of a completion's payload or of a deferral's state.
    pub(super) fn body_bytes(&self) -> usize {
        self.kind().map_or(0, body_bytes)
    }

    /// Returns the number of headers and destinations that a completion sets, which count toward a frame's limit
    /// `FRAME_PARTS_MAX`.
    pub(super) fn parts(&self) -> usize {
        match self.kind.as_deref() {
            Some(Kind::Complete(complete)) => complete.headers.len() + complete.destinations.len(),
            _ => 0,
        }
    }

    /// Returns the outcome in its protocol form; `None` for a completion that changes nothing.
    pub(super) fn kind(&self) -> Option<&Kind> {
        self.kind.as_deref()
    }
}

/// Returns the protocol form of a completion that changes nothing.
fn unchanged() -> Kind {
    Kind::Complete(WorkComplete::default())
}

/// Two outcomes are equal if they produce the same report, so that a test can compare a handler's result.
impl PartialEq for Outcome {
    fn eq(&self, other: &Self) -> bool {
        let unchanged = unchanged();
        self.kind().unwrap_or(&unchanged) == other.kind().unwrap_or(&unchanged)
    }
}

impl fmt::Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(kind) = self.kind.as_deref() else {
            return f.write_str("Complete");
        };
        match kind {
            Kind::Complete(complete) => f
                .debug_struct("Complete")
                .field("payload_bytes", &complete.payload.as_ref().map(Bytes::len))
                .field("headers", &complete.headers.len())
                .field("destinations", &complete.destinations)
                .finish(),
            Kind::Retry(retry) => f.debug_tuple("Retry").field(&retry.reason).finish(),
            Kind::Reject(reject) => f.debug_tuple("Reject").field(&reject.reason).finish(),
            Kind::Filter(filter) => f.debug_tuple("Filter").field(&filter.reason).finish(),
            Kind::Defer(defer) => f.debug_tuple("Defer").field(&defer.after_ms).finish(),
            Kind::Unavailable(unavailable) => f
                .debug_tuple("Unavailable")
                .field(&unavailable.reason)
                .finish(),
        }
    }
}
