//! Remembers the last position of each destination whose subscription ended as idle. When the consumer subscribes
//! again, the position shows a restored cluster which deliveries it has forgotten, so that they are not sent twice.

use super::Position;
use std::collections::BTreeMap;
use uuid::Uuid;

/// A compact map from (interface, destination) to the last position. The map takes 8 bytes per position and about 50
/// per interface: just over 4 MiB for 25,000 interfaces with 16 destinations each.
#[derive(Default)]
pub(super) struct IdlePositions {
    groups: Vec<PositionGroup>,
    interfaces: BTreeMap<Uuid, Box<[CompactPosition]>>,
}

/// The parts that many positions share, stored only once: the destination name, the incarnation and the upper bits of
/// the sequence.
#[derive(PartialEq)]
struct PositionGroup {
    destination: String,
    incarnation: u32,
    /// The sequence with its lower 32 bits cleared.
    base: u64,
}

/// A position in 8 bytes: an index into `groups`, and the lower 32 bits of the sequence.
#[derive(Clone, Copy)]
struct CompactPosition {
    group: u32,
    offset: u32,
}

impl IdlePositions {
    pub(super) fn insert(&mut self, destination: &str, position: Position) {
        let offset = position.sequence as u32;
        let group = self.number_of(PositionGroup {
            destination: destination.to_owned(),
            incarnation: position.incarnation,
            base: position.sequence - u64::from(offset),
        });
        let new = CompactPosition { group, offset };
        let entries = self.interfaces.entry(position.interface_id).or_default();
        let is_old =
            |entry: &CompactPosition| self.groups[entry.group as usize].destination == destination;
        match entries.iter().position(is_old) {
            Some(index) => entries[index] = new,
            None => *entries = entries.iter().copied().chain([new]).collect(),
        }
    }

    /// Returns the remembered position of a destination; `None` if there is none or its sequence is 0.
    pub(super) fn get(&self, destination: &str, interface_id: Uuid) -> Option<Position> {
        self.interfaces
            .get(&interface_id)?
            .iter()
            .find_map(|entry| {
                let group = &self.groups[entry.group as usize];
                let sequence = group.base + u64::from(entry.offset);
                (group.destination == destination && sequence > 0).then_some(Position {
                    interface_id,
                    incarnation: group.incarnation,
                    sequence,
                })
            })
    }

    fn number_of(&mut self, group: PositionGroup) -> u32 {
        let known = self.groups.iter().position(|other| *other == group);
        let index = known.unwrap_or_else(|| {
            self.groups.push(group);
            self.groups.len() - 1
        });
        u32::try_from(index).expect("there are few destinations and incarnations")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(interface: u128, incarnation: u32, sequence: u64) -> Position {
        Position {
            interface_id: Uuid::from_u128(interface),
            incarnation,
            sequence,
        }
    }

    #[test]
    fn each_destination_keeps_its_last_position_in_eight_bytes() {
        let mut idle = IdlePositions::default();
        for interface in 0..100 {
            idle.insert("lab", at(interface, 1, 7));
            idle.insert("archive", at(interface, 1, 9));
        }
        assert_eq!(idle.groups.len(), 2);
        let id = Uuid::from_u128(3);
        for position in [at(3, 1, 1 << 32), at(3, 1, u64::MAX), at(3, 2, 1)] {
            idle.insert("lab", position);
            assert_eq!(idle.get("lab", id), Some(position));
        }
        idle.insert("lab", at(3, 3, 0));
        assert_eq!(idle.get("lab", id), None);
        assert_eq!(idle.get("other", id), None);
        assert_eq!(idle.get("archive", id), Some(at(3, 1, 9)));
        assert_eq!(idle.get("lab", Uuid::from_u128(4)), Some(at(4, 1, 7)));
        assert_eq!(size_of_val(&*idle.interfaces[&id]), 2 * 8);
    }
}
