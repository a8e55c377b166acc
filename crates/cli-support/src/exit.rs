//! The exit statuses of `ordo`, by which scripts can tell kinds of failure apart.

use ordo_client::{CallError, ConfigError, ConsumeError, Reason, Refusal, SendError, WorkError};

/// Exit statuses other than success.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Exit {
    /// A general failure. The command may have taken effect in part, or even completely.
    Failure = 1,
    /// The arguments or the configuration are invalid.
    Usage = 2,
    /// The named object does not exist.
    NotFound = 3,
    /// The request conflicts with the current state.
    Conflict = 4,
    /// No node could handle the request right now. The command is safe to retry: nothing will be done twice.
    Unavailable = 5,
    /// The caller is not authenticated or lacks a role, or a TLS handshake was refused.
    Denied = 6,
}

/// An error in the arguments that the argument parser can't detect.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(pub String);

/// An error for a command that names an object that does not exist.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotFoundError(pub String);

/// An error for a command that conflicts with the current state.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConflictError(pub String);

/// A transient error: the command could not start its work, and can be retried.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UnavailableError(pub String);

/// An error for a command that stopped partway and is not safe to retry, because a retry would repeat the completed
/// part.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct PartialFailureError {
    /// A description of how far the command got.
    pub text: String,
    /// The error that stopped the command.
    pub source: anyhow::Error,
}

impl Exit {
    /// Returns the exit status for an error. The outermost cause of a known type in the error's chain decides.
    pub fn of(error: &anyhow::Error) -> Self {
        error
            .chain()
            .find_map(Self::of_cause)
            .unwrap_or(Self::Failure)
    }

    fn of_cause(cause: &(dyn std::error::Error + 'static)) -> Option<Self> {
        if cause.is::<UsageError>() || cause.is::<ConfigError>() {
            return Some(Self::Usage);
        }
        if cause.is::<NotFoundError>() {
            return Some(Self::NotFound);
        }
        if cause.is::<ConflictError>() {
            return Some(Self::Conflict);
        }
        if cause.is::<UnavailableError>() {
            return Some(Self::Unavailable);
        }
        if cause.is::<PartialFailureError>() {
            return Some(Self::Failure);
        }
        if let Some(error) = cause.downcast_ref::<CallError>() {
            return Some(match error {
                CallError::Refused(refusal) => Self::of_refusal(refusal),
                CallError::Unsent(last) if last.is_about_credentials() => Self::Denied,
                CallError::Unsent(_) => Self::Unavailable,
                _ => Self::Failure,
            });
        }
        if let Some(error) = cause.downcast_ref::<SendError>() {
            return Some(match error {
                SendError::Refused(refusal) => Self::of_refusal(refusal),
                SendError::Invalid { .. } => Self::Usage,
                SendError::Unsent(last) | SendError::OutcomeUnknown(last)
                    if last.is_about_credentials() =>
                {
                    Self::Denied
                }
                // Even if the outcome is unknown, sending the message again under the same id is safe.
                SendError::Unsent(_) | SendError::OutcomeUnknown(_) => Self::Unavailable,
                _ => Self::Failure,
            });
        }
        if let Some(error) = cause.downcast_ref::<WorkError>() {
            return Some(match error {
                WorkError::Refused(refusal) => Self::of_refusal(refusal),
                WorkError::ReportsUnanswered { last, .. } if last.is_about_credentials() => {
                    Self::Denied
                }
                WorkError::ReportsUnanswered { .. } => Self::Unavailable,
                _ => Self::Failure,
            });
        }
        match cause.downcast_ref::<ConsumeError>()? {
            ConsumeError::Ended(refusal) => Some(Self::of_refusal(refusal)),
            _ => Some(Self::Failure),
        }
    }

    /// Returns the exit status for a node's refusal.
    pub fn of_refusal(refusal: &Refusal) -> Self {
        match refusal.reason {
            _ if refusal.is_about_credentials() => Self::Denied,
            Reason::InvalidField => Self::Usage,
            // A membership refusal with a retry hint is transient: the change waits for another node to respond.
            Reason::Membership if refusal.retry_after.is_some() => Self::Unavailable,
            Reason::UnknownInterface
            | Reason::UnknownStage
            | Reason::UnknownDestination
            | Reason::UnknownMessage
            | Reason::UnknownDeadLetter
            | Reason::Trimmed
            | Reason::UnknownIdentity
            | Reason::UnknownOrder => Self::NotFound,
            Reason::InterfaceExists
            | Reason::ConflictingPayload
            | Reason::ProducerGap
            | Reason::ProducerSequenceUsed
            | Reason::ConfigVersion
            | Reason::NotDrained
            | Reason::Stale
            | Reason::Epoch
            | Reason::NotReleased
            | Reason::NotHead
            | Reason::Position
            | Reason::SkipMarker
            | Reason::BeingRedriven
            | Reason::Released
            | Reason::Held
            | Reason::OrderExpired
            | Reason::ConflictingItem
            | Reason::NotHeld
            | Reason::OutOfOrder
            | Reason::Acknowledged
            | Reason::NotAcknowledged
            | Reason::AlreadyInitialized
            | Reason::Membership
            | Reason::Replaced
            | Reason::FeatureLevel
            | Reason::TokenExists
            | Reason::LastAdmin
            | Reason::Restored
            | Reason::Quarantined => Self::Conflict,
            Reason::TooLarge | Reason::CapReached => Self::Failure,
            _ if refusal.is_transient() => Self::Unavailable,
            _ => Self::Failure,
        }
    }
}

#[cfg(test)]
mod tests {

    use anyhow::Context;
    use ordo_wire::status::Failure;

    use super::*;

    #[test]
    fn refusals_of_callers_have_their_statuses() {
        let refusal = |reason| Box::new(Refusal::from(Failure::new(reason, "x").to_status()));
        let cases = [
            (Reason::Unauthenticated, Exit::Denied),
            (Reason::CredentialsExpired, Exit::Denied),
            (Reason::CredentialsRevoked, Exit::Denied),
            (Reason::PermissionDenied, Exit::Denied),
            (Reason::RateLimited, Exit::Unavailable),
            (Reason::UnknownIdentity, Exit::NotFound),
            (Reason::TokenExists, Exit::Conflict),
            (Reason::LastAdmin, Exit::Conflict),
        ];
        for (reason, exit) in cases {
            assert_eq!(
                Exit::of(&CallError::Refused(refusal(reason)).into()),
                exit,
                "{reason:?}"
            );
        }
        let in_doubt = SendError::OutcomeUnknown(refusal(Reason::CredentialsRevoked));
        assert_eq!(Exit::of(&in_doubt.into()), Exit::Denied);
    }

    #[test]
    fn the_first_cause_that_says_something_decides() {
        let error = Err::<(), _>(UsageError("x".into()))
            .context("while y")
            .unwrap_err();
        assert_eq!(Exit::of(&error), Exit::Usage);
        let error = Err::<(), _>(NotFoundError("x".into()))
            .context("while y")
            .unwrap_err();
        assert_eq!(Exit::of(&error), Exit::NotFound);
        assert_eq!(Exit::of(&anyhow::anyhow!("x")), Exit::Failure);
        let closed = anyhow::Error::from(SendError::Closed);
        assert_eq!(Exit::of(&closed), Exit::Failure);
        let invalid = SendError::Invalid {
            field: "payload",
            text: String::new(),
        };
        assert_eq!(Exit::of(&invalid.into()), Exit::Usage);
    }
}
