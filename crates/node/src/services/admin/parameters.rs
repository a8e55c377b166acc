//! Formats the parameters of a search for its audit row. The longest parameters come last, because the row's detail may
//! be truncated.

use ordo_wire::request::quoted;
use ordo_wire::v1;
use uuid::Uuid;

pub(super) fn find_parameters(request: &v1::FindMessagesRequest) -> String {
    let v1::FindMessagesRequest {
        interface: _,
        message_id,
        key,
        header,
        origin,
        accepted_from_ms,
        accepted_before_ms,
        after_sequence,
        limit,
        stale_ok: _,
    } = request;
    let id = Uuid::from_slice(message_id).ok();
    let header = header.as_ref();
    let parameters = [
        number("origin", *origin),
        number("accepted_from_ms", *accepted_from_ms),
        number("accepted_before_ms", *accepted_before_ms),
        number("after_sequence", *after_sequence),
        number("limit", (*limit).into()),
        id.map(|id| format!("message_id {id}")),
        text("key", key),
        header.map(|header| format!("header {} = {:?}", quoted(&header.name), header.value)),
    ];
    listed("messages", parameters)
}

pub(super) fn search_parameters(request: &v1::SearchMessagesRequest) -> String {
    let v1::SearchMessagesRequest {
        prefix: _,
        interface: _,
        text: searched,
        message_id,
        key,
        header,
        accepted_from_ms,
        accepted_before_ms,
        limit,
        cursor,
    } = request;
    let id = Uuid::from_slice(message_id).ok();
    let header = header.as_ref();
    let parameters = [
        number("accepted_from_ms", *accepted_from_ms),
        number("accepted_before_ms", *accepted_before_ms),
        number("limit", (*limit).into()),
        text("cursor", cursor.as_bytes()),
        id.map(|id| format!("message_id {id}")),
        text("key", key),
        text("text", searched.as_bytes()),
        header.map(|header| format!("header {} = {:?}", quoted(&header.name), header.value)),
    ];
    listed("messages", parameters)
}

/// Describes a `BrowseMessages` request for its audit row. Names only the kinds of filter and not their values, because
/// the audit trail is kept longer than the messages that a value would identify.
pub(super) fn browse_parameters(request: &v1::BrowseMessagesRequest) -> String {
    let v1::BrowseMessagesRequest {
        prefix: _,
        interface: _,
        accepted_from_ms,
        accepted_before_ms,
        outcome,
        destination,
        key,
        header,
        payload,
        limit: _,
        cursor: _,
        count: _,
        is_export: _,
        processed_from_ms,
        delivered_from_ms,
    } = request;
    let times = [
        accepted_from_ms,
        accepted_before_ms,
        processed_from_ms,
        delivered_from_ms,
    ];
    let by_field = payload.as_ref().map(|filter| !filter.field.is_empty());
    let kinds = [
        ("time", times != [&0; 4]),
        ("outcome", *outcome != 0),
        ("destination", !destination.is_empty()),
        ("key", !key.is_empty()),
        ("header", header.is_some()),
        ("payload text", by_field == Some(false)),
        ("payload field", by_field == Some(true)),
        (
            "in originals",
            payload.as_ref().is_some_and(|filter| filter.in_original),
        ),
    ];
    let given = kinds.into_iter().filter(|(_, is_given)| *is_given);
    match given
        .map(|(kind, _)| kind)
        .collect::<Vec<_>>()
        .join(", ")
        .as_str()
    {
        "" => "all messages".to_owned(),
        kinds => format!("messages by {kinds}"),
    }
}

pub(super) fn dead_letter_parameters(filter: &v1::DeadLetterFilter) -> String {
    let v1::DeadLetterFilter {
        stage,
        destination,
        cause,
        failed_from_ms,
        failed_before_ms,
        key,
        reason,
        group,
        through_sequence,
        as_counted,
    } = filter;
    let parameters = [
        text("group", group.as_bytes()),
        number("through_sequence", *through_sequence),
        as_counted.then(|| "as_counted".to_owned()),
        (*cause != 0).then(|| format!("cause {}", filter.cause().as_str_name())),
        number("failed_from_ms", *failed_from_ms),
        number("failed_before_ms", *failed_before_ms),
        text("stage", stage.as_bytes()),
        text("destination", destination.as_bytes()),
        text("key", key),
        text("reason", reason.as_bytes()),
    ];
    listed("dead letters", parameters)
}

fn number(name: &str, value: u64) -> Option<String> {
    (value != 0).then(|| format!("{name} {value}"))
}

fn text(name: &str, value: &[u8]) -> Option<String> {
    (!value.is_empty()).then(|| match str::from_utf8(value) {
        Ok(value) => format!("{name} {value:?}"),
        Err(_) => format!("{name} \"{}\"", value.escape_ascii()),
    })
}

fn listed(what: &str, parameters: impl IntoIterator<Item = Option<String>>) -> String {
    let given: Vec<_> = parameters.into_iter().flatten().collect();
    if given.is_empty() {
        format!("all {what}")
    } else {
        format!("{what} with {}", given.join(", "))
    }
}
