//! Reads message bodies (payloads and headers) from the cache or the disk.
//!
//! Bodies are not part of the in-memory state, so a backlog of large messages mostly takes disk space. Any thread may
//! read a body. A missing body indicates corruption only on the machine thread, because on other threads the message
//! may have finished in the meantime.

use super::StateStore;
use super::cache::{BodyCache, BodyRows};
use super::warm::BodyLocation;
use crate::error::StoreError;
use bytes::Bytes;
use ordo_core::{
    BodyId, Header, InterfaceId, Key, MessageId, PayloadRow, Row, Sequence, merge_headers,
};
use parking_lot::Mutex;
use std::fmt;
use tokio::sync::Semaphore;

/// The maximum size of a payload that is processed while the cache is locked. A larger payload is shared by reference
/// count instead, because copying under the lock would delay the machine thread.
const LOCKED_READ_BYTES_MAX: usize = 16 * 1024;

/// A message's payload and headers.
#[derive(Clone, PartialEq, Eq)]
pub struct Body {
    /// The payload, which Ordo does not interpret.
    pub payload: Bytes,
    /// The ingested headers, with the changes that stages made to them.
    pub headers: Vec<Header>,
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Body({} bytes, {} headers)",
            self.payload.len(),
            self.headers.len()
        )
    }
}

impl StateStore {
    /// Reads a message's payload and headers. `header_rows` is the bit set of header rows from the message's slot or
    /// dead letter.
    ///
    /// Returns `None` if the body has been deleted. On the machine thread, a missing body for a message that is still
    /// in the state indicates corruption.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn body(
        &self,
        interface: InterfaceId,
        body: BodyId,
        header_rows: u64,
    ) -> Result<Option<Body>, StoreError> {
        let owned = |payload: &PayloadRow, headers| Body {
            payload: payload.payload.clone(),
            headers,
        };
        self.with_body(interface, body, header_rows, owned)
    }

    /// Like [`StateStore::body`], but passes `read` a reference to the payload row, which also tells which stage wrote
    /// the payload. For a small cached payload, `read` runs under the cache's lock, so it must be quick to avoid
    /// delaying the machine thread.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn with_body<T>(
        &self,
        interface: InterfaceId,
        body: BodyId,
        header_rows: u64,
        read: impl FnOnce(&PayloadRow, Vec<Header>) -> T,
    ) -> Result<Option<T>, StoreError> {
        let large = {
            let cache = self.inner.cache.lock();
            match cache.get((interface, body), header_rows) {
                Some((payload, headers)) if payload.payload.len() <= LOCKED_READ_BYTES_MAX => {
                    return Ok(Some(read(payload, headers)));
                }
                found => found.map(|(payload, headers)| (payload.clone(), headers)),
            }
        };
        if let Some((payload, headers)) = large {
            return Ok(Some(read(&payload, headers)));
        }
        let place = BodyLocation {
            interface,
            body,
            header_rows,
        };
        let rows = self.read_bodies(&[place])?.pop().flatten();
        Ok(rows.map(|rows| read(&rows.payload, merge_headers(body.edits(), rows.headers))))
    }

    /// Reads bodies from the store, bypassing the cache. The result has one element for each place, which is `None` if
    /// the body has been deleted.
    pub(super) fn read_bodies(
        &self,
        places: &[BodyLocation],
    ) -> Result<Vec<Option<BodyRows>>, StoreError> {
        let header_rows = |place: &BodyLocation| {
            let rows = place.header_rows;
            (0..64 - rows.leading_zeros() as u8).filter(move |row| rows & (1 << row) != 0)
        };
        let payloads = places
            .iter()
            .map(|place| Key::Payload(place.interface, place.body));
        let headers = places.iter().flat_map(|place| {
            header_rows(place).map(|row| Key::Headers(place.interface, place.body, row))
        });
        let mut payloads = self.get_many(payloads.chain(headers))?;
        let mut headers = payloads.split_off(places.len()).into_iter();
        // Read an original only where it is the only copy, because it may be much larger than a stage's replacement.
        let unreplaced = places
            .iter()
            .zip(&payloads)
            .filter(|(_, payload)| payload.is_none());
        let originals =
            unreplaced.map(|(place, _)| Key::Payload(place.interface, place.body.original()));
        let mut originals = self.get_many(originals)?.into_iter();
        let bodies = places.iter().zip(payloads).map(|(place, payload)| {
            let headers: Vec<_> = header_rows(place).zip(&mut headers).collect();
            let Row::Payload(payload) = payload.or_else(|| originals.next()?)? else {
                return None;
            };
            let headers = headers.into_iter().map(|(row, stored)| match stored {
                Some(Row::Headers(headers)) => Some((row, headers)),
                _ => None,
            });
            let headers = headers.collect::<Option<_>>()?;
            Some(BodyRows { payload, headers })
        });
        Ok(bodies.collect())
    }

    /// Returns the payload with which the message `origin` was ingested. Returns `None` if the payload has been
    /// deleted, or if a stage has replaced the payload and the interface kept no original.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn original_payload(
        &self,
        interface: InterfaceId,
        origin: Sequence,
    ) -> Result<Option<Bytes>, StoreError> {
        self.payload_before_stages(interface, BodyId::of(origin))
    }

    fn payload_before_stages(
        &self,
        interface: InterfaceId,
        body: BodyId,
    ) -> Result<Option<Bytes>, StoreError> {
        for body in [body.original(), body] {
            if let Some(Row::Payload(stored)) = self.get(&Key::Payload(interface, body))? {
                return Ok((stored.row == 0).then_some(stored.payload));
            }
        }
        Ok(None)
    }

    /// Returns the payload and headers with which the message `origin` was ingested, or `None` if the original payload
    /// is no longer stored.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn original(
        &self,
        interface: InterfaceId,
        origin: Sequence,
    ) -> Result<Option<Body>, StoreError> {
        self.body_before_stages(interface, BodyId::of(origin))
    }

    /// Returns the payload and headers of `body` as they were before any stage ran, or `None` if that payload is no
    /// longer stored. Unlike [`StateStore::original`], this also works for the body of an edit.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn body_before_stages(
        &self,
        interface: InterfaceId,
        body: BodyId,
    ) -> Result<Option<Body>, StoreError> {
        // Read the headers first. If the payload still exists afterwards, the headers can't have been deleted
        // concurrently.
        let headers = match self.get(&Key::Headers(interface, body, 0))? {
            Some(Row::Headers(headers)) => headers,
            _ => Vec::new(),
        };
        let payload = self.payload_before_stages(interface, body)?;
        Ok(payload.map(|payload| Body { payload, headers }))
    }

    /// Checks that the body of a message in the state exists, and [reports](Self::on_failure) corruption otherwise.
    /// Call this only on the machine thread, because on other threads the message may finish concurrently.
    pub fn require_body(&self, place: BodyLocation) {
        let interface = place.interface;
        let body = place.body;
        // An `Err` needs no handling here, because the failed read has already reported it.
        if let Ok(None) = self.with_body(interface, body, place.header_rows, |_, _| ()) {
            let origin = body.origin();
            let what = format!("the body of message {origin} of interface {interface} is missing");
            self.fail(&self.inner.backend.damage(what));
        }
    }

    /// Returns the payload of one item of a multipart order, or `None` once the order is finished or removed.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub fn order_part(
        &self,
        interface: InterfaceId,
        order: MessageId,
        item: u32,
    ) -> Result<Option<Bytes>, StoreError> {
        Ok(match self.get(&Key::OrderPart(interface, order, item))? {
            Some(Row::OrderPart(payload)) => Some(payload),
            _ => None,
        })
    }

    /// Enables or disables the cache of message bodies. The cache starts enabled, but only a leader needs it, to
    /// send bodies to clients.
    pub fn set_body_cache_enabled(&self, keeps: bool) {
        self.inner.cache.lock().set_enabled(keeps);
    }

    /// Returns the cache of message bodies.
    pub(crate) fn cache(&self) -> &Mutex<BodyCache> {
        &self.inner.cache
    }

    /// Returns the semaphore that limits the number of concurrent prefetches of message bodies.
    pub(crate) fn readers(&self) -> &Semaphore {
        &self.inner.readers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StoreOptions;
    use ordo_core::{Mutation, State};

    const INTERFACE: InterfaceId = InterfaceId(uuid::Uuid::nil());

    fn put(body: BodyId, row: u8, payload: &'static str) -> Mutation {
        let payload = payload.into();
        Mutation::Put(
            Key::Payload(INTERFACE, body),
            Row::Payload(PayloadRow { row, payload }),
        )
    }

    #[test]
    fn an_original_is_the_payload_until_a_stage_replaces_it() {
        let directory = tempfile::tempdir().unwrap();
        let store = StateStore::open(directory.path(), StoreOptions::default()).unwrap();
        // Enough bodies for `each_payload` to use a cursor. A stage replaces every third payload.
        let bodies: Vec<_> = (1..=60).map(|at| BodyId::of(Sequence(at))).collect();
        let ingested = bodies.iter().map(|body| put(body.original(), 0, "sent"));
        let replaced = bodies.iter().step_by(3).map(|body| put(*body, 1, "new"));
        let mut mutations = ingested.chain(replaced).collect();
        store.write(&mut mutations, store.applied()).unwrap();
        let expected = ["new", "sent", "sent"].repeat(20);
        let check = || {
            let mut scanned = vec![String::new(); bodies.len()];
            let see = |at: usize, payload: &[u8]| scanned[at] += str::from_utf8(payload).unwrap();
            store.each_payload(INTERFACE, &bodies, see).unwrap();
            assert_eq!(scanned, expected);
            for (body, expected) in bodies.iter().zip(&expected) {
                let found = store.body(INTERFACE, *body, 0).unwrap();
                assert_eq!(found.unwrap().payload, expected);
                let original = store.original_payload(INTERFACE, body.origin());
                assert_eq!(original.unwrap().unwrap(), "sent");
            }
        };
        assert!(store.cache().lock().has((INTERFACE, bodies[1]), 0));
        check();
        store.set_body_cache_enabled(false);
        check();
        store.save(&mut State::default()).unwrap();
        store.flush().unwrap();
        check();
    }
}
