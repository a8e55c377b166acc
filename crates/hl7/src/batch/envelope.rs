//! Checks that the envelope of a batch or file is complete: `[FHS] { [BHS] { MSH … } [BTS] } [FTS]`, with a trailer
//! for each header and with the counts that the trailers state.

use super::BoundarySegment;
use crate::msh::is_blank;

/// Reasons why a batch or file envelope is invalid. No variant contains message content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// A header has no trailer.
    #[error("{header} has no {trailer} trailer, so the batch may be cut off")]
    NoTrailer {
        /// `BHS` or `FHS`.
        header: &'static str,
        /// `BTS` or `FTS`.
        trailer: &'static str,
    },
    /// BTS-1 differs from the number of messages.
    #[error("BTS-1 counts {stated} messages, but the batch has {found}")]
    MessageCount {
        /// Value of BTS-1.
        stated: usize,
        /// Number of MSH segments.
        found: usize,
    },
    /// FTS-1 differs from the number of batches.
    #[error("FTS-1 counts {stated} batches, but the file has {found}")]
    BatchCount {
        /// Value of FTS-1.
        stated: usize,
        /// Number of batches.
        found: usize,
    },
    /// A trailer's first field is neither empty nor a count.
    #[error("{trailer}-1 is not a count")]
    NotACount {
        /// `BTS` or `FTS`.
        trailer: &'static str,
    },
    /// A message is outside the envelope: before, between or after the batches.
    #[error("a message is outside of the envelope's header and trailer")]
    MessageOutside,
    /// A segment follows a header or trailer, without an MSH before it.
    #[error("the segment at byte {at} belongs to no message, so an MSH segment is missing")]
    SegmentOutside {
        /// The byte offset of the stray segment in the frame.
        at: usize,
    },
}

const NO_BTS: EnvelopeError = EnvelopeError::NoTrailer {
    header: "BHS",
    trailer: "BTS",
};
const NO_FTS: EnvelopeError = EnvelopeError::NoTrailer {
    header: "FHS",
    trailer: "FTS",
};

/// The state of validating an envelope: which headers are open, and the counts so far.
#[derive(Default)]
pub(super) struct Envelope {
    in_file: bool,
    in_batch: bool,
    /// True if a trailer has closed a batch or file, so that a further message needs a new header.
    needs_header: bool,
    /// Messages since the last header or trailer.
    messages: usize,
    /// Batches that have ended in this file.
    batches: usize,
}

impl Envelope {
    /// Validates the next MSH, header or trailer segment of the frame, and updates the counts.
    pub(super) fn check_segment(
        &mut self,
        kind: BoundarySegment,
        segment: &[u8],
    ) -> Result<(), EnvelopeError> {
        match kind {
            BoundarySegment::Message if self.needs_header => {
                return Err(EnvelopeError::MessageOutside);
            }
            BoundarySegment::Message => self.messages += 1,
            BoundarySegment::File | BoundarySegment::Batch | BoundarySegment::FileEnd
                if self.in_batch =>
            {
                return Err(NO_BTS);
            }
            BoundarySegment::File if self.in_file => return Err(NO_FTS),
            BoundarySegment::File | BoundarySegment::Batch if self.messages > 0 => {
                return Err(EnvelopeError::MessageOutside);
            }
            BoundarySegment::File => {
                *self = Self {
                    in_file: true,
                    ..Self::default()
                };
            }
            BoundarySegment::Batch => (self.in_batch, self.needs_header) = (true, false),
            BoundarySegment::BatchEnd => {
                let found = std::mem::take(&mut self.messages);
                if let Some(stated) = count("BTS", segment)?.filter(|stated| *stated != found) {
                    return Err(EnvelopeError::MessageCount { stated, found });
                }
                self.needs_header |= std::mem::take(&mut self.in_batch);
                self.batches += 1;
            }
            BoundarySegment::FileEnd => {
                // Senders differ on whether messages without BHS and BTS count as a batch.
                let found = self.batches + usize::from(self.messages > 0);
                let is_wrong = |stated: &usize| !(self.batches..=found).contains(stated);
                if let Some(stated) = count("FTS", segment)?.filter(is_wrong) {
                    return Err(EnvelopeError::BatchCount { stated, found });
                }
                *self = Self {
                    needs_header: true,
                    ..Self::default()
                };
            }
        }
        Ok(())
    }

    /// Checks that every header has had its trailer by the end of the frame.
    pub(super) fn finish(&self) -> Result<(), EnvelopeError> {
        match (self.in_batch, self.in_file) {
            (true, _) => Err(NO_BTS),
            (false, true) => Err(NO_FTS),
            (false, false) => Ok(()),
        }
    }
}

/// Reads the count in a trailer's first field; `None` if the field is empty, which HL7 allows.
fn count(trailer: &'static str, segment: &[u8]) -> Result<Option<usize>, EnvelopeError> {
    let mut fields = segment.split(|byte| Some(byte) == segment.get(3));
    let Some(field) = fields.nth(1).filter(|field| !is_blank(field)) else {
        return Ok(None);
    };
    let count = std::str::from_utf8(field.trim_ascii()).ok();
    let count = count.and_then(|count| count.parse().ok());
    count.map(Some).ok_or(EnvelopeError::NotACount { trailer })
}
