//! Stores the values of the headers named in an interface's `kept_headers`. These values outlive the payload, and are
//! deleted with the message's record.
//!
//! Apply never reads the values back. Each ingest, stage or edit that sets such a header adds a row, and queries merge
//! the rows.

use super::InterfaceContext;
use crate::command::Header;
use crate::ids::{BodyId, Sequence};
use crate::limits::KEPT_VALUE_BYTES_MAX;
use crate::mutation::{KeptHeadersRow, Key, Row};

impl InterfaceContext<'_> {
    /// Stores one row of headers for a message's body. Headers named in the interface's `kept_headers` are also stored
    /// separately, so that they outlive the body.
    pub(super) fn put_headers(
        &mut self,
        sequence: Sequence,
        body: BodyId,
        row: u8,
        headers: Vec<Header>,
    ) {
        if !self.interface.config.kept_headers.is_empty() {
            self.keep_headers(sequence, body, row, &headers);
        }
        self.put(
            Key::Headers(self.interface.id, body, row),
            Row::Headers(headers),
        );
    }

    fn keep_headers(&mut self, sequence: Sequence, body: BodyId, row: u8, headers: &[Header]) {
        let names = &self.interface.config.kept_headers;
        let headers: Vec<Header> = headers
            .iter()
            .filter(|header| names.contains(&header.name))
            .map(|Header { name, value }| Header {
                name: name.clone(),
                value: value[..value.floor_char_boundary(KEPT_VALUE_BYTES_MAX)].to_owned(),
            })
            .collect();
        if headers.is_empty() {
            return;
        }
        let kept = KeptHeadersRow {
            edits: body.edits(),
            row,
            headers,
        };
        // Also write the row under the origin, because a later copy reads only its origin's rows and not those of
        // intermediate copies.
        let origin = body.origin();
        if origin != sequence && self.interface.has_history(origin) {
            self.put_kept_headers(origin, kept.clone());
        }
        self.put_kept_headers(sequence, kept);
    }

    fn put_kept_headers(&mut self, sequence: Sequence, row: KeptHeadersRow) {
        let key = Key::KeptHeaders(self.interface.id, sequence, self.index, *self.event_count);
        *self.event_count += 1;
        self.put(key, Row::KeptHeaders(row));
    }
}
