//! The connection to one receiver, and what is received on it.
//!
//! One message is out at a time. What a reply means is for [`sent_messages`](super::sent_messages) to say and what
//! settles a message for [`expect`](super::expect); here is where and for how long replies are listened to:
//!
//! - What has arrived is read before a message is written, so that a reply that settles it began after its last byte,
//!   and a connection that the receiver has closed, or is about to, is noticed.
//! - A receiver that is slow is given `ack_ms_max`, on the same connection. One that sent something which can't be taken
//!   is given `ack_ms`: it has answered.
//! - The connection is kept after that, and listened to: a reply that comes until the message would be sent again
//!   settles it in place of that, and ends a hold. What is sent again goes out on a new connection, since nobody could
//!   tell the replies to the one from those to the other.
//! - A connection is given up only where it ended or broke the framing.
//!
//! A message to which the receiver need not reply ([`Expect::consents`]) is listened to for a short while: a reply counts,
//! since many receivers acknowledge everything; an end of the connection means unavailable.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use ordo_client::{Position, ReceiverReply};
use ordo_hl7::ack::AckCode;
use ordo_hl7::msh::{Msh, MshError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::dial::{Dial, Tcp};
use super::expect::{Commit, Expect};
use super::inbox::{HeadState, Inbox, MllpSession, Read, UNBOUNDED};
use super::late_replies::LateQueue;
use super::sent_history::{Affinity, PENDING_MAX};
use super::sent_messages::{Acknowledgement, Message, Reply, SentMessages};
use crate::config::{ConnectionUse, Match, OutboundConfig, SendConfig};
use crate::connection::WriteError;
use crate::tls::TlsClient;

/// Most frames read before a message is sent; a receiver that has sent more is talking to itself. Late replies count
/// apart, since those to a whole backlog may come at once.
const AHEAD_MAX: usize = 256;
/// Multiple of `silence` for which the next application reply is waited for before a connection is replaced.
const PARTING_SILENCES: u32 = 10;

/// Result of trying to deliver a message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SendOutcome {
    /// The receiver settled the message, by a reply or by its silence.
    Acknowledged(Acknowledgement),
    /// The message can't be sent at all.
    Unsendable { reason: String },
    /// Nothing that settles the message. `sent`: it may have reached the receiver.
    Nothing { reason: String, sent: bool },
    /// The receiver took the message (CA) and owes the application's reply. It is not sent again.
    Unanswered { reason: String },
}

/// The connection to one receiver.
pub(super) struct ReceiverClient<D: Dial = Tcp> {
    dial: D,
    to: SendConfig,
    limits: OutboundConfig,
    session: Option<MllpSession<D::Stream>>,
    inbox: Inbox,
    hasher: RandomState,
    /// Bytes of a message may have been written since the last delivery began.
    written: bool,
    /// Its interfaces could send their next messages on other connections.
    pub(super) is_pooled: bool,
    stop: CancellationToken,
}

/// Limits of the wait for a reply.
struct AckTimer {
    begin: Instant,
    deadline: Instant,
    /// Latest time to which the deadline is extended while nothing arrives.
    last: Instant,
}

/// Counts the frames that are read before a message is sent.
#[derive(Default)]
struct Ahead {
    late: usize,
    others: usize,
}

impl ReceiverClient<Tcp> {
    pub(super) fn to(
        to: &SendConfig,
        tls: Option<Arc<TlsClient>>,
        limits: OutboundConfig,
        late: Arc<LateQueue>,
    ) -> Self {
        let dial = Tcp {
            sockets: Arc::clone(&late.shared.sockets),
            address: to.address.clone(),
            limit: limits.connect,
            tls,
        };
        Self::new(dial, to, limits, late)
    }
}

impl<D: Dial> ReceiverClient<D> {
    fn new(dial: D, to: &SendConfig, limits: OutboundConfig, late: Arc<LateQueue>) -> Self {
        Self {
            dial,
            to: to.clone(),
            limits,
            session: None,
            inbox: Inbox::new(to.clone(), late),
            hasher: RandomState::new(),
            written: false,
            is_pooled: false,
            stop: CancellationToken::new(),
        }
    }

    /// Waits for no application any longer than `silence` once `stop` is cancelled: that its reply is owed has to be
    /// reported before the gateway ends.
    pub(super) fn until(mut self, stop: CancellationToken) -> Self {
        self.stop = stop;
        self
    }

    /// Sends a message, unless it is already out, and returns what the receiver made of it. If the future is dropped
    /// after `begin`, the connection is closed. Nothing is sent before `begin` has finished: connecting may take so long that
    /// another consumer holds the grant by then.
    pub(super) async fn deliver(
        &mut self,
        message: Message,
        payload: &Bytes,
        begin: impl Future<Output = ()>,
    ) -> SendOutcome {
        self.written = false;
        self.inbox.interface = Arc::clone(&message.interface);
        let position = message.position;
        let msh = match readable(payload, &self.to) {
            Ok(msh) => msh,
            Err(error) => {
                let reason = format!("the message can't be sent over MLLP: {error}");
                return SendOutcome::Unsendable { reason };
            }
        };
        let expect = Expect::of(&msh, self.to.awaits);
        let digest = self.hasher.hash_one(payload);
        self.catch_up().await;
        match self.inbox.state(position, digest) {
            None => self.inbox.forget(position),
            Some(HeadState::Out) => {}
            Some(HeadState::Committed) if self.inbox.is_resumed(&message) => {
                self.inbox.forget(position);
            }
            Some(HeadState::Committed) => return self.wait_on(position, expect).await,
            Some(HeadState::Settled(_)) => {}
        }
        if let Some(acknowledgement) = self.inbox.take_settled(position) {
            return SendOutcome::Acknowledged(acknowledgement);
        }
        if let Err(reason) = self.connect_for(msh.field(10)).await {
            let sent = false;
            return SendOutcome::Nothing { reason, sent };
        }
        // The connection stays if this is dropped for want of a leader: late replies may be due on it.
        begin.await;
        let mut session = self.session.take().expect("it is connected");
        if let Err(reason) = self.listen_first(&mut session).await {
            return self.lost(&session, reason, false);
        }
        // Last chance before it is sent again.
        if let Some(acknowledgement) = self.inbox.take_settled(position) {
            self.session = Some(session);
            return SendOutcome::Acknowledged(acknowledgement);
        }
        let begun = Instant::now();
        self.written = true;
        match session.connection.write(payload, self.limits.ack).await {
            Ok(()) => {}
            Err(error @ WriteError::Unframable { .. }) => {
                self.session = Some(session);
                let reason = error.to_string();
                return SendOutcome::Unsendable { reason };
            }
            Err(error) => {
                if self.to.tls.is_some() && matches!(error, WriteError::Io(_)) {
                    // The receiver may have refused the handshake before it closed the connection.
                    let _ = timeout(self.limits.silence, session.read()).await;
                }
                // No receiver takes a frame without its end as a message.
                return self.lost(&session, error.to_string(), false);
            }
        }
        self.inbox.sent(&message, digest, expect);
        session.sent_messages.sent(message, msh.field(10), expect);
        let timer = match expect.consents {
            true => AckTimer::of(Instant::now(), self.limits.silence, self.limits.silence),
            false => AckTimer::of(begun, self.limits.ack, self.limits.ack_max),
        };
        let outcome = self.listen(&mut session, position, expect, timer).await;
        self.keep(session, &outcome).await;
        outcome
    }

    /// Returns true if a connection is open and listened to.
    pub(super) fn is_open(&self) -> bool {
        self.session.is_some()
    }

    /// Returns true if a reply may still arrive on the connection.
    pub(super) fn is_owed_a_reply(&self) -> bool {
        let is_unsettled = !self.inbox.heads.is_empty();
        self.session
            .as_ref()
            .is_some_and(|it| is_unsettled || it.sent_messages.is_followed())
    }

    /// Returns true if the unsettled message of this interface has got a reply here, or still can. Otherwise forgets it.
    pub(super) fn keeps_unsettled(&mut self, position: Position) -> bool {
        if !self.is_open() && self.inbox.is_out(position) {
            self.inbox.heads.remove(&position.interface_id);
        }
        self.inbox.heads.contains_key(&position.interface_id)
    }

    /// Returns true if another connection of the pool should take a message: this one has never answered its last try
    /// or anything else, or would have to be replaced while other interfaces are bound to it.
    pub(super) async fn passes_on(&mut self, position: Position, payload: &[u8]) -> bool {
        if self.inbox.heads.contains_key(&position.interface_id) {
            self.catch_up().await;
            let is_out = self.inbox.is_out(position);
            self.session
                .take_if(|it| is_out && it.replied.is_none() && it.sent_messages.count() == 1);
            return is_out && self.session.is_none();
        }
        self.session.as_mut().is_some_and(|session| {
            (!self.inbox.heads.is_empty() || session.next_affinity_end().is_some())
                && readable(payload, &self.to)
                    .is_ok_and(|msh| !session.sent_messages.can_tell(msh.field(10)))
        })
    }

    /// Keeps a pool's connection for the interface of a message that was settled without the application's reply.
    pub(super) fn begin_affinity(&mut self, position: Position) -> Option<Affinity> {
        let session = self.session.as_mut().filter(|_| self.is_pooled)?;
        let affinity = session
            .sent_messages
            .affinity(position, self.limits.affinity)?;
        session.next_affinity_end();
        session
            .affinities
            .insert(position.interface_id, affinity.clone());
        Some(affinity)
    }

    /// What is known of a message whose delivery was dropped, for `reason`.
    pub(super) fn given_up(&self, position: Position, reason: &str) -> SendOutcome {
        match self.inbox.is_owed(position) {
            true => unanswered("and had not answered when its delivery was given up"),
            false => SendOutcome::Nothing {
                reason: reason.to_owned(),
                sent: self.written,
            },
        }
    }

    /// Notes that the cluster is asked to hold a message until an operator decides; `repeats` as its delivery says.
    pub(super) fn held(&mut self, position: Position, repeats: u32) {
        self.inbox.held(position, repeats);
    }

    /// Messages that were settled since this was asked last.
    pub(super) fn take_settled(&mut self) -> Vec<Position> {
        std::mem::take(&mut self.inbox.settled)
    }

    /// What the cluster has to know of the reply behind the last delivery's outcome; `None` for a plain AA, and
    /// if the message is not settled.
    pub(super) fn take_reply(&mut self, outcome: &SendOutcome) -> Option<ReceiverReply> {
        use Acknowledgement::{Accepted, Error, OrderRefused, Outage, Rejected, Remarked};
        let (frame, mut reply) = (self.inbox.last_frame.take(), ReceiverReply::default());
        reply.is_late = !self.written;
        reply.is_rejection = matches!(outcome, SendOutcome::Acknowledged(OrderRefused { .. }));
        match outcome {
            SendOutcome::Nothing { .. } | SendOutcome::Unanswered { .. } => return None,
            SendOutcome::Unsendable { .. } => reply.is_absent = true,
            SendOutcome::Acknowledged(Accepted) if self.inbox.last_is_commit => {
                reply.code = AckCode::CommitAccept.as_str().to_owned();
            }
            SendOutcome::Acknowledged(Accepted) => reply.is_absent = frame.is_none(),
            // The remark may be that of a CA which a plain AA has followed.
            SendOutcome::Acknowledged(Remarked { .. }) if !self.inbox.last_is_commit => {
                reply.code = AckCode::ApplicationAccept.as_str().to_owned();
                reply.body = frame.unwrap_or_default();
            }
            SendOutcome::Acknowledged(
                Remarked { code, .. }
                | OrderRefused { code, .. }
                | Error { code, .. }
                | Rejected { code, .. }
                | Outage { code, .. },
            ) => (reply.code, reply.body) = (code.as_str().to_owned(), frame.unwrap_or_default()),
        }
        (reply != ReceiverReply::default()).then_some(reply)
    }

    /// Closes the connection, if there is one. Many receivers reply only on the connection that brought the message, so it
    /// is first listened to for as long as pending application replies keep coming. Keeping it beside the next one would
    /// block the receivers that serve only one.
    pub(super) async fn close(&mut self) {
        self.close_idle(Instant::now()).await;
    }

    /// Like [`Self::close_idle`], but pending replies have `affinity` more: the next message could overtake them.
    pub(super) async fn evict(&mut self, since: Instant) -> bool {
        self.close_idle(since + self.limits.affinity).await
    }

    /// Like [`Self::close`], for a connection that has been silent since a time. Returns true if it is still owed a reply.
    pub(super) async fn close_idle(&mut self, since: Instant) -> bool {
        let Some(session) = &mut self.session else {
            return false;
        };
        let silence = self.limits.silence;
        let patience = if self.inbox.has_waited_in_vain {
            silence
        } else {
            silence * PARTING_SILENCES
        };
        let mut until = since + patience;
        let mut stops = false;
        while session.sent_messages.is_followed() {
            if self.stop.is_cancelled() {
                until = until.max(session.next_affinity_end().unwrap_or(until));
            }
            let read = tokio::select! {
                biased;
                () = self.stop.cancelled(), if !stops && !session.has_late_replies && !self.is_pooled => {
                    stops = true;
                    until = until.min(Instant::now() + silence);
                    continue;
                }
                read = read_until(session, until) => read,
            };
            self.inbox.has_waited_in_vain |= read.is_none();
            match read.and_then(|read| self.inbox.take(session, read)) {
                Some(Reply::Follows(_)) => until = until.max(Instant::now() + patience),
                Some(_) => {}
                None => break,
            }
        }
        let is_owed = self.is_owed_a_reply();
        if let Some(session) = self.session.take() {
            session.connection.close().await;
        }
        is_owed
    }

    /// Takes the number of replies that settled nothing.
    pub(super) fn take_surplus(&mut self) -> u64 {
        std::mem::take(&mut self.inbox.surplus)
    }

    /// Listens between messages; returns where the connection ended, or after a reply that is late or settles a
    /// message. Never returns where there is no connection. Loses nothing when dropped.
    pub(super) async fn watch(&mut self) {
        loop {
            let Some(session) = &mut self.session else {
                return std::future::pending().await;
            };
            let far = Instant::now() + UNBOUNDED;
            let read = timeout_at(session.close_at.unwrap_or(far), session.read()).await;
            match read.ok().and_then(|read| self.inbox.take(session, read)) {
                Some(Reply::Follows(_) | Reply::Settles(..)) => return,
                Some(_) => {}
                None => {
                    tracing::debug!("the idle connection to the receiver ended");
                    self.session = None;
                    return;
                }
            }
        }
    }

    /// Reads everything that has arrived since, and notices an ended connection. A receiver that closed the last one
    /// shortly after its reply is given a moment to do so again: it would never read anything written meanwhile.
    async fn catch_up(&mut self) {
        // Lets the runtime notice what has arrived.
        yield_now().await;
        let mut ahead = Ahead::default();
        while ahead.is_within_limits() {
            let Some(session) = &mut self.session else {
                return;
            };
            let read = match session.read().now_or_never() {
                Some(read) => read,
                None if !session.connection.has_begun() && !self.inbox.closes => return,
                None => match timeout(self.limits.silence, session.read()).await {
                    Ok(read) => read,
                    // A reply has begun and does not end.
                    Err(_) if session.connection.has_begun() => break,
                    Err(_) => {
                        self.inbox.closes = false;
                        return;
                    }
                },
            };
            let reply = self.inbox.take(session, read);
            ahead.count(reply.as_ref());
            if reply.is_none() {
                self.session = None;
            }
        }
        if let Some(session) = &mut self.session {
            session.spent = true;
        }
    }

    /// Keeps the present connection if replies to a message with this MSH-10 could be distinguished from all others
    /// on it, else opens a new one.
    async fn connect_for(&mut self, id: &[u8]) -> Result<(), String> {
        if let Some(session) = &mut self.session {
            let alone = self.inbox.nameless || self.to.connection == ConnectionUse::PerMessage;
            let is_used = session.sent_messages.count() > 0;
            if !session.spent && session.sent_messages.can_tell(id) && !(alone && is_used) {
                return Ok(());
            }
            // The interfaces that are bound to it would continue on the new one.
            let since = Instant::now();
            while let Some(until) = session.next_affinity_end().filter(|_| !alone) {
                let read = self
                    .stop
                    .run_until_cancelled(read_until(session, until))
                    .await;
                if let Some(read) = read.ok_or("the gateway is stopping")?
                    && self.inbox.take(session, read).is_none()
                {
                    break;
                }
            }
            let last_reply = session.replied.map_or(since, |it| it.max(since));
            if since.elapsed() > self.limits.silence {
                tracing::warn!(interface = &*self.inbox.interface, address = self.to.address, waited = ?since.elapsed(), "a retry or a repeated MSH-10 needed a new connection, and waited for the interfaces that were bound to the old one; if that is frequent, use connections = \"each\"");
            }
            if self.close_idle(last_reply).await && self.is_pooled && !alone {
                tracing::warn!(
                    address = self.to.address,
                    "replaced a connection on which the receiver may still have replied"
                );
            }
        }
        let stream = self.dial.dial().await?;
        let history = self.inbox.late.shared.history.connect(&self.to.address);
        let sent_messages = SentMessages::new(self.to.matching, history);
        self.session = Some(MllpSession::new(
            stream,
            sent_messages,
            self.limits.frame_end,
        ));
        Ok(())
    }

    /// Reads unsolicited replies, so that they are not taken for the reply to the next message.
    async fn listen_first(&mut self, session: &mut MllpSession<D::Stream>) -> Result<(), String> {
        yield_now().await;
        let mut ahead = Ahead::default();
        while ahead.is_within_limits() {
            let Some(read) = session.read().now_or_never() else {
                return Ok(());
            };
            if let Read::End(reason) = read {
                return Err(
                    reason.unwrap_or_else(|| "the receiver closed the connection".to_owned())
                );
            }
            ahead.count(self.inbox.take(session, read).as_ref());
        }
        Err("the receiver keeps sending unsolicited data".to_owned())
    }

    /// Decides about the connection after a message: keep it, or close it now or later.
    async fn keep(&mut self, mut session: MllpSession<D::Stream>, outcome: &SendOutcome) {
        if session.ended {
            return;
        }
        if self.to.connection == ConnectionUse::PerMessage
            && matches!(outcome, SendOutcome::Acknowledged(_))
        {
            if !session.sent_messages.is_followed() {
                return session.connection.close().await;
            }
            session.close_at = Some(Instant::now() + self.limits.ack);
        }
        self.session = Some(session);
    }

    /// Says what a message is worth that was committed in an earlier try, which was not reported to the cluster.
    async fn wait_on(&mut self, position: Position, expect: Expect) -> SendOutcome {
        if expect.commit == Commit::Waits {
            return unanswered("and has not answered since");
        }
        let Some(mut session) = self.session.take() else {
            self.inbox.forget(position);
            return SendOutcome::Acknowledged(Acknowledgement::Accepted);
        };
        let silence = self.limits.silence;
        let timer = AckTimer::of(Instant::now(), silence, silence);
        let outcome = self.listen(&mut session, position, expect, timer).await;
        self.keep(session, &outcome).await;
        outcome
    }

    /// Listens until the message is settled or the time is up.
    async fn listen(
        &mut self,
        session: &mut MllpSession<D::Stream>,
        position: Position,
        expect: Expect,
        mut timer: AckTimer,
    ) -> SendOutcome {
        let mut unrecognized: Option<String> = None;
        let mut stops = false;
        loop {
            let hurries = !stops && self.inbox.is_owed(position);
            let read = tokio::select! {
                biased;
                read = read_until(session, timer.deadline) => read,
                () = self.stop.cancelled(), if hurries => {
                    stops = true;
                    let silence = self.limits.silence;
                    timer = AckTimer::of(Instant::now(), silence, silence);
                    continue;
                }
            };
            let reply = match read {
                Some(Read::End(reason)) => {
                    session.ended = true;
                    self.inbox.take(session, Read::End(None));
                    let reason = reason.unwrap_or_else(|| closed(unrecognized));
                    return self.ended(session, position, expect, reason);
                }
                Some(read) => self.inbox.take(session, read),
                None => {
                    let is_slow = unrecognized.is_none() && self.inbox.is_out(position);
                    if is_slow && !expect.consents && timer.extend() {
                        self.log_waiting(position, &timer);
                        continue;
                    }
                    return self.overdue(session, position, expect, unrecognized, &timer);
                }
            };
            if let Some(acknowledgement) = self.inbox.take_settled(position) {
                return SendOutcome::Acknowledged(acknowledgement);
            }
            match reply {
                Some(Reply::Commits(of)) if of == position => {
                    let wait = match expect.commit {
                        Commit::Settles | Commit::SettlesAlone => self.limits.silence,
                        Commit::Waits => self.limits.ack,
                    };
                    timer = AckTimer::of(Instant::now(), wait, wait);
                }
                Some(Reply::Unrecognized(why) | Reply::Unmatched(why, _)) => {
                    unrecognized = Some(why)
                }
                _ => {}
            }
        }
    }

    fn log_waiting(&self, position: Position, timer: &AckTimer) {
        let SendConfig {
            destination,
            address,
            ..
        } = &self.to;
        let interface = &*self.inbox.interface;
        let (sequence, until) = (position.sequence, timer.deadline - timer.begin);
        tracing::warn!(
            interface,
            destination,
            address,
            sequence,
            ?until,
            "no acknowledgement yet; still waiting"
        );
    }

    /// Result for a connection that ended while the message was waiting.
    fn ended(
        &mut self,
        session: &mut MllpSession<D::Stream>,
        position: Position,
        expect: Expect,
        reason: String,
    ) -> SendOutcome {
        match self.inbox.is_out(position) {
            true => self.lost(session, reason, true),
            false if expect.commit == Commit::Waits => unanswered("and has closed the connection"),
            false => self.taken(session, position),
        }
    }

    /// Result for a connection that ended without a reply. A receiver that refused the handshake has read nothing.
    fn lost(&self, session: &MllpSession<D::Stream>, reason: String, sent: bool) -> SendOutcome {
        match &session.refusal {
            Some(error) => SendOutcome::Nothing {
                reason: self.dial.handshake_failed(error),
                sent: false,
            },
            None => SendOutcome::Nothing { reason, sent },
        }
    }

    /// Result if nothing settled the message in time.
    fn overdue(
        &mut self,
        session: &mut MllpSession<D::Stream>,
        position: Position,
        expect: Expect,
        unrecognized: Option<String>,
        timer: &AckTimer,
    ) -> SendOutcome {
        let waited = timer.deadline - timer.begin;
        match self.inbox.is_out(position) {
            true if expect.consents => self.taken(session, position),
            true => {
                session.spent |= self.to.matching != Match::Strict;
                let reason = match unrecognized {
                    Some(unrecognized) => {
                        format!("{unrecognized}; nothing else arrived within {waited:?}")
                    }
                    None => format!("no acknowledgement within {waited:?}"),
                };
                SendOutcome::Nothing { reason, sent: true }
            }
            false if expect.commit == Commit::Waits => {
                unanswered(&format!("and has not answered within {waited:?}"))
            }
            false => self.taken(session, position),
        }
    }

    /// Counts the message as accepted, though no application said so.
    fn taken(&mut self, session: &mut MllpSession<D::Stream>, position: Position) -> SendOutcome {
        self.inbox.forget(position);
        SendOutcome::Acknowledged(session.sent_messages.take_for_accepted(position))
    }
}

impl Ahead {
    fn count(&mut self, reply: Option<&Reply>) {
        match reply {
            Some(Reply::Follows(_) | Reply::Unmatched(..) | Reply::Repeated) => self.late += 1,
            _ => self.others += 1,
        }
    }

    fn is_within_limits(&self) -> bool {
        self.late < PENDING_MAX && self.others < AHEAD_MAX
    }
}

impl AckTimer {
    fn of(begin: Instant, wait: Duration, longest: Duration) -> Self {
        Self {
            begin,
            deadline: begin + wait,
            last: begin + longest.max(wait),
        }
    }

    /// Doubles the wait, up to the longest; returns false once that is reached.
    fn extend(&mut self) -> bool {
        let waited = self.deadline - self.begin;
        if self.deadline >= self.last {
            return false;
        }
        self.deadline = (self.deadline + waited).min(self.last);
        true
    }
}

/// The next that comes before `deadline`. That is looked at each time: a receiver that never stops talking would be
/// listened to for ever.
async fn read_until<S>(session: &mut MllpSession<S>, deadline: Instant) -> Option<Read>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    match Instant::now() < deadline {
        true => timeout_at(deadline, session.read()).await.ok(),
        false => None,
    }
}

fn unanswered(what: &str) -> SendOutcome {
    let reason = format!(
        "committed, unanswered: the receiver committed the message (CA) {what}; it is not resent automatically"
    );
    SendOutcome::Unanswered { reason }
}

fn closed(unrecognized: Option<String>) -> String {
    match unrecognized {
        Some(unrecognized) => format!("{unrecognized}; then the receiver closed the connection"),
        None => "the receiver closed the connection without an acknowledgement".to_owned(),
    }
}

/// Reads the header of a message whose reply can be matched: by its MSH-10, or without one if the setting allows that.
fn readable<'a>(payload: &'a [u8], to: &SendConfig) -> Result<Msh<'a>, MshError> {
    let msh = Msh::scan_in(payload, to.charset)?;
    match to.matching {
        Match::Strict => msh.check_alignment().and(msh.control_id()).map(|_| msh),
        Match::Lenient | Match::Any => Ok(msh),
    }
}

#[cfg(test)]
mod tests;
