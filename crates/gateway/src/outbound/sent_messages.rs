//! Messages sent on one connection, and which of them a reply means.
//!
//! A reply settles a message only if it can't mean any other message sent on the same connection, whether that one is
//! settled or not: a receiver may say everything twice, and the second time late. So every id that was sent is
//! remembered. A message whose id was sent before (or, with lenient matching, one like it) goes out on a connection of
//! its own. A reply that names no message can only be understood if a single message was sent.
//!
//! Memory is bounded: the last [`RECENT_MAX`] messages are kept as they are, so that a late reply finds them; of all
//! others only a hash of the id, so that no id is sent twice; and after [`SENT_MAX`] messages a new connection is
//! opened.

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use ordo_client::Position;
use ordo_hl7::ack::{AckCode, AckError, ReceivedAck, Verdict};
use ordo_hl7::msh::is_blank;

use super::expect::{Commit, Expect};
use crate::config::Match;

/// Number of recent messages for which a late reply is recognized.
const RECENT_MAX: usize = 64;
/// Most messages sent on one connection.
const SENT_MAX: usize = 1_024;
/// Characters of MSH-10 kept by receivers whose field has the length of versions before 2.7.
const CUT_CHARACTERS: usize = 20;
/// Longest value of an ERR segment that is taken for a code.
const ERR_CODE_BYTES_MAX: usize = 20;

/// A receiver's reply to a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Acknowledgement {
    /// AA or CA.
    Accepted,
    /// AA or CA with a text or an ERR segment.
    Remarked { code: AckCode, text: String },
    /// AE or CE.
    Error { code: AckCode, text: String },
    /// AR or CR.
    Rejected { code: AckCode, text: String },
    /// AR or CR with error code 206 or 207.
    Outage { code: AckCode, text: String },
}

impl From<ReceivedAck> for Acknowledgement {
    fn from(ack: ReceivedAck) -> Self {
        let (code, text) = (ack.code, ack.text);
        match code.verdict() {
            Verdict::Accept if text.is_empty() => Self::Accepted,
            Verdict::Accept => Self::Remarked { code, text },
            Verdict::Error => Self::Error { code, text },
            Verdict::Reject if ack.is_outage => Self::Outage { code, text },
            Verdict::Reject => Self::Rejected { code, text },
        }
    }
}

/// A message under way: its position, and the grant under which it is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Message {
    /// Name of its interface.
    pub(super) interface: Arc<str>,
    /// Permanent identity of the message.
    pub(super) position: Position,
    /// Epoch of the grant.
    pub(super) epoch: u64,
    /// Earlier tries that may have reached the receiver, as the cluster counts them.
    pub(super) repeats: u32,
}

/// A reply to a message that had already been settled as accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Note {
    /// The message it is about.
    pub(super) message: Message,
    /// MSA-1.
    pub(super) code: AckCode,
    /// The receiver's own words.
    pub(super) text: String,
    /// The whole reply, which the inbox adds.
    pub(super) frame: Bytes,
}

/// Meaning of a reply.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// It settles this message.
    Settles(Position, Acknowledgement),
    /// It says that the receiver took this message, and that its application will reply.
    Commits(Position),
    /// It follows a reply that settled its message.
    Follows(Note),
    /// It repeats an earlier reply.
    Repeated,
    /// It can't be understood, for this reason. Contains nothing of the message.
    Unrecognized(String),
}

/// The messages sent on one connection.
pub(super) struct SentMessages {
    matching: Match,
    hasher: RandomState,
    ids: HashSet<u64>,
    count: usize,
    /// Recent messages, oldest first.
    recent: VecDeque<Sent>,
    nameless: bool,
}

struct Sent {
    message: Message,
    id: Vec<u8>,
    expect: Expect,
    state: State,
    /// The CA that made it `Committed`, which stands unless the application says more.
    commit: Acknowledgement,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// No reply yet.
    Out,
    /// CA, while an application reply is expected.
    Committed,
    /// Settled by CA or silence: an application reply may follow.
    Taken,
    /// Settled by AA.
    Accepted,
    /// Settled by any other reply, or sent again in another version.
    Refused,
}

impl SentMessages {
    pub(super) fn new(matching: Match) -> Self {
        Self {
            matching,
            hasher: RandomState::new(),
            ids: HashSet::new(),
            count: 0,
            recent: VecDeque::new(),
            nameless: false,
        }
    }

    /// Number of messages sent.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Returns true if the receiver has sent a reply that names no message.
    pub(super) fn is_nameless(&self) -> bool {
        self.nameless
    }

    /// Returns true if an application reply may still arrive for a message that was settled without one.
    pub(super) fn is_followed(&self) -> bool {
        let is_followed = |sent: &Sent| sent.state == State::Taken && sent.expect.follows;
        self.recent.iter().any(is_followed)
    }

    /// Returns true if a reply to a message with this MSH-10 could be distinguished from those to all others sent here.
    pub(super) fn can_tell(&self, id: &[u8]) -> bool {
        match is_blank(id) {
            true => self.count == 0,
            false => self.count < SENT_MAX && !self.ids.contains(&self.key(id)),
        }
    }

    /// Records a message that was sent.
    pub(super) fn sent(&mut self, message: Message, id: &[u8], expect: Expect) {
        self.ids.insert(self.key(id));
        self.count += 1;
        // An operator may have edited a message under way, MSH-10 included: replies to the earlier version no longer count.
        let versions = self.recent.iter_mut();
        for before in versions.filter(|sent| sent.message.position == message.position) {
            before.state = State::Refused;
        }
        if self.recent.len() == RECENT_MAX {
            // One that is owed a reply stays: that reply may end a hold.
            let is_owed = |sent: &Sent| matches!(sent.state, State::Out | State::Committed);
            let oldest = self.recent.iter().position(|sent| !is_owed(sent));
            self.recent.remove(oldest.unwrap_or(0));
        }
        self.recent.push_back(Sent {
            message,
            id: id.to_vec(),
            expect,
            state: State::Out,
            commit: Acknowledgement::Accepted,
        });
    }

    /// Records that a message counts as accepted, without an application reply. Returns what its CA said, if any.
    pub(super) fn take_for_accepted(&mut self, position: Position) -> Acknowledgement {
        let mut newest_first = self.recent.iter_mut().rev();
        let Some(sent) = newest_first.find(|sent| sent.message.position == position) else {
            return Acknowledgement::Accepted;
        };
        sent.state = State::Taken;
        sent.commit.clone()
    }

    /// Finds the meaning of a reply, and remembers it.
    pub(super) fn receive(&mut self, reply: &[u8]) -> Reply {
        let read = match self.matching {
            Match::Strict => ReceivedAck::read(reply),
            Match::Lenient | Match::Any => ReceivedAck::read_in_any_case(reply),
        };
        let mut ack = match read {
            Ok(ack) => ack,
            Err(error @ AckError::CodeInLowerCase) => {
                return Reply::Unrecognized(format!(
                    "{error}; match = \"lenient\" would accept it"
                ));
            }
            Err(error) => return Reply::Unrecognized(error.to_string()),
        };
        let Some(at) = self.meant(&ack.control_id) else {
            return Reply::Unrecognized(self.mismatch(&ack.control_id));
        };
        let sent = &mut self.recent[at];
        let (position, code) = (sent.message.position, ack.code);
        let accepts = code.verdict() == Verdict::Accept;
        if accepts && let Some(err) = err_of(reply) {
            ack.text = match ack.text.is_empty() {
                true => err,
                false => format!("{} ({err})", ack.text),
            };
        }
        match sent.state {
            State::Out
                if code == AckCode::CommitAccept && sent.expect.commit != Commit::Settles =>
            {
                sent.state = State::Committed;
                sent.commit = ack.into();
                Reply::Commits(position)
            }
            State::Committed if code == AckCode::CommitAccept => Reply::Repeated,
            State::Out | State::Committed => {
                sent.state = match code {
                    AckCode::CommitAccept => State::Taken,
                    AckCode::ApplicationAccept => State::Accepted,
                    _ => State::Refused,
                };
                match ack.into() {
                    Acknowledgement::Accepted => Reply::Settles(position, sent.commit.clone()),
                    more => Reply::Settles(position, more),
                }
            }
            State::Taken if code == AckCode::CommitAccept => Reply::Repeated,
            State::Accepted if accepts => Reply::Repeated,
            State::Taken | State::Accepted => {
                sent.state = match accepts {
                    true => State::Accepted,
                    false => State::Refused,
                };
                Reply::Follows(Note {
                    message: sent.message.clone(),
                    code,
                    text: ack.text,
                    frame: Bytes::new(),
                })
            }
            State::Refused => Reply::Repeated,
        }
    }

    /// Finds the only message that a reply with this MSA-2 can mean.
    fn meant(&mut self, msa_2: &[u8]) -> Option<usize> {
        let named = |means: fn(&[u8], &[u8]) -> bool| {
            let is_meant = |sent: &Sent| !is_blank(&sent.id) && means(msa_2, &sent.id);
            self.recent.iter().rposition(is_meant)
        };
        let by_name = match self.matching {
            Match::Strict => return named(|msa_2, id| msa_2 == id),
            Match::Lenient | Match::Any => {
                named(|msa_2, id| msa_2 == id).or_else(|| named(is_alike))
            }
        };
        if by_name.is_some() || (self.matching == Match::Lenient && !is_blank(msa_2)) {
            return by_name;
        }
        self.nameless = true;
        (self.count == 1).then_some(0)
    }

    /// Explains why a reply with this MSA-2 was not taken, and which setting would have taken it.
    fn mismatch(&self, msa_2: &[u8]) -> String {
        let Some(sent) = self.recent.back() else {
            return "the receiver sent a reply before any message".to_owned();
        };
        let lenient = "match = \"lenient\" would accept it";
        let any = "match = \"any\" would accept it";
        let several = "it may refer to another message sent on this connection";
        match (self.matching, is_blank(msa_2)) {
            (Match::Strict, true) => format!("MSA-2 of the reply is empty; {lenient}"),
            (Match::Lenient, true) => format!("MSA-2 of the reply is empty, and {several}"),
            (Match::Strict, false) if is_alike(msa_2, &sent.id) => {
                match trimmed(msa_2) == trimmed(&sent.id) {
                    true => format!(
                        "MSA-2 of the reply is MSH-10 with different surrounding spaces; {lenient}"
                    ),
                    false => format!(
                        "MSA-2 of the reply is MSH-10 cut to {CUT_CHARACTERS} characters; {lenient}"
                    ),
                }
            }
            (Match::Strict | Match::Lenient, false) => {
                format!("the reply acknowledges another message (MSA-2 is not MSH-10); {any}")
            }
            (Match::Any, _) => format!("MSA-2 of the reply is not MSH-10, and {several}"),
        }
    }

    /// Hash that is equal for ids which this matching can't tell apart.
    fn key(&self, id: &[u8]) -> u64 {
        let compared = match self.matching {
            Match::Strict => id,
            Match::Lenient | Match::Any => {
                let id = trimmed(id);
                trimmed(&id[..id.len().min(CUT_CHARACTERS)])
            }
        };
        self.hasher.hash_one(compared)
    }
}

/// Names a reply's first ERR segment by its code (ERR-3.1) and severity (ERR-4), as in `ERR 102 W`: it may have no text.
fn err_of(reply: &[u8]) -> Option<String> {
    let reply = ordo_hl7::message::Message::read(reply).ok()?;
    let err = reply.first("ERR")?;
    let mut name = "ERR".to_owned();
    for code in [err.field(3).component(1), err.field(4).raw()].map(trimmed) {
        if (1..=ERR_CODE_BYTES_MAX).contains(&code.len()) && code.iter().all(u8::is_ascii_graphic) {
            name.push(' ');
            name.extend(code.iter().copied().map(char::from));
        }
    }
    Some(name)
}

fn trimmed(id: &[u8]) -> &[u8] {
    id.trim_ascii()
}

/// Returns true if MSA-2 is this MSH-10 apart from blanks around it, or its beginning: 20 characters, or 20 bytes if
/// the receiver counts those.
fn is_alike(msa_2: &[u8], id: &[u8]) -> bool {
    let (msa_2, id) = (trimmed(msa_2), trimmed(id));
    if msa_2 == id {
        return true;
    }
    let cut = |bytes: usize| bytes < id.len() && msa_2 == trimmed(&id[..bytes]);
    let characters = std::str::from_utf8(id)
        .ok()
        .and_then(|id| id.char_indices().nth(CUT_CHARACTERS));
    cut(CUT_CHARACTERS) || characters.is_some_and(|(bytes, _)| cut(bytes))
}

#[cfg(test)]
mod tests;
