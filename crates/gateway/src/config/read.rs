//! Reads the keys of a gateway's TOML file, and checks their types.

use std::net::SocketAddr;
use std::time::Duration;

use ordo_hl7::charset::Charset;
use ordo_server::config::{Layer, Reader, Table, TlsKey};
use serde::Deserialize;

use super::{
    FieldName, GatewayConfig, InboundConfig, InvalidSetting, KeyField, KeySource, ListenConfig,
    MessageConfig, OnReply, OnUnknownInterface, OutboundConfig, ReplyPolicy, SendConfig, security,
    webhook,
};

/// A range that allows any number. Ranges are enforced in `check`, which also validates configurations built in code.
const ANY: std::ops::RangeInclusive<u64> = 0..=u64::MAX;

const ADDRESS_ALLOWED: &str = "an IP address and port, such as \"127.0.0.1:2575\"";
const MATCH_ALLOWED: &str = "\"strict\", \"lenient\" or \"any\"";
const AWAIT_ALLOWED: &str = "\"commit\" or \"application\"";
const ON_REPLY_ALLOWED: &str = "\"retry\", \"reject\" or \"unavailable\"";
const ON_AE_ALLOWED: &str = "\"retry\", \"reject\", \"unavailable\" or \"accept_warnings\"";
const REPLIES_ALLOWED: &str = "\"always\", \"as_requested\" or \"never\"";
const CONNECTION_ALLOWED: &str = "\"keep\" or \"per_message\"";
const UNKNOWN_ALLOWED: &str =
    "\"refuse\" or { template = \"the name of an interface\", cap = a number }";
const CHARSET_ALLOWED: &str = "the name of a character set other than UTF-16, such as \"ISO IR87\", \"8859/1\" or \"Shift_JIS\"";
const ANSWERS_ALLOWED: &str = "a list of message types, such as [\"ORL\", \"ACK\"]";
const IDENTITY_ALLOWED: &str = "\"control_id\", \"control_id_and_time\", \"content\" or \"none\"";
const IGNORED_ALLOWED: &str = "a list of fields, such as [\"MSH-7\"], except MSH-1 and MSH-2";
const HEADERS_ALLOWED: &str =
    "a list of fields or components, such as [\"MSH-10\", \"ORC-2.1\"], except MSH-1 and MSH-2";
const KEY_ALLOWED: &str = "\"none\", or a field or a component of one, such as \"PID-3\" or \"PID-3.1\", except MSH-1 and MSH-2";

/// Reads the configuration. Each unusable value is replaced by its default, and returned as a problem.
pub(super) fn read(layer: Layer) -> (GatewayConfig, Vec<InvalidSetting>) {
    let reader = Reader::new([layer]);
    let mut config = GatewayConfig::default();
    let mut root = reader.root();
    root.set("cluster", &mut config.cluster, "a list of \"host:port\"");
    if let Some(incarnation) = root.number("min_incarnation", 1..=u32::MAX.into()) {
        config.min_incarnation = u32::try_from(incarnation).unwrap_or(u32::MAX);
    }
    root.set(
        "allow_plaintext",
        &mut config.allow_plaintext,
        "true or false",
    );
    let has_shutdown = root.has("shutdown_ms");
    set_time(&mut root, "shutdown_ms", &mut config.shutdown);
    config.state = root.get("state", "a directory");
    config.http = root.get("http", ADDRESS_ALLOWED);
    let listen = root.tables("listen").into_iter().enumerate();
    let send = root.tables("send").into_iter().enumerate();
    let stage = root.tables("stage").into_iter().enumerate();
    let inbound = root.table("inbound");
    let outbound = root.table("outbound");
    let credentials = optional_table(&mut root, "credentials");
    let http_tls = root.table("http_tls");
    root.finish();
    config.credentials = credentials.map(security::read_credentials);
    config.http_tls =
        security::read_listener(http_tls, &[TlsKey::Mode, TlsKey::ClientCertificate], false);
    config.listen = listen.map(|(i, table)| read_listen(i, table)).collect();
    config.send = send.map(|(i, table)| read_send(i, table)).collect();
    config.stage = stage
        .map(|(i, table)| webhook::read_stage(i, table))
        .collect();
    read_inbound(inbound, &mut config.inbound);
    read_outbound(outbound, &mut config.outbound);
    if !has_shutdown {
        config.shutdown = config.outbound.shutdown();
    }
    (config, reader.into_problems())
}

/// Reads the `i`th listener. A missing value is reported here, and replaced by a placeholder that the later checks
/// don't report again.
fn read_listen(i: usize, mut table: Table<'_>) -> ListenConfig {
    let address = table.required("address", ADDRESS_ALLOWED);
    let interface: Option<String> = table.required("interface", "the name of an interface");
    let mut listen = ListenConfig::new(
        address.unwrap_or(SocketAddr::from(([127, 0, 0, 1], 0))),
        interface.unwrap_or_else(|| format!("-{i}")),
    );
    let names_allowed = "a table that maps expanded templates to interface names";
    table.set("names", &mut listen.names, names_allowed);
    listen.unknown = match table.get("unknown", UNKNOWN_ALLOWED) {
        None | Some(UnknownValue::Word(UnknownKeyword::Refuse)) => OnUnknownInterface::Refuse,
        Some(UnknownValue::Create { template, cap }) => {
            OnUnknownInterface::Create { template, cap }
        }
    };
    listen.messages = read_messages(&mut table);
    listen.reply_after = table.get("reply_after", "the name of a stage");
    if let Some(ms) = table.duration("reply_within_ms", ANY) {
        listen.reply_within = Duration::from_millis(ms);
    }
    let keys = [
        TlsKey::Mode,
        TlsKey::Fingerprints,
        TlsKey::DeniedSerials,
        TlsKey::ClientCertificate,
    ];
    listen.tls = security::read_listener(
        table.table("tls"),
        &keys,
        !listen.address.ip().is_loopback(),
    );
    table.finish();
    listen
}

/// Reads the `i`th receiver. Missing values are replaced as in [`read_listen`].
fn read_send(i: usize, mut table: Table<'_>) -> SendConfig {
    let interface = table.required("interface", "the name of an interface");
    let mut send = SendConfig::default();
    let destination = &mut send.destination;
    table.set("destination", destination, "the name of a destination");
    let address = if table.has("url") {
        table.value("address").and(None)
    } else {
        table.required("address", "\"host:port\", or url instead")
    };
    send.charset = read_charset(&mut table);
    table.set("match", &mut send.matching, MATCH_ALLOWED);
    table.set("await", &mut send.awaits, AWAIT_ALLOWED);
    table.set("replies", &mut send.replies, REPLIES_ALLOWED);
    table.set(
        "application_replies",
        &mut send.application_replies,
        "true or false",
    );
    table.set(
        "files_in_commit_order",
        &mut send.files_in_commit_order,
        "true or false",
    );
    table.set("answers", &mut send.answers, ANSWERS_ALLOWED);
    let is_type =
        |name: &&String| name.len() == 3 && name.bytes().all(|byte| byte.is_ascii_uppercase());
    if let Some(name) = send.answers.iter().flatten().find(|name| !is_type(name)) {
        table.invalid("answers", format!("{name:?}"), ANSWERS_ALLOWED);
    }
    table.set("on_ae", &mut send.on_ae, ON_AE_ALLOWED);
    table.set("on_ar", &mut send.on_ar, ON_REPLY_ALLOWED);
    if send.on_ar == Some(OnReply::AcceptWarnings) {
        table.invalid("on_ar", "\"accept_warnings\"", ON_REPLY_ALLOWED);
    }
    if send.replies == Some(ReplyPolicy::Never) && send.awaits.is_some() {
        table.invalid("await", "set", "only without replies = \"never\"");
    }
    table.set("connection", &mut send.connection, CONNECTION_ALLOWED);
    let connections_allowed = "\"each\", \"shared\" or a number";
    table.set("connections", &mut send.connections, connections_allowed);
    let tls = optional_table(&mut table, "tls");
    send.webhook = webhook::read_send(&mut table);
    send.tls = match &send.webhook {
        Some(webhook) => security::read_webhook(tls, &webhook.url),
        None => tls.map(security::read_send),
    };
    table.finish();
    let address = send
        .webhook
        .as_ref()
        .map(|webhook| webhook.url.address())
        .or(address);
    SendConfig {
        interface: interface.unwrap_or_else(|| format!("-{i}")),
        address: address.unwrap_or_else(|| "127.0.0.1:1".to_owned()),
        ..send
    }
}

fn read_inbound(mut table: Table<'_>, inbound: &mut InboundConfig) {
    table.set("connections", &mut inbound.connections, "a number");
    if let Some(bytes) = table.size("payload_bytes", ANY) {
        inbound.payload_bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    }
    inbound.refused_interface = table.get("refused_interface", "the name of an interface");
    if let Some(bytes) = table.size("refused_bytes_per_hour", ANY) {
        inbound.refused_bytes_per_hour = usize::try_from(bytes).unwrap_or(usize::MAX);
    }
    set_time(&mut table, "idle_ms", &mut inbound.idle);
    set_time(&mut table, "frame_ms", &mut inbound.frame);
    set_time(&mut table, "frame_end_ms", &mut inbound.frame_end);
    table.finish();
}

fn read_outbound(mut table: Table<'_>, outbound: &mut OutboundConfig) {
    set_time(&mut table, "connect_ms", &mut outbound.connect);
    set_time(&mut table, "ack_ms", &mut outbound.ack);
    set_time(&mut table, "ack_ms_max", &mut outbound.ack_max);
    set_time(&mut table, "silence_ms", &mut outbound.silence);
    set_time(&mut table, "affinity_ms", &mut outbound.affinity);
    set_time(&mut table, "pause_ms_min", &mut outbound.pause_min);
    set_time(&mut table, "pause_ms_max", &mut outbound.pause_max);
    table.set("repeats_max", &mut outbound.repeats_max, "a number");
    let hold = &mut outbound.hold_after_repeats;
    table.set("hold_after_repeats", hold, "true or false");
    set_time(&mut table, "frame_end_ms", &mut outbound.frame_end);
    table.finish();
}

/// Opens a subtable whose mere presence has a meaning, even if it is empty. Returns `None` if the subtable is absent.
pub(super) fn optional_table<'a>(parent: &mut Table<'a>, name: &'static str) -> Option<Table<'a>> {
    let table = parent.table(name);
    parent.has(name).then_some(table)
}

pub(super) fn set_time(table: &mut Table<'_>, name: &'static str, target: &mut Duration) {
    if let Some(ms) = table.duration(name, ANY) {
        *target = Duration::from_millis(ms);
    }
}

fn read_charset(table: &mut Table<'_>) -> Option<Charset> {
    let name: String = table.get("charset", CHARSET_ALLOWED)?;
    let charset = Charset::named(name.as_bytes());
    if charset.is_none() {
        table.invalid("charset", format!("{name:?}"), CHARSET_ALLOWED);
    }
    charset
}

/// Reads the message settings of a listener.
fn read_messages(table: &mut Table<'_>) -> MessageConfig {
    let mut messages = MessageConfig {
        charset: read_charset(table),
        ..MessageConfig::default()
    };
    table.set("batch", &mut messages.batch, "\"refuse\" or \"split\"");
    table.set("identity", &mut messages.identity, IDENTITY_ALLOWED);
    let reply_codes = &mut messages.reply_codes;
    table.set("reply_codes", reply_codes, "\"common\" or \"standard\"");
    table.set(
        "replies",
        &mut messages.replies,
        "\"as_requested\" or \"always\"",
    );
    let sequence_numbers = &mut messages.sequence_numbers;
    table.set("sequence_numbers", sequence_numbers, "true or false");
    let key: Option<String> = table.get("key", KEY_ALLOWED);
    if let Some(name) = key {
        match KeyField::parse(&name) {
            Some(field) => messages.key = KeySource::Field(field),
            None if name == "none" => messages.key = KeySource::None,
            None => table.invalid("key", format!("{name:?}"), KEY_ALLOWED),
        }
    }
    let mut headers: Vec<String> = Vec::new();
    table.set("headers", &mut headers, HEADERS_ALLOWED);
    for name in headers {
        match KeyField::parse(&name) {
            Some(field) => messages.headers.push(field),
            None => table.invalid("headers", format!("{name:?}"), HEADERS_ALLOWED),
        }
    }
    let ignored: Option<Vec<String>> = table.get("ignored", IGNORED_ALLOWED);
    messages.ignored = ignored.is_some().then(Vec::new);
    for name in ignored.into_iter().flatten() {
        match FieldName::parse(&name) {
            // MSH-1 and MSH-2 cannot be ignored, because they define how all other fields are read.
            Some(field) if field.segment != "MSH" || field.number > 2 => {
                messages.ignored.get_or_insert_default().push(field);
            }
            _ => table.invalid("ignored", format!("{name:?}"), IGNORED_ALLOWED),
        }
    }
    messages
}

/// The value of a listener's `unknown` key, as written in the file.
#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum UnknownValue {
    Word(UnknownKeyword),
    Create { template: String, cap: usize },
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum UnknownKeyword {
    Refuse,
}
