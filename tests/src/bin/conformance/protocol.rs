//! The JSON lines between the suite and a driver.

use anyhow::{Context, Result};
use ordo_client::Uuid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

pub type Headers = BTreeMap<String, String>;

/// A command, or a reply to one, with its number.
#[derive(Serialize, Deserialize)]
pub struct Numbered<T> {
    pub id: Option<u64>,
    #[serde(flatten)]
    pub body: T,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Command {
    Connect {
        client: String,
        cluster: Vec<String>,
        #[serde(flatten)]
        files: CredentialFiles,
    },
    Producer {
        name: String,
        client: String,
        on_refusal: OnRefusal,
    },
    Send {
        name: String,
        #[serde(flatten)]
        message: Message,
    },
    Worker {
        name: String,
        client: String,
        #[serde(flatten)]
        settings: WorkerSettings,
    },
    Consumer {
        name: String,
        client: String,
        subscriptions: Vec<Subscription>,
    },
    Watch {
        name: String,
        client: String,
        prefix: String,
        cursor: String,
    },
    CheckPositions {
        name: String,
    },
    Stop {
        name: String,
    },
    BeginOrder(Order),
    AddItems {
        #[serde(flatten)]
        order: Order,
        items: Vec<Item>,
    },
    FinishOrder {
        #[serde(flatten)]
        order: Order,
        count: u64,
    },
    AbandonOrder(Order),
    CreateInterface {
        client: String,
        interface: String,
        stages: Vec<String>,
    },
    GetInterface {
        client: String,
        interface: String,
    },
    Bench(Bench),
    Return {
        call: u64,
        #[serde(flatten)]
        outcome: Outcome,
    },
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct CredentialFiles {
    pub ca: Option<PathBuf>,
    pub token_file: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnRefusal {
    Retry,
    GiveUp,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Message {
    pub interface: String,
    pub message_id: Uuid,
    pub payload: String,
    pub key: Option<String>,
    pub headers: Option<Headers>,
}

impl Message {
    pub fn new(interface: &str, payload: impl Into<String>) -> Self {
        Self {
            interface: interface.to_owned(),
            message_id: Uuid::new_v4(),
            payload: payload.into(),
            key: None,
            headers: None,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub struct WorkerSettings {
    pub stages: Vec<String>,
    pub prefix: String,
    pub concurrency: u32,
    pub items: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Subscription {
    pub interface: String,
    pub destination: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receiver: Option<String>,
    /// True if `interface` is a prefix.
    pub is_prefix: bool,
    pub yields: Vec<String>,
    pub has_store: bool,
}

impl Subscription {
    pub fn to(interface: &str) -> Self {
        Self {
            interface: interface.to_owned(),
            destination: "default".to_owned(),
            position: None,
            receiver: None,
            is_prefix: false,
            yields: Vec::new(),
            has_store: false,
        }
    }

    pub fn to_prefix(prefix: &str) -> Self {
        Self {
            is_prefix: true,
            ..Self::to(prefix)
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub interface_id: Uuid,
    pub incarnation: u32,
    pub sequence: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Order {
    pub client: String,
    pub interface: String,
    pub order_id: Uuid,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    pub key: String,
    pub payload: String,
}

#[derive(Serialize, Deserialize)]
pub struct Bench {
    pub client: String,
    pub prefix: String,
    pub interfaces: Vec<String>,
    pub stages: Vec<String>,
    pub messages: u64,
    pub payload_bytes: usize,
    pub concurrency: u32,
    pub in_flight: usize,
}

/// How a handler call ends.
#[derive(Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum Outcome {
    Complete(Changes),
    Ack,
    Positions {
        positions: BTreeMap<String, Position>,
    },
    Retry {
        after_ms: Option<u64>,
        reason: String,
    },
    Reject {
        reason: String,
    },
    Filter {
        reason: String,
    },
    Defer {
        after_ms: u64,
        state: String,
    },
    Unavailable {
        after_ms: u64,
        reason: String,
    },
    Throw {
        reason: String,
    },
    ThrowOutage {
        kind: String,
        reason: String,
    },
}

impl Outcome {
    pub fn complete() -> Self {
        Self::Complete(Changes::default())
    }

    pub fn complete_with(payload: impl Into<String>) -> Self {
        Self::Complete(Changes {
            payload: Some(payload.into()),
            ..Changes::default()
        })
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Changes {
    pub payload: Option<String>,
    pub key: Option<String>,
    pub headers: Option<Headers>,
    pub destinations: Option<Vec<String>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Reply {
    pub error: Option<Error>,
    pub sequence: Option<u64>,
    pub duplicate: Option<bool>,
    pub last_sequence: Option<u64>,
    pub seconds: Option<f64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Error {
    pub kind: ErrorKind,
    pub reason: Option<String>,
    pub text: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorKind {
    Refused,
    Unsent,
    Unknown,
}

impl Error {
    pub fn reason(&self) -> &str {
        self.reason.as_deref().unwrap_or_default()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.text.as_deref().unwrap_or_default();
        write!(f, "{:?} {}: {text}", self.kind, self.reason())
    }
}

/// An event, and the worker, consumer or watch that it belongs to.
#[derive(Serialize, Deserialize)]
pub struct Named {
    pub name: String,
    #[serde(flatten)]
    pub event: Event,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    Work(Work),
    Delivery(Delivery),
    Read { call: u64, interfaces: Vec<String> },
    Aborted { call: u64 },
    Watched(Watched),
    Failed { error: Error },
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Work {
    pub call: u64,
    pub interface: String,
    pub stage: String,
    pub sequence: u64,
    pub message_id: Uuid,
    pub turn: u32,
    #[serde(default)]
    pub attempts: u32,
    pub idempotency_key: Uuid,
    #[serde(flatten)]
    pub contents: Contents,
    #[serde(default)]
    pub defer_state: String,
    pub items: Option<Vec<Item>>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Delivery {
    pub call: u64,
    pub interface: String,
    pub destination: String,
    pub epoch: u64,
    pub position: Position,
    pub message_id: Uuid,
    #[serde(default)]
    pub attempts: u32,
    #[serde(flatten)]
    pub contents: Contents,
    pub skip: Option<Skip>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Contents {
    pub payload: String,
    pub key: String,
    pub headers: Headers,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Skip {
    pub reason: String,
    #[serde(default)]
    pub dead_letter: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watched {
    pub cursor: String,
    pub interface: String,
    #[serde(default)]
    pub destination: String,
    pub sequence: u64,
    pub message_id: Uuid,
    pub kind: String,
}

impl From<ordo_client::proto::WatchEvent> for Watched {
    fn from(event: ordo_client::proto::WatchEvent) -> Self {
        Self {
            kind: event.kind().as_str_name().to_owned(),
            message_id: Uuid::from_slice(&event.message_id).unwrap_or_default(),
            cursor: event.cursor,
            interface: event.interface,
            destination: event.destination,
            sequence: event.sequence,
        }
    }
}

/// Formats one line, without null fields.
///
/// Lines pass through [`Value`], whose parser and formatter are optimized even if this program is not.
pub fn format(body: &impl Serialize) -> String {
    let mut value = serde_json::to_value(body).expect("all keys are strings, all paths UTF-8");
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, field| !field.is_null());
    }
    value.to_string() + "\n"
}

/// Parses one line, and removes its null fields.
pub fn parse(line: &str) -> Result<Value> {
    let mut value: Value = line.parse()?;
    let fields = value.as_object_mut().context("expected a JSON object")?;
    fields.retain(|_, field| !field.is_null());
    Ok(value)
}

pub fn decode<T: DeserializeOwned>(value: Value) -> Result<T> {
    Ok(serde_json::from_value(value)?)
}
