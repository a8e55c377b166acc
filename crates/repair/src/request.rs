//! Validates, interprets and serializes repair requests.

use bytes::Bytes;
use ordo_core::limits::{DESTINATIONS_MAX, REPAIR_ID_BYTES_MAX, REPAIR_SEQUENCES_MAX};
use ordo_wire::request::{check_bytes, message_key_of, sequence_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason, RepairKind, RepairSelection};
use prost::Message;

/// Returns true if the request carries new contents supplied by the operator.
#[must_use]
pub fn has_contents(request: &v1::RepairMessagesRequest) -> bool {
    request.kind() == RepairKind::Edit || request.has_contents
}

/// Returns true if the request's copies go through the stages again from the start.
pub(super) fn restarts_stages(request: &v1::RepairMessagesRequest) -> bool {
    request.kind() == RepairKind::Reprocess || request.from_original
}

/// Returns true if every later message counts as related to a selected message without a key. Only an operator who
/// accepts any order for a resend or redrive is spared that, because moving a message that is in flight may double it.
pub(super) fn relates_keyless_to_all(request: &v1::RepairMessagesRequest) -> bool {
    !request.out_of_order
        || request.repeat_later
        || !matches!(request.kind(), RepairKind::Resend | RepairKind::Redrive)
}

/// Encodes a request for storage in the replicated state, without the key. The caller must already have removed the
/// payload and headers.
pub(super) fn encode(request: &v1::RepairMessagesRequest) -> Bytes {
    let stored = v1::RepairMessagesRequest {
        key: Bytes::new(),
        store: false,
        ..request.clone()
    };
    stored.encode_to_vec().into()
}

/// Decodes the stored request of the repair `id` in order to continue it. Fails if the request is invalid, or was not
/// stored on all its interfaces.
pub(super) fn decode(id: &str, bytes: &[u8]) -> Result<v1::RepairMessagesRequest, Failure> {
    let state = match v1::RepairMessagesRequest::decode(bytes) {
        Ok(request) if request.is_stored_in_part => {
            "was interrupted before all its interfaces were stored, and has sent nothing; repeat its command, or"
        }
        Ok(request) if check(&request).is_ok() => return Ok(request),
        _ => "has a stored request that cannot be read;",
    };
    let text = format!("repair {id:?} {state} give it up with `ordo repair abandon`");
    Err(Failure::new(Reason::Held, text))
}

/// Checks the fields of a request.
///
/// # Errors
/// If a field is invalid, or conflicts with another field.
pub fn check(request: &v1::RepairMessagesRequest) -> Result<(), Failure> {
    check_bytes("id", &request.id, REPAIR_ID_BYTES_MAX)?;
    check_bytes("preview", &request.preview, REPAIR_ID_BYTES_MAX)?;
    message_key_of(&request.key)?;
    if request.finish {
        return Ok(());
    }
    check_purpose(request)?;
    check_list_lengths(request)?;
    check_options(request)?;
    check_dead_letter_places(request)?;
    request.destinations.iter().try_for_each(|name| {
        check_bytes("destinations", name, ordo_core::limits::NAME_BYTES_MAX)
    })?;
    request
        .sequences
        .iter()
        .try_for_each(|sequence| sequence_of("sequences", *sequence).map(drop))
}

/// Checks that a request has a permitted kind, a known selection that suits the kind, and an id unless it is a dry run.
fn check_purpose(request: &v1::RepairMessagesRequest) -> Result<(), Failure> {
    let kind = request.kind();
    if kind == RepairKind::Unspecified || kind == RepairKind::HandBack && !request.dry_run {
        refuse_field(
            "kind",
            format!(
                "is {}; allowed: resend, reprocess, edit, redrive, and in a dry run hand-back",
                request.kind
            ),
        )
    } else if RepairSelection::try_from(request.selection).is_err() {
        refuse_field(
            "selection",
            format!("is {}, which this node does not know", request.selection),
        )
    } else if request.selection() == RepairSelection::Missing
        && (kind != RepairKind::Resend || request.repeat_later || request.destinations.len() != 1)
    {
        refuse_field(
            "selection",
            "is missing, which needs a resend to one destination, without repeat_later".to_owned(),
        )
    } else if request.id.is_empty() && !request.dry_run {
        refuse_field(
            "id",
            format!("is empty; 1 to {REPAIR_ID_BYTES_MAX} bytes are allowed"),
        )
    } else {
        Ok(())
    }
}

/// Checks the numbers of sequences and destinations in a request. New contents are for one sequence at most.
fn check_list_lengths(request: &v1::RepairMessagesRequest) -> Result<(), Failure> {
    let most = if has_contents(request) {
        1
    } else {
        REPAIR_SEQUENCES_MAX
    };
    if request.sequences.len() > most {
        refuse_field(
            "sequences",
            format!(
                "has {} values; at most {most} are allowed",
                request.sequences.len()
            ),
        )
    } else if request.destinations.len() > DESTINATIONS_MAX {
        refuse_field(
            "destinations",
            format!(
                "has {} names; at most {DESTINATIONS_MAX} are allowed",
                request.destinations.len()
            ),
        )
    } else {
        Ok(())
    }
}

/// Checks that a request's new contents, `from_original` and `store` suit its kind and each other.
fn check_options(request: &v1::RepairMessagesRequest) -> Result<(), Failure> {
    let kind = request.kind();
    if !(has_contents(request)
        || request.payload.is_empty() && request.headers.is_empty() && request.key.is_empty())
    {
        refuse_field(
            "payload",
            "and headers are only for an edit, and so is key".to_owned(),
        )
    } else if request.has_contents && !matches!(kind, RepairKind::Reprocess | RepairKind::Redrive) {
        refuse_field(
            "has_contents",
            "is only for reprocessing and redrives".to_owned(),
        )
    } else if request.from_original && (kind != RepairKind::Redrive || request.has_contents) {
        refuse_field(
            "from_original",
            "is only for a redrive without new contents".to_owned(),
        )
    } else if request.store && (request.dry_run || has_contents(request))
        || request.is_stored_in_part && !request.store
    {
        refuse_field(
            "store",
            "is not for a dry run or an edit, and is_stored_in_part needs it".to_owned(),
        )
    } else {
        Ok(())
    }
}

/// Checks that a redrive request names, for each sequence, the place (a stage or a destination) at which the message
/// failed, and that no place's number exceeds the number of destinations.
fn check_dead_letter_places(request: &v1::RepairMessagesRequest) -> Result<(), Failure> {
    if request.kind() == RepairKind::Redrive
        && request.dead_letter_places.len() != request.sequences.len()
    {
        refuse_field(
            "dead_letter_places",
            format!(
                "has {} values; it needs {}, one for each sequence",
                request.dead_letter_places.len(),
                request.sequences.len()
            ),
        )
    } else if let Some(place) = request
        .dead_letter_places
        .iter()
        .find(|place| **place as usize > request.destinations.len())
    {
        refuse_field(
            "dead_letter_places",
            format!(
                "has {place}; at most {} is allowed, the number of destinations",
                request.destinations.len()
            ),
        )
    } else {
        Ok(())
    }
}

/// Fails with an error about `field`, whose message is the field's name followed by `text`.
fn refuse_field(field: &str, text: String) -> Result<(), Failure> {
    Err(Failure::field(field, format!("{field} {text}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_stored_request_is_not_an_empty_repair() {
        for bytes in [&b"\xff"[..], b""] {
            assert!(
                decode("a", bytes).is_err_and(|failure| failure.text.contains("cannot be read"))
            );
        }
    }
}
