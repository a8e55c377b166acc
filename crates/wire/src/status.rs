//! Maps refusals to reasons and gRPC status codes, in one table.

use crate::v1::Reason;
use ordo_core::Refusal;
use std::collections::HashMap;
use std::time::Duration;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

/// The prefix of the error text with which a learner's promotion is refused while the nodes' state hashes are still
/// being computed.
pub const STATE_NOT_COMPARED: &str = "the states are not compared yet";

/// The `domain` of every `google.rpc.ErrorInfo` that Ordo creates.
pub const DOMAIN: &str = "ordo";
/// The metadata key of `google.rpc.ErrorInfo` for the leader's public address, if it is known.
pub const LEADER: &str = "leader";
/// The gRPC metadata key with which a client reports the address of a leader that it was redirected to and could not
/// reach.
pub const UNREACHABLE_LEADER: &str = "ordo-unreachable-leader";

/// Maps a refusal by the state machine to the protocol's `Reason`.
#[must_use]
pub const fn reason_of(refusal: &Refusal) -> Reason {
    match refusal {
        Refusal::UnknownInterface(_) => Reason::UnknownInterface,
        Refusal::InterfaceExists(_) => Reason::InterfaceExists,
        Refusal::UnknownSequence(..) | Refusal::Forgotten(_) => Reason::UnknownMessage,
        Refusal::UnknownDestination(_) => Reason::UnknownDestination,
        Refusal::UnknownStage(_) => Reason::UnknownStage,
        Refusal::ConflictingPayload(_) => Reason::ConflictingPayload,
        Refusal::ProducerGap { .. } => Reason::ProducerGap,
        Refusal::ProducerSequenceUsed { .. } => Reason::ProducerSequenceUsed,
        Refusal::ProducerRefused(_) => Reason::InvalidField,
        Refusal::ProducersFull(_)
        | Refusal::DeadLettersFull { .. }
        | Refusal::DerivedIdsKnown(_) => Reason::CapReached,
        Refusal::Quarantined { .. } => Reason::Quarantined,
        Refusal::Superseded => Reason::Superseded,
        Refusal::Stale { .. }
        | Refusal::StaleDecision { .. }
        | Refusal::StaleProducerSequence { .. } => Reason::Stale,
        Refusal::NotAcknowledged { .. } => Reason::NotAcknowledged,
        Refusal::HeadersFull { .. } => Reason::TooLarge,
        Refusal::WrongEpoch { .. } => Reason::Epoch,
        Refusal::NotReleased { .. } => Reason::NotReleased,
        Refusal::NotHead { .. } => Reason::NotHead,
        Refusal::SkipMarker(_) | Refusal::FinallyRejected(_) => Reason::SkipMarker,
        Refusal::Position(_) => Reason::Position,
        Refusal::ConfigVersion { .. } => Reason::ConfigVersion,
        Refusal::NotDrained { .. } | Refusal::StageListsFull(_) => Reason::NotDrained,
        Refusal::DeferredTooLong { .. } => Reason::InvalidField,
        Refusal::OvertakesHeld(_)
        | Refusal::RepairUnfinished
        | Refusal::RepairOpen
        | Refusal::RepairAbandoned
        | Refusal::ReleasesHeld(_)
        | Refusal::KeyIsHeld(_)
        | Refusal::RejectionsListed(_)
        | Refusal::StillHeld(_) => Reason::Held,
        Refusal::NotFailed(_) | Refusal::KeyNotHeld => Reason::NotHeld,
        Refusal::StaleHold { .. } | Refusal::RepairOutdated | Refusal::DifferencesChanged => {
            Reason::Stale
        }
        Refusal::Acknowledged { .. } => Reason::Acknowledged,
        Refusal::EditsFull(_) | Refusal::BlockTooLarge { .. } => Reason::CapReached,
        Refusal::NotFinished(_) => Reason::NotAcknowledged,
        Refusal::Trimmed(_) => Reason::Trimmed,
        Refusal::UnknownOrder(_) => Reason::UnknownOrder,
        Refusal::OrderExpired(_) => Reason::OrderExpired,
        Refusal::ConflictingItem(_) | Refusal::OrderItems { .. } | Refusal::IsOrder(_) => {
            Reason::ConflictingItem
        }
        Refusal::OrderFull { .. } => Reason::TooLarge,
        Refusal::OrdersFull(_) | Refusal::OrdersLarge(_) => Reason::CapReached,
        Refusal::UnknownDeadLetter(_) => Reason::UnknownDeadLetter,
        Refusal::BeingRedriven(_) => Reason::BeingRedriven,
        Refusal::Released(_) => Reason::Released,
        Refusal::FeatureLevel { .. } => Reason::FeatureLevel,
        Refusal::UnknownToken(_) | Refusal::TokenRevoked(_) | Refusal::UnknownGrant { .. } => {
            Reason::UnknownIdentity
        }
        Refusal::TokenExists(_) | Refusal::SecretInUse(_) => Reason::TokenExists,
        Refusal::LastAdmin(_) => Reason::LastAdmin,
        Refusal::TokensFull
        | Refusal::IdentitiesFull
        | Refusal::GrantsFull(_)
        | Refusal::DeniedSerialsFull => Reason::CapReached,
        Refusal::AuditRetention(_) | Refusal::OldIncarnation { .. } => Reason::InvalidField,
        Refusal::RestoresFull => Reason::CapReached,
        Refusal::BeforeFirstSequence { .. } => Reason::UnknownMessage,
        Refusal::FirstSequenceUsed { .. } | Refusal::FirstSequenceLowered { .. } => {
            Reason::InvalidField
        }
        Refusal::NotDraining => Reason::NotDrained,
        Refusal::SwitchedBack | Refusal::FirstSequencePending => Reason::Paused,
        Refusal::OperatorHoldsFull(_) => Reason::CapReached,
    }
}

/// Returns the gRPC status code for a call that fails with this reason.
#[must_use]
pub const fn code_of(reason: Reason) -> Code {
    match reason {
        Reason::Unspecified => Code::Unknown,
        Reason::InvalidField | Reason::TooLarge => Code::InvalidArgument,
        Reason::UnknownInterface
        | Reason::UnknownStage
        | Reason::UnknownDestination
        | Reason::UnknownMessage
        | Reason::UnknownDeadLetter
        | Reason::Trimmed
        | Reason::UnknownIdentity
        | Reason::UnknownOrder => Code::NotFound,
        Reason::InterfaceExists
        | Reason::ConflictingPayload
        | Reason::ConflictingItem
        | Reason::TokenExists
        | Reason::ProducerSequenceUsed => Code::AlreadyExists,
        Reason::ProducerGap => Code::OutOfRange,
        Reason::WindowFull
        | Reason::BacklogFull
        | Reason::Paused
        | Reason::EarlierRefused
        | Reason::NodeFull
        | Reason::RateLimited
        | Reason::CapReached => Code::ResourceExhausted,
        Reason::ConfigVersion
        | Reason::NotDrained
        | Reason::Stale
        | Reason::Epoch
        | Reason::NotReleased
        | Reason::NotAcknowledged
        | Reason::NotHead
        | Reason::Position
        | Reason::SkipMarker
        | Reason::BeingRedriven
        | Reason::Released
        | Reason::NotInitialized
        | Reason::AlreadyInitialized
        | Reason::Membership
        | Reason::FeatureLevel
        | Reason::Quarantined
        | Reason::Held
        | Reason::NotHeld
        | Reason::OutOfOrder
        | Reason::Acknowledged
        | Reason::LastAdmin
        | Reason::Restored
        | Reason::OrderExpired => Code::FailedPrecondition,
        Reason::NotLeader
        | Reason::Superseded
        | Reason::OutcomeUnknown
        | Reason::OldIncarnation => Code::Unavailable,
        Reason::Replaced => Code::Aborted,
        Reason::Backup => Code::Unavailable,
        Reason::Unauthenticated | Reason::CredentialsExpired | Reason::CredentialsRevoked => {
            Code::Unauthenticated
        }
        Reason::IdentityProviderUnavailable => Code::Unavailable,
        Reason::PermissionDenied => Code::PermissionDenied,
    }
}

/// The structured error of a failed call, which converts to and from a gRPC status.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The machine-readable reason.
    pub reason: Reason,
    /// A human-readable explanation. Never contains a payload.
    pub text: String,
    /// The name of the invalid request field, if the failure is about one.
    pub field: Option<String>,
    /// How long the client should wait before retrying.
    pub retry_after: Option<Duration>,
    /// The leader's public address, if the client should retry there.
    pub leader: Option<String>,
}

impl Failure {
    /// Creates a failure with only a reason and a text.
    #[must_use]
    pub fn new(reason: Reason, text: impl Into<String>) -> Self {
        Self {
            reason,
            text: text.into(),
            field: None,
            retry_after: None,
            leader: None,
        }
    }

    /// Creates the failure for an invalid field.
    #[must_use]
    pub fn field(field: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            field: Some(field.into()),
            ..Self::new(Reason::InvalidField, text)
        }
    }

    /// Creates the failure returned by a node that is not the leader, with the leader's public address if it is known.
    #[must_use]
    pub fn not_leader(leader: Option<String>) -> Self {
        let text = match &leader {
            Some(leader) => format!("this node is not the leader; the leader is {leader}"),
            None => "this node is not the leader, and no leader is known; retry shortly".to_owned(),
        };
        Self {
            leader,
            ..Self::new(Reason::NotLeader, text)
        }
    }

    /// Sets how long the client should wait before retrying.
    #[must_use]
    pub fn retry_after(self, delay: Duration) -> Self {
        Self {
            retry_after: Some(delay),
            ..self
        }
    }

    /// Converts the failure to a gRPC status with `google.rpc` details.
    #[must_use]
    pub fn to_status(&self) -> Status {
        let mut metadata = HashMap::new();
        if let Some(leader) = &self.leader {
            metadata.insert(LEADER.to_owned(), leader.clone());
        }
        let mut details = ErrorDetails::new();
        details.set_error_info(self.reason.as_str_name(), DOMAIN, metadata);
        if let Some(field) = &self.field {
            details.add_bad_request_violation(field, &self.text);
        }
        if let Some(delay) = self.retry_after {
            details.set_retry_info(Some(delay));
        }
        Status::with_error_details(code_of(self.reason), &self.text, details)
    }

    /// Converts a gRPC status to a failure. A status that Ordo did not create gets the reason `Unspecified`.
    #[must_use]
    pub fn from_status(status: &Status) -> Self {
        let details = status.get_error_details();
        let info = details.error_info().filter(|info| info.domain == DOMAIN);
        let violation = details
            .bad_request()
            .and_then(|bad| bad.field_violations.first());
        Self {
            reason: info
                .and_then(|info| Reason::from_str_name(&info.reason))
                .unwrap_or(Reason::Unspecified),
            text: status.message().to_owned(),
            field: violation.map(|violation| violation.field.clone()),
            retry_after: details.retry_info().and_then(|retry| retry.retry_delay),
            leader: info.and_then(|info| info.metadata.get(LEADER).cloned()),
        }
    }
}

impl From<&Refusal> for Failure {
    fn from(refusal: &Refusal) -> Self {
        let text = match refusal {
            Refusal::Trimmed(_) => format!("{refusal} (setting: keep_payload)"),
            _ => refusal.to_string(),
        };
        Self::new(reason_of(refusal), text)
    }
}

impl From<ordo_core::ConfigError> for Failure {
    fn from(error: ordo_core::ConfigError) -> Self {
        Self::field(error.field.clone(), error.to_string())
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        failure.to_status()
    }
}

/// Builds the failure for a state machine reply whose kind does not match the command that was proposed.
#[must_use]
pub fn unexpected(reply: &ordo_core::Reply) -> Failure {
    Failure::new(
        Reason::Unspecified,
        format!("unexpected reply from the state machine: {reply:?}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_survives_the_way_through_a_status() {
        let failure = Failure {
            field: Some("stages[0].name".into()),
            leader: Some("127.0.0.1:7400".into()),
            ..Failure::new(Reason::NotLeader, "elsewhere")
        }
        .retry_after(Duration::from_millis(250));
        let read = Failure::from_status(&failure.to_status());
        assert_eq!(read.reason, Reason::NotLeader);
        assert_eq!((read.field, read.leader), (failure.field, failure.leader));
        assert_eq!(read.retry_after, Some(Duration::from_millis(250)));
    }

    #[test]
    fn every_reason_has_the_code_that_the_contract_names() {
        // Guarantees 3, 4, 6 and 13.
        assert_eq!(code_of(Reason::ProducerGap), Code::OutOfRange);
        assert_eq!(code_of(Reason::ProducerSequenceUsed), Code::AlreadyExists);
        assert_eq!(code_of(Reason::ConflictingPayload), Code::AlreadyExists);
        assert_eq!(code_of(Reason::Epoch), Code::FailedPrecondition);
        assert_eq!(code_of(Reason::NotReleased), Code::FailedPrecondition);
        for transient in [
            Reason::WindowFull,
            Reason::BacklogFull,
            Reason::Paused,
            Reason::NodeFull,
        ] {
            assert_eq!(code_of(transient), Code::ResourceExhausted);
        }
    }

    #[test]
    fn a_quarantine_says_which_invariant_does_not_hold_and_what_helps() {
        let refusal = Refusal::Quarantined {
            invariant: "ids_are_known".to_owned(),
            log_index: 17,
        };
        let failure = Failure::from(&refusal);
        assert_eq!(failure.reason, Reason::Quarantined);
        assert_eq!(code_of(failure.reason), Code::FailedPrecondition);
        for part in [
            "log entry 17",
            "ids_are_known does not hold (the id of every unfinished message is known under its sequence)",
            "ordo interface repair",
            "docs/operating/troubleshooting.md",
        ] {
            assert!(
                failure.text.contains(part),
                "{part:?} in {:?}",
                failure.text
            );
        }
        let full = Failure::from(&Refusal::DerivedIdsKnown(1_000));
        assert_eq!(code_of(full.reason), Code::ResourceExhausted);
    }
}
