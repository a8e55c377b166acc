//! Describes the most recently finished repair, and finds out whether reprocessing changed any of its messages.
//!
//! The comparison covers all interfaces of the repair, because on a low-traffic interface even a correct worker often
//! changes no message.

use crate::calls::leadership::stopped;
use crate::calls::scope::InterfaceScope;
use crate::queries::StateReader;
use ordo_core::{
    BodyId, DestinationSet, Interface, InterfaceId, MessageDetails, Sequence, Status, WallTime,
};
use ordo_storage::StateStore;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::sync::Arc;

/// How long a finished repair is shown.
const SHOWN_FOR_MS: u64 = 24 * 3_600_000;
/// Maximum number of reprocessed copies that are compared with their sources.
const COMPARED_MAX: u64 = 2_000;
/// Maximum number of sequences that are examined to find the reprocessed copies.
const EXAMINED_MAX: u64 = 10_000;

/// One interface's share of a finished repair, which may span many interfaces.
struct InterfaceRepairShare {
    name: Arc<str>,
    interface: InterfaceId,
    id: String,
    messages: u64,
    first: Sequence,
    last_sequence: Sequence,
    made_at: Option<WallTime>,
}

/// The result of the stages for one version of a message.
struct ProcessedVersion {
    status: Status,
    destinations: DestinationSet,
    body: BodyId,
    header_rows: u64,
    details: Box<MessageDetails>,
}

impl InterfaceRepairShare {
    fn of(interface: &Interface) -> Option<Self> {
        let repair = interface.repairs.finished.last()?;
        let first = repair
            .destinations
            .values()
            .map(|(first, _)| *first)
            .min()?;
        let details = interface
            .slot(first)
            .and_then(|slot| slot.details.as_deref());
        Some(Self {
            name: Arc::clone(&interface.name),
            interface: interface.id,
            id: repair.id.clone(),
            messages: repair.messages,
            first,
            last_sequence: interface.last_sequence,
            made_at: details.and_then(MessageDetails::made_at),
        })
    }
}

impl StateReader {
    pub(super) async fn last_repair(
        &self,
        scope: InterfaceScope,
        only: Option<String>,
    ) -> Result<Option<v1::LastRepair>, Failure> {
        let mut after = String::new();
        let found =
            self.context
                .in_slices((Vec::new(), 0), move |(parts, from_ms), view, slice| {
                    *from_ms = view.wall_time.0.saturating_sub(SHOWN_FOR_MS);
                    for interface in scope.interfaces_after(view.state, &after.clone()) {
                        if only.as_deref().is_none_or(|name| *name == *interface.name)
                            && interface.last_message_at().0 >= *from_ms
                        {
                            parts.extend(InterfaceRepairShare::of(interface));
                        }
                        if slice.is_over() {
                            after = interface.name.to_string();
                            return false;
                        }
                    }
                    true
                });
        let (mut parts, from_ms) = found.await.ok_or_else(|| stopped(&self.context))?;
        let dated = self.read_store(move |store| {
            for part in parts.iter_mut().filter(|part| part.made_at.is_none()) {
                let record = store.record(part.interface, part.first)?;
                part.made_at = record.and_then(|record| record.details?.made_at());
            }
            Ok(parts)
        });
        let mut parts = dated.await?;
        let newest = parts
            .iter()
            .filter_map(|part| Some((part.made_at?.0, part.id.clone())))
            .max();
        let Some((at_ms, id)) = newest.filter(|(at_ms, _)| *at_ms >= from_ms) else {
            return Ok(None);
        };
        parts.retain(|part| part.id == id);
        Ok(Some(v1::LastRepair {
            id,
            at_ms,
            interfaces: parts.len() as u64,
            messages: parts.iter().map(|part| part.messages).sum(),
            all_unchanged: self.count_unchanged(&parts).await?.unwrap_or(0),
        }))
    }

    /// Returns the number of reprocessed copies that were compared with their sources, all unchanged. Returns `None` as
    /// soon as a copy has changed, or one interface's part of the repair does not begin with a reprocessed copy.
    async fn count_unchanged(
        &self,
        parts: &[InterfaceRepairShare],
    ) -> Result<Option<u64>, Failure> {
        let mut compared = 0;
        let mut examined = 0;
        for part in parts {
            let mut left = part.messages;
            let mut sequence = part.first;
            while left > 0 && sequence <= part.last_sequence {
                if compared == COMPARED_MAX || examined == EXAMINED_MAX {
                    return Ok(Some(compared));
                }
                examined += 1;
                let copy = self.version(part, sequence).await?;
                let is_reprocessed = |copy: &ProcessedVersion| {
                    copy.details.only_for != DestinationSet::NONE
                        && copy.details.planned_as() == Some(sequence)
                };
                match copy.filter(is_reprocessed) {
                    None if sequence == part.first => return Ok(None),
                    None => {}
                    Some(copy) => {
                        left -= 1;
                        match self.is_unchanged(part, copy).await? {
                            Some(true) => compared += 1,
                            Some(false) => return Ok(None),
                            None => {}
                        }
                    }
                }
                sequence = sequence.next();
            }
        }
        Ok(Some(compared))
    }

    /// Returns whether `copy` has the same result as the version that it replaces, or `None` if either has no result to
    /// compare.
    async fn is_unchanged(
        &self,
        part: &InterfaceRepairShare,
        copy: ProcessedVersion,
    ) -> Result<Option<bool>, Failure> {
        let Some(source) = self
            .version(part, copy.details.resend_of.unwrap_or_default())
            .await?
        else {
            return Ok(None);
        };
        match (source.status, copy.status) {
            (Status::Ready, Status::Ready) => {}
            (Status::Failed(_) | Status::Filtered, Status::Ready)
            | (Status::Ready, Status::Filtered) => return Ok(Some(false)),
            _ => return Ok(None),
        }
        let reach =
            |version: &ProcessedVersion| version.destinations.intersection(copy.details.only_for);
        if reach(&source) != reach(&copy) || source.details.key != copy.details.key {
            return Ok(Some(false));
        }
        let id = part.interface;
        let compare = move |store: &StateStore| {
            let read =
                |version: &ProcessedVersion| store.body(id, version.body, version.header_rows);
            let bodies = read(&source)?.zip(read(&copy)?);
            Ok(bodies.map(|(old, new)| old.payload == new.payload && old.headers == new.headers))
        };
        self.read_store(compare).await
    }

    async fn version(
        &self,
        part: &InterfaceRepairShare,
        sequence: Sequence,
    ) -> Result<Option<ProcessedVersion>, Failure> {
        let id = part.interface;
        let unfinished = self.read_again(&part.name, id, move |interface| {
            interface.slot(sequence).map(|slot| ProcessedVersion {
                status: slot.status,
                destinations: slot.destinations,
                body: slot.body,
                header_rows: slot.contents().header_rows,
                details: slot.details.clone().unwrap_or_default(),
            })
        });
        if let Some(version) = unfinished.await? {
            return Ok(Some(version));
        }
        let record = self.read_store(move |store| store.record(id, sequence));
        Ok(record.await?.map(|record| ProcessedVersion {
            status: record.status,
            destinations: record.destinations,
            body: record.body_of(sequence),
            header_rows: record.header_rows,
            details: record.details.unwrap_or_default(),
        }))
    }
}
