//! Finds out which message a reply means. It settles a message only if it can mean no other; all other replies go to
//! [`late_replies`](crate::outbound::late_replies), with what this connection knows about them.

use std::sync::Arc;

use ordo_client::proto::{AwaitingMessage, ReceiverHabits};
use ordo_hl7::ack::AckError;
use ordo_hl7::msh::is_blank;

use super::tables::{Outcome, Sent};
use super::{ConnectionId, InterfaceId, Machine, Output, Row, SENDERS_MAX};
use crate::config::Match;
use crate::outbound::header::Commit;
use crate::outbound::late_replies::{Hint, LateReply, Origin};
use crate::outbound::reply::{LENIENT, Reply, is_alike, mismatch};

impl Machine {
    /// Takes a frame, or the reason why some bytes are none.
    pub fn received(&mut self, id: ConnectionId, frame: Result<&[u8], String>) {
        let reply = frame.and_then(|frame| {
            Reply::read(frame, self.to.charset).map_err(|error| error.to_string())
        });
        let reply = match reply {
            Ok(reply) => reply,
            Err(why) => return self.ignore(id, why),
        };
        self.connection(id).replied_at = Some(self.now);
        if reply.is_lower_case && self.to.matching == Match::Strict {
            self.ignore(id, format!("{}; {LENIENT}", AckError::CodeInLowerCase));
            return self.pass_on(id, reply, None);
        }
        let (places, is_nameless) = self.candidates(id, &reply);
        let recent = &self.connections[&id].recent;
        let is_pending = |place: &&usize| recent[**place].is_pending() && reply.is_of_application();
        let is_in_flight = |place: &&usize| {
            let sent = &recent[**place];
            self.interfaces[sent.interface]
                .flight
                .as_ref()
                .is_some_and(|flight| flight.number == sent.flight && flight.late.is_none())
        };
        if let Some(&place) = places.iter().find(is_pending) {
            self.follow_up(id, place, reply, is_nameless);
        } else if let Some(&place) = places.iter().find(is_in_flight) {
            self.reply_in_flight(id, place, reply);
        } else if let [place] = places[..] {
            self.follow_up(id, place, reply, is_nameless);
        } else {
            let is_expected =
                !places.is_empty() || (self.receiver.commits && reply.is_of_application());
            if !is_expected {
                let why = match recent.back() {
                    Some(last) => mismatch(&reply, &last.job.header.id, self.to.matching),
                    None => "the receiver sent a reply before any message".to_owned(),
                };
                self.ignore(id, why);
            }
            self.pass_on(id, reply, None);
        }
    }

    /// Takes an application reply that came to a listener. It settles a message that the same system has committed.
    pub fn received_elsewhere(&mut self, reply: Reply) {
        let meant = self.interfaces.ids().filter_map(|id| {
            let commit = self.interfaces[id].flight.as_ref()?.commit.as_ref()?;
            (commit.query() == reply.query() && commit.replier == reply.replier).then_some(id)
        });
        if let [id] = meant.take(2).collect::<Vec<_>>()[..] {
            self.conclude(id, reply);
        }
    }

    /// Returns true if the receiver's replies show which of two senders they are for.
    pub(super) fn tells_apart(&self, one: u32, other: u32) -> bool {
        one != other
            && self.receiver.addressed.contains(&one)
            && self.receiver.addressed.contains(&other)
    }

    /// The places of the recent messages that a reply may mean, and true if it names none.
    fn candidates(&mut self, id: ConnectionId, reply: &Reply) -> (Vec<usize>, bool) {
        let connection = &self.connections[&id];
        let msa_2 = &reply.ack.control_id[..];
        let matching = self.to.matching;
        let named = |means: fn(&[u8], &[u8]) -> bool| -> Vec<usize> {
            let is_meant = |place: &usize| {
                !is_blank(msa_2) && means(msa_2, &connection.recent[*place].job.header.id)
            };
            (0..connection.recent.len()).filter(is_meant).collect()
        };
        let mut places = named(|msa_2, id| msa_2 == id);
        if places.is_empty() && matching != Match::Strict {
            places = named(is_alike);
        }
        let may_be_stray = self.receiver.commits && reply.is_of_application();
        if places.is_empty()
            && (matching == Match::Any || (matching == Match::Lenient && is_blank(msa_2)))
        {
            self.receiver.is_nameless |= !may_be_stray || is_blank(msa_2);
            let is_alone = connection.count == 1 && self.receiver.is_nameless;
            return (is_alone.then_some(0).into_iter().collect(), true);
        }
        if places.len() > 1 || may_be_stray {
            let names_sender =
                self.receiver.addresses_late || self.receiver.senders.contains(&reply.addressee);
            let is_for_other = |sent: &Sent| {
                let differs = reply.addressee != 0 && reply.addressee != sent.job.header.sender;
                self.tells_apart(reply.addressee, sent.job.header.sender)
                    || (differs && sent.is_addressed && names_sender)
            };
            places.retain(|place| !is_for_other(&connection.recent[*place]));
        }
        (places, false)
    }

    fn reply_in_flight(&mut self, id: ConnectionId, place: usize, reply: Reply) {
        let now = self.now;
        let connection = self.connections.get_mut(&id).expect("it has just received");
        let sent = &mut connection.recent[place];
        let owner = sent.interface;
        let Some(flight) = &mut self.interfaces[owner].flight else {
            return;
        };
        let header = &flight.job.header;
        let is_first = flight.commit.is_none();
        let stray = flight.provisional.take();
        flight.question = None;
        let is_provisional = is_first
            && ((header.asks_commit && self.receiver.commits)
                || (self.receiver.replies_later && ![0, header.sender].contains(&reply.addressee)))
            && reply.is_of_application()
            && !flight.is_reported;
        let is_open = reply.only_commits()
            && (header.commit == Commit::Waits
                || (header.commit == Commit::SettlesAlone && !flight.is_reported));
        if is_first {
            flight.since = Some(now);
        }
        if is_first && !is_provisional {
            sent.is_addressed = reply.addressee == header.sender && header.sender != 0;
            if sent.is_addressed && self.receiver.addressed.len() < SENDERS_MAX {
                self.receiver.addressed.insert(header.sender);
            }
            connection.answered_through = connection.answered_through.max(flight.number);
        }
        if is_provisional {
            flight.provisional = Some(reply);
        } else if is_open {
            flight.commit.get_or_insert(reply);
        } else {
            self.conclude(owner, reply);
        }
        if let Some(stray) = stray {
            self.pass_on(id, stray, None);
        }
        self.mark(Row::Interface(owner));
    }

    /// Takes the senders of the other messages that a provisional reply may mean.
    pub fn found_rivals(&mut self, id: InterfaceId, question: u64, senders: &[u32]) {
        let Some(interface) = self.interfaces.get_mut(id) else {
            return;
        };
        let flight = match &mut interface.flight {
            Some(flight) if flight.question == Some(question) => flight,
            _ => return,
        };
        let Some(reply) = &flight.provisional else {
            return;
        };
        let header = &flight.job.header;
        // The other message may have had this acceptance already.
        let is_repeated = header.asks_commit
            && !reply.is_rejection(&self.to)
            && self.receiver.addressed.contains(&reply.addressee);
        let is_for_other =
            reply.addressee != header.sender && (is_repeated || senders.contains(&reply.addressee));
        // If the next copy gets such a reply too, it is no coincidence.
        let is_doubtful = !senders.is_empty()
            && header.asks_commit
            && self.receiver.replies_later
            && *interface.doubted.get_or_insert(flight.number) == flight.number;
        if is_for_other || is_doubtful {
            flight.unrecognized =
                Some("the reply may mean another message with this control id".to_owned());
            self.pass_on_provisional(id);
            self.mark(Row::Interface(id));
        } else if let Some(reply) = flight.provisional.take() {
            self.conclude(id, reply);
        }
    }

    pub(super) fn pass_on_provisional(&mut self, id: InterfaceId) {
        if let Some(flight) = &mut self.interfaces[id].flight
            && let Some(reply) = flight.provisional.take()
        {
            let rival = Some(flight.job.header.sender);
            self.report_late(id, reply, None, rival);
        }
    }

    /// Settles a message, or keeps the reply until the cluster delivers the message again.
    fn conclude(&mut self, id: InterfaceId, reply: Reply) {
        let interface = &mut self.interfaces[id];
        if interface.job.is_some() {
            self.settle(id, Some(reply));
        } else if let Some(flight) = &mut interface.flight {
            flight.late = Some(reply);
            if flight.is_held {
                self.emit(Output::EndHold(id));
            }
        }
    }

    /// Takes a reply to a recent message that no longer waits for one.
    fn follow_up(&mut self, id: ConnectionId, place: usize, reply: Reply, is_certain: bool) {
        let is_rejection = reply.is_rejection(&self.to);
        let connection = self.connections.get_mut(&id).expect("it has just received");
        let header = &connection.recent[place].job.header;
        let is_twin = |sent: &&Sent| {
            sent.job.header.sender == header.sender && sent.job.header.id == header.id
        };
        let has_twin = connection.recent.iter().filter(is_twin).count() > 1;
        let sent = &mut connection.recent[place];
        let before = sent.outcome;
        let is_news = sent.digest != Some(reply.ack.digest)
            && match before {
                Outcome::Unanswered | Outcome::Refused => false,
                Outcome::Silent => true,
                Outcome::Committed => !reply.only_commits(),
                Outcome::Accepted | Outcome::RejectedLate => is_rejection,
            };
        let owner = sent.interface;
        let is_last = is_news && !reply.only_commits();
        let position = sent.job.position;
        let hint = Hint {
            message: AwaitingMessage {
                interface: self.interfaces[owner].name.to_string(),
                interface_id: position.interface_id.as_bytes().to_vec().into(),
                destination: self.to.destination.clone(),
                sequence: position.sequence,
                epoch: sent.job.epoch,
                awaited: if is_last { sent.awaited.take() } else { None },
                is_doubtful: false,
            },
            addressee: sent.is_addressed.then_some(sent.job.header.sender),
            is_certain,
            has_twin,
            is_news,
            was_committed: before == Outcome::Committed,
        };
        if !is_news {
            self.metrics.surplus_replies(&hint.message.interface, 1);
            if self.receiver.commits && reply.is_of_application() {
                self.pass_on(id, reply, Some(hint));
            }
            return;
        }
        sent.digest = Some(reply.ack.digest);
        sent.outcome = if is_rejection {
            Outcome::RejectedLate
        } else if reply.only_commits() {
            Outcome::Committed
        } else {
            Outcome::Accepted
        };
        self.receiver.answers_final |= sent.job.header.is_final;
        if hint.was_committed && !is_rejection {
            self.receiver.has_accepted(sent.begun_at);
        }
        self.receiver.addresses_late |= hint.addressee == Some(reply.addressee);
        let was_unasked = before == Outcome::Silent && sent.job.header.is_unasked;
        self.learn(ReceiverHabits {
            answers_unasked: Some(was_unasked && !is_rejection),
            replies_later: Some(hint.was_committed && !is_rejection),
        });
        let binding = self.interfaces[owner].binding;
        if is_last && binding.is_some_and(|binding| binding.sequence == position.sequence) {
            self.unbind(owner);
        }
        self.pass_on(id, reply, Some(hint));
    }

    fn pass_on(&mut self, id: ConnectionId, reply: Reply, hint: Option<Hint>) {
        let now = self.now;
        let connection = self.connection(id);
        if reply.is_of_application() && hint.as_ref().is_none_or(|hint| hint.is_news) {
            connection.replied_late_at = Some(now);
        }
        let last = connection.user;
        self.report_late(last, reply, hint, None);
    }

    fn report_late(
        &mut self,
        id: InterfaceId,
        reply: Reply,
        hint: Option<Hint>,
        rival: Option<u32>,
    ) {
        let origin = Origin {
            to: Arc::clone(&self.to),
            interface: Arc::clone(&self.interfaces[id].name),
        };
        self.receiver.was_awaited_in_vain &= hint.is_none();
        if hint.is_some() || !reply.only_commits() {
            self.emit(Output::Late(Box::new(LateReply {
                reply,
                origin: Some(origin),
                hint,
                is_resent: false,
                rival,
            })));
        }
    }

    /// Notes something that settles nothing. The receiver has answered, so it is not waited for as a slow one is.
    fn ignore(&mut self, id: ConnectionId, why: String) {
        let connection = self.connections.get_mut(&id).expect("it has just received");
        let user = connection.user;
        self.metrics.surplus_replies(&self.interfaces[user].name, 1);
        if !std::mem::replace(&mut connection.has_surplus, true) {
            log!(warn, self, user, %why,
                "ignoring a reply that settles no message; further ones on this connection are counted but not logged"
            );
        }
        if let Some(&last) = connection.awaiting.last()
            && let Some(flight) = &mut self.interfaces[last].flight
        {
            flight.unrecognized = Some(why);
            self.mark(Row::Interface(last));
        }
    }
}
