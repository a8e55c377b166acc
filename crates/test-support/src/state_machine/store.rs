//! The simplest possible store: the output of `take_mutations`, folded into an ordered map.

use bytes::Bytes;
use ordo_core::{
    AuditRow, BodyId, DeadLetter, DeadLetterKey, DeadLetterStore, EventKind, Header, IndexKey,
    InterfaceId, Key, Mutation, PayloadRow, Record, Row, Sequence, State, WatchEvent, WatchRow,
    merge_headers,
};
use std::collections::{BTreeMap, BTreeSet};

/// Rows in key order.
#[derive(Clone, Default)]
pub struct Store {
    pub rows: BTreeMap<Key, Row>,
    /// Texts of the rows, but for those that changed since.
    texts: BTreeMap<Key, String>,
    changed: Vec<Key>,
}

impl Store {
    pub fn stored_sequence(
        &self,
        interface: InterfaceId,
        id: ordo_core::StoredId,
    ) -> Option<Sequence> {
        match self.rows.get(&Key::StoredId(interface, id))? {
            Row::StoredId(sequence) => Some(*sequence),
            _ => panic!("another row under a stored id's key"),
        }
    }

    /// Writes the changes of `state` since the last call.
    pub fn take(&mut self, state: &mut State) {
        self.write(state.take_mutations());
    }

    pub fn write(&mut self, mutations: Vec<Mutation>) {
        for mutation in mutations {
            match mutation {
                Mutation::Put(key, row) => {
                    if let Key::Watch(index, first) = key {
                        let before = self.watch_event_count(index);
                        assert_eq!(first, before, "first event of {key:?}");
                    }
                    self.changed.push(key.clone());
                    self.rows.insert(key, row);
                }
                Mutation::Delete(key) => {
                    self.rows.remove(&key);
                }
                Mutation::Forget {
                    interface,
                    from,
                    through,
                } => self.rows.retain(|key, _| match key {
                    Key::Record(id, at)
                    | Key::Event(id, at, _, _)
                    | Key::Fingerprint(id, at)
                    | Key::Reply(id, at, _)
                    | Key::KeptHeaders(id, at, _, _) => {
                        *id != interface || *at < from || *at > through
                    }
                    _ => true,
                }),
                Mutation::ForgetBodies {
                    interface,
                    from,
                    through,
                } => self.rows.retain(|key, _| match key {
                    Key::Payload(id, body) | Key::Headers(id, body, _) => {
                        let origin = body.origin();
                        *id != interface || origin < from || origin > through
                    }
                    _ => true,
                }),
                Mutation::DeleteRange(from, to) => {
                    let gone = self.rows.range(from..to).map(|(key, _)| key.clone());
                    for key in gone.collect::<Vec<_>>() {
                        self.rows.remove(&key);
                    }
                }
                Mutation::Drop(interface) => {
                    self.rows
                        .retain(|key, _| key.interface() != Some(interface));
                }
            }
        }
    }

    /// The state after a restart.
    pub fn load(&self) -> State {
        State::load(self.rows.iter().map(|(k, v)| (k.clone(), v.clone())))
            .expect("what the state wrote is a state")
    }

    /// The same with the dead letters left in the store, as a node has it.
    pub fn load_evicted(&self) -> State {
        State::load_evicted(self.rows.iter().map(|(k, v)| (k.clone(), v.clone())))
            .expect("what the state wrote is a state")
    }

    /// A stored payload, with the merged headers of the given rows.
    pub fn body(&self, id: InterfaceId, of: BodyId, rows: u64) -> Option<(Bytes, Vec<Header>)> {
        let Row::Payload(PayloadRow { payload, .. }) = self.rows.get(&Key::Payload(id, of))? else {
            panic!("another row under a payload's key");
        };
        let mut headers = Vec::new();
        for row in (0u8..64).filter(|row| rows & (1 << row) != 0) {
            let Row::Headers(set) = self.rows.get(&Key::Headers(id, of, row))? else {
                panic!("another row under a header's key");
            };
            headers.push((row, set.clone()));
        }
        Some((payload.clone(), merge_headers(of.edits(), headers)))
    }

    /// The kept headers of a message with this body.
    pub fn kept_headers(&self, id: InterfaceId, sequence: Sequence, body: BodyId) -> Vec<Header> {
        let rows_of = |at: Sequence| {
            self.rows
                .range(Key::KeptHeaders(id, at, 0, 0)..Key::KeptHeaders(id, at.next(), 0, 0))
        };
        let rows = BTreeSet::from([body.origin(), sequence])
            .into_iter()
            .flat_map(rows_of);
        merge_headers(
            body.edits(),
            rows.filter_map(|(_, row)| match row {
                Row::KeptHeaders(kept) => {
                    (kept.edits == body.edits()).then(|| (kept.row, kept.headers.clone()))
                }
                _ => panic!("another row under the key of kept headers"),
            }),
        )
    }

    /// Writer of the payload stored under a sequence.
    pub fn payload_row(&self, id: InterfaceId, of: BodyId) -> Option<u8> {
        match self.rows.get(&Key::Payload(id, of))? {
            Row::Payload(payload) => Some(payload.row),
            _ => panic!("another row under a payload's key"),
        }
    }

    /// The record of a finished message.
    pub fn record(&self, id: InterfaceId, sequence: Sequence) -> Option<&Record> {
        match self.rows.get(&Key::Record(id, sequence))? {
            Row::Record(record) => Some(record),
            _ => panic!("another row under a record's key"),
        }
    }

    /// The kinds of the events of a message, in order.
    pub fn events(&self, id: InterfaceId, sequence: Sequence) -> Vec<EventKind> {
        let from = Key::Event(id, sequence, 0, 0);
        let to = Key::Event(id, sequence.next(), 0, 0);
        let rows = self.rows.range(from..to);
        rows.map(|(_, row)| match row {
            Row::Event(event) => event.kind,
            _ => panic!("another row under an event's key"),
        })
        .collect()
    }

    /// Rows with what messages came to, from a log entry on.
    fn watch_rows(&self, from: u64) -> impl Iterator<Item = (u64, &WatchRow)> {
        let rows = self.rows.range(Key::Watch(from, 0)..Key::Audit(0));
        rows.map(|(key, row)| match (key, row) {
            (Key::Watch(index, _), Row::Watch(row)) => (*index, row),
            _ => panic!("another row under {key:?}"),
        })
    }

    /// Number of events in the rows of a log entry.
    fn watch_event_count(&self, entry: u64) -> u32 {
        let rows = self.watch_rows(entry).filter(|(index, _)| *index == entry);
        let groups = rows.flat_map(|(_, row)| &row.groups);
        let events: usize = groups.map(|group| group.events.len()).sum();
        u32::try_from(events).expect("an entry has few")
    }

    /// What became of messages, from a log entry on: each event behind the names of its interface and destination.
    pub fn watch_events(&self, from: u64) -> Vec<(String, String, WatchEvent)> {
        let groups = self.watch_rows(from).flat_map(|(_, row)| &row.groups);
        let events = groups.flat_map(|group| {
            let named = move |event: &WatchEvent| {
                let interface = &group.interface;
                let destination = &group.destination;
                (interface.to_string(), destination.to_string(), *event)
            };
            group.events.iter().map(named)
        });
        events.collect()
    }

    /// The terms of an interface, with the messages that have them.
    pub fn terms(&self, id: InterfaceId) -> BTreeSet<(IndexKey, Sequence)> {
        let from = Key::Term(id, 0, IndexKey::default(), Sequence::ZERO);
        let to = Key::Term(id, u32::MAX, IndexKey::default(), Sequence::ZERO);
        let keys = self.rows.range(from..to).map(|(key, _)| key);
        keys.map(|key| match key {
            Key::Term(_, _, term, sequence) => (*term, *sequence),
            _ => panic!("{key:?} among terms"),
        })
        .collect()
    }

    /// What operators did, with the numbers of the rows.
    pub fn audit(&self) -> Vec<(u64, &AuditRow)> {
        let rows = self.rows.range(Key::Audit(0)..);
        rows.map(|(key, row)| match (key, row) {
            (Key::Audit(number), Row::Audit(row)) => (*number, &**row),
            _ => panic!("another row under {key:?}"),
        })
        .collect()
    }

    /// The keys of bodies: payloads, header rows, and numbers of edits.
    pub fn body_keys(&self) -> impl Iterator<Item = &Key> {
        let of_body =
            |key: &&Key| matches!(key, Key::Payload(..) | Key::Headers(..) | Key::Edits(..));
        self.rows.keys().filter(of_body)
    }

    /// Every row as text, to compare two stores.
    pub fn canonical(&self) -> Vec<String> {
        let rows = self.rows.iter();
        rows.map(|(key, row)| format!("{key:?} {}", text(row)))
            .collect()
    }

    /// The same, where all changes came through [`Self::take`]: only what changed is formatted again.
    pub fn texts(&mut self) -> &BTreeMap<Key, String> {
        self.texts.retain(|key, _| self.rows.contains_key(key));
        for key in std::mem::take(&mut self.changed) {
            if let Some(row) = self.rows.get(&key) {
                self.texts.insert(key, text(row));
            }
        }
        &self.texts
    }
}

impl DeadLetterStore for Store {
    fn dead_letter(&self, interface: InterfaceId, key: DeadLetterKey) -> Option<DeadLetter> {
        match self.rows.get(&Key::DeadLetter(interface, key))? {
            Row::DeadLetter(dead_letter) => Some(*dead_letter.clone()),
            _ => panic!("another row under a dead letter's key"),
        }
    }
}

/// Headers as `name=value`.
pub fn pairs(headers: &[Header]) -> Vec<String> {
    let pairs = headers.iter().map(|h| format!("{}={}", h.name, h.value));
    pairs.collect()
}

/// `Debug` hides the values of headers.
fn text(row: &Row) -> String {
    match row {
        Row::Headers(headers) => format!("{:?}", pairs(headers)),
        Row::KeptHeaders(kept) => format!("{} {} {:?}", kept.edits, kept.row, pairs(&kept.headers)),
        row => format!("{row:?}"),
    }
}

/// The whole of each dead letter of an interface, from a state that has never evicted any.
pub fn dead_letters(state: &State, id: InterfaceId) -> Vec<(DeadLetterKey, DeadLetter)> {
    let summaries = state
        .interface(id)
        .into_iter()
        .flat_map(|there| there.dead_letters.iter());
    let whole = |at| {
        state
            .dead_letter(&ordo_core::NoStore, id, at)
            .expect("it is in memory")
    };
    summaries
        .map(|dead_letter| (dead_letter.at(), whole(dead_letter.at())))
        .collect()
}
