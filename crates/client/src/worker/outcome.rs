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

/// Result of an assignment.
#[derive(Clone)]
#[must_use]
pub struct Outcome {
    /// `None` is a completion that changes nothing, as most are: every report is kept until it is answered.
    kind: Option<Box<Kind>>,
}

impl Outcome {
    /// Completes the stage; the payload stays as it is.
    pub fn complete() -> Self {
        Self { kind: None }
    }

    /// Completes the stage and replaces the payload.
    pub fn complete_with(payload: impl Into<Bytes>) -> Self {
        Self::of(Kind::Complete(WorkComplete {
            payload: Some(payload.into()),
            ..WorkComplete::default()
        }))
    }

    /// Reports a failed attempt; the stage is tried again after a back-off. `reason` is for people: it must not contain
    /// patient data, and is cut after 1,024 bytes. The same goes for the reasons below.
    pub fn retry(reason: impl Into<String>) -> Self {
        Self::of(Kind::Retry(WorkRetry {
            reason: bounded_reason(reason),
        }))
    }

    /// Fails the message at once: it will never succeed.
    pub fn reject(reason: impl Into<String>) -> Self {
        Self::of(Kind::Reject(WorkReject {
            reason: bounded_reason(reason),
        }))
    }

    /// Skips the message without a dead letter: it is not wanted downstream.
    pub fn filter(reason: impl Into<String>) -> Self {
        Self::of(Kind::Filter(WorkFilter {
            reason: bounded_reason(reason),
        }))
    }

    /// Works on the stage again after this time, which is no failed attempt: something outside is not done yet. `state`,
    /// at most 4,096 bytes, comes back as [`Assignment::defer_state`](super::Assignment::defer_state), so that what is
    /// done already is not done again.
    ///
    /// From its first deferral on a message may stay in the stage until the stage's deadline; then it fails. A time beyond
    /// that deadline, or a larger state, counts as a failed attempt whose reason says so.
    pub fn defer(after: Duration, state: impl Into<Bytes>) -> Self {
        Self::of(Kind::Defer(WorkDefer {
            after_ms: u64::try_from(after.as_millis()).unwrap_or(u64::MAX),
            state: state.into(),
        }))
    }

    /// Reports that something which the stage needs is unavailable: no failed attempt of this message, but a pause of the
    /// stage for the whole interface. After it one message is tried: if that goes well the stage goes on, otherwise the
    /// pause is doubled. It is limited to a day; one of less than a millisecond takes the default of a second.
    pub fn unavailable(pause: Duration, reason: impl Into<String>) -> Self {
        Self::of(Kind::Unavailable(WorkUnavailable {
            after_ms: pause_ms(pause),
            reason: bounded_reason(reason),
            stage_generation: 0,
        }))
    }

    /// Sets the message's key, 1 to 255 bytes: what it shares with other messages of one patient or one order. Has no
    /// effect on any outcome but a completed stage.
    pub fn with_key(mut self, key: impl Into<Bytes>) -> Self {
        if let Some(complete) = self.completion() {
            complete.key = key.into();
        }
        self
    }

    /// Sets a header; an empty value removes it. Has no effect on any outcome but a completed stage.
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        if let Some(complete) = self.completion() {
            complete.headers.push(Header {
                name: name.into(),
                value: value.into(),
            });
        }
        self
    }

    /// Names the destinations that the message is for. Has no effect on any outcome but a completed stage.
    ///
    /// An empty list does not mean none: the routing stays as it is, which by default is every destination, and a warning
    /// is logged once. For a computed list, use [`Outcome::try_for_destinations`].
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

    /// What a completed stage changes; `None` for any other outcome.
    fn completion(&mut self) -> Option<&mut WorkComplete> {
        let kind = self.kind.get_or_insert_with(|| Box::new(unchanged()));
        match &mut **kind {
            Kind::Complete(complete) => Some(complete),
            _ => None,
        }
    }

    /// The outcome's name if a node may refuse what it holds for good.
    pub(super) fn refusable(&self) -> Option<&'static str> {
        match self.kind.as_deref() {
            None | Some(Kind::Complete(_)) => Some("completion"),
            Some(Kind::Defer(_)) => Some("deferral"),
            Some(Kind::Retry(_) | Kind::Reject(_) | Kind::Filter(_) | Kind::Unavailable(_)) => None,
        }
    }

    /// Bytes of its payload, or of the state that a deferral leaves.
    pub(super) fn body_bytes(&self) -> usize {
        self.kind().map_or(0, body_bytes)
    }

    /// Number of headers and destinations.
    pub(super) fn parts(&self) -> usize {
        match self.kind.as_deref() {
            Some(Kind::Complete(complete)) => complete.headers.len() + complete.destinations.len(),
            _ => 0,
        }
    }

    /// The outcome as the protocol carries it; `None` for a completion that changes nothing.
    pub(super) fn kind(&self) -> Option<&Kind> {
        self.kind.as_deref()
    }
}

/// A completion that changes nothing.
fn unchanged() -> Kind {
    Kind::Complete(WorkComplete::default())
}

/// Outcomes are equal if they report the same, so that a test can compare a handler's result.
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
