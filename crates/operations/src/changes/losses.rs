//! The stored data and features that an interface would lose through a change of settings.

use ordo_client::proto::{Interface, InterfaceConfig};

use super::{messages, undelivered};
use crate::settings::preset::holds_keys;
use crate::settings::{hours_text, id_hours, kept_headers};

/// Data or a feature that an interface loses when a setting changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingLoss {
    /// The name of the setting's field in the protocol.
    pub(super) field: &'static str,
    /// True if stored data is deleted; false if only a feature is lost.
    pub(super) deletes: bool,
    /// A description of the change and the loss, such as "keep_payload 7d → 0 deletes all kept payloads".
    pub text: String,
}

/// Returns what the interface would lose with the settings `new`. An interface that has never had a message loses
/// nothing.
pub fn losses(interface: &Interface, new: &InterfaceConfig) -> Vec<SettingLoss> {
    let (Some(old), 1..) = (&interface.config, messages(interface)) else {
        return Vec::new();
    };
    let mut all = Vec::new();
    let mut add = |field, deletes, text| {
        all.push(SettingLoss {
            field,
            deletes,
            text,
        });
    };
    if new.keep_payload_hours < old.keep_payload_hours {
        let [from, to] = [old, new].map(|config| hours_text(config.keep_payload_hours));
        let which = match new.keep_payload_hours {
            0 => "all kept payloads".to_owned(),
            _ => format!("the payloads of messages delivered more than {to} ago"),
        };
        let text = format!("keep_payload {from} → {to} deletes {which}");
        add("keep_payload_hours", true, text);
    }
    if new.keep_record_hours < old.keep_record_hours {
        let [from, to] = [old, new].map(|config| hours_text(config.keep_record_hours));
        let text = format!(
            "keep_records {from} → {to} deletes the history and outcome of messages finished more than {to} ago"
        );
        add("keep_record_hours", true, text);
    }
    if id_hours(new) < id_hours(old) {
        let [from, to] = [old, new].map(|config| hours_text(id_hours(config)));
        let text = format!(
            "keep_ids {from} → {to} deletes the ids of messages finished more than {to} ago, so their repeats are accepted as new"
        );
        add("keep_id_hours", true, text);
    }
    let from = old.dedup_messages;
    let to = new.dedup_messages;
    if u64::from(to) < messages(interface).min(from.into()) {
        let text = format!(
            "dedup_messages {from} → {to} deletes the ids of all but the last {to} finished messages, so repeats of \
             the others are accepted as new"
        );
        add("dedup_messages", true, text);
    }
    for name in &old.indexed_headers {
        if !new.indexed_headers.contains(name) {
            let text = format!("index_headers without {name:?} ends the search by this header");
            add("indexed_headers", false, text);
        }
    }
    for name in kept_headers(old) {
        if !kept_headers(new).contains(name) {
            let text = format!(
                "keep_headers without {name:?} removes its column; the values kept so far stay as long as their records"
            );
            add("kept_headers", false, text);
        }
    }
    if old.keep_original() && !new.keep_original() {
        let text = "keep_original true → false lets the stages overwrite new messages, which then cannot be reprocessed";
        add("keep_original", false, text.to_owned());
    }
    if old.breaker_failures() > 0 && new.breaker_failures == Some(0) {
        let from = old.breaker_failures();
        let text =
            format!("breaker_failures {from} → 0 lets an outage fail every message that meets it");
        add("breaker_failures", false, text);
    }
    if !holds_keys(old) && holds_keys(new) && interface.dead_letters > 0 {
        let text = "the new settings begin no key hold for existing dead letters, so later messages can still overtake \
                    them; send them with `ordo dlq redrive --repeat-later`";
        add("hold_key", false, text.to_owned());
    }
    if old.index_message_ids && !new.index_message_ids {
        let text = "index_ids true → false ends the search by id for messages that deduplication has forgotten";
        add("index_message_ids", false, text.to_owned());
    }
    all
}

/// Returns the backlog and dead letters that would be lost with the destinations that `new` omits, assuming that the
/// change is allowed to discard them.
pub(super) fn of_destinations(interface: &Interface, new: &InterfaceConfig) -> Option<SettingLoss> {
    let old = interface.config.as_ref()?.destinations.iter();
    let removed: Vec<&str> = old
        .map(|destination| destination.name.as_str())
        .filter(|name| {
            new.destinations
                .iter()
                .all(|destination| destination.name != *name)
        })
        .collect();
    let is_lossy = !removed.is_empty() && undelivered(interface) + interface.dead_letters > 0;
    is_lossy.then(|| SettingLoss {
        field: "destinations",
        deletes: true,
        text: format!(
            "destinations without {} deletes their backlog and dead letters",
            removed.join(", ")
        ),
    })
}

/// Returns a warning about the records and payloads that are lost when an interface is deleted, even after draining.
pub(super) fn of_deletion(interface: &Interface) -> Option<String> {
    let config = interface.config.as_ref()?;
    let payloads = match config.keep_payload_hours {
        0 => "",
        _ => " and kept payloads",
    };
    (messages(interface) > 0).then(|| format!("pruning deletes all records{payloads}"))
}
