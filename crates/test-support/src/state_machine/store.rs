//! A minimal state store for tests: an ordered map to which the output of `take_mutations` is applied.

use bytes::Bytes;
use ordo_core::{
    AuditRow, BodyId, DeadLetter, DeadLetterKey, DeadLetterStore, EventKind, Header, IdUses,
    IndexKey, InterfaceId, Key, Mutation, PayloadRow, Record, Row, Sequence, State, StoredId,
    WatchEvent, WatchRow, merge_headers,
};
use std::collections::{BTreeMap, BTreeSet};

/// A minimal state store, which keeps the decoded rows in an ordered map.
#[derive(Clone, Default)]
pub struct MapStore {
    pub rows: BTreeMap<Key, Row>,
    /// A cache of each row's text form. The entries for the keys in `changed` are stale.
    texts: BTreeMap<Key, String>,
    changed: Vec<Key>,
}

impl MapStore {
    pub fn id_uses(&self, interface: InterfaceId, id: StoredId) -> IdUses {
        let row = |id| self.rows.get(&Key::StoredId(interface, id));
        IdUses::of(id, row(StoredId::first_of(id.message_id)), row(id))
    }

    /// Takes the pending mutations from `state` and writes them.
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

    /// Loads a state from the rows, as a restart would.
    pub fn load(&self) -> State {
        State::load(self.rows.iter().map(|(k, v)| (k.clone(), v.clone())))
            .expect("what the state wrote is a state")
    }

    /// Loads a state from the rows but leaves the dead letters in the store, as a real node does.
    pub fn load_evicted(&self) -> State {
        State::load_evicted(self.rows.iter().map(|(k, v)| (k.clone(), v.clone())))
            .expect("what the state wrote is a state")
    }

    /// Returns a stored payload and its merged headers. `rows` is a bit set of the header rows to merge.
    pub fn body(&self, id: InterfaceId, of: BodyId, rows: u64) -> Option<(Bytes, Vec<Header>)> {
        let payload = &self.payload(id, of)?.payload;
        let mut headers = Vec::new();
        for row in (0u8..64).filter(|row| rows & (1 << row) != 0) {
            let Row::Headers(set) = self.rows.get(&Key::Headers(id, of, row))? else {
                panic!("another row under a header's key");
            };
            headers.push((row, set.clone()));
        }
        Some((payload.clone(), merge_headers(of.edits(), headers)))
    }

    /// Returns the kept headers (the setting `kept_headers`) of the message with this sequence and body.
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

    /// Returns the row number of a stored payload, which identifies the step that wrote the payload: ingest or a stage.
    pub fn payload_row(&self, id: InterfaceId, of: BodyId) -> Option<u8> {
        self.payload(id, of).map(|payload| payload.row)
    }

    fn payload(&self, id: InterfaceId, of: BodyId) -> Option<&PayloadRow> {
        let mut ids = of.payload_ids().into_iter();
        match ids.find_map(|body| self.rows.get(&Key::Payload(id, body)))? {
            Row::Payload(payload) => Some(payload),
            _ => panic!("another row under a payload's key"),
        }
    }

    /// Returns the record of a finished message.
    pub fn record(&self, id: InterfaceId, sequence: Sequence) -> Option<&Record> {
        match self.rows.get(&Key::Record(id, sequence))? {
            Row::Record(record) => Some(record),
            _ => panic!("another row under a record's key"),
        }
    }

    /// Returns the kinds of a message's history events, in order.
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

    /// Returns the rows of watch events from log index `from` on, each with its log index.
    fn watch_rows(&self, from: u64) -> impl Iterator<Item = (u64, &WatchRow)> {
        let rows = self.rows.range(Key::Watch(from, 0)..Key::Audit(0));
        rows.map(|(key, row)| match (key, row) {
            (Key::Watch(index, _), Row::Watch(row)) => (*index, row),
            _ => panic!("another row under {key:?}"),
        })
    }

    /// Returns the number of watch events that are stored for one log entry.
    fn watch_event_count(&self, entry: u64) -> u32 {
        let rows = self.watch_rows(entry).filter(|(index, _)| *index == entry);
        let groups = rows.flat_map(|(_, row)| &row.groups);
        let events: usize = groups.map(|group| group.events.len()).sum();
        u32::try_from(events).expect("an entry has few")
    }

    /// Returns the watch events from log index `from` on, as (interface name, destination name, event).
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

    /// Returns an interface's search index, as pairs of search term and sequence.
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

    /// Returns the audit rows, each with its row number.
    pub fn audit(&self) -> Vec<(u64, &AuditRow)> {
        let rows = self.rows.range(Key::Audit(0)..);
        rows.map(|(key, row)| match (key, row) {
            (Key::Audit(number), Row::Audit(row)) => (*number, &**row),
            _ => panic!("another row under {key:?}"),
        })
        .collect()
    }

    /// Returns the keys of all body rows: payloads, headers and edit counts.
    pub fn body_keys(&self) -> impl Iterator<Item = &Key> {
        let of_body =
            |key: &&Key| matches!(key, Key::Payload(..) | Key::Headers(..) | Key::Edits(..));
        self.rows.keys().filter(of_body)
    }

    /// Renders every row as text, for comparing two stores.
    pub fn canonical(&self) -> Vec<String> {
        let rows = self.rows.iter();
        rows.map(|(key, row)| format!("{key:?} {}", text(row)))
            .collect()
    }

    /// Renders every row as text, reformatting only the rows that changed since the last call. Valid only if all
    /// changes came through [`Self::take`].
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

impl DeadLetterStore for MapStore {
    fn dead_letter(&self, interface: InterfaceId, key: DeadLetterKey) -> Option<DeadLetter> {
        match self.rows.get(&Key::DeadLetter(interface, key))? {
            Row::DeadLetter(dead_letter) => Some(*dead_letter.clone()),
            _ => panic!("another row under a dead letter's key"),
        }
    }
}

/// Formats each header as `name=value`.
pub fn pairs(headers: &[Header]) -> Vec<String> {
    let pairs = headers.iter().map(|h| format!("{}={}", h.name, h.value));
    pairs.collect()
}

/// Renders a row as text. Header rows are formatted by hand, because `Debug` hides header values.
fn text(row: &Row) -> String {
    match row {
        Row::Headers(headers) => format!("{:?}", pairs(headers)),
        Row::KeptHeaders(kept) => format!("{} {} {:?}", kept.edits, kept.row, pairs(&kept.headers)),
        row => format!("{row:?}"),
    }
}

/// Returns the complete dead letters of an interface. `state` must never have evicted any to the store.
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
