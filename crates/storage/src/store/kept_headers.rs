//! Reads kept headers: the header values that an interface retains with the records of finished messages.

use super::engine::EngineCursor;
use super::{StateStore, keys};
use crate::error::StoreError;
use ordo_core::{BodyId, Header, InterfaceId, Key, Record, Row, Sequence, merge_headers};

impl StateStore {
    /// Returns every header value that is still stored for a finished message, either in the message's body or as a
    /// kept header. Like the search index, this includes values that a stage has replaced.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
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

    /// Returns the headers that the interface retains with a message's record. `body` comes from the message's slot,
    /// record or dead letter. For a copy, the origin's kept headers come first, as long as the origin's record exists,
    /// and the copy's own are merged over them.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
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
