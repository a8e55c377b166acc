//! An open connection, and the replies received on it that were not yet passed on.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ordo_client::{Position, Uuid};
use ordo_hl7::ack::AckCode;
use ordo_tls::{Cause, HandshakeError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use super::expect::{Commit, Expect};
use super::late_replies::LateQueue;
use super::sent_history::Affinity;
use super::sent_messages::{Acknowledgement, Message, Reply, SentMessages};
use crate::config::{Match, SendConfig};
use crate::connection::{Connection, ReadError};
use crate::mllp::{FrameError, PAYLOAD_BYTES_MAX};

/// Limit for waiting for an unsolicited reply between messages: in effect none.
pub(super) const UNBOUNDED: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Time after a reply within which receivers that want one connection for each message close it.
const SHORTLY: Duration = Duration::from_secs(1);

/// One open connection.
pub(super) struct MllpSession<S> {
    pub(super) connection: Connection<S>,
    pub(super) sent_messages: SentMessages,
    /// In a pool: the newest of each interface.
    pub(super) affinities: BTreeMap<Uuid, Affinity>,
    /// No further message goes out on it.
    pub(super) spent: bool,
    /// It can't be read any more.
    pub(super) ended: bool,
    /// Time at which it is closed although nothing else is to be sent.
    pub(super) close_at: Option<Instant>,
    /// Time of the last reply.
    pub(super) replied: Option<Instant>,
    /// An application reply has followed a message that was settled already.
    pub(super) has_late_replies: bool,
    /// Replies that settled nothing.
    pub(super) surplus: u64,
    /// The receiver's refusal of the gateway's certificate, which TLS 1.3 reports only at the first read.
    pub(super) refusal: Option<HandshakeError>,
}

/// Result of reading from a connection.
pub(super) enum Read {
    Frame(Bytes),
    /// Bytes that are no frame; frames may follow.
    Broken(String),
    /// Nothing more comes: the receiver ended the connection, or it failed for this reason.
    End(Option<String>),
}

/// Replies that were received and not yet passed on.
pub(super) struct Inbox {
    pub(super) to: SendConfig,
    /// The message of each interface that was sent last and is not settled.
    pub(super) heads: HashMap<Uuid, Head>,
    /// The reply to the message that was last removed from `heads`, if it had one.
    pub(super) last_frame: Option<Bytes>,
    /// The last reply to that message was a CA.
    pub(super) last_is_commit: bool,
    /// Takes the replies to messages already settled, and the rejections that match none.
    pub(super) late: Arc<LateQueue>,
    /// The interface whose message was delivered last.
    pub(super) interface: Arc<str>,
    /// No late reply has come since one was waited for in vain.
    pub(super) has_waited_in_vain: bool,
    /// Messages that a reply has settled, whether somebody waited for it or not.
    pub(super) settled: Vec<Position>,
    /// Replies that settled nothing, over all connections.
    pub(super) surplus: u64,
    /// The receiver sends replies that name no message.
    pub(super) nameless: bool,
    /// The receiver has closed a connection shortly after a reply.
    pub(super) closes: bool,
}

/// The message of an interface that was sent last.
pub(super) struct Head {
    pub(super) position: Position,
    /// Digest of the payload: the message may have been edited since.
    pub(super) digest: u64,
    /// Repeats that the cluster had counted when it was asked to hold the message.
    pub(super) held_at: Option<u32>,
    pub(super) expect: Expect,
    pub(super) state: HeadState,
    /// The reply that `state` comes from.
    frame: Option<Bytes>,
    /// The last reply was a CA.
    is_commit: bool,
}

/// Replies received for it so far.
pub(super) enum HeadState {
    /// None.
    Out,
    /// CA, while an application reply is expected.
    Committed,
    /// The final one, while nobody was waiting for it.
    Settled(Acknowledgement),
}

impl<S: AsyncRead + AsyncWrite + Unpin> MllpSession<S> {
    pub(super) fn new(stream: S, sent_messages: SentMessages, frame_end: Duration) -> Self {
        Self {
            connection: Connection::new(stream, PAYLOAD_BYTES_MAX).with_frame_end(frame_end),
            sent_messages,
            affinities: BTreeMap::new(),
            spent: false,
            ended: false,
            close_at: None,
            replied: None,
            has_late_replies: false,
            surplus: 0,
            refusal: None,
        }
    }

    /// Drops the affinities before the first that holds, and returns the end of that one.
    pub(super) fn next_affinity_end(&mut self) -> Option<Instant> {
        loop {
            if let Some(end) = self.affinities.values().next()?.end() {
                return Some(end);
            }
            self.affinities.pop_first();
        }
    }

    /// Reads the next frame. Cancel-safe; callers limit its time.
    pub(super) async fn read(&mut self) -> Read {
        let read = self.connection.read(std::future::pending(), UNBOUNDED);
        match read.await {
            Ok(Some(frame)) => Read::Frame(frame),
            Ok(None) => Read::End(None),
            Err(error @ ReadError::Frame(_)) if self.connection.is_understood() => {
                Read::Broken(failed(&error))
            }
            Err(error) => {
                if let (ReadError::Io(error), None) = (&error, self.replied) {
                    // These two causes can also occur after the receiver has read a message.
                    let is_refusal =
                        |it: &HandshakeError| !matches!(it.cause, Cause::Other | Cause::Plaintext);
                    self.refusal = HandshakeError::within(error).filter(is_refusal);
                }
                Read::End(Some(failed(&error)))
            }
        }
    }
}

impl Inbox {
    pub(super) fn new(to: SendConfig, late: Arc<LateQueue>) -> Self {
        Self {
            interface: to.interface.as_str().into(),
            to,
            heads: HashMap::new(),
            last_frame: None,
            last_is_commit: false,
            late,
            has_waited_in_vain: false,
            settled: Vec::new(),
            surplus: 0,
            nameless: false,
            closes: false,
        }
    }

    pub(super) fn sent(&mut self, message: &Message, digest: u64, expect: Expect) {
        let head = Head {
            position: message.position,
            digest,
            held_at: None,
            expect,
            state: HeadState::Out,
            frame: None,
            is_commit: false,
        };
        self.heads.insert(message.position.interface_id, head);
    }

    /// Processes what was read; `None` if the connection has ended.
    pub(super) fn take<S>(&mut self, session: &mut MllpSession<S>, read: Read) -> Option<Reply> {
        let (reply, frame) = match read {
            Read::Frame(frame) => {
                session.replied = Some(Instant::now());
                (session.sent_messages.receive(&frame), frame)
            }
            Read::Broken(why) => (Reply::Unrecognized(why), Bytes::new()),
            Read::End(_) => {
                if session.has_late_replies && session.sent_messages.is_followed() {
                    tracing::warn!(
                        address = self.to.address,
                        "a connection ended with application replies pending"
                    );
                }
                self.closes |= session.replied.is_some_and(|at| at.elapsed() < SHORTLY);
                return None;
            }
        };
        self.nameless |= session.sent_messages.is_nameless();
        match &reply {
            Reply::Settles(position, acknowledgement) => {
                self.set(
                    *position,
                    HeadState::Settled(acknowledgement.clone()),
                    frame,
                    session.sent_messages.is_commit(),
                );
                self.settled.push(*position);
            }
            Reply::Commits(position) => self.set(*position, HeadState::Committed, frame, true),
            Reply::Follows(note) => {
                self.has_waited_in_vain = false;
                session.has_late_replies = true;
                self.late.add(note.clone(), &frame, &self.interface);
            }
            Reply::Unmatched(why, note) => {
                if note.is_rejection {
                    self.late.add(note.clone(), &frame, &self.interface);
                }
                self.surplus(session, why);
            }
            Reply::Repeated => self.surplus(session, "it duplicates an earlier reply"),
            Reply::Unrecognized(why) => self.surplus(session, why),
        }
        Some(reply)
    }

    fn surplus<S>(&mut self, session: &mut MllpSession<S>, why: &str) {
        self.surplus += 1;
        session.surplus += 1;
        session.spent |= self.to.matching == Match::Any;
        if session.surplus == 1 {
            let SendConfig {
                interface,
                destination,
                address,
                ..
            } = &self.to;
            tracing::warn!(
                interface,
                destination,
                address,
                why,
                "ignoring a reply that settles no message; further ones on this connection are counted but not logged"
            );
        }
    }

    fn set(&mut self, position: Position, state: HeadState, frame: Bytes, is_commit: bool) {
        if let Some(head) = self.heads.get_mut(&position.interface_id)
            && head.position == position
        {
            // The remark of a CA stands after a plain AA.
            let is_of_commit = matches!(
                state,
                HeadState::Settled(Acknowledgement::Remarked {
                    code: AckCode::CommitAccept,
                    ..
                })
            );
            head.frame = head.frame.take().filter(|_| is_of_commit).or(Some(frame));
            head.state = state;
            head.is_commit = is_commit;
        }
    }

    pub(super) fn state(&self, position: Position, digest: u64) -> Option<&HeadState> {
        let head = self.heads.get(&position.interface_id)?;
        (head.position == position && head.digest == digest).then_some(&head.state)
    }

    /// Returns true if no reply was received for the message that is being delivered.
    pub(super) fn is_out(&self, position: Position) -> bool {
        let head = self.heads.get(&position.interface_id);
        head.is_some_and(|head| matches!(head.state, HeadState::Out))
    }

    /// True for a message that was committed, and whose application owes a reply.
    pub(super) fn is_owed(&self, position: Position) -> bool {
        self.owed(position).is_some()
    }

    /// True for such a message where an operator has it sent once more: the hold that it was answered with counted as a
    /// try that had reached the receiver, and is over.
    pub(super) fn is_resumed(&self, message: &Message) -> bool {
        let held_at = self.owed(message.position).and_then(|head| head.held_at);
        held_at.is_some_and(|repeats| message.repeats > repeats)
    }

    /// Notes that the cluster is asked to hold a message, which it had counted so many repeats of.
    pub(super) fn held(&mut self, position: Position, repeats: u32) {
        if let Some(head) = self.heads.get_mut(&position.interface_id)
            && head.position == position
        {
            head.held_at = Some(repeats);
        }
    }

    fn owed(&self, position: Position) -> Option<&Head> {
        let head = self.heads.get(&position.interface_id)?;
        let is_owed = head.position == position
            && head.expect.commit == Commit::Waits
            && matches!(head.state, HeadState::Committed);
        is_owed.then_some(head)
    }

    /// Stops waiting for replies for this message's interface.
    pub(super) fn forget(&mut self, position: Position) {
        let head = self.heads.remove(&position.interface_id);
        self.last_is_commit = head.as_ref().is_some_and(|head| head.is_commit);
        self.last_frame = head.and_then(|head| head.frame);
    }

    /// Takes the reply that settled the message; returns it only once.
    pub(super) fn take_settled(&mut self, position: Position) -> Option<Acknowledgement> {
        let head = self.heads.remove(&position.interface_id)?;
        match head.state {
            HeadState::Settled(acknowledgement) => {
                self.last_frame = head.frame;
                self.last_is_commit = head.is_commit;
                Some(acknowledgement)
            }
            HeadState::Out | HeadState::Committed => {
                self.heads.insert(position.interface_id, head);
                None
            }
        }
    }
}

fn failed(error: &ReadError) -> String {
    match error {
        ReadError::Frame(FrameError::StartExpected { .. }) => {
            format!("the receiver answered without an MLLP frame: {error}")
        }
        ReadError::Frame(_) => format!("the reply is not a valid MLLP frame: {error}"),
        ReadError::Idle | ReadError::Slow(_) | ReadError::Io(_) => {
            format!("no acknowledgement: {error}")
        }
    }
}
