//! Converts protobuf messages to the types that a history records.

use ordo_client::proto;

use super::{
    DeadLetterCause, DestinationShape, DestinationStatus, EventKind, FailureShape, InterfaceShape,
    InterfaceStatus, MessageStatus, SkipCause, StageShape, Traits,
};
use crate::name::Digest;

impl InterfaceShape {
    /// Extracts the settings that the checks need from an interface as the cluster returns it, with the defaults filled
    /// in.
    #[must_use]
    pub fn of(interface: &proto::Interface) -> Self {
        let config = interface.config.clone().unwrap_or_default();
        Self {
            name: interface.name.as_str().into(),
            stages: config.stages.iter().map(StageShape::of).collect(),
            destinations: config
                .destinations
                .iter()
                .map(|destination| DestinationShape {
                    name: destination.name.as_str().into(),
                    max_attempts: destination.max_attempts,
                    max_losses: destination.max_losses(),
                    hold_key: destination.on_failure.unwrap_or_default().action()
                        == proto::FailureAction::HoldKey,
                })
                .collect(),
            dedup_messages: config.dedup_messages,
            window: config.window,
            failures: FailureShape {
                hold_ms: hold_ms(config.on_failure),
                hold_key: config.hold_key,
            },
        }
    }
}

/// Returns how long a failure holds later messages under this policy, in milliseconds: 0 for no hold, and `u64::MAX`
/// for a hold without expiry.
fn hold_ms(policy: Option<proto::FailurePolicy>) -> u64 {
    let policy = policy.unwrap_or_default();
    match policy.action() {
        proto::FailureAction::Unspecified
        | proto::FailureAction::Skip
        | proto::FailureAction::HoldKey => 0,
        proto::FailureAction::Hold => policy.hold_ms,
        proto::FailureAction::HoldThenHalt | proto::FailureAction::Halt => u64::MAX,
    }
}

impl Traits {
    /// Collects a message's origin, resend source and key. Returns `None` for the common case: a message without a key
    /// that is neither a copy nor a resend.
    #[must_use]
    pub fn of(sequence: u64, origin: u64, resend_of: u64, key: &[u8]) -> Option<Self> {
        let key = (!key.is_empty()).then(|| Digest::of(key));
        let is_plain = origin == sequence && resend_of == 0 && key.is_none();
        (!is_plain).then_some(Self {
            origin,
            resend_of,
            key,
        })
    }
}

impl StageShape {
    fn of(stage: &proto::StageConfig) -> Self {
        Self {
            name: stage.name.as_str().into(),
            max_attempts: stage.max_attempts,
            max_losses: stage.max_losses,
            chained: stage.chained(),
        }
    }
}

impl InterfaceStatus {
    /// Extracts the counters that the checks need from an interface as the cluster returns it.
    #[must_use]
    pub fn of(interface: &proto::Interface) -> Self {
        let destinations = interface.destinations.iter().map(|destination| {
            let status = DestinationStatus {
                checkpoint: destination.checkpoint,
                epoch: destination.epoch,
                late_rejections: destination.late_rejections,
            };
            (destination.name.as_str().into(), status)
        });
        let held_for_one = interface.destinations.iter().map(|it| it.held_keys);
        Self {
            last_sequence: interface.last_sequence,
            watermark: interface.watermark,
            destinations: destinations.collect(),
            dead_letters: interface.dead_letters,
            failed: interface.failed,
            filtered: interface.filtered,
            held_keys: interface.held_keys + held_for_one.sum::<u64>(),
        }
    }
}

impl From<proto::SkipReason> for SkipCause {
    fn from(reason: proto::SkipReason) -> Self {
        match reason {
            proto::SkipReason::Rejected => Self::Rejected,
            proto::SkipReason::Attempts => Self::Attempts,
            proto::SkipReason::Losses => Self::Losses,
            proto::SkipReason::Filtered => Self::Filtered,
            proto::SkipReason::Deadline => Self::Deadline,
            proto::SkipReason::Cancelled => Self::Cancelled,
            proto::SkipReason::HeldKey => Self::HeldKey,
            proto::SkipReason::Refused => Self::Refused,
            proto::SkipReason::Unspecified => Self::Unknown,
        }
    }
}

impl From<proto::MessageStatus> for MessageStatus {
    fn from(status: proto::MessageStatus) -> Self {
        match status {
            proto::MessageStatus::Pending => Self::Pending,
            proto::MessageStatus::Ready => Self::Ready,
            proto::MessageStatus::Failed => Self::Failed,
            proto::MessageStatus::Filtered => Self::Filtered,
            proto::MessageStatus::Delivered => Self::Delivered,
            proto::MessageStatus::Skipped => Self::Skipped,
            proto::MessageStatus::Cancelled => Self::Cancelled,
            proto::MessageStatus::Parked => Self::Parked,
            proto::MessageStatus::Unspecified => Self::Unknown,
        }
    }
}

impl From<proto::MessageEventKind> for EventKind {
    fn from(kind: proto::MessageEventKind) -> Self {
        match kind {
            proto::MessageEventKind::Accepted => Self::Accepted,
            proto::MessageEventKind::Completed => Self::Completed,
            proto::MessageEventKind::Retried => Self::Retried,
            proto::MessageEventKind::Rejected => Self::Rejected,
            proto::MessageEventKind::Filtered => Self::Filtered,
            proto::MessageEventKind::Lost => Self::Lost,
            proto::MessageEventKind::Redriven => Self::Redriven,
            proto::MessageEventKind::DeliveryRetried => Self::DeliveryRetried,
            proto::MessageEventKind::DeliveryRejected => Self::DeliveryRejected,
            proto::MessageEventKind::Delivered => Self::Delivered,
            proto::MessageEventKind::Skipped => Self::Skipped,
            proto::MessageEventKind::Discarded => Self::Discarded,
            proto::MessageEventKind::Noted => Self::Noted,
            proto::MessageEventKind::DeliveryRepeated => Self::DeliveryRepeated,
            proto::MessageEventKind::Corrected => Self::Corrected,
            proto::MessageEventKind::Deferred => Self::Deferred,
            proto::MessageEventKind::Unavailable => Self::Unavailable,
            proto::MessageEventKind::TimedOut => Self::TimedOut,
            proto::MessageEventKind::Edited => Self::Edited,
            proto::MessageEventKind::GivenUp => Self::GivenUp,
            proto::MessageEventKind::Cancelled => Self::Cancelled,
            proto::MessageEventKind::Parked => Self::Parked,
            proto::MessageEventKind::Resent => Self::Resent,
            proto::MessageEventKind::DeliveryHeld => Self::DeliveryHeld,
            proto::MessageEventKind::Expired => Self::Expired,
            proto::MessageEventKind::DeliveryUnavailable => Self::DeliveryUnavailable,
            proto::MessageEventKind::RejectedLate => Self::RejectedLate,
            proto::MessageEventKind::Dismissed => Self::Dismissed,
            proto::MessageEventKind::RejectionFinal => Self::RejectionFinal,
            proto::MessageEventKind::Reprocessed => Self::Reprocessed,
            proto::MessageEventKind::Unspecified => Self::Unknown,
        }
    }
}

impl From<proto::DeadLetterCause> for DeadLetterCause {
    fn from(cause: proto::DeadLetterCause) -> Self {
        match cause {
            proto::DeadLetterCause::Rejected => Self::Rejected,
            proto::DeadLetterCause::Attempts => Self::Attempts,
            proto::DeadLetterCause::Losses => Self::Losses,
            proto::DeadLetterCause::DeliveryRejected => Self::DeliveryRejected,
            proto::DeadLetterCause::DeliveryAttempts => Self::DeliveryAttempts,
            proto::DeadLetterCause::Deadline => Self::Deadline,
            proto::DeadLetterCause::HeldKey => Self::HeldKey,
            proto::DeadLetterCause::Unspecified | proto::DeadLetterCause::DeliveryLosses => {
                Self::Unknown
            }
        }
    }
}
