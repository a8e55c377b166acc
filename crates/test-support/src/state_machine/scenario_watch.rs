//! The scenario lines `by`, `watch` and `find`: operators' commands, watch events, and index lookups by key, header or
//! id.

use super::scenario::id_of;
use super::scenario::{Scenario, Words};
use ordo_core::{
    Command, IndexKey, Interface, MessageId, MessageKey, Operate, RecordAction, Sequence, Status,
    UndeliveredCause, WatchEvent, WatchKind,
};

impl Scenario {
    /// Builds the command for a `by NAME: COMMAND` line, with the operator's name and reason for the audit log.
    pub fn operated(&mut self, words: &Words<'_>) -> Command {
        let actor = words.at(1).trim_end_matches(':').to_owned();
        let why = words.value("why").unwrap_or_default().to_owned();
        let words = words.rest(2);
        match words.at(0) {
            "member" => Command::RecordAction(RecordAction {
                actor,
                why,
                action: "add node".to_owned(),
                interface: String::new(),
                detail: words.at(1).to_owned(),
            }),
            _ => Command::Operate(Operate {
                actor,
                why,
                command: Box::new(self.command(&words)),
            }),
        }
    }

    /// Renders the watch events since the previous `watch` line, or with `all`, every retained event. Each message
    /// appears under the name with which it was first ingested.
    pub fn watch(&mut self, words: &Words<'_>) -> String {
        let from = if words.has("all") {
            0
        } else {
            self.watched_through + 1
        };
        self.watched_through = self.bench.index;
        let events = self.bench.store.watch_events(from).into_iter();
        let events = events.map(|(_, destination, event)| {
            let name = self.names.get(&event.message_id);
            let name = name.map_or("?", String::as_str);
            let of = if event.origin == event.sequence {
                String::new()
            } else {
                format!(" of {}", event.origin)
            };
            let to = if destination.is_empty() {
                String::new()
            } else {
                format!(" to {destination}")
            };
            format!("{name} {}{of}{to} {}", event.sequence, became(&event))
        });
        events.collect::<Vec<_>>().join(", ")
    }

    /// Lists the sequences that the index has for the search term of a scenario's `find` line.
    pub fn find(&self, words: &Words<'_>) -> String {
        let interface = self.interface();
        let (kind, value) = words.at(1).split_once('=').expect("find KIND=VALUE");
        let sequence = || Sequence(value.parse().expect("a sequence"));
        let term = match kind {
            "id" => IndexKey::id(MessageId(id_of(value))),
            "id_of" => IndexKey::id(own_id(interface, sequence())),
            "key" => IndexKey::key(&MessageKey::new(value.as_bytes()).expect("a key is short")),
            "header" => {
                let (name, value) = value.split_once(':').expect("a header is name:value");
                IndexKey::header(name, value)
            }
            "origin" => IndexKey::origin(sequence()),
            "outcome" => IndexKey::outcome(match value {
                "failed" => UndeliveredCause::Failed,
                "filtered" => UndeliveredCause::Filtered,
                "cancelled" => UndeliveredCause::Cancelled,
                "parked" => UndeliveredCause::Parked,
                other => panic!("{other}: no such outcome"),
            }),
            other => panic!("{other}: nothing is found by it"),
        };
        let terms = self.bench.store.terms(interface.id);
        let found = terms.iter().filter(|(there, _)| *there == term);
        let found = found.map(|(_, sequence)| sequence.to_string());
        found.collect::<Vec<_>>().join(", ")
    }
}

fn own_id(interface: &Interface, sequence: Sequence) -> MessageId {
    let slot = interface.slot(sequence);
    slot.expect("it is not finished").message_id
}

fn became(event: &WatchEvent) -> String {
    let may_come = if event.may_come { " may come" } else { "" };
    match event.kind {
        WatchKind::Delivered => "delivered".to_owned(),
        WatchKind::Skipped(Status::Failed(cause)) => format!("skipped {cause:?}{may_come}"),
        WatchKind::Skipped(status) => format!("skipped {status:?}{may_come}"),
        WatchKind::Failed(cause) => format!("failed {cause:?}"),
        WatchKind::Held => "held".to_owned(),
        WatchKind::Cancelled => format!("cancelled{may_come}"),
        WatchKind::Discarded => "discarded".to_owned(),
    }
}
