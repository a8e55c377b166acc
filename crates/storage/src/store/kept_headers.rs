//! Reads the header values that an interface keeps with the records of its messages.

use super::engine::Cursor;
use super::{StateStore, keys};
use crate::error::StoreError;
use ordo_core::{BodyId, Header, InterfaceId, Key, Record, Row, Sequence, merge_headers};

impl StateStore {
    /// Every header value that is still stored of a finished message, in its body or as a kept header. As in the search
    /// index, that includes values that a stage has replaced.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn stored_headers(
        &self,
        interface: InterfaceId,
        sequence: Sequence,
        record: &Record,
    ) -> Result<Vec<Header>, StoreError> {
        let body = record.body_of(sequence);
        let mut headers = self.kept_headers(interface, sequence, body)?;
        for row in (0..64).filter(|row| record.header_rows & (1 << row) != 0) {
            if let Some(Row::Headers(stored)) = self.get(&Key::Headers(interface, body, row))? {
                headers.extend(stored);
            }
        }
        Ok(headers)
    }

    /// The kept headers of a message; `body` comes from its slot, record or dead letter. A copy has those of its origin,
    /// for as long as that has a record, and then its own.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn kept_headers(
        &self,
        interface: InterfaceId,
        sequence: Sequence,
        body: BodyId,
    ) -> Result<Vec<Header>, StoreError> {
        let origin = Some(body.origin()).filter(|origin| *origin != sequence);
        self.read(|engine| {
            let mut rows = Vec::new();
            let mut cursor = engine.cursor();
            for at in origin.into_iter().chain([sequence]) {
                let (first, end) = keys::sequence_range(keys::KEPT_HEADERS, interface, at, at);
                cursor.end_before(end);
                cursor.seek(&first);
                while let Some((key, value)) = cursor.item() {
                    if let Row::KeptHeaders(kept) = self.decode(key, value)?.1
                        && kept.edits == body.edits()
                    {
                        rows.push((kept.row, kept.headers));
                    }
                    cursor.next();
                }
                cursor.status()?;
            }
            Ok(merge_headers(body.edits(), rows))
        })
    }
}
