//! Records which senders are refused and which get through, for the gateway's periodic report to the cluster.
//!
//! Many senders may share an IP address, so the address identifies a sender only as a last resort. The sender of a
//! message is identified by MSH-3, MSH-4 and the interface. The sender of a TLS handshake is identified by the name in
//! its certificate.

use std::net::SocketAddr;

use ordo_client::Refusal;
use ordo_hl7::ack::AckVerdict;
use ordo_server::tls::TlsPort;
use ordo_tls::{
    AcceptedSecurity, Certificate, HandshakeFailureCause, Io, with_presented_certificate,
};
use ordo_wire::request::quoted;

use super::answer::asks_reply;
use super::verdicts::{InboundMessageResult, StageVerdict};
use super::{InboundListener, IngestSink};
use crate::config::ListenerReplies;
use crate::report::{PartnerCertificates, WarningSubject};

/// A single repeat also comes from a sender that never reads, as after a lost connection.
const REPEATS_OF_WAITING_SENDER: usize = 2;
/// The digits of a time with minutes, such as 202601050800.
const TIME_DIGITS_MIN: usize = 12;

impl<K: IngestSink> InboundListener<K> {
    /// Performs the TLS handshake. On failure, records the refused connection for the gateway's report and returns
    /// `None`.
    pub(super) async fn handshake(
        &self,
        port: &TlsPort,
        stream: Box<dyn Io>,
        peer: SocketAddr,
    ) -> Option<(Box<dyn Io>, AcceptedSecurity)> {
        let (accepted, presented) =
            with_presented_certificate(port.accept(stream, Some(peer))).await;
        // Do not report the failures that health checks cause.
        if let Err(error) = &accepted
            && !matches!(
                error.cause,
                HandshakeFailureCause::Probe
                    | HandshakeFailureCause::Closed
                    | HandshakeFailureCause::Timeout
            )
        {
            self.report_refused_connection(peer, presented.as_ref(), &error.to_string());
        }
        accepted.ok()
    }

    pub(super) fn report_refused_connection(
        &self,
        peer: SocketAddr,
        certificate: Option<&Certificate>,
        reason: &str,
    ) {
        let name = certificate.map(|it| quoted(PartnerCertificates::name_of(it)) + " ");
        let text = format!(
            "the connections of sender {}at {} to listener {} are refused: {reason}",
            name.unwrap_or_default(),
            peer.ip(),
            self.interface
        );
        self.sender_problems
            .refused(self.connection_subject(peer, certificate), text);
    }

    pub(super) fn report_connection(&self, peer: SocketAddr, session: &AcceptedSecurity) {
        let certificate = session.certificate.as_deref();
        self.sender_problems.passed(|| {
            [
                self.connection_subject(peer, None),
                self.connection_subject(peer, certificate),
            ]
        });
        if let Some(certificate) = &session.certificate {
            self.partners.record_sender(&self.interface, certificate);
        }
    }

    /// Records for the gateway's report that the gateway has refused a message, and whether a reply tells the sender
    /// so.
    pub(super) fn report_refusal(
        &self,
        payload: &[u8],
        peer: SocketAddr,
        verdict: AckVerdict,
        reason: &str,
    ) {
        let (sender, who) = self.identify_sender(payload, peer);
        let text = format!("the last refusal of {who}: {reason}");
        let is_told = self.messages.replies == ListenerReplies::Always
            || self.habits.is_waiting(sender)
            || (self.parse_for_reply(payload))
                .map_or(true, |message| asks_reply(&message, verdict));
        if is_told {
            self.sender_problems.refused(sender, text);
        } else {
            self.sender_problems.refused_silently(sender, text);
        }
    }

    /// Records a refused message that gets no reply. Returns true if it has been repeated so often that its sender may be
    /// waiting for one.
    pub(super) fn report_unanswered_refusal(&self, payload: &[u8], peer: SocketAddr) -> bool {
        let (sender, who) = self.identify_sender(payload, peer);
        let text = format!("{who} repeats a refused message, which requests no reply");
        let bytes = WarningSubject::of(&[payload]);
        self.sender_problems.repeated(sender, bytes, text) > REPEATS_OF_WAITING_SENDER
    }

    /// Records for the gateway's report that a sender closed its connection with replies unread. Its system then
    /// discards what it has not sent yet, and the sender does not notice.
    pub(super) fn report_reset(&self, payload: &[u8], peer: SocketAddr) {
        let (sender, who) = self.identify_sender(payload, peer);
        let text = format!(
            "{who} closed its connection without reading its replies, so its last messages may not have arrived; have \
             it read them, or send MSH-15 NE to a listener with replies = \"as_requested\""
        );
        if self.warnings.may_warn(&self.interface) {
            tracing::warn!("{text}");
        }
        self.sender_problems.refused_silently(sender, text);
    }

    /// Records for the gateway's report that a sender's reply is delayed because the cluster refuses the gateway's
    /// credentials or role.
    pub(super) fn report_denial(&self, payload: &[u8], peer: SocketAddr, denial: &Refusal) {
        let (sender, who) = self.identify_sender(payload, peer);
        let text = format!(
            "{who} waits, because the cluster denies the gateway: {}",
            denial.text
        );
        self.sender_problems.refused(sender, text);
    }

    /// Records a stored message for the gateway's report, before any wait for a stage. The message counts as getting
    /// through, unless it repeats a control id and gets no reply, or a stage has already rejected it. A stage's first
    /// rejection is not reported, because the cluster knows of it.
    ///
    /// Returns true if the message has been repeated so often that its sender may be waiting for a reply.
    pub(super) fn report_stored(
        &self,
        payload: &[u8],
        peer: SocketAddr,
        message: &InboundMessageResult,
        is_answered: bool,
    ) -> bool {
        match message.stored_as {
            Some((id, sequence)) if message.is_duplicate && !is_answered => {
                let (sender, who) = self.identify_sender(payload, peer);
                let text = format!("{who} repeats sequence {sequence}, which requests no reply");
                let id = WarningSubject::of(&[id.as_bytes()]);
                self.sender_problems.repeated(sender, id, text.clone());
                // A heartbeat with a new time is a duplicate too, and a reply to a sender that never reads does harm.
                let bytes = WarningSubject::of(&[payload]);
                return self.sender_problems.repeated(sender, bytes, text)
                    >= REPEATS_OF_WAITING_SENDER;
            }
            // Only the sender knows whether these are new messages, or retries that are stamped anew.
            Some((_, sequence)) if message.has_reused_id && !is_answered => {
                let (sender, who) = self.identify_sender(payload, peer);
                let text = format!(
                    "{who} repeats a message with other timestamps, and each copy is delivered, last as sequence {sequence}"
                );
                let runs =
                    payload.chunk_by(|one, other| one.is_ascii_digit() == other.is_ascii_digit());
                let timeless: Vec<_> = runs
                    .filter(|run| !run[0].is_ascii_digit() || run.len() < TIME_DIGITS_MIN)
                    .collect();
                self.sender_problems
                    .repeated(sender, WarningSubject::of(&timeless), text);
            }
            Some((_, sequence)) if matches!(message.verdict, StageVerdict::Rejected(_)) => {
                let (sender, who) = self.identify_sender(payload, peer);
                let text = format!("{who} repeats sequence {sequence}, which a stage has rejected");
                self.sender_problems.refused(sender, text);
            }
            _ => self.sender_problems.passed(|| {
                [
                    self.identify_sender(payload, peer).0,
                    self.identify_sender(&[], peer).0,
                ]
            }),
        }
        false
    }

    fn connection_subject(
        &self,
        peer: SocketAddr,
        certificate: Option<&Certificate>,
    ) -> WarningSubject {
        let address = peer.ip().to_canonical().to_string();
        let name = certificate.map_or(address.as_str(), PartnerCertificates::name_of);
        WarningSubject::of(&[b"connection", self.interface.as_bytes(), name.as_bytes()])
    }

    /// Identifies the sender of a message. Returns the sender's hash and a human-readable description that contains no
    /// message content.
    pub(super) fn identify_sender(
        &self,
        payload: &[u8],
        peer: SocketAddr,
    ) -> (WarningSubject, String) {
        let address = peer.ip().to_canonical().to_string();
        let Ok(message) = self.parse_for_reply(payload) else {
            let subject = WarningSubject::of(&[self.interface.as_bytes(), address.as_bytes()]);
            return (
                subject,
                format!("the sender at {address} on listener {}", self.interface),
            );
        };
        let msh = message.msh();
        let interface = self.router.name_of(&msh);
        let subject = WarningSubject::of(&[interface.as_bytes(), msh.field(3), msh.field(4)]);
        let place = match interface.as_str() {
            "" => format!("listener {}", self.interface),
            name => format!("interface {name}"),
        };
        (subject, format!("the sender at {address} on {place}"))
    }
}
