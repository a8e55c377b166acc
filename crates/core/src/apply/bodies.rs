//! Payloads and headers in the store, which dead letters and messages made from others may share.
//!
//! All bodies of one origin go together: the ingested one, and those that edits put in its place.

use super::InterfaceContext;
use crate::command::Edit;
use crate::ids::{BodyId, Sequence};
use crate::interface::{Contents, KeptBody, Slot, header_bytes};
use crate::invariants::COUNTED;
use crate::level::FeatureLevel;
use crate::limits::{EDITS_MAX, FORGOTTEN_AT_ONCE, STAGES_MAX};
use crate::mutation::{Key, Mutation, PayloadRow, Row};
use crate::reply::Refusal;
use bytes::Bytes;

/// Bit set of all header rows that a body can have.
const ALL_ROWS: u64 = (1 << (STAGES_MAX + 1)) - 1;

impl InterfaceContext<'_> {
    /// Stores other contents for a message, beside those that its origin has.
    ///
    /// # Errors
    /// If the origin was edited too often.
    pub(super) fn store_edit(
        &mut self,
        sequence: Sequence,
        origin: Sequence,
        edit: Edit,
    ) -> Result<Contents, Refusal> {
        let id = self.interface.id;
        let edits = self.interface.edits.get(&origin).map_or(1, |last| last + 1);
        if edits > EDITS_MAX {
            return Err(Refusal::EditsFull(EDITS_MAX));
        }
        self.interface.rare.edits.insert(origin, edits);
        self.put(Key::Edits(id, origin), Row::Edits(edits));
        let body = BodyId::of(origin).edited(edits);
        let incarnation = self.interface.incarnation;
        if self.interface.incarnation_of(body) != incarnation {
            // A lost history may have used this number for other contents.
            let later = self.interface.rare.later_edits.entry(origin).or_default();
            later.push((edits, incarnation));
            let row = Row::LaterEdits(later.clone());
            self.put(Key::LaterEdits(id, origin), row);
        }
        let contents = Contents {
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

    /// Keeps the payload of an edit where the stages do not replace it, so that it can be reprocessed.
    pub(super) fn keep_original_of_edit(&mut self, body: BodyId, payload: Bytes) {
        if self.interface.config.keep_original {
            let key = Key::Payload(self.interface.id, body.original());
            self.put(key, Row::Payload(PayloadRow { row: 0, payload }));
        }
    }

    /// Releases one reference to the bodies of an origin.
    pub(super) fn release_body(&mut self, origin: Sequence, header_rows: u64) {
        let bodies = &mut self.interface.rare.bodies;
        let Some(count) = bodies.get_mut(&origin) else {
            return self.broken(COUNTED);
        };
        *count -= 1;
        if *count == 0 {
            bodies.remove(&origin);
            self.forget_unused_origin(origin, header_rows);
        }
    }

    /// Deletes the bodies of an origin and forgets its id, as far as nothing needs them any more.
    pub(super) fn forget_unused_origin(&mut self, origin: Sequence, header_rows: u64) {
        self.delete_unused_body(origin, header_rows);
        self.forget_variant(origin);
    }

    /// Keeps the bodies of a finished message that was made from another one for as long as if they were its own.
    pub(super) fn keep_body(&mut self, sequence: Sequence, slot: &Slot) {
        if self.level < FeatureLevel::V3 {
            return;
        }
        let origin = slot.origin();
        let before = self.interface.kept_bodies.get(origin);
        let kept = KeptBody {
            delivered_as: sequence,
            header_rows: slot.header_rows | before.map_or(0, |kept| kept.header_rows),
        };
        self.interface.rare.kept_bodies.insert(origin, kept);
        self.put(
            Key::KeptBody(self.interface.id, origin),
            Row::KeptBody(kept),
        );
    }

    /// Deletes the bodies of an origin, unless a dead letter, a message made from it or its own unfinished message needs
    /// them, or the interface keeps the payloads of finished messages for longer.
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
            if edits > 0 && self.level >= FeatureLevel::V7 {
                self.delete_body(body.original(), 0);
            }
        }
    }

    /// The same without knowing their header rows, by a range.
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
        self.interface.rare.edits.remove(&origin);
        self.delete(Key::Edits(id, origin));
        if self.interface.rare.later_edits.remove(&origin).is_some() {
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

    /// Forgets the payloads of finished messages that an interface still has from when it kept them.
    pub(super) fn forget_unkept_bodies(&mut self) {
        if self.interface.config.keep_payload_hours == 0 {
            let through = self.interface.finished_through();
            self.forget_bodies(through);
            if self.interface.bodies_forgotten_through < through {
                self.leave_work();
            }
        }
    }

    /// The last sequence up to `through` that one command reaches, if it has to look at each of these on the way.
    pub(super) fn within_reach(
        &self,
        through: Sequence,
        mut ascending: impl Iterator<Item = Sequence>,
    ) -> Sequence {
        if self.level < FeatureLevel::V3 {
            return through;
        }
        let mut before = ascending
            .by_ref()
            .take_while(|sequence| *sequence <= through);
        before
            .nth(FORGOTTEN_AT_ONCE)
            .map_or(through, |beyond| Sequence(beyond.0 - 1))
    }

    /// Stops keeping the payloads of finished messages up to `through`, or of as many as one command reaches. Those that
    /// something still needs go later.
    pub(super) fn forget_bodies(&mut self, mut through: Sequence) {
        let interface = &*self.interface;
        let mut from = interface.bodies_forgotten_through.next();
        if through < from {
            return;
        }
        let used = || interface.bodies.range(from..).map(|(origin, _)| *origin);
        let dead_letters = || {
            interface
                .dead_letters
                .iter_from(from)
                .map(|dead_letter| dead_letter.sequence)
        };
        let kept = || interface.kept_bodies.origins_from(from);
        let deliveries = || interface.kept_bodies.by_delivery();
        let rejected = || interface.rejected_messages.origins_from(from);
        through = self.within_reach(through, rejected());
        through = self.within_reach(through, used());
        through = self.within_reach(through, dead_letters());
        through = self.within_reach(through, kept());
        through = self.within_reach(through, deliveries().map(|(sequence, _)| sequence));
        through = self.within_reach(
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
            if let Some(kept) = self.interface.rare.kept_bodies.remove(origin) {
                self.delete(Key::KeptBody(self.interface.id, origin));
                self.delete_unused_body(origin, kept.header_rows);
            }
        }
    }
}
