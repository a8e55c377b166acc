//! Queries that the oracle makes at the end of a test run and records for the checks: the watch events, each
//! interface's account of how its sequences ended, and the audit trail.

use std::collections::BTreeMap;
use std::time::Duration;

use ordo_client::proto::{AccountForMessagesRequest, ListAuditRowsRequest};
use ordo_client::{Admin, CallError, Cluster};
use tokio::time::timeout;

use super::watcher::{BEGINNING, common_prefix};
use crate::history::{Account, AuditTrail, EventBody, WatchEvent};
use crate::name::Name;
use crate::recorder::EventLog;

/// Timeout for replaying all watch events from the beginning.
const REPORTED_WITHIN: Duration = Duration::from_secs(60);

/// Watches these interfaces from the beginning until `outcomes` deliveries and skips have been reported, and records
/// all events. After a timeout, records only the events received so far. Returns the cursor of the last event.
pub(super) async fn watch_again(
    cluster: &Cluster,
    event_log: &EventLog,
    interfaces: &[Name],
    outcomes: u64,
) -> Result<String, CallError> {
    let none = interfaces.iter().map(|name| (name.clone(), Vec::new()));
    let mut received: BTreeMap<Name, Vec<WatchEvent>> = none.collect();
    let mut last = BEGINNING.to_owned();
    let mut watch = cluster.watch(common_prefix(interfaces), BEGINNING);
    let watching = async {
        let mut left = outcomes;
        while left > 0 {
            let event = watch.next().await?;
            let interface = Name::from(event.interface.as_str());
            let event = WatchEvent::of(&event);
            if event.outcome().is_some() {
                left -= 1;
            }
            last.clone_from(&event.cursor);
            received.entry(interface).or_default().push(event);
        }
        Ok::<_, CallError>(())
    };
    timeout(REPORTED_WITHIN, watching).await.unwrap_or(Ok(()))?;
    for (interface, events) in received {
        event_log.record(EventBody::FinalWatch { interface, events });
    }
    Ok(last)
}

/// Reads and records an interface's account: how many sequences ended in each way at each destination.
pub(super) async fn read_account(
    admin: &Admin,
    event_log: &EventLog,
    interface: &Name,
) -> Result<(), CallError> {
    let mut destinations: BTreeMap<Name, Account> = BTreeMap::new();
    let mut after = 0;
    let mut missing = None;
    loop {
        let request = AccountForMessagesRequest {
            interface: interface.to_string(),
            after_sequence: after,
            stale_ok: false,
        };
        let part = admin.account_for_messages(request).await?;
        for account in &part.destinations {
            let name = account.destination.as_str().into();
            destinations.entry(name).or_default().add(account);
        }
        let gap = (part.missing_sequence > 0).then_some(part.missing_sequence);
        missing = missing.or(gap);
        let through = part.through_sequence;
        if through >= part.last_sequence || through <= after {
            break;
        }
        after = through;
    }
    event_log.record(EventBody::FinalAccount {
        interface: interface.clone(),
        missing,
        destinations,
    });
    Ok(())
}

/// Reads and records the whole audit trail.
pub(super) async fn read_audit(admin: &Admin, event_log: &EventLog) -> Result<(), CallError> {
    let mut trail = AuditTrail::default();
    loop {
        let request = ListAuditRowsRequest {
            after_number: trail.rows.last().map_or(0, |row| row.number),
            limit: 0,
            ..Default::default()
        };
        let page = admin.audit_rows(request).await?;
        let more = page.more && !page.rows.is_empty();
        trail.add(&page);
        if !more {
            break;
        }
    }
    event_log.record(EventBody::FinalAudit(trail));
    Ok(())
}
