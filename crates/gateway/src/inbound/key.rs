//! Extracts a message's key and searchable headers from the HL7 fields that the listener's configuration names. The key
//! is shared by related messages, such as those of one patient or one lab order.

use std::sync::LazyLock;

use ordo_client::Header;
use ordo_hl7::ack::{AckRefusal, ErrorCondition};
use ordo_hl7::message::Hl7Message;
use ordo_hl7::msh::is_blank;
use ordo_wire::limits::KEY_BYTES_MAX;
use ordo_wire::request::check_headers;

use crate::config::{KeyField, KeySource};

static PATIENT: LazyLock<KeyField> =
    LazyLock::new(|| KeyField::parse("PID-3.1").expect("it is well-formed"));
static CONTROL_ID: LazyLock<KeyField> =
    LazyLock::new(|| KeyField::parse("MSH-10").expect("it is well-formed"));

/// Returns the raw bytes of a field's first repetition, or of the named component in that repetition. Returns an empty
/// slice if the value is missing or blank.
fn value_of<'a>(name: &KeyField, message: &Hl7Message<'a>) -> &'a [u8] {
    let field = message.field(&name.field.segment, usize::from(name.field.number));
    let first = field.and_then(|field| field.repetitions().next());
    let Some(value) = first.filter(|value| !value.is_blank()) else {
        return &[];
    };
    let value = match name.component {
        None => value.raw(),
        Some(component) => value.component(usize::from(component)),
    };
    // A component can be blank even though its field is not.
    if is_blank(value) { &[] } else { value }
}

/// Builds the header for a field, named after the field. `None` if the value is missing, or longer than the limit for
/// keys.
fn header_of(name: &KeyField, message: &Hl7Message<'_>) -> Option<Header> {
    let value = value_of(name, message);
    (1..=KEY_BYTES_MAX).contains(&value.len()).then(|| Header {
        name: name.to_string(),
        value: (message.msh().charset().read(value))
            .unwrap_or_else(|| String::from_utf8_lossy(value))
            .into_owned(),
    })
}

/// Builds the headers for the fields in `names`, and for MSH-10 if they leave room for it.
pub(super) fn headers_of(names: &[KeyField], message: &Hl7Message<'_>) -> Vec<Header> {
    let mut headers: Vec<_> = names
        .iter()
        .filter_map(|name| header_of(name, message))
        .collect();
    if !names.contains(&CONTROL_ID)
        && let Some(control_id) = control_id_of(message)
    {
        headers.push(control_id);
        if check_headers(&headers).is_err() {
            headers.pop();
        }
    }
    headers
}

/// Returns the header by which a message is found under its control id, if it has a usable one.
#[must_use]
pub fn control_id_of(message: &Hl7Message<'_>) -> Option<Header> {
    header_of(&CONTROL_ID, message)
}

/// Returns a message's default key, PID-3.1. It is empty if that is missing or too long for a key.
#[must_use]
pub fn patient_of<'a>(message: &Hl7Message<'a>) -> &'a [u8] {
    let patient = value_of(&PATIENT, message);
    if patient.len() <= KEY_BYTES_MAX {
        patient
    } else {
        &[]
    }
}

/// Extracts the message's key.
///
/// In a field that the configuration names, a key that is too long causes a refusal, like any other invalid field. The
/// key cannot simply be dropped, because the message could then overtake an earlier message of the same patient.
pub(super) fn key_of<'a>(
    source: &KeySource,
    message: &Hl7Message<'a>,
) -> Result<&'a [u8], AckRefusal> {
    let name = match source {
        KeySource::Patient => return Ok(patient_of(message)),
        KeySource::Field(name) => name,
        KeySource::None => return Ok(&[]),
    };
    let key = value_of(name, message);
    if key.len() <= KEY_BYTES_MAX {
        return Ok(key);
    }
    let bytes = key.len();
    let text = format!(
        "{name} has {bytes} bytes; at most {KEY_BYTES_MAX} are allowed in the field that is the message's key"
    );
    Err(AckRefusal {
        msh_field: (name.field.segment == "MSH").then(|| usize::from(name.field.number)),
        ..AckRefusal::new(ErrorCondition::DataType, text)
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    fn key(name: &str, text: &str) -> Result<Vec<u8>, AckRefusal> {
        let message = Hl7Message::read(text.as_bytes()).unwrap();
        key_of(&KeySource::Field(KeyField::parse(name).unwrap()), &message).map(<[u8]>::to_vec)
    }

    #[test]
    fn a_key_is_a_field_or_a_component_of_its_first_repetition() {
        let order = "MSH|^~\\&|HIS|WARD^1|LIS|LAB|1||ORM^O01|7|P|2.5\r\
                     PID|1|\"\"^^^HOSP|4711^^^HOSP~0815^^^OLD||\"\"\rPID|2||9\rORC|NW|A^1\r";
        for (name, expected) in [
            ("PID-3", "4711^^^HOSP"),
            ("PID-3.1", "4711"),
            ("PID-3.4", "HOSP"),
            ("PID-3.9", ""),
            ("ORC-2", "A^1"),
            ("MSH-4", "WARD^1"),
            ("MSH-4.2", "1"),
            ("MSH-10", "7"),
            // Neither an empty field, nor the HL7 null, nor a missing segment has a value.
            ("PID-2.1", ""),
            ("PID-5", ""),
            ("OBR-3", ""),
        ] {
            assert_eq!(key(name, order).unwrap(), expected.as_bytes(), "{name}");
        }
    }

    #[test]
    fn headers_are_called_as_their_fields_and_only_those_with_a_value_are_there() {
        let names = ["MSH-10", "ORC-2.1", "PV1-1", "PID-3"];
        let names = names.map(|name| KeyField::parse(name).unwrap());
        let order = format!(
            "MSH|^~\\&|HIS||||||ORM|7\rPID|1||{}\rORC|NW|A^1\r",
            "9".repeat(256)
        );
        let message = Hl7Message::read(order.as_bytes()).unwrap();
        assert_eq!(headers_of(&[], &message), headers_of(&names[..1], &message));
        let headers = headers_of(&names, &message);
        let headers = headers
            .iter()
            .map(|there| (there.name.as_str(), there.value.as_str()));
        assert_eq!(
            headers.collect::<Vec<_>>(),
            [("MSH-10", "7"), ("ORC-2.1", "A")]
        );
    }

    #[test]
    fn a_header_is_decoded_and_the_key_is_not() {
        let name = KeyField::parse("PID-5").unwrap();
        for (charset, bytes, text) in [
            ("8859/1", &b"M\xdcLLER"[..], "MÜLLER"),
            ("8859/2", b"\xa3ukasz", "Łukasz"),
            ("", b"M\xdcLLER", "MÜLLER"),
            ("8859/1", "MÜLLER".as_bytes(), "MÜLLER"),
            ("~ISO IR87", b"\x1b$B;3ED\x1b(B", "山田"),
        ] {
            let head = format!("MSH|^~\\&|HIS||||||ORM|7|P|2.5||||||{charset}\rPID|1||||");
            let order = [head.as_bytes(), bytes].concat();
            let message = Hl7Message::read(&order).unwrap();
            assert_eq!(
                headers_of(std::slice::from_ref(&name), &message)[0].value,
                text
            );
            assert_eq!(
                key_of(&KeySource::Field(name.clone()), &message).unwrap(),
                bytes
            );
        }
    }

    #[test]
    fn a_field_that_is_too_long_for_a_key_is_refused_and_named() {
        let order = |bytes| format!("MSH|^~\\&|HIS\rPID|1||{}", "9".repeat(bytes));
        assert_eq!(key("PID-3", &order(255)).unwrap().len(), 255);
        let refusal = key("PID-3", &order(256)).unwrap_err();
        assert!(
            refusal.text.starts_with("PID-3 has 256 bytes; at most 255"),
            "{}",
            refusal.text
        );
        assert!(!refusal.text.contains("999"), "it holds no content");
    }
}
