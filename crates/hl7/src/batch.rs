//! Splits a frame that holds several HL7 messages, either in a batch or file envelope (BHS, FHS) or simply
//! concatenated.

mod envelope;

use bytes::Bytes;
use serde::Deserialize;

pub use self::envelope::EnvelopeError;

use self::envelope::Envelope;
use crate::charset::ReadingMode;
use crate::msh::{from_header, is_segment_end};

/// Maximum number of messages that one frame may be split into.
pub const MESSAGES_MAX: usize = 10_000;

/// What a listener does with a frame that holds several messages, in a batch (BHS, FHS) or concatenated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BatchPolicy {
    /// Refuses all messages of the frame.
    #[default]
    Refuse,
    /// Stores each message separately, in order.
    Split,
}

/// The messages of a frame, or of a file.
pub struct BatchFrame {
    /// The raw bytes of each message, up to the next message or the next segment of the envelope.
    pub messages: Vec<Bytes>,
    /// The first defect of the envelope. If there is one, none of the messages may be accepted.
    pub fault: Option<EnvelopeError>,
    /// The FHS segment, if the frame has a file header.
    file: Option<Bytes>,
    /// The last BHS segment, if the frame has a batch header.
    batch: Option<Bytes>,
}

/// The kinds of segment at which a frame is split: MSH, FHS, BHS, BTS and FTS.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BoundarySegment {
    Message,
    File,
    Batch,
    BatchEnd,
    FileEnd,
}

impl BoundarySegment {
    /// Classifies a line; `None` if the line belongs to the preceding message. `separator` is the field separator of
    /// the frame's first segment. A header with a different separator counts only at the very start of its line, so
    /// that free text with line breaks does not split a message.
    fn of(line: &[u8], separator: Option<&u8>) -> Option<Self> {
        // Concatenated files may each begin with a byte order mark.
        let segment = from_header(line);
        let is_trailer = segment.get(3).is_none_or(|byte| Some(byte) == separator);
        let is_header =
            is_trailer || segment.len() == line.len() && segment[3].is_ascii_punctuation();
        match segment.get(..3)? {
            b"MSH" if is_header => Some(Self::Message),
            b"FHS" if is_header => Some(Self::File),
            b"BHS" if is_header => Some(Self::Batch),
            b"BTS" if is_trailer => Some(Self::BatchEnd),
            b"FTS" if is_trailer => Some(Self::FileEnd),
            _ => None,
        }
    }
}

impl BatchFrame {
    /// Splits a frame into its messages without copying them. Returns `None` if there is nothing to split: the frame is
    /// one plain message, or does not begin with an MSH or envelope segment.
    pub fn open(payload: &Bytes) -> Option<Self> {
        let header = from_header(payload);
        let separator = header.get(3);
        let first = BoundarySegment::of(header, separator)?;
        let mut frame = Self {
            messages: Vec::new(),
            fault: None,
            file: None,
            batch: None,
        };
        let mut envelope = Envelope::default();
        // The offset at which the message being read starts.
        let mut message = None;
        let mut at = payload.len() - header.len();
        for line in header.split(|byte| is_segment_end(*byte)) {
            let text = without_padding(line);
            let segment = from_header(text);
            let checked = match BoundarySegment::of(text, separator) {
                Some(kind) => {
                    if let Some(begin) = message.take() {
                        frame.messages.push(payload.slice(begin..at));
                    }
                    match kind {
                        BoundarySegment::Message => message = Some(at),
                        BoundarySegment::File => frame.file = Some(payload.slice_ref(segment)),
                        BoundarySegment::Batch => frame.batch = Some(payload.slice_ref(segment)),
                        BoundarySegment::BatchEnd | BoundarySegment::FileEnd => {}
                    }
                    envelope.check_segment(kind, segment)
                }
                None if message.is_some() || segment.is_empty() => Ok(()),
                None => Err(EnvelopeError::SegmentOutside { at }),
            };
            frame.fault = frame.fault.or(checked.err());
            at += line.len() + 1;
        }
        if let Some(begin) = message {
            frame.messages.push(payload.slice(begin..));
        }
        frame.fault = frame.fault.or(envelope.finish().err());
        let is_single = first == BoundarySegment::Message && frame.messages.len() == 1;
        (!is_single || frame.fault.is_some()).then_some(frame)
    }

    /// Returns the reason why the whole frame is refused, with a remedy; `None` if a listener with this setting accepts
    /// the messages one by one.
    pub fn refusal(&self, setting: BatchPolicy) -> Option<String> {
        let count = self.messages.len();
        let is_bare = self.file.is_none() && self.batch.is_none();
        Some(match (self.fault, setting) {
            (Some(fault), BatchPolicy::Split) => format!(
                "{fault}; none of its messages was stored: send the complete batch, with the same control ids"
            ),
            (Some(fault), BatchPolicy::Refuse) => format!(
                "the message is an HL7 batch or file in which {fault}; nothing was stored: send its messages one by one"
            ),
            _ if count == 0 => {
                "the message is an HL7 batch or file of 0 messages; there is nothing to store"
                    .to_owned()
            }
            _ if count > MESSAGES_MAX => format!(
                "the frame holds {count} messages; the limit is {MESSAGES_MAX} per frame, with batch = \"split\""
            ),
            (None, BatchPolicy::Split) => return None,
            (None, BatchPolicy::Refuse) if is_bare => format!(
                "the frame holds {count} messages (MSH segments); send each in a separate frame, or let this listener \
                 split them (batch = \"split\")"
            ),
            (None, BatchPolicy::Refuse) => format!(
                "the message is an HL7 batch or file (FHS or BHS segment) of {count} messages; send them one by one, or \
                 let this listener split it (batch = \"split\")"
            ),
        })
    }

    /// Wraps the `replies` to a batch or file in an envelope of the same kind, with sender and receiver swapped.
    /// Returns `None` if the frame had no envelope. An envelope declares no character set, so the caller passes the
    /// messages' `reading`, the mode for scanning their character set for separators.
    pub fn reply(
        &self,
        replies: &[Bytes],
        reading: ReadingMode,
        time: &str,
        control_id: &str,
    ) -> Option<Bytes> {
        if self.batch.is_none() && self.file.is_none() {
            return None;
        }
        let separator = |line: &Bytes| line.get(3).copied().unwrap_or(b'|');
        let mut out = Vec::new();
        if let Some(file) = &self.file {
            out.extend(header(b"FHS", file, reading, time, control_id));
        }
        if let Some(batch) = &self.batch {
            out.extend(header(b"BHS", batch, reading, time, control_id));
        }
        out.extend(replies.concat());
        let mut end = |name: &[u8], line: &Bytes, count: usize| {
            out.extend_from_slice(name);
            out.push(separator(line));
            out.extend_from_slice(count.to_string().as_bytes());
            out.push(b'\r');
        };
        if let Some(batch) = &self.batch {
            end(b"BTS", batch, replies.len());
        }
        if let Some(file) = &self.file {
            end(b"FTS", file, usize::from(self.batch.is_some()));
        }
        Some(out.into())
    }
}

/// Strips the trailing blanks, NUL bytes and end-of-file marks (0x1a) with which some senders end a file.
fn without_padding(line: &[u8]) -> &[u8] {
    let is_text = |byte: &u8| !matches!(byte, b' ' | b'\t' | 0x00 | 0x1a);
    &line[..line.iter().rposition(is_text).map_or(0, |last| last + 1)]
}

/// Builds the FHS or BHS segment that answers the header `line`. Sender and receiver are swapped, and field 12 refers
/// to the control id of `line`.
fn header(name: &[u8], line: &[u8], reading: ReadingMode, time: &str, control_id: &str) -> Vec<u8> {
    let separator = line.get(3).copied().unwrap_or(b'|');
    let fields: Vec<_> = reading.split(line, separator).collect();
    // `fields[0]` is the segment's name, and field 1 is the separator itself, as in MSH.
    let field = |number: usize| fields.get(number - 1).copied().unwrap_or_default();
    let declared = match field(2) {
        b"" => b"^~\\&",
        declared => declared,
    };
    let mut answer: [&[u8]; 11] = [b""; 11];
    answer[0] = declared;
    (answer[1], answer[2]) = (field(5), field(6));
    (answer[3], answer[4]) = (field(3), field(4));
    answer[5] = time.as_bytes();
    answer[9] = control_id.as_bytes();
    answer[10] = field(11);
    let mut out = name.to_vec();
    for value in answer {
        out.push(separator);
        out.extend_from_slice(value);
    }
    out.push(b'\r');
    out
}

#[cfg(test)]
mod tests {

    use super::*;

    const ONE: &str = "MSH|^~\\&|A|B|C|D|||ORM^O01|1|P|2.5\rPID|1\r";
    const TWO: &str = "MSH|^~\\&|A|B|C|D|||ORM^O01|2|P|2.5\rNTE|1||MSHORT\r";

    fn open(text: &str) -> Option<BatchFrame> {
        BatchFrame::open(&Bytes::copy_from_slice(text.as_bytes()))
    }

    #[test]
    fn one_message_is_no_batch() {
        for text in [ONE, TWO, "", "hello", "MSH", "\u{feff}MSH|^~\\&|A\r\r\r"] {
            assert!(open(text).is_none(), "{text}");
        }
    }

    #[test]
    fn messages_are_found_as_they_stand_whatever_ends_their_segments() {
        for end in ["\r", "\n", "\r\n"] {
            let one = ONE.replace('\r', end);
            let two = TWO.replace('\r', end);
            let bare = open(&[&one[..], &two].concat()).unwrap();
            assert_eq!(bare.messages, [one.clone(), two.clone()]);
            assert!(bare.reply(&[], ReadingMode::Bytes, "T", "C").is_none());
            let text = format!(
                "\u{feff}FHS|^~\\&|F{end}BHS|^~\\&|S|SF|R|RF|||||B7{end}{one}{two}BTS|2{end}FTS|1{end}"
            );
            let enveloped = open(&text).unwrap();
            assert_eq!(enveloped.messages, [one, two]);
            assert_eq!(enveloped.refusal(BatchPolicy::Split), None);
            assert!(
                enveloped
                    .refusal(BatchPolicy::Refuse)
                    .unwrap()
                    .contains("2 messages")
            );
            let reply = enveloped.reply(
                &["MSA|1\r".into(), "MSA|2\r".into()],
                ReadingMode::Bytes,
                "T",
                "C",
            );
            assert_eq!(
                String::from_utf8(reply.unwrap().to_vec()).unwrap(),
                "FHS|^~\\&|||F||T||||C|\rBHS|^~\\&|R|RF|S|SF|T||||C|B7\rMSA|1\rMSA|2\rBTS|2\rFTS|1\r"
            );
        }
    }

    #[test]
    fn an_envelope_of_nothing_is_one() {
        let frame = open("BHS|^~\\&|A\rBTS|0").unwrap();
        assert!(frame.messages.is_empty());
        for setting in [BatchPolicy::Refuse, BatchPolicy::Split] {
            let text = frame.refusal(setting).unwrap();
            assert!(
                text.contains("of 0 messages") && !text.contains("split"),
                "{text}"
            );
        }
    }

    /// The fault of a frame written in short: `M` is a message, and segments are separated by blanks.
    fn fault(short: &str) -> Option<String> {
        let segment = |word: &str| match word {
            "M" => ONE.to_owned(),
            "FHS" | "BHS" => format!("{word}|^~\\&|A\r"),
            _ => format!("{word}\r"),
        };
        let frame = open(&short.split(' ').map(segment).collect::<String>());
        frame.unwrap().fault.map(|fault| fault.to_string())
    }

    #[test]
    fn every_complete_envelope_passes() {
        for short in [
            "BHS M M BTS|2",
            "BHS M M BTS|002|comment",
            "BHS M M BTS",
            "BHS M M BTS||comment",
            "BHS M BTS|1 BHS M M BTS|2",
            "BHS  M BTS|1\u{1a} \u{1a}",
            "FHS BHS M BTS|1 BHS BTS|0 FTS|2",
            "FHS BHS M BTS|1 FTS|1 FHS BHS M BTS|1 FTS|1",
            "FHS M M FTS|1",
            "FHS M M FTS|0",
            "M M BTS|2",
        ] {
            assert_eq!(fault(short), None, "{short}");
        }
    }

    #[test]
    fn every_defect_of_an_envelope_is_named() {
        for (short, expected) in [
            ("BHS M M", "BHS has no BTS"),
            ("BHS M BHS M BTS|1", "BHS has no BTS"),
            ("FHS BHS M FTS|1", "BHS has no BTS"),
            ("FHS BHS M BTS|1", "FHS has no FTS"),
            ("FHS FHS FTS", "FHS has no FTS"),
            (
                "BHS M M BTS|5",
                "BTS-1 counts 5 messages, but the batch has 2",
            ),
            (
                "BHS M M BTS|1",
                "BTS-1 counts 1 messages, but the batch has 2",
            ),
            ("BHS M BTS|2 BHS M M BTS|1", "BTS-1 counts 2"),
            ("M BTS|2", "BTS-1 counts 2"),
            ("BHS M BTS|one", "BTS-1 is not a count"),
            (
                "FHS BHS M BTS|1 FTS|2",
                "FTS-1 counts 2 batches, but the file has 1",
            ),
            ("BHS M BTS|1 M", "a message is outside"),
            ("M BHS M BTS|1", "a message is outside"),
            ("FHS M FTS M", "a message is outside"),
            (
                "BHS PID|1 M BTS|1",
                "the segment at byte 11 belongs to no message",
            ),
            ("BHS M BTS|1 OBR|1", "belongs to no message"),
        ] {
            let found = fault(short).unwrap_or_default();
            assert!(found.contains(expected), "{short}: {found}");
        }
    }

    #[test]
    fn a_file_that_is_cut_anywhere_before_its_last_trailer_is_refused() {
        let whole = format!("FHS|^~\\&|A\rBHS|^~\\&|A\r{ONE}{TWO}BTS|2\rFTS");
        for length in 3..whole.len() {
            assert!(open(&whole[..length]).unwrap().fault.is_some(), "{length}");
        }
    }

    #[test]
    fn joined_files_are_distinguished_and_free_text_is_no_trailer() {
        let second = format!("\u{feff}{TWO}");
        assert_eq!(
            open(&[ONE, &second].concat()).unwrap().messages,
            [ONE, &second]
        );
        assert!(
            open(&format!(
                "{ONE}NTE|1||see\nBTS: guideline\nFTS-2\n  MSH: 12\r"
            ))
            .is_none()
        );
    }
}
