//! Validates the requests that migrate an interface between Ordo and another system, and converts their results.

use crate::limits::{
    FIRST_SEQUENCE_MAX, HOLD_REASON_BYTES_MAX, OWNERSHIP_IDS_MAX, OWNERSHIP_INTERFACES_MAX,
};
use crate::request::{check_bytes, name_of, uuid_of};
use crate::status::Failure;
use crate::v1::{self, Reason};
use ordo_core::{Digest, InterfaceId, InterfaceStart, MessageId, OperatorHold, Sequence, Turn};

/// The validated part of a `GetOwnership` request that concerns one interface.
#[derive(Clone, Debug)]
pub struct OwnershipQuery {
    /// The interface's name. Only its length has been checked.
    pub interface: String,
    /// The ids of the messages that the interface may have accepted.
    pub message_ids: Vec<MessageId>,
    /// The digest of each message in `message_ids`, or empty if the caller gave no digests.
    pub digests: Vec<Digest>,
    /// True if an id in the state store counts as known whatever the message's contents were.
    pub any_contents: bool,
}

/// Validates the starting state of a new interface: its first sequence and its holds.
///
/// # Errors
/// If the first sequence is too high or is given together with `first_sequence_pending`, or if `held_like` is not a
/// UUID.
pub fn start_of(request: &v1::CreateInterfaceRequest) -> Result<InterfaceStart, Failure> {
    if request.first_sequence_pending && request.first_sequence != 0 {
        let text = format!(
            "first_sequence is {}, but first_sequence_pending is set; give only one",
            request.first_sequence
        );
        return Err(Failure::field("first_sequence", text));
    }
    Ok(InterfaceStart {
        first_sequence_pending: request.first_sequence_pending,
        held: request.held,
        held_like: (!request.held_like.is_empty())
            .then(|| uuid_of("held_like", &request.held_like).map(InterfaceId))
            .transpose()?,
        first_sequence: first_sequence_of(request.first_sequence.max(1))?,
    })
}

/// Validates the sequence of an interface's first message.
///
/// # Errors
/// If the sequence is 0 or too high.
pub fn first_sequence_of(given: u64) -> Result<Sequence, Failure> {
    if (1..=FIRST_SEQUENCE_MAX).contains(&given) {
        return Ok(Sequence(given));
    }
    let text = format!("first_sequence is {given}; allowed: 1 to {FIRST_SEQUENCE_MAX}");
    Err(Failure::field("first_sequence", text))
}

/// Validates the reason given for an operator hold.
///
/// # Errors
/// If the reason is too long.
pub fn hold_reason_of(reason: String) -> Result<String, Failure> {
    check_bytes("reason", &reason, HOLD_REASON_BYTES_MAX)?;
    Ok(reason)
}

/// Reads the turn that a destination must have for its operator hold to be ended; `None` if the request is
/// unconditional.
///
/// # Errors
/// If the request has a turn but no destination.
pub fn hold_turn_of(request: &v1::EndDeliveryHoldRequest) -> Result<Option<Turn>, Failure> {
    match request.turn {
        0 => Ok(None),
        turn if request.destination.is_empty() => {
            let text = format!("turn is {turn}, but destination is empty; name the destination");
            Err(Failure::field("turn", text))
        }
        turn => Ok(Some(Turn(turn))),
    }
}

/// Converts an operator hold to protobuf.
#[must_use]
pub fn operator_hold_to_proto(hold: &OperatorHold) -> v1::OperatorHold {
    v1::OperatorHold {
        since_ms: hold.since.0,
        reason: hold.reason.clone(),
        is_of_repair: false,
    }
}

fn digests_of(query: &v1::OwnershipQuery) -> Result<Vec<Digest>, Failure> {
    const FIELD: &str = "interfaces.digests";
    let count = query.digests.len();
    let ids = query.message_ids.len();
    if count != 0 && count != ids {
        let text = format!(
            "{FIELD} has {count} values; it must have none, or one for each of the {ids} ids"
        );
        return Err(Failure::field(FIELD, text));
    }
    let digests = query.digests.iter().map(|bytes| {
        bytes[..].try_into().map(Digest).map_err(|_| {
            Failure::field(
                FIELD,
                format!(
                    "a value of {FIELD} has {} bytes; it must have 16",
                    bytes.len()
                ),
            )
        })
    });
    digests.collect()
}

/// Validates the per-interface queries of a `GetOwnership` call.
///
/// # Errors
/// If there are too many interfaces or ids, a name is too long, an id is not a UUID, or the digests are invalid.
pub fn ownership_queries_of(
    request: v1::GetOwnershipRequest,
) -> Result<Vec<OwnershipQuery>, Failure> {
    let queries = request.interfaces;
    let ids = queries.iter().map(|query| query.message_ids.len()).sum();
    for (what, count, limit) in [
        ("interfaces", queries.len(), OWNERSHIP_INTERFACES_MAX),
        ("message_ids", ids, OWNERSHIP_IDS_MAX),
    ] {
        if count > limit {
            let text = format!("the request has {count} {what}; at most {limit} are allowed");
            return Err(Failure::new(Reason::TooLarge, text));
        }
    }
    let check = |query: v1::OwnershipQuery| {
        let ids = query.message_ids.iter();
        let ids = ids.map(|id| uuid_of("interfaces.message_ids", id).map(MessageId));
        let any_contents =
            !query.digests.is_empty() && query.digests.iter().all(bytes::Bytes::is_empty);
        Ok(OwnershipQuery {
            any_contents,
            digests: if any_contents {
                Vec::new()
            } else {
                digests_of(&query)?
            },
            message_ids: ids.collect::<Result<_, Failure>>()?,
            interface: name_of("interfaces.interface", query.interface)?,
        })
    };
    queries.into_iter().map(check).collect()
}
