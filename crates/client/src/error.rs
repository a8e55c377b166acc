//! Errors of this crate, one narrow enum per operation.
//!
//! Two cases are kept apart everywhere: a call that certainly changed nothing (`Unsent`, `Refused`), and one whose
//! outcome is unknown.

use ordo_tls::{Cause, HandshakeError};
use ordo_wire::status::{DOMAIN, LEADER, code_of};
use ordo_wire::v1::Reason;
use std::error::Error;
use std::fmt;
use std::time::Duration;
use tonic::{Code, Status};
use tonic_types::StatusExt;

/// A field of a request with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldViolation {
    /// Path of the field in the request.
    pub field: String,
    /// The value, and the allowed values.
    pub text: String,
}

/// Reason why a node refused a request, or could not be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Machine-readable reason; [`Reason::Unspecified`] if no node gave one because the connection failed.
    pub reason: Reason,
    /// Explanation for people; never contains payload.
    pub text: String,
    /// Time after which a new try makes sense, if the node named one.
    pub retry_after: Option<Duration>,
    /// The leader's public address, if the node named it.
    pub leader: Option<String>,
    /// Errors in the request, field by field.
    pub fields: Box<[FieldViolation]>,
    /// For [`Reason::ProducerGap`]: the number that is expected.
    pub expected_producer_sequence: Option<u64>,
    /// For [`Reason::ConflictingPayload`]: the sequence of the message that has the same id.
    pub sequence: Option<u64>,
    /// Corresponding gRPC status code.
    pub code: Code,
    /// The request certainly never reached a node.
    pub(crate) unsent: bool,
    /// Set if no secure connection to the node came about.
    pub(crate) handshake: Option<Handshake>,
    /// Set if other credentials may be accepted.
    pub(crate) renewal: Option<Renewal>,
}

/// Why refused credentials are tried again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// The files have changed since the refused channel read them.
    Done,
    /// The token file has worked before.
    Awaited,
}

/// How a handshake failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handshake {
    /// It stalled, or the connection ended.
    Interrupted,
    /// It will fail again until a certificate or a setting changes at one end.
    Refused,
}

impl Refusal {
    /// Creates the refusal of a single item in a frame.
    pub(crate) fn of_item(reason: i32, text: String, retry_after_ms: u64) -> Self {
        let reason = Reason::try_from(reason).unwrap_or(Reason::Unspecified);
        Self {
            reason,
            text,
            retry_after: (retry_after_ms > 0).then(|| Duration::from_millis(retry_after_ms)),
            leader: None,
            fields: Box::default(),
            expected_producer_sequence: None,
            sequence: None,
            code: code_of(reason),
            unsent: false,
            handshake: None,
            renewal: None,
        }
    }

    /// Creates a refusal for a failure that this library found itself, on the way to a node.
    pub(crate) fn local(code: Code, text: impl Into<String>) -> Self {
        Self {
            reason: Reason::Unspecified,
            text: text.into(),
            retry_after: None,
            leader: None,
            fields: Box::default(),
            expected_producer_sequence: None,
            sequence: None,
            code,
            unsent: false,
            handshake: None,
            renewal: None,
        }
    }

    /// Creates the refusal for a failed handshake. It is transient: another node, or this one after a restart, may accept
    /// the client.
    pub(crate) fn of_handshake(handshake: Handshake, text: String) -> Self {
        Self {
            unsent: true,
            handshake: Some(handshake),
            ..Self::local(Code::Unavailable, text)
        }
    }

    /// Returns true if the caller is not authenticated or lacks a role, or if the client and a node do not accept each
    /// other's certificates or TLS settings.
    #[must_use]
    pub fn is_about_credentials(&self) -> bool {
        self.handshake == Some(Handshake::Refused)
            || matches!(
                self.reason,
                Reason::Unauthenticated
                    | Reason::CredentialsExpired
                    | Reason::CredentialsRevoked
                    | Reason::PermissionDenied
            )
    }

    /// Returns true if the same request may succeed later, unchanged.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self.reason {
            _ if self.renewal.is_some() => true,
            Reason::WindowFull
            | Reason::BacklogFull
            | Reason::Paused
            | Reason::Quarantined
            | Reason::EarlierRefused
            | Reason::NodeFull
            | Reason::Backup
            | Reason::RateLimited
            | Reason::NotLeader
            | Reason::Superseded
            | Reason::OldIncarnation
            | Reason::OutcomeUnknown => true,
            // Another node may be a member, and this one may become one at any moment.
            Reason::NotInitialized => true,
            Reason::Unspecified => matches!(
                self.code,
                Code::Unavailable
                    | Code::DeadlineExceeded
                    | Code::Cancelled
                    | Code::Unknown
                    | Code::Internal
                    | Code::Aborted
                    | Code::ResourceExhausted
            ),
            _ => self.code == Code::Unavailable,
        }
    }

    /// Returns true if no node will ever take a stream of this client.
    pub(crate) fn is_final(&self) -> bool {
        self.renewal.is_none()
            && matches!(
                self.code,
                Code::InvalidArgument
                    | Code::PermissionDenied
                    | Code::Unauthenticated
                    | Code::Unimplemented
            )
    }

    /// Returns true if the request was certainly not executed, so that it can be repeated even if it must not run
    /// twice.
    pub(crate) fn is_certainly_unexecuted(&self) -> bool {
        self.unsent
            || self.is_about_credentials()
            || matches!(
                self.reason,
                Reason::NotLeader
                    | Reason::Superseded
                    | Reason::NotInitialized
                    | Reason::OldIncarnation
                    | Reason::RateLimited
                    | Reason::IdentityProviderUnavailable
            )
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reason {
            _ if self.handshake.is_some() => f.write_str(&self.text)?,
            Reason::Unspecified => write!(f, "{} ({:?})", self.text, self.code)?,
            reason => write!(f, "{} ({})", self.text, reason.as_str_name())?,
        }
        // A node's text already is that of the first violation.
        let others = self.fields.iter().filter(|v| v.text != self.text);
        for violation in others {
            write!(f, "; {}: {}", violation.field, violation.text)?;
        }
        Ok(())
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        if let Some(refusal) = causes(&status).find_map(failed_handshake) {
            return refusal;
        }
        let text = match (status.code(), status.message()) {
            (Code::Unimplemented, "") => {
                "the server does not implement this call; check that the address is not a node's `peer` address and that the node does not run an older version"
            }
            (_, text) => text,
        };
        let mut refusal = Self::local(status.code(), text);
        // Generic texts such as "transport error" have their cause further down.
        for cause in causes(&status).filter(|cause| !cause.is::<tonic::transport::Error>()) {
            let cause = cause.to_string();
            if !refusal.text.contains(&cause) {
                refusal.text = format!("{}: {cause}", refusal.text);
            }
        }
        refusal.unsent = failed_to_connect(&status);
        let details = status.get_error_details();
        if let Some(info) = details.error_info()
            && info.domain == DOMAIN
        {
            refusal.reason = Reason::from_str_name(&info.reason).unwrap_or(Reason::Unspecified);
            refusal.leader = info
                .metadata
                .get(LEADER)
                .filter(|leader| !leader.is_empty())
                .cloned();
        }
        refusal.retry_after = details.retry_info().and_then(|info| info.retry_delay);
        if let Some(request) = details.bad_request() {
            let violations = request.field_violations.iter();
            refusal.fields = violations
                .map(|violation| FieldViolation {
                    field: violation.field.clone(),
                    text: violation.description.clone(),
                })
                .collect();
        }
        refusal
    }
}

/// Returns true if a channel failed to connect: it connects on first use, so the failure appears as the status of a
/// call.
fn failed_to_connect(status: &Status) -> bool {
    // hyper's text for a request that it had not begun to send when the connection closed.
    let was_queued = status.source().is_some() && status.message() == "operation was canceled";
    was_queued || causes(status).any(|cause| cause.is::<tonic::ConnectError>())
}

/// The errors behind a status. One that a node sent has none.
fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |&error| error.source())
}

fn failed_handshake(cause: &(dyn Error + 'static)) -> Option<Refusal> {
    if let Some(error) = cause.downcast_ref::<HandshakeError>() {
        let handshake = match error.cause {
            Cause::Timeout | Cause::Closed | Cause::Other => Handshake::Interrupted,
            _ => Handshake::Refused,
        };
        return Some(Refusal::of_handshake(handshake, error.to_string()));
    }
    let error = cause.downcast_ref::<h2::Error>()?;
    let needs_tls = error.is_go_away() && error.reason() == Some(h2::Reason::INADEQUATE_SECURITY);
    let text = "this port requires TLS; give the CA of the nodes' certificates to turn it on";
    needs_tls.then(|| Refusal::of_handshake(Handshake::Refused, text.to_owned()))
}

/// Reasons why the addresses or credentials for a cluster can't be used.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No node's address was given.
    #[error("no node address was given")]
    NoAddress,
    /// An address is invalid.
    #[error("the address {address:?} is invalid: {text}")]
    Address {
        /// The address as given.
        address: String,
        /// Explanation.
        text: String,
    },
    /// A part of the credentials cannot be used.
    #[error("{setting}: {text}")]
    Credentials {
        /// `ca`, `certificate`, `key`, `server_name` or `token_file`.
        setting: &'static str,
        /// Explanation; never contains a secret.
        text: String,
    },
    /// A token would travel over the network unencrypted.
    #[error(
        "a token is not sent in plaintext to {address:?}, which is not a loopback address; give the CA of the nodes' certificates to use TLS"
    )]
    PlaintextToken {
        /// The address as given, or as a node named it.
        address: String,
    },
}

impl ConnectError {
    pub(crate) fn setting(setting: &'static str, text: impl fmt::Display) -> Self {
        Self::Credentials {
            setting,
            text: text.to_string(),
        }
    }
}

/// Reasons why a producer, worker or consumer can't start.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A setting has an invalid value.
    #[error("{field}: {text}")]
    Field {
        /// Name of the setting.
        field: &'static str,
        /// The value, and the allowed values.
        text: String,
    },
}

/// Reasons why a message has no sequence, or may have none.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// Refused without changing anything: permanently, or temporarily if the producer gives up on such refusals.
    #[error("refused: {0}")]
    Refused(Box<Refusal>),
    /// Not sent: one of its fields is invalid.
    #[error("not sent: {field}: {text}")]
    Invalid {
        /// Name of the field.
        field: &'static str,
        /// The value, and the allowed values.
        text: String,
    },
    /// Not sent: the producer's queue is full. `enqueue` waits for capacity.
    #[error(
        "not sent: the producer's queue is full (limit {limit_bytes} bytes); retry later, or use `enqueue` to wait for capacity"
    )]
    QueueFull {
        /// Configured limit, in bytes.
        limit_bytes: usize,
    },
    /// Not sent: the producer is closed.
    #[error("not sent: the producer is closed")]
    Closed,
    /// Not sent: no leader was found in the time allowed.
    #[error("not sent: no leader was found before the timeout; last error: {0}")]
    Unsent(Box<Refusal>),
    /// Sent, but not answered. If it is sent again under the same `message_id`, it gets the answer that the first try
    /// would have had.
    #[error("sent, outcome unknown: {0}")]
    OutcomeUnknown(Box<Refusal>),
}

/// Reasons why an administrative call failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// Refused without changing anything.
    #[error("{0}")]
    Refused(Box<Refusal>),
    /// Not executed: no node could do so in the time allowed, or the handshake fails with every node.
    #[error("not executed: {why}{0}", why = why_unsent(.0))]
    Unsent(Box<Refusal>),
    /// Unknown whether it was executed.
    #[error("outcome unknown, the request may have been executed: {0}")]
    OutcomeUnknown(Box<Refusal>),
}

fn why_unsent(last: &Refusal) -> &'static str {
    match last.handshake {
        Some(Handshake::Refused) => "",
        _ => "no node could serve the request before the timeout; last error: ",
    }
}

impl CallError {
    /// The last refusal, by a node or on the way to it.
    #[must_use]
    pub fn refusal(&self) -> &Refusal {
        match self {
            Self::Refused(refusal) | Self::Unsent(refusal) | Self::OutcomeUnknown(refusal) => {
                refusal
            }
        }
    }
}

/// Reasons why a worker stopped.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkError {
    /// It could not start.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The cluster refuses this worker permanently.
    #[error("refused: {0}")]
    Refused(Box<Refusal>),
    /// The drain ended without a node that took the last reports; those messages will be worked on again.
    #[error("drained, but no leader acknowledged {count} reports; last error: {last}")]
    ReportsUnanswered {
        /// Number of unanswered reports.
        count: usize,
        /// Reason why the last try failed.
        last: Box<Refusal>,
    },
    /// The worker's task was aborted.
    #[error("the worker's task was aborted")]
    Aborted,
}

/// Reasons why a subscription ended.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConsumeError {
    /// The cluster ended it permanently: unknown interface or destination, a position that does not fit, a later
    /// subscription of the same consumer.
    #[error("subscription ended: {0}")]
    Ended(Box<Refusal>),
    /// The consumer is closed.
    #[error("the consumer is closed")]
    Closed,
}

/// An empty list given to [`Outcome::try_for_destinations`](crate::Outcome::try_for_destinations).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("destinations is empty; name at least 1, or use Outcome::filter to deliver to none")]
pub struct NoDestinations;

/// Reasons why a delivery could not be answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AnswerError {
    /// Deliveries before this one are not acknowledged yet; only the first unacknowledged one can get any other answer
    /// than an acknowledgement.
    #[error(
        "sequence {sequence} can only be acknowledged: deliveries before it are unacknowledged"
    )]
    NotHead {
        /// Sequence of the delivery.
        sequence: u64,
    },
    /// A skip marker can only be acknowledged, not retried or rejected.
    #[error("sequence {sequence} is a skip marker, which can only be acknowledged")]
    SkipMarker {
        /// Sequence of the delivery.
        sequence: u64,
    },
    /// The grant under which it was delivered has ended; it will be delivered again to the next holder.
    #[error("epoch {epoch} has ended; the message will be delivered again")]
    EpochOver {
        /// Epoch of the delivery.
        epoch: u64,
    },
}
