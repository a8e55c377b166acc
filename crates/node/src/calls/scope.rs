//! A set of interfaces, defined by name prefixes. List queries iterate over the set, and so never examine any other
//! interface.

use crate::access::Caller;
use ordo_core::access::Role;
use ordo_core::{Interface, State};
use std::sync::Arc;

/// A set of interfaces, stored as sorted name prefixes of which none starts with another.
#[derive(Clone)]
pub(crate) struct InterfaceScope(Arc<[String]>);

impl InterfaceScope {
    /// Returns the scope of all interfaces whose names start with `prefix`.
    pub(crate) fn with_prefix(prefix: &str) -> Self {
        Self(Arc::new([prefix.to_owned()]))
    }

    /// Returns the scope of the interfaces that start with `prefix` and that the caller may see in this RPC's list.
    pub(crate) fn seen_by(caller: &Caller, prefix: &str) -> Self {
        Self::of(caller, prefix, |prefix| caller.sees(prefix))
    }

    /// Returns the scope of the interfaces whose message contents the caller may read.
    pub(crate) fn readable_by(caller: &Caller) -> Self {
        Self::of(caller, "", |prefix| caller.may(Role::Reader, prefix))
    }

    /// Returns a scope that contains no interface.
    pub(crate) fn empty() -> Self {
        Self(Arc::new([]))
    }

    /// The scope's name prefixes, sorted.
    pub(crate) fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    fn of(caller: &Caller, prefix: &str, is_allowed: impl Fn(&str) -> bool) -> Self {
        let granted = caller.grants().iter().map(|grant| grant.prefix.as_str());
        let within = granted
            .chain([prefix])
            .filter(|candidate| candidate.starts_with(prefix));
        let mut prefixes: Vec<_> = within.filter(|candidate| is_allowed(candidate)).collect();
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, earlier| later.starts_with(*earlier));
        Self(prefixes.into_iter().map(str::to_owned).collect())
    }

    /// Returns true if the scope contains the interface with this name.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|prefix| name.starts_with(prefix))
    }

    /// Returns true if the scope could contain an interface whose name starts with `prefix`.
    pub(crate) fn overlaps(&self, prefix: &str) -> bool {
        self.contains(prefix) || self.0.iter().any(|own| own.starts_with(prefix))
    }

    /// Iterates over the scope's interfaces in name order, starting after the name `after`.
    pub(crate) fn interfaces_after<'a>(
        &'a self,
        state: &'a State,
        after: &'a str,
    ) -> impl Iterator<Item = &'a Interface> {
        let found = self.interfaces_from(state, after);
        found.skip_while(move |interface| *interface.name == *after)
    }

    /// Iterates over the scope's interfaces in name order, starting at the name `from`.
    pub(crate) fn interfaces_from<'a>(
        &'a self,
        state: &'a State,
        from: &'a str,
    ) -> impl Iterator<Item = &'a Interface> {
        self.0.iter().flat_map(move |prefix| {
            // Names are sorted, so all names with the same prefix are adjacent.
            let from = from.max(prefix.as_str());
            let first = state.interface_named(from).into_iter();
            let all = first.chain(state.interfaces_by_name(from));
            all.take_while(move |interface| interface.name.starts_with(prefix))
        })
    }
}
