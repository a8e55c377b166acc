//! Producer sessions, which record the last ingest response that each producer has received.
//!
//! A producer replays the messages that got no response. Meanwhile, other producers may have pushed those messages out
//! of the last `dedup_messages`. Such messages are kept with their session, so that the replay is still recognized
//! (guarantee 4).

use crate::ids::{Digest, MessageId, ProducerSession, Sequence};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fmt;

/// A producer's session on one interface.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) id: ProducerSession,
    /// The one-byte tag that marks this session's messages in the deduplication queue. Numbers start at 1, and are
    /// reused after a session is evicted.
    pub(crate) number: u8,
    /// The sequence of the session's first message since the interface began to track the session. Earlier messages
    /// with the same session `number` belong to an evicted session.
    pub(crate) since: Sequence,
    /// The sequence up to which the session has received its ingest responses.
    pub(crate) received: Sequence,
    /// The session's finished messages that have left the deduplication queue before the session received their ingest
    /// responses.
    pub(crate) unreceived: VecDeque<(Sequence, UnreceivedAnswer)>,
}

/// A finished message that is remembered for deduplication because its producer may not have received the ingest
/// response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreceivedAnswer {
    /// The session that sent the message.
    pub session: ProducerSession,
    /// The message's id.
    pub message_id: MessageId,
    /// The hash of the payload and headers as they were ingested.
    pub digest: Digest,
    /// The hour of cluster time in which the message finished.
    pub hour: u32,
}

impl fmt::Debug for Session {
    // Omits `number`, because replicas with equal states may have numbered the session differently.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("id", &self.id)
            .field("since", &self.since)
            .field("received", &self.received)
            .field("unreceived", &self.unreceived)
            .finish()
    }
}
