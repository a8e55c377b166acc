//! Errors of this crate, one narrow enum per operation.
//!
//! Every enum distinguishes two cases: a call that certainly changed nothing (`Unsent`, `Refused`), and one whose
//! outcome is unknown.

use ordo_tls::{HandshakeError, HandshakeFailureCause};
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
    /// A description of the invalid value and of the allowed values.
    pub text: String,
}

/// Reason why a node refused a request, or could not be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Machine-readable reason; [`Reason::Unspecified`] if no node gave one because the connection failed.
    pub reason: Reason,
    /// Human-readable explanation. Never contains a payload.
    pub text: String,
    /// How long to wait before retrying, if the node suggested a delay.
    pub retry_after: Option<Duration>,
    /// The leader's public address, if the node named it.
    pub leader: Option<String>,
    /// The invalid fields of the request, if any.
    pub fields: Box<[FieldViolation]>,
    /// For [`Reason::ProducerGap`]: the producer sequence that the cluster expects next.
    pub expected_producer_sequence: Option<u64>,
    /// For [`Reason::ConflictingPayload`]: the sequence of the message that has the same id.
    pub sequence: Option<u64>,
    /// Corresponding gRPC status code.
    pub code: Code,
    /// True if the request certainly never reached a node.
    pub(crate) unsent: bool,
    /// Set if a secure connection to the node could not be established.
    pub(crate) handshake: Option<HandshakeFailure>,
    /// Set if the credentials were refused or replaced, but a retry with newer ones may succeed.
    pub(crate) renewal: Option<CredentialRenewal>,
}

/// Why a request whose credentials were refused is worth retrying.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CredentialRenewal {
    /// Newer credentials have been loaded since the refused channel was dialed.
    Done,
    /// The token file has worked before, so the client waits for a new token to be written to it.
    Awaited,
}

/// How a TLS handshake failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandshakeFailure {
    /// The handshake timed out, or the connection closed.
    Interrupted,
    /// The handshake will keep failing until a certificate or a setting changes at one end.
    Refused,
}

impl Refusal {
    /// Creates a refusal from the reason code and text that a node returned for a single item of a frame or batch.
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

    /// Creates a refusal for a failure that this library detected itself, rather than one that a node reported.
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

    /// Creates the refusal for a failed handshake. The refusal is transient, because another node, or the same node
    /// after a restart, may accept the client.
    pub(crate) fn of_handshake(handshake: HandshakeFailure, text: String) -> Self {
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
        self.handshake == Some(HandshakeFailure::Refused)
            || matches!(
                self.reason,
                Reason::Unauthenticated
                    | Reason::CredentialsExpired
                    | Reason::CredentialsRevoked
                    | Reason::PermissionDenied
            )
    }

    /// Returns true if retrying the same request later may succeed.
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
            // Transient, because another node may be a cluster member, and this node may become one at any moment.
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

    /// Returns true if the refusal is permanent for all nodes, so that reopening the stream is pointless.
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

    /// Returns true if the request was certainly not executed, so that it is safe to retry even if it is not
    /// idempotent.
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
        // Skip the field violation whose text was already printed, because a node uses the first violation as the
        // refusal's text.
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
        // Append the underlying causes, because generic texts such as "transport error" do not explain the failure.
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

/// Returns true if `status` shows that the request was never sent because the connection failed. Channels connect
/// lazily, so such a failure appears as the status of a call.
fn failed_to_connect(status: &Status) -> bool {
    // This is hyper's error text for a request that was still queued, and so unsent, when the connection closed.
    let was_queued = status.source().is_some() && status.message() == "operation was canceled";
    was_queued || causes(status).any(|cause| cause.is::<tonic::ConnectError>())
}

/// Returns the chain of errors that caused `status`. The chain is empty for a status that a node sent.
fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |&error| error.source())
}

fn failed_handshake(cause: &(dyn Error + 'static)) -> Option<Refusal> {
    if let Some(error) = cause.downcast_ref::<HandshakeError>() {
        let handshake = match error.cause {
            HandshakeFailureCause::Timeout
            | HandshakeFailureCause::Closed
            | HandshakeFailureCause::Other => HandshakeFailure::Interrupted,
            _ => HandshakeFailure::Refused,
        };
        return Some(Refusal::of_handshake(handshake, error.to_string()));
    }
    let error = cause.downcast_ref::<h2::Error>()?;
    let needs_tls = error.is_go_away() && error.reason() == Some(h2::Reason::INADEQUATE_SECURITY);
    let text = "this port requires TLS; give the CA of the nodes' certificates to turn it on";
    needs_tls.then(|| Refusal::of_handshake(HandshakeFailure::Refused, text.to_owned()))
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
        /// Why the address is invalid.
        text: String,
    },
    /// A part of the credentials cannot be used.
    #[error("{setting}: {text}")]
    Credentials {
        /// The setting at fault: `ca`, `certificate`, `key`, `server_name` or `token_file`.
        setting: &'static str,
        /// Why the setting cannot be used. Never contains a secret.
        text: String,
    },
    /// A token would travel over the network unencrypted.
    #[error(
        "a token is not sent in plaintext to {address:?}, which is not a loopback address; give the CA of the nodes' certificates to use TLS"
    )]
    PlaintextToken {
        /// The address as configured, or as reported by a node.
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
        /// A description of the invalid value and of the allowed values.
        text: String,
    },
}

/// Reasons why sending a message failed, or why it is unknown whether the message was accepted.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The cluster refused the message, and nothing changed. The refusal is either permanent, or transient with a
    /// producer that is configured not to retry.
    #[error("refused: {0}")]
    Refused(Box<Refusal>),
    /// Not sent: a field of the message is invalid.
    #[error("not sent: {field}: {text}")]
    Invalid {
        /// Name of the field.
        field: &'static str,
        /// A description of the invalid value and of the allowed values.
        text: String,
    },
    /// Not sent: the producer's queue is full. `enqueue` waits for capacity.
    #[error(
        "not sent: the producer's queue is full (limit {limit_bytes} bytes); retry later, or use `enqueue` to wait for capacity"
    )]
    QueueFull {
        /// The configured size limit of the queue, in bytes.
        limit_bytes: usize,
    },
    /// Not sent: the producer is closed.
    #[error("not sent: the producer is closed")]
    Closed,
    /// Not sent: no leader was found before the timeout.
    #[error("not sent: no leader was found before the timeout; last error: {0}")]
    Unsent(Box<Refusal>),
    /// The message was sent, but no response arrived. Sending it again with the same `message_id` is safe, and returns
    /// the result that the first attempt would have had.
    #[error("sent, outcome unknown: {0}")]
    OutcomeUnknown(Box<Refusal>),
}

/// Reasons why an administrative call failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The call was refused, and nothing changed.
    #[error("{0}")]
    Refused(Box<Refusal>),
    /// The call was not executed: no node could serve it before the timeout, or the handshake failed with every node.
    #[error("not executed: {why}{0}", why = why_unsent(.0))]
    Unsent(Box<Refusal>),
    /// The call may or may not have been executed.
    #[error("outcome unknown, the request may have been executed: {0}")]
    OutcomeUnknown(Box<Refusal>),
}

fn why_unsent(last: &Refusal) -> &'static str {
    match last.handshake {
        Some(HandshakeFailure::Refused) => "",
        _ => "no node could serve the request before the timeout; last error: ",
    }
}

impl CallError {
    /// Returns the refusal of the last attempt, which came from a node or from a failure to reach one.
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
    /// The worker could not start, because of an invalid setting.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The cluster refuses this worker permanently.
    #[error("refused: {0}")]
    Refused(Box<Refusal>),
    /// The worker finished draining, but no leader acknowledged its last reports. Those messages will be processed
    /// again.
    #[error("drained, but no leader acknowledged {count} reports; last error: {last}")]
    ReportsUnanswered {
        /// Number of unacknowledged reports.
        count: usize,
        /// Why the last attempt to send the reports failed.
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
    /// The cluster ended the subscription permanently, for example because the interface or destination is unknown, the
    /// position is invalid, or a later subscription of the same consumer replaced it.
    #[error("subscription ended: {0}")]
    Ended(Box<Refusal>),
    /// The consumer is closed.
    #[error("the consumer is closed")]
    Closed,
}

/// The error for passing an empty list to [`Outcome::try_for_destinations`](crate::Outcome::try_for_destinations).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("destinations is empty; name at least 1, or use Outcome::filter to deliver to none")]
pub struct NoDestinations;

/// Reasons why a delivery could not be answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AnswerError {
    /// Earlier deliveries are still unacknowledged. Only the first unacknowledged delivery can get an answer other than
    /// an acknowledgment.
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
    /// The delivery's grant has ended. The message will be redelivered to the next holder of the grant.
    #[error("epoch {epoch} has ended; the message will be delivered again")]
    EpochOver {
        /// Epoch of the delivery.
        epoch: u64,
    },
}
