//! Validates a configuration, whether it was read from a file or built in code.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ordo_tls::{Mode, is_host};
use ordo_wire::limits::STAGE_WAIT_MS_MAX;

use super::{
    GatewayConfig, InvalidSetting, ListenConfig, OnUnknownInterface, SendConfig, security,
};
use crate::template::{NAME_BYTES_MAX, Template, is_name_byte};

/// Describes the cluster's rule for names, for error messages.
const NAME_ALLOWED: &str = "1 to 255 bytes of A-Z a-z 0-9 . _ / -";
const PLAINTEXT_ALLOWED: &str = "a loopback address, any address that requires TLS, or allow_plaintext = true on a trusted network";
/// Allowed range of `inbound.payload_bytes`. The upper end is the largest payload that any interface may allow.
const PAYLOAD_BYTES: std::ops::RangeInclusive<usize> =
    1_024..=ordo_wire::limits::PAYLOAD_BYTES_MAX as usize;
const REPEATS: std::ops::RangeInclusive<usize> = 1..=1_000_000;
/// Range for the number of interfaces that a listener may create.
const CAP: std::ops::RangeInclusive<usize> = 1..=1_000_000;
const CONNECTIONS: std::ops::RangeInclusive<usize> = 1..=10_000;

impl GatewayConfig {
    /// Finds every invalid value. Errors that only a file can contain, such as a wrong type, are found while reading.
    pub(super) fn problems(&self) -> Vec<InvalidSetting> {
        let mut problems = Vec::new();
        for (i, address) in self.cluster.iter().enumerate() {
            if !is_address(address) {
                problems.push(InvalidSetting::new(
                    format!("cluster[{i}]"),
                    format!("{address:?}"),
                    "host:port, such as \"127.0.0.1:7400\"",
                ));
            }
        }
        if self.listen.is_empty() && self.send.is_empty() && self.stage.is_empty() {
            problems.push(InvalidSetting::new(
                "the configuration",
                "missing [[listen]], [[send]] and [[stage]]",
                "at least one of them",
            ));
        }
        self.check_listen(&mut problems);
        self.check_send(&mut problems);
        self.check_stages(&mut problems);
        self.check_limits(&mut problems);
        self.check_refused_interface(&mut problems);
        self.check_loops(&mut problems);
        problems
    }

    /// Reports each `[[send]]` whose messages would loop back to it through this gateway's own listeners.
    fn check_loops(&self, problems: &mut Vec<InvalidSetting>) {
        // `next[i]` lists the `[[send]]` tables that would deliver the messages of table `i` again, after a listener
        // has received them.
        let next: Vec<_> = self
            .send
            .iter()
            .map(|send| {
                let listen = self.listen.iter().find(|listen| {
                    send.webhook.is_none() && is_listener_address(&send.address, listen.address)
                });
                let all = (0..).zip(&self.send);
                all.filter(|(_, to)| listen.is_some_and(|listener| covers_listener(to, listener)))
                    .map(|(at, _)| at)
                    .collect::<Vec<_>>()
            })
            .collect();
        for (i, send) in self.send.iter().enumerate() {
            let mut seen = std::collections::BTreeSet::new();
            let mut open = next[i].clone();
            while let Some(at) = open.pop() {
                if seen.insert(at) {
                    open.extend(&next[at]);
                }
            }
            if seen.contains(&i) {
                let found = format!(
                    "{:?}, a [[listen]] of this gateway that leads back to this [[send]]",
                    send.address
                );
                problems.push(InvalidSetting::new(
                    format!("send[{i}].address"),
                    found,
                    "an address that makes no loop",
                ));
            }
        }
    }

    /// Checks that no `[[listen]]` or `[[send]]` uses `inbound.refused_interface`. Every message in that interface is
    /// filtered out, so a real message there would never be delivered.
    fn check_refused_interface(&self, problems: &mut Vec<InvalidSetting>) {
        let (Some(name), key) = (&self.inbound.refused_interface, "inbound.refused_interface")
        else {
            return;
        };
        check_name(key.to_owned(), name, problems);
        let is_sent = |to: &SendConfig| {
            to.prefix()
                .map_or(to.interface == *name, |prefix| name.starts_with(prefix))
        };
        let is_used = self
            .listen
            .iter()
            .any(|listener| listener.interface == *name)
            || self.send.iter().any(is_sent);
        if is_used {
            let allowed = "the name of an interface that no [[listen]] and no [[send]] uses";
            problems.push(InvalidSetting::new(key, format!("{name:?}"), allowed));
        }
    }

    fn check_listen(&self, problems: &mut Vec<InvalidSetting>) {
        let mut taken: Vec<SocketAddr> = Vec::new();
        for (i, listen) in self.listen.iter().enumerate() {
            let key = |name: &str| format!("listen[{i}].{name}");
            let address = listen.address;
            check_interfaces(&key, listen, problems);
            if let Some(stage) = &listen.reply_after {
                check_name(key("reply_after"), stage, problems);
            }
            let is_plaintext = listen.tls.mode != Mode::Required;
            if is_plaintext && !self.allow_plaintext && !address.ip().is_loopback() {
                problems.push(InvalidSetting::new(
                    key("address"),
                    address.to_string(),
                    PLAINTEXT_ALLOWED,
                ));
            }
            if taken.iter().any(|other| collide(*other, address)) {
                let found = format!("{address}, which another [[listen]] uses");
                let allowed = "a different address for each [[listen]]";
                problems.push(InvalidSetting::new(key("address"), found, allowed));
            }
            taken.push(address);
        }
        if self.http.is_none() && self.http_tls.mode != Mode::Off {
            let allowed = "an IP address and port, because [http_tls] is set";
            problems.push(InvalidSetting::new("http", "missing", allowed));
        }
        if let Some(http) = self.http
            && taken.iter().any(|other| collide(*other, http))
        {
            let found = format!("{http}, which a [[listen]] uses");
            problems.push(InvalidSetting::new(
                "http",
                found,
                "an address that no other listener uses",
            ));
        }
    }

    fn check_send(&self, problems: &mut Vec<InvalidSetting>) {
        for (i, send) in self.send.iter().enumerate() {
            let key = |name: &str| format!("send[{i}].{name}");
            match send.prefix() {
                // A bare `*` means every interface.
                Some("") => {}
                Some(prefix) => check_name(key("interface"), prefix, problems),
                None => check_name(key("interface"), &send.interface, problems),
            }
            check_name(key("destination"), &send.destination, problems);
            if let Some(webhook) = &send.webhook {
                self.check_webhook(&key, webhook, send.tls.as_ref(), problems);
            } else if send.address.starts_with("http://") || send.address.starts_with("https://") {
                // The error does not quote the URL, because its query may contain a secret.
                let allowed = "host:port for MLLP; a webhook needs a [[send]] with url instead";
                problems.push(InvalidSetting::new(key("address"), "a URL", allowed));
            } else if !is_address(&send.address) || send.address.contains(['/', ' ']) {
                // Refuse a scheme, as in "mllp://lab:2576", because it would be looked up as part of the host's name.
                let found = format!("{:?}", send.address);
                problems.push(InvalidSetting::new(
                    key("address"),
                    found,
                    "host:port, such as \"127.0.0.1:2576\"",
                ));
            } else if send.tls.is_some() && !is_host(send.server_name()) {
                let found = format!("{:?}", send.address);
                let allowed = format!(
                    "a host or a tls.server_name that is {}",
                    security::NAME_ALLOWED
                );
                problems.push(InvalidSetting::new(key("address"), found, allowed));
            } else if send.tls.is_none() && !self.allow_plaintext && !is_loopback(&send.address) {
                let found = format!("{:?}", send.address);
                problems.push(InvalidSetting::new(
                    key("address"),
                    found,
                    PLAINTEXT_ALLOWED,
                ));
            }
            let earlier = &self.send[..i];
            if earlier.iter().any(|other| overlap(other, send)) {
                let found = format!(
                    "{:?}, which another [[send]] uses for this interface",
                    send.destination
                );
                let allowed = "one address for each (interface, destination)";
                problems.push(InvalidSetting::new(key("destination"), found, allowed));
            }
        }
    }

    fn check_limits(&self, problems: &mut Vec<InvalidSetting>) {
        let mut number = |key: &str, found: usize, allowed: &std::ops::RangeInclusive<usize>| {
            if !allowed.contains(&found) {
                let range = format!("a number from {} to {}", allowed.start(), allowed.end());
                problems.push(InvalidSetting::new(key, found.to_string(), range));
            }
        };
        let inbound = &self.inbound;
        let outbound = &self.outbound;
        if let Some(connections) = inbound.connections {
            number("inbound.connections", connections, &CONNECTIONS);
        }
        for (i, send) in self.send.iter().enumerate() {
            number(
                &format!("send[{i}].connections"),
                send.connections.pool_size().unwrap_or(1),
                &(1..=1_000),
            );
        }
        number(
            "inbound.payload_bytes",
            inbound.payload_bytes,
            &PAYLOAD_BYTES,
        );
        number(
            "outbound.repeats_max",
            usize::try_from(outbound.repeats_max).unwrap_or(usize::MAX),
            &REPEATS,
        );
        let mut time = |key: &str, found: Duration, min_ms: u64, max_ms: u64| {
            if !(Duration::from_millis(min_ms)..=Duration::from_millis(max_ms)).contains(&found) {
                let range = format!("a number of milliseconds from {min_ms} to {max_ms}");
                problems.push(InvalidSetting::new(
                    key,
                    found.as_millis().to_string(),
                    range,
                ));
            }
        };
        for (i, listen) in self.listen.iter().enumerate() {
            let key = format!("listen[{i}].reply_within_ms");
            time(&key, listen.reply_within, 10, STAGE_WAIT_MS_MAX);
        }
        time("inbound.idle_ms", inbound.idle, 100, 86_400_000);
        time("inbound.frame_ms", inbound.frame, 100, 600_000);
        time("inbound.frame_end_ms", inbound.frame_end, 10, 10_000);
        time("outbound.connect_ms", outbound.connect, 10, 60_000);
        time("outbound.ack_ms", outbound.ack, 10, 600_000);
        time("outbound.ack_ms_max", outbound.ack_max, 10, 86_400_000);
        time("outbound.silence_ms", outbound.silence, 10, 60_000);
        time("outbound.affinity_ms", outbound.affinity, 0, 3_600_000);
        time("outbound.frame_end_ms", outbound.frame_end, 10, 10_000);
        time("outbound.pause_ms_min", outbound.pause_min, 1, 600_000);
        time("outbound.pause_ms_max", outbound.pause_max, 1, 3_600_000);
        time("shutdown_ms", self.shutdown, 0, 600_000);
        let mut at_most = |key: &str, found: Duration, other: &str, most: Duration| {
            if found > most {
                let allowed = format!("at most {other}, {}", most.as_millis());
                problems.push(InvalidSetting::new(
                    key,
                    found.as_millis().to_string(),
                    allowed,
                ));
            }
        };
        at_most(
            "outbound.pause_ms_min",
            outbound.pause_min,
            "outbound.pause_ms_max",
            outbound.pause_max,
        );
        at_most(
            "outbound.ack_ms",
            outbound.ack,
            "outbound.ack_ms_max",
            outbound.ack_max,
        );
    }
}

/// Checks a listener's interface name, or its template and the settings that go with a template.
fn check_interfaces(
    key: &dyn Fn(&str) -> String,
    listen: &ListenConfig,
    problems: &mut Vec<InvalidSetting>,
) {
    if !Template::is_template_syntax(&listen.interface) {
        check_name(key("interface"), &listen.interface, problems);
        let allowed = "only if interface is a template, such as \"{MSH-4}.{MSH-6}\"";
        if !listen.names.is_empty() {
            problems.push(InvalidSetting::new(key("names"), "set", allowed));
        }
        if listen.unknown != OnUnknownInterface::Refuse {
            problems.push(InvalidSetting::new(key("unknown"), "set", allowed));
        }
        return;
    }
    if let Err(allowed) = Template::parse(&listen.interface) {
        let found = format!("{:?}", listen.interface);
        problems.push(InvalidSetting::new(key("interface"), found, allowed));
    }
    for (made, name) in &listen.names {
        check_name(key(&format!("names.{made:?}")), name, problems);
    }
    if let OnUnknownInterface::Create { template, cap } = &listen.unknown {
        check_name(key("unknown.template"), template, problems);
        if !CAP.contains(cap) {
            let allowed = format!("a number from {} to {}", CAP.start(), CAP.end());
            problems.push(InvalidSetting::new(
                key("unknown.cap"),
                cap.to_string(),
                allowed,
            ));
        }
    }
}

/// Returns true if two listeners cannot both bind their addresses. `0.0.0.0` and `[::]` stand for all of the machine's
/// addresses.
fn collide(one: SocketAddr, other: SocketAddr) -> bool {
    let all = one.ip().is_unspecified() || other.ip().is_unspecified();
    let same_port = one.port() == other.port() && one.port() != 0;
    same_port && one.is_ipv4() == other.is_ipv4() && (all || one == other)
}

/// Returns true if connecting to `address` certainly reaches the local `listener`.
fn is_listener_address(address: &str, listener: SocketAddr) -> bool {
    let ip = listener.ip();
    host_and_port(address).is_some_and(|(host, port)| {
        let is_local =
            ip.is_unspecified() && is_loopback(address) || host == "localhost" && ip.is_loopback();
        port == listener.port() && (is_local || host.parse() == Ok(ip))
    })
}

/// Returns true if a `[[send]]` delivers every message that a listener accepts.
fn covers_listener(send: &SendConfig, listen: &ListenConfig) -> bool {
    match (send.prefix(), Template::parse(&listen.interface)) {
        (Some(prefix), Ok(template)) => template.prefix().starts_with(prefix),
        (Some(prefix), Err(_)) => listen.interface.starts_with(prefix),
        (None, _) => send.interface == listen.interface,
    }
}

/// Returns true if two `[[send]]` tables would deliver the same destination of the same interface.
fn overlap(one: &SendConfig, other: &SendConfig) -> bool {
    let interfaces = match (one.prefix(), other.prefix()) {
        (Some(one), Some(other)) => one.starts_with(other) || other.starts_with(one),
        (Some(prefix), None) => other.interface.starts_with(prefix),
        (None, Some(prefix)) => one.interface.starts_with(prefix),
        (None, None) => one.interface == other.interface,
    };
    interfaces && one.destination == other.destination
}

pub(super) fn check_name(key: String, name: &str, problems: &mut Vec<InvalidSetting>) {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_name_byte) {
        problems.push(InvalidSetting::new(key, format!("{name:?}"), NAME_ALLOWED));
    }
}

fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let port = port.parse().ok().filter(|port| *port > 0)?;
    let host = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host);
    (!host.is_empty()).then_some((host, port))
}

fn is_address(address: &str) -> bool {
    host_and_port(address).is_some()
}

pub(super) fn is_loopback(address: &str) -> bool {
    host_and_port(address).is_some_and(|(host, _)| {
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}
