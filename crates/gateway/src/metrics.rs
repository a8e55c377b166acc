//! The Prometheus metrics of a gateway.
//!
//! The interface is a label, and there may be 25,000 interfaces. To bound the number of series, only the first
//! [`INTERFACES_MAX`] interfaces with any activity get their own label value, and the rest share [`OTHERS`].
//!
//! `rate()` misses the event with which a series first appears, and interfaces are not known in advance. So the
//! counters that alerts use also have a sum without labels, and other series start at 0 as soon as their labels are
//! known.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ordo_client::SendError;
use ordo_tls::{FileStatus, HandshakeFailureCause};
use parking_lot::Mutex;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

/// Maximum number of interfaces that get their own label value.
const INTERFACES_MAX: usize = 200;
/// The label value that all interfaces beyond `INTERFACES_MAX` share. It is not a valid interface name, so it cannot
/// collide with one.
const OTHERS: &str = "(others)";

type InterfaceLabel = [(&'static str, Arc<str>); 1];
type TwoLabels = [(&'static str, Arc<str>); 2];
type ThreeLabels = [(&'static str, Arc<str>); 3];
/// A label set that names a table of the configuration file, such as `listen[0].tls`.
type ConfigTableLabel = [(&'static str, String); 1];
type Days = Gauge<f64, AtomicU64>;
type Histograms = Family<InterfaceLabel, Histogram, fn() -> Histogram>;
type Seconds = Gauge<f64, AtomicU64>;

/// Direction of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Direction {
    /// From a sender to the cluster.
    In,
    /// From the cluster to a receiver.
    Out,
}

impl Direction {
    fn label(self) -> (&'static str, Arc<str>) {
        let value = match self {
            Self::In => "in",
            Self::Out => "out",
        };
        ("direction", value.into())
    }
}

/// A handle to all metrics of a gateway. Clones are cheap and share the values.
#[derive(Clone, Debug)]
pub(crate) struct Metrics(Arc<GatewayMetricSet>);

fn histograms() -> Histograms {
    Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.001, 2.0, 16)))
}

ordo_server::metrics! {
    #[derive(Debug)]
    struct GatewayMetricSet {
        names: LabelValues,
        tables: LabelValues,
        waiting: Mutex<MeasuredWaits>,
        #[metric("connections",
            "Number of open MLLP connections, by direction")]
        connections: Family<TwoLabels, Gauge>,
        #[metric("frames", "Number of MLLP frames received from senders, valid or not")]
        frames: Family<InterfaceLabel, Counter>,
        #[metric("refusals", "Number of inbound messages that were refused, by reason")]
        refusals: Family<TwoLabels, Counter>,
        #[metric("all_refusals",
            "Sum of ordo_gateway_refusals_total. It is there from the start, so that rate() sees the first refusal")]
        all_refusals: Counter,
        #[metric("stage_rejections",
            "Number of inbound messages, including repeats, that were refused because a stage has finally rejected them")]
        stage_rejections: Family<InterfaceLabel, Counter>,
        #[metric("stage_waits",
            "Number of inbound messages whose replies depend on a stage's verdict, by the result of the wait for the stage")]
        stage_waits: Family<[(&'static str, &'static str); 1], Counter>,
        #[metric("unread_closes",
            "Number of idle connections that were closed before their first message, so that their senders may not notice")]
        unread_closes: Counter,
        #[metric("duplicates", "Number of inbound messages that the cluster recognized as duplicates")]
        duplicates: Family<InterfaceLabel, Counter>,
        #[metric("accept",
            "Time in seconds from the end of an inbound frame until its message is on disk on a quorum", Seconds)]
        #[default(histograms())]
        accept_seconds: Histograms,
        #[metric("ack", "Time in seconds from the start of sending a message until the receiver's acknowledgement", Seconds)]
        #[default(histograms())]
        ack_seconds: Histograms,
        #[metric("repeats", "Number of times a message was resent after an attempt without a response")]
        repeats: Family<InterfaceLabel, Counter>,
        #[metric("all_repeats",
            "Sum of ordo_gateway_repeats_total. It is there from the start, so that rate() sees the first repeat")]
        all_repeats: Counter,
        #[metric("unavailable",
            "Number of delivery attempts in which the receiver was unreachable, did not respond or reported that it is unavailable")]
        unavailable: Family<InterfaceLabel, Counter>,
        #[metric("surplus_replies",
            "Number of replies from receivers that were ignored because they were duplicates or matched no message")]
        surplus_replies: Family<InterfaceLabel, Counter>,
        #[metric("late_replies", "Number of replies from receivers to messages that were already settled, by MSA-1 code")]
        late_replies: Family<TwoLabels, Counter>,
        #[metric("unmatched_rejections", "Number of rejections from receivers that match no message")]
        unmatched_rejections: Family<InterfaceLabel, Counter>,
        #[metric("dropped_replies", "Number of late replies that were dropped because too many waited to be stored")]
        dropped_replies: Family<[(&'static str, &'static str); 1], Counter>,
        #[metric("refused_frames", "Number of refused frames that were stored, or dropped instead")]
        refused_frames: Family<[(&'static str, &'static str); 1], Counter>,
        #[metric("unanswered",
            "Number of messages that a receiver committed (CA) without sending an application acknowledgement in time")]
        unanswered: Family<InterfaceLabel, Counter>,
        #[metric("repeat_alarms", "Number of messages that reached outbound.repeats_max attempts without a response")]
        repeat_alarms: Family<InterfaceLabel, Counter>,
        #[metric("waiting",
            "Longest current wait in seconds: of a sender for its acknowledgement (in), or of a message for its receiver (out)", Seconds)]
        waiting_seconds: Family<TwoLabels, Seconds>,
        #[metric("cluster_reached", "Whether a leader confirmed by a quorum has responded recently (1) or not (0)")]
        cluster_reached: Gauge,
        #[metric("credentials_refused",
            "1 while the cluster refuses the gateway's credentials or denies it a request, otherwise 0")]
        credentials_refused: Gauge,
        #[metric("transport_connections",
            "Number of established MLLP connections, by direction and transport (tls or plaintext)")]
        transports: Family<ThreeLabels, Gauge>,
        #[metric("tls_handshake_failures",
            "Number of failed TLS handshakes, by configuration table (such as listen[0].tls) and cause")]
        handshake_failures: Family<TwoLabels, Counter>,
        #[metric("tls_certificate_expiry_days",
            "Days until the certificate in use expires, by configuration table; negative once it has expired")]
        certificate_expiry_days: Family<ConfigTableLabel, Days>,
        #[metric("tls_ca_expiry_days", "Days until the first of the trusted CA certificates expires, by configuration table")]
        ca_expiry_days: Family<ConfigTableLabel, Days>,
        #[metric("tls_reload_failed",
            "1 while a table's certificate, key, CA or webhook secret file cannot be used and the previous files stay in use, otherwise 0")]
        reload_failed: Family<ConfigTableLabel, Gauge>,
        #[metric("webhook_requests",
            "Number of webhook requests, by configuration table (such as send[0] or stage[0]) and HTTP status; the status is none without a response")]
        webhook_requests: Family<TwoLabels, Counter>,
        #[metric("webhook_request",
            "Time in seconds that a webhook request took, including connecting, by configuration table", Seconds)]
        #[default(histograms())]
        webhook_seconds: Histograms,
    }
}

/// The values of one label that are in use, interned by name. Their number is capped to bound the number of series.
#[derive(Debug, Default)]
struct LabelValues(Mutex<HashMap<String, Arc<str>>>);

#[derive(Debug, Default)]
struct MeasuredWaits {
    next: u64,
    since: BTreeMap<u64, MeasuredWait>,
}

#[derive(Debug)]
struct MeasuredWait {
    labels: TwoLabels,
    since: Instant,
    /// When the wait stops counting toward the metric. `None` means that it counts until its guard is dropped.
    until: Option<Instant>,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        Self(Arc::default())
    }

    /// Counts a connection as open until the returned value is dropped.
    pub(crate) fn connection(&self, direction: Direction, interface: &str) -> ConnectionGauge {
        let labels = [direction.label(), self.interface(interface)];
        let gauge = self.0.connections.get_or_create_owned(&labels);
        gauge.inc();
        ConnectionGauge(gauge)
    }

    /// Counts a connection as using TLS or plaintext until the returned value is dropped.
    pub(crate) fn transport(
        &self,
        direction: Direction,
        interface: &str,
        is_tls: bool,
    ) -> ConnectionGauge {
        let transport = ("transport", if is_tls { "tls" } else { "plaintext" }.into());
        let labels = [direction.label(), self.interface(interface), transport];
        let gauge = self.0.transports.get_or_create_owned(&labels);
        gauge.inc();
        ConnectionGauge(gauge)
    }

    /// Counts a failed TLS handshake under the configuration `table`, such as `listen[0].tls`. The label `table` has
    /// the same limit on distinct values as the label `interface`.
    pub(crate) fn handshake_failed(&self, table: &str, cause: HandshakeFailureCause) {
        let labels = [self.table(table), ("cause", cause.label().into())];
        self.0.handshake_failures.get_or_create(&labels).inc();
    }

    /// Records the expiry times and the reload status of the TLS files that the configuration `table` names.
    pub(crate) fn tls_files(&self, table: &str, files: &FileStatus) {
        self.table(table);
        let labels = [("table", table.to_owned())];
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let days =
            |at_ms| (Duration::from_millis(at_ms).as_secs_f64() - now.as_secs_f64()) / 86_400.0;
        let failed = i64::from(files.error.is_some());
        self.0.reload_failed.get_or_create(&labels).set(failed);
        if let Some(certificate) = &files.certificate {
            let gauge = self.0.certificate_expiry_days.get_or_create(&labels);
            gauge.set(days(certificate.not_after_ms));
        }
        if let Some(at_ms) = files.ca_expires_at_ms {
            self.0
                .ca_expiry_days
                .get_or_create(&labels)
                .set(days(at_ms));
        }
    }

    /// Records whether the cluster refuses the gateway's credentials or one of its roles.
    pub(crate) fn credentials_refused(&self, refused: bool) {
        self.0.credentials_refused.set(i64::from(refused));
    }

    /// Counts a received frame, valid or not.
    pub(crate) fn frame(&self, interface: &str) {
        self.0
            .frames
            .get_or_create(&[self.interface(interface)])
            .inc();
    }

    /// Counts an inbound message that was refused. `reason` is a label, and must be one of a few fixed values.
    pub(crate) fn refused(&self, interface: &str, reason: &'static str) {
        let labels = [self.interface(interface), ("reason", reason.into())];
        self.0.refusals.get_or_create(&labels).inc();
        self.0.all_refusals.inc();
    }

    /// Counts a message that is refused because it got a final rejection in a stage. Such messages do not count among
    /// the gateway's own refusals.
    pub(crate) fn stage_rejection(&self, interface: &str) {
        let labels = [self.interface(interface)];
        self.0.stage_rejections.get_or_create(&labels).inc();
    }

    /// Counts the close of an idle connection whose sender has sent no message yet, and so may not notice the close.
    pub(crate) fn unread_close(&self) {
        self.0.unread_closes.inc();
    }

    /// Counts messages by the `result` of their wait for a stage.
    pub(crate) fn stage_waits(&self, result: &'static str, messages: usize) {
        let labels = [("result", result)];
        self.0
            .stage_waits
            .get_or_create(&labels)
            .inc_by(messages as u64);
    }

    /// Counts an accepted message. `took` is the time from the end of the frame until a quorum had the message on disk.
    pub(crate) fn accepted(&self, interface: &str, took: Duration, duplicate: bool) {
        let labels = [self.interface(interface)];
        self.0
            .accept_seconds
            .get_or_create(&labels)
            .observe(took.as_secs_f64());
        if duplicate {
            self.0.duplicates.get_or_create(&labels).inc();
        }
    }

    /// Counts a message that the receiver acknowledged. `took` is the time from the start of sending until the
    /// acknowledgement.
    pub(crate) fn acknowledged(&self, interface: &str, took: Duration) {
        self.0
            .ack_seconds
            .get_or_create(&[self.interface(interface)])
            .observe(took.as_secs_f64());
    }

    /// Counts a message that is sent again because its receiver did not answer.
    pub(crate) fn repeated(&self, interface: &str) {
        self.0.all_repeats.inc();
        self.0
            .repeats
            .get_or_create(&[self.interface(interface)])
            .inc();
    }

    /// Counts a delivery attempt in which the receiver was unreachable, did not respond or reported that it is
    /// unavailable.
    pub(crate) fn unavailable(&self, interface: &str) {
        self.0
            .unavailable
            .get_or_create(&[self.interface(interface)])
            .inc();
    }

    /// Counts a webhook request under the configuration `table`, such as `send[0]`. `status` is the HTTP status, or
    /// `None` if there was no response.
    pub(crate) fn webhook_request(&self, table: &str, status: Option<&str>, took: Duration) {
        let table = ("table", Arc::from(table));
        let labels = [table.clone(), ("status", status.unwrap_or("none").into())];
        self.0.webhook_requests.get_or_create(&labels).inc();
        self.0
            .webhook_seconds
            .get_or_create(&[table])
            .observe(took.as_secs_f64());
    }

    /// Counts replies from a receiver that were ignored because they were duplicates or matched no message.
    pub(crate) fn surplus_replies(&self, interface: &str, count: u64) {
        if count > 0 {
            self.0
                .surplus_replies
                .get_or_create(&[self.interface(interface)])
                .inc_by(count);
        }
    }

    /// Counts a receiver's application reply to a message whose delivery was already answered. `code` is the reply's
    /// MSA-1.
    pub(crate) fn late_reply(&self, interface: &str, code: &'static str) {
        let labels = [self.interface(interface), ("code", code.into())];
        self.0.late_replies.get_or_create(&labels).inc();
    }

    /// Counts a receiver's rejection that matches no message.
    pub(crate) fn unmatched_rejection(&self, interface: &str) {
        self.0
            .unmatched_rejections
            .get_or_create(&[self.interface(interface)])
            .inc();
    }

    /// Counts late replies that were dropped because their queue was full. Returns the total number dropped so far.
    pub(crate) fn dropped_replies(&self, acceptances: u64, rejections: u64) -> u64 {
        let add = |kind, count| {
            self.0
                .dropped_replies
                .get_or_create(&[("kind", kind)])
                .inc_by(count)
                + count
        };
        add("acceptance", acceptances) + add("rejection", rejections)
    }

    /// Returns the number of late rejections that were dropped so far.
    pub(crate) fn dropped_rejections(&self) -> u64 {
        self.0
            .dropped_replies
            .get_or_create(&[("kind", "rejection")])
            .get()
    }

    /// Counts refused frames that were stored, and those that were dropped instead.
    pub(crate) fn refused_frames(&self, stored: u64, dropped: u64) {
        for (result, count) in [("stored", stored), ("dropped", dropped)] {
            self.0
                .refused_frames
                .get_or_create(&[("result", result)])
                .inc_by(count);
        }
    }

    /// Counts a message that the receiver committed (CA) without sending an application reply in time.
    pub(crate) fn unanswered(&self, interface: &str) {
        self.0
            .unanswered
            .get_or_create(&[self.interface(interface)])
            .inc();
    }

    /// Counts a message that was sent `repeats_max` times without an answer.
    pub(crate) fn repeat_alarm(&self, interface: &str) {
        self.0
            .repeat_alarms
            .get_or_create(&[self.interface(interface)])
            .inc();
    }

    /// Starts measuring a wait, which lasts until the returned guard is dropped. Inbound, a sender waits for a reply.
    /// Outbound, a message waits for its receiver.
    pub(crate) fn waiting(&self, direction: Direction, interface: &str) -> WaitGaugeGuard {
        let labels = [direction.label(), self.interface(interface)];
        let mut waits = self.0.waiting.lock();
        let number = waits.next;
        waits.next += 1;
        let wait = MeasuredWait {
            labels,
            since: Instant::now(),
            until: None,
        };
        waits.since.insert(number, wait);
        drop(waits);
        WaitGaugeGuard {
            metrics: self.clone(),
            number,
        }
    }

    /// Records whether a leader confirmed by a quorum has responded recently.
    pub(crate) fn cluster_reached(&self, reached: bool) {
        self.0.cluster_reached.set(i64::from(reached));
    }

    /// Formats all metrics as OpenMetrics text.
    pub(crate) fn text(&self) -> String {
        self.update_wait_gauges();
        let mut text = String::new();
        let mut registry = Registry::with_prefix("ordo_gateway");
        self.0.register(&mut registry);
        encode(&mut text, &registry).expect("a String takes any text");
        text
    }

    /// Sets the gauge `waiting_seconds` to the age of the oldest current wait for each direction and interface.
    fn update_wait_gauges(&self) {
        let mut oldest: BTreeMap<&TwoLabels, Instant> = BTreeMap::new();
        let waits = self.0.waiting.lock();
        let now = Instant::now();
        let counts = |wait: &&MeasuredWait| wait.until.is_none_or(|until| now < until);
        for wait in waits.since.values().filter(counts) {
            let earliest = oldest.entry(&wait.labels).or_insert(wait.since);
            *earliest = wait.since.min(*earliest);
        }
        self.0.waiting_seconds.clear();
        for (labels, since) in oldest {
            self.0
                .waiting_seconds
                .get_or_create(labels)
                .set(since.elapsed().as_secs_f64());
        }
    }

    fn interface(&self, name: &str) -> (&'static str, Arc<str>) {
        let all = &self.0;
        let start_at_zero = |value: &Arc<str>| {
            for counters in [
                &all.duplicates,
                &all.repeats,
                &all.unavailable,
                &all.surplus_replies,
                &all.unanswered,
                &all.repeat_alarms,
            ] {
                counters.get_or_create_owned(&[("interface", Arc::clone(value))]);
            }
        };
        ("interface", all.names.of(name, start_at_zero))
    }

    fn table(&self, name: &str) -> (&'static str, Arc<str>) {
        let start_at_zero = |value: &Arc<str>| {
            for cause in HandshakeFailureCause::ALL {
                let labels = [
                    ("table", Arc::clone(value)),
                    ("cause", cause.label().into()),
                ];
                self.0.handshake_failures.get_or_create_owned(&labels);
            }
        };
        ("table", self.0.tables.of(name, start_at_zero))
    }
}

impl LabelValues {
    /// Returns the label value for `name`, which is `OTHERS` if the name is new and the limit is reached. Calls `added`
    /// when a value is used for the first time.
    fn of(&self, name: &str, added: impl FnOnce(&Arc<str>)) -> Arc<str> {
        let mut names = self.0.lock();
        let is_full = names.len() >= INTERFACES_MAX;
        let others = || if is_full { names.get(OTHERS) } else { None };
        if let Some(value) = names.get(name).or_else(others) {
            return Arc::clone(value);
        }
        let name = if is_full { OTHERS } else { name };
        let value: Arc<str> = name.into();
        names.insert(name.to_owned(), Arc::clone(&value));
        drop(names);
        added(&value);
        value
    }
}

/// Returns the metric label for the reason why a message was not accepted.
pub(crate) fn reason(error: &SendError) -> &'static str {
    match error {
        SendError::Refused(refusal) => refusal.reason.as_str_name(),
        SendError::Invalid { .. } => "INVALID",
        SendError::OutcomeUnknown(_) => "OUTCOME_UNKNOWN",
        SendError::Closed => "STOPPING",
        _ => "UNSENT",
    }
}

/// A guard that counts a connection as open until the guard is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionGauge(Gauge);

impl Drop for ConnectionGauge {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// A guard that makes a sender's or a message's waiting time count in the gauge `waiting_seconds` until the guard is
/// dropped.
#[derive(Debug)]
pub(crate) struct WaitGaugeGuard {
    metrics: Metrics,
    number: u64,
}

impl WaitGaugeGuard {
    /// Stops counting the wait in the gauge `waiting_seconds` once `time` has passed, unless [`Self::keep_counting`] is
    /// called.
    pub(crate) fn ends_after(&self, time: Duration) {
        self.set_until(Some(Instant::now() + time));
    }

    /// Cancels an expiry set by `ends_after`, so that the wait counts in the gauge `waiting_seconds` until the guard is
    /// dropped.
    pub(crate) fn keep_counting(&self) {
        self.set_until(None);
    }

    fn set_until(&self, until: Option<Instant>) {
        if let Some(wait) = self.metrics.0.waiting.lock().since.get_mut(&self.number) {
            wait.until = until;
        }
    }
}

impl Drop for WaitGaugeGuard {
    fn drop(&mut self) {
        self.metrics.0.waiting.lock().since.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interfaces_past_a_number_share_a_label() {
        let metrics = Metrics::new();
        for n in 0..INTERFACES_MAX + 3 {
            metrics.frame(&format!("SITE-{n}"));
        }
        metrics.frame("SITE-0");
        let text = metrics.text();
        let said = |line: &str| assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        said("ordo_gateway_frames_total{interface=\"SITE-0\"} 2");
        said("ordo_gateway_frames_total{interface=\"(others)\"} 3");
    }

    #[test]
    fn counters_are_there_before_their_first_event() {
        let metrics = Metrics::new();
        let said = |line: &str| {
            let text = metrics.text();
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        };
        said("ordo_gateway_all_refusals_total 0");
        said("ordo_gateway_all_repeats_total 0");
        drop(metrics.waiting(Direction::Out, "RAD"));
        said("ordo_gateway_repeat_alarms_total{interface=\"RAD\"} 0");
        metrics.refused("LAB", "FRAMING");
        metrics.repeated("RAD");
        said("ordo_gateway_all_refusals_total 1");
        said("ordo_gateway_all_repeats_total 1");
    }

    #[tokio::test(start_paused = true)]
    async fn what_waits_longest_is_reported_until_it_waits_no_more() {
        let metrics = Metrics::new();
        let first = metrics.waiting(Direction::In, "RAD");
        tokio::time::advance(Duration::from_secs(2)).await;
        let second = metrics.waiting(Direction::In, "RAD");
        tokio::time::advance(Duration::from_secs(1)).await;
        let reported = || {
            let text = metrics.text();
            let line = "ordo_gateway_waiting_seconds{direction=\"in\",interface=\"RAD\"} ";
            let value = text.lines().find_map(|found| found.strip_prefix(line));
            value.map(str::to_owned)
        };
        assert_eq!(reported().as_deref(), Some("3.0"));
        drop(first);
        assert_eq!(reported().as_deref(), Some("1.0"));
        second.ends_after(Duration::from_secs(1));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(reported(), None);
        second.keep_counting();
        assert_eq!(reported().as_deref(), Some("2.0"));
        drop(second);
        assert_eq!(reported(), None);
    }

    #[test]
    fn connections_are_counted_while_they_are_open() {
        let metrics = Metrics::new();
        let line = |count| {
            format!("ordo_gateway_connections{{direction=\"in\",interface=\"RAD\"}} {count}\n")
        };
        let open = metrics.connection(Direction::In, "RAD");
        assert!(metrics.text().contains(&line(1)));
        drop(open);
        assert!(metrics.text().contains(&line(0)));
    }
}
