//! Stores and deletes message *bodies* (payload and headers), which dead letters and copies share with their origin.
//!
//! An origin has the ingested body and one more body for each edit. All bodies of an origin are deleted together.

use super::InterfaceContext;
use crate::command::Edit;
use crate::ids::{BodyId, Sequence};
use crate::interface::{BodyRef, KeptBody, Slot, header_bytes};
use crate::invariants::DEAD_LETTERS_ARE_COUNTED;
use crate::level::FeatureLevel;
use crate::limits::{EDITS_MAX, FORGOTTEN_AT_ONCE, STAGES_MAX};
use crate::mutation::{Key, Mutation, PayloadRow, Row};
use crate::reply::Refusal;
use bytes::Bytes;

/// A `header_rows` bit mask with every possible row set: one row for the ingested headers, and one for each stage.
const ALL_ROWS: u64 = (1 << (STAGES_MAX + 1)) - 1;

impl InterfaceContext<'_> {
    /// Stores an edit's payload and headers as an additional body of `origin`, and returns the description of the new
    /// contents.
    ///
    /// # Errors
    /// If the origin already has `EDITS_MAX` edits.
    pub(super) fn store_edit(
        &mut self,
        sequence: Sequence,
        origin: Sequence,
        edit: Edit,
    ) -> Result<BodyRef, Refusal> {
        let id = self.interface.id;
        let edits = self.interface.edits.get(&origin).map_or(1, |last| last + 1);
        if edits > EDITS_MAX {
            return Err(Refusal::EditsFull(EDITS_MAX));
        }
        self.interface.extras.edits.insert(origin, edits);
        self.put(Key::Edits(id, origin), Row::Edits(edits));
        let body = BodyId::of(origin).edited(edits);
        let incarnation = self.interface.incarnation;
        if self.interface.incarnation_of(body) != incarnation {
            // Record the incarnation of this edit, because a history lost in a restore may have used the same edit
            // number for different contents.
            let later = self.interface.extras.later_edits.entry(origin).or_default();
            later.push((edits, incarnation));
            let row = Row::LaterEdits(later.clone());
            self.put(Key::LaterEdits(id, origin), row);
        }
        let contents = BodyRef {
            body,
            payload_bytes: u32::try_from(edit.payload.len())
                .expect("a payload is within its limit when proposed"),
            header_rows: u64::from(!edit.headers.is_empty()),
            header_bytes: u16::try_from(header_bytes(&edit.headers))
                .expect("headers are within their limit when proposed"),
            header_count: u8::try_from(edit.headers.len())
                .expect("headers are within their limit when proposed"),
        };
        let payload = PayloadRow {
            row: 0,
            payload: edit.payload,
        };
        self.put(Key::Payload(id, body), Row::Payload(payload));
        if !edit.headers.is_empty() {
            self.put_headers(sequence, body, 0, edit.headers);
        }
        Ok(contents)
    }

    /// Stores a second copy of an edit's payload, which stages never overwrite, so that the message can be reprocessed
    /// from the edit. Does nothing unless the interface has `keep_original`.
    pub(super) fn keep_original_of_edit(&mut self, body: BodyId, payload: Bytes) {
        if self.interface.config.keep_original {
            let key = Key::Payload(self.interface.id, body.original());
            self.put(key, Row::Payload(PayloadRow { row: 0, payload }));
        }
    }

    /// Decrements the reference count of an origin's bodies. At zero, the bodies are deleted unless something else
    /// still needs them.
    pub(super) fn release_body(&mut self, origin: Sequence, header_rows: u64) {
        let bodies = &mut self.interface.extras.body_refs;
        let Some(count) = bodies.get_mut(&origin) else {
            return self.mark_broken(DEAD_LETTERS_ARE_COUNTED);
        };
        *count -= 1;
        if *count == 0 {
            bodies.remove(&origin);
            self.forget_unused_origin(origin, header_rows);
        }
    }

    /// Deletes an origin's bodies and its deduplication entry (`Variant`), each only if nothing needs it any more.
    pub(super) fn forget_unused_origin(&mut self, origin: Sequence, header_rows: u64) {
        self.delete_unused_body(origin, header_rows);
        self.forget_variant(origin);
    }

    /// Retains the bodies that a finished copy shares with its origin, so that payload retention counts from the copy's
    /// `sequence` instead of from the origin.
    pub(super) fn keep_body(&mut self, sequence: Sequence, slot: &Slot) {
        if self.level < FeatureLevel::KEPT_BODIES_OF_COPIES {
            return;
        }
        let origin = slot.origin();
        let before = self.interface.kept_bodies.get(origin);
        let kept = KeptBody {
            delivered_as: sequence,
            header_rows: slot.header_rows | before.map_or(0, |kept| kept.header_rows),
        };
        self.interface.extras.kept_bodies.insert(origin, kept);
        self.put(
            Key::KeptBody(self.interface.id, origin),
            Row::KeptBody(kept),
        );
    }

    /// Deletes the bodies of an origin, unless they are still needed by a dead letter, a copy or the unfinished origin
    /// itself, or are still within the interface's payload retention. `header_rows` is the bit mask of the header rows
    /// to delete.
    pub(super) fn delete_unused_body(&mut self, origin: Sequence, header_rows: u64) {
        let interface = &*self.interface;
        if interface.has_body(BodyId::of(origin)) {
            return;
        }
        if origin <= interface.originals_through {
            self.delete_body(BodyId::of(origin).original(), 0);
        }
        let Some(edits) = self.interface.edits.get(&origin).copied() else {
            return self.delete_body(BodyId::of(origin), header_rows);
        };
        self.forget_edits(origin);
        for edits in 0..=edits {
            let body = BodyId::of(origin).edited(edits);
            self.delete_body(body, ALL_ROWS);
            if edits > 0 && self.level >= FeatureLevel::REPROCESSED_EDITS {
                self.delete_body(body.original(), 0);
            }
        }
    }

    /// Deletes the bodies of an origin if nothing needs them. Unlike `delete_unused_body`, this function uses a range
    /// deletion, so the caller need not know which header rows exist.
    pub(super) fn forget_unused_body(&mut self, origin: Sequence) {
        if self.interface.has_body(BodyId::of(origin)) {
            return;
        }
        if self.interface.is_edited(origin) {
            self.forget_edits(origin);
        }
        self.mutations.push(Mutation::ForgetBodies {
            interface: self.interface.id,
            from: origin,
            through: origin,
        });
    }

    fn forget_edits(&mut self, origin: Sequence) {
        let id = self.interface.id;
        self.interface.extras.edits.remove(&origin);
        self.delete(Key::Edits(id, origin));
        if self.interface.extras.later_edits.remove(&origin).is_some() {
            self.delete(Key::LaterEdits(id, origin));
        }
    }

    fn delete_body(&mut self, body: BodyId, header_rows: u64) {
        let id = self.interface.id;
        self.delete(Key::Payload(id, body));
        let rows = 0..64 - header_rows.leading_zeros() as u8;
        for row in rows.filter(|row| header_rows & (1 << row) != 0) {
            self.delete(Key::Headers(id, body, row));
        }
    }

    /// If the interface no longer keeps payloads, deletes those left over from when it did. Requests a `Continue` if
    /// one command cannot delete them all.
    pub(super) fn forget_unkept_bodies(&mut self) {
        if self.interface.config.keep_payload_hours == 0 {
            let through = self.interface.finished_through();
            self.forget_bodies(through);
            if self.interface.bodies_forgotten_through < through {
                self.request_continue();
            }
        }
    }

    /// Lowers `through` so that at most `FORGOTTEN_AT_ONCE` of the sequences in `ascending` are at or below it. This
    /// bounds the work of a command that must visit each of those sequences. There is no bound below feature level 3.
    pub(super) fn limit_to_batch(
        &self,
        through: Sequence,
        mut ascending: impl Iterator<Item = Sequence>,
    ) -> Sequence {
        if self.level < FeatureLevel::STEP_BUDGETS {
            return through;
        }
        let mut before = ascending
            .by_ref()
            .take_while(|sequence| *sequence <= through);
        before
            .nth(FORGOTTEN_AT_ONCE)
            .map_or(through, |beyond| Sequence(beyond.0 - 1))
    }

    /// Deletes the retained bodies of finished messages up to `through`, or up to a lower sequence if that is too much
    /// work for one command. Bodies that are still in use, for example by a dead letter or a copy, are skipped and
    /// deleted later.
    pub(super) fn forget_bodies(&mut self, mut through: Sequence) {
        let interface = &*self.interface;
        let mut from = interface.bodies_forgotten_through.next();
        if through < from {
            return;
        }
        let used = || interface.body_refs.range(from..).map(|(origin, _)| *origin);
        let dead_letters = || {
            interface
                .dead_letters
                .iter_from(from)
                .map(|dead_letter| dead_letter.sequence)
        };
        let kept = || interface.kept_bodies.origins_from(from);
        let deliveries = || interface.kept_bodies.by_delivery();
        let rejected = || interface.rejected_messages.origins_from(from);
        through = self.limit_to_batch(through, rejected());
        through = self.limit_to_batch(through, used());
        through = self.limit_to_batch(through, dead_letters());
        through = self.limit_to_batch(through, kept());
        through = self.limit_to_batch(through, deliveries().map(|(sequence, _)| sequence));
        through = self.limit_to_batch(
            through,
            interface.edits.range(from..).map(|(origin, _)| *origin),
        );
        let is_reached = |sequence: &Sequence| *sequence <= through;
        let mut needed: Vec<Sequence> = used().take_while(is_reached).collect();
        needed.extend(kept().take_while(is_reached));
        needed.extend(rejected().take_while(is_reached));
        needed.extend(
            dead_letters()
                .take_while(is_reached)
                .filter(|at| interface.body_uses(*at) > 0),
        );
        needed.sort_unstable();
        needed.dedup();
        let over = deliveries().take_while(|(sequence, _)| is_reached(sequence));
        let over: Vec<Sequence> = over.map(|(_, origin)| origin).collect();
        let edited = interface
            .edits
            .range(from..=through)
            .map(|(origin, _)| *origin);
        let unneeded = edited.filter(|origin| needed.binary_search(origin).is_err());
        for origin in unneeded.collect::<Vec<_>>() {
            self.forget_edits(origin);
        }
        for needed in needed.into_iter().chain([through.next()]) {
            if from < needed {
                self.mutations.push(Mutation::ForgetBodies {
                    interface: self.interface.id,
                    from,
                    through: Sequence(needed.0 - 1),
                });
            }
            from = needed.next();
        }
        self.interface.bodies_forgotten_through = through;
        for origin in over {
            if let Some(kept) = self.interface.extras.kept_bodies.remove(origin) {
                self.delete(Key::KeptBody(self.interface.id, origin));
                self.delete_unused_body(origin, kept.header_rows);
            }
        }
    }
}
