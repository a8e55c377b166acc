//! Conversions between the public protocol and the state machine's types.

use crate::v1::{self, FailureAction, SkipReason};
use bytes::Bytes;
pub use ordo_core::AuditHash;
use ordo_core::{
    AuditRow, ConfigError, DestinationConfig, FailCause, Header, InterfaceConfig, MessageKey,
    OnFailure, OnReject, StageConfig, Status, WallTime, limits,
};

pub use ordo_core::{TRACE_HEADERS, digest, digest_in_any_order};

/// Converts a header from protobuf.
#[must_use]
pub fn header_from_proto(header: v1::Header) -> Header {
    Header {
        name: header.name,
        value: header.value,
    }
}

/// Computes the hash that an audit row must have in the hash chain, given the previous row's hash `before`.
#[must_use]
pub fn audit_hash(row: v1::AuditRow, before: &AuditHash) -> AuditHash {
    let number = row.number;
    let row = AuditRow {
        at: WallTime(row.at_ms),
        actor: row.actor,
        why: row.why,
        action: row.action,
        interface: row.interface,
        detail: row.detail,
        hash: AuditHash::default(),
    };
    row.hash_after(before, number)
}

/// Returns the skip marker's reason for a message with this status; `None` if the message is not skipped.
#[must_use]
pub const fn skip_reason(status: Status) -> Option<SkipReason> {
    Some(match status {
        Status::Failed(FailCause::Attempts) => SkipReason::Attempts,
        Status::Failed(FailCause::Losses) => SkipReason::Losses,
        Status::Failed(FailCause::Deadline) => SkipReason::Deadline,
        Status::Failed(
            FailCause::DeliveryRejected
            | FailCause::DeliveryAttempts
            | FailCause::DeliveryLosses
            | FailCause::FinalDeliveryRejection,
        ) => SkipReason::Refused,
        Status::Failed(FailCause::Rejected | FailCause::FinalRejection) => SkipReason::Rejected,
        Status::Filtered => SkipReason::Filtered,
        Status::Cancelled => SkipReason::Cancelled,
        Status::Parked | Status::Failed(FailCause::HeldKey) => SkipReason::HeldKey,
        Status::Ready | Status::Pending => return None,
    })
}

/// Converts a message key to protobuf, where empty means no key.
#[must_use]
pub fn key_to_proto(key: Option<&MessageKey>) -> Bytes {
    key.map_or_else(Bytes::new, |key| Bytes::copy_from_slice(key.bytes()))
}

/// Converts headers to protobuf.
#[must_use]
pub fn headers_to_proto(headers: &[Header]) -> Vec<v1::Header> {
    headers
        .iter()
        .map(|header| v1::Header {
            name: header.name.clone(),
            value: header.value.clone(),
        })
        .collect()
}

/// How to interpret 0 in a numeric configuration field.
#[derive(Clone, Copy)]
enum ZeroMeaning {
    /// 0 means that the field was omitted, so the default applies. Used for configurations from clients.
    Default,
    /// 0 is a literal value. Used for configurations from the log, which are complete.
    Zero,
}

impl ZeroMeaning {
    fn or<T: PartialEq + Default>(self, given: T, default: T) -> T {
        match self {
            Self::Default if given == T::default() => default,
            _ => given,
        }
    }
}

/// Converts an interface configuration sent by a client: fills in defaults and validates every value.
///
/// # Errors
/// For the first invalid field. The error names the field, the value and the allowed values.
pub fn interface_config_from_proto(
    config: v1::InterfaceConfig,
) -> Result<InterfaceConfig, ConfigError> {
    let policies = config
        .destinations
        .iter()
        .map(|destination| destination.on_failure);
    for policy in policies.chain([config.on_failure]).flatten() {
        if FailureAction::try_from(policy.action).is_err() {
            return Err(ConfigError {
                field: "on_failure.action".to_owned(),
                value: policy.action.to_string(),
                allowed: "a value of FailureAction".to_owned(),
            });
        }
    }
    let of_stages = config.stages.iter().map(|stage| stage.on_reject);
    let of_destinations = config
        .destinations
        .iter()
        .map(|destination| destination.on_reject);
    let mut on_rejects = of_stages.chain(of_destinations).flatten();
    if let Some(unknown) = on_rejects.find(|value| v1::OnReject::try_from(*value).is_err()) {
        return Err(ConfigError {
            field: "on_reject".to_owned(),
            value: unknown.to_string(),
            allowed: "a value of OnReject".to_owned(),
        });
    }
    let mut filled = config_from_proto(config, ZeroMeaning::Default);
    if filled.destinations.is_empty() {
        filled
            .destinations
            .push(DestinationConfig::named("default"));
    }
    filled.validate()?;
    Ok(filled)
}

fn on_reject_from_proto(on_reject: Option<i32>) -> OnReject {
    if on_reject == Some(v1::OnReject::Final.into()) {
        OnReject::Final
    } else {
        OnReject::Fail
    }
}

/// Encodes the default as absent, so that log entries and stored rows that use no final rejections are identical to
/// those of feature level 8.
fn on_reject_to_proto(on_reject: OnReject) -> Option<i32> {
    (on_reject == OnReject::Final).then_some(v1::OnReject::Final.into())
}

fn config_from_proto(config: v1::InterfaceConfig, zero: ZeroMeaning) -> InterfaceConfig {
    let stages = config.stages.into_iter().map(|stage| {
        let backoff_ms = zero.or(stage.backoff_ms, limits::BACKOFF_MS_DEFAULT);
        StageConfig {
            name: stage.name,
            max_attempts: zero.or(stage.max_attempts, limits::ATTEMPTS_DEFAULT),
            max_losses: zero.or(stage.max_losses, limits::LOSSES_DEFAULT),
            lease_ms: zero.or(stage.lease_ms, limits::LEASE_MS_DEFAULT),
            backoff_ms,
            backoff_ms_max: zero.or(
                stage.backoff_ms_max,
                limits::BACKOFF_MS_MAX_DEFAULT.max(backoff_ms),
            ),
            work_ms_max: stage.work_ms_max,
            deadline_ms: nonzero_or(stage.deadline_ms, limits::DEADLINE_MS_DEFAULT),
            pause_ms_max: nonzero_or(stage.pause_ms_max, limits::PAUSE_MS_MAX_DEFAULT),
            chained: stage.chained.unwrap_or(false),
            on_reject: on_reject_from_proto(stage.on_reject),
        }
    });
    let destinations = config
        .destinations
        .into_iter()
        .map(|destination| DestinationConfig {
            name: destination.name,
            max_attempts: zero.or(destination.max_attempts, limits::ATTEMPTS_DEFAULT),
            max_in_flight: zero.or(destination.max_in_flight, limits::IN_FLIGHT_DEFAULT),
            on_failure: on_failure_from_proto(destination.on_failure),
            max_losses: destination.max_losses.unwrap_or(0),
            is_loss_limit_off: destination.max_losses == Some(0),
            halt_after_failures: destination.halt_after_failures.unwrap_or(0),
            on_reject: on_reject_from_proto(destination.on_reject),
        });
    InterfaceConfig {
        stages: stages.collect(),
        destinations: destinations.collect(),
        window: zero.or(config.window, limits::WINDOW_DEFAULT),
        backlog: zero.or(config.backlog, limits::BACKLOG_DEFAULT),
        dedup_messages: zero.or(config.dedup_messages, limits::DEDUP_MESSAGES_DEFAULT),
        paused: config.paused,
        payload_bytes_max: zero.or(config.payload_bytes_max, limits::PAYLOAD_BYTES_DEFAULT),
        dead_letters_max: zero.or(config.dead_letters_max, limits::DEAD_LETTERS_DEFAULT),
        dead_letter_bytes_max: zero.or(
            config.dead_letter_bytes_max,
            limits::DEAD_LETTER_BYTES_DEFAULT,
        ),
        draining: config.draining,
        on_failure: on_failure_from_proto(config.on_failure),
        halt_after_failures: config.halt_after_failures,
        hold_key: config.hold_key,
        keep_payload_hours: config.keep_payload_hours,
        keep_record_hours: nonzero_or(config.keep_record_hours, limits::RECORD_HOURS_DEFAULT),
        indexed_headers: config.indexed_headers,
        index_message_ids: config.index_message_ids,
        silence_ms: config.silence_ms.unwrap_or(0),
        kept_headers: config.kept_headers.unwrap_or_default().names,
        keep_original: config.keep_original.unwrap_or(false),
        breaker_failures: config.breaker_failures.unwrap_or(0),
        is_breaker_off: config.breaker_failures == Some(0),
        keep_id_hours: nonzero_or(
            config.keep_id_hours.unwrap_or(0),
            limits::DEDUP_HOURS as u32,
        ),
        managed_by: config.managed_by.unwrap_or_default(),
        numbered_stages: Vec::new(),
    }
}

/// Replaces 0 with `default`, for fields in which 0 is never valid. This also applies to log entries: one written
/// before the field existed means the default of that time.
fn nonzero_or<T: PartialEq + Default>(given: T, default: T) -> T {
    if given == T::default() {
        default
    } else {
        given
    }
}

fn on_failure_from_proto(policy: Option<v1::FailurePolicy>) -> OnFailure {
    let Some(policy) = policy else {
        return OnFailure::Skip;
    };
    let ms = policy.hold_ms;
    match policy.action() {
        FailureAction::Unspecified | FailureAction::Skip => OnFailure::Skip,
        FailureAction::HoldKey => OnFailure::HoldKey,
        FailureAction::Hold => OnFailure::Hold { ms },
        FailureAction::HoldThenHalt => OnFailure::HoldThenHalt { ms },
        FailureAction::Halt => OnFailure::Halt,
    }
}

fn on_failure_to_proto(on_failure: OnFailure) -> Option<v1::FailurePolicy> {
    let (action, hold_ms) = match on_failure {
        OnFailure::Skip => return None,
        OnFailure::Hold { ms } => (FailureAction::Hold, ms),
        OnFailure::HoldThenHalt { ms } => (FailureAction::HoldThenHalt, ms),
        OnFailure::Halt => (FailureAction::Halt, 0),
        OnFailure::HoldKey => (FailureAction::HoldKey, 0),
    };
    Some(v1::FailurePolicy {
        action: action.into(),
        hold_ms,
    })
}

/// Converts an interface's configuration from a log entry or a row. Those are complete, so no default is filled in.
/// Returns `None` for a configuration without destinations, which no leader proposes.
#[must_use]
pub fn interface_config_from_entry(config: v1::InterfaceConfig) -> Option<InterfaceConfig> {
    let config = config_from_proto(config, ZeroMeaning::Zero);
    (!config.destinations.is_empty()).then_some(config)
}

/// Converts an interface configuration to protobuf, without the placeholders of removed destinations.
#[must_use]
pub fn interface_config_to_proto(config: &InterfaceConfig) -> v1::InterfaceConfig {
    let mut proto = interface_config_to_row(config);
    proto
        .destinations
        .retain(|destination| !destination.name.is_empty());
    proto
}

/// Converts an interface configuration to protobuf for the state store, including the placeholders of removed
/// destinations.
#[must_use]
pub fn interface_config_to_row(config: &InterfaceConfig) -> v1::InterfaceConfig {
    let stages = config.stages.iter().map(|stage| v1::StageConfig {
        name: stage.name.clone(),
        max_attempts: stage.max_attempts,
        max_losses: stage.max_losses,
        lease_ms: stage.lease_ms,
        backoff_ms: stage.backoff_ms,
        backoff_ms_max: stage.backoff_ms_max,
        work_ms_max: stage.work_ms_max,
        deadline_ms: stage.deadline_ms,
        pause_ms_max: stage.pause_ms_max,
        // Absent rather than false, so that log entries and stored rows without chaining are identical to those of
        // feature level 3.
        chained: stage.chained.then_some(true),
        on_reject: on_reject_to_proto(stage.on_reject),
    });
    let destinations = config
        .destinations
        .iter()
        .map(|destination| v1::DestinationConfig {
            name: destination.name.clone(),
            max_attempts: destination.max_attempts,
            max_in_flight: destination.max_in_flight,
            on_failure: on_failure_to_proto(destination.on_failure),
            // Absent rather than 0, so that log entries and stored rows without these limits are identical to those of
            // feature level 2. A present 0 means that the limit was turned off.
            max_losses: Some(destination.max_losses)
                .filter(|losses| *losses > 0 || destination.is_loss_limit_off),
            halt_after_failures: Some(destination.halt_after_failures)
                .filter(|failures| *failures > 0),
            on_reject: on_reject_to_proto(destination.on_reject),
        });
    v1::InterfaceConfig {
        stages: stages.collect(),
        destinations: destinations.collect(),
        window: config.window,
        backlog: config.backlog,
        dedup_messages: config.dedup_messages,
        paused: config.paused,
        payload_bytes_max: config.payload_bytes_max,
        dead_letters_max: config.dead_letters_max,
        dead_letter_bytes_max: config.dead_letter_bytes_max,
        draining: config.draining,
        on_failure: on_failure_to_proto(config.on_failure),
        halt_after_failures: config.halt_after_failures,
        hold_key: config.hold_key,
        keep_payload_hours: config.keep_payload_hours,
        keep_record_hours: config.keep_record_hours,
        indexed_headers: config.indexed_headers.clone(),
        index_message_ids: config.index_message_ids,
        silence_ms: Some(config.silence_ms).filter(|ms| *ms > 0),
        kept_headers: (!config.kept_headers.is_empty()).then(|| v1::KeptHeaders {
            names: config.kept_headers.clone(),
        }),
        keep_original: config.keep_original.then_some(true),
        breaker_failures: Some(config.breaker_failures)
            .filter(|failures| *failures > 0 || config.is_breaker_off),
        keep_id_hours: Some(config.keep_id_hours)
            .filter(|hours| u64::from(*hours) != limits::DEDUP_HOURS),
        managed_by: Some(config.managed_by.clone()).filter(|manager| !manager.is_empty()),
    }
}

/// Converts a receiver's reply from protobuf.
#[must_use]
pub fn reply_from_proto(reply: v1::ReceiverReply) -> Box<ordo_core::ReceiverReply> {
    Box::new(ordo_core::ReceiverReply {
        code: reply.code,
        body: reply.body,
        body_bytes: reply.body_bytes,
        is_absent: reply.is_absent,
        is_implied: reply.is_implied,
        is_late: reply.is_late,
    })
}

/// Converts a receiver's reply to protobuf.
#[must_use]
pub fn reply_to_proto(reply: &ordo_core::ReceiverReply) -> v1::ReceiverReply {
    v1::ReceiverReply {
        code: reply.code.clone(),
        body: reply.body.clone(),
        body_bytes: reply.body_bytes,
        is_absent: reply.is_absent,
        is_implied: reply.is_implied,
        is_late: reply.is_late,
        // In a log entry, these fields are carried by separate commands that follow the answer.
        is_rejection: false,
        awaited: None,
        habits: None,
        is_missing: false,
    }
}
