//! All interfaces of the cluster, found by id.
//!
//! Nearly every command begins with this lookup, so it uses a hash table. The table's order could differ between
//! replicas, so nothing iterates over it. With thousands of interfaces, most time goes to cache misses, which reading
//! ahead overlaps.

use crate::command::Command;
use crate::ids::{InterfaceId, Sequence};
use crate::interface::Interface;
use foldhash::fast::FixedState;
use hashbrown::HashTable;
use std::fmt;
use std::hash::BuildHasher;
use std::hint::black_box;
use std::sync::Arc;

/// Number of interfaces from which on most of them are not in the processor's caches.
const MANY: usize = 1_000;
/// Interfaces added before another one whose configurations are compared with its own.
const NEAR: usize = 8;

/// The interfaces, by id.
///
/// An interface is large, so the hash table holds only its place in a list, and not even its id: the table of 25,000
/// takes 160 KiB, and stays in the processor's caches.
#[derive(Clone, Default)]
pub(crate) struct Interfaces {
    /// Its order has no effect, because nothing goes through it.
    places: HashTable<u32>,
    all: Vec<Interface>,
}

impl Interfaces {
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn get(&self, id: &InterfaceId) -> Option<&Interface> {
        self.all.get(self.place(id)?)
    }

    pub(crate) fn get_mut(&mut self, id: &InterfaceId) -> Option<&mut Interface> {
        let place = self.place(id)?;
        self.all.get_mut(place)
    }

    #[inline]
    fn place(&self, id: &InterfaceId) -> Option<usize> {
        let is_it = |place: &u32| self.all[*place as usize].id == *id;
        Some(*self.places.find(hash(id), is_it)? as usize)
    }

    /// Nearly always the interface with this id, without waiting for its memory to make sure.
    #[inline]
    fn guess(&self, id: &InterfaceId) -> Option<&Interface> {
        self.all
            .get(*self.places.find(hash(id), |_| true)? as usize)
    }

    /// Adds an interface, which must be new.
    pub(crate) fn insert(&mut self, interface: Interface) {
        let id = interface.id;
        let place = u32::try_from(self.all.len()).expect("no memory holds four billion interfaces");
        self.all.push(interface);
        let hash_at = |place: &u32| hash(&self.all[*place as usize].id);
        self.places.insert_unique(hash(&id), place, hash_at);
        self.share_config(&id);
    }

    /// Has an interface use the configuration of one that was added shortly before it, if they are equal: thousands are,
    /// and copies of it would have to be read from memory one after the other.
    pub(crate) fn share_config(&mut self, id: &InterfaceId) {
        let Some(place) = self.place(id) else {
            return;
        };
        let (before, from) = self.all.split_at_mut(place);
        let mut near = before
            .iter()
            .rev()
            .take(NEAR)
            .map(|neighbor| &neighbor.config);
        if let Some(interface) = from.first_mut()
            && let Some(equal) = near.find(|config| **config == interface.config)
        {
            interface.config = Arc::clone(equal);
        }
    }

    pub(crate) fn remove(&mut self, id: &InterfaceId) -> Option<Interface> {
        let is_it = |place: &u32| self.all[*place as usize].id == *id;
        let (place, _) = self.places.find_entry(hash(id), is_it).ok()?.remove();
        let removed = self.all.swap_remove(place as usize);
        if let Some(moved) = self.all.get(place as usize) {
            let was_last = |place: &u32| *place as usize == self.all.len();
            let before = self.places.find_mut(hash(&moved.id), was_last);
            *before.expect("every interface has a place") = place;
        }
        Some(removed)
    }

    /// See [`State::read_ahead`](crate::State::read_ahead).
    pub(crate) fn read_ahead(&self, messages: impl Iterator<Item = (InterfaceId, Sequence)>) {
        if self.len() < MANY {
            return;
        }
        let mut found = Vec::with_capacity(messages.size_hint().1.unwrap_or_default());
        found.extend(messages.filter_map(|(id, sequence)| Some((self.guess(&id)?, sequence))));
        read(found.iter().copied());
    }

    /// Reads a little of everything that these commands begin with, which one is about to apply.
    pub(crate) fn read_ahead_for(&self, commands: &[Command]) {
        let mut found = Vec::with_capacity(commands.len());
        for command in commands {
            found.extend(
                self.guess(&command.interface())
                    .map(|interface| (interface, command)),
            );
        }
        if self.len() >= MANY {
            read(
                found
                    .iter()
                    .map(|(interface, _)| (*interface, Sequence::ZERO)),
            );
        }
        black_box(found.iter().fold(0, |read, (interface, command)| {
            read ^ interface.read_ahead_for(command)
        }));
    }

    /// Every interface, by id.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Interface> {
        let mut all: Vec<_> = self.all.iter().collect();
        // Each is read once: to compare them in place would read all of them again and again.
        all.sort_by_cached_key(|interface| interface.id);
        all.into_iter()
    }

    /// Every interface, in the order in which they were added if none has been removed.
    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Interface> {
        self.all.iter_mut()
    }
}

#[inline]
fn hash(id: &InterfaceId) -> u64 {
    FixedState::default().hash_one(id.0.as_u128())
}

/// Reads a little of each interface: first of all of them themselves, then of what they lead to. So the processor waits
/// for many at once.
fn read<'a>(messages: impl Iterator<Item = (&'a Interface, Sequence)> + Clone) {
    let themselves = messages
        .clone()
        .map(|(interface, _)| interface.read_ahead());
    let read = themselves.fold(0, |all, read| all ^ read);
    let parts = messages.map(|(interface, sequence)| interface.read_parts_ahead(sequence));
    black_box(parts.fold(read, |all, read| all ^ read));
}

impl fmt::Debug for Interfaces {
    // Equal replicas may have their interfaces in different places.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.values()).finish()
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::config::InterfaceConfig;
    use uuid::Uuid;

    fn id(n: u128) -> InterfaceId {
        InterfaceId(Uuid::from_u128(n))
    }

    fn with(numbers: impl Iterator<Item = u128>) -> Interfaces {
        let mut all = Interfaces::default();
        for n in numbers {
            let config = InterfaceConfig::default();
            all.insert(Interface::new(id(n), n.to_string(), config));
        }
        all
    }

    #[test]
    fn an_interface_is_found_wherever_it_is_now() {
        // Many have the same lowest bits, and some of those the same others.
        let numbers = || (0..4_000_u128).map(|n| (n << 60) + n / 2);
        let mut all = with(numbers());
        let found = |all: &Interfaces, n| all.get(&id(n)).map(|there| there.id);
        for gone in numbers().step_by(3) {
            assert_eq!(found(&all, gone), Some(id(gone)));
            assert_eq!(all.remove(&id(gone)).unwrap().id, id(gone));
            assert_eq!(found(&all, gone), None);
        }
        for (n, number) in numbers().enumerate() {
            let is_there = !n.is_multiple_of(3);
            assert_eq!(found(&all, number), is_there.then_some(id(number)));
        }
    }

    #[test]
    fn equal_configurations_are_there_once() {
        let mut all = with(1..=3);
        let config = |all: &Interfaces, n| Arc::clone(&all.get(&id(n)).unwrap().config);
        assert!(Arc::ptr_eq(&config(&all, 1), &config(&all, 3)));
        for n in 2..=3 {
            let config = InterfaceConfig {
                paused: true,
                ..InterfaceConfig::default()
            };
            all.get_mut(&id(n))
                .unwrap()
                .configure(config, crate::FeatureLevel::LATEST);
            all.share_config(&id(n));
        }
        assert!(!config(&all, 1).paused && config(&all, 2).paused);
        assert!(Arc::ptr_eq(&config(&all, 2), &config(&all, 3)));
    }
}
