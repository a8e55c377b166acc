//! Sending delivered messages to their destinations again.

use axum::http::Uri;
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::proto::{
    Interface, Message, MessageEventKind, MessageStatus, ReadMessageRequest, ResendMessagesRequest,
    ResendMessagesResponse, Role,
};
use ordo_client::{Admin, CallError, MessageSelector, Reason};
use ordo_model::instance;
use ordo_model::outcome::is_edited_for;

use super::subject::Target;
use super::{Action, Outcome, Preview, ROWS_MAX, Row, counted, nothing_to_do};
use crate::console::{Failure, parse_query};
use crate::decisions::browse::Query;
use crate::decisions::selection::Selection;
use crate::decisions::{masked, message_link};
use crate::session::Visitor;

/// Messages that are examined at once for a preview.
const EXAMINED_AT_ONCE: usize = 16;

/// One message for one destination.
#[derive(Clone, Debug, PartialEq)]
struct Delivery {
    interface: String,
    instance: String,
    sequence: u64,
    destination: String,
    /// How often it had been resent there at the time of the preview.
    resends: usize,
}

/// The deliveries that a selected message would get, or why it gets none.
type Examined = Result<Vec<Delivery>, String>;

#[derive(Default)]
struct Plan {
    /// By interface and sequence.
    deliveries: Vec<Delivery>,
    /// Each selected message, with its destinations and the effect.
    rows: Vec<Row>,
    left_out: u64,
    /// True if the visitor's role does not tell whether some payloads are kept.
    has_unchecked_payloads: bool,
}

pub(super) async fn one(visitor: &Visitor, target: &Target) -> Result<Action, Failure> {
    let interface = target.read_interface(visitor).await?;
    target.destination_in(&interface)?;
    let sequence = target.sequence;
    let sequence = sequence.ok_or_else(|| Failure::invalid("The address names no sequence."))?;
    let selected = vec![(interface, vec![sequence])];
    let plan = plan(visitor, selected, &target.destination).await?;
    action(plan, message_link(&target.interface, sequence))
}

/// The address has the query of the message browser, whose destination applies to the resend as well.
pub(super) async fn ticked(
    visitor: &Visitor,
    uri: &Uri,
    form: &[(String, String)],
) -> Result<Action, Failure> {
    let query: Query = parse_query(uri)?;
    let selection = Selection::parse(form).map_err(Failure::invalid)?;
    let selected = selection.read(visitor, Role::Operator).await?;
    let plan = plan(visitor, selected, &query.destination).await?;
    let mut action = action(plan, query.link("/messages"))?;
    action.preview.again.clone_from(&action.preview.back);
    Ok(action)
}

async fn plan(
    visitor: &Visitor,
    selected: Vec<(Interface, Vec<u64>)>,
    destination: &str,
) -> Result<Plan, CallError> {
    let (admin, mut plan) = (masked(visitor), Plan::default());
    for (interface, sequences) in selected {
        let may_read = visitor.may(Role::Reader, &interface.name);
        plan.has_unchecked_payloads |= !may_read;
        let examined = stream::iter(sequences.clone())
            .map(|sequence| examine(&admin, &interface, sequence, destination, may_read));
        let examined: Vec<Examined> = examined.buffered(EXAMINED_AT_ONCE).try_collect().await?;
        for (sequence, examined) in sequences.into_iter().zip(examined) {
            plan.add(&interface.name, sequence, examined);
        }
    }
    Ok(plan)
}

async fn examine(
    admin: &Admin,
    interface: &Interface,
    sequence: u64,
    destination: &str,
    may_read: bool,
) -> Result<Examined, CallError> {
    let message = admin.get_message(&interface.name, MessageSelector::Sequence(sequence));
    let message = match message.await {
        Err(error) if error.refusal().reason == Reason::UnknownMessage => {
            return Ok(Err("there is no record of it".to_owned()));
        }
        message => message?,
    };
    let examined = deliveries_of(&message, &instance::of(interface), destination);
    if examined.is_err() || !may_read {
        return Ok(examined);
    }
    // It asks for no contents, so the answer says only whether they are kept.
    let request = ReadMessageRequest {
        interface: interface.name.clone(),
        sequence,
        payload_bytes_max: 1,
        ..ReadMessageRequest::default()
    };
    match admin.read_message(request).await {
        Err(error) if error.refusal().reason == Reason::Trimmed => {
            Ok(Err("its payload is no longer kept".to_owned()))
        }
        read => read.map(|_| examined),
    }
}

/// One for each destination that has accepted this very sequence unedited, or only for `only` unless that is empty.
fn deliveries_of(message: &Message, instance: &str, only: &str) -> Examined {
    let delivered = message.outcomes.iter().filter(|it| {
        it.status() == MessageStatus::Delivered && (only.is_empty() || it.destination == only)
    });
    let (own, copies): (Vec<_>, Vec<_>) = delivered.partition(|it| it.sequence == message.sequence);
    let own = own.into_iter().map(|it| Delivery {
        interface: message.interface.clone(),
        instance: instance.to_owned(),
        sequence: message.sequence,
        destination: it.destination.clone(),
        resends: resends(message, &it.destination),
    });
    let is_edited = |it: &Delivery| is_edited_for(message, &it.destination);
    let (edited, own): (Vec<_>, Vec<_>) = own.partition(is_edited);
    if let (true, Some(it)) = (own.is_empty(), edited.first()) {
        return Err(format!(
            "it was edited for {}, and that version is not kept",
            it.destination
        ));
    }
    match (own.is_empty(), copies.first()) {
        (false, _) => Ok(own),
        (true, Some(copy)) => Err(format!(
            "it was delivered as #{}, which can be resent",
            copy.sequence
        )),
        (true, None) if only.is_empty() => Err("it has not been delivered".to_owned()),
        (true, None) => Err(format!("it has not been delivered to {only}")),
    }
}

fn resends(message: &Message, destination: &str) -> usize {
    let events = message.events.iter();
    let resent = events.filter(|it| it.kind() == MessageEventKind::Resent);
    resent.filter(|it| it.place == destination).count()
}

impl Plan {
    fn add(&mut self, interface: &str, sequence: u64, examined: Examined) {
        let cells = match examined {
            Ok(deliveries) => {
                let names = deliveries.iter().map(|it| it.destination.as_str());
                let names = names.collect::<Vec<_>>().join(", ");
                let effect = match deliveries.iter().any(|it| it.resends > 0) {
                    true => "Sent again, although it has been resent before",
                    false => "Sent again",
                };
                self.deliveries.extend(deliveries);
                vec![names, effect.to_owned()]
            }
            Err(why) => {
                self.left_out += 1;
                vec!["–".to_owned(), format!("Left out: {why}")]
            }
        };
        self.rows.push(Row {
            interface: interface.to_owned(),
            sequence,
            cells,
        });
    }

    fn preview(&self, back: String) -> Preview {
        let messages = counted(self.rows.len() as u64 - self.left_out, "message");
        let effects = [
            "Each message is sent to the listed destinations with the bytes that they accepted before. It does not pass \
             the stages again.",
            "It gets a new sequence and a new message id, behind all messages that its interface has now. The selected \
             messages keep their order among themselves.",
            "A message that someone else resends after this preview is left alone.",
        ];
        let mut warnings = vec![
            "The receiver gets each message a second time, possibly after later messages about the same patient or order."
                .to_owned(),
        ];
        if self.left_out > 0 {
            let left_out = counted(self.left_out, "message");
            warnings.push(format!("Left out: {left_out}. The list below says why."));
        }
        if self.has_unchecked_payloads {
            let text = "Without the role reader, this preview cannot check that the payloads are still kept. The result \
                        lists the messages whose payloads are gone.";
            warnings.push(text.to_owned());
        }
        Preview {
            title: match self.rows.as_slice() {
                [row] => format!("Resend {} #{}", row.interface, row.sequence),
                _ => format!("Resend {messages}"),
            },
            verb: format!("Resend {messages}"),
            danger: true,
            effects: effects.map(str::to_owned).into(),
            warnings,
            columns: &["Destinations", "Effect"],
            rows: self.rows.iter().take(ROWS_MAX).cloned().collect(),
            omitted: self.rows.len().saturating_sub(ROWS_MAX),
            back,
            ..Preview::default()
        }
    }
}

fn action(plan: Plan, back: String) -> Result<Action, Failure> {
    if let (true, Some(first)) = (plan.deliveries.is_empty(), plan.rows.first()) {
        let (name, sequence) = (&first.interface, first.sequence);
        let why = first.cells.last().map_or("", String::as_str);
        let why = why.trim_start_matches("Left out: ");
        return Err(nothing_to_do(match plan.rows.len() {
            1 => format!("{name} #{sequence} cannot be resent: {why}."),
            count => format!(
                "None of the {count} selected messages can be resent. The first is {name} #{sequence}: {why}."
            ),
        }));
    }
    let preview = plan.preview(back);
    Ok(Action::new(preview, move |admin| execute(admin, plan)))
}

/// One call for each delivery, so that a payload that has expired does not stop the others.
async fn execute(admin: Admin, plan: Plan) -> Outcome {
    let (mut sent, mut failures, mut overtaken) = (Vec::new(), Vec::new(), 0);
    let (mut has_stopped, mut is_unknown) = (false, false);
    for delivery in &plan.deliveries {
        let result = match has_stopped {
            true => Ok(Err("not attempted after an earlier call had failed")),
            false => resend(&admin, delivery).await,
        };
        let why = match result {
            Ok(Ok(answer)) => {
                overtaken += answer.overtaken_by_key;
                sent.push((delivery, answer.first_sequence));
                continue;
            }
            Ok(Err(why)) => why.to_owned(),
            Err(error) => {
                has_stopped = !matches!(error, CallError::Refused(_));
                is_unknown = matches!(error, CallError::OutcomeUnknown(_));
                error.to_string()
            }
        };
        let why = format!("For {}: {why}", delivery.destination);
        let interface = delivery.interface.clone();
        failures.push(Row::failure(interface, delivery.sequence, why));
    }
    let text = sentence(&sent, overtaken, plan.left_out);
    let outcome = Outcome::of_many(text, !sent.is_empty(), failures).with_left_out(plan.left_out);
    match is_unknown {
        true => outcome.partly_unknown(),
        false => outcome,
    }
}

/// The inner error says why nothing was sent.
async fn resend(
    admin: &Admin,
    delivery: &Delivery,
) -> Result<Result<ResendMessagesResponse, &'static str>, CallError> {
    let (name, sequence) = (delivery.interface.as_str(), delivery.sequence);
    let message = admin.get_message(name, MessageSelector::Sequence(sequence));
    if resends(&message.await?, &delivery.destination) > delivery.resends {
        return Ok(Err("it has been resent since the preview"));
    }
    let request = ResendMessagesRequest {
        interface: name.to_owned(),
        destination: delivery.destination.clone(),
        from_sequence: sequence,
        through_sequence: sequence,
        sequences: Vec::new(),
    };
    let admin = admin.clone().for_instance(name, &delivery.instance);
    let answer = admin.resend_messages(request).await?;
    Ok(match answer.messages {
        0 => Err("it was not delivered there"),
        _ => Ok(answer),
    })
}

/// `sent` has each delivery with its new sequence.
fn sentence(sent: &[(&Delivery, u64)], overtaken: u64, left_out: u64) -> String {
    let mut messages: Vec<_> = sent
        .iter()
        .map(|(it, _)| (&it.interface, it.sequence))
        .collect();
    messages.dedup();
    let mut text = match sent {
        [] => "No message was resent.".to_owned(),
        [(it, copy)] => format!(
            "{} #{} is queued for {} again, as #{copy}.",
            it.interface, it.sequence, it.destination
        ),
        _ => format!(
            "Queued again: {}, under {}.",
            counted(messages.len() as u64, "message"),
            counted(sent.len() as u64, "new sequence")
        ),
    };
    if overtaken > 0 {
        text += " The receiver has already been sent later messages with the same key.";
    }
    if left_out > 0 {
        text += &format!(" Left out: {}.", counted(left_out, "message"));
    }
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

    use ordo_client::proto::{MessageEvent, MessageOutcome};

    use super::*;

    /// Sequence 5, which lab has accepted twice, billing as its redrive 7, and archive not yet.
    fn message() -> Message {
        let outcome = |destination: &str, status: MessageStatus, sequence| MessageOutcome {
            destination: destination.to_owned(),
            status: status.into(),
            sequence,
            corrected: false,
        };
        Message {
            sequence: 5,
            outcomes: vec![
                outcome("archive", MessageStatus::Ready, 5),
                outcome("billing", MessageStatus::Delivered, 7),
                outcome("lab", MessageStatus::Delivered, 5),
            ],
            events: vec![MessageEvent {
                kind: MessageEventKind::Resent.into(),
                place: "lab".to_owned(),
                ..MessageEvent::default()
            }],
            ..Message::default()
        }
    }

    #[test]
    fn a_message_goes_only_to_destinations_that_accepted_that_sequence() {
        let to = |only| deliveries_of(&message(), "instance", only);
        let all = to("").unwrap();
        assert_eq!(all.len(), 1);
        assert_eq!((all[0].destination.as_str(), all[0].resends), ("lab", 1));
        assert!(to("billing").unwrap_err().contains("delivered as #7"));
        assert!(to("archive").unwrap_err().contains("delivered to archive"));
    }

    #[test]
    fn a_preview_counts_only_what_it_will_send() {
        let mut plan = Plan::default();
        plan.add("a", 5, deliveries_of(&message(), "", ""));
        plan.add("a", 6, Err("its payload is no longer kept".to_owned()));
        let preview = plan.preview(String::new());
        assert_eq!(preview.verb, "Resend 1 message");
        assert!(preview.rows[0].cells[1].contains("resent before"));
        assert!(preview.warnings[1].contains("Left out: 1 message"));
    }
}
