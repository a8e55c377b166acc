//! The configuration of a gateway, and the format of its TOML file.
//!
//! ```toml
//! cluster = ["127.0.0.1:7400", "127.0.0.1:7410", "127.0.0.1:7420"]
//!
//! [[listen]]                       # MLLP in: each address feeds one interface
//! address = "127.0.0.1:2575"
//! interface = "RAD"
//! batch = "refuse"                 # several messages in one frame: "refuse" or "split"
//! identity = "control_id"          # the fields by which a duplicate is recognized
//! # ignored = ["MSH-7"]            # fields that may differ in a duplicate
//! sequence_numbers = false         # MSH-13 is ignored
//! reply_codes = "common"           # AE: send it again, AR: change it; "standard": the other way round, as HL7 defines
//! # headers = ["MSH-10"]            # fields that are copied into message headers, for searching
//! reply_within_ms = 3000           # how long replies wait for a stage with on_reject = final
//! # reply_after = "validate"       # wait for this stage instead
//! # key = "PID-3"                  # the field that related messages share; by default there is no key
//!
//! [[send]]                         # MLLP out: each (interface, destination) goes to one address
//! interface = "RAD"                # or "in/*": every interface with that prefix
//! destination = "default"
//! address = "127.0.0.1:2576"
//! # match = "lenient"              # MSA-2 may be empty; "any": only MSA-1 is checked; "strict": MSA-2 is MSH-10.
//!                                  # Default: it may be padded, or cut if that fits only one message
//! # await = "commit"               # CA completes a delivery; "application": AA, AE or AR. Default: per MSH-15/16
//! # on_ae = "retry"                # what AE and CE mean: "retry", "reject" or "unavailable"
//! # on_ar = "reject"               # same for AR and CR; default "unavailable" for error 206 or 207, else "reject"
//! connection = "keep"              # stays open between messages; or "per_message"
//! connections = "each"             # one per interface; or the size of a pool for all, or "shared" for just one
//! # charset = "ISO IR87"           # for messages whose MSH-18 names none, like the listener's `charset`
//!
//! [inbound]                        # all values from here on are the defaults
//! # connections = 1000             # on each address; by default fewer if file descriptors are scarce
//! payload_bytes = 1048576
//! idle_ms = 3600000                # a connection is closed if no frame begins for this long
//! frame_ms = 30000                 # time limit for receiving one frame
//! frame_end_ms = 250               # silence after which a frame that ends in FS without CR is complete
//!
//! [outbound]
//! connect_ms = 5000
//! ack_ms = 30000                   # time for the receiver to read the message, and to acknowledge it
//! ack_ms_max = 300000              # wait on a silent connection before the message is sent again
//! silence_ms = 1000                # wait for a reply from a receiver that need not answer (MSH-15)
//! pause_ms_min = 1000              # after a try that failed, doubled with each further one
//! pause_ms_max = 300000
//! repeats_max = 5                  # an error is logged after this many unanswered repeats of a message
//! hold_after_repeats = false       # if true, the destination is then held until an operator decides
//! frame_end_ms = 250               # silence after which a reply that ends in FS without CR is complete
//! ```
//!
//! Each `_ms` and `_bytes` key also takes a string with a unit: `ack_ms = "1m30s"`, `payload_bytes = "2MiB"`.
//!
//! One address may accept messages for many interfaces. A template then derives the interface's name from each message:
//!
//! ```toml
//! [[listen]]
//! address = "127.0.0.1:2575"
//! interface = "in/{MSH-4}.{MSH-6}" # fields of MSH, or their components as {MSH-4.1}
//! unknown = "refuse"               # if the interface does not exist; or { template = "in/like", cap = 500 }: it is
//!                                  # copied from the template, until `cap` interfaces have the prefix "in/"
//!
//! [listen.names]                   # maps an expanded template to the interface's name, where they differ
//! "in/WARD 3.LAB" = "in/ward-3"
//! ```
//!
//! A message is rejected, with a reply that names the field, if a field has bytes that are not allowed in a name
//! (`A-Z a-z 0-9 . _ / -`) and `[listen.names]` has no entry for the expanded template. So is a message in which a
//! field is empty, or contains a character of the text between two fields. Values are never rewritten, so the names of
//! two senders cannot collide. `inbound.connections` limits the connections to such an address.
//!
//! A `[[send]]` for `"in/*"` starts to deliver a newly created interface when that interface gets its first message.
//!
//! # Other top-level keys
//! - `http = "127.0.0.1:9120"`: the address of `/healthz`, `/readyz` and `/metrics`. By default they are not served.
//! - `allow_plaintext = true`: without this key, every MLLP address must be on loopback or require TLS.
//! - `shutdown_ms` (35,000): the time that messages in flight may take to finish when the gateway stops.
//! - `state`: a directory, used only by this gateway, in which the list of refused messages survives a restart. By
//!   default the list is kept only in memory.
//! - `min_incarnation` (1): nodes with a lower incarnation are not used.
//!
//! # Webhooks
//! A `[[send]]` with `url` instead of `address` posts its messages to an HTTP endpoint, and a `[[stage]]` uses an HTTP
//! endpoint as the worker of a stage. [`WebhookConfig`] has the settings of both.
//!
//! # TLS and credentials
//! - `[credentials]`, for the cluster: `ca`, `certificate`, `key`, `server_name`, `token_file`.
//! - `[http_tls]`: `mode`, `certificate`, `key`, `ca`, `client_certificate`.
//! - `[listen.tls]`: the keys of `[http_tls]`, `fingerprints` as an alternative to `ca`, and `denied_serials`.
//! - `[send.tls]`: `ca` or `fingerprints`, `certificate`, `key`, `server_name`, `denied_serials`.
//!
//! # Message settings of a `[[listen]]`
//! - `charset`: the character set of messages whose MSH-18 names none, as a name from HL7's table 0211 (`"ISO IR87"`,
//!   `"BIG-5"`) or a common web label (`"Shift_JIS"`). Default: none; every byte below 0x80 is ASCII.
//! - `batch`: whether a frame that holds several messages, or a batch (BHS, FHS), is refused or split into messages,
//!   each with a sequence of its own and in order.
//! - `identity`: how a message is recognized when it is sent again: `"control_id"` (MSH-3, MSH-4 and MSH-10),
//!   `"control_id_and_time"` (MSH-7, too), `"content"` (the whole message except the ignored fields) or `"none"` (every
//!   message is new). A message without MSH-10 is always refused, because no reply could refer to it.
//! - `ignored`: fields in which a duplicate may differ from the first message without being a conflict. Default:
//!   MSH-7 if `identity` is `"control_id"`, and otherwise none.
//! - `sequence_numbers`: whether HL7's sequence number protocol is used. Enable this only if the sender uses the
//!   protocol too: a message whose MSH-13 is 0 or -1 is then not stored, and a message with an unexpected number is
//!   refused.
//! - `key`: the field or component that holds a message's key: `"PID-3"`, `"PID-3.1"`, `"ORC-2"`. On an interface with
//!   `--hold-key` a message that failed holds back the later ones of its key, and no others. The key is the raw value
//!   of the field's first repetition, in the first segment of that name. A message without a value there has no key;
//!   one whose value is longer than 255 bytes is refused, since it could overtake other messages for the same patient.
//! - `headers`: fields or components whose values become message headers of the same names: `["MSH-10", "ORC-2"]`. On
//!   an interface with `--index-header MSH-10`, messages can be looked up by that header. Values of more than 255 bytes
//!   are left out.

mod check;
mod read;
mod security;
mod webhook;

pub use self::security::{CredentialsConfig, EndpointSecurity, SendTls};
pub use self::webhook::{OnStatus, StageConfig, StatusRules, WebhookConfig, WebhookUrl};
pub use ordo_hl7::ack::ReplyCodes;
pub use ordo_hl7::batch::BatchPolicy;
pub use ordo_server::config::{ConfigErrors, InvalidSetting};

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ordo_hl7::charset::Charset;
use ordo_server::config::Layer;
use ordo_tls::Settings;
use serde::Deserialize;

use crate::connection::FRAME_END;
use crate::metrics::Metrics;
use crate::mllp::PAYLOAD_BYTES_MAX;
use crate::tls::GatewayTls;

/// Configuration of a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayConfig {
    /// Addresses of any of the cluster's nodes, for the caller that creates the client.
    /// [`Gateway::start`](crate::gateway::Gateway::start) takes that client as an argument and ignores this field.
    pub cluster: Vec<String>,
    /// The lowest incarnation that a node may have to be used. Like `cluster`, this is applied by the caller that
    /// creates the client.
    pub min_incarnation: u32,
    /// Credentials for the cluster. [`Gateway::start`](crate::gateway::Gateway::start) does not connect with them, and
    /// only reports the status of their files.
    pub credentials: Option<CredentialsConfig>,
    /// Whether MLLP in plaintext is allowed on addresses other than loopback.
    pub allow_plaintext: bool,
    /// Address that serves `/healthz`, `/readyz` and `/metrics`; port 0 picks a free port.
    pub http: Option<SocketAddr>,
    /// TLS settings of the `http` address.
    pub http_tls: Settings,
    /// Addresses that receive messages.
    pub listen: Vec<ListenConfig>,
    /// Receivers that messages are delivered to.
    pub send: Vec<SendConfig>,
    /// Stages whose workers are HTTP endpoints.
    pub stage: Vec<StageConfig>,
    /// Limits and timeouts for incoming MLLP connections.
    pub inbound: InboundConfig,
    /// Timeouts and backoff for the delivery to receivers.
    pub outbound: OutboundConfig,
    /// Time that messages in flight may take to finish when the gateway stops.
    pub shutdown: Duration,
    /// Directory in which the list of refused messages survives a restart; `None` keeps the list only in memory.
    pub state: Option<PathBuf>,
}

/// One listening address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenConfig {
    /// Address to listen on; port 0 picks a free port.
    pub address: SocketAddr,
    /// The interface for all messages received on this address, or a template that derives each message's interface
    /// from its header, such as `{MSH-4}.{MSH-6}`.
    pub interface: String,
    /// Settings for reading and answering the received messages.
    pub messages: MessageConfig,
    /// If `interface` is a template: maps an expanded template to the name of the interface, where the two differ.
    pub names: BTreeMap<String, String>,
    /// If `interface` is a template: what to do with a message for an interface that does not exist.
    pub unknown: OnUnknownInterface,
    /// TLS settings of this listening address.
    pub tls: Settings,
    /// The stage that replies wait for; `None` for the interface's last stage with `on_reject = final`, if any.
    pub reply_after: Option<String>,
    /// The maximum time that the reply to an MLLP frame waits for that stage, counted from when the frame's messages
    /// are stored.
    pub reply_within: Duration,
}

impl ListenConfig {
    /// Creates a listener for one interface, or for the interfaces that a name template yields, with every other
    /// setting at its default.
    pub fn new(address: SocketAddr, interface: impl Into<String>) -> Self {
        Self {
            address,
            interface: interface.into(),
            messages: MessageConfig::default(),
            names: BTreeMap::new(),
            unknown: OnUnknownInterface::Refuse,
            tls: Settings::default(),
            reply_after: None,
            reply_within: Duration::from_secs(3),
        }
    }
}

/// Settings for reading the messages of a listening address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageConfig {
    /// Character set to assume for messages whose MSH-18 names none.
    pub charset: Option<Charset>,
    /// Whether a frame with several messages is refused or split.
    pub batch: BatchPolicy,
    /// The parts of a message by which a duplicate is recognized.
    pub identity: MessageIdentity,
    /// Fields that may differ between a message and its duplicate without causing a conflict. With `None`, MSH-7 may
    /// differ if the identity is the control id.
    pub ignored: Option<Vec<FieldName>>,
    /// Whether HL7's sequence number protocol (MSH-13 and MSA-4) is used.
    pub sequence_numbers: bool,
    /// Where a message's key comes from.
    pub key: KeySource,
    /// HL7 fields whose values are copied into the message's Ordo headers, besides MSH-10.
    pub headers: Vec<KeyField>,
    /// The convention for the reply codes (AE, AR, CE, CR) of refusals.
    pub reply_codes: ReplyCodes,
    /// The messages that get a reply.
    pub replies: ListenerReplies,
}

/// Where a listener finds a message's key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum KeySource {
    /// PID-3.1. A message in which that is too long for a key has none.
    #[default]
    Patient,
    /// This field. A message in which it is too long for a key is refused.
    Field(KeyField),
    /// Messages get no key.
    None,
}

/// The messages that a listener answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListenerReplies {
    /// The listener replies to messages that ask for it, and to a sender that repeats a message and then waits.
    #[default]
    #[serde(skip)]
    AsAwaited,
    /// The listener replies only to messages whose MSH-15, MSH-16 and message type ask for a reply.
    AsRequested,
    /// The listener replies to every message. A message that asks for no reply gets AA, AE or AR.
    Always,
}

/// The parts of a message by which a listener recognizes a duplicate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MessageIdentity {
    /// Messages with the same sender (MSH-3 and MSH-4) and control id (MSH-10) get the same message id.
    #[default]
    ControlId,
    /// Messages with the same sender (MSH-3 and MSH-4), control id (MSH-10) and time (MSH-7) get the same message id.
    ControlIdAndTime,
    /// Messages with the same content, apart from ignored fields, are duplicates.
    Content,
    /// No deduplication: every message is new.
    None,
}

/// Name of a field, such as `MSH-7`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldName {
    /// The segment's name: three capital letters or digits.
    pub segment: String,
    /// Number of the field, from 1.
    pub number: u16,
}

impl FieldName {
    /// Parses a field name such as `MSH-7`; `None` if the text is malformed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (segment, number) = text.split_once('-')?;
        let is_name = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit();
        let number = number.parse().ok().filter(|number| *number > 0)?;
        (segment.len() == 3 && segment.bytes().all(is_name)).then(|| Self {
            segment: segment.to_owned(),
            number,
        })
    }
}

impl fmt::Display for FieldName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.segment, self.number)
    }
}

/// Name of a field or of one of its components, such as `PID-3` or `PID-3.1`, whose value is a message's key or
/// one of its headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyField {
    /// The segment and field number.
    pub field: FieldName,
    /// Number of the component, from 1; `None` for the whole field.
    pub component: Option<u16>,
}

impl KeyField {
    /// Parses a name such as `PID-3.1`. Returns `None` if the text is malformed, and for MSH-1 and MSH-2, which define
    /// how all other fields are read.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (field, component) = match text.split_once('.') {
            None => (text, None),
            Some((field, component)) => {
                let component = component.parse().ok().filter(|number| *number > 0);
                (field, Some(component?))
            }
        };
        let field = FieldName::parse(field)?;
        (field.segment != "MSH" || field.number > 2).then_some(Self { field, component })
    }
}

impl fmt::Display for KeyField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.field.fmt(f)?;
        match self.component {
            Some(component) => write!(f, ".{component}"),
            None => Ok(()),
        }
    }
}

/// What a listener does with a message for an interface that does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum OnUnknownInterface {
    /// Rejects the message.
    #[default]
    Refuse,
    /// Creates the interface.
    Create {
        /// The existing interface whose configuration is copied. The new interface is never paused, even if the
        /// template is.
        template: String,
        /// Number of interfaces with this listener's prefix at which the gateway stops creating more. Two gateways that
        /// create interfaces at the same moment may exceed it by one or two.
        cap: usize,
    },
}

/// One `[[send]]` table: a receiver, and the messages that are delivered to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendConfig {
    /// The interface whose messages are delivered, or a prefix followed by `*` for several interfaces.
    pub interface: String,
    /// The name of the receiver's destination on each interface.
    pub destination: String,
    /// The receiver's address, as `host:port`.
    pub address: String,
    /// Character set to assume for messages whose MSH-18 names none.
    pub charset: Option<Charset>,
    /// Rule for matching a reply to a message.
    pub matching: ReplyMatching,
    /// The kind of reply that completes a delivery; `None` for the kind that each message's MSH-15 and MSH-16 ask for.
    pub awaits: Option<SettlingReply>,
    /// Which messages the receiver replies to; `None` to learn this from its behavior.
    pub replies: Option<ReplyPolicy>,
    /// Whether the receiver follows each commit (CA) with an application reply; `None` to learn this from its behavior.
    pub application_replies: Option<bool>,
    /// Whether the receiver processes messages in the order of its commit replies (CA), even across connections; `None`
    /// to guess from the receiver's behavior.
    pub files_in_commit_order: Option<bool>,
    /// The types of forwarded acknowledgments and responses, such as `ACK` or `ORL`, that the receiver replies to;
    /// `None` to infer this from MSH-15 and from the receiver's behavior.
    pub answers: Option<Vec<String>>,
    /// How the replies AE and CE are treated. With `None`, the gateway answers `unavailable` while an error code 206 or
    /// 207 may indicate an outage, and `retry` otherwise.
    pub on_ae: Option<OnReply>,
    /// How the replies AR and CR are treated. With `None`, the gateway answers `unavailable` if the error code is 206
    /// or 207, and `reject` otherwise.
    pub on_ar: Option<OnReply>,
    /// Whether a connection stays open between messages.
    pub connection: ConnectionUse,
    /// How interfaces share connections to the receiver.
    pub connections: Connections,
    /// TLS settings for the connections to the receiver; `None` for plaintext.
    pub tls: Option<SendTls>,
    /// Set if the receiver is an HTTP endpoint. `address` is then the URL's host and port, and the settings for MLLP do
    /// not apply.
    pub webhook: Option<WebhookConfig>,
}

impl SendConfig {
    /// Returns the prefix if `interface` ends in `*`, and `None` for a single interface.
    #[must_use]
    pub fn prefix(&self) -> Option<&str> {
        self.interface.strip_suffix('*')
    }
}

/// Rule for matching a reply to a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplyMatching {
    /// The reply's MSA-2 may be MSH-10 padded differently, or truncated to 20 characters or to its first component if
    /// that fits only one message. MSA-1 may be in lower case. This applies if `match` is not set.
    #[default]
    #[serde(skip)]
    Unambiguous,
    /// The reply's MSA-2 must equal the message's MSH-10, byte for byte.
    Strict,
    /// The reply's MSA-2 may also be empty if the reply can refer to only one message, and the receiver is expected to
    /// truncate control ids from the start.
    Lenient,
    /// The reply's MSA-2 need not match the message's MSH-10. A reply that names no message is accepted if it can refer
    /// to only one message.
    Any,
}

/// The kind of HL7 reply that completes the delivery of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SettlingReply {
    /// A commit (CA): the receiver has stored the message. A later application reply is only recorded.
    Commit,
    /// An application reply (AA, AE or AR). After a CA the gateway keeps waiting, but does not send the message again.
    Application,
}

/// The answer that the gateway gives the cluster after a receiver's negative reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnReply {
    /// The message is sent again after a pause, and an attempt is counted.
    Retry,
    /// The message has failed for this destination.
    Reject,
    /// The receiver is down: the message is sent again after a pause, and no attempt is counted.
    Unavailable,
    /// Only for AE: the message counts as delivered if all errors in the reply are warnings. Other replies get the
    /// default treatment.
    AcceptWarnings,
}

/// The messages that a receiver replies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplyPolicy {
    /// The receiver replies to every message, whatever its MSH-15 and MSH-16 ask for.
    Always,
    /// The receiver replies only to messages whose MSH-15 and MSH-16 ask for a reply.
    AsRequested,
    /// The receiver never replies.
    Never,
}

/// Whether a connection to a receiver is reused for further messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConnectionUse {
    /// The connection stays open for the next message.
    #[default]
    Keep,
    /// The connection is closed after one message, once the wait for its reply is over.
    PerMessage,
}

/// How interfaces share connections to a receiver. The largest pool of any `[[send]]` with the same address and TLS
/// settings applies to them all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Connections {
    /// Each interface has a connection of its own.
    #[default]
    Each,
    /// All interfaces share one connection.
    Shared,
    /// All interfaces share a pool of this many connections. Each connection and each interface has at most one message
    /// in flight.
    #[serde(untagged)]
    Pool(usize),
}

impl Connections {
    pub(crate) fn pool_size(self) -> Option<usize> {
        match self {
            Self::Each => None,
            Self::Shared => Some(1),
            Self::Pool(size) => Some(size),
        }
    }
}

/// Limits and timeouts for incoming MLLP connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboundConfig {
    /// Maximum number of concurrent connections to one listening address; `None` to derive it from the limit of file
    /// descriptors.
    pub connections: Option<usize>,
    /// Maximum size of a message, in bytes.
    pub payload_bytes: usize,
    /// Idle timeout of a connection, unless its sender has asked for no reply.
    pub idle: Duration,
    /// Timeout for receiving a frame, from the first byte to the last.
    pub frame: Duration,
    /// Time without further bytes after which a frame that ends in FS, without the usual CR, counts as complete.
    pub frame_end: Duration,
    /// The interface in which refused frames are stored.
    pub refused_interface: Option<String>,
    /// Maximum number of bytes of refused frames that are stored per hour.
    pub refused_bytes_per_hour: usize,
}

/// Timeouts and backoff for the delivery to receivers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboundConfig {
    /// Timeout for connecting to a receiver.
    pub connect: Duration,
    /// Time after which a write without progress fails, and after which a missing reply counts as late.
    pub ack: Duration,
    /// Time to wait on the same connection for a receiver that sends nothing at all, before the message is sent again.
    /// An owed application reply is overdue after the same time.
    pub ack_max: Duration,
    /// Time to wait for a reply from a receiver that may stay silent on success (MSH-15 `NE` or `ER`).
    pub silence: Duration,
    /// Time for which an interface stays on the same connection after a message was only committed or got no reply, so
    /// that the next message cannot overtake. Each late reply on the connection restarts this time.
    pub affinity: Duration,
    /// Pause after the first failed try; it doubles with each further one.
    pub pause_min: Duration,
    /// The upper limit of the pause between failed tries.
    pub pause_max: Duration,
    /// Number of times a message is sent again without an answer before an error is logged.
    pub repeats_max: u32,
    /// Whether reaching `repeats_max` also holds the destination until an operator decides.
    pub hold_after_repeats: bool,
    /// Time without further bytes after which a reply that ends in FS, without the usual CR, counts as complete.
    pub frame_end: Duration,
}

impl Default for SendConfig {
    /// Sets the destination to "default", and leaves the interface and the address empty.
    fn default() -> Self {
        Self {
            interface: String::new(),
            destination: "default".to_owned(),
            address: String::new(),
            charset: None,
            matching: ReplyMatching::default(),
            awaits: None,
            replies: None,
            application_replies: None,
            files_in_commit_order: None,
            answers: None,
            on_ae: None,
            on_ar: None,
            connection: ConnectionUse::default(),
            connections: Connections::default(),
            tls: None,
            webhook: None,
        }
    }
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            cluster: Vec::new(),
            min_incarnation: 1,
            credentials: None,
            allow_plaintext: false,
            http: None,
            http_tls: Settings::default(),
            listen: Vec::new(),
            send: Vec::new(),
            stage: Vec::new(),
            inbound: InboundConfig::default(),
            outbound: OutboundConfig::default(),
            shutdown: OutboundConfig::default().shutdown(),
            state: None,
        }
    }
}

impl Default for InboundConfig {
    fn default() -> Self {
        Self {
            connections: None,
            payload_bytes: PAYLOAD_BYTES_MAX,
            idle: Duration::from_secs(60 * 60),
            frame: Duration::from_secs(30),
            frame_end: FRAME_END,
            refused_interface: None,
            refused_bytes_per_hour: 64 << 20,
        }
    }
}

impl OutboundConfig {
    /// Returns the default of `shutdown_ms`: the time for a receiver's reply plus 5 s for storing it, at most 10
    /// minutes.
    fn shutdown(&self) -> Duration {
        (self.ack + Duration::from_secs(5)).min(Duration::from_secs(600))
    }
}

impl Default for OutboundConfig {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(5),
            ack: Duration::from_secs(30),
            ack_max: Duration::from_secs(5 * 60),
            silence: Duration::from_secs(1),
            affinity: Duration::from_secs(30),
            pause_min: Duration::from_secs(1),
            pause_max: Duration::from_secs(5 * 60),
            repeats_max: 5,
            hold_after_repeats: false,
            frame_end: FRAME_END,
        }
    }
}

impl GatewayConfig {
    /// Reads a configuration file, applies `change`, and validates the result.
    ///
    /// # Errors
    /// The file can't be read or contains invalid values. Every invalid value is reported, with the allowed values.
    pub fn load(path: &Path, change: impl FnOnce(&mut Self)) -> Result<Self, ConfigErrors> {
        Self::read(Layer::file(path)?.without_place(), change)
    }

    /// Parses and validates the text of a configuration file.
    ///
    /// # Errors
    /// The text contains invalid values. Every invalid value is reported, with the allowed values.
    pub fn parse(text: &str) -> Result<Self, ConfigErrors> {
        Self::read(Layer::text(text)?, |_| {})
    }

    fn read(layer: Layer, change: impl FnOnce(&mut Self)) -> Result<Self, ConfigErrors> {
        let (mut config, mut problems) = read::read(layer);
        change(&mut config);
        problems.extend(config.problems());
        if config.cluster.is_empty() && !problems.iter().any(|problem| problem.key == "cluster") {
            let allowed = "addresses of the cluster's nodes, such as [\"127.0.0.1:7400\"]";
            problems.push(InvalidSetting::new("cluster", "empty", allowed));
        }
        if problems.is_empty() {
            Ok(config)
        } else {
            Err(ConfigErrors(problems))
        }
    }

    /// Reads and checks the certificates, keys and CAs that the configuration names.
    ///
    /// # Errors
    /// A file cannot be used. At most one file is reported for each TOML table, under the key that names the file.
    pub fn check_files(&self) -> Result<(), ConfigErrors> {
        GatewayTls::load(self, &Metrics::new()).map(drop)
    }

    /// Validates a configuration that was built in code.
    ///
    /// # Errors
    /// The configuration contains invalid values. Every invalid value is reported, with the allowed values.
    pub fn check(&self) -> Result<(), ConfigErrors> {
        let problems = self.problems();
        if problems.is_empty() {
            Ok(())
        } else {
            Err(ConfigErrors(problems))
        }
    }
}

#[cfg(test)]
mod tests;
