//! Settings of HTTP endpoints: a `[[send]]` with `url`, and a `[[stage]]`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use http::{HeaderValue, Uri};
use ordo_server::config::Table;
use serde::Deserialize;
use url::{Position, Url};

use super::check::{check_name, is_loopback};
use super::read::{optional_table, set_time};
use super::{GatewayConfig, InvalidSetting, SendTls, security};

const HL7: &str = "hl7";
const URL_ALLOWED: &str = "an http or https URL without a user, a password or a fragment";
const PLAINTEXT_ALLOWED: &str =
    "https, a loopback address, or allow_plaintext = true on a trusted network";
const STATUS_ALLOWED: &str = "a table that maps statuses from 200 to 599, or classes such as 5xx, to \"ack\", \"retry\", \"reject\", \"unavailable\" or \"hold\"";
const MLLP_KEYS: [&str; 12] = [
    "address",
    "charset",
    "match",
    "await",
    "replies",
    "application_replies",
    "files_in_commit_order",
    "answers",
    "on_ae",
    "on_ar",
    "connection",
    "connections",
];
const WEBHOOK_KEYS: [&str; 11] = [
    "url",
    "secret_file",
    "authorization_file",
    "content_type",
    "timeout_ms",
    "concurrency",
    "retry_after_ms_max",
    "rejects_max",
    "status",
    "require_outcome",
    "orders_as_json",
];

/// Settings of an HTTP endpoint, which is called according to the Standard Webhooks specification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookConfig {
    /// Where requests are posted.
    pub url: WebhookUrl,
    /// File with the signing secret, or with two secrets during a rotation.
    pub secret_file: PathBuf,
    /// File with the value of the `Authorization` header.
    pub authorization_file: Option<PathBuf>,
    /// Content type for messages that have no `content-type` header. The special value `"hl7"` means `text/plain` in
    /// the character set that MSH-18 names. If unset, it is that for an HL7 message, and otherwise JSON.
    pub content_type: Option<String>,
    /// Time limit for writing a request and reading its response.
    pub timeout: Duration,
    /// Maximum number of requests in flight, across all interfaces.
    pub concurrency: u32,
    /// Longest pause that `Retry-After` can ask for.
    pub retry_after_max: Duration,
    /// Number of consecutive rejections at which delivery is held or the stage suspended; 0 for never. If
    /// unset, there is a limit only for interfaces whose failures need no evidence.
    pub rejects_max: Option<u32>,
    /// Overrides of how each HTTP status is treated.
    pub status: StatusRules,
    /// Whether a 2xx response is accepted only if it has the header `ordo-outcome`, and a response body only if its
    /// length is known. If unset, a stage needs the header except with 204, and a receiver only for a web page or once it
    /// has acknowledged with the header.
    pub require_outcome: Option<bool>,
    /// Whether multipart orders are posted as JSON instead of protobuf.
    pub orders_as_json: bool,
}

/// One `[[stage]]` table: a stage whose worker is an HTTP endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StageConfig {
    /// Name of the stage.
    pub name: String,
    /// Only interfaces whose names begin with this are served.
    pub interface_prefix: String,
    /// Whether a placeholder such as `null` replaces the payload, instead of being an error.
    pub literal_bodies: bool,
    /// The settings of the HTTP endpoint.
    pub webhook: WebhookConfig,
    /// TLS settings for the connections to the endpoint; set if and only if the URL is https.
    pub tls: Option<SendTls>,
}

/// The URL of a webhook. Its path and query may contain a secret, so `Debug` leaves them out.
#[derive(Clone, PartialEq, Eq)]
pub struct WebhookUrl {
    url: Url,
    /// The `Host` header.
    pub(crate) host: HeaderValue,
    /// The URL's path and query, which form the request target.
    pub(crate) target: Uri,
}

/// How the gateway treats an HTTP response status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnStatus {
    /// The message is delivered, or its stage is done.
    Ack,
    /// The message is sent again after a pause, and an attempt is counted.
    Retry,
    /// The endpoint has refused the message. Without `ordo-outcome: reject`, that may also be an outage.
    Reject,
    /// The endpoint is down: the message is sent again after a pause, and no attempt is counted.
    Unavailable,
    /// An operator has to act: the destination is held, or the stage suspended.
    Hold,
}

/// Overrides of how HTTP statuses are treated, keyed by status (`409`) or class (`5xx`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct StatusRules(BTreeMap<String, OnStatus>);

impl WebhookConfig {
    /// Creates an endpoint with every other setting at its default.
    pub fn new(url: WebhookUrl, secret_file: impl Into<PathBuf>) -> Self {
        Self {
            url,
            secret_file: secret_file.into(),
            authorization_file: None,
            content_type: None,
            timeout: Duration::from_secs(30),
            concurrency: 16,
            retry_after_max: Duration::from_secs(60 * 60),
            rejects_max: None,
            status: StatusRules::default(),
            require_outcome: None,
            orders_as_json: false,
        }
    }

    /// Returns the `rejects_max` that applies to an interface. Where a failure `needs_evidence`, the cluster already
    /// keeps a broken endpoint from turning the queue into dead letters.
    pub(crate) fn rejects_max_for(&self, needs_evidence: bool) -> u32 {
        let default = if needs_evidence { 0 } else { 5 };
        self.rejects_max.unwrap_or(default)
    }

    /// Returns true if a payload is posted as text in the character set of its MSH-18.
    pub(crate) fn posts_as_hl7(&self, payload: &[u8]) -> bool {
        self.content_type
            .as_ref()
            .map_or_else(|| ordo_hl7::msh::is_hl7(payload), |name| name == HL7)
    }
}

impl super::ListenConfig {
    /// Returns true if this listener may store messages in the given interface.
    pub(crate) fn may_feed(&self, interface: &str) -> bool {
        let Some((fixed_part, _)) = self.interface.split_once('{') else {
            return self.interface == interface;
        };
        interface.starts_with(fixed_part) || self.names.values().any(|name| name == interface)
    }
}

impl WebhookUrl {
    /// Parses a URL.
    ///
    /// # Errors
    /// Describes what is wrong, without quoting the URL, which may contain a secret.
    pub fn parse(text: &str) -> Result<Self, String> {
        let url = Url::parse(text).map_err(|error| format!("not a URL ({error})"))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err("a URL that does not begin with http:// or https://".to_owned());
        }
        if !url.username().is_empty() || url.password().is_some() {
            return Err("a URL with credentials, which belong in authorization_file".to_owned());
        }
        if url.fragment().is_some() {
            return Err("a URL with a fragment".to_owned());
        }
        if url.port() == Some(0) {
            return Err("a URL with port 0".to_owned());
        }
        let host = url[Position::BeforeHost..Position::AfterPort].parse();
        let target = url[Position::BeforePath..].parse();
        match (host, target) {
            (Ok(host), Ok(target)) => Ok(Self { url, host, target }),
            _ => Err("a URL with characters that must be percent-encoded".to_owned()),
        }
    }

    /// Returns the URL's `host:port`.
    #[must_use]
    pub fn address(&self) -> String {
        let host = self.url.host_str().unwrap_or_default();
        let port = self.url.port_or_known_default().unwrap_or_default();
        format!("{host}:{port}")
    }

    /// Returns the name under which the cluster knows this receiver: `host:port#` and a hash of the URL. The URL is
    /// hashed because the path and the query may hold a secret.
    pub(crate) fn receiver_name(&self) -> String {
        let hash = digest(&SHA256, self.url.as_str().as_bytes());
        let start = hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        // A receiver's name has at most 255 bytes: 238 for the address, and 17 for `#` and the hash.
        format!(
            "{:.238}#{:016x}",
            self.address(),
            u64::from_be_bytes(*start)
        )
    }

    /// Returns true if the URL's scheme is https.
    #[must_use]
    pub fn is_https(&self) -> bool {
        self.url.scheme() == "https"
    }
}

impl fmt::Debug for WebhookUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.url.scheme(), self.address())
    }
}

impl StatusRules {
    /// Returns how a status is treated: by the rule for that status, else by the rule for its class, else by the
    /// default. Where a failure `needs_evidence`, 500 counts an attempt, because an outage then fails no message.
    #[must_use]
    pub fn meaning_of(&self, status: u16, needs_evidence: bool) -> OnStatus {
        let own = self.0.get(&status.to_string());
        let rule = own.or_else(|| self.0.get(&format!("{}xx", status / 100)));
        rule.copied().unwrap_or(match status {
            200..=299 => OnStatus::Ack,
            // Web frameworks redirect with 302 or 303 after processing a request, so a probe would repeat it.
            302 | 303 | 410 => OnStatus::Hold,
            401 | 403 | 404 | 405 | 407 | 408 | 425 | 429 => OnStatus::Unavailable,
            500 if needs_evidence => OnStatus::Retry,
            400..=499 => OnStatus::Reject,
            _ => OnStatus::Unavailable,
        })
    }

    fn is_valid(&self) -> bool {
        let is_status = |key: &String| {
            matches!(
                key.as_bytes(),
                [b'2'..=b'5', b'x', b'x'] | [b'2'..=b'5', b'0'..=b'9', b'0'..=b'9']
            )
        };
        self.0.keys().all(is_status)
    }
}

/// Reads the webhook settings of a `[[send]]`; `None` if the table has no `url`. Reports MLLP keys in a table with
/// `url`, and webhook keys in a table without.
pub(super) fn read_send(table: &mut Table<'_>) -> Option<WebhookConfig> {
    if table.has("url") {
        for name in MLLP_KEYS.into_iter().filter(|name| table.has(name)) {
            table.invalid(name, "set", "only for MLLP, without url");
        }
        return Some(read(table));
    }
    for name in WEBHOOK_KEYS {
        if table.value(name).is_some() {
            table.invalid(name, "set", "only for a webhook, with url");
        }
    }
    None
}

/// Reads the `i`th stage.
pub(super) fn read_stage(i: usize, mut table: Table<'_>) -> StageConfig {
    let name = table.required("name", "the name of a stage");
    let interface_prefix = table.get("interface_prefix", "the beginning of interface names");
    let literal_bodies = table.get("literal_bodies", "true or false");
    let webhook = read(&mut table);
    let tls = security::read_webhook(optional_table(&mut table, "tls"), &webhook.url);
    table.finish();
    StageConfig {
        name: name.unwrap_or_else(|| format!("-{i}")),
        interface_prefix: interface_prefix.unwrap_or_default(),
        literal_bodies: literal_bodies.unwrap_or_default(),
        webhook,
        tls,
    }
}

/// Reads the settings that webhook receivers and stages share. An unusable value is reported here, and replaced by a
/// placeholder that the later checks do not report again.
fn read(table: &mut Table<'_>) -> WebhookConfig {
    let url = match table.value("url") {
        None => Err("missing".to_owned()),
        Some(value) => (value.as_str()).map_or(Err("not a string".to_owned()), WebhookUrl::parse),
    };
    let url = url.unwrap_or_else(|found| {
        table.invalid("url", found, URL_ALLOWED);
        WebhookUrl::parse("https://localhost").expect("it is a URL")
    });
    let allowed = "a file with one or two signing secrets";
    if !table.has("secret_file") {
        table.invalid("secret_file", "missing", allowed);
    }
    let secret_file = secret_path(table, "secret_file", allowed);
    let mut webhook = WebhookConfig::new(url, secret_file.unwrap_or_default());
    let allowed = "a file with the value of the Authorization header";
    webhook.authorization_file = secret_path(table, "authorization_file", allowed);
    webhook.content_type = table.get("content_type", "a media type, or \"hl7\"");
    set_time(table, "timeout_ms", &mut webhook.timeout);
    let allowed = "a number from 1 to 1000";
    table.set("concurrency", &mut webhook.concurrency, allowed);
    set_time(table, "retry_after_ms_max", &mut webhook.retry_after_max);
    let allowed = "a number from 0 to 1000000";
    webhook.rejects_max = table.get("rejects_max", allowed);
    let status = table.get_if("status", STATUS_ALLOWED, StatusRules::is_valid);
    webhook.status = status.unwrap_or_default();
    webhook.require_outcome = table.get("require_outcome", "true or false");
    table.set(
        "orders_as_json",
        &mut webhook.orders_as_json,
        "true or false",
    );
    webhook
}

/// Reads the path of a secret's file. Errors never quote the value, which may by mistake be the secret itself.
fn secret_path(table: &mut Table<'_>, name: &'static str, allowed: &str) -> Option<PathBuf> {
    let is_secret = |text: &str| {
        let mut prefixes = ["whsec_", "Bearer ", "Basic "].into_iter();
        prefixes.any(|prefix| text.starts_with(prefix))
    };
    let found = match table.value(name)?.as_str() {
        None => "not a string",
        Some("") => "empty",
        Some(text) if is_secret(text) => "a secret instead of its file's path",
        Some(path) => return Some(path.into()),
    };
    table.invalid(name, found, allowed);
    None
}

impl GatewayConfig {
    pub(super) fn check_stages(&self, problems: &mut Vec<InvalidSetting>) {
        for (i, stage) in self.stage.iter().enumerate() {
            let key = |name: &str| format!("stage[{i}].{name}");
            let prefix = &stage.interface_prefix;
            check_name(key("name"), &stage.name, problems);
            if !prefix.is_empty() {
                check_name(key("interface_prefix"), prefix, problems);
            }
            self.check_webhook(&key, &stage.webhook, stage.tls.as_ref(), problems);
            let overlaps = |other: &StageConfig| {
                let other_prefix = &other.interface_prefix;
                other.name == stage.name
                    && (prefix.starts_with(other_prefix) || other_prefix.starts_with(prefix))
            };
            if self.stage[..i].iter().any(overlaps) {
                let name = &stage.name;
                let found = format!("{name:?}, which another [[stage]] serves on these interfaces");
                let allowed = "one URL for each (interface, stage)";
                problems.push(InvalidSetting::new(key("name"), found, allowed));
            }
        }
    }

    pub(super) fn check_webhook(
        &self,
        key: &dyn Fn(&str) -> String,
        webhook: &WebhookConfig,
        tls: Option<&SendTls>,
        problems: &mut Vec<InvalidSetting>,
    ) {
        let url = &webhook.url;
        if url.is_https() != tls.is_some() {
            let found = if tls.is_some() { "set" } else { "missing" };
            problems.push(InvalidSetting::new(
                key("tls"),
                found,
                "only with an https URL",
            ));
        } else if !url.is_https() && !self.allow_plaintext && !is_loopback(&url.address()) {
            problems.push(InvalidSetting::new(
                key("url"),
                format!("{url:?}"),
                PLAINTEXT_ALLOWED,
            ));
        }
        if let Some(content_type) = &webhook.content_type
            && (!(content_type.contains('/') || content_type == HL7)
                || HeaderValue::from_bytes(content_type.as_bytes()).is_err())
        {
            let found = format!("{content_type:?}");
            let allowed = "a media type, such as \"application/json\", or \"hl7\"";
            problems.push(InvalidSetting::new(key("content_type"), found, allowed));
        }
        const MS: &str = "a number of milliseconds";
        for (name, found, what, min, max) in [
            ("timeout_ms", webhook.timeout.as_millis(), MS, 10, 600_000),
            (
                "concurrency",
                webhook.concurrency.into(),
                "a number",
                1,
                1_000,
            ),
            (
                "retry_after_ms_max",
                webhook.retry_after_max.as_millis(),
                MS,
                0,
                86_400_000,
            ),
            (
                "rejects_max",
                webhook.rejects_max.unwrap_or(0).into(),
                "a number",
                0,
                1_000_000,
            ),
        ] {
            if !(min..=max).contains(&found) {
                let allowed = format!("{what} from {min} to {max}");
                problems.push(InvalidSetting::new(key(name), found.to_string(), allowed));
            }
        }
    }
}

#[cfg(test)]
mod tests;
