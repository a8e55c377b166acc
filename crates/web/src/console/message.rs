//! The console page about one message: the state, the history and, when a user with the role `reader` requests them,
//! the contents.

use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use ordo_client::proto::{
    DeadLetter, FindMessagesRequest, Interface, Message, MessageStatus, Role,
};
use ordo_client::{Admin, CallError, MessageSelector, Reason};
use ordo_operations::DeadLetterRow;
use ordo_operations::delivery_result::DeliveryResult;
use ordo_operations::final_rejection::FinalRejection;
use ordo_operations::outcome::{Outcome, REJECTED, is_edited_for};
use serde::Deserialize;
use serde_json::json;

use super::revealed::{Part, Revealed};
use super::{admin_without_contents, dead_letters_of, redirect, require_role, timeline};
use crate::console::{Page, PageFailure, link, parse_query, respond};
use crate::session::{PostedForm, REFRESH, Visitor, digest};

/// Maximum number of messages with the same origin that the timeline covers.
const RELATED_MAX: u32 = 50;

#[derive(Deserialize)]
pub(super) struct MessagePageQuery {
    pub(super) interface: String,
    pub(super) sequence: u64,
    /// The destination whose version of the contents is shown; empty for the version that all destinations share.
    #[serde(default)]
    pub(super) destination: String,
    #[serde(default)]
    pub(super) part: Part,
    /// The page shows the contents only if this value equals [`MessagePageQuery::ticket`] for the current session.
    #[serde(default)]
    reveal: String,
}

impl MessagePageQuery {
    /// Returns a token that proves that this session requested these contents. A link received from someone else
    /// therefore reveals nothing.
    fn ticket(&self, visitor: &Visitor) -> String {
        let asked = (&self.interface, self.sequence, &self.destination, self.part);
        digest(&format!("{asked:?}{}", visitor.csrf()))
    }
}

#[derive(Deserialize)]
pub(super) struct VersionForm {
    /// Selects the version of the message that was edited for this destination; empty for the shared version.
    #[serde(default)]
    pub(super) destination: String,
    #[serde(default)]
    pub(super) part: Part,
}

/// Everything that the message page shows apart from the message's contents.
struct MessagePageData {
    interface: Interface,
    message: Message,
    dead_letters: Vec<DeadLetter>,
    /// All messages with the same origin, including this one, in sequence order.
    related: Vec<Message>,
    has_more_related: bool,
}

/// Shows the message page. Contents are never cached, so each view of them writes a separate audit row. An automatic
/// refresh does not read the contents.
pub(super) async fn show(visitor: Visitor, uri: Uri, headers: HeaderMap) -> Response {
    let is_refresh = headers.contains_key(REFRESH);
    respond(&visitor, load(&visitor, &uri, is_refresh).await)
}

/// Handles the form that asks for a message's contents, by redirecting to a URL that shows them. The Back button can
/// return to that URL without resubmitting the form.
pub(super) async fn reveal(
    visitor: Visitor,
    uri: Uri,
    PostedForm(version): PostedForm<VersionForm>,
) -> Response {
    let address = parse_query(&uri).and_then(|mut query: MessagePageQuery| {
        require_role(&visitor, Role::Reader, &query.interface)?;
        (query.destination, query.part) = (version.destination, version.part);
        let sequence = query.sequence.to_string();
        let ticket = query.ticket(&visitor);
        let parameters = [
            ("interface", query.interface.as_str()),
            ("sequence", sequence.as_str()),
            ("destination", query.destination.as_str()),
            ("part", query.part.word()),
            ("reveal", ticket.as_str()),
        ];
        Ok(link("/message", &parameters) + "#contents")
    });
    redirect(&visitor, address)
}

async fn load(visitor: &Visitor, uri: &Uri, is_refresh: bool) -> Result<Page, PageFailure> {
    let query: MessagePageQuery = parse_query(uri)?;
    let found = find(&admin_without_contents(visitor), &query).await?;
    let is_asked = !is_refresh && digest(&query.reveal) == digest(&query.ticket(visitor));
    let revealed = if is_asked && visitor.may(Role::Reader, &query.interface) {
        let keeps_original = found
            .interface
            .config
            .as_ref()
            .is_some_and(|config| config.keep_original());
        Some(Revealed::read(&visitor.admin(), &query, keeps_original).await?)
    } else {
        None
    };
    let may = |role| visitor.may(role, &query.interface);
    Ok(page(
        found,
        revealed,
        may(Role::Operator),
        may(Role::Reader),
    ))
}

async fn find(admin: &Admin, query: &MessagePageQuery) -> Result<MessagePageData, CallError> {
    let name = query.interface.as_str();
    let sequence = query.sequence;
    let (interface, dead_letters, message) = tokio::join!(
        admin.get_interface(name),
        dead_letters_of(admin, name, sequence),
        admin.get_message(name, MessageSelector::Sequence(sequence)),
    );
    let interface = interface?;
    let dead_letters = dead_letters?;
    let message = match (message, dead_letters.first()) {
        (Err(error), Some(dead_letter)) if error.refusal().reason == Reason::UnknownMessage => {
            from_dead_letter(admin, dead_letter).await?
        }
        (message, _) => message?,
    };
    let request = FindMessagesRequest {
        interface: name.to_owned(),
        origin: message.origin,
        limit: RELATED_MAX,
        ..FindMessagesRequest::default()
    };
    let mut found = admin.find_messages(request).await?;
    found.messages.retain(|other| other.sequence != sequence);
    found.messages.push(message.clone());
    found.messages.sort_by_key(|other| other.sequence);
    Ok(MessagePageData {
        interface,
        message,
        dead_letters,
        related: found.messages,
        has_more_related: found.more,
    })
}

/// Reconstructs a message from its dead letter, for a message whose own record has already expired.
async fn from_dead_letter(admin: &Admin, dead_letter: &DeadLetter) -> Result<Message, CallError> {
    let whole = admin.get_dead_letter(
        &dead_letter.interface,
        dead_letter.sequence,
        &dead_letter.destination,
    );
    Ok(Message {
        interface: dead_letter.interface.clone(),
        sequence: dead_letter.sequence,
        message_id: dead_letter.message_id.clone(),
        status: MessageStatus::Skipped.into(),
        released: true,
        payload_bytes: dead_letter.payload_bytes,
        origin: dead_letter.origin,
        redrive_of: dead_letter.redrive_of,
        edits: dead_letter.edits,
        events: whole.await?.events,
        ..Message::default()
    })
}

fn page(
    found: MessagePageData,
    revealed: Option<Revealed>,
    may_operate: bool,
    may_read: bool,
) -> Page {
    let MessagePageData {
        interface, message, ..
    } = found;
    let outcome = Outcome::of(&message);
    let destinations = interface.destinations.iter().map(|state| {
        let result = message.results.iter().find(|result| result.destination == state.name);
        json!({
            "result": result.map(DeliveryResult::from),
            "name": state.name,
            "outcome": outcome.destinations.iter().find(|own| own.destination == state.name),
            "delivered_as": outcome.delivered_as(&state.name, message.sequence),
            "is_done": state.checkpoint >= message.sequence,
            "is_next": message.released && state.checkpoint + 1 == message.sequence,
            "head": state.checkpoint + 1,
            "held": state.held,
            "operator_holds": ordo_operations::destination::OperatorHold::all(state),
            "suspended_ms": state.suspended_ms,
            "has_consumer": !state.holder.is_empty(),
            "reason": state.reason,
            "has_dead_letter": found.dead_letters.iter().any(|dead_letter| dead_letter.destination == state.name),
            "is_edited": is_edited_for(&message, &state.name),
        })
    });
    let destinations: Vec<_> = destinations.collect();
    let related = found.related.iter().map(|other| {
        let status = if other.status() == MessageStatus::Delivered
            || FinalRejection::all(other).is_empty()
        {
            ordo_operations::word(other.status().as_str_name(), "MESSAGE_STATUS_")
        } else {
            REJECTED.to_owned()
        };
        let is_superseded = other.status() != MessageStatus::Delivered;
        let continued_as = is_superseded.then(|| Outcome::of(other).continued_as);
        (other.sequence, status, continued_as)
    });
    let dead_letters = found.dead_letters.into_iter();
    let values = json!({
        "message": ordo_operations::Message::new(message, true),
        "instance": ordo_operations::instance::of(&interface),
        "has_stages": interface.config.as_ref().is_some_and(|config| !config.stages.is_empty()),
        "watermark": interface.watermark,
        "destinations": destinations,
        "dead_letters": dead_letters.map(|dead_letter| DeadLetterRow::new(dead_letter, true)).collect::<Vec<_>>(),
        "related": related.collect::<Vec<_>>(),
        "has_more_related": found.has_more_related,
        "timeline": timeline::of(&found.related),
        "revealed": revealed,
        "may_operate": may_operate,
        "may_read": may_read,
    });
    Page::new("decisions/message.html", values).section("messages")
}

#[cfg(test)]
mod tests {
    use ordo_client::proto::{DestinationState, MessageEvent, MessageEventKind};

    use super::*;
    use crate::console::testing::{MARKUP, render};

    fn found(status: MessageStatus, released: bool) -> MessagePageData {
        let text = || MARKUP.to_owned();
        let message = Message {
            interface: text(),
            sequence: 17,
            origin: 3,
            status: status.into(),
            released,
            stage: text(),
            worker: text(),
            retry_in_ms: 500,
            results: vec![ordo_client::proto::DeliveryResult {
                destination: text(),
                text: text(),
                decided_at_ms: 1,
                reply_bytes: 1,
                ..Default::default()
            }],
            events: vec![MessageEvent {
                related_sequence: 0,
                code: String::new(),
                kind: MessageEventKind::Edited.into(),
                at_ms: 1,
                place: text(),
                reason: text(),
            }],
            ..Message::default()
        };
        let destination = |checkpoint| DestinationState {
            name: text(),
            checkpoint,
            held: true,
            operator_holds: vec![ordo_client::proto::OperatorHold {
                is_of_repair: false,
                since_ms: 1,
                reason: text(),
            }],
            reason: text(),
            ..DestinationState::default()
        };
        let dead_letter = |turn, redriven_as, parked| DeadLetter {
            interface: text(),
            stage: text(),
            reason: text(),
            turn,
            redriven_as,
            parked,
            ..DeadLetter::default()
        };
        MessagePageData {
            interface: Interface {
                destinations: [2, 16, 17].map(destination).into(),
                ..Interface::default()
            },
            related: vec![Message::default(), message.clone()],
            has_more_related: true,
            dead_letters: match status {
                MessageStatus::Failed => vec![
                    dead_letter(4, 0, false),
                    dead_letter(0, 18, false),
                    dead_letter(0, 0, true),
                ],
                _ => Vec::new(),
            },
            message,
        }
    }

    #[test]
    fn only_a_reader_can_reveal_and_only_an_operator_can_decide() {
        for (status, released) in [
            (MessageStatus::Pending, false),
            (MessageStatus::Failed, false),
            (MessageStatus::Ready, true),
        ] {
            let html = |may_operate, may_read| {
                render(page(found(status, released), None, may_operate, may_read))
            };
            let viewer = html(false, false);
            let reader = html(false, true);
            let operator = html(true, false);
            assert!(!viewer.contains("Reveal") && reader.contains("Reveal"));
            let action = "&#x2f;actions&#x2f;";
            assert!(operator.contains(action) && !reader.contains(action));
            assert!(operator.contains(">Cancel") && !operator.contains(">Edit<"));
            assert_eq!(
                html(true, true).contains(">Edit<"),
                status != MessageStatus::Pending
            );
        }
    }

    #[test]
    fn a_final_rejection_offers_a_repair_and_no_decision_about_a_dead_letter() {
        for (kind, offer) in [
            (MessageEventKind::Rejected, ">Reprocess<"),
            (MessageEventKind::DeliveryRejected, ">Resend to "),
        ] {
            let mut found = found(MessageStatus::Failed, false);
            found.dead_letters.clear();
            let message = &mut found.message;
            let event = |kind: MessageEventKind| MessageEvent {
                kind: kind.into(),
                ..message.events[0].clone()
            };
            message.events = [kind, MessageEventKind::RejectionFinal].map(event).into();
            message.outcomes = vec![ordo_client::proto::MessageOutcome {
                destination: MARKUP.to_owned(),
                sequence: message.sequence,
                ..Default::default()
            }];
            let html = render(page(found, None, true, true));
            assert!(html.contains("Finally rejected") && html.contains(offer));
            for wrong in ["Dead letter.", ">Redrive", ">Skip<", ">Cancel the message"] {
                assert!(!html.contains(wrong), "{wrong}");
            }
        }
    }

    #[test]
    fn revealed_contents_stay_text() {
        let hl7 = format!("MSH|^~\\&|{MARKUP}\rPID|||{MARKUP}^{MARKUP}\r{MARKUP}");
        let long = format!("MSH|^~\\&\rOBX|||||{}", MARKUP.repeat(10_000));
        let json = json!({ MARKUP: MARKUP }).to_string();
        let length = char::from(MARKUP.len() as u8);
        let item = format!("\n{length}{MARKUP}\x12{length}{MARKUP}");
        let order = format!("\n{}{item}", char::from(item.len() as u8));
        for (payload, expected) in [
            (Some(order.as_str()), "<p>Item <strong"),
            (Some(hl7.as_str()), "Patient identifier list"),
            (Some(long.as_str()), "class=\"folded\""),
            (Some(json.as_str()), "JSON"),
            (Some(MARKUP), "Text"),
            (Some(""), "The payload is empty"),
            (None, "no longer kept"),
        ] {
            let revealed = Revealed::sample(payload);
            let found = found(MessageStatus::Delivered, true);
            assert!(
                render(page(found, Some(revealed), true, true)).contains(expected),
                "{expected}"
            );
        }
    }
}
