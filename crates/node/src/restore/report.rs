//! The loss report: what a restore or a recovery has kept, and what senders and operators have to do.

use super::error::RestoreError;
use crate::config::Config;
use crate::identity::{self, IdentityError};
use ordo_backup::time_text;
use ordo_core::{Interface, MessageId, Sequence, WallTime};
use ordo_storage::{StateStore, StateView, StoreError};
use serde::{Deserialize, Serialize};
use std::path::Path;
use uuid::Uuid;

/// The file name of the loss report in the data directory.
pub const REPORT_FILE: &str = "LOSS-REPORT.json";
/// Safety margin for resends, in milliseconds: senders must resend from this long before the last restored entry.
/// Senders' clocks differ from the leaders', and a message may have been sent or retried for some time before it was
/// accepted.
const RESEND_MARGIN_MS: u64 = 60_000;
/// Maximum number of records that are read to find an interface's last message, if the deduplication index no longer
/// has it.
const RECORDS_READ_MAX: usize = 100;

/// The result of a restore or a recovery. The field names are those of its JSON form, which scripts read. Times are in
/// milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossReport {
    /// How the new cluster was created.
    pub kind: Kind,
    /// The id of the new cluster's only node.
    pub node_id: u64,
    /// The old cluster's id.
    pub old_cluster_id: Uuid,
    /// The old cluster's incarnation.
    pub old_incarnation: u64,
    /// The new cluster's id.
    pub cluster_id: Uuid,
    /// The new cluster's incarnation.
    pub incarnation: u64,
    /// When the new cluster was created.
    pub created_at_ms: u64,
    /// The id of the backup that a restore started from, or `None` for a recovery.
    pub backup: Option<String>,
    /// The index of the old cluster's last log entry that the new cluster has.
    pub restored_index: u64,
    /// The wall time of the entry at `restored_index`.
    pub restored_time_ms: u64,
    /// Senders must resend what they sent, or saw acknowledged, from this time on.
    pub resend_from_ms: u64,
    /// In a recovery, the index of the last entry that was known to be committed. The recovery has committed all later
    /// entries too.
    pub committed_index: Option<u64>,
    /// True if the old cluster's nodes were reverted or cloned, so that none of that cluster's positions and cursors is
    /// valid.
    #[serde(default)]
    pub forked: bool,
    /// The consequences of the restore or recovery, as human-readable sentences.
    pub consequences: Vec<String>,
    /// Human-readable warnings about anything that went wrong or needs checking.
    pub warnings: Vec<String>,
    /// The commands that the operator should run next, in order.
    pub next_steps: Vec<NextStep>,
    /// What was kept of each interface, sorted by name.
    pub interfaces: Vec<InterfaceLoss>,
}

/// How a new cluster was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The new cluster was restored from a backup.
    Restore,
    /// The new cluster was recovered from a node's data directory.
    Recovery,
}

/// How much of one interface the new cluster has kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceLoss {
    /// The interface's name.
    pub name: String,
    /// The interface's last sequence in the new cluster.
    pub last_sequence: u64,
    /// The last sequence that certainly identified the same message in the old cluster. This is below `last_sequence`
    /// if a recovery has kept messages that were not known to be committed, or if the old cluster has forked.
    pub shared_sequence: u64,
    /// The interface's watermark at the last entry known to be committed, or 0 if the old cluster has forked.
    /// Receivers' positions up to this sequence are honored.
    pub branch_point: u64,
    /// The id of the last message that a producer sent. `None` if there is no such message or its record has expired.
    pub last_message_id: Option<Uuid>,
    /// The interface's producers that number their messages.
    pub producers: Vec<ProducerLoss>,
    /// The violated invariant, if the interface is quarantined.
    pub broken_invariant: Option<String>,
}

/// The last message that the new cluster has from a producer that numbers its messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerLoss {
    /// The producer's name.
    pub name: String,
    /// The last message number that the new cluster has from this producer, which must resend from the next one.
    pub last_number: u64,
}

/// A command that the operator should run after a restore or a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextStep {
    /// What the command does, and when to run it.
    pub purpose: String,
    /// The command line.
    pub command: String,
}

impl LossReport {
    /// Reads the loss report in a data directory.
    pub(super) fn read(directory: &Path) -> Result<Self, IdentityError> {
        let path = directory.join(REPORT_FILE);
        let bytes = std::fs::read(&path).map_err(IdentityError::io("read", &path))?;
        serde_json::from_slice(&bytes).map_err(|error| IdentityError::Damaged {
            path,
            what: error.to_string(),
        })
    }

    pub(super) fn save(&self, directory: &Path) -> Result<(), RestoreError> {
        let mut json = serde_json::to_vec_pretty(self).expect("texts and numbers serialize");
        json.push(b'\n');
        Ok(identity::write_file(directory, REPORT_FILE, &json)?)
    }

    /// Returns the loss report with its consequences and next steps filled in.
    pub(super) fn with_guidance(self, config: &Config, serve_command: &str) -> Self {
        Self {
            consequences: self.consequences(),
            next_steps: next_steps(config, serve_command, &self),
            ..self
        }
    }

    fn consequences(&self) -> Vec<String> {
        let last = self.restored_index;
        let time = time_text(self.restored_time_ms);
        let mut sentences = vec![match self.kind {
            Kind::Restore => format!(
                "Everything that the old cluster did after log entry {last} ({time}) is lost, even if it was \
                 acknowledged."
            ),
            Kind::Recovery => format!(
                "Everything that other nodes committed after log entry {last} ({time}) is lost, even if it was \
                 acknowledged."
            ),
        }];
        if self.forked {
            sentences.push(
                "The old cluster's nodes were reverted or cloned, so its sequences may each have stood for several \
                 messages. Its positions acknowledge nothing and begin a position hold, its cursors are refused, and \
                 its messages have new idempotency keys. Senders must also resend all that they sent to another history, \
                 whatever the time and last message id below say. If this history began with a revert, that is everything \
                 since the machines' snapshot was taken, and receivers may lack messages that count as delivered; \
                 compare with them."
                    .to_owned(),
            );
        }
        if let Some(committed) = self.committed_index.filter(|committed| *committed < last) {
            sentences.push(format!(
                "Log entries {} to {last} were not known to be committed, and are committed now. Messages and changes \
                 in them have taken effect, even if their callers saw an error or no response. The old cluster may have \
                 given their sequences to other messages, so positions and cursors count only through entry \
                 {committed}. A message in them may repeat its stage effects, under a new idempotency key, and its \
                 delivery.",
                committed + 1
            ));
        }
        sentences.push(format!(
            "Senders must resend, in order and under the same message ids, everything that was not acknowledged before \
             {}. Known ids get their first response, within each interface's dedup_messages. A sender that can look up \
             the interface's last message id, or its own last number, resends only what follows it.",
            time_text(self.resend_from_ms)
        ));
        sentences.push(
            "A lost message that is resent may reach a receiver a second time: under the same message_id, but possibly \
             with another sequence and idempotency key. Its stages run again."
                .to_owned(),
        );
        sentences.push(format!(
            "A message that failed, or that a receiver refused, after {time} has lost its dead letter. Under the \
             receiver's position or `ordo delivery received` it counts as delivered. Check the receivers' skip markers \
             and refusals, and send those messages again with `ordo resend`."
        ));
        sentences.push(format!(
            "Tokens revoked, roles withdrawn and certificates denied after {time} are valid again. Tokens, roles and \
             interfaces created after it do not exist. Repeat those changes before you release interfaces."
        ));
        let broken = self.interfaces.iter();
        let broken = broken
            .filter(|interface| interface.broken_invariant.is_some())
            .count();
        if broken > 0 {
            sentences.push(format!(
                "Interfaces that failed an invariant: {broken}. They are quarantined until `ordo interface repair`."
            ));
        }
        sentences.push(
            "Every interface is held: there is no ingest, work or delivery until you release it. Nodes of the old \
             cluster are refused; keep them stopped."
                .to_owned(),
        );
        sentences
    }
}

/// Returns the time from which senders must resend. `restored_to` is capped at `now`, since a timestamp in the future
/// comes from a wrong clock.
pub(super) fn resend_from_ms(restored_to: WallTime, now: WallTime) -> u64 {
    restored_to.min(now).0.saturating_sub(RESEND_MARGIN_MS)
}

fn next_steps(config: &Config, serve_command: &str, report: &LossReport) -> Vec<NextStep> {
    let step = |purpose: &str, command: &str| NextStep {
        purpose: purpose.to_owned(),
        command: command.to_owned(),
    };
    let mut steps = vec![
        step("Start this node", serve_command),
        step(
            "Keep the following commands away from old nodes that have come back",
            &format!("export ORDO_MIN_INCARNATION={}", report.incarnation),
        ),
    ];
    let others = config.peers.iter();
    for other in others.filter(|peer| peer.node_id != config.node_id) {
        let node_id = other.node_id;
        let peer = &other.peer;
        let public = &other.public;
        steps.push(step(
            &format!("Start node {node_id} with an empty data directory, and add it"),
            &format!("ordo cluster add {node_id} --peer {peer} --public {public}"),
        ));
        steps.push(step(
            "Make it a voter once it has caught up",
            &format!("ordo cluster promote {node_id}"),
        ));
    }
    steps.extend([
        step(
            "Revoke again each token that was revoked after the restored time; do the same for roles and certificates",
            "ordo token revoke NAME",
        ),
        step(
            "Let consumers connect, then see which receivers are ahead of the cluster",
            "ordo held",
        ),
        step(
            "Stop the senders, so that new messages do not overtake lost ones; release ingest, and have them resend",
            "ordo interface release --all --ingest",
        ),
    ]);
    if report.forked {
        steps.push(step(
            "End the position holds. Do not mark messages as received: a receiver may lack some before its last one",
            "ordo delivery resume --all --ahead",
        ));
    } else {
        steps.push(step(
            "For every receiver that is ahead, mark what the cluster still has as received",
            "ordo delivery received --all --ahead",
        ));
        steps.push(step(
            "For each MLLP receiver, which presents no position, name the last message that it has",
            "ordo delivery received INTERFACE --control-id ID",
        ));
    }
    steps.push(step(
        "Release stages and delivery",
        "ordo interface release --all --delivery",
    ));
    steps
}

/// Describes how much of each interface the state has kept, sorted by name.
pub(super) fn interfaces(view: StateView<'_>) -> Result<Vec<InterfaceLoss>, StoreError> {
    let describe = |interface: &Interface| {
        let producers = interface.producers.iter();
        let producers = producers.map(|(name, producer)| ProducerLoss {
            name: name.clone(),
            last_number: producer.last,
        });
        let branch = interface.branches().last();
        Ok(InterfaceLoss {
            name: interface.name.to_string(),
            last_sequence: interface.last_sequence.0,
            shared_sequence: branch.map_or(0, |branch| branch.last_sequence.0),
            branch_point: branch.map_or(0, |branch| branch.watermark.0),
            last_message_id: last_message_id(interface, view.store)?.map(|id| id.0),
            producers: producers.collect(),
            broken_invariant: interface.quarantined().map(str::to_owned),
        })
    };
    view.state.interfaces_by_name("").map(describe).collect()
}

fn last_message_id(
    interface: &Interface,
    store: &StateStore,
) -> Result<Option<MessageId>, StoreError> {
    if let Some((_, message_id)) = interface.last_message() {
        return Ok(Some(message_id));
    }
    let recorded = interface.forgotten_through.0 + 1..=interface.finished_through().0;
    for sequence in recorded.rev().take(RECORDS_READ_MAX) {
        // Skip copies, such as redrives, and corrections of earlier messages, because the sender does not know their
        // ids.
        let record = store.record(interface.id, Sequence(sequence))?;
        if let Some(record) = record.filter(|record| !record.derived && record.corrects.is_none()) {
            return Ok(Some(record.message_id));
        }
    }
    Ok(None)
}
