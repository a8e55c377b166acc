//! Reads the payloads and headers of messages, from the cache or the disk.
//!
//! Bodies are not part of the state in memory, so a backlog of large messages mostly takes disk space. Any thread may
//! read one. A missing body is damage only on the machine thread, since elsewhere the message may have finished in the
//! meantime.

use super::cache::BodyCache;
use super::warm::BodyLocation;
use super::{StateStore, keys};
use crate::error::StoreError;
use crate::lock::lock;
use bytes::Bytes;
use ordo_core::{
    BodyId, Header, InterfaceId, Key, MessageId, PayloadRow, Row, Sequence, merge_headers,
};
use std::fmt;
use std::sync::Mutex;
use tokio::sync::Semaphore;

/// Bytes of the largest payload that is read while the cache is locked. To copy more takes longer than to share it, and
/// the machine thread would wait for that.
const READ_WHILE_LOCKED: usize = 16 * 1024;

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
    /// A message's payload and headers; `header_rows` comes from the slot or the dead letter. `None` if they are gone:
    /// for a message that exists in the state, and on the machine thread, that is damage.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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

    /// Like [`StateStore::body`], but lets `read` see the payload where it is in memory, with the stage that wrote it. The
    /// cache is locked meanwhile, unless the payload is large: the machine thread may have to wait for it.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn with_body<T>(
        &self,
        interface: InterfaceId,
        body: BodyId,
        header_rows: u64,
        read: impl FnOnce(&PayloadRow, Vec<Header>) -> T,
    ) -> Result<Option<T>, StoreError> {
        let large = {
            let cache = lock(&self.inner.cache);
            match cache.get((interface, body), header_rows) {
                Some((payload, headers)) if payload.payload.len() <= READ_WHILE_LOCKED => {
                    return Ok(Some(read(payload, headers)));
                }
                found => found.map(|(payload, headers)| (payload.clone(), headers)),
            }
        };
        if let Some((payload, headers)) = large {
            return Ok(Some(read(&payload, headers)));
        }
        let Some(Row::Payload(payload)) = self.get(&Key::Payload(interface, body))? else {
            return Ok(None);
        };
        let mut headers = Vec::new();
        for row in (0..64u8).filter(|row| header_rows & (1 << row) != 0) {
            match self.get(&Key::Headers(interface, body, row))? {
                Some(Row::Headers(stored)) => headers.push((row, stored)),
                _ => return Ok(None),
            }
        }
        Ok(Some(read(&payload, merge_headers(body.edits(), headers))))
    }

    /// The payload with which an origin was ingested. `None` if it is gone, or if a stage has replaced it and the
    /// interface kept no original.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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

    /// The same with the headers of the ingest.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn original(
        &self,
        interface: InterfaceId,
        origin: Sequence,
    ) -> Result<Option<Body>, StoreError> {
        self.body_before_stages(interface, BodyId::of(origin))
    }

    /// The same for any body, such as that of an edit.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn body_before_stages(
        &self,
        interface: InterfaceId,
        body: BodyId,
    ) -> Result<Option<Body>, StoreError> {
        // The headers first: a payload that is still there shows that they had not been removed.
        let headers = match self.get(&Key::Headers(interface, body, 0))? {
            Some(Row::Headers(headers)) => headers,
            _ => Vec::new(),
        };
        let payload = self.payload_before_stages(interface, body)?;
        Ok(payload.map(|payload| Body { payload, headers }))
    }

    /// Reads a body that a message in the state needs. Where it is missing that is damage, which is
    /// [reported](Self::on_failure). For the machine thread: on others the message may be finished meanwhile.
    pub fn require_body(&self, place: BodyLocation) {
        let interface = place.interface;
        let body = place.body;
        // An error is reported where it is met.
        if let Ok(None) = self.with_body(interface, body, place.header_rows, |_, _| ()) {
            let origin = body.origin();
            let what = format!("the body of message {origin} of interface {interface} is missing");
            self.fail(&self.inner.backend.damage(what));
        }
    }

    /// The payload of an order's item; `None` once the order is finished or gone.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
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

    /// Keeps new bodies in memory from now on, or none. At first it does: only who sends them to clients needs that.
    pub fn keep_bodies(&self, keeps: bool) {
        lock(&self.inner.cache).switch(keeps);
    }

    /// Bodies of recent messages.
    pub(crate) fn cache(&self) -> &Mutex<BodyCache> {
        &self.inner.cache
    }

    /// Limits the number of concurrent reads ahead.
    pub(crate) fn readers(&self) -> &Semaphore {
        &self.inner.readers
    }

    /// Reads a value and returns its length; 0 if there is none. An error will show again in the read that follows.
    pub(crate) fn stored_bytes(&self, key: &Key) -> usize {
        let mut bytes = Vec::with_capacity(48);
        keys::encode(key, &mut bytes);
        let value = self.engine().get(&bytes);
        value.ok().flatten().map_or(0, |value| value.len())
    }
}
