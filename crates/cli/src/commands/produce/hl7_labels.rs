//! Gives a message of `--hl7-dir` the key and the header by which it is found, as the gateway does.

use ordo_client::Message;
use ordo_gateway::{control_id_of, patient_of, without_time};
use ordo_hl7::message::Hl7Message;
use ordo_wire::convert::{digest, digest_in_any_order, header_from_proto};
use ordo_wire::request::check_headers;

/// Adds the header `MSH-10`, unless the message has it or has no room for it, and optionally the patient as the key.
///
/// The digest stays that of the user's payload and headers, so the message is a duplicate of one that was sent without
/// this header. As in the gateway, a repeat may have another MSH-7.
pub(super) fn add(message: &mut Message, takes_patient_as_key: bool) {
    let Ok(read) = Hl7Message::read(&message.payload) else {
        return;
    };
    if takes_patient_as_key {
        message.key = message.payload.slice_ref(patient_of(&read));
    }
    if message.headers.is_empty() {
        message.lenient_digest = Some(digest(&without_time(&message.payload, &read), &[]).0);
    }
    let Some(control_id) = control_id_of(&read) else {
        return;
    };
    if message
        .headers
        .iter()
        .any(|header| header.name == control_id.name)
    {
        return;
    }
    let given: Vec<_> = message
        .headers
        .iter()
        .cloned()
        .map(header_from_proto)
        .collect();
    message.digest = Some(digest_in_any_order(&message.payload, &given).0);
    message.headers.push(control_id);
    if check_headers(&message.headers).is_err() {
        message.headers.pop();
    }
}
