//! What a gateway runs with, and the TOML file it may come from.
//!
//! ```toml
//! cluster = ["127.0.0.1:7400", "127.0.0.1:7410", "127.0.0.1:7420"]
//!
//! [[listen]]                       # MLLP in: one address is one interface
//! address = "127.0.0.1:2575"
//! interface = "RAD"
//! batch = "refuse"                 # several messages in one frame: "refuse" or "split"
//! identity = "control_id"          # what a repetition has in common with the first
//! ignored = []                     # fields that may differ in a repetition, as "MSH-7"
//! sequence_numbers = false         # MSH-13 is not looked at
//! reply_codes = "common"           # AE: send it again, AR: change it; "standard": the other way round, as HL7 defines
//! # headers = ["MSH-10"]            # fields that a message gets as headers, to be found by
//! # reply_after = "validate"       # replies wait for this stage, for at most reply_within_ms (3000)
//! # key = "PID-3"                  # what messages of one patient or one order share; by default nothing
//!
//! [[send]]                         # MLLP out: one (interface, destination) is one address
//! interface = "RAD"                # or "in/*": every interface whose name begins so
//! destination = "default"
//! address = "127.0.0.1:2576"
//! match = "strict"                 # MSA-2 is MSH-10; "lenient": cut to 20 characters, blanks around it, empty where
//!                                  # nothing else can be meant, MSA-1 in lower case; "any": MSA-1 alone counts
//! # await = "commit"               # CA settles a message; "application": AA, AE or AR does. Else as MSH-15 and MSH-16 ask
//! # on_ae = "retry"                # what AE and CE mean: "retry", "reject" or "unavailable"
//! # on_ar = "reject"               # the same for AR and CR; by default "unavailable" with error 206 or 207, else "reject"
//! connection = "keep"              # between messages; or "per_message"
//! connections = "each"             # of several interfaces; or the size of a pool for all, or "shared" for a single one
//! # charset = "ISO IR87"           # of messages whose MSH-18 does not say it, as in the listener's `charset`
//!
//! [inbound]                        # these and the following are the defaults
//! connections = 100                # on each address
//! payload_bytes = 1048576
//! idle_ms = 3600000                # a connection on which no frame begins is closed
//! frame_ms = 30000                 # a frame that began must have ended
//! frame_end_ms = 250               # silence that ends a frame whose FS no CR follows
//!
//! [outbound]
//! connect_ms = 5000
//! ack_ms = 30000                   # for the message to be taken and for its acknowledgement to come
//! ack_ms_max = 300000              # while nothing comes, on the same connection, before the message is sent again
//! silence_ms = 1000                # how long a receiver that need not answer (MSH-15) is listened to
//! pause_ms_min = 1000              # after a try that failed, doubled with each further one
//! pause_ms_max = 300000
//! repeats_max = 5                  # a message that was sent again so often without an answer is logged as an error
//! hold_after_repeats = false       # and is not sent again: the destination is held until an operator decides
//! frame_end_ms = 250               # silence that ends a reply whose FS no CR follows
//! ```
//!
//! Each `_ms` and `_bytes` key also takes a string with a unit: `ack_ms = "1m30s"`, `payload_bytes = "2MiB"`.
//!
//! One address may take messages for many interfaces; then each message says for which it is:
//!
//! ```toml
//! [[listen]]
//! address = "127.0.0.1:2575"
//! interface = "in/{MSH-4}.{MSH-6}" # fields of MSH, or their components as {MSH-4.1}
//! unknown = "refuse"               # an interface that does not exist; or { template = "in/like", cap = 500 }: it is
//!                                  # created like that one, until there are so many that begin as these do ("in/")
//!
//! [listen.names]                   # what the fields make, where that is not the interface's name
//! "in/WARD 3.LAB" = "in/ward-3"
//! ```
//!
//! Fields whose bytes can't stand in a name (`A-Z a-z 0-9 . _ / -`) make none, unless the table has what they make, and
//! nor do fields that are empty or hold a character of the text between two of them: those messages are rejected, and the
//! reply names the field. Nothing is rewritten, so two senders never fall together. How many connections such an address
//! takes is `inbound.connections`.
//!
//! An interface that begins to exist is taken up by a `[[send]]` for `"in/*"` with its first message.
//!
//! Beside these: `http = "127.0.0.1:9120"`, where `/healthz`, `/readyz` and `/metrics` are (by default nowhere);
//! `allow_plaintext = true`, without which every MLLP address must be on loopback or require TLS, and `shutdown_ms`
//! (35,000), how long messages in flight may take to finish when the gateway stops; `state`, a directory of this gateway's
//! own in which its list of refused messages survives a restart; without one the list ends with the process;
//! `min_incarnation` (1), below which no node is used.
//!
//! # Webhooks
//! A `[[send]]` with `url` instead of `address` posts its messages to an HTTP endpoint, and a `[[stage]]` has one work
//! on a stage. [`WebhookConfig`] has the settings of both.
//!
//! # TLS and credentials
//! - `[credentials]`, for the cluster: `ca`, `certificate`, `key`, `server_name`, `token_file`.
//! - `[http_tls]`: `mode`, `certificate`, `key`, `ca`, `client_certificate`.
//! - `[listen.tls]`: the same, `fingerprints` as an alternative to `ca`, and `denied_serials`.
//! - `[send.tls]`: `ca` or `fingerprints`, `certificate`, `key`, `server_name`, `denied_serials`.
//!
//! # What a `[[listen]]` may say of its messages
//! - `charset`: their character set where MSH-18 does not say, by a name of HL7's table 0211 (`"ISO IR87"`, `"BIG-5"`) or
//!   one that is usual on the web (`"Shift_JIS"`). Default: none; every byte below 0x80 is ASCII.
//! - `batch`: whether a frame that holds several messages, or a batch (BHS, FHS), is refused or split into messages, each
//!   with a sequence of its own and in order.
//! - `identity`: by what a message is known when it is sent again: `"control_id"` (MSH-3, MSH-4 and MSH-10),
//!   `"control_id_and_time"` (MSH-7, too), `"content"` (all of it, but for what is ignored) or `"none"` (each is a new one).
//!   A message without MSH-10 is refused in any case: it could not be answered.
//! - `ignored`: fields in which a repetition may differ from the first without being a conflict.
//! - `sequence_numbers`: whether HL7's sequence number protocol is spoken. Only where the sender speaks it, too: a message
//!   whose MSH-13 is 0 or -1 is not stored then, and one whose number is not the next is not taken.
//! - `key`: the field from which a message gets its key, or a component of it: `"PID-3"`, `"PID-3.1"`, `"ORC-2"`. On an
//!   interface with `--hold-key` a message that failed holds back the later ones of its key, and no others. The field is
//!   taken as it stands, of several repetitions the first, in the first segment of that name. A message without a value
//!   there has no key; one whose value is longer than 255 bytes is refused, since it could overtake others of its patient.
//! - `headers`: fields, or components of them, whose values a message gets as headers of the same names:
//!   `["MSH-10", "ORC-2"]`. On an interface with `--index-header MSH-10` it is found by them. Values of more than 255 bytes
//!   are left out.

mod check;
mod read;
mod security;
mod webhook;

pub use self::security::{CredentialsConfig, Endpoint, SendTls};
pub use self::webhook::{OnStatus, StageConfig, StatusRules, WebhookConfig, WebhookUrl};
pub use ordo_hl7::ack::ReplyCodes;
pub use ordo_hl7::batch::Batch;
pub use ordo_server::config::{ConfigErrors, Problem};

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
use crate::tls::Tls;

/// Configuration of a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayConfig {
    /// Addresses of any of the cluster's nodes. [`Gateway::start`](crate::gateway::Gateway::start) is handed its
    /// cluster and does not look here.
    pub cluster: Vec<String>,
    /// No node with a lower incarnation is used. Like `cluster`, it is for whoever creates the client.
    pub min_incarnation: u32,
    /// Credentials for the cluster. [`Gateway::start`](crate::gateway::Gateway::start) only reports on their files.
    pub credentials: Option<CredentialsConfig>,
    /// Confirms that MLLP in plaintext on addresses other than loopback is intended.
    pub allow_plaintext: bool,
    /// Address of `/healthz`, `/readyz` and `/metrics`; port 0 takes a free one.
    pub http: Option<SocketAddr>,
    /// TLS on that address.
    pub http_tls: Settings,
    /// Addresses that receive messages.
    pub listen: Vec<ListenConfig>,
    /// Receivers that messages are delivered to.
    pub send: Vec<SendConfig>,
    /// Stages that HTTP endpoints work on.
    pub stage: Vec<StageConfig>,
    /// Limits for senders.
    pub inbound: InboundConfig,
    /// Limits and pauses for receivers.
    pub outbound: OutboundConfig,
    /// Time that messages in flight may take to finish when the gateway stops.
    pub shutdown: Duration,
    /// Directory for what survives a restart: the list of refused messages. `None` keeps nothing.
    pub state: Option<PathBuf>,
}

/// One listening address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenConfig {
    /// Address to listen on; port 0 takes a free one.
    pub address: SocketAddr,
    /// Interface for everything received there, or a template that finds each message's interface from its header:
    /// `{MSH-4}.{MSH-6}`.
    pub interface: String,
    /// Settings for reading its messages.
    pub messages: MessageConfig,
    /// For a template: interfaces by the text that the fields make, where the two differ.
    pub names: BTreeMap<String, String>,
    /// For a template: treatment of messages for an interface that does not exist.
    pub unknown: Unknown,
    /// TLS on this address.
    pub tls: Settings,
    /// The stage that replies wait for; `None` to reply as soon as a message is stored.
    pub reply_after: Option<ReplyAfter>,
}

/// The stage that the replies of a listener wait for, so that senders learn of final rejections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplyAfter {
    /// The stage's name.
    pub stage: String,
    /// The longest wait of a frame, from the time at which its messages are stored.
    pub limit: Duration,
}

impl ReplyAfter {
    /// Waits for `stage` with the default time limit.
    pub fn new(stage: impl Into<String>) -> Self {
        Self {
            stage: stage.into(),
            limit: Duration::from_secs(3),
        }
    }
}

impl ListenConfig {
    /// Creates a listener for one interface, or for those of a template, with every other setting at its default.
    pub fn new(address: SocketAddr, interface: impl Into<String>) -> Self {
        Self {
            address,
            interface: interface.into(),
            messages: MessageConfig::default(),
            names: BTreeMap::new(),
            unknown: Unknown::Refuse,
            tls: Settings::default(),
            reply_after: None,
        }
    }
}

/// Settings for reading the messages of a listening address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageConfig {
    /// Character set of messages whose MSH-18 names none.
    pub charset: Option<Charset>,
    /// Treatment of several messages in one frame.
    pub batch: Batch,
    /// Parts of a message that identify a repetition.
    pub identity: Identity,
    /// Fields that may differ in a repetition.
    pub ignored: Vec<FieldName>,
    /// Whether HL7's sequence number protocol is spoken: MSH-13 and MSA-4.
    pub sequence_numbers: bool,
    /// Field that holds a message's key, if messages get one.
    pub key: Option<KeyField>,
    /// Fields whose values a message gets as headers.
    pub headers: Vec<KeyField>,
    /// Codes in which refusals are written.
    pub reply_codes: ReplyCodes,
    /// The messages that get a reply.
    pub replies: ListenerReplies,
}

/// The messages that a listener answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListenerReplies {
    /// Those whose MSH-15, MSH-16 and message type ask for it.
    #[default]
    AsRequested,
    /// All. A message that asks for no reply gets AA, AE or AR.
    Always,
}

/// Parts of a message that identify it when it is sent again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Identity {
    /// MSH-3, MSH-4 and MSH-10.
    #[default]
    ControlId,
    /// MSH-3, MSH-4, MSH-10 and MSH-7.
    ControlIdAndTime,
    /// The whole message except ignored fields.
    Content,
    /// Nothing: every message is new.
    None,
}

/// Name of a field, such as `MSH-7`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldName {
    /// Three capital letters or digits.
    pub segment: String,
    /// Number of the field, from 1.
    pub number: u16,
}

impl FieldName {
    /// Parses a name; `None` if it is not one.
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
    /// The field.
    pub field: FieldName,
    /// Number of the component, from 1; `None` for the whole field.
    pub component: Option<u16>,
}

impl KeyField {
    /// Parses a name; `None` if it is not one, or if it is MSH-1 or MSH-2, which define how all other fields are read.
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

/// Treatment of messages for an interface that does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Unknown {
    /// Rejects them.
    #[default]
    Refuse,
    /// Creates the interface.
    Create {
        /// Interface whose configuration is copied, except that the new one is not paused.
        template: String,
        /// Number of interfaces with this listener's prefix at which the gateway stops creating more. Two gateways that
        /// create at the same moment may exceed it by one or two.
        cap: usize,
    },
}

/// One receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendConfig {
    /// Interface whose messages it gets, or a prefix followed by `*` for several interfaces.
    pub interface: String,
    /// Name of its destination on that interface.
    pub destination: String,
    /// Address it listens on, as `host:port`.
    pub address: String,
    /// Character set of messages whose MSH-18 names none.
    pub charset: Option<Charset>,
    /// Rule for matching a reply to a message.
    pub matching: Match,
    /// Reply that settles a message; `None` for the one that its MSH-15 and MSH-16 ask for.
    pub awaits: Option<Await>,
    /// Which messages it answers; `None` to go by what it has done.
    pub replies: Option<Replies>,
    /// Whether an application reply follows its commits; `None` to go by what it has done.
    pub application_replies: Option<bool>,
    /// Whether it files messages in the order of its commits, whichever connection brought them; `None` to guess.
    pub files_in_commit_order: Option<bool>,
    /// The types of the acknowledgments and responses that it answers; `None` to go by MSH-15 and by what it has done.
    pub answers: Option<Vec<String>>,
    /// Meaning of AE and CE; `None` for unavailable while error code 206 or 207 may be an outage, and retry otherwise.
    pub on_ae: Option<OnReply>,
    /// Meaning of AR and CR; `None` for unavailable if the error code is 206 or 207, and reject otherwise.
    pub on_ar: Option<OnReply>,
    /// Lifetime of a connection.
    pub connection: ConnectionUse,
    /// Connections used for the messages of several interfaces.
    pub connections: Connections,
    /// TLS on its connections; `None` for plaintext.
    pub tls: Option<SendTls>,
    /// Set if it is an HTTP endpoint. Then `address` is that of the URL, and the settings for MLLP do not apply.
    pub webhook: Option<WebhookConfig>,
}

impl SendConfig {
    /// The keys that are not set, so that the gateway has to learn or guess their values.
    #[must_use]
    pub fn guessed(&self) -> Vec<&'static str> {
        let may_commit = self.application_replies != Some(false);
        let may_reply = self.webhook.is_none() && self.replies != Some(Replies::Never);
        [
            ("replies", self.replies.is_none()),
            ("application_replies", self.application_replies.is_none()),
            (
                "files_in_commit_order",
                may_commit && self.files_in_commit_order.is_none(),
            ),
            ("answers", self.answers.is_none()),
        ]
        .into_iter()
        .filter_map(|(key, is_guessed)| (may_reply && is_guessed).then_some(key))
        .collect()
    }

    /// Prefix of the interfaces' names, if it receives from several.
    #[must_use]
    pub fn prefix(&self) -> Option<&str> {
        self.interface.strip_suffix('*')
    }
}

/// Rule for matching a reply to a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Match {
    /// MSA-2 is MSH-10, byte for byte.
    #[default]
    Strict,
    /// MSA-2 is MSH-10, or MSH-10 cut to 20 characters or to its first component, or with other blanks around it, or
    /// empty if only one message can be meant. MSA-1 may be in lower case.
    Lenient,
    /// Only MSA-1 counts, and only if one message alone can be meant.
    Any,
}

/// Reply that settles a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Await {
    /// CA: the receiver has it. A later reply of its application is recorded and changes nothing.
    Commit,
    /// AA, AE or AR: the application has it. After a CA the message is not sent again.
    Application,
}

/// Answer to the cluster for a receiver's negative reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnReply {
    /// The message is sent again after a pause, and an attempt is counted.
    Retry,
    /// The message has failed for this destination.
    Reject,
    /// The receiver is down: the message is sent again after a pause, and no attempt is counted.
    Unavailable,
    /// Only for AE: the message is delivered if all errors are warnings. Other replies count as without a setting.
    AcceptWarnings,
}

/// The messages that a receiver answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Replies {
    /// All, whatever they ask for.
    Always,
    /// Those whose MSH-15 and MSH-16 ask for it.
    AsRequested,
    /// None.
    Never,
}

/// Lifetime of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConnectionUse {
    /// Kept open for the next message.
    #[default]
    Keep,
    /// Closed once its message is settled.
    PerMessage,
}

/// Connections used for the messages of several interfaces with one receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Connections {
    /// Each interface has a connection of its own.
    #[default]
    Each,
    /// All share one.
    Shared,
    /// All share this many. Each connection and each interface has one message in flight.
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

/// Limits for senders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboundConfig {
    /// Most connections at once on one address; any further one is closed immediately.
    pub connections: usize,
    /// Largest message, in bytes.
    pub payload_bytes: usize,
    /// Time that a connection may be idle.
    pub idle: Duration,
    /// Time that a frame may take from its first byte to its last.
    pub frame: Duration,
    /// Silence that ends a frame whose FS no CR follows.
    pub frame_end: Duration,
    /// The interface in which refused frames are stored.
    pub refused_interface: Option<String>,
    /// Most bytes that are stored there in an hour.
    pub refused_bytes_per_hour: usize,
}

/// Limits and pauses for receivers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboundConfig {
    /// Time that connecting may take.
    pub connect: Duration,
    /// Time that a message may take to be written and acknowledged.
    pub ack: Duration,
    /// Time to wait, on the same connection, for a receiver that sends nothing, before the message is sent again.
    pub ack_max: Duration,
    /// Time to listen for a reply from a receiver that may stay silent when all is well (MSH-15 `NE` or `ER`).
    pub silence: Duration,
    /// Time without a late reply for which an interface keeps its connection after a commit or silence.
    pub affinity: Duration,
    /// Pause after the first failed try; it doubles with each further one.
    pub pause_min: Duration,
    /// The longest pause.
    pub pause_max: Duration,
    /// Number of times a message is sent again without an answer before an error is logged.
    pub repeats_max: u32,
    /// Has the destination held then, until an operator decides.
    pub hold_after_repeats: bool,
    /// Silence that ends a reply whose FS no CR follows.
    pub frame_end: Duration,
}

impl Default for SendConfig {
    /// Sets the destination "default", and leaves interface and address empty.
    fn default() -> Self {
        Self {
            interface: String::new(),
            destination: "default".to_owned(),
            address: String::new(),
            charset: None,
            matching: Match::default(),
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
            connections: 100,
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
    /// The default of `shutdown_ms`: the time for a reply, and for storing it.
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
    /// Reads a configuration file, and checks what `change` makes of it.
    ///
    /// # Errors
    /// The file can't be read or contains invalid values: all of them are reported, each with what is allowed.
    pub fn load(path: &Path, change: impl FnOnce(&mut Self)) -> Result<Self, ConfigErrors> {
        Self::read(Layer::file(path)?.without_place(), change)
    }

    /// Parses and checks the text of a configuration file.
    ///
    /// # Errors
    /// It contains invalid values: all of them are reported, each with what is allowed.
    pub fn parse(text: &str) -> Result<Self, ConfigErrors> {
        Self::read(Layer::text(text)?, |_| {})
    }

    fn read(layer: Layer, change: impl FnOnce(&mut Self)) -> Result<Self, ConfigErrors> {
        let (mut config, mut problems) = read::read(layer);
        change(&mut config);
        problems.extend(config.problems());
        if config.cluster.is_empty() && !problems.iter().any(|problem| problem.key == "cluster") {
            let allowed = "addresses of the cluster's nodes, such as [\"127.0.0.1:7400\"]";
            problems.push(Problem::new("cluster", "empty", allowed));
        }
        if problems.is_empty() {
            Ok(config)
        } else {
            Err(ConfigErrors(problems))
        }
    }

    /// Reads and checks the certificates, keys and CAs that it names.
    ///
    /// # Errors
    /// A file cannot be used: one is reported for each table, under its key.
    pub fn check_files(&self) -> Result<(), ConfigErrors> {
        Tls::load(self, &Metrics::new()).map(drop)
    }

    /// Checks a configuration that was built in code.
    ///
    /// # Errors
    /// It contains invalid values: all of them are reported, each with what is allowed.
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
