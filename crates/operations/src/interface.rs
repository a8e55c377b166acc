//! The view of an interface: its configuration and state, as JSON and as human-readable text.

use ordo_client::proto;
use ordo_core::limits::CLOCK_TOLERANCE_MS;
use ordo_format::escape::one_line;
use ordo_format::values::{on_failure_text, span_text};
use ordo_format::{Card, Row};
use serde::Serialize;
use utoipa::ToSchema;

use super::destination::{Destination, decisions, rejections_text};
use super::restored::{Branch, InterfaceSelector, release_command};
use super::settings::on_reject_text;
use super::stages::RemovedStage;
use super::{bytes, instance, span, time, unless_zero, uuid};

/// An interface: its configuration and its state.
#[derive(Debug, Serialize, ToSchema)]
pub struct Interface {
    /// Name of the interface.
    pub name: String,
    /// Its id, which differs from that of an earlier interface with the same name.
    pub interface_id: String,
    /// The number of the cluster's history, which each restore raises.
    pub incarnation: u32,
    /// The interface's id with the cluster's incarnation. A request with this `instance` is refused once the interface
    /// has been deleted and created again, or restored.
    pub instance: String,
    /// The version of the settings, which each change raises.
    pub config_version: u64,
    /// True while ingest is refused and no work is assigned.
    pub paused: bool,
    /// True while ingest is refused and accepted messages are finished.
    pub draining: bool,
    /// True while it is switched back: ingest is refused, and its new messages belong to another system.
    pub forwarding: bool,
    /// True if ingest is held since a restore.
    pub ingest_held: bool,
    /// True if work and delivery are held since a restore.
    pub delivery_held: bool,
    /// What stops its first unreleased message, most decisive first.
    pub blockers: Vec<crate::blocker::Blocker>,
    /// Where restores ended the interface's earlier incarnations, oldest first.
    pub branches: Vec<Branch>,
    /// Set if the interface is quarantined.
    pub quarantine: Option<Quarantine>,
    /// Its stages, in order.
    pub stages: Vec<Stage>,
    /// If the stages were changed while the interface had messages, the first sequence that passes the current stages.
    /// Otherwise 0.
    pub stages_from_sequence: u64,
    /// Stages that a live change has removed, and that messages or dead letters still need.
    pub removed_stages: Vec<RemovedStage>,
    /// The stages that are suspended.
    pub suspensions: Vec<Suspension>,
    /// The failure policy, which decides whether later messages wait behind a failed one.
    pub on_failure: String,
    /// Number of consecutive failures after which it is held; 0 for never.
    pub halt_after_failures: u32,
    /// Number of failing messages at which the circuit breaker opens; 0 if it is off.
    pub breaker_failures: u32,
    /// Number of consecutive failed messages.
    pub failures_in_a_row: u32,
    /// True if a failed message holds back the later ones with its key.
    pub hold_key: bool,
    /// Number of held keys.
    pub held_keys: u64,
    /// Maximum number of unreleased messages.
    pub window: u32,
    /// Maximum number of released messages that the slowest destination has not acknowledged.
    pub backlog: u64,
    /// Number of finished messages that are remembered for deduplication.
    pub dedup_messages: u32,
    /// Maximum size of a payload.
    pub payload_bytes_max: u32,
    /// Maximum number of dead letters.
    pub dead_letters_max: u32,
    /// Maximum total size of the dead letters.
    pub dead_letter_bytes_max: u64,
    /// How long the payloads of finished messages are kept.
    pub keep_payload_hours: u32,
    /// True if each payload is also kept as it was ingested, for as long as the payload that the stages produce.
    pub keep_original: bool,
    /// How long the records of finished messages are kept.
    pub keep_record_hours: u32,
    /// Hours for which the ids of finished messages are known.
    pub keep_id_hours: u32,
    /// Headers whose values are kept with the records, as columns of a list of messages.
    pub kept_headers: Vec<String>,
    /// Headers by whose values messages can be found.
    pub indexed_headers: Vec<String>,
    /// True if messages can be found by id for as long as their records are kept.
    pub index_message_ids: bool,
    /// The program that needs the interface, such as `jms-bridge`; empty for none. Pruning does not delete such an
    /// interface.
    pub managed_by: String,
    /// The time without a new message after which the silence alarm is raised; 0 if there is no such alarm.
    pub silence_ms: u64,
    /// While its silence alarm is raised, the time for which it has waited for a message; otherwise 0.
    pub silent_for_ms: u64,
    /// When it last accepted a new message, in milliseconds since 1970; 0 if that is not known.
    pub last_accepted_ms: u64,
    /// When a destination last acknowledged a message, in milliseconds since 1970; 0 if that is not known.
    pub last_delivered_ms: u64,
    /// The sequence of its first message.
    pub first_sequence: u64,
    /// True while it accepts nothing because its first sequence has yet to be set.
    pub first_sequence_pending: bool,
    /// The last sequence that was assigned; one less than `first_sequence` if there is none.
    pub last_sequence: u64,
    /// All sequences through this one are released.
    pub watermark: u64,
    /// Number of messages that failed in a stage.
    pub failed: u64,
    /// Number of messages that a stage filtered out.
    pub filtered: u64,
    /// Number of dead letters.
    pub dead_letters: u64,
    /// Number of messages among `dead_letters` that are parked behind held keys.
    pub parked: u64,
    /// Its destinations.
    pub destinations: Vec<Destination>,
}

/// Why an interface is quarantined.
#[derive(Debug, Serialize, ToSchema)]
pub struct Quarantine {
    /// The invariant that does not hold.
    pub invariant: String,
    /// What the invariant says.
    pub sentence: String,
    /// The index of the log entry that broke the invariant or reported it broken; 0 if only one node has found the
    /// fault so far.
    pub log_index: u64,
    /// When it happened, in milliseconds since 1970.
    pub at_ms: u64,
}

/// The settings of a stage.
#[derive(Debug, Serialize, ToSchema)]
pub struct Stage {
    /// Name of the stage.
    pub name: String,
    /// Maximum number of attempts for one message.
    pub max_attempts: u32,
    /// Maximum number of lost assignments of one message.
    pub max_losses: u32,
    /// Time that a worker has to answer or to extend its lease.
    pub lease_ms: u32,
    /// The first pause before a retry; it doubles each time.
    pub backoff_ms: u32,
    /// The longest pause before a retry.
    pub backoff_ms_max: u32,
    /// How long one worker may have a message; 0 for no limit.
    pub work_ms_max: u32,
    /// How long a message may be deferred.
    pub deadline_ms: u64,
    /// The longest pause between two probes of a suspended stage.
    pub pause_ms_max: u32,
    /// True if a worker may run this stage directly after the previous stage, before that stage's result is committed.
    pub chained: bool,
    /// What a worker's `reject` leads to: `fail`, or `final` for a skip without a dead letter or a hold.
    pub on_reject: &'static str,
    /// Number of messages that it has finally rejected.
    pub final_rejections: u64,
}

/// A stage that is suspended, because its workers reported that something which they need is unavailable.
#[derive(Debug, Serialize, ToSchema)]
pub struct Suspension {
    /// Name of the stage.
    pub stage: String,
    /// When it began, in milliseconds since 1970.
    pub since_ms: u64,
    /// Time until the next attempt; 0 if none is scheduled.
    pub retry_in_ms: u64,
    /// Number of failed probes.
    pub probes: u32,
    /// The sequence with which the stage is probed now; 0 for none.
    pub probe: u64,
    /// The reason that was reported.
    pub reason: String,
}

impl From<proto::Interface> for Interface {
    fn from(wire: proto::Interface) -> Self {
        let instance = instance::of(&wire);
        let config = wire.config.unwrap_or_default();
        let keep_id_hours = crate::settings::id_hours(&config);
        let destinations = config.destinations;
        let with_config = |state| Destination::configured(state, &destinations);
        let with_count = |config: proto::StageConfig| {
            let mut counts = wire.final_rejections.iter();
            let counted = counts.find(|counted| counted.stage == config.name);
            Stage {
                final_rejections: counted.map_or(0, |counted| counted.count),
                ..Stage::from(config)
            }
        };
        Self {
            name: wire.name,
            interface_id: uuid(&wire.interface_id),
            incarnation: wire.incarnation,
            instance,
            config_version: wire.config_version,
            paused: config.paused,
            draining: config.draining,
            forwarding: wire.forwarding,
            ingest_held: wire.ingest_held,
            delivery_held: wire.delivery_held,
            blockers: crate::blocker::Blocker::all(&wire.blockers),
            branches: wire.branches.into_iter().map(Branch::from).collect(),
            quarantine: wire.quarantine.map(|wire| Quarantine {
                invariant: wire.invariant,
                sentence: wire.sentence,
                log_index: wire.log_index,
                at_ms: wire.at_ms,
            }),
            stages: config.stages.into_iter().map(with_count).collect(),
            stages_from_sequence: wire.stages_from_sequence,
            removed_stages: wire.removed_stages.into_iter().map(Into::into).collect(),
            suspensions: wire.suspensions.into_iter().map(Suspension::from).collect(),
            on_failure: on_failure_text(config.on_failure.as_ref()),
            halt_after_failures: config.halt_after_failures,
            breaker_failures: config.breaker_failures.unwrap_or(0),
            failures_in_a_row: wire.failures_in_a_row,
            hold_key: config.hold_key,
            held_keys: wire.held_keys,
            window: config.window,
            backlog: config.backlog,
            dedup_messages: config.dedup_messages,
            payload_bytes_max: config.payload_bytes_max,
            dead_letters_max: config.dead_letters_max,
            dead_letter_bytes_max: config.dead_letter_bytes_max,
            keep_payload_hours: config.keep_payload_hours,
            keep_original: config.keep_original.unwrap_or(false),
            keep_record_hours: config.keep_record_hours,
            keep_id_hours,
            kept_headers: config.kept_headers.unwrap_or_default().names,
            indexed_headers: config.indexed_headers,
            index_message_ids: config.index_message_ids,
            managed_by: config.managed_by.unwrap_or_default(),
            silence_ms: config.silence_ms.unwrap_or(0),
            silent_for_ms: wire.silent_for_ms,
            last_accepted_ms: wire.last_accepted_ms,
            last_delivered_ms: wire.last_delivered_ms,
            first_sequence: wire.first_sequence.max(1),
            first_sequence_pending: wire.first_sequence_pending,
            last_sequence: wire.last_sequence,
            watermark: wire.watermark,
            failed: wire.failed,
            filtered: wire.filtered,
            dead_letters: wire.dead_letters,
            parked: wire.parked,
            destinations: wire.destinations.into_iter().map(with_config).collect(),
        }
    }
}

impl From<proto::StageConfig> for Stage {
    fn from(wire: proto::StageConfig) -> Self {
        Self {
            chained: wire.chained(),
            on_reject: on_reject_text(wire.on_reject()),
            final_rejections: 0,
            name: wire.name,
            max_attempts: wire.max_attempts,
            max_losses: wire.max_losses,
            lease_ms: wire.lease_ms,
            backoff_ms: wire.backoff_ms,
            backoff_ms_max: wire.backoff_ms_max,
            work_ms_max: wire.work_ms_max,
            deadline_ms: wire.deadline_ms,
            pause_ms_max: wire.pause_ms_max,
        }
    }
}

impl From<proto::StageSuspension> for Suspension {
    fn from(wire: proto::StageSuspension) -> Self {
        Self {
            stage: wire.stage,
            since_ms: wire.since_ms,
            retry_in_ms: wire.retry_in_ms,
            probes: wire.probes,
            probe: wire.probe,
            reason: wire.reason,
        }
    }
}

impl Suspension {
    /// Describes the stage's suspension in one human-readable line: since when, the next retry, and the reason.
    pub fn sentence(&self) -> String {
        let next = match (self.probe, self.retry_in_ms) {
            (0, 0) => "will retry with the next ready message".to_owned(),
            (0, ms) => format!("next retry in {}", span(ms)),
            (probe, _) => format!("retrying with #{probe}"),
        };
        let failed = match self.probes {
            0 => String::new(),
            1 => ", 1 retry failed".to_owned(),
            probes => format!(", {probes} retries failed"),
        };
        let reason = match self.reason.as_str() {
            "" => String::new(),
            reason => format!(": {reason}"),
        };
        let since = time(self.since_ms);
        format!("{} since {since}, {next}{failed}{reason}", self.stage)
    }
}

impl Quarantine {
    fn since(&self) -> String {
        match self.log_index {
            0 => "found by one node, not in the log yet".to_owned(),
            index => format!("since {} (log entry {index})", time(self.at_ms)),
        }
    }

    fn sentence(&self) -> String {
        format!(
            "{}: {} does not hold ({})\n`ordo interface repair` may lift it; see docs/operating/troubleshooting.md",
            self.since(),
            self.invariant,
            self.sentence
        )
    }
}

impl Stage {
    fn sentence(&self) -> String {
        let at_most = match self.work_ms_max {
            0 => String::new(),
            most => format!(", at most {} of work", span(most.into())),
        };
        let chained = if self.chained { "chained, " } else { "" };
        let rejections = rejections_text(self.on_reject, self.final_rejections);
        let rejections = rejections.map_or_else(String::new, |text| text + ", ");
        format!(
            "{}: {chained}{rejections}{} attempts (back-off {} to {}), {} losses, lease {}{at_most}, deferred for {} at most, pauses up to {}",
            self.name,
            self.max_attempts,
            span(self.backoff_ms.into()),
            span(self.backoff_ms_max.into()),
            self.max_losses,
            span(self.lease_ms.into()),
            span_text(self.deadline_ms),
            span_text(self.pause_ms_max.into()),
        )
    }
}

/// Formats each item with `sentence`, one item per line.
pub(super) fn lines<T>(list: &[T], sentence: impl Fn(&T) -> String) -> String {
    let lines = list
        .iter()
        .map(|item| one_line(&sentence(item)).into_owned());
    lines.collect::<Vec<_>>().join("\n")
}

/// Formats a timestamp relative to now, such as `4.2 s ago`; empty for 0.
pub(super) fn age(unix_ms: u64) -> String {
    let now_ms = super::now_ms();
    match unix_ms.saturating_sub(now_ms) {
        _ if unix_ms == 0 => String::new(),
        0..=CLOCK_TOLERANCE_MS => format!("{} ago", span(now_ms.saturating_sub(unix_ms))),
        ahead_ms => format!("{} in the future", span(ahead_ms)),
    }
}

fn time_and_age(unix_ms: u64) -> String {
    match unix_ms {
        0 => String::new(),
        _ => format!("{} ({})", time(unix_ms), age(unix_ms)),
    }
}

impl Card for Interface {
    fn properties(&self) -> Vec<(&'static str, String)> {
        vec![
            ("interface", self.name.clone()),
            (
                "id",
                format!("{} (incarnation {})", self.interface_id, self.incarnation),
            ),
            ("instance", instance::short(&self.instance)),
            ("configuration", format!("version {}", self.config_version)),
            ("managed by", self.managed_by.clone()),
            (
                "paused",
                if self.paused {
                    "yes: new messages are refused".to_owned()
                } else {
                    String::new()
                },
            ),
            (
                "draining",
                if self.draining {
                    "yes: new messages are refused, accepted ones are finished".to_owned()
                } else {
                    String::new()
                },
            ),
            ("switched back", self.switched_back().to_owned()),
            ("held", self.held().to_owned()),
            ("restored", lines(&self.branches, Branch::sentence)),
            (
                "quarantined",
                self.quarantine
                    .as_ref()
                    .map_or_else(String::new, Quarantine::sentence),
            ),
            (
                "stages",
                if self.stages.is_empty() {
                    "none".to_owned()
                } else {
                    lines(&self.stages, Stage::sentence)
                },
            ),
            ("stages since", self.stages_since()),
            (
                "removed stages",
                lines(&self.removed_stages, |stage| stage.sentence.clone()),
            ),
            ("suspended", lines(&self.suspensions, Suspension::sentence)),
            ("on failure", self.policy()),
            ("breaker", self.breaker()),
            ("keys held", unless_zero(self.held_keys)),
            ("parked", unless_zero(self.parked)),
            ("sequences", self.sequences()),
            ("released", format!("through {}", self.watermark)),
            ("last accepted", time_and_age(self.last_accepted_ms)),
            ("last delivered", time_and_age(self.last_delivered_ms)),
            ("silence alarm", self.silence_alarm()),
            ("failed", unless_zero(self.failed)),
            ("filtered", unless_zero(self.filtered)),
            (
                "dead letters",
                unless_zero(self.dead_letters.saturating_sub(self.parked)),
            ),
            (
                "destinations",
                lines(&self.destinations, Destination::sentence),
            ),
            (
                "limits",
                format!(
                    "window {}, backlog {}, payload {}, dead letters {} in {}, deduplication {} messages",
                    self.window,
                    self.backlog,
                    bytes(self.payload_bytes_max.into()),
                    self.dead_letters_max,
                    bytes(self.dead_letter_bytes_max),
                    self.dedup_messages
                ),
            ),
            ("retention", self.retention_text()),
            (
                "originals",
                if self.keep_original && self.keep_payload_hours > 0 {
                    "kept"
                } else {
                    ""
                }
                .to_owned(),
            ),
            ("kept headers", self.kept_headers.join(", ")),
            ("indexed", self.found_by()),
        ]
    }

    fn below(&self) -> Option<String> {
        let parts = self.release().into_iter().chain(decisions(
            &self.name,
            &self.instance,
            &self.destinations,
        ));
        parts.reduce(|text, part| format!("{text}\n{part}"))
    }
}

/// An interface in a list. Programs get all of it.
#[derive(Debug, Serialize, ToSchema)]
#[serde(transparent)]
pub struct InterfaceRow(pub Interface);

impl Row for InterfaceRow {
    const HEADINGS: &'static [&'static str] = &[
        "interface",
        "stages",
        ">last",
        ">released",
        ">delivered through",
        ">dead letters",
        ">last accepted",
        ">last delivered",
        "state",
    ];

    fn cells(&self) -> Vec<String> {
        let interface = &self.0;
        let stages = interface
            .stages
            .iter()
            .map(|stage| stage.name.as_str())
            .collect::<Vec<_>>();
        let slowest = interface
            .destinations
            .iter()
            .map(|destination| destination.checkpoint)
            .min();
        vec![
            interface.name.clone(),
            stages.join(" → "),
            interface.last_sequence.to_string(),
            interface.watermark.to_string(),
            slowest.unwrap_or(0).to_string(),
            interface
                .dead_letters
                .saturating_sub(interface.parked)
                .to_string(),
            age(interface.last_accepted_ms),
            age(interface.last_delivered_ms),
            interface.state(),
        ]
    }
}

impl Interface {
    fn stages_since(&self) -> String {
        match self.stages_from_sequence {
            0 => String::new(),
            first if self.removed_stages.is_empty() => {
                format!("#{first}; nothing needs a removed stage")
            }
            first => format!("#{first}"),
        }
    }

    /// Names what a restore hold blocks on this interface: ingest, delivery or both. Empty if there is no restore hold.
    pub const fn held(&self) -> &'static str {
        match (self.ingest_held, self.delivery_held) {
            (true, true) => "ingest and delivery",
            (true, false) => "ingest",
            (false, true) => "delivery",
            (false, false) => "",
        }
    }

    /// Returns an explanation if the interface is switched back, and otherwise an empty string.
    pub const fn switched_back(&self) -> &'static str {
        if self.forwarding {
            "yes: new messages belong to another system, until `ordo interface switch-over`"
        } else {
            ""
        }
    }

    /// Returns a human-readable sentence for each condition that blocks delivery to the named destinations.
    pub fn obstacles(&self, destinations: &[String]) -> Vec<String> {
        let of_all = [
            (self.quarantine.is_some(), "the interface is quarantined"),
            (self.delivery_held, "delivery is held since a restore"),
        ];
        let of_all = of_all.into_iter().filter(|(applies, _)| *applies);
        let named = self
            .destinations
            .iter()
            .filter(|destination| destinations.contains(&destination.name));
        let all = of_all.map(|(_, text)| text.to_owned());
        all.chain(named.flat_map(Destination::obstacles)).collect()
    }

    /// Formats the command that ends the interface's restore hold, with a caption; `None` if there is no such hold.
    pub fn release(&self) -> Option<String> {
        let command = release_command(
            InterfaceSelector::Name(&self.name),
            self.ingest_held,
            self.delivery_held,
        )?;
        Some(format!(
            "to end the hold that began with the restore:\n  {command}"
        ))
    }

    /// Lists the optional indexes that `ordo message find` can use on this interface: the message id, and headers.
    fn found_by(&self) -> String {
        let headers = self.indexed_headers.iter().map(String::as_str);
        let ids = self.index_message_ids.then_some("id");
        ids.into_iter()
            .chain(headers)
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// Describes the range of sequences that the interface has assigned, such as `1 to 17`.
    pub fn sequences(&self) -> String {
        match (self.first_sequence, self.last_sequence) {
            _ if self.first_sequence_pending => {
                "none yet; new messages are refused until the first sequence is set".to_owned()
            }
            (_, 0) => "none yet".to_owned(),
            (first, last) if last < first => format!("none yet; the first will be {first}"),
            (first, last) => format!("{first} to {last}"),
        }
    }

    /// Describes the interface's silence alarm; empty if none is configured.
    pub fn silence_alarm(&self) -> String {
        let expects = format!("expects a message every {}", span_text(self.silence_ms));
        match (self.silence_ms, self.silent_for_ms) {
            (0, _) => String::new(),
            (_, 0) => expects,
            (_, ms) => format!("raised: silent for {}, {expects}", span(ms)),
        }
    }

    /// Describes the interface's policy for messages that fail in a stage.
    fn policy(&self) -> String {
        let mut text = self.on_failure.clone();
        if self.halt_after_failures > 0 {
            text.push_str(&format!(
                ", halt after {} in a row ({} now)",
                self.halt_after_failures, self.failures_in_a_row
            ));
        }
        if self.hold_key {
            text.push_str("; with a key: hold that key");
        }
        text
    }

    /// Describes the circuit breaker; empty if it is off.
    fn breaker(&self) -> String {
        match self.breaker_failures {
            0 => String::new(),
            failures => format!("opens at {failures} failing messages"),
        }
    }

    /// Describes how long the records, ids and payloads of finished messages are retained.
    fn retention_text(&self) -> String {
        let span = |hours: u32| span_text(u64::from(hours) * 3_600_000);
        let mut records = format!("records {}", span(self.keep_record_hours));
        if u64::from(self.keep_id_hours) > ordo_core::limits::DEDUP_HOURS {
            records = format!("{records}, ids {}", span(self.keep_id_hours));
        }
        match self.keep_payload_hours {
            0 => records,
            hours => format!("{records}, payloads {}", span(hours)),
        }
    }

    /// Lists the interface's abnormal states, such as `paused, 2 keys held`; empty if there are none.
    pub fn state(&self) -> String {
        let mut states = Vec::new();
        if self.quarantine.is_some() {
            states.push("quarantined".to_owned());
        }
        if !self.held().is_empty() {
            states.push(format!("{} held", self.held()));
        }
        if self.paused {
            states.push("paused".to_owned());
        }
        if self.first_sequence_pending {
            states.push("first sequence pending".to_owned());
        }
        if self.forwarding {
            states.push("switched back".to_owned());
        } else if self.draining {
            states.push("draining".to_owned());
        }
        if self.silent_for_ms > 0 {
            states.push(format!("silent for {}", span(self.silent_for_ms)));
        }
        let suspended = self.suspensions.iter();
        states.extend(suspended.map(|suspension| format!("{} suspended", suspension.stage)));
        if self.held_keys > 0 {
            states.push(format!("{} keys held", self.held_keys));
        }
        for destination in &self.destinations {
            if destination.held_keys > 0 {
                states.push(format!(
                    "{} keys held for {}",
                    destination.held_keys, destination.name
                ));
            }
            if destination.repair_hold.is_some() {
                states.push(format!("{} held by a repair", destination.name));
            }
            if destination.operator_hold.is_some() {
                states.push(format!("{} on operator hold", destination.name));
            }
            if destination.ahead.is_some() {
                states.push(format!("{} held, receiver ahead", destination.name));
            } else if destination.held {
                states.push(format!("{} held", destination.name));
            } else if destination.suspended_ms > 0 {
                states.push(format!("{} suspended", destination.name));
            } else if destination.holder.is_empty() {
                states.push(format!("{} has no consumer", destination.name));
            }
        }
        states.join(", ")
    }
}

#[cfg(test)]
pub(super) mod tests {

    use super::*;

    pub fn wire() -> proto::Interface {
        let stage = proto::StageConfig {
            name: "validate".into(),
            lease_ms: 30_000,
            ..Default::default()
        };
        let destination = proto::DestinationConfig {
            name: "default".into(),
            max_attempts: 3,
            max_in_flight: 1_000,
            ..Default::default()
        };
        let state = proto::DestinationState {
            name: "default".into(),
            checkpoint: 7,
            suspended_ms: 2_500,
            reason: "no connection".into(),
            ..Default::default()
        };
        proto::Interface {
            name: "rad".into(),
            interface_id: vec![7; 16].into(),
            config_version: 2,
            config: Some(proto::InterfaceConfig {
                stages: vec![stage],
                destinations: vec![destination],
                ..Default::default()
            }),
            last_sequence: 9,
            watermark: 8,
            destinations: vec![state],
            ..Default::default()
        }
    }

    #[test]
    fn an_interface_has_the_fields_that_scripts_read() {
        let json = serde_json::to_value(Interface::from(wire())).unwrap();
        assert_eq!(json["name"], "rad");
        assert_eq!(json["interface_id"], "07070707-0707-0707-0707-070707070707");
        assert_eq!(json["config_version"], 2);
        assert_eq!(json["stages"][0]["name"], "validate");
        assert_eq!(json["stages"][0]["lease_ms"], 30_000);
        assert_eq!(
            (&json["last_sequence"], &json["watermark"]),
            (&9.into(), &8.into())
        );
        let destination = &json["destinations"][0];
        assert_eq!(
            (&destination["checkpoint"], &destination["max_in_flight"]),
            (&7.into(), &1_000.into())
        );
    }

    #[test]
    fn a_row_of_the_list_says_what_is_wrong() {
        let cells = InterfaceRow(wire().into()).cells();
        assert_eq!(
            cells,
            [
                "rad",
                "validate",
                "9",
                "8",
                "7",
                "0",
                "",
                "",
                "default suspended"
            ]
        );
        assert_eq!(cells.len(), InterfaceRow::HEADINGS.len());
    }

    #[test]
    fn a_silent_interface_says_for_how_long() {
        let mut wire = wire();
        wire.config.as_mut().unwrap().silence_ms = Some(1_800_000);
        wire.silent_for_ms = 7_500_000;
        let interface = Interface::from(wire);
        assert_eq!(interface.state(), "silent for 2 h 5 min, default suspended");
        assert_eq!(
            interface.silence_alarm(),
            "raised: silent for 2 h 5 min, expects a message every 30m"
        );
    }

    #[test]
    fn what_failures_and_outages_do_is_described() {
        let mut wire = wire();
        let config = wire.config.as_mut().unwrap();
        config.on_failure = Some(ordo_format::values::on_failure("hold 2h then halt").unwrap());
        (config.halt_after_failures, config.hold_key) = (5, true);
        (config.keep_record_hours, config.keep_payload_hours) = (720, 36);
        (wire.failures_in_a_row, wire.held_keys) = (1, 3);
        wire.suspensions = vec![proto::StageSuspension {
            stage: "validate".into(),
            retry_in_ms: 4_000,
            probes: 2,
            reason: "no answer".into(),
            ..Default::default()
        }];
        let interface = Interface::from(wire);
        let properties = interface.properties();
        let property = |name| properties.iter().find(|(there, _)| *there == name);
        for (name, said) in [
            (
                "on failure",
                "hold 2h then halt, halt after 5 in a row (1 now); with a key: hold that key",
            ),
            (
                "suspended",
                "next retry in 4 s, 2 retries failed: no answer",
            ),
            ("keys held", "3"),
            ("retention", "records 30d, payloads 36h"),
        ] {
            assert!(property(name).unwrap().1.ends_with(said), "{properties:?}");
        }
        assert_eq!(
            interface.state(),
            "validate suspended, 3 keys held, default suspended"
        );
        let json = serde_json::to_value(&interface).unwrap();
        assert_eq!(json["on_failure"], "hold 2h then halt");
        assert_eq!(json["suspensions"][0]["stage"], "validate");
    }

    #[test]
    fn a_suspended_destination_says_for_how_long_and_why() {
        let interface = Interface::from(wire());
        let sentence = interface.destinations[0].sentence();
        assert!(
            sentence.ends_with("no consumer, suspended for another 2.5 s: no connection"),
            "{sentence}"
        );
    }

    #[test]
    fn a_held_destination_says_so_and_by_which_commands_an_operator_decides() {
        let mut wire = wire();
        let state = &mut wire.destinations[0];
        (state.held, state.suspended_ms, state.turn) = (true, 0, 4);
        state.blockers.push(proto::Blocker {
            kind: proto::BlockerKind::FailureHold.into(),
            ends_in_ms: 0,
        });
        let interface = Interface::from(wire);
        assert_eq!(interface.state(), "default held");
        let sentence = interface.destinations[0].sentence();
        assert!(
            sentence.ends_with("no consumer, held until an operator resolves #8: no connection"),
            "{sentence}"
        );
        let below = interface.below().unwrap();
        for command in [
            "ordo resolve rad 8 retry --destination default --turn 4",
            "ordo resolve rad 8 skip --destination default --turn 4",
        ] {
            assert!(below.contains(command), "{below}");
        }
        let json = serde_json::to_value(&interface).unwrap();
        assert_eq!(json["destinations"][0]["held"], true);
    }

    #[test]
    fn a_restored_interface_shows_its_holds_and_the_commands_that_end_them() {
        let mut wire = wire();
        (wire.ingest_held, wire.delivery_held) = (true, true);
        wire.branches = vec![proto::Branch {
            incarnation: 1,
            branch_point: 7,
            last_sequence: 9,
        }];
        wire.destinations[0].held = true;
        wire.destinations[0].ahead = Some(proto::ReceiverAhead {
            incarnation: 1,
            sequence: 12,
            kept: 2,
            lost: 3,
            through_sequence: 9,
            unrelated: false,
        });
        let interface = Interface::from(wire);
        assert_eq!(
            interface.state(),
            "ingest and delivery held, default held, receiver ahead"
        );
        let below = interface.below().unwrap();
        for part in [
            "ordo interface release rad --ingest",
            "3 sequences that the cluster has lost",
            "ordo delivery received rad --destination default --through 9",
            "ordo delivery resume rad --destination default",
            "counts as delivered, and needs `ordo resend`",
        ] {
            assert!(below.contains(part), "{below}");
        }
        assert!(!below.contains("ordo resolve"), "{below}");
        let json = serde_json::to_value(&interface).unwrap();
        assert_eq!(json["branches"][0]["branch_point"], 7);
        assert_eq!(json["destinations"][0]["ahead"]["lost"], 3);
    }
}
