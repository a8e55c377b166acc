//! Locks message ids, so that the result of a duplicate lookup in the store stays valid until the message is applied
//! (guarantee 4).
//!
//! Suppose that two streams send the same new message, and neither finds it in the store. The first becomes sequence 7.
//! If 1,000 more messages finish while the second waits for its entry, the in-memory index has forgotten 7, and the
//! duplicate would be accepted too. An id is therefore claimed from before its lookup until after its apply, and the
//! second stream does its lookup only after that.

use ordo_core::{InterfaceId, MessageId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashSet;
use std::sync::Arc;
use tokio::sync::Notify;

type Id = (InterfaceId, MessageId);

/// The message ids that are currently between their duplicate lookup and their apply. Admission control and the frame
/// size limit their number.
#[derive(Default)]
pub(crate) struct IdClaims {
    claimed: Mutex<HashSet<Id>>,
    released: Notify,
}

/// A guard that holds the claim on the message ids of one proposal, and releases them on drop.
pub(crate) struct IdClaim {
    claims: Arc<IdClaims>,
    ids: Vec<Id>,
}

impl IdClaims {
    /// Waits until none of the ids is claimed, and then claims them all atomically, so that two callers cannot
    /// deadlock.
    pub(crate) async fn claim(self: &Arc<Self>, ids: Vec<Id>) -> IdClaim {
        loop {
            let released = self.released.notified();
            if self.try_claim(&ids) {
                let claims = Arc::clone(self);
                return IdClaim { claims, ids };
            }
            released.await;
        }
    }

    fn try_claim(&self, ids: &[Id]) -> bool {
        let mut claimed = self.lock();
        if ids.iter().any(|id| claimed.contains(id)) {
            return false;
        }
        claimed.extend(ids);
        true
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<Id>> {
        self.claimed.lock()
    }
}

impl Drop for IdClaim {
    fn drop(&mut self) {
        let mut claimed = self.claims.lock();
        for id in &self.ids {
            claimed.remove(id);
        }
        drop(claimed);
        self.claims.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use uuid::Uuid;

    #[test]
    fn a_claim_waits_for_those_that_share_an_id_and_holds_nothing_meanwhile() {
        let claims = Arc::<IdClaims>::default();
        let id = |number| (InterfaceId(Uuid::nil()), MessageId(Uuid::from_u128(number)));
        let first = claims.claim(vec![id(1), id(2), id(1)]).now_or_never();
        assert!(first.is_some());
        let mut second = Box::pin(claims.claim(vec![id(3), id(2)]));
        assert!((&mut second).now_or_never().is_none());
        assert!(claims.claim(vec![id(3)]).now_or_never().is_some());
        assert!((&mut second).now_or_never().is_none());
        drop(first);
        assert!(second.now_or_never().is_some());
        assert!(claims.lock().is_empty());
    }
}
