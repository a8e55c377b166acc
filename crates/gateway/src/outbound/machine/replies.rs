//! Matches each reply to a message on the same connection. A reply settles the message in flight only if it cannot
//! refer to another message. All other replies go to [`late_replies`](crate::outbound::late_replies), with the evidence
//! that the connection provides.

use std::mem::replace;
use std::sync::Arc;

use ordo_client::proto::ReceiverHabits;
use ordo_hl7::ack::{AckError, AckVerdict};
use ordo_hl7::msh::is_blank;

use super::tables::{ConnectionPhase, FlightPhase, WriteOutcome, WrittenMessage};
use super::{ConnectionId, InterfaceId, RowId, SENDERS_MAX, SendAction, SendMachine};
use crate::config::{ReplyMatching, SettlingReply};
use crate::outbound::header::{CommitEffect, OutgoingHeader};
use crate::outbound::late_replies::{LateReply, MatchEvidence, MatchHint, ReplySource};
use crate::outbound::reply::{
    LENIENT, MllpReply, describe_mismatch, matches_leniently, significant_part,
};
use crate::outbound::socket::SocketEnd;

impl SendMachine {
    /// Handles a frame from the receiver. Among the connection's recent messages to which the reply may refer, the
    /// first rule that fits decides:
    ///
    /// 1. An application reply goes to the oldest message that is already delivered and may still get one.
    /// 2. Otherwise the reply goes to the oldest message in flight.
    /// 3. Otherwise it is a further reply to the only candidate.
    /// 4. With no candidate or several, the reply is passed on to be matched through the cluster.
    ///
    /// For example, messages 7 and 8 have the same control id. Message 7 was delivered by a CA, and message 8 is in
    /// flight. An AA then belongs to message 7, and a CA to message 8.
    pub fn on_frame(&mut self, id: ConnectionId, frame: &[u8]) {
        let to = self.last_to(&self.connections[&id]);
        let matching = to.matching;
        let commits = self.commits(to);
        let reply = match MllpReply::read(frame, to.charset) {
            Ok(reply) => reply,
            Err(error) => return self.ignore_frame(id, error.to_string(), false),
        };
        self.connection(id).replied_at = Some(self.now);
        if reply.is_lower_case && matching == ReplyMatching::Strict {
            let why = format!("{}; {LENIENT}", AckError::CodeInLowerCase);
            self.ignore_frame(id, why, reply.is_plain_acceptance());
            return self.pass_on(id, reply, None);
        }
        let (places, is_nameless) = self.candidates(id, &reply);
        let recent = &self.connections[&id].recent;
        let is_pending =
            |sent: &WrittenMessage| sent.may_get_late_reply() && reply.is_of_application();
        let is_in_flight = |sent: &WrittenMessage| {
            let interface = &self.interfaces[sent.interface];
            interface.is_current_flight(sent)
                && !matches!(interface.progress(), Some(FlightPhase::Answered(_)))
        };
        let first = |is_meant: &dyn Fn(&WrittenMessage) -> bool| {
            places.iter().find(|place| is_meant(&recent[**place]))
        };
        let evidence = |place: usize| {
            let sender = |place: usize| recent[place].job.header.sender_hash;
            let is_twin = |other: &usize| *other != place && sender(*other) == sender(place);
            match places.len() {
                _ if is_nameless => MatchEvidence::Certain,
                1 if self.receiver.stray_replies_until < Some(self.now) => MatchEvidence::Unbroken,
                _ if places.iter().any(is_twin) => MatchEvidence::Ambiguous,
                _ => MatchEvidence::Likely,
            }
        };
        if let Some(&place) = first(&is_pending) {
            self.on_late_reply(id, place, evidence(place), reply);
        } else if let Some(&place) = first(&is_in_flight) {
            self.on_reply_in_flight(id, place, reply);
        } else if let [place] = places[..] {
            self.on_late_reply(id, place, evidence(place), reply);
        } else {
            let is_expected = !places.is_empty() || (commits && reply.is_of_application());
            if !is_expected {
                let why = match recent.back() {
                    Some(last) => describe_mismatch(&reply, &last.job.header, matching),
                    None => "the receiver sent a reply before any message".to_owned(),
                };
                self.ignore_frame(id, why, reply.is_plain_acceptance());
            }
            if places.is_empty() {
                self.confirm_presumed_by_id(id, &reply);
            }
            self.pass_on(id, reply, None);
        }
    }

    /// Handles a frame that arrived during a write that then failed. A rejection that unambiguously refers to the
    /// partly written message settles that message. Any other frame is handled as usual.
    pub(super) fn on_frame_during_write(&mut self, id: ConnectionId, frame: &[u8]) {
        let connection = &self.connections[&id];
        if let Some(sent) = &connection.writing
            && self.interfaces[sent.interface].is_current_flight(sent)
            && let to = &sent.job.header.to
            && let Ok(reply) = MllpReply::read(frame, to.charset)
            && reply.verdict(to) != AckVerdict::Accept
        {
            let is_named = |sent: &WrittenMessage| reply.may_name(&sent.job.header);
            let is_rival =
                |earlier: &WrittenMessage| earlier.may_get_late_reply() && is_named(earlier);
            let is_meant = is_named(sent) || to.matching == ReplyMatching::Any;
            if is_meant && !connection.recent.iter().any(is_rival) {
                let owner = sent.interface;
                self.connection(id).answered_through = sent.flight;
                return self.settle_or_keep_reply(owner, reply);
            }
        }
        self.on_frame(id, frame);
    }

    /// Handles an application reply that arrived at a listener. With `await = "application"`, the reply settles a
    /// waiting message if exactly one such message got a commit (CA) from the same system, with the same control id and
    /// addressee.
    pub fn on_listener_reply(&mut self, reply: MllpReply) {
        let meant = self.interfaces.iter().filter_map(|(id, interface)| {
            let commit = interface.flight.as_ref()?.commit.as_ref()?;
            (commit.query() == reply.query() && commit.replier == reply.replier).then_some(id)
        });
        if let [id] = meant.take(2).collect::<Vec<_>>()[..]
            && self.to(id).awaits == Some(SettlingReply::Application)
        {
            self.settle_or_keep_reply(id, reply);
        }
    }

    /// Returns true if the receiver may put the same control id into its replies to two messages.
    pub(super) fn have_confusable_ids(&self, one: &OutgoingHeader, other: &OutgoingHeader) -> bool {
        let matching = other.to.matching;
        if matching == ReplyMatching::Strict {
            return one.id == other.id;
        }
        // Until the receiver is seen to truncate control ids to their first component, `A^1` and `A^2` count as
        // different. But `A` and `A^1` never do, because a reply with `A` could refer to either. Unless `match` is set,
        // the same goes for a truncation to 20 characters.
        let may_share = |part: fn(&OutgoingHeader) -> &[u8], is_truncating: bool| {
            let is_whole = |header: &OutgoingHeader| part(header) == header.id.trim_ascii();
            part(one) == part(other) && (is_truncating || is_whole(one) || is_whole(other))
        };
        let receiver = &self.receiver;
        let cuts_length = receiver.truncates_to_length || matching != ReplyMatching::Unambiguous;
        may_share(|header| significant_part(&header.id), cuts_length)
            || may_share(
                OutgoingHeader::first_component,
                receiver.truncates_to_component,
            )
    }

    /// Returns true if two sender hashes differ and the receiver has addressed replies to both, so that a reply shows
    /// which sender it is for.
    pub(super) fn distinguishes_senders(&self, one: u32, other: u32) -> bool {
        let addressed = &self.receiver.addressed;
        one != other && addressed.contains(&one) && addressed.contains(&other)
    }

    /// Returns the indexes in the connection's `recent` of the messages to which a reply may refer, oldest first. The
    /// flag is true if the reply names no known control id and the `match` setting allows that.
    fn candidates(&mut self, id: ConnectionId, reply: &MllpReply) -> (Vec<usize>, bool) {
        let connection = &self.connections[&id];
        let msa_2 = &reply.ack.control_id[..];
        let matching = self.last_to(connection).matching;
        let recent = &connection.recent;
        let named = |means: fn(&[u8], &[u8]) -> bool| -> Vec<usize> {
            let is_meant =
                |place: &usize| !is_blank(msa_2) && means(msa_2, &recent[*place].job.header.id);
            (0..recent.len()).filter(is_meant).collect()
        };
        let mut places = named(|msa_2, id| msa_2 == id);
        let is_inexact = places.is_empty() && matching != ReplyMatching::Strict && !is_blank(msa_2);
        // Set if MSA-2 is a truncated control id: whether the receiver was known to truncate in that way. From now on,
        // the choice of a connection (`fit`) treats control ids that it would truncate alike as confusable.
        let mut was_cut_expected = None;
        if is_inexact {
            places = named(matches_leniently);
            let is_padded =
                |place: &usize| recent[*place].job.header.id.trim_ascii() == msa_2.trim_ascii();
            if !places.is_empty() && !places.iter().any(is_padded) {
                was_cut_expected = Some(replace(&mut self.receiver.truncates_to_length, true));
            }
        }
        if is_inexact && places.is_empty() {
            let is_cut =
                |place: &usize| recent[*place].job.header.first_component() == msa_2.trim_ascii();
            places = (0..recent.len()).filter(is_cut).collect();
            if !places.is_empty() {
                was_cut_expected = Some(replace(&mut self.receiver.truncates_to_component, true));
            }
            let is_unanswered =
                |place: &&usize| recent[**place].outcome == WriteOutcome::Unanswered;
            if was_cut_expected == Some(false) && places.iter().filter(is_unanswered).count() > 1 {
                return (Vec::new(), false);
            }
        }
        let may_be_stray = self.commits(self.last_to(connection)) && reply.is_of_application();
        let needs_no_id = matching == ReplyMatching::Any
            || (matching == ReplyMatching::Lenient && is_blank(msa_2));
        if places.is_empty() && needs_no_id {
            self.receiver.omits_control_id |= !may_be_stray || is_blank(msa_2);
            let is_alone = connection.messages_written == 1 && self.receiver.omits_control_id;
            return (is_alone.then_some(0).into_iter().collect(), true);
        }
        if places.len() > 1 || may_be_stray {
            let names_sender =
                self.receiver.addresses_late || self.receiver.senders.contains(&reply.addressee);
            let is_for_other = |sent: &WrittenMessage| {
                let differs =
                    reply.addressee != 0 && reply.addressee != sent.job.header.sender_hash;
                self.distinguishes_senders(reply.addressee, sent.job.header.sender_hash)
                    || (differs && sent.is_addressed && names_sender)
            };
            places.retain(|place| !is_for_other(&recent[*place]));
        }
        // A truncated id must fit only one message. Once the truncation is expected, messages that have had a reply do
        // not count, because `fit` has waited for any duplicate of that reply.
        if let Some(was_expected) = was_cut_expected
            && matching == ReplyMatching::Unambiguous
        {
            let is_rival = |place: &&usize| {
                !was_expected || recent[**place].flight > connection.answered_through
            };
            if places.iter().filter(is_rival).count() > 1 {
                return (Vec::new(), false);
            }
        }
        // If a message was resent because its application reply is overdue, only the copy remains a candidate for this
        // reply.
        if let Some(&newest) = places.last() {
            let is_replaced = |sent: &WrittenMessage| {
                sent.interface == recent[newest].interface
                    && sent.may_get_late_reply()
                    && sent.begun_at + self.limits.ack_max <= self.now
            };
            places.retain(|place| *place == newest || !is_replaced(&recent[*place]));
        }
        (places, false)
    }

    /// Handles a reply that matches the message in flight at index `place` of the connection's `recent`.
    ///
    /// The reply usually settles the message, with two exceptions. A CA keeps the message waiting if an application
    /// reply may or must follow. An application reply is treated as ambiguous if a commit should have come first, or if
    /// it is addressed to another sender, because it may be a late reply to another message with the same control id.
    fn on_reply_in_flight(&mut self, id: ConnectionId, place: usize, reply: MllpReply) {
        let to = &self.connections[&id].recent[place].job.header.to;
        let commits = self.commits(to);
        let replies_later = self.replies_later(to);
        let connection = self.connections.get_mut(&id).expect("it has just received");
        let sent = &mut connection.recent[place];
        let owner = sent.interface;
        let Some(flight) = &mut self.interfaces[owner].flight else {
            return;
        };
        let header = &flight.job.header;
        let is_first = flight.commit.is_none();
        let stray = match &flight.progress {
            FlightPhase::Doubted { reply, .. } => Some(reply.clone()),
            _ => None,
        };
        let is_doubted = is_first
            && ((header.asks_commit && commits)
                || (replies_later && ![0, header.sender_hash].contains(&reply.addressee)))
            && reply.is_of_application()
            && !flight.is_reported();
        let is_open = reply.only_commits()
            && (header.commit_effect == CommitEffect::Waits
                || (header.commit_effect == CommitEffect::SettlesAlone && !flight.is_reported()));
        if is_first && !is_doubted {
            sent.is_addressed = reply.addressee == header.sender_hash && header.sender_hash != 0;
            if sent.is_addressed && self.receiver.addressed.len() < SENDERS_MAX {
                self.receiver.addressed.insert(header.sender_hash);
            }
            connection.answered_through = connection.answered_through.max(flight.number);
        }
        if is_doubted {
            let question = None;
            flight.progress = FlightPhase::Doubted { reply, question };
            flight.waiting_since = self.now;
        } else if !is_open {
            self.settle_or_keep_reply(owner, reply);
        } else if is_first {
            flight.commit = Some(reply);
            flight.waiting_since = self.now;
            if !flight.is_reported() {
                flight.progress = FlightPhase::Committed;
            }
        }
        if let Some(stray) = stray {
            self.pass_on(id, stray, None);
        }
        self.mark(RowId::Interface(owner));
    }

    /// Handles the result of lookup number `asked` for an ambiguous application reply. `senders` has the sender hashes
    /// of the other messages to which the reply may refer.
    ///
    /// The reply settles the message in flight unless there is evidence that it belongs to another message. In that
    /// case it is passed on as a late reply, and the message keeps waiting.
    pub fn on_rivals_found(&mut self, id: InterfaceId, asked: u64, senders: &[u32]) {
        if !self.interfaces.contains(id) {
            return;
        }
        let replies_later = self.replies_later(self.to(id));
        let interface = &mut *self.interfaces[id];
        let Some(flight) = &interface.flight else {
            return;
        };
        let reply = match &flight.progress {
            FlightPhase::Doubted { reply, question } if *question == Some(asked) => reply.clone(),
            _ => return,
        };
        let header = &flight.job.header;
        // The reply may be a second acceptance of another sender's message, which the cluster no longer lists as
        // awaiting a reply.
        let is_repeated = header.asks_commit
            && !reply.is_rejection(&header.to)
            && self.receiver.addressed.contains(&reply.addressee);
        let is_for_other = reply.addressee != header.sender_hash
            && (is_repeated || senders.contains(&reply.addressee));
        // Only one try of a message treats an ambiguous reply as another message's. If the repeat gets an ambiguous
        // reply too, that reply is taken as the message's own.
        let is_doubtful = !senders.is_empty()
            && header.asks_commit
            && replies_later
            && *interface.tries.doubted_flight.get_or_insert(flight.number) == flight.number;
        if !is_for_other && !is_doubtful {
            return self.settle_or_keep_reply(id, reply);
        }
        self.pass_on_doubted(id);
        if self.last_connection(id).is_none() {
            self.interrupt_flight(id, &SocketEnd::Closed);
        }
        self.mark(RowId::Interface(id));
    }

    /// Passes on an ambiguous reply as a late reply to some other message, so that the message in flight keeps waiting
    /// for its own reply.
    pub(super) fn pass_on_doubted(&mut self, id: InterfaceId) {
        if let Some(flight) = &mut self.interfaces[id].flight
            && let FlightPhase::Doubted { reply, .. } = &flight.progress
        {
            let mut late = LateReply::new(reply.clone());
            let why = "the reply may mean another message with this control id";
            let unrecognized = Some(why.to_owned());
            flight.progress = FlightPhase::Written { unrecognized };
            late.rival_sender = Some(flight.job.header.sender_hash);
            self.report_late(id, late);
        }
    }

    /// Settles an interface's message with `reply`. If the try was already reported as failed, keeps the reply until
    /// the cluster redelivers the message, and ends any hold on it.
    fn settle_or_keep_reply(&mut self, id: InterfaceId, reply: MllpReply) {
        let interface = &mut self.interfaces[id];
        if interface.job.is_some() {
            self.settle(id, Some(reply));
        } else if let Some(flight) = &mut interface.flight {
            let before = replace(&mut flight.progress, FlightPhase::Answered(reply));
            if let FlightPhase::Held = before {
                self.emit(SendAction::EndHold(id));
            }
        }
    }

    /// Marks an interface's last try as withdrawn, because the cluster no longer wants the message delivered. A reply
    /// to that try is still recorded in the message's history.
    pub(super) fn mark_flight_withdrawn(&mut self, id: InterfaceId) {
        let Some(flight) = &self.interfaces[id].flight else {
            return;
        };
        let Some(connection) = self.connections.get_mut(&flight.connection) else {
            return;
        };
        // If the application reply is required and missing, a CA alone does not show that the receiver still reads the
        // connection, so the connection takes no further message.
        let is_unfiled = flight.job.header.commit_effect == CommitEffect::Waits
            && !matches!(flight.progress, FlightPhase::Answered(_));
        if is_unfiled && connection.phase == ConnectionPhase::Open {
            connection.phase = ConnectionPhase::Spent;
            self.marked.push_back(RowId::Connection(flight.connection));
        }
        let mut written = connection
            .recent
            .iter_mut()
            .chain(&mut connection.writing)
            .enumerate();
        let Some((place, sent)) = written.find(|(_, sent)| sent.flight == flight.number) else {
            return;
        };
        sent.is_withdrawn = true;
        if let FlightPhase::Answered(reply) = &flight.progress {
            self.on_late_reply(
                flight.connection,
                place,
                MatchEvidence::Unbroken,
                reply.clone(),
            );
        }
    }

    /// Handles a reply to a message that is no longer in flight, at index `place` of the connection's `recent`. Updates
    /// the message's outcome, learns from the reply, and passes it on as a late reply with that message as the likely
    /// match.
    fn on_late_reply(
        &mut self,
        id: ConnectionId,
        place: usize,
        evidence: MatchEvidence,
        reply: MllpReply,
    ) {
        let connection = self.connections.get_mut(&id).expect("it has just received");
        let sent = &mut connection.recent[place];
        let is_rejection = reply.is_rejection(&sent.job.header.to);
        let before = sent.outcome;
        let is_news = sent.digest != Some(reply.ack.digest)
            && match before {
                WriteOutcome::Unanswered => sent.is_withdrawn,
                WriteOutcome::Refused => false,
                WriteOutcome::Silent => true,
                WriteOutcome::Committed => !reply.only_commits(),
                WriteOutcome::Processed => is_rejection,
            };
        let owner = sent.interface;
        let is_last = is_news && !reply.only_commits();
        let position = sent.job.position;
        let flight = sent.flight;
        let awaited = if is_last { sent.awaited.take() } else { None };
        let hint = MatchHint {
            message: sent.job.awaiting(&self.interfaces[owner].name, awaited),
            addressee: sent.is_addressed.then_some(sent.job.header.sender_hash),
            evidence,
            adds_to_history: is_news,
            was_committed: before == WriteOutcome::Committed,
            is_withdrawn: sent.is_withdrawn,
        };
        if !is_news {
            self.metrics.surplus_replies(&hint.message.interface, 1);
            if self.commits(self.to(owner)) && reply.is_of_application() {
                self.pass_on(id, reply, Some(hint));
            }
            return;
        }
        sent.digest = Some(reply.ack.digest);
        sent.outcome = if is_last {
            WriteOutcome::Processed
        } else {
            WriteOutcome::Committed
        };
        self.receiver.addresses_late |= hint.addressee == Some(reply.addressee);
        if hint.was_committed && !is_rejection {
            self.address.note_acceptance(sent.begun_at);
        }
        if reply.is_plain_acceptance() && before == WriteOutcome::Silent {
            let header = sent.job.header.clone();
            self.learn_from_acceptance(&header);
        } else if reply.is_plain_acceptance() && hint.was_committed {
            self.learn(ReceiverHabits {
                replies_later: Some(true),
                ..Default::default()
            });
        }
        self.confirm_presumed(flight);
        let binding = self.interfaces[owner].binding;
        if is_last && binding.is_some_and(|binding| binding.sequence == position.sequence) {
            self.unbind(owner);
        }
        self.pass_on(id, reply, Some(hint));
    }

    /// Forwards a reply that arrived on a connection, to be matched with a message through the cluster. `hint` is the
    /// likely message.
    fn pass_on(&mut self, id: ConnectionId, reply: MllpReply, hint: Option<MatchHint>) {
        if reply.is_of_application() && hint.as_ref().is_none_or(|hint| hint.adds_to_history) {
            self.connection(id).replied_late_at = Some(self.now);
            self.mark(RowId::Connection(id));
        }
        let mut late = LateReply::new(reply);
        late.hint = hint;
        self.report_late(self.connections[&id].last_interface, late);
    }

    fn report_late(&mut self, id: InterfaceId, mut late: LateReply) {
        let hint = late.hint.as_ref();
        self.receiver.has_reply_wait_expired &= hint.is_none();
        if late.reply.is_of_application() && !hint.is_some_and(|hint| hint.adds_to_history) {
            self.expect_replies_on_any_connection();
        }
        if hint.is_some() || !late.reply.only_commits() {
            late.source = Some(ReplySource {
                to: Arc::clone(self.to(id)),
                interface: Arc::clone(&self.interfaces[id].name),
            });
            self.emit(SendAction::Late(Box::new(late)));
        }
    }

    /// Counts a frame that settles no message, and logs the first such frame of each connection. The receiver is
    /// evidently not just slow, so the newest waiting message times out after `ack_ms` instead of `ack_ms_max`.
    pub fn ignore_frame(&mut self, id: ConnectionId, why: String, is_acceptance: bool) {
        let connection = self.connections.get_mut(&id).expect("it has just received");
        let user = connection.last_interface;
        self.metrics.surplus_replies(&self.interfaces[user].name, 1);
        connection.ignored_frames += 1;
        if connection.ignored_frames == 1 {
            log!(warn, self, user, %why,
                "ignoring a reply that settles no message; further ones on this connection are counted but not logged"
            );
        }
        if let Some(&last) = connection.awaiting.last()
            && let Some(flight) = &mut self.interfaces[last].flight
            && let FlightPhase::Written { unrecognized } = &mut flight.progress
        {
            *unrecognized = Some(why);
            flight.may_be_accepted |= is_acceptance;
            self.mark(RowId::Interface(last));
        }
    }
}
