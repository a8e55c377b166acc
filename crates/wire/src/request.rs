//! Validates client requests against the limits and the interface's configuration, and converts them to commands. An
//! error names the field, the value and what is allowed. It never contains a payload, and has a bounded length.

use crate::convert::header_from_proto;
use crate::status::Failure;
use crate::v1::{self, Reason, answer, work_chained_outcome, work_report};
pub use ordo_core::limits::HEADERS_MAX;
use ordo_core::limits::{
    DEFER_STATE_BYTES_MAX, HEADER_BYTES_MAX, HOLD_MS, KEY_BYTES_MAX, NAME_BYTES_MAX,
    PAYLOAD_BYTES_MAX, POSTPONE_MS_MAX, REASON_BYTES_MAX, STAGES_MAX,
};
use ordo_core::{
    AnswerKind, ChainedOutcome, ConsumerId, DestinationNumber, Digest, Edit, FeatureLevel,
    Incarnation, Ingest, InterfaceConfig, InterfaceId, MessageId, MessageKey, Outcome,
    ProducerSession, Report, ReportSource, Sequence, StageNumber, Turn,
};
use std::mem::take;
use std::num::NonZeroU64;
use uuid::Uuid;

/// Maximum number of stages to which a worker may subscribe in its hello.
const HELLO_STAGES_MAX: usize = 32 * STAGES_MAX;

/// A validated message from a producer, ready to be proposed.
pub struct CheckedIngest {
    /// The command to propose.
    pub ingest: Ingest,
    /// The digest that replaces the command's, unless the message is already stored under that.
    pub lenient_digest: Option<Digest>,
    /// The failure to return if the message is too large. Such a message is accepted only as a duplicate of a known id.
    pub too_large: Option<Box<Failure>>,
    /// True if the message exceeds a hard limit of the state machine, and so is refused even if its id is known.
    pub exceeds_hard_limit: bool,
}

/// A consumer's validated subscription to one destination.
pub struct CheckedSubscription {
    /// The interface's name.
    pub interface: String,
    /// The destination's name.
    pub destination: String,
    /// The consumer's id.
    pub consumer: ConsumerId,
    /// The consumer's human-readable name.
    pub name: String,
    /// The last position that the consumer's receiver has stored, if the consumer presents one.
    pub position: Option<(InterfaceId, Incarnation, Sequence)>,
    /// The consumer's name for its receiver; may be empty.
    pub receiver: String,
}

/// Reads a UUID from 16 bytes.
///
/// # Errors
/// If the length is not 16. The error names `field`.
pub fn uuid_of(field: &str, bytes: &[u8]) -> Result<Uuid, Failure> {
    Uuid::from_slice(bytes).map_err(|_| {
        Failure::field(
            field,
            format!("{field} has {} bytes; a UUID has 16", bytes.len()),
        )
    })
}

/// Quotes a client-supplied name for an error message. The name is truncated to the maximum name length, since error
/// messages are copied and logged.
#[must_use]
pub fn quoted(name: &str) -> String {
    let end = name.floor_char_boundary(NAME_BYTES_MAX);
    format!("{:?}", &name[..end])
}

/// Returns the error text for a prefix that matches no interface.
#[must_use]
pub fn no_such_prefix(prefix: &str) -> String {
    format!("no interface name starts with {prefix:?}")
}

/// Checks the length of a name that need not follow the naming rules: that of a worker, consumer or producer, or a name
/// that is only looked up.
///
/// # Errors
/// If the name is longer than `NAME_BYTES_MAX`.
pub fn name_of(field: &str, name: String) -> Result<String, Failure> {
    if name.len() <= NAME_BYTES_MAX {
        return Ok(name);
    }
    Err(Failure::field(
        field,
        format!(
            "{field} has {} bytes; at most {NAME_BYTES_MAX} are allowed",
            name.len()
        ),
    ))
}

/// Checks the length of the reason given by a worker or a consumer.
fn reason_of(reason: String) -> Result<String, Failure> {
    check_bytes("reason", &reason, REASON_BYTES_MAX)?;
    Ok(reason)
}

/// Checks the length of a text.
///
/// # Errors
/// If `value` has more than `bytes_max` bytes. The error names `field`.
pub fn check_bytes(field: &str, value: &str, bytes_max: usize) -> Result<(), Failure> {
    if value.len() <= bytes_max {
        return Ok(());
    }
    let text = format!(
        "{field} has {} bytes; at most {bytes_max} are allowed",
        value.len()
    );
    Err(Failure::new(Reason::TooLarge, text))
}

/// Returns the destination's name, or `default` if the name is empty.
#[must_use]
pub fn destination_or_default(name: &str) -> &str {
    match name {
        "" => "default",
        name => name,
    }
}

/// Checks the headers of a message.
///
/// # Errors
/// If the headers are too many or too large, or a header has no name.
pub fn check_headers(headers: &[v1::Header]) -> Result<(), Failure> {
    if headers.len() > HEADERS_MAX {
        let text = format!(
            "there are {} headers; at most {HEADERS_MAX} are allowed",
            headers.len()
        );
        return Err(Failure::new(Reason::TooLarge, text));
    }
    let bytes: usize = headers
        .iter()
        .map(|header| header.name.len() + header.value.len())
        .sum();
    if bytes > HEADER_BYTES_MAX {
        let text =
            format!("the headers have {bytes} bytes; at most {HEADER_BYTES_MAX} are allowed");
        return Err(Failure::new(Reason::TooLarge, text));
    }
    if headers.iter().any(|header| header.name.is_empty()) {
        return Err(Failure::field(
            "headers.name",
            "headers.name is empty; give every header a name",
        ));
    }
    Ok(())
}

fn check_payload(config: &InterfaceConfig, payload: &[u8]) -> Result<(), Failure> {
    let bytes = payload.len();
    let limit = config.payload_bytes_max as usize;
    if bytes <= limit {
        return Ok(());
    }
    let text = format!("payload has {bytes} bytes; payload_bytes_max of the interface is {limit}");
    Err(Failure::new(Reason::TooLarge, text))
}

/// Validates a producer's message against the interface's configuration, and builds the `Ingest` command. Moves the
/// payload and the headers out of `message`.
///
/// `producer` is empty if the producer does not number its messages. `session` is 0 if the producer names no session,
/// and `received` is the sequence in the latest response that the session has received.
///
/// # Errors
/// If the message's id, digest or numbering is invalid. Such a message cannot use up a producer sequence number either.
pub fn ingest_of(
    interface: InterfaceId,
    config: &InterfaceConfig,
    producer: &str,
    (session, received): (u64, u64),
    message: &mut v1::IngestMessage,
) -> Result<CheckedIngest, Failure> {
    let message_id = MessageId(identity_of(producer, message)?);
    let supplied = digest_of("digest", &message.digest)?;
    let lenient_digest = digest_of("lenient_digest", &message.lenient_digest)?;
    let headers = check_headers(&message.headers);
    let key = message_key_of(&message.key);
    let impossible =
        headers.is_err() || key.is_err() || message.payload.len() > PAYLOAD_BYTES_MAX as usize;
    let too_large = headers
        .and_then(|()| check_payload(config, &message.payload))
        .and(key.as_ref().map(|_| ()).map_err(Clone::clone))
        .err()
        .map(Box::new);
    let headers: Vec<_> = take(&mut message.headers)
        .into_iter()
        .map(header_from_proto)
        .collect();
    let ingest = Ingest {
        interface,
        message_id,
        digest: match supplied {
            Some(digest) => ordo_core::supplied_in_any_order(digest, &message.payload, &headers),
            None => ordo_core::digest_in_any_order(&message.payload, &headers),
        },
        payload: take(&mut message.payload),
        headers,
        key: key.unwrap_or_default(),
        numbered: (!producer.is_empty()).then(|| (producer.to_owned(), message.producer_sequence)),
        session: NonZeroU64::new(session)
            .map(|session| (ProducerSession(session), Sequence(received))),
        lookup: ordo_core::Lookup::Skipped,
        awaits_verdict: message.awaits_verdict && config.has_verdicts(),
    };
    Ok(CheckedIngest {
        ingest,
        lenient_digest,
        too_large,
        exceeds_hard_limit: impossible,
    })
}

/// Validates a message key. An empty key means no key.
///
/// # Errors
/// If the key is too long.
pub fn message_key_of(key: &[u8]) -> Result<Option<MessageKey>, Failure> {
    match MessageKey::new(key) {
        None if !key.is_empty() => {
            let text = format!(
                "key has {} bytes; at most {KEY_BYTES_MAX} are allowed",
                key.len()
            );
            Err(Failure::field("key", text))
        }
        key => Ok(key),
    }
}

/// Validates the key of an item of a multipart order.
///
/// # Errors
/// If the key is empty or too long.
pub fn item_key_of(key: String) -> Result<String, Failure> {
    if key.is_empty() {
        Err(Failure::field("items.key", "items.key is empty"))
    } else {
        name_of("items.key", key)
    }
}

/// Validates an operator's new contents for a message against the interface's configuration.
///
/// # Errors
/// If the payload is larger than the interface allows, or the headers are invalid.
pub fn edit_of(config: &InterfaceConfig, edit: v1::MessageEdit) -> Result<Edit, Failure> {
    check_payload(config, &edit.payload)?;
    check_headers(&edit.headers)?;
    Ok(Edit {
        payload: edit.payload,
        headers: edit.headers.into_iter().map(header_from_proto).collect(),
        is_original: false,
    })
}

/// Validates and converts a receiver's reply.
///
/// # Errors
/// If the reply's code or body is too long.
pub fn reply_of(reply: v1::ReceiverReply) -> Result<Box<ordo_core::ReceiverReply>, Failure> {
    use ordo_core::limits::{NOTE_CODE_BYTES_MAX, REPLY_BYTES_MAX};
    check_bytes("reply.code", &reply.code, NOTE_CODE_BYTES_MAX)?;
    let bytes = reply.body.len();
    if bytes > REPLY_BYTES_MAX {
        let text = format!("reply.body has {bytes} bytes; at most {REPLY_BYTES_MAX} are allowed");
        return Err(Failure::field("reply.body", text));
    }
    Ok(crate::convert::reply_from_proto(reply))
}

/// Reads a digest that the producer supplies, if any.
fn digest_of(field: &'static str, digest: &[u8]) -> Result<Option<Digest>, Failure> {
    match <[u8; 16]>::try_from(digest) {
        Ok(digest) => Ok(Some(Digest(digest))),
        Err(_) if digest.is_empty() => Ok(None),
        Err(_) => {
            let bytes = digest.len();
            let text = format!("{field} has {bytes} bytes; it must be empty or have 16 bytes");
            Err(Failure::field(field, text))
        }
    }
}

fn identity_of(producer: &str, message: &v1::IngestMessage) -> Result<Uuid, Failure> {
    let message_id = uuid_of("message_id", &message.message_id)?;
    if producer.len() > NAME_BYTES_MAX {
        let text = format!(
            "producer has {} bytes; at most {NAME_BYTES_MAX} are allowed",
            producer.len()
        );
        return Err(Failure::new(Reason::TooLarge, text));
    }
    match (producer.is_empty(), message.producer_sequence) {
        (true, 0) | (false, 1..) => Ok(message_id),
        (true, given) => Err(Failure::field(
            "producer_sequence",
            format!("producer_sequence is {given}, but producer is empty"),
        )),
        (false, 0) => Err(Failure::field(
            "producer_sequence",
            "producer_sequence is 0; a named producer must number its messages from 1",
        )),
    }
}

/// Validates the stage names in a worker's hello.
///
/// # Errors
/// If there are no stages or too many, or a name is too long.
pub fn stages_of(stages: Vec<String>) -> Result<Vec<String>, Failure> {
    if stages.is_empty() || stages.len() > HELLO_STAGES_MAX {
        let text = format!(
            "hello.stages names {} stages; 1 to {HELLO_STAGES_MAX} are allowed",
            stages.len()
        );
        return Err(Failure::field("hello.stages", text));
    }
    stages
        .into_iter()
        .map(|stage| name_of("hello.stages", stage))
        .collect()
}

/// Validates a worker's report against the interface's configuration, and builds the `Report` command. Moves the
/// outcomes out of `report`. `jitter` is called only for a retry.
///
/// The chain is truncated before the first outcome that is invalid or cannot be the message's next step. That stage is
/// then assigned on its own, so that the worker gets the refusal for the separate report.
///
/// # Errors
/// If the report names a stage or destination that the interface does not have, or is too large.
pub fn report_of(
    (interface, name): (InterfaceId, &str),
    config: &InterfaceConfig,
    report: &mut v1::WorkReport,
    mut jitter: impl FnMut() -> u16,
) -> Result<Report, Failure> {
    let Some(stage) = config.stage_number(&report.stage) else {
        let text = format!("interface {name:?} has no stage {}", quoted(&report.stage));
        return Err(Failure::new(Reason::UnknownStage, text));
    };
    truncate_large_chain(report);
    let outcome = outcome_of(name, config, report.outcome.take(), &mut jitter)?;
    let chain = if outcome.is_complete() {
        chain_of(name, config, stage, take(&mut report.chain), jitter)
    } else {
        Vec::new()
    };
    Ok(Report {
        interface,
        sequence: Sequence(report.sequence),
        stage,
        turn: Turn(report.turn),
        outcome,
        chain,
        source: ReportSource::default(),
    })
}

/// Truncates a report's chain of outcomes once its payloads exceed `CHAIN_BYTES_TARGET`, which is where a current
/// client library would have ended the chain. Outcomes are dropped only from the end, because apply may stop after any
/// stage and then needs that stage's payload.
fn truncate_large_chain(report: &mut v1::WorkReport) {
    let mut bytes = match &report.outcome {
        Some(work_report::Outcome::Complete(complete)) => {
            complete.payload.as_ref().map_or(0, |payload| payload.len())
        }
        _ => 0,
    };
    report.chain.retain(|next| {
        let is_kept = bytes <= crate::limits::CHAIN_BYTES_TARGET;
        if let Some(work_chained_outcome::Outcome::Complete(complete)) = &next.outcome {
            bytes += complete.payload.as_ref().map_or(0, |payload| payload.len());
        }
        is_kept
    });
}

/// Converts the longest valid prefix of the chained outcomes that follow the completed `stage`.
fn chain_of(
    name: &str,
    config: &InterfaceConfig,
    mut stage: StageNumber,
    reported: Vec<v1::WorkChainedOutcome>,
    mut jitter: impl FnMut() -> u16,
) -> Vec<ChainedOutcome> {
    let mut chain = Vec::with_capacity(reported.len().min(config.stages.len()));
    for next in reported.into_iter().take(STAGES_MAX) {
        // Once the stages have been changed without draining the interface, only apply knows which stage comes next for
        // a message.
        let may_follow = |number| number == stage.next() || !config.numbered_stages.is_empty();
        let Some((number, _)) = config.all_stages().find(|(number, stage)| {
            may_follow(*number) && stage.chained && stage.name == next.stage
        }) else {
            break;
        };
        let outcome = next.outcome.map(as_own_outcome);
        let Ok(outcome) = outcome_of(name, config, outcome, &mut jitter) else {
            break;
        };
        let is_last = !outcome.is_complete();
        stage = number;
        chain.push(ChainedOutcome {
            stage,
            took_ms: next.took_ms,
            outcome,
        });
        if is_last {
            break;
        }
    }
    chain
}

fn as_own_outcome(outcome: work_chained_outcome::Outcome) -> work_report::Outcome {
    use work_chained_outcome::Outcome as Chained;
    match outcome {
        Chained::Complete(complete) => work_report::Outcome::Complete(complete),
        Chained::Retry(retry) => work_report::Outcome::Retry(retry),
        Chained::Reject(reject) => work_report::Outcome::Reject(reject),
        Chained::Filter(filter) => work_report::Outcome::Filter(filter),
        Chained::Defer(defer) => work_report::Outcome::Defer(defer),
        Chained::Unavailable(unavailable) => work_report::Outcome::Unavailable(unavailable),
    }
}

fn outcome_of(
    name: &str,
    config: &InterfaceConfig,
    outcome: Option<work_report::Outcome>,
    jitter: impl FnOnce() -> u16,
) -> Result<Outcome, Failure> {
    Ok(match outcome {
        Some(work_report::Outcome::Complete(complete)) => complete_of(name, config, complete)?,
        Some(work_report::Outcome::Retry(retry)) => Outcome::Retry {
            reason: reason_of(retry.reason)?,
            jitter: jitter(),
        },
        Some(work_report::Outcome::Reject(reject)) => Outcome::Reject {
            reason: reason_of(reject.reason)?,
        },
        Some(work_report::Outcome::Filter(filter)) => Outcome::Filter {
            reason: reason_of(filter.reason)?,
        },
        Some(work_report::Outcome::Defer(defer)) => {
            let bytes = defer.state.len();
            let limit = DEFER_STATE_BYTES_MAX;
            if bytes > limit {
                let text = format!("defer.state has {bytes} bytes; at most {limit} are allowed");
                return Err(Failure::new(Reason::TooLarge, text));
            }
            Outcome::Defer {
                after_ms: defer.after_ms,
                state: defer.state,
            }
        }
        Some(work_report::Outcome::Unavailable(unavailable)) => Outcome::Unavailable {
            after_ms: pause_of(unavailable.after_ms)?,
            generation: unavailable.stage_generation,
            reason: reason_of(unavailable.reason)?,
        },
        None => return Err(Failure::field("outcome", "the report has no outcome")),
    })
}

fn complete_of(
    name: &str,
    config: &InterfaceConfig,
    complete: v1::WorkComplete,
) -> Result<Outcome, Failure> {
    if let Some(payload) = &complete.payload {
        check_payload(config, payload)?;
    }
    check_headers(&complete.headers)?;
    let number = |destination: &String| -> Result<DestinationNumber, Failure> {
        config.destination_number(destination).ok_or_else(|| {
            let text = format!(
                "interface {name:?} has no destination {}",
                quoted(destination)
            );
            Failure::new(Reason::UnknownDestination, text)
        })
    };
    Ok(Outcome::Complete {
        payload: complete.payload,
        headers: complete
            .headers
            .into_iter()
            .map(header_from_proto)
            .collect(),
        destinations: complete
            .destinations
            .iter()
            .map(number)
            .collect::<Result<_, _>>()?,
        key: message_key_of(&complete.key)?,
    })
}

/// Validates a consumer's subscription.
///
/// # Errors
/// If an id is invalid, or a name is too long.
pub fn subscription_of(subscribe: v1::Subscribe) -> Result<CheckedSubscription, Failure> {
    let consumer = ConsumerId(uuid_of("consumer_id", &subscribe.consumer_id)?);
    let interface = name_of("interface", subscribe.interface)?;
    let destination = name_of("destination", subscribe.destination)?;
    let destination = destination_or_default(&destination).to_owned();
    let name = name_of("name", subscribe.name)?;
    Ok(CheckedSubscription {
        receiver: name_of("receiver", subscribe.receiver)?,
        interface,
        destination,
        consumer,
        name,
        position: subscribe.position.as_ref().map(position_of).transpose()?,
    })
}

/// Validates and converts a receiver's position.
///
/// # Errors
/// If the interface id is not a UUID.
pub fn position_of(
    position: &v1::Position,
) -> Result<(InterfaceId, Incarnation, Sequence), Failure> {
    let interface = InterfaceId(uuid_of("position.interface_id", &position.interface_id)?);
    Ok((
        interface,
        Incarnation(position.incarnation),
        Sequence(position.sequence),
    ))
}

/// Validates and converts a consumer's answer.
///
/// # Errors
/// If the answer is empty, asks for too long a pause, or gives too long a reason.
pub fn answer_of(
    answer: Option<answer::Answer>,
    level: FeatureLevel,
) -> Result<AnswerKind, Failure> {
    let weighs_evidence = level >= FeatureLevel::FAILURE_EVIDENCE;
    Ok(match answer {
        Some(answer::Answer::Ack(_)) => AnswerKind::Ack,
        Some(answer::Answer::Retry(retry)) => AnswerKind::Retry {
            after_ms: pause_of(retry.after_ms)?,
            reason: reason_of(retry.reason)?,
        },
        Some(answer::Answer::Reject(reject)) if reject.is_own && weighs_evidence => {
            AnswerKind::OwnReject {
                reason: reason_of(reject.reason)?,
            }
        }
        Some(answer::Answer::Reject(reject)) => AnswerKind::Reject {
            reason: reason_of(reject.reason)?,
        },
        Some(answer::Answer::Unavailable(crate::v1::AnswerUnavailable {
            hold: true,
            stored: Some(stored),
            ..
        })) => behind_at(&stored),
        Some(answer::Answer::Unavailable(crate::v1::AnswerUnavailable {
            hold: false,
            has_crashed: true,
            reason,
            ..
        })) if weighs_evidence => AnswerKind::Crashed {
            reason: reason_of(reason)?,
        },
        Some(answer::Answer::Unavailable(unavailable)) => AnswerKind::Unavailable {
            after_ms: if unavailable.hold {
                HOLD_MS
            } else {
                pause_of(unavailable.after_ms)?
            },
            sent: unavailable.sent,
            reason: reason_of(unavailable.reason)?,
        },
        None => {
            return Err(Failure::field(
                "answer",
                "the answer is empty; set one of ack, retry, reject or unavailable",
            ));
        }
    })
}

/// Returns the answer of a consumer whose receiver has stored messages only up to `stored`.
#[must_use]
pub const fn behind_at(stored: &crate::v1::Position) -> AnswerKind {
    AnswerKind::Behind {
        incarnation: Incarnation(stored.incarnation),
        stored: Sequence(stored.sequence),
    }
}

fn pause_of(after_ms: u64) -> Result<u64, Failure> {
    if after_ms <= POSTPONE_MS_MAX {
        return Ok(after_ms);
    }
    Err(Failure::field(
        "after_ms",
        format!("after_ms is {after_ms}; at most {POSTPONE_MS_MAX} is allowed"),
    ))
}

/// Validates a sequence from a request.
///
/// # Errors
/// If the sequence is 0. The error names `field`.
pub fn sequence_of(field: &str, given: u64) -> Result<Sequence, Failure> {
    match given {
        0 => {
            let text = format!("{field} is 0; sequences begin at 1");
            Err(Failure::field(field, text))
        }
        given => Ok(Sequence(given)),
    }
}
