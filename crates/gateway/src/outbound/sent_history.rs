//! The messages that were sent to each receiver, so that a late reply finds its message.
//!
//! A receiver may commit a backlog in seconds and file it for hours, and may reply on another connection. So this
//! outlives connections, and is shared by all that go to one address. It is one table for the whole gateway because a
//! bound for each of 25,000 receivers would either be too small for a backlog or bound nothing.
//!
//! Control ids are kept as hashes under a random key. Nothing here settles a message: that is for the connection on
//! which it is in flight, in [`sent_messages`](super::sent_messages).

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ordo_client::Uuid;
use ordo_hl7::ack::{AckCode, ReceivedAck};
use tokio::time::Instant;

use super::sent_messages::Message;

/// The last messages that are all remembered.
const NEWEST_MAX: usize = 100_000;
/// Earlier messages that are remembered because their application had not replied.
pub(super) const PENDING_MAX: usize = 1_000_000;

/// The history of all receivers. Clones share it.
#[derive(Clone)]
pub(super) struct SentHistory {
    table: Arc<Mutex<Table>>,
    hasher: RandomState,
}

/// One connection's access to the history of its receiver.
pub(super) struct ConnectionHistory {
    history: SentHistory,
    receiver: u64,
    connection: u64,
}

/// Keeps an interface on its connection until the application replies to a message, the connection ends, or no
/// late reply has come on it for `time`.
#[derive(Clone)]
pub(super) struct Affinity {
    table: Arc<Mutex<Table>>,
    place: Place,
    since: Instant,
    time: Duration,
}

impl Affinity {
    pub(super) fn holds(&self) -> bool {
        self.end().is_some()
    }

    /// When it ends unless a reply comes; `None` if it has ended.
    pub(super) fn end(&self) -> Option<Instant> {
        let table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        let since = self.since.max(*table.replied_late.get(&self.place.0)?);
        let said = table.entries.get(&self.place).map(|it| it.said);
        let is_open = matches!(said, None | Some(Said::Pending | Said::Taken));
        Some(since + self.time).filter(|end| is_open && Instant::now() < *end)
    }
}

/// A message in the history: its connection, and a hash of its id that is unique there.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place(u64, u64);

/// What the receiver has said of a message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Said {
    /// Nothing that settles it.
    Nothing,
    /// CA or silence, and the message allows an application reply.
    Pending,
    /// CA or silence, and no application reply is expected.
    Taken,
    /// A plain AA.
    Accepted,
    /// An AA with more.
    Remarked,
    /// It has refused the message.
    Refused,
    /// It has refused something after the delivery, in the reply with this digest. Another such reply says something new.
    RefusedLate(u32),
}

/// Meaning of a reply to a message in the history.
pub(super) enum Late {
    /// It says something new of this settled message.
    Follows(Message),
    /// It says nothing new.
    Repeated,
}

#[derive(Default)]
struct Table {
    entries: BTreeMap<Place, Entry>,
    /// A message of each interface and destination, which later ones share if they differ only in their sequence.
    templates: HashMap<(Uuid, Arc<str>), Arc<Message>>,
    /// By the hash of a receiver and an exact control id.
    ids: BTreeMap<u64, Uses>,
    /// Each entry is in one of these two, oldest first.
    newest: VecDeque<Place>,
    earlier: VecDeque<Place>,
    newest_max: usize,
    earlier_max: usize,
    /// The number of pending messages of each open connection.
    open: HashMap<u64, usize>,
    /// When each of them was opened, or a message of it last got a late reply.
    replied_late: HashMap<u64, Instant>,
    connections: u64,
    /// The number of pending messages that were forgotten.
    forgotten: usize,
}

struct Entry {
    template: Arc<Message>,
    sequence: u64,
    id: u64,
    said: Said,
    /// An application reply on its connection may be meant for another message.
    is_ambiguous: bool,
}

/// The entries with one control id.
struct Uses {
    count: u32,
    newest: Place,
    /// They are all attempts at one message.
    is_unique: bool,
    /// One was pending when its connection ended, so its reply may come on any other.
    is_owed_elsewhere: bool,
}

impl Default for SentHistory {
    fn default() -> Self {
        Self::bounded(NEWEST_MAX, PENDING_MAX)
    }
}

impl SentHistory {
    pub(super) fn bounded(newest_max: usize, earlier_max: usize) -> Self {
        let table = Table {
            newest_max,
            earlier_max,
            ..Table::default()
        };
        Self {
            table: Arc::new(Mutex::new(table)),
            hasher: RandomState::new(),
        }
    }

    /// Registers a new connection to the receiver at `address`.
    pub(super) fn connect(&self, address: &str) -> ConnectionHistory {
        let mut table = self.lock();
        table.connections += 1;
        let connection = table.connections;
        table.open.insert(connection, 0);
        table.replied_late.insert(connection, Instant::now());
        ConnectionHistory {
            history: self.clone(),
            receiver: self.hasher.hash_one(address),
            connection,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ConnectionHistory {
    /// The place on this connection for the part of an id that replies are compared with.
    pub(super) fn place(&self, compared: &[u8]) -> Place {
        Place(self.connection, self.hash(compared))
    }

    pub(super) fn affinity(&self, place: Place, time: Duration) -> Affinity {
        Affinity {
            table: Arc::clone(&self.history.table),
            place,
            since: Instant::now(),
            time,
        }
    }

    pub(super) fn contains(&self, place: Place) -> bool {
        self.history.lock().entries.contains_key(&place)
    }

    /// Returns true if the message at a place has exactly this id.
    pub(super) fn has_id(&self, place: Place, id: &[u8]) -> bool {
        self.history
            .lock()
            .entries
            .get(&place)
            .is_some_and(|it| it.id == self.hash(id))
    }

    /// Returns true if an application reply may still arrive for a settled message of this connection.
    pub(super) fn has_pending(&self) -> bool {
        self.history.lock().open[&self.connection] > 0
    }

    /// Finds the only message with exactly this id that the receiver was sent, on whichever connection.
    pub(super) fn unique(&self, id: &[u8]) -> Option<Place> {
        let table = self.history.lock();
        let uses = table.ids.get(&self.hash(id))?;
        uses.is_unique.then_some(uses.newest)
    }

    /// Returns true if the receiver may still send an application reply with exactly this id.
    pub(super) fn is_owed(&self, id: &[u8]) -> bool {
        let table = self.history.lock();
        table.ids.get(&self.hash(id)).is_some_and(|uses| {
            uses.is_owed_elsewhere
                || table
                    .entries
                    .get(&uses.newest)
                    .is_some_and(|it| it.said == Said::Pending)
        })
    }

    /// Records a message that was sent. Its place must be free.
    pub(super) fn sent(&mut self, place: Place, message: &Message, id: &[u8]) {
        let id = self.hash(id);
        let table = &mut *self.history.lock();
        let template = table.templates.entry(template_key(message));
        let template = template.or_insert_with(|| Arc::new(message.clone()));
        if template.epoch != message.epoch
            || template.position.incarnation != message.position.incarnation
        {
            *template = Arc::new(message.clone());
        }
        let entry = Entry {
            template: Arc::clone(template),
            sequence: message.position.sequence,
            id,
            said: Said::Nothing,
            is_ambiguous: false,
        };
        table.insert(place, entry);
    }

    /// Records how a message was settled.
    pub(super) fn settled(&self, place: Place, said: Said) {
        self.history.lock().set(place, said);
    }

    /// Returns true if the application reply that has just named this message may be the one that is owed to another
    /// message with its id. Neither is waited for after that, so that the doubt does not pass on to every later one.
    pub(super) fn doubts(&self, place: Place) -> bool {
        let table = &mut *self.history.lock();
        let Some(entry) = table.entries.get_mut(&place) else {
            return false;
        };
        if let Some(uses) = table.ids.get_mut(&entry.id) {
            entry.is_ambiguous |= std::mem::take(&mut uses.is_owed_elsewhere) && !uses.is_unique;
        }
        let is_ambiguous = entry.is_ambiguous;
        if is_ambiguous && entry.said == Said::Pending {
            table.set(place, Said::Taken);
        }
        is_ambiguous
    }

    /// Records a late reply. `None` if the message is forgotten, or not settled.
    pub(super) fn follow(&self, place: Place, ack: &ReceivedAck) -> Option<Late> {
        let mut table = self.history.lock();
        let entry = table.entries.get(&place)?;
        let said = if ack.is_rejection() {
            Said::RefusedLate(ack.digest)
        } else {
            Said::of(ack, false)
        };
        match (entry.said, said) {
            (Said::Nothing, _) => return None,
            (Said::RefusedLate(first), Said::RefusedLate(second)) if first != second => {}
            (Said::Refused | Said::RefusedLate(_), _)
            | (_, Said::Taken)
            | (Said::Accepted, Said::Accepted)
            | (Said::Remarked, Said::Accepted | Said::Remarked) => return Some(Late::Repeated),
            _ => {}
        }
        let (message, id) = (entry.message(), entry.id);
        table.set(place, said);
        if let Some(uses) = table.ids.get_mut(&id).filter(|it| it.is_unique) {
            uses.is_owed_elsewhere = false;
        }
        table
            .replied_late
            .entry(place.0)
            .and_modify(|at| *at = Instant::now());
        Some(Late::Follows(message))
    }

    fn hash(&self, id: &[u8]) -> u64 {
        self.history.hasher.hash_one((self.receiver, id))
    }
}

impl Drop for ConnectionHistory {
    fn drop(&mut self) {
        let table = &mut *self.history.lock();
        table.replied_late.remove(&self.connection);
        let pending = table.open.remove(&self.connection).unwrap_or(0);
        let own = table
            .entries
            .range(Place(self.connection, 0)..=Place(self.connection, u64::MAX));
        for (_, entry) in own.filter(|(_, it)| it.said == Said::Pending).take(pending) {
            if let Some(uses) = table.ids.get_mut(&entry.id) {
                uses.is_owed_elsewhere = true;
            }
        }
    }
}

impl Said {
    /// What a reply says. `follows`: an application reply may follow a CA.
    pub(super) fn of(ack: &ReceivedAck, follows: bool) -> Self {
        match ack.code {
            AckCode::ApplicationAccept | AckCode::CommitAccept if ack.refuses_order => {
                Self::RefusedLate(ack.digest)
            }
            _ if ack.is_rejection() => Self::Refused,
            AckCode::CommitAccept => Self::taken(follows),
            _ if ack.text.is_empty() => Self::Accepted,
            _ => Self::Remarked,
        }
    }

    pub(super) fn taken(follows: bool) -> Self {
        if follows { Self::Pending } else { Self::Taken }
    }
}

impl Entry {
    fn message(&self) -> Message {
        let mut message = Message::clone(&self.template);
        message.position.sequence = self.sequence;
        message
    }

    fn is_same_message(&self, other: &Self) -> bool {
        let (one, other) = (self.message(), other.message());
        one.position == other.position && one.destination == other.destination
    }
}

impl Table {
    fn insert(&mut self, place: Place, entry: Entry) {
        let uses = self.ids.entry(entry.id).or_insert(Uses {
            count: 0,
            newest: place,
            is_unique: true,
            is_owed_elsewhere: false,
        });
        uses.is_unique &= uses.count == 0
            || self
                .entries
                .get(&uses.newest)
                .is_some_and(|it| it.is_same_message(&entry));
        uses.count += 1;
        uses.newest = place;
        self.entries.insert(place, entry);
        self.newest.push_back(place);
        if self.newest.len() > self.newest_max
            && let Some(oldest) = self.newest.pop_front()
        {
            if matches!(self.entries[&oldest].said, Said::Nothing | Said::Pending) {
                self.earlier.push_back(oldest);
            } else {
                self.forget(oldest);
            }
        }
        if self.earlier.len() > self.earlier_max
            && let Some(oldest) = self.earlier.pop_front()
        {
            self.forget(oldest);
        }
    }

    fn set(&mut self, place: Place, said: Said) {
        let Some(entry) = self.entries.get_mut(&place) else {
            return;
        };
        if let Some(pending) = self.open.get_mut(&place.0) {
            *pending += usize::from(said == Said::Pending);
            *pending -= usize::from(entry.said == Said::Pending);
        }
        entry.said = said;
    }

    fn forget(&mut self, place: Place) {
        let Entry { id, said, .. } = self.entries[&place];
        if said == Said::Pending {
            if self.forgotten.is_multiple_of(self.earlier_max) {
                tracing::warn!(
                    limit = self.earlier_max,
                    "forgetting the oldest messages without an application reply; a rejection of one will be reported as unmatched"
                );
            }
            self.forgotten += 1;
            self.set(place, Said::Taken);
        }
        // The other reference is that of the map.
        if let Some(entry) = self.entries.remove(&place)
            && Arc::strong_count(&entry.template) == 2
        {
            self.templates.remove(&template_key(&entry.template));
        }
        match self.ids.get_mut(&id) {
            Some(uses) if uses.count > 1 => uses.count -= 1,
            _ => {
                self.ids.remove(&id);
            }
        }
    }
}

fn template_key(message: &Message) -> (Uuid, Arc<str>) {
    (
        message.position.interface_id,
        Arc::clone(&message.destination),
    )
}
