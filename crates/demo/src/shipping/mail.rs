//! The consumer that notifies customers: it sends each shipping notice as an email over SMTP.

use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::{SinkExt, StreamExt};
use lettre::message::{Mailbox, header::ContentType};
use lettre::{AsyncSmtpTransport, AsyncTransport, Tokio1Executor};
use ordo_client::{Answer, Delivery, Uuid};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::codec::{Framed, LinesCodec, LinesCodecError};

use super::SHIPPED;
use super::board::Customer;

/// Timeout for each step of the SMTP exchange.
const SEND_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);
/// Maximum line length that the built-in mail server accepts. SMTP allows 1,000 bytes.
const LINE_BYTES_MAX: usize = 4096;

/// Tells a customer that an order has shipped. This is the payload of the messages on the interface `shipped`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Notice {
    pub order: Uuid,
    pub shipment: u64,
    pub customer: Customer,
}

/// Sends shipping notices to customers as emails.
pub struct Mailer {
    server: AsyncSmtpTransport<Tokio1Executor>,
    /// The (sequence, message id) of each notice whose email the SMTP server accepted.
    sent: Mutex<Vec<(u64, Uuid)>>,
}

impl Mailer {
    /// Creates a mailer that uses the SMTP server at this host and port, without TLS.
    pub fn new((host, port): (String, u16)) -> Self {
        let server = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host);
        Self {
            server: server.port(port).timeout(Some(SEND_MAX)).build(),
            sent: Mutex::default(),
        }
    }

    /// Handles a delivery from either of the shop's two interfaces: sends an email for a shipping notice, and just
    /// acknowledges an order or a skip marker.
    pub async fn receive(&self, delivery: &Delivery) -> Answer {
        if delivery.interface() != SHIPPED || delivery.message().is_none() {
            return Answer::Ack;
        }
        let id = delivery.message_id();
        // A notice is redelivered if its acknowledgment was lost in a leader change. Do not send the email twice.
        if self.sent().contains(&(delivery.sequence(), id)) {
            return Answer::Ack;
        }
        let mail = match mail(id, delivery.payload()) {
            Ok(mail) => mail,
            Err(error) => return Answer::reject(format!("{error:#}")),
        };
        match self.server.send(mail).await {
            Ok(_) => {
                self.sent().push((delivery.sequence(), id));
                Answer::Ack
            }
            Err(error) if error.is_permanent() => Answer::reject(error.to_string()),
            // The server may have accepted the email despite the error. If so, the Message-ID identifies the retry as a
            // duplicate.
            Err(error) => Answer::unavailable_sent(PAUSE, error.to_string()),
        }
    }

    /// Returns the (sequence, message id) of each notice whose email the SMTP server accepted, in sending order.
    pub fn sent(&self) -> MutexGuard<'_, Vec<(u64, Uuid)>> {
        self.sent.lock()
    }
}

fn mail(id: Uuid, payload: &[u8]) -> Result<lettre::Message> {
    let notice: Notice = serde_json::from_slice(payload).context("reading the notice")?;
    let Customer { name, email } = notice.customer;
    let text = format!(
        "Dear {name},\n\nyour order {} has shipped. Its Bob's Post tracking number is {}.\n",
        notice.order, notice.shipment
    );
    let mail = lettre::Message::builder()
        .message_id(Some(format!("<{id}@shop.example>")))
        .from("Shop <orders@shop.example>".parse()?)
        .to(Mailbox::new(Some(name), email.parse()?))
        .subject("Your order is on its way")
        .header(ContentType::TEXT_PLAIN);
    Ok(mail.body(text)?)
}

/// Starts the built-in SMTP server, which accepts and discards every email, and returns its host and port. Used when
/// `--smtp` is not given.
pub async fn start_server() -> Result<(String, u16)> {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                if let Err(error) = take_mails(stream).await {
                    tracing::debug!(%error, "a mail client disconnected");
                }
            });
        }
    });
    Ok((address.ip().to_string(), address.port()))
}

async fn take_mails(stream: TcpStream) -> Result<(), LinesCodecError> {
    let mut lines = Framed::new(stream, LinesCodec::new_with_max_length(LINE_BYTES_MAX));
    lines.send("220 shop.example\r").await?;
    let mut is_content = false;
    while let Some(line) = lines.next().await {
        let reply = match line?.as_str() {
            "." if is_content => {
                is_content = false;
                "250 taken\r"
            }
            _ if is_content => continue,
            "DATA" => {
                is_content = true;
                "354 end with a dot\r"
            }
            "QUIT" => return lines.send("221 bye\r").await,
            _ => "250 fine\r",
        };
        lines.send(reply).await?;
    }
    Ok(())
}
