//! Derives the id and the canonical bytes by which the cluster recognizes a duplicate HL7 message.

use std::borrow::Cow;

use ordo_hl7::message::Hl7Message;
use ordo_hl7::msh::{MESSAGE_ID_NAMESPACE, Msh, MshError, is_segment_end};
use uuid::Uuid;

use crate::config::{FieldName, MessageIdentity};

/// Derives a message's id according to the listener's `identity` setting. `canonical` is the result of [`canonical`].
pub(super) fn message_id(
    identity: MessageIdentity,
    msh: &Msh<'_>,
    canonical: &[u8],
) -> Result<Uuid, MshError> {
    let id = msh.message_id()?;
    Ok(match identity {
        MessageIdentity::ControlId => id,
        MessageIdentity::ControlIdAndTime => Uuid::new_v5(&id, msh.date_time()),
        MessageIdentity::Content => Uuid::new_v5(&MESSAGE_ID_NAMESPACE, canonical),
        MessageIdentity::None => Uuid::new_v4(),
    })
}

/// Returns the bytes that are compared to recognize a duplicate: the message without the contents of the `ignored`
/// fields, and with a terminator after the last segment.
pub(super) fn canonical<'a>(
    payload: &'a [u8],
    message: &Hl7Message<'a>,
    ignored: &[FieldName],
) -> Cow<'a, [u8]> {
    let is_ended = payload.last().is_some_and(|byte| is_segment_end(*byte));
    if ignored.is_empty() && is_ended {
        return Cow::Borrowed(payload);
    }
    let mut out = Vec::with_capacity(payload.len() + 1);
    let mut kept = 0;
    for segment in message.segments() {
        let mut left_out: Vec<_> = ignored
            .iter()
            .filter(|field| field.segment.as_bytes() == segment.name())
            .map(|field| {
                if field.segment == "MSH" {
                    // MSH numbers its fields differently from other segments: the field separator itself is MSH-1.
                    message.msh().field(usize::from(field.number))
                } else {
                    segment.field(usize::from(field.number)).raw()
                }
            })
            .filter(|value| !value.is_empty())
            .map(|value| {
                let begin = value.as_ptr() as usize - payload.as_ptr() as usize;
                begin..begin + value.len()
            })
            .collect();
        left_out.sort_by_key(|range| range.start);
        left_out.dedup();
        for range in left_out {
            out.extend_from_slice(&payload[kept..range.start]);
            kept = range.end;
        }
    }
    out.extend_from_slice(&payload[kept..]);
    if !is_ended {
        out.push(b'\r');
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn order(time: &str, comment: &str) -> String {
        format!(
            "MSH|^~\\&|HIS|WARD|LIS|LAB|{time}||ORM^O01|7|P|2.5\rPID|1||9\rNTE|1||{comment}\rNTE|2||{comment}\r"
        )
    }

    fn known_by(text: &str, ignored: &[&str]) -> Vec<u8> {
        let ignored: Vec<_> = ignored
            .iter()
            .map(|name| FieldName::parse(name).unwrap())
            .collect();
        let message = Hl7Message::read(text.as_bytes()).unwrap();
        canonical(text.as_bytes(), &message, &ignored).into_owned()
    }

    #[test]
    fn fields_that_may_differ_are_left_out_and_nothing_else() {
        let one = order("1", "x");
        let two = order("2345", "y");
        assert_eq!(known_by(&one, &[]), one.as_bytes());
        assert_ne!(known_by(&one, &["MSH-7"]), known_by(&two, &["MSH-7"]));
        let both = ["NTE-3", "MSH-7"];
        assert_eq!(known_by(&one, &both), known_by(&two, &both));
        assert_eq!(
            known_by(&one, &both),
            order("", "").as_bytes(),
            "only the values go"
        );
        assert_ne!(
            known_by(&one, &both),
            known_by(&one.replace("|9", "|8"), &both)
        );
        // With a mark before the header places are still right.
        let marked = format!("\u{feff}{one}");
        let expected = format!("\u{feff}{}", order("", "x"));
        assert_eq!(known_by(&marked, &["MSH-7"]), expected.as_bytes());
    }

    #[test]
    fn a_missing_last_carriage_return_is_no_difference() {
        let text = order("1", "x");
        let open = text.trim_end_matches('\r');
        assert_eq!(known_by(open, &[]), text.as_bytes());
        assert_eq!(known_by(open, &["MSH-7"]), known_by(&text, &["MSH-7"]));
    }

    #[test]
    fn an_identity_is_what_the_listener_says() {
        let id = |identity, text: &str| {
            let message = Hl7Message::read(text.as_bytes()).unwrap();
            let known_by = canonical(text.as_bytes(), &message, &[]);
            message_id(identity, &message.msh(), &known_by).unwrap()
        };
        let one = order("1", "x");
        let later = order("2", "x");
        let other = order("1", "y");
        let of = Msh::scan(one.as_bytes()).unwrap().message_id().unwrap();
        assert_eq!(id(MessageIdentity::ControlId, &one), of);
        assert_eq!(id(MessageIdentity::ControlId, &later), of);
        let timed = id(MessageIdentity::ControlIdAndTime, &one);
        assert_eq!(timed, id(MessageIdentity::ControlIdAndTime, &other));
        assert_ne!(timed, id(MessageIdentity::ControlIdAndTime, &later));
        let content = id(MessageIdentity::Content, &one);
        assert_eq!(
            content,
            id(MessageIdentity::Content, one.trim_end_matches('\r')),
            "a missing last CR is no difference"
        );
        assert_ne!(content, id(MessageIdentity::Content, &other));
        assert_ne!(
            id(MessageIdentity::None, &one),
            id(MessageIdentity::None, &one)
        );
    }
}
