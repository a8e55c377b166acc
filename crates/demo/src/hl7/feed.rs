//! The simulated hospital: sends the orders over MLLP, one at a time on each interface, and resends any that get no
//! reply.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use futures_util::future::try_join_all;
use futures_util::{SinkExt, StreamExt};
use ordo_client::Uuid;
use ordo_gateway::mllp::{MllpCodec, PAYLOAD_BYTES_MAX};
use ordo_hl7::ack::{AckMode, AckVerdict, ReceivedAck};
use ordo_hl7::msh::Msh;
use ordo_tls::{Connector, Io};
use tokio::net::TcpStream;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval_at, sleep, timeout};
use tokio_util::codec::Framed;

use super::follower::DemoEvent;
use super::identities::GATEWAY_HOST;
use super::messages::DemoMessage;

/// Timeout for a reply, after which the message is sent again on a new connection.
const REPLY_MAX: Duration = Duration::from_secs(15);
/// How long to wait for a refusal when the message's acknowledgment mode asks for no reply on success. Silence for this
/// long counts as acceptance.
const SILENCE: Duration = Duration::from_millis(500);
/// Timeout for sending one message, including all retries.
const TRY_MAX: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How the gateway replied to the messages that the hospital sent on one interface.
#[derive(Clone, Debug, Default)]
pub struct FeedOutcome {
    /// Indexes of the accepted messages in sending order, excluding duplicates of an earlier message.
    pub accepted: Vec<usize>,
    /// Number of accepted messages that have the same id as an earlier message.
    pub repeated: u64,
    /// Number of messages answered with an error.
    pub refused: u64,
    /// Number of refused messages whose cause was a final rejection by a stage. Unlike other refused messages, these
    /// were assigned a sequence.
    pub rejected: u64,
}

/// The gateway's HL7 acknowledgment of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GatewayReply {
    /// The message was accepted (HL7 code AA or CA).
    Accepted,
    /// The message was refused (HL7 code AE, AR, CE or CR).
    Refused {
        /// The HL7 acknowledgment code (MSA-1).
        code: String,
        /// The reason that the acknowledgment gives.
        text: String,
    },
}

/// Sends the messages of every interface, at a total of `rate` per second, and counts the replies in `tally`.
pub async fn run(
    messages: &[Vec<DemoMessage>],
    endpoints: &[SocketAddr],
    tls: Option<&Connector>,
    rate: f64,
    tally: &watch::Sender<u64>,
    events: &UnboundedSender<DemoEvent>,
) -> Result<Vec<FeedOutcome>> {
    let period = Duration::from_secs_f64(endpoints.len() as f64 / rate);
    let interfaces = endpoints.iter().enumerate().map(|(index, address)| {
        // Stagger the interfaces' start times, so that their sends are spread evenly over a period.
        let first =
            tokio::time::Instant::now() + period.mul_f64(index as f64 / endpoints.len() as f64);
        let mut pace = interval_at(first, period);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut line = ReconnectingMllpClient {
            address: *address,
            tls,
            connection: None,
        };
        async move {
            let mut fed = FeedOutcome::default();
            let mut known = HashSet::new();
            for (place, message) in messages[index].iter().enumerate() {
                pace.tick().await;
                send_event(
                    events,
                    DemoEvent::Sent {
                        index,
                        place,
                        at: Instant::now(),
                    },
                );
                let reply = line.send(message).await?;
                send_event(
                    events,
                    DemoEvent::Answered {
                        index,
                        place,
                        at: Instant::now(),
                        reply: reply.clone(),
                    },
                );
                fed.record_reply(place, message.id, &reply, &mut known);
                tally.send_modify(|answered| *answered += 1);
            }
            anyhow::Ok(fed)
        }
    });
    try_join_all(interfaces).await
}

fn send_event(events: &UnboundedSender<DemoEvent>, event: DemoEvent) {
    // Sending fails only after the demo has ended and dropped the receiver.
    let _ = events.send(event);
}

impl FeedOutcome {
    fn record_reply(
        &mut self,
        place: usize,
        id: Option<Uuid>,
        reply: &GatewayReply,
        known: &mut HashSet<Option<Uuid>>,
    ) {
        match reply {
            GatewayReply::Accepted if known.insert(id) => self.accepted.push(place),
            GatewayReply::Accepted => self.repeated += 1,
            GatewayReply::Refused { text, .. } => {
                self.refused += 1;
                if text.starts_with("rejected: ") && known.insert(id) {
                    self.rejected += 1;
                }
            }
        }
    }

    /// Returns the number of messages sent, whether accepted or refused.
    pub fn sent(&self) -> u64 {
        self.accepted.len() as u64 + self.repeated + self.refused
    }
}

/// An MLLP connection that is reopened when it breaks.
struct ReconnectingMllpClient<'a> {
    address: SocketAddr,
    tls: Option<&'a Connector>,
    connection: Option<Framed<Box<dyn Io>, MllpCodec>>,
}

impl ReconnectingMllpClient<'_> {
    async fn send(&mut self, message: &DemoMessage) -> Result<GatewayReply> {
        let tries = async {
            loop {
                if let Some(reply) = self.try_send(message).await {
                    return reply;
                }
                self.connection = None;
                sleep(RETRY_PAUSE).await;
            }
        };
        match timeout(TRY_MAX, tries).await {
            Ok(reply) => Ok(reply),
            Err(_) => bail!(
                "{} got no acknowledgment from {} within {} s",
                message.label,
                self.address,
                TRY_MAX.as_secs()
            ),
        }
    }

    /// Makes one attempt to send a message. Returns `None` if the outcome is unknown, in which case the caller must
    /// resend.
    async fn try_send(&mut self, message: &DemoMessage) -> Option<GatewayReply> {
        if self.connection.is_none() {
            let stream = TcpStream::connect(self.address).await.ok()?;
            stream.set_nodelay(true).ok()?;
            let stream: Box<dyn Io> = match self.tls {
                None => Box::new(stream),
                Some(tls) => match tls.connect(stream, GATEWAY_HOST).await {
                    Ok((stream, _)) => stream,
                    Err(error) => {
                        tracing::warn!(%error, "a TLS handshake with the gateway failed");
                        return None;
                    }
                },
            };
            self.connection = Some(Framed::new(stream, MllpCodec::new(PAYLOAD_BYTES_MAX)));
        }
        let connection = self.connection.as_mut()?;
        connection.send(message.payload.clone()).await.ok()?;
        let mode = Msh::scan(&message.payload).map_or(AckMode::Original, |msh| AckMode::of(&msh));
        let is_answered = mode.code(AckVerdict::Accept).is_some();
        let limit = if is_answered { REPLY_MAX } else { SILENCE };
        let reply = match timeout(limit, connection.next()).await {
            Ok(reply) => reply?.ok()?,
            Err(_) if is_answered => return None,
            Err(_) => return Some(GatewayReply::Accepted),
        };
        let ack = ReceivedAck::read(&reply).ok()?;
        Some(match ack.code.verdict() {
            AckVerdict::Accept => GatewayReply::Accepted,
            AckVerdict::Error | AckVerdict::Reject => GatewayReply::Refused {
                code: ack.code.as_str().to_owned(),
                text: ack.text,
            },
        })
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_repeated_message_is_not_accepted_twice() {
        let mut fed = FeedOutcome::default();
        let mut known = HashSet::new();
        let refused = GatewayReply::Refused {
            code: "AE".into(),
            text: String::new(),
        };
        fed.record_reply(
            0,
            Some(Uuid::from_u128(1)),
            &GatewayReply::Accepted,
            &mut known,
        );
        fed.record_reply(
            1,
            Some(Uuid::from_u128(1)),
            &GatewayReply::Accepted,
            &mut known,
        );
        fed.record_reply(2, Some(Uuid::from_u128(2)), &refused, &mut known);
        fed.record_reply(
            3,
            Some(Uuid::from_u128(2)),
            &GatewayReply::Accepted,
            &mut known,
        );
        assert_eq!(
            (fed.accepted.as_slice(), fed.repeated, fed.refused),
            (&[0, 3][..], 1, 1)
        );
        assert_eq!(fed.sent(), 4);
    }
}
