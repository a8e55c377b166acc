//! The audit log of operators' actions, and the reconciliation that accounts for every message of an interface.

use anyhow::Result;
use jiff::Timestamp;
use ordo_client::proto::{
    AccountForInterfacesRequest, AccountForMessagesRequest, DestinationAccount,
};
use ordo_client::{Admin, CallError, proto};
use ordo_format::Row;
use serde::Serialize;
use utoipa::ToSchema;

use super::{AuditCursor, time};

/// An operator's action, in a list.
#[derive(Debug, Serialize, ToSchema)]
pub struct AuditRow {
    /// Position in the audit log.
    pub number: u64,
    /// When it happened, in milliseconds since 1970.
    pub at_ms: u64,
    /// The caller's identity, a part of Ordo (`system:`), or the name that a caller without credentials gave.
    pub actor: String,
    /// What was done, in a word.
    pub action: String,
    /// Name of the interface; empty for an action on the cluster.
    pub interface: String,
    /// Details of the action.
    pub detail: String,
    /// The reason that the caller gave.
    pub why: String,
}

impl From<proto::AuditRow> for AuditRow {
    fn from(wire: proto::AuditRow) -> Self {
        Self {
            number: wire.number,
            at_ms: wire.at_ms,
            actor: wire.actor,
            action: wire.action,
            interface: wire.interface,
            detail: wire.detail,
            why: wire.why,
        }
    }
}

impl AuditRow {
    /// Returns true if the actor is a self-declared name from a caller without credentials.
    pub fn is_unverified(&self) -> bool {
        let verified = ["token:", "cert:", "oidc:", "system:"];
        !self.actor.is_empty() && !verified.iter().any(|prefix| self.actor.starts_with(prefix))
    }
}

impl Row for AuditRow {
    const HEADINGS: &'static [&'static str] = &[
        ">row",
        "time",
        "actor",
        "action",
        "interface",
        "detail",
        "reason",
    ];

    fn cells(&self) -> Vec<String> {
        let remark = if self.is_unverified() {
            " (unverified)"
        } else {
            ""
        };
        vec![
            self.number.to_string(),
            time(self.at_ms),
            format!("{}{remark}", self.actor),
            self.action.clone(),
            self.interface.clone(),
            self.detail.clone(),
            self.why.clone(),
        ]
    }
}

/// An audit row for other systems.
#[derive(Debug, Serialize, ToSchema)]
pub struct ExportedAuditRow {
    /// Where an export continues after this row.
    pub cursor: AuditCursor,
    /// The time in RFC 3339 format.
    pub time: String,
    /// The fields that a list shows.
    #[serde(flatten)]
    pub row: AuditRow,
    /// The row's SHA-256 in the hash chain, in hexadecimal.
    pub hash: String,
}

impl ExportedAuditRow {
    /// Converts an audit row that was read from a cluster in the given incarnation.
    pub fn new(wire: proto::AuditRow, incarnation: u32) -> Self {
        let time = Timestamp::from_millisecond(wire.at_ms.cast_signed()).unwrap_or_default();
        Self {
            cursor: AuditCursor::new(incarnation, wire.number),
            time: format!("{time:.3}"),
            hash: hex::encode(&wire.hash),
            row: wire.into(),
        }
    }
}

/// A reconciliation of one interface: for each destination, the outcomes of all sequences whose records are retained.
#[derive(Debug, Default)]
pub struct InterfaceReconciliation {
    interface: String,
    /// The interface's first sequence minus 1.
    before_first: u64,
    from: u64,
    last: u64,
    /// Number of sequences examined. This can be fewer than the range `from..=last` holds, because records may expire
    /// during the scan.
    examined: u64,
    missing: u64,
    destinations: Vec<DestinationAccount>,
    /// For each destination, the cluster's `(delivered, skipped)` counters before and after the scan. The totals from
    /// the records must lie between the two.
    counters: Vec<[(u64, u64); 2]>,
}

/// The number of messages with each outcome, for one destination.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct AccountRow {
    /// Name of the interface.
    pub interface: String,
    /// Name of the destination.
    pub destination: String,
    /// The first sequence that is accounted for.
    pub from_sequence: u64,
    /// The last sequence that is accounted for.
    pub last_sequence: u64,
    /// Number of delivered messages.
    pub delivered: u64,
    /// Number of messages that failed in a stage.
    pub failed: u64,
    /// Number of messages that the receiver refused.
    pub refused: u64,
    /// Number of messages that a stage filtered out.
    pub filtered: u64,
    /// Number of canceled messages.
    pub cancelled: u64,
    /// Number of messages that were parked behind a held key.
    pub parked: u64,
    /// Number of messages that were meant for other destinations only.
    pub passed: u64,
    /// Number of messages that are released and not acknowledged.
    pub undelivered: u64,
    /// Number of messages that are not released.
    pub unreleased: u64,
    /// Number of messages among `failed`, `refused`, `undelivered` and `unreleased` whose rejection is final.
    pub finally_rejected: u64,
    /// The first sequence without a record; 0 for none.
    pub missing_sequence: u64,
}

impl InterfaceReconciliation {
    /// Scans all retained records of the interface `name`, one page per call.
    pub async fn fetch(admin: &Admin, name: &str) -> Result<Self, CallError> {
        let before = admin.get_interface(name).await?;
        let mut account = Self {
            interface: name.to_owned(),
            ..Self::default()
        };
        loop {
            let request = AccountForMessagesRequest {
                interface: name.to_owned(),
                after_sequence: account.last,
                stale_ok: false,
            };
            let part = admin.account_for_messages(request).await?;
            // Stop at the sequence that was last when the scan began, so that the scan ends even under constant ingest.
            let is_last = part.through_sequence >= part.last_sequence.min(before.last_sequence);
            account.add_part(part);
            if is_last {
                break;
            }
        }
        account.set_counters(&before, &admin.get_interface(name).await?);
        Ok(account)
    }

    /// Reconciles all interfaces under `prefix`, in name order. `progress` is called with the number of interfaces done
    /// and the total.
    pub async fn fetch_all(
        admin: &Admin,
        prefix: &str,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<Vec<Self>> {
        let before = admin.all_interfaces(prefix).await?;
        let mut accounts = Vec::<Self>::new();
        let total = before.len() as u64;
        let mut request = AccountForInterfacesRequest {
            prefix: prefix.to_owned(),
            cursor: String::new(),
        };
        loop {
            progress(accounts.len() as u64, total);
            let page = admin.account_for_interfaces(request.clone()).await?;
            for proto::InterfaceAccount { interface, part } in page.accounts {
                if accounts
                    .last()
                    .is_none_or(|last| last.interface != interface)
                {
                    accounts.push(Self {
                        interface,
                        ..Self::default()
                    });
                }
                if let (Some(account), Some(part)) = (accounts.last_mut(), part) {
                    account.add_part(part);
                }
            }
            if page.next_cursor.is_empty() {
                break;
            }
            request.cursor = page.next_cursor;
        }
        let after = admin.all_interfaces(prefix).await?;
        for account in &mut accounts {
            let find = |all: &[proto::Interface]| {
                all.binary_search_by(|interface| interface.name.cmp(&account.interface))
                    .ok()
            };
            if let (Some(first), Some(second)) = (find(&before), find(&after))
                && before[first].interface_id == after[second].interface_id
            {
                account.set_counters(&before[first], &after[second]);
            }
        }
        Ok(accounts)
    }

    /// Returns the number of sequences examined.
    pub fn sequences(&self) -> u64 {
        self.examined
    }

    fn add_part(&mut self, part: proto::AccountForMessagesResponse) {
        if self.from == 0 {
            self.from = part.from_sequence;
        }
        if self.missing == 0 {
            self.missing = part.missing_sequence;
        }
        self.examined += (part.through_sequence + 1).saturating_sub(part.from_sequence);
        self.last = part.through_sequence;
        self.add(part.destinations);
    }

    fn set_counters(&mut self, before: &proto::Interface, after: &proto::Interface) {
        self.before_first = after.first_sequence.saturating_sub(1);
        let counts = |state: &proto::DestinationState| (state.delivered, state.skipped);
        let counters = before.destinations.iter().zip(&after.destinations);
        self.counters = counters
            .map(|(before, after)| [counts(before), counts(after)])
            .collect();
    }

    fn add(&mut self, part: Vec<DestinationAccount>) {
        if self.destinations.len() != part.len() {
            self.destinations = part;
            return;
        }
        for (sum, part) in self.destinations.iter_mut().zip(part) {
            sum.delivered += part.delivered;
            sum.failed += part.failed;
            sum.refused += part.refused;
            sum.filtered += part.filtered;
            sum.cancelled += part.cancelled;
            sum.parked += part.parked;
            sum.passed += part.passed;
            sum.undelivered += part.undelivered;
            sum.unreleased += part.unreleased;
            sum.finally_rejected += part.finally_rejected;
        }
    }

    /// Returns one row per destination.
    pub fn rows(&self) -> Vec<AccountRow> {
        let row = |destination: &DestinationAccount| AccountRow {
            interface: self.interface.clone(),
            destination: destination.destination.clone(),
            from_sequence: self.from,
            last_sequence: self.last,
            delivered: destination.delivered,
            failed: destination.failed,
            refused: destination.refused,
            filtered: destination.filtered,
            cancelled: destination.cancelled,
            parked: destination.parked,
            passed: destination.passed,
            undelivered: destination.undelivered,
            unreleased: destination.unreleased,
            finally_rejected: destination.finally_rejected,
            missing_sequence: self.missing,
        };
        self.destinations.iter().map(row).collect()
    }

    /// Describes the first discrepancy: a missing record, or totals that do not match. Returns `None` if everything is
    /// accounted for.
    pub fn problem(&self) -> Option<String> {
        let name = &self.interface;
        if self.missing > 0 {
            let missing = self.missing;
            return Some(format!("{name}: sequence {missing} is not accounted for"));
        }
        let kept = self.examined;
        for (entry, [before, after]) in self.destinations.iter().zip(&self.counters) {
            let destination = &entry.destination;
            let skipped = skipped(entry);
            let waiting = entry.undelivered + entry.unreleased;
            let sum = entry.delivered + skipped + entry.passed + waiting;
            if sum != kept {
                return Some(format!(
                    "{name}: {sum} of {kept} sequences are accounted for at {destination}"
                ));
            }
            // The counters cover the destination's whole lifetime, so they are comparable with the records only if no
            // record has expired and the destination existed from the first sequence.
            let all =
                self.before_first + kept == self.last && entry.since_sequence <= self.before_first;
            let counted = [
                (before.0, entry.delivered, after.0),
                (before.1, skipped, after.1),
            ];
            if all
                && counted
                    .iter()
                    .any(|(least, sum, most)| sum < least || sum > most)
            {
                return Some(format!(
                    "{name}: {destination} counted {} delivered and {} skipped messages, but the records show {} \
                     and {skipped}",
                    after.0, after.1, entry.delivered
                ));
            }
        }
        None
    }
}

fn skipped(account: &DestinationAccount) -> u64 {
    account.failed + account.refused + account.filtered + account.cancelled + account.parked
}

impl Row for AccountRow {
    const HEADINGS: &'static [&'static str] = &[
        "interface",
        "destination",
        "sequences",
        ">delivered",
        ">failed",
        ">refused",
        ">filtered",
        ">cancelled",
        ">parked",
        ">passed",
        ">waiting",
        ">finally rejected",
        "",
    ];

    fn cells(&self) -> Vec<String> {
        let sequences = if self.from_sequence > self.last_sequence {
            "none".to_owned()
        } else {
            format!("{} to {}", self.from_sequence, self.last_sequence)
        };
        let all_there = match self.missing_sequence {
            0 => "all accounted for".to_owned(),
            missing => format!("#{missing} is missing"),
        };
        let counts = [
            self.delivered,
            self.failed,
            self.refused,
            self.filtered,
            self.cancelled,
            self.parked,
            self.passed,
            self.undelivered + self.unreleased,
            self.finally_rejected,
        ];
        let texts = [self.interface.clone(), self.destination.clone(), sequences];
        let counts = counts.iter().map(ToString::to_string);
        texts.into_iter().chain(counts).chain([all_there]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exported_row_has_its_cursor_time_and_hash() {
        let row = ExportedAuditRow::new(
            proto::AuditRow {
                number: 7,
                at_ms: 1_767_600_000_123,
                hash: vec![0x0a, 0xff].into(),
                ..Default::default()
            },
            1,
        );
        assert_eq!((row.cursor.number, row.row.number), (7, 7));
        assert_eq!([row.time, row.hash], ["2026-01-05T08:00:00.123Z", "0aff"]);
    }

    fn account(delivered: u64, failed: u64, counted: (u64, u64)) -> InterfaceReconciliation {
        let destination = DestinationAccount {
            destination: "lab".to_owned(),
            delivered,
            failed,
            unreleased: 1,
            ..DestinationAccount::default()
        };
        InterfaceReconciliation {
            interface: "rad".to_owned(),
            before_first: 0,
            from: 1,
            last: 10,
            examined: 10,
            missing: 0,
            destinations: vec![destination],
            counters: vec![[counted, counted]],
        }
    }

    #[test]
    fn sums_have_to_be_those_of_the_counters_and_of_the_sequences() {
        assert_eq!(account(7, 2, (7, 2)).problem(), None);
        let short = account(7, 1, (7, 1)).problem();
        assert_eq!(
            short.as_deref(),
            Some("rad: 9 of 10 sequences are accounted for at lab")
        );
        let other = account(7, 2, (8, 1)).problem();
        assert!(other.is_some_and(|problem| problem.contains("counted 8 delivered")));
        let forgotten = InterfaceReconciliation {
            from: 2,
            last: 11,
            ..account(7, 2, (8, 2))
        };
        assert_eq!(forgotten.problem(), None);
        let started_later = InterfaceReconciliation {
            before_first: 1,
            ..forgotten
        };
        assert!(
            started_later
                .problem()
                .is_some_and(|problem| problem.contains("counted 8"))
        );
        let missing = InterfaceReconciliation {
            missing: 4,
            ..account(7, 2, (7, 2))
        };
        assert!(
            missing
                .problem()
                .is_some_and(|problem| problem.contains("sequence 4"))
        );
        assert_eq!(missing.rows().len(), 1);
    }
}
