//! Derives the id and the canonical bytes by which the cluster recognizes a duplicate HL7 message.

use std::borrow::Cow;

use ordo_hl7::message::Hl7Message;
use ordo_hl7::msh::{MESSAGE_ID_NAMESPACE, Msh, MshError, is_segment_end};
use uuid::Uuid;

use crate::config::{MessageConfig, MessageIdentity};

/// A field, as the name of its segment and its number.
type Field<'a> = (&'a str, u16);

const TIME: Field<'_> = ("MSH", 7);
/// After a sender resets its numbering, it resends a message under another number.
const SEQUENCE_NUMBER: Field<'_> = ("MSH", 13);

/// What the cluster compares to recognize a message's duplicates.
pub(super) struct Identity<'a> {
    pub(super) id: Uuid,
    pub(super) contents: Cow<'a, [u8]>,
    /// The contents without MSH-7, if that is ignored by default. The cluster needs both, because messages that it has
    /// stored below feature level 10 are known by `contents`.
    pub(super) lenient_contents: Option<Cow<'a, [u8]>>,
}

impl<'a> Identity<'a> {
    pub(super) fn of(
        payload: &'a [u8],
        message: &Hl7Message<'a>,
        config: &MessageConfig,
    ) -> Result<Self, MshError> {
        let named = config.ignored.iter().flatten();
        let mut ignored: Vec<_> = named.map(|it| (it.segment.as_str(), it.number)).collect();
        ignored.extend(config.sequence_numbers.then_some(SEQUENCE_NUMBER));
        let contents = canonical(payload, message, &ignored);
        let ignores_time =
            config.ignored.is_none() && config.identity == MessageIdentity::ControlId;
        Ok(Self {
            id: message_id(config.identity, &message.msh(), &contents)?,
            contents,
            lenient_contents: ignores_time.then(|| {
                ignored.push(TIME);
                canonical(payload, message, &ignored)
            }),
        })
    }

    /// Returns the id under which the message is stored if another message has its own. An exact repeat gets the same.
    pub(super) fn substitute_id(&self) -> Uuid {
        Uuid::new_v5(&self.id, &self.contents)
    }
}

/// Returns the bytes by which a listener with default settings recognizes a repeat: the message without MSH-7.
#[must_use]
pub fn without_time<'a>(payload: &'a [u8], message: &Hl7Message<'a>) -> Cow<'a, [u8]> {
    canonical(payload, message, &[TIME])
}

/// Derives a message's id according to the listener's `identity` setting. `canonical` is the result of [`canonical`].
fn message_id(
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
fn canonical<'a>(
    payload: &'a [u8],
    message: &Hl7Message<'a>,
    ignored: &[Field<'_>],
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
            .filter(|(name, _)| name.as_bytes() == segment.name())
            .map(|&(name, number)| {
                if name == "MSH" {
                    // MSH numbers its fields differently from other segments: the field separator itself is MSH-1.
                    message.msh().field(usize::from(number))
                } else {
                    segment.field(usize::from(number)).raw()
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
            .map(|name| (&name[..3], name[4..].parse().unwrap()))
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
    fn the_time_is_ignored_by_default_only_where_no_id_depends_on_it() {
        let text = order("1", "x");
        let message = Hl7Message::read(text.as_bytes()).unwrap();
        let lenient = |identity, ignored| {
            let config = MessageConfig {
                identity,
                ignored,
                ..MessageConfig::default()
            };
            let found = Identity::of(text.as_bytes(), &message, &config).unwrap();
            assert_eq!(found.contents, text.as_bytes());
            found.lenient_contents.map(Cow::into_owned)
        };
        assert_eq!(
            lenient(MessageIdentity::default(), None),
            Some(order("", "x").into())
        );
        assert_eq!(lenient(MessageIdentity::ControlId, Some(Vec::new())), None);
        assert_eq!(lenient(MessageIdentity::Content, None), None);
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
