//! Records the caller's identity and address for each worker or consumer stream. The leader loops know a stream only by
//! its session id.

use crate::access::Caller;
use crate::ids::SessionId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The open worker and consumer streams. The node's limit on concurrent calls bounds their number.
#[derive(Default)]
pub(crate) struct SessionRegistry(Mutex<BTreeMap<SessionId, SessionCaller>>);

/// The caller that opened a stream.
#[derive(Clone)]
pub(crate) struct SessionCaller {
    pub(crate) identity: Option<Arc<str>>,
    pub(crate) address: Option<IpAddr>,
    /// When the stream was opened, in milliseconds since 1970.
    pub(crate) since_ms: u64,
}

/// A guard that keeps a stream registered, and removes the entry when dropped.
pub(crate) struct OpenSession<'a>(&'a SessionRegistry, SessionId);

impl SessionRegistry {
    #[must_use]
    pub(crate) fn open(&self, id: SessionId, caller: &Caller, wall_ms: u64) -> OpenSession<'_> {
        let session = SessionCaller {
            identity: caller.identity().cloned(),
            address: caller.address(),
            since_ms: wall_ms,
        };
        self.lock().insert(id, session);
        OpenSession(self, id)
    }

    pub(crate) fn get(&self, id: SessionId) -> Option<SessionCaller> {
        self.lock().get(&id).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SessionId, SessionCaller>> {
        self.0.lock()
    }
}

impl Drop for OpenSession<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}
