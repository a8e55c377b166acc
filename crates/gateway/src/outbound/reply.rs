//! Parses a receiver's reply, and compares and hashes the ids by which a reply refers to its message. The cluster
//! stores the hashes, so their computation must never change.

use bytes::Bytes;
use ordo_client::ReceiverReply;
use ordo_client::proto::ReplyQuery;
use ordo_hl7::ack::{AckCode, AckError, AckVerdict, ReceivedAck};
use ordo_hl7::msh::{Msh, is_blank};
use ordo_wire::phrases::gateway::RECEIVER_ANSWERED;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::header::OutgoingHeader;
use crate::config::{OnReply, ReplyMatching, SendConfig};

/// The length of MSH-10 in HL7 versions before 2.7, to which some receivers truncate the control id.
const TRUNCATED_ID_CHARACTERS: usize = 20;
/// Maximum number of bytes of a receiver's reply that the cluster stores.
const REPLY_BYTES_MAX: usize = 16 << 10;
pub(super) const LENIENT: &str = "match = \"lenient\" would accept it";

#[derive(Clone, Debug)]
pub(super) struct MllpReply {
    /// The parsed acknowledgment. For an acceptance, its `remark` (a summary of any extra contents) has been appended
    /// to its `text`.
    pub(super) ack: ReceivedAck,
    pub(super) is_lower_case: bool,
    /// The hash of the application and facility to which the reply is addressed (MSH-5 and MSH-6); 0 if both are blank.
    pub(super) addressee: u32,
    /// The hash of the application and facility that sent the reply (MSH-3 and MSH-4); 0 if both are blank.
    pub(super) replier: u32,
    /// The raw reply, truncated to `REPLY_BYTES_MAX`; empty for an acceptance without any text or remark.
    pub(super) body: Bytes,
    body_bytes: u32,
}

impl MllpReply {
    pub(super) fn read(
        frame: &[u8],
        charset: Option<ordo_hl7::charset::Charset>,
    ) -> Result<Self, AckError> {
        let (mut ack, is_lower_case) = match ReceivedAck::read(frame) {
            Err(AckError::CodeInLowerCase) => (ReceivedAck::read_in_any_case(frame)?, true),
            read => (read?, false),
        };
        if ack.code.verdict() == AckVerdict::Accept && !ack.remark.is_empty() {
            ack.text = if ack.text.is_empty() {
                ack.remark.clone()
            } else {
                format!("{} ({})", ack.text, ack.remark)
            };
        }
        let msh = Msh::scan_in(frame, charset)?;
        let kept = if ack.is_rejection() || !ack.text.is_empty() {
            frame
        } else {
            &[]
        };
        Ok(Self {
            ack,
            is_lower_case,
            addressee: party_hash(msh.receiving_application(), msh.receiving_facility()),
            replier: party_hash(msh.sending_application(), msh.sending_facility()),
            body: Bytes::copy_from_slice(&kept[..kept.len().min(REPLY_BYTES_MAX)]),
            body_bytes: u32::try_from(kept.len()).unwrap_or(u32::MAX),
        })
    }

    pub(super) fn query(&self) -> ReplyQuery {
        ReplyQuery {
            id_hash: id_hash(&self.ack.control_id),
            sender_hash: self.addressee,
        }
    }

    /// Returns true if MSA-2 is the message's control id, perhaps padded or truncated.
    pub(super) fn may_name(&self, header: &OutgoingHeader) -> bool {
        let msa_2 = self.ack.control_id.trim_ascii();
        matches_leniently(msa_2, &header.id)
            || (header.to.matching != ReplyMatching::Strict && msa_2 == header.first_component())
    }

    pub(super) fn is_of_application(&self) -> bool {
        self.ack.code.as_str().starts_with('A')
    }

    pub(super) fn only_commits(&self) -> bool {
        self.ack.code == AckCode::CommitAccept && !self.ack.refuses_order
    }

    /// Returns true for the HL7 reply codes AA and CA, unless the reply refuses a lab order. The gateway learns a
    /// receiver's reply behavior only from such replies.
    pub(super) fn is_plain_acceptance(&self) -> bool {
        !self.ack.is_rejection()
    }

    pub(super) fn verdict(&self, to: &SendConfig) -> AckVerdict {
        // `accept_warnings` applies only to AE, because after a CE the receiver has not stored the message.
        let is_warning = self.ack.code == AckCode::ApplicationError && self.ack.has_only_warnings;
        if is_warning && to.on_ae == Some(OnReply::AcceptWarnings) {
            AckVerdict::Accept
        } else {
            self.ack.code.verdict()
        }
    }

    /// Returns true if the reply refuses the message or an order in it, taking `on_ae = "accept_warnings"` into
    /// account.
    pub(super) fn is_rejection(&self, to: &SendConfig) -> bool {
        self.ack.refuses_order || self.verdict(to) != AckVerdict::Accept
    }

    /// Converts the reply to the form that the cluster stores. An accepted AE gets the code `AE (warnings)`, because
    /// the cluster treats a bare AE as a rejection.
    pub(super) fn to_proto(&self, to: &SendConfig) -> ReceiverReply {
        let code = self.ack.code;
        ReceiverReply {
            code: if self.verdict(to) == code.verdict() {
                code.to_string()
            } else {
                format!("{code} (warnings)")
            },
            body: self.body.clone(),
            body_bytes: self.body_bytes,
            ..ReceiverReply::default()
        }
    }

    /// Describes the reply in a sentence. The sentence quotes the receiver's text, which may contain patient data, so
    /// it must not be logged.
    pub(super) fn describe(&self) -> String {
        let ReceivedAck { code, text, .. } = &self.ack;
        if text.is_empty() {
            format!("{RECEIVER_ANSWERED}{code} without a reason")
        } else {
            format!("{RECEIVER_ANSWERED}{code}: {text}")
        }
    }
}

/// Hashes an HL7 application and its facility. The result is 0 if and only if both are blank.
pub(super) fn party_hash(application: &[u8], facility: &[u8]) -> u32 {
    if is_blank(application) && is_blank(facility) {
        return 0;
    }
    (xxh3_64_with_seed(facility.trim_ascii(), id_hash(application)) as u32).max(1)
}

pub(super) fn id_hash(id: &[u8]) -> u64 {
    xxh3_64(id.trim_ascii())
}

/// Returns the part of a control id that even a truncating receiver echoes: the first 20 bytes without surrounding
/// blanks.
pub(super) fn significant_part(id: &[u8]) -> &[u8] {
    let id = id.trim_ascii();
    id[..id.len().min(TRUNCATED_ID_CHARACTERS)].trim_ascii()
}

/// Returns true if a reply's MSA-2 equals the control id apart from surrounding blanks, or equals the id truncated to
/// 20 characters or 20 bytes.
pub(super) fn matches_leniently(msa_2: &[u8], id: &[u8]) -> bool {
    let msa_2 = msa_2.trim_ascii();
    let id = id.trim_ascii();
    let is_cut_at = |bytes: usize| bytes < id.len() && msa_2 == id[..bytes].trim_ascii();
    let characters = str::from_utf8(id)
        .ok()
        .and_then(|id| id.char_indices().nth(TRUNCATED_ID_CHARACTERS));
    msa_2 == id
        || is_cut_at(TRUNCATED_ID_CHARACTERS)
        || characters.is_some_and(|(bytes, _)| is_cut_at(bytes))
}

/// Explains why a reply was not matched to the message with this header, and which `match` setting would accept it.
pub(super) fn describe_mismatch(
    reply: &MllpReply,
    header: &OutgoingHeader,
    matching: ReplyMatching,
) -> String {
    let id = &header.id[..];
    let msa_2 = &reply.ack.control_id[..];
    let several = "it may refer to another message sent on this connection";
    match matching {
        _ if msa_2 == id => "the reply is addressed to another sender".to_owned(),
        ReplyMatching::Unambiguous | ReplyMatching::Strict if is_blank(msa_2) => format!("MSA-2 of the reply is empty; {LENIENT}"),
        ReplyMatching::Lenient if is_blank(msa_2) => format!("MSA-2 of the reply is empty, and {several}"),
        ReplyMatching::Strict if msa_2.trim_ascii() == id.trim_ascii() => format!("MSA-2 of the reply is MSH-10 with different surrounding spaces; {LENIENT}"),
        ReplyMatching::Strict if matches_leniently(msa_2, id) => format!("MSA-2 of the reply is MSH-10 cut to {TRUNCATED_ID_CHARACTERS} characters; {LENIENT}"),
        ReplyMatching::Strict if msa_2.trim_ascii() == header.first_component() => format!("MSA-2 of the reply is only the first component of MSH-10; {LENIENT}"),
        ReplyMatching::Unambiguous if matches_leniently(msa_2, id) => format!("MSA-2 of the reply is not exactly MSH-10, and {several}"),
        ReplyMatching::Unambiguous | ReplyMatching::Lenient if msa_2.trim_ascii() == header.first_component() => format!("MSA-2 of the reply is only the first component of MSH-10, and {several}"),
        ReplyMatching::Unambiguous | ReplyMatching::Strict | ReplyMatching::Lenient => "the reply acknowledges another message (MSA-2 is not MSH-10); match = \"any\" would accept it".to_owned(),
        ReplyMatching::Any => format!("MSA-2 of the reply is not MSH-10, and {several}"),
    }
}
