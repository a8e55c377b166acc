//! Messages sent on one connection, and which of them a reply means.
//!
//! A reply settles a message only if it can't mean any other message sent on the same connection, whether that one is
//! settled or not: a receiver may say everything twice, and the second time late. So every id that was sent is
//! remembered. A message whose id was sent before (or, with lenient matching, one like it) goes out on a connection of
//! its own. A reply that names no message can only be understood if a single message was sent.
//!
//! The last [`RECENT_MAX`] messages are kept here as they are. What was said of settled messages is in the receiver's
//! [history](super::sent_history), where a late reply also finds earlier ones, and those of other connections.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ordo_client::Position;
use ordo_hl7::ack::{AckCode, AckError, ReceivedAck, Verdict};
use ordo_hl7::msh::is_blank;

use super::expect::{Commit, Expect};
use super::sent_history::{Affinity, ConnectionHistory, Late, Place, Said};
use crate::config::Match;

/// Number of recent messages that a reply can settle.
const RECENT_MAX: usize = 64;
/// Characters of MSH-10 kept by receivers whose field has the length of versions before 2.7.
const CUT_CHARACTERS: usize = 20;

/// A receiver's reply to a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Acknowledgement {
    /// AA or CA.
    Accepted,
    /// AA or CA with a text, an ERR segment or further segments.
    Remarked { code: AckCode, text: String },
    /// AA or CA with an order control code that refuses an order.
    OrderRefused { code: AckCode, text: String },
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
            Verdict::Accept if ack.refuses_order => Self::OrderRefused { code, text },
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
    /// Name of its destination.
    pub(super) destination: Arc<str>,
    /// Permanent identity of the message.
    pub(super) position: Position,
    /// Epoch of the grant.
    pub(super) epoch: u64,
    /// Earlier tries that may have reached the receiver, as the cluster counts them.
    pub(super) repeats: u32,
}

/// A reply to a message that had already been settled as accepted, or a rejection that matches no message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Note {
    /// The message it is about, if that is known.
    pub(super) message: Option<Message>,
    /// It refuses the message, or an order in it.
    pub(super) is_rejection: bool,
    /// MSA-1.
    pub(super) code: AckCode,
    /// The receiver's own words.
    pub(super) text: String,
    /// The whole reply, which the inbox adds.
    pub(super) frame: Bytes,
}

impl Note {
    fn of(message: Option<Message>, ack: ReceivedAck) -> Self {
        Self {
            message,
            is_rejection: ack.is_rejection(),
            code: ack.code,
            text: ack.text,
            frame: Bytes::new(),
        }
    }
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
    /// It is an acknowledgement, but of no message that is known, for this reason.
    Unmatched(String, Note),
    /// It can't be understood, for this reason. Contains nothing of the message.
    Unrecognized(String),
}

/// The messages sent on one connection.
pub(super) struct SentMessages {
    matching: Match,
    history: ConnectionHistory,
    count: usize,
    /// Recent messages, oldest first.
    recent: VecDeque<Sent>,
    nameless: bool,
    /// The last reply was a CA.
    is_commit: bool,
}

struct Sent {
    position: Position,
    place: Place,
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
    /// The history says how.
    Settled,
    /// Sent again in another version.
    Replaced,
}

impl SentMessages {
    pub(super) fn new(matching: Match, history: ConnectionHistory) -> Self {
        Self {
            matching,
            history,
            is_commit: false,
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

    /// Returns true if the last reply was a CA.
    pub(super) fn is_commit(&self) -> bool {
        self.is_commit
    }

    /// Returns true if an application reply may still arrive for a message that was settled without one.
    pub(super) fn is_followed(&self) -> bool {
        self.history.has_pending()
    }

    /// The affinity that a recent message causes, if a commit or silence has settled it.
    pub(super) fn affinity(&self, position: Position, time: Duration) -> Option<Affinity> {
        let sent = self.recent.iter().rfind(|sent| sent.position == position)?;
        Some(self.history.affinity(sent.place, time)).filter(Affinity::holds)
    }

    /// Returns true if a reply to a message with this MSH-10 could be distinguished from those to all others sent here.
    pub(super) fn can_tell(&self, id: &[u8]) -> bool {
        if is_blank(id) {
            return self.count == 0;
        }
        let place = self.place(id);
        self.recent.iter().all(|sent| sent.place != place) && !self.history.contains(place)
    }

    /// Records a message that was sent.
    pub(super) fn sent(&mut self, message: Message, id: &[u8], expect: Expect) {
        let place = self.place(id);
        self.history.sent(place, &message, id);
        self.count += 1;
        // An operator may have edited a message under way, MSH-10 included: replies to the earlier version no longer count.
        let versions = self.recent.iter_mut();
        for before in versions.filter(|sent| sent.position == message.position) {
            before.state = State::Replaced;
        }
        if self.recent.len() == RECENT_MAX {
            // One that is owed a reply stays: that reply may end a hold.
            let is_owed = |sent: &Sent| matches!(sent.state, State::Out | State::Committed);
            let oldest = self.recent.iter().position(|sent| !is_owed(sent));
            self.recent.remove(oldest.unwrap_or(0));
        }
        self.recent.push_back(Sent {
            position: message.position,
            place,
            id: id.to_vec(),
            expect,
            state: State::Out,
            commit: Acknowledgement::Accepted,
        });
    }

    /// Records that a message counts as accepted, without an application reply. Returns what its CA said, if any.
    pub(super) fn take_for_accepted(&mut self, position: Position) -> Acknowledgement {
        let mut newest_first = self.recent.iter_mut().rev();
        let Some(sent) = newest_first.find(|sent| sent.position == position) else {
            return Acknowledgement::Accepted;
        };
        sent.state = State::Settled;
        self.history
            .settled(sent.place, Said::taken(sent.expect.follows));
        sent.commit.clone()
    }

    /// Finds the meaning of a reply, and remembers it.
    pub(super) fn receive(&mut self, reply: &[u8]) -> Reply {
        let (read, is_lower_case) = match ReceivedAck::read(reply) {
            Err(AckError::CodeInLowerCase) => (ReceivedAck::read_in_any_case(reply), true),
            read => (read, false),
        };
        let mut ack = match read {
            Ok(ack) => ack,
            Err(error) => return Reply::Unrecognized(error.to_string()),
        };
        self.is_commit = ack.code == AckCode::CommitAccept;
        if ack.code.verdict() == Verdict::Accept && !ack.remark.is_empty() {
            ack.text = if ack.text.is_empty() {
                ack.remark.clone()
            } else {
                format!("{} ({})", ack.text, ack.remark)
            };
        }
        if is_lower_case && self.matching == Match::Strict {
            let why = format!(
                "{}; match = \"lenient\" would accept it",
                AckError::CodeInLowerCase
            );
            return Reply::Unmatched(why, Note::of(None, ack));
        }
        let id = &ack.control_id;
        let is_of_application = !ack.code.as_str().starts_with('C');
        let recent = self.meant(id, is_of_application);
        let own = recent
            .map(|at| self.recent[at].place)
            .or_else(|| self.earlier(id));
        // Unless a CA has to come first, the first reply to a message is its own.
        let is_first = |sent: &Sent| {
            sent.state == State::Out
                && (sent.expect.consents || sent.expect.commit != Commit::Settles)
        };
        if is_of_application
            && !is_blank(id)
            && !recent.is_some_and(|at| is_first(&self.recent[at]))
            && own.is_some_and(|place| self.history.doubts(place))
        {
            let why = "the reply may be meant for an earlier message with the same MSH-10";
            return Reply::Unmatched(why.to_owned(), Note::of(None, ack));
        }
        if let Some(at) = recent.filter(|at| self.recent[*at].state != State::Settled) {
            return self.settle(at, ack);
        }
        let place = own.or_else(|| self.history.unique(id).filter(|_| !is_blank(id)));
        match place.and_then(|place| self.history.follow(place, &ack)) {
            Some(Late::Follows(message)) => Reply::Follows(Note::of(Some(message), ack)),
            Some(Late::Repeated) => Reply::Repeated,
            None => Reply::Unmatched(self.mismatch(id), Note::of(None, ack)),
        }
    }

    /// Applies a reply to a recent message that is not settled.
    fn settle(&mut self, at: usize, ack: ReceivedAck) -> Reply {
        let sent = &mut self.recent[at];
        let only_commits = ack.code == AckCode::CommitAccept && !ack.refuses_order;
        match sent.state {
            State::Out if only_commits && sent.expect.commit != Commit::Settles => {
                sent.state = State::Committed;
                sent.commit = ack.into();
                Reply::Commits(sent.position)
            }
            State::Committed if only_commits => Reply::Repeated,
            State::Out | State::Committed => {
                sent.state = State::Settled;
                self.history
                    .settled(sent.place, Said::of(&ack, sent.expect.follows));
                match ack.into() {
                    Acknowledgement::Accepted => Reply::Settles(sent.position, sent.commit.clone()),
                    more => Reply::Settles(sent.position, more),
                }
            }
            State::Settled | State::Replaced => Reply::Repeated,
        }
    }

    /// Finds the only recent message that a reply with this MSA-2 can mean.
    fn meant(&mut self, msa_2: &[u8], is_of_application: bool) -> Option<usize> {
        let named = |means: fn(&[u8], &[u8]) -> bool| {
            let is_meant = |sent: &Sent| !is_blank(&sent.id) && means(msa_2, &sent.id);
            self.recent.iter().rposition(is_meant)
        };
        let exact = named(|msa_2, id| msa_2 == id);
        if exact.is_some() || self.matching == Match::Strict {
            return exact;
        }
        // An MSA-2 that means nothing may equal an earlier id by chance, so only one that is owed a reply takes precedence.
        if is_of_application && !is_blank(msa_2) && self.history.is_owed(msa_2) {
            return None;
        }
        let alike = named(is_alike);
        if alike.is_some()
            || self.earlier(msa_2).is_some()
            || (self.matching == Match::Lenient && !is_blank(msa_2))
        {
            return alike;
        }
        self.nameless = true;
        (self.count == 1).then_some(0)
    }

    /// Finds the message of this connection, before the recent ones, that a reply with this MSA-2 names.
    fn earlier(&self, msa_2: &[u8]) -> Option<Place> {
        let place = self.place(msa_2);
        if is_blank(msa_2) || self.recent.iter().any(|sent| sent.place == place) {
            return None;
        }
        let may_be_cut = String::from_utf8_lossy(trimmed(msa_2)).chars().count() <= CUT_CHARACTERS;
        let is_named = if may_be_cut {
            self.history.contains(place)
        } else {
            self.history.has_id(place, msa_2) || self.history.has_id(place, trimmed(msa_2))
        };
        is_named.then_some(place)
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

    /// The place in the history, which is the same for ids which this matching can't tell apart.
    fn place(&self, id: &[u8]) -> Place {
        let compared = match self.matching {
            Match::Strict => id,
            Match::Lenient | Match::Any => {
                let id = trimmed(id);
                trimmed(&id[..id.len().min(CUT_CHARACTERS)])
            }
        };
        self.history.place(compared)
    }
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
