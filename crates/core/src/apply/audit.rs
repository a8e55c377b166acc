//! `Operate` and `RecordAction`: writes an audit row for what an operator does.
//!
//! `Operate` wraps the command itself, so the change and the audit row are in one log entry and neither can be
//! committed without the other. The row is described before the command runs, because the command may delete what the
//! row names.

use super::CommandContext;
use crate::audit::AuditRow;
use crate::command::{
    Command, Decision, InterfaceStart, Operate, RecordAction, RepairMessages, RepairPart,
    RepairStep, ResendMessage, UpdateInterface,
};
use crate::ids::{DeadLetterKey, DestinationNumber, DestinationSet, Sequence};
use crate::interface::Interface;
use crate::level::FeatureLevel;
use crate::limits::AUDIT_DAYS_MAX;
use crate::mutation::{Key, Mutation, Row};
use crate::reply::{Refusal, Reply};
use crate::state::State;

/// Maximum number of configuration changes that an audit row lists individually.
const CHANGES_MAX: usize = 20;

impl CommandContext<'_> {
    /// Applies an operator's command, and writes an audit row for it.
    ///
    /// No row is written if the reply says that nothing changed, or if the command is refused. The exception is a
    /// refused command that broke an invariant and so quarantined its interface.
    pub(super) fn operate(&mut self, operated: &mut Operate) -> Reply {
        let id = operated.command.interface();
        let is_quarantined = |state: &State| {
            let interface = state.interfaces.get(&id);
            interface.is_some_and(|interface| interface.quarantine.is_some())
        };
        let was_quarantined = is_quarantined(self.state);
        let mut row = AuditRow {
            actor: std::mem::take(&mut operated.actor),
            ..self.describe_command(&operated.command)
        };
        self.why = std::mem::take(&mut operated.why);
        let reply = self.run(&mut operated.command);
        row.why = std::mem::take(&mut self.why);
        let broke_it = !was_quarantined && is_quarantined(self.state);
        let changed = match reply {
            Reply::Refused(_) => broke_it,
            Reply::AccessChanged { changed }
            | Reply::Received { changed, .. }
            | Reply::Changed { changed } => changed,
            Reply::OperatorHolds {
                ref destinations, ..
            } => !destinations.is_empty(),
            Reply::Released { interfaces } => interfaces > 0,
            Reply::Dismissed { dismissed, .. } => dismissed > 0,
            Reply::AuditRetention { previous_days } => {
                previous_days != self.state.audit.retention_days
            }
            _ => true,
        };
        if !changed {
            return reply;
        }
        if let Some(interface) = self.state.interfaces.get(&id) {
            row.interface = interface.name.to_string();
        }
        row.detail += &describe_result(&reply);
        if self.rules.writes_audit_row(self.index) {
            self.add_audit_row(row);
        }
        reply
    }

    pub(super) fn record_action(&mut self, command: RecordAction) -> Reply {
        self.add_audit_row(AuditRow {
            actor: command.actor,
            why: command.why,
            action: command.action,
            interface: if self.level >= FeatureLevel::AUDIT_INTERFACES {
                command.interface
            } else {
                String::new()
            },
            detail: command.detail,
            ..AuditRow::default()
        });
        Reply::Done
    }

    /// Sets how many days audit rows are kept. A shorter retention takes effect immediately, through one range
    /// deletion.
    pub(super) fn set_audit_retention(&mut self, days: u32) -> Result<Reply, Refusal> {
        if !(1..=AUDIT_DAYS_MAX).contains(&days) {
            return Err(Refusal::AuditRetention(days));
        }
        let previous_days = std::mem::replace(&mut self.state.audit.retention_days, days);
        if days != previous_days {
            self.save_audit_chain(false);
        }
        Ok(Reply::AuditRetention { previous_days })
    }

    pub(super) fn add_audit_row(&mut self, mut row: AuditRow) {
        let state = &mut *self.state;
        row.at = state.clock.wall_time;
        let begins_day = state.audit.add(&mut row, state.clock.cluster_time);
        let key = Key::Audit(state.audit.last);
        self.save_audit_chain(begins_day);
        let put = Mutation::Put(key, Row::Audit(Box::new(row)));
        self.state.mutations.push(put);
    }

    /// Removes the audit rows that have outlived the retention period. Does nothing below feature level 7, where rows
    /// expire only when a new row is written.
    pub(super) fn expire_audit_rows(&mut self) {
        if self.level >= FeatureLevel::IDLE_RETENTION && self.forget_audit_rows() {
            self.save_audit_chain(true);
        }
    }

    /// Deletes expired audit rows, and returns true if there were any. The caller must then save the audit chain.
    fn forget_audit_rows(&mut self) -> bool {
        let state = &mut *self.state;
        let has_forgotten = state
            .audit
            .drop_expired_days(state.clock.cluster_time, self.level);
        if has_forgotten {
            let (anchor, _) = state.audit.anchor();
            let old = Mutation::DeleteRange(Key::Audit(0), Key::Audit(anchor + 1));
            state.mutations.push(old);
        }
        has_forgotten
    }

    /// Deletes expired audit rows, and stores the changed parts of the audit log's hash chain. `days_changed` is true
    /// if the chain's list of days has changed, in which case the whole `AuditChain` row must be rewritten.
    fn save_audit_chain(&mut self, days_changed: bool) {
        let has_forgotten = self.forget_audit_rows();
        let state = &mut *self.state;
        // Use the state's feature level, not the entry's. On load, an `AuditHead` row overrides the head in the
        // `AuditChain` row, so once written it must always be kept up to date.
        let has_head = state.level >= FeatureLevel::AUDIT_HEAD_ROW;
        if days_changed || has_forgotten || !has_head {
            let chain = Row::AuditChain(Box::new(state.audit.clone()));
            state.mutations.push(Mutation::Put(Key::AuditChain, chain));
        }
        if has_head {
            let head = Row::AuditHead(state.audit.head());
            state.mutations.push(Mutation::Put(Key::AuditHead, head));
        }
    }

    /// Builds the audit row for a command that is about to run: the action, the interface and the details. Message keys
    /// are left out, because they may identify a patient.
    fn describe_command(&self, command: &Command) -> AuditRow {
        let interface = self.state.interfaces.get(&command.interface());
        let name = |number: DestinationNumber| {
            interface.map_or("", |interface| interface.destination_name(number))
        };
        let at = |sequence: Sequence, number: Option<DestinationNumber>| match number {
            Some(number) => format!("sequence {sequence} for {}", name(number)),
            None => format!("sequence {sequence}"),
        };
        let dead_letters = |keys: &[DeadLetterKey]| match (keys.first(), keys.last()) {
            (Some(first), Some(last)) if first != last => {
                let first = first.sequence;
                let last = last.sequence;
                format!("{} dead letters of sequences {first} to {last}", keys.len())
            }
            (Some(key), _) => at(key.sequence, key.destination),
            _ => "no dead letter".to_owned(),
        };
        let (action, detail) = match command {
            Command::CreateInterface(c) => ("create", format_changes(describe_start(c.start))),
            Command::UpdateInterface(c) => {
                let changes = interface.map(|interface| {
                    let mut config = c.config.clone();
                    config.fill_failure_defaults(&interface.name, self.level);
                    interface.config.changes(&config)
                });
                let mut changes = changes.unwrap_or_default();
                if c.discard {
                    changes.insert(
                        0,
                        "discarding what removed destinations have not received".to_owned(),
                    );
                }
                (update_action(interface, c), format_changes(changes))
            }
            Command::DeleteInterface(c) if c.discard => {
                ("delete", "with everything that it had".to_owned())
            }
            Command::DeleteInterface(_) => ("delete", String::new()),
            Command::LiftQuarantine(_) => ("repair", String::new()),
            Command::DiscardDeadLetter(c) => ("discard", dead_letters(&[c.key])),
            Command::DiscardDeadLetters(c) => ("discard", dead_letters(&c.keys)),
            Command::RedriveDeadLetter(c)
                if c.edit.as_ref().is_some_and(|edit| edit.is_original) =>
            {
                (
                    "redrive",
                    format!("the original of {}", dead_letters(&[c.key])),
                )
            }
            Command::RedriveDeadLetter(c) => ("redrive", dead_letters(&[c.key])),
            Command::RedriveDeadLetters(c) => ("redrive", dead_letters(&c.keys)),
            Command::Resolve(c) => (decision_action(&c.decision), at(c.sequence, c.destination)),
            Command::ResolveKey(c) => {
                let held =
                    interface.and_then(|interface| interface.holds(c.destination).get(&c.key));
                let failed = held.map_or(Sequence::ZERO, |held| held.failed);
                let detail = format!(
                    "the key that is held since {} failed",
                    at(failed, c.destination)
                );
                (decision_action(&c.decision), detail)
            }
            Command::Cancel(c) => ("cancel", at(c.sequence, c.destination)),
            Command::Resend(c) => {
                let first = c.messages.first();
                let last = c.messages.last();
                let sequence = |message: Option<&ResendMessage>| {
                    message.map_or(Sequence::ZERO, |message| message.sequence)
                };
                let first = sequence(first);
                let last = sequence(last);
                let to = name(c.destination);
                ("resend", format!("sequences {first} to {last} to {to}"))
            }
            Command::Reprocess(c) => {
                let sequences = || c.messages.iter().map(|(message, _)| message.sequence);
                let first = sequences().min();
                let last = sequences().max();
                let first = first.unwrap_or_default();
                let last = last.unwrap_or_default();
                let to = c
                    .destinations
                    .numbers()
                    .map(name)
                    .collect::<Vec<_>>()
                    .join(", ");
                ("reprocess", format!("sequences {first} to {last} for {to}"))
            }
            Command::RepairMessages(c) => repair_action(c, name),
            Command::ManageRepair(c) => match &c.step {
                RepairStep::Store { id, .. } | RepairStep::Postpone(id) => {
                    ("plan-repair", format!("repair {id}"))
                }
                RepairStep::Abandon(id) => ("abandon-repair", format!("repair {id}")),
                RepairStep::Checked(..) | RepairStep::Accept(_) => (
                    "accept-repair",
                    accepted_differences(self.state, c.interface),
                ),
            },
            Command::DismissOverdue(c) => (
                "dismiss",
                format!("overdue replies of {}", name(c.destination)),
            ),
            Command::DismissUnmatched(c) => (
                "dismiss",
                format!("unmatched rejections of {}", name(c.destination)),
            ),
            Command::DismissRejections(c) => (
                "dismiss",
                format!("late rejections of {}", name(c.destination)),
            ),
            Command::DismissFinalRejections(c) => {
                let place = c.destination.map_or("the stages", |number| name(number));
                let count = c.sequences.len();
                ("dismiss", format!("{count} final rejections of {place}"))
            }
            Command::SkipDelivery(c) => ("skip", at(c.sequence, Some(c.destination))),
            Command::ResumeDelivery(c) => {
                ("resume", format!("deliveries to {}", name(c.destination)))
            }
            Command::MarkReceived(c) => {
                let detail = format!("through {}", at(c.through, Some(c.destination)));
                ("received", detail)
            }
            Command::HoldDelivery(c) if c.reason.is_empty() => ("hold-delivery", String::new()),
            Command::HoldDelivery(c) => ("hold-delivery", format!("{}; ", c.reason)),
            Command::EndDeliveryHold(c) => (
                "end-delivery-hold",
                format_changes(c.reason.clone().into_iter().collect::<Vec<_>>()),
            ),
            Command::SetFirstSequence(c) => {
                let old = interface.map_or(Sequence::ZERO, |interface| interface.first_sequence);
                (
                    "set-first-sequence",
                    format!("from {old} to {}", c.first_sequence),
                )
            }
            Command::SetForwarding(c) => {
                let last = interface.map_or(Sequence::ZERO, |interface| interface.last_sequence);
                let action = if c.forwarding {
                    "switch-back"
                } else {
                    "switch-over"
                };
                (action, format!("after sequence {last}"))
            }
            Command::ReleaseInterfaces(c) => return c.audit_row(self.state),
            Command::SetProducerSequence(c) => {
                let detail = format!("producer {} from {} to {}", c.producer, c.from, c.to);
                ("renumber", detail)
            }
            Command::FinishOrder(c) => ("finish", format!("order {}", c.order)),
            Command::AbandonOrder(c) => ("abandon", format!("order {}", c.order)),
            Command::RaiseLevel(c) => ("raise", format!("feature level {}", c.level)),
            Command::ChangeAccess(c) => {
                super::access::describe_access_change(&self.state.access, c)
            }
            _ => ("change", String::new()),
        };
        AuditRow {
            action: action.to_owned(),
            interface: interface.map_or_else(String::new, |interface| interface.name.to_string()),
            detail,
            ..AuditRow::default()
        }
    }
}

/// Joins up to `CHANGES_MAX` changes into the first part of an audit row's detail. Unless empty, the text ends with a
/// separator, so that the command's result can be appended.
fn format_changes(mut changes: Vec<String>) -> String {
    let more = changes.len().saturating_sub(CHANGES_MAX);
    changes.truncate(CHANGES_MAX);
    if more > 0 {
        changes.push(format!("{more} more"));
    }
    if changes.is_empty() {
        String::new()
    } else {
        format!("{}; ", changes.join(", "))
    }
}

/// Lists the start options of a new interface that differ from the defaults, for the audit row.
fn describe_start(start: InterfaceStart) -> Vec<String> {
    let held = start.held.then(|| "held".to_owned());
    let first = start.first_sequence;
    let first = (first != Sequence::first()).then(|| format!("first sequence {first}"));
    let pending = start
        .first_sequence_pending
        .then(|| "first sequence pending".to_owned());
    held.into_iter().chain(first).chain(pending).collect()
}

/// Returns the audit action for a configuration update: `pause`, `drain`, `resume`, or otherwise `update`.
fn update_action(interface: Option<&Interface>, command: &UpdateInterface) -> &'static str {
    let Some(interface) = interface else {
        return "update";
    };
    let old = &interface.config;
    let new = &command.config;
    match (new.paused, new.draining) {
        (true, _) if !old.paused => "pause",
        (_, true) if !old.draining => "drain",
        (paused, draining) if paused != old.paused || draining != old.draining => "resume",
        _ => "update",
    }
}

const fn decision_action(decision: &Decision) -> &'static str {
    match decision {
        Decision::Retry => "retry",
        Decision::Skip => "skip",
        Decision::Edit(_) => "edit",
        Decision::TimeUp => "expire",
        Decision::BypassBreaker => "bypass",
    }
}

fn accepted_differences(state: &State, id: crate::InterfaceId) -> String {
    let Some(check) = state
        .interface(id)
        .and_then(|interface| interface.repairs.open.check.as_ref())
    else {
        return String::new();
    };
    let counts: Vec<String> = check
        .verdict
        .counts
        .iter()
        .map(|(name, count)| format!("{count} at {name}"))
        .collect();
    format!(
        "differences through sequence {}: {}",
        check.waits_for,
        counts.join(", ")
    )
}

/// Returns the action name and the detail text for the audit row of one `RepairMessages` command. `name` gives the name
/// of a destination.
fn repair_action<N: ToString>(
    command: &RepairMessages,
    name: impl Fn(DestinationNumber) -> N,
) -> (&'static str, String) {
    let id = &command.id;
    let part = match command.part {
        RepairPart::Begin(_) => " begins",
        RepairPart::Middle => " continues",
        RepairPart::End { .. } => " ends",
        RepairPart::Whole => "",
    };
    let moved = command.changes.len() - command.copies().count() - command.redrives().count();
    let mut detail = format!("repair {id}{part}, {moved} moved");
    let sequences = || command.copies().map(|copy| copy.source.sequence);
    if let Some((first, last)) = sequences().min().zip(sequences().max()) {
        let destinations: DestinationSet = command
            .copies()
            .flat_map(|copy| copy.destinations.numbers())
            .collect();
        let to = destinations
            .numbers()
            .map(|number| name(number).to_string())
            .collect::<Vec<_>>()
            .join(", ");
        detail = format!(
            "sequences {first} to {last} for {to}, {} copies; {detail}",
            sequences().count()
        );
    }
    let redriven = || command.redrives().map(|redrive| redrive.at.sequence);
    if let Some((first, last)) = redriven().min().zip(redriven().max()) {
        let is_edit = command
            .redrives()
            .any(|redrive| redrive.edit.as_ref().is_some_and(|edit| !edit.is_original));
        let contents = if is_edit { ", edited" } else { "" };
        detail = format!(
            "{} dead letters, sequences {first} to {last}{contents}; {detail}",
            redriven().count()
        );
    }
    (command.action(), detail)
}

/// Returns the text that describes a command's result at the end of its audit row. The text is empty if the reply only
/// says that the command succeeded.
fn describe_result(reply: &Reply) -> String {
    match reply {
        Reply::Configured { config_version, .. } => {
            format!("configuration version {config_version}")
        }
        Reply::Discarding { left } => format!("{left} dead letters left, configuration unchanged"),
        Reply::AuditRetention { previous_days } => format!(", previously {previous_days}"),
        Reply::OperatorHolds { destinations, .. } => {
            format!("deliveries to {}", destinations.join(", "))
        }
        Reply::Redriven { in_place: true, .. } => ", in place".to_owned(),
        Reply::Redriven { sequence, .. } | Reply::Ordered { sequence } => {
            format!(", as sequence {sequence}")
        }
        Reply::Reentered { first, messages }
        | Reply::RedrivenAll {
            first, messages, ..
        } if *messages > 0 => {
            format!(", {messages} of them as sequences {first} and after")
        }
        Reply::Dismissed { dismissed, left } => format!(": {dismissed} dismissed, {left} left"),
        Reply::Resolved { released, .. } if *released > 0 => {
            format!(", which released {released}")
        }
        _ => String::new(),
    }
}
