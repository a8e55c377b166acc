//! Rebuilds the state from its stored rows. Indexes and totals are not stored, and are derived again here.
//!
//! Rows that are missing or do not fit together mean a damaged store, and fail the load. A broken invariant is only
//! noted on its interface. Replicas load at different times, so the quarantine itself has to go through the log.

use crate::access::{RoleGrant, Token};
use crate::hours::HourIndex;
use crate::ids::{InterfaceId, Sequence};
use crate::interface::{Interface, Order};
use crate::invariants;
use crate::level::FeatureLevel;
use crate::mutation::{ConfigRow, Key, Record, Row, SessionRow};
use crate::session::{Session, UnreceivedAnswer};
use crate::state::State;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The stored rows do not form a valid state.
#[derive(Debug, thiserror::Error)]
#[error("the stored state is damaged: {0}")]
pub struct LoadError(String);

/// Builds a state from stored rows. `known_from` holds, for each interface, the first record to load into the
/// deduplication queue.
#[derive(Default)]
struct StateLoader {
    state: State,
    known_from: BTreeMap<InterfaceId, Sequence>,
    /// The last finished sequence of each interface that was saved with work left for a `Continue` command. The
    /// in-memory messages (slots) of such an interface can begin before its slowest checkpoint.
    finished: BTreeMap<InterfaceId, Sequence>,
    /// True if the full rows of dead letters stay in memory; false if only their summaries do.
    keeps_dead_letters: bool,
}

impl State {
    /// Rebuilds the state from its stored rows, which come in key order.
    ///
    /// # Errors
    /// If the rows cannot have come from [`State::take_mutations`], which means that the store is damaged.
    pub fn load(rows: impl Iterator<Item = (Key, Row)>) -> Result<Self, LoadError> {
        Self::load_rows(rows, true)
    }

    /// Like [`State::load`], but keeps only the summaries of dead letters in memory, as if they had been
    /// [evicted](State::evict_dead_letters).
    ///
    /// # Errors
    /// If the store is damaged, as for [`State::load`].
    pub fn load_evicted(rows: impl Iterator<Item = (Key, Row)>) -> Result<Self, LoadError> {
        Self::load_rows(rows, false)
    }

    fn load_rows(
        rows: impl Iterator<Item = (Key, Row)>,
        keeps_dead_letters: bool,
    ) -> Result<Self, LoadError> {
        let mut loader = StateLoader {
            keeps_dead_letters,
            ..StateLoader::default()
        };
        for (key, row) in rows {
            loader.row(key, row)?;
        }
        let now = loader.state.clock.cluster_time;
        for interface in loader.state.interfaces.values_mut() {
            interface.rebuild_id_index();
            loader.state.totals.held.add(interface);
            if interface.config.keep_payload_hours == 0 && !interface.has_work_left {
                // Older versions deleted each payload when its message finished, without advancing this counter.
                interface.bodies_forgotten_through = interface.finished_through();
            }
            if interface.quarantine.is_some() {
                // Skip the checks below, because a quarantined interface is already known to be inconsistent.
                continue;
            }
            let first = interface.forgotten_through.next();
            if interface.hours.first_sequence().is_none() && first <= interface.finished_through() {
                // The rows are from a version that did not record the hour in which each message finished, so treat all
                // messages as having finished now.
                interface.hours.record(first, now);
            }
            check_loaded_interface(interface, loader.known_from.get(&interface.id).copied())?;
            if let Err(violation) = invariants::check_interface(interface) {
                interface.extras.broken_at_load = Some(violation.name);
            }
        }
        Ok(loader.state)
    }
}

impl StateLoader {
    fn row(&mut self, key: Key, row: Row) -> Result<(), LoadError> {
        match (key, row) {
            (Key::Clock, Row::Clock(clock)) => self.state.clock = clock,
            (Key::Level, Row::Level(level)) => self.state.level = supported(level)?,
            (Key::Config(id), Row::Config(row)) => self.interface(id, *row)?,
            (Key::PrefixOwner(key), Row::PrefixOwner(owner)) => {
                self.state.prefix_owners.insert(key, owner);
            }
            (Key::Breaker(id), Row::Breaker(row)) => {
                self.state.breakers.load(id, *row);
            }
            (Key::Restores, Row::Restores(row)) => self.state.restores = row,
            (Key::Restored(id), Row::Restored(row)) => self.get(id)?.restored = Some(row),
            (Key::Repairs(id), Row::Repairs(row)) => self.get(id)?.extras.repairs = *row,
            (Key::LaterEdits(id, origin), Row::LaterEdits(row)) => {
                self.get(id)?.extras.later_edits.insert(origin, row);
            }
            (Key::Counters(id), Row::Counters(row)) => {
                self.known_from.insert(id, row.known_from);
                self.finished
                    .extend(row.work_left_after.map(|finished| (id, finished)));
                let interface = self.get(id)?;
                if row.work_left_after.is_some() {
                    interface.extras.has_work_left = true;
                }
                interface.last_sequence = row.last_sequence;
                interface.watermark = row.watermark;
                interface.failed = row.failed;
                interface.filtered = row.filtered;
                interface.forgotten_through = row.forgotten_through;
                interface.failures_in_a_row = row.failures_in_a_row;
                interface.clock = row.clock;
                interface.activity = row.activity;
                interface.block = row.block;
                interface.originals_through = row.originals_through;
                if row.time_order != interface.time_order {
                    interface.extras.time_order = row.time_order;
                }
                interface.bodies_forgotten_through = row.bodies_forgotten_through;
                interface.sessions = sessions(&row.sessions);
                if (row.redrives, row.key_holds) != (0, 0) {
                    interface.extras.derived_ids = row.redrives;
                    interface.extras.key_holds_begun = row.key_holds;
                }
            }
            (Key::Hours(id), Row::Hours(row)) => self.get(id)?.hours = HourIndex::new(row),
            (Key::TermHours(id), Row::Hours(row)) => self.get(id)?.term_hours = HourIndex::new(row),
            (Key::WatchHours, Row::Hours(row)) => self.state.watch_hours = HourIndex::new(row),
            (Key::AuditChain, Row::AuditChain(row)) => self.state.audit = *row,
            (Key::AuditHead, Row::AuditHead(row)) => self.state.audit.set_head(row),
            (Key::Token(identity), Row::Token(row)) => self.token(&identity, row)?,
            (Key::Grants(identity), Row::Grants(row)) => self.grants(&identity, &row)?,
            (Key::DeniedSerial(serial), Row::DeniedSerial) => {
                let access = Arc::make_mut(&mut self.state.access);
                access.denied_serials.insert(serial.into());
            }
            (Key::UnreceivedAnswer(id, sequence), Row::UnreceivedAnswer(row)) => {
                self.unreceived(id, sequence, row)?
            }
            (Key::Variant(id, sequence), Row::Variant(row)) => {
                if row.retained_since.is_some() {
                    self.state.totals.discarded += 1;
                }
                self.get(id)?.extras.variants.insert(sequence, *row);
            }
            (Key::FinalRejections(id), Row::FinalRejections(row)) => {
                self.get(id)?.extras.final_rejections = *row;
            }
            (Key::ListedRejection(id, key), Row::ListedRejection(listed)) => {
                self.state.totals.listed_rejections += 1;
                self.get(id)?.extras.listed_rejections.insert(key, listed);
            }
            (Key::Quarantine(id), Row::Quarantine(row)) => {
                self.get(id)?.extras.quarantine = Some(Box::new(row));
            }
            (Key::Destination(id, number), Row::Destination(row)) => {
                let interface = self.get(id)?;
                let destination = interface.destinations.get_mut(usize::from(number.0));
                *destination.ok_or_else(|| {
                    LoadError(format!("interface {id} has no destination {number}"))
                })? = *row;
            }
            (Key::Stage(id, stage), Row::Stage(row)) => {
                self.get(id)?.extras.stages.insert(stage, *row);
            }
            (Key::Order(id, order), Row::Order(row)) => {
                let interface = self.get(id)?;
                if row.expired_at.is_some() {
                    interface.extras.expired_orders += 1;
                }
                interface.extras.orders.insert(order, Order::new(row));
            }
            (Key::OrderItem(id, order, _), Row::OrderItem(key, item)) => {
                if !self.get(id)?.add_item(order, key, item) {
                    let what = format!("interface {id} has an item without an order");
                    return Err(LoadError(what));
                }
            }
            (Key::Edits(id, origin), Row::Edits(row)) => {
                self.get(id)?.extras.edits.insert(origin, row);
            }
            (Key::HeldKey(id, key), Row::HeldKey(row)) => {
                self.get(id)?.insert_hold(None, key, row);
            }
            (Key::DestinationHold(id, number, key), Row::HeldKey(row)) => {
                self.get(id)?.insert_hold(Some(number), key, row);
            }
            (Key::RejectedMessage(id, sequence), Row::RejectedMessage(origin)) => {
                self.get(id)?
                    .extras
                    .rejected_messages
                    .insert(sequence, origin);
            }
            (Key::KeptBody(id, origin), Row::KeptBody(row)) => {
                self.get(id)?.extras.kept_bodies.insert(origin, row);
            }
            (Key::Producer(id, name), Row::Producer(row)) => {
                self.get(id)?.extras.producers.insert(name, row);
            }
            (Key::DeadLetter(id, key), Row::DeadLetter(row)) => {
                self.state.totals.dead_letters += 1;
                if row.cause.is_final_rejection() {
                    self.state.totals.untold_rejections += 1;
                }
                let interface = self.get(id)?;
                if key
                    .destination
                    .is_some_and(|number| interface.destination(number).is_none())
                {
                    let what =
                        format!("interface {id} has a dead letter of an unknown destination");
                    return Err(LoadError(what));
                }
                interface.count_dead_letter(key.sequence, row.body, row.payload_bytes);
                interface.index_parked(key, &row);
                let extras = &mut *interface.extras;
                extras.dead_letters.insert(key, &row, &extras.stage_lists);
                if self.keeps_dead_letters {
                    self.state.dead_letter_cache.0.insert((id, key), *row);
                }
            }
            (Key::Slot(id, sequence), Row::Slot(slot)) => {
                let finished = self.finished.get(&id).copied();
                let interface = self.get(id)?;
                let finished = finished.unwrap_or_else(|| interface.slowest_checkpoint());
                let expected = finished.0 + 1 + interface.slots.len() as u64;
                if sequence.0 != expected && interface.quarantine.is_none() {
                    return Err(LoadError(format!(
                        "interface {id} has slot {sequence} where {expected} is expected"
                    )));
                }
                if slot.origin() != sequence {
                    interface.retain_body(slot.origin());
                }
                interface.index_copy(sequence, &slot);
                interface.slots.push_back(*slot);
            }
            (Key::Record(id, sequence), Row::Record(row)) => self.record(id, sequence, &row)?,
            // These rows are not kept in memory. They are read from the store on demand.
            (Key::Payload(..), Row::Payload(_))
            | (Key::OrderPart(..), Row::OrderPart(_))
            | (Key::Headers(..), Row::Headers(_))
            | (Key::Event(..), Row::Event(_))
            | (Key::Fingerprint(..), Row::Fingerprint(_))
            | (Key::Reply(..), Row::Reply(_))
            | (Key::Term(..), Row::Term)
            | (Key::StoredId(..), Row::StoredId(_) | Row::FirstUse(..))
            | (Key::KeptHeaders(..), Row::KeptHeaders(_))
            | (Key::OutcomesIndexedAfter, Row::OutcomesIndexedAfter(_))
            | (Key::Watch(..), Row::Watch(_))
            | (Key::Audit(_), Row::Audit(_)) => {}
            (key, _) => return Err(LoadError(format!("{key:?} holds another kind of row"))),
        }
        Ok(())
    }

    fn token(&mut self, identity: &str, token: Token) -> Result<(), LoadError> {
        if let Some((other, _)) = self.state.access.token_with(&token.hash) {
            let what = format!("{other:?} and {identity:?} have the same secret");
            return Err(LoadError(what));
        }
        Arc::make_mut(&mut self.state.access).set_token(identity, Some(token));
        Ok(())
    }

    fn grants(&mut self, identity: &str, grants: &[RoleGrant]) -> Result<(), LoadError> {
        if grants.is_empty() || !grants.is_sorted_by(|a, b| a < b) {
            let what = format!("the grants of {identity:?} are empty or out of order");
            return Err(LoadError(what));
        }
        Arc::make_mut(&mut self.state.access).set_grants(identity, grants);
        Ok(())
    }

    fn get(&mut self, id: InterfaceId) -> Result<&mut Interface, LoadError> {
        let interface = self.state.interfaces.get_mut(&id);
        interface.ok_or_else(|| LoadError(format!("interface {id} has rows, but no configuration")))
    }

    fn interface(&mut self, id: InterfaceId, row: ConfigRow) -> Result<(), LoadError> {
        let mut interface = Interface::new(id, row.name, row.config);
        interface.incarnation = row.incarnation;
        interface.config_version = row.config_version;
        interface.first_sequence = row.first_sequence;
        interface.forwarding = row.forwarding;
        interface.first_sequence_pending = row.first_sequence_pending;
        interface.config_history = row.history;
        if row.stage_lists.changed_at().is_some() {
            interface.extras.stage_lists = row.stage_lists;
        }
        if self
            .state
            .names
            .insert(Arc::clone(&interface.name), id)
            .is_some()
        {
            return Err(LoadError(format!(
                "two interfaces are called {:?}",
                interface.name
            )));
        }
        self.state.totals.dedup_messages += u64::from(interface.config.dedup_messages);
        self.state.interfaces.insert(interface);
        Ok(())
    }

    /// Loads a finished message's record into the deduplication queue. Records arrive in sequence order. Those before
    /// `known_from` serve only queries, and are ignored here.
    fn record(
        &mut self,
        id: InterfaceId,
        sequence: Sequence,
        row: &Record,
    ) -> Result<(), LoadError> {
        let known = self
            .known_from
            .get(&id)
            .is_some_and(|from| sequence >= *from);
        let interface = self.get(id)?;
        // If a record is missing, all later records are skipped, and `check_loaded_interface` reports the gap.
        if known && interface.remembered.can_push(sequence) {
            let from = (row.session, row.derived);
            let finished = interface.dedup_entry(sequence, row.message_id, row.digest, from);
            interface.remembered.push(sequence, finished);
        }
        Ok(())
    }

    fn unreceived(
        &mut self,
        id: InterfaceId,
        sequence: Sequence,
        row: UnreceivedAnswer,
    ) -> Result<(), LoadError> {
        self.state.totals.unreceived += 1;
        let interface = self.get(id)?;
        let mut sessions = interface.sessions.iter_mut();
        let session = sessions.find(|session| session.id == row.session);
        let lacks = || LoadError(format!("interface {id} lacks the session of {sequence}"));
        session
            .ok_or_else(lacks)?
            .unreceived
            .push_back((sequence, row));
        interface
            .extras
            .unreceived_ids
            .insert(row.message_id, sequence);
        Ok(())
    }
}

fn supported(level: FeatureLevel) -> Result<FeatureLevel, LoadError> {
    let latest = FeatureLevel::LATEST;
    if level <= latest {
        Ok(level)
    } else {
        Err(LoadError(format!(
            "its feature level is {level}, and this version supports up to {latest}; upgrade this node"
        )))
    }
}

fn sessions(rows: &[SessionRow]) -> Vec<Session> {
    let session = |(number, row): (u8, &SessionRow)| Session {
        id: row.session,
        number,
        since: row.since,
        received: row.received,
        unreceived: VecDeque::new(),
    };
    (1..).zip(rows).map(session).collect()
}

fn check_loaded_interface(
    interface: &Interface,
    known_from: Option<Sequence>,
) -> Result<(), LoadError> {
    let name = &interface.name;
    let known_from = known_from.ok_or_else(|| LoadError(format!("{name} lacks its counters")))?;
    let through = interface.slowest_checkpoint();
    let slots = interface.slots.len();
    if !interface.has_expected_slots() {
        let last = interface.last_sequence;
        return Err(LoadError(format!(
            "{name} has {slots} slots for the sequences after {through} through {last}"
        )));
    }
    let through = interface.finished_through();
    if known_from.0 + interface.remembered.len() as u64 == through.0 + 1 {
        Ok(())
    } else {
        Err(LoadError(format!(
            "{name} lacks records from {known_from} to {through}"
        )))
    }
}
