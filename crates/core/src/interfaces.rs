//! All interfaces of the cluster, indexed by id.
//!
//! Nearly every command begins with this lookup, so the index is a hash table. The table's order could differ between
//! replicas, so nothing iterates over the table. With thousands of interfaces, most time goes to cache misses, which
//! prefetching overlaps.

use crate::command::Command;
use crate::ids::{InterfaceId, Sequence};
use crate::interface::Interface;
use foldhash::fast::FixedState;
use hashbrown::HashTable;
use std::fmt;
use std::hash::BuildHasher;
use std::hint::black_box;
use std::sync::Arc;

/// The number of interfaces from which prefetching pays off, because most interfaces are then not in the CPU cache.
const PREFETCH_INTERFACES_MIN: usize = 1_000;
/// The number of preceding interfaces that are searched for an equal configuration to share.
const CONFIG_NEIGHBORS: usize = 8;

/// The interfaces, by id.
///
/// An interface is large, so the hash table holds only an index into a list, and not even the id. The table for 25,000
/// interfaces therefore takes 160 KiB and stays in the CPU cache.
#[derive(Clone, Default)]
pub(crate) struct Interfaces {
    /// Indexes into `all`, hashed by interface id. Nothing iterates over this table, so its order cannot make replicas
    /// diverge.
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

    /// Looks up an interface without comparing ids, which would wait for a cache miss. The result is occasionally the
    /// wrong interface, so use it only for prefetching.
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

    /// Makes an interface share the configuration `Arc` of a recently added interface, if the configurations are equal.
    /// Thousands of interfaces have equal configurations, and separate copies would each cost a cache miss.
    pub(crate) fn share_config(&mut self, id: &InterfaceId) {
        let Some(place) = self.place(id) else {
            return;
        };
        let (before, from) = self.all.split_at_mut(place);
        let mut near = before
            .iter()
            .rev()
            .take(CONFIG_NEIGHBORS)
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

    /// Prefetches these messages and their interfaces into the CPU cache. See
    /// [`State::prefetch`](crate::State::prefetch).
    pub(crate) fn prefetch(&self, messages: impl Iterator<Item = (InterfaceId, Sequence)>) {
        if self.len() < PREFETCH_INTERFACES_MIN {
            return;
        }
        let mut found = Vec::with_capacity(messages.size_hint().1.unwrap_or_default());
        found.extend(messages.filter_map(|(id, sequence)| Some((self.guess(&id)?, sequence))));
        prefetch_messages(found.iter().copied());
    }

    /// Prefetches into the CPU cache the data that these commands will read first. Call this just before applying the
    /// commands.
    pub(crate) fn prefetch_for(&self, commands: &[Command]) {
        let mut found = Vec::with_capacity(commands.len());
        for command in commands {
            found.extend(
                self.guess(&command.interface())
                    .map(|interface| (interface, command)),
            );
        }
        if self.len() >= PREFETCH_INTERFACES_MIN {
            prefetch_messages(
                found
                    .iter()
                    .map(|(interface, _)| (*interface, Sequence::ZERO)),
            );
        }
        black_box(found.iter().fold(0, |read, (interface, command)| {
            read ^ interface.prefetch_for(command)
        }));
    }

    /// Iterates over all interfaces, sorted by id.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Interface> {
        let mut all: Vec<_> = self.all.iter().collect();
        // Cached keys read each interface once. A plain sort would read the interfaces again for every comparison, with
        // a cache miss each time.
        all.sort_by_cached_key(|interface| interface.id);
        all.into_iter()
    }

    /// Iterates mutably over all interfaces. The order is the insertion order only if no interface has been removed.
    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Interface> {
        self.all.iter_mut()
    }
}

#[inline]
fn hash(id: &InterfaceId) -> u64 {
    FixedState::default().hash_one(id.0.as_u128())
}

/// Prefetches interfaces and their messages in two passes: first the interface structs, then the heap data that they
/// point to. The loads within a pass are independent, so the CPU overlaps their cache misses.
fn prefetch_messages<'a>(messages: impl Iterator<Item = (&'a Interface, Sequence)> + Clone) {
    let themselves = messages.clone().map(|(interface, _)| interface.prefetch());
    let read = themselves.fold(0, |all, read| all ^ read);
    let parts = messages.map(|(interface, sequence)| interface.prefetch_heap_data(sequence));
    black_box(parts.fold(read, |all, read| all ^ read));
}

impl fmt::Debug for Interfaces {
    // Prints the interfaces sorted by id, because replicas with equal states may store them in different orders.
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
