//! A set of interfaces, given by prefixes. Lists walk through it, and never look at an interface outside.

use crate::access::Caller;
use ordo_core::access::Role;
use ordo_core::{Interface, State};
use std::sync::Arc;

/// Sorted prefixes, none of which begins with another.
#[derive(Clone)]
pub(crate) struct Scope(Arc<[String]>);

impl Scope {
    /// All interfaces with a prefix.
    pub(crate) fn with_prefix(prefix: &str) -> Self {
        Self(Arc::new([prefix.to_owned()]))
    }

    /// Those of them that belong in the list which the caller has asked for.
    pub(crate) fn seen_by(caller: &Caller, prefix: &str) -> Self {
        Self::of(caller, prefix, |prefix| caller.sees(prefix))
    }

    /// The interfaces whose contents the caller may see.
    pub(crate) fn readable_by(caller: &Caller) -> Self {
        Self::of(caller, "", |prefix| caller.may(Role::Reader, prefix))
    }

    /// No interface.
    pub(crate) fn empty() -> Self {
        Self(Arc::new([]))
    }

    /// Its prefixes.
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

    /// Returns true if an interface of this name belongs to it.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|prefix| name.starts_with(prefix))
    }

    /// Returns true if an interface with this prefix may belong to it.
    pub(crate) fn overlaps(&self, prefix: &str) -> bool {
        self.contains(prefix) || self.0.iter().any(|own| own.starts_with(prefix))
    }

    /// Its interfaces in order of their names, after the name `after`.
    pub(crate) fn interfaces_after<'a>(
        &'a self,
        state: &'a State,
        after: &'a str,
    ) -> impl Iterator<Item = &'a Interface> {
        let found = self.interfaces_from(state, after);
        found.skip_while(move |interface| *interface.name == *after)
    }

    /// Its interfaces in order of their names, from the name `from` on.
    pub(crate) fn interfaces_from<'a>(
        &'a self,
        state: &'a State,
        from: &'a str,
    ) -> impl Iterator<Item = &'a Interface> {
        self.0.iter().flat_map(move |prefix| {
            // Names are ordered, so those with a prefix are next to each other.
            let from = from.max(prefix.as_str());
            let first = state.interface_named(from).into_iter();
            let all = first.chain(state.interfaces_by_name(from));
            all.take_while(move |interface| interface.name.starts_with(prefix))
        })
    }
}
