//! Iterates over many interfaces on the machine thread in slices of about a millisecond, and can resume from a cursor.

use crate::access::Caller;
use crate::calls::scope::InterfaceScope;
use crate::leader::LeaderView;
use crate::queries::StateReader;
use ordo_core::limits::INTERFACE_NAME_BYTES_MAX;
use ordo_core::{Interface, Sequence};
use ordo_wire::request::check_bytes;
use ordo_wire::status::Failure;
use std::sync::Arc;

/// Work budget of one time slice on the machine thread. One unit is the cost of matching a dead letter's summary
/// against a filter.
pub(super) const SLICE_WORK: usize = 32_000;
/// Base cost of visiting an interface, in work units. It accounts for the CPU cache misses.
const INTERFACE_WORK: usize = 8;
/// A call responds with a cursor once it has taken this many time slices on the machine thread.
const SLICES_PER_CALL: usize = 200;

/// The position at which a walk resumes: the first interface whose name is `name` or sorts after it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct WalkPosition {
    pub(super) name: Arc<str>,
    /// The last sequence that was already processed in the interface `name`. Applies only to an interface with exactly
    /// that name.
    pub(super) after: Sequence,
    /// Number of interfaces that the walk has passed before this position.
    pub(super) passed: u64,
}

/// The position and work budget that a visitor gets along with an interface.
pub(super) struct Visit {
    /// The interface's name, and the last sequence that earlier time slices of the iteration have processed.
    pub(super) position: WalkPosition,
    /// The remaining work budget of this time slice on the machine thread.
    pub(super) work: usize,
    pub(super) level: ordo_core::FeatureLevel,
}

/// A function that visits one interface and updates the state `S`. Returns the last processed sequence if the visit
/// must continue in another time slice, and otherwise `None`.
pub(super) type Visitor<S> = fn(&mut S, &Interface, &mut Visit) -> Option<Sequence>;

/// An iteration over the interfaces that one call selects, with the current position.
pub(crate) struct Walk {
    pub(super) reader: StateReader,
    scope: InterfaceScope,
    /// The name of the single interface to visit, if the request names one.
    pub(super) only: Option<Arc<str>>,
    /// The position at which the next time slice of the iteration starts, or `None` once all interfaces have been
    /// visited.
    pub(super) next: Option<WalkPosition>,
    /// True during the second pass over the interfaces, in which a message search finds matches by sequence.
    pub(super) is_second_pass: bool,
    /// Total number of interfaces, set by [`Walk::count`] in this call or carried in the cursor from an earlier one.
    pub(super) total: u64,
    slices: usize,
}

impl Visit {
    pub(super) const fn spend(&mut self, work: usize) {
        self.work = self.work.saturating_sub(work);
    }
}

impl WalkPosition {
    /// Returns the position in the same interface just after the sequence `after`.
    pub(super) fn after(&self, after: Sequence) -> Self {
        Self {
            after,
            ..self.clone()
        }
    }
}

impl Walk {
    /// Starts a walk: validates the request's selection of interfaces and its cursor, and confirms that this node is
    /// the leader.
    pub(crate) async fn begin(
        reader: &StateReader,
        caller: &Caller,
        prefix: &str,
        interface: &str,
        cursor: &str,
    ) -> Result<Self, Failure> {
        check_bytes("prefix", prefix, INTERFACE_NAME_BYTES_MAX)?;
        let (is_second_pass, total, next) = read_cursor(cursor).ok_or_else(|| {
            let text = "cursor is not the next_cursor of a response; leave it empty to start from the beginning";
            Failure::field("cursor", text)
        })?;
        let scope = match (prefix, interface) {
            (prefix, "") => {
                reader.confirm_leadership().await?;
                InterfaceScope::seen_by(caller, prefix)
            }
            ("", name) => {
                reader.read_interface(name, false, |_, _| ()).await?;
                InterfaceScope::with_prefix(name)
            }
            _ => {
                let text = "both prefix and interface are given; one of them is allowed";
                return Err(Failure::field("interface", text));
            }
        };
        Ok(Self {
            reader: reader.clone(),
            scope,
            only: (!interface.is_empty()).then(|| interface.into()),
            next: Some(next),
            is_second_pass,
            total,
            slices: 0,
        })
    }

    pub(crate) const fn scope(&self) -> &InterfaceScope {
        &self.scope
    }

    /// Returns true if interfaces remain and this call may take another time slice on the machine thread.
    pub(super) const fn may_continue(&self) -> bool {
        self.next.is_some() && self.slices < SLICES_PER_CALL
    }

    /// Calls `visitor` for the next interfaces until the work budget of one time slice is spent. The replicated state
    /// may change between slices.
    pub(super) async fn slice<S: Send + 'static>(
        &mut self,
        mut state: S,
        visitor: Visitor<S>,
    ) -> Result<S, Failure> {
        let Some(from) = self.next.take() else {
            return Ok(state);
        };
        let scope = self.scope.clone();
        let only = self.only.clone();
        let look = move |view: LeaderView<'_>| {
            let interfaces = scope.interfaces_from(view.state, &from.name);
            let interfaces = interfaces
                .take_while(|interface| only.as_ref().is_none_or(|only| interface.name == *only));
            let mut work = SLICE_WORK;
            for (passed, interface) in (from.passed..).zip(interfaces) {
                let position = WalkPosition {
                    name: Arc::clone(&interface.name),
                    after: if interface.name == from.name {
                        from.after
                    } else {
                        Sequence::ZERO
                    },
                    passed,
                };
                if work == 0 {
                    return (state, Some(position));
                }
                let mut visit = Visit {
                    position,
                    work,
                    level: view.state.level(),
                };
                if let Some(through) = visitor(&mut state, interface, &mut visit) {
                    return (state, Some(visit.position.after(through)));
                }
                work = visit.work.saturating_sub(INTERFACE_WORK);
            }
            (state, None)
        };
        // `begin` has already confirmed leadership, so a read without confirmation is enough.
        let (state, next) = self.reader.read(true, look).await?;
        self.next = next;
        self.slices += 1;
        Ok(state)
    }

    /// Sets `total` to the number of interfaces from the current position on, without moving the position.
    pub(super) async fn count(&mut self) -> Result<(), Failure> {
        let next = self.next.clone();
        let slices = self.slices;
        let count: Visitor<u64> = |total, _, _| {
            *total += 1;
            None
        };
        let mut total = 0;
        while self.next.is_some() {
            total = self.slice(total, count).await?;
        }
        (self.next, self.slices, self.total) = (next, slices, total);
        Ok(())
    }

    /// Encodes the walk's position as the response's `next_cursor`, which is empty at the end.
    pub(super) fn cursor(&self) -> String {
        let Some(WalkPosition {
            name,
            after,
            passed,
        }) = &self.next
        else {
            return String::new();
        };
        let pass = u8::from(self.is_second_pass);
        let total = self.total;
        format!("{pass}.{total}.{passed}.{}.{name}", after.0)
    }
}

/// Parses a cursor into whether the iteration is in its second pass over the interfaces, the total number of
/// interfaces, and the position.
fn read_cursor(cursor: &str) -> Option<(bool, u64, WalkPosition)> {
    if cursor.is_empty() {
        return Some((false, 0, WalkPosition::default()));
    }
    let mut parts = cursor.splitn(5, '.');
    // Reject values that no real count or sequence reaches, so that later arithmetic cannot overflow.
    let mut number = || {
        parts
            .next()?
            .parse()
            .ok()
            .filter(|number: &u64| *number < 1 << 63)
    };
    let pass = number()?;
    let total = number()?;
    let passed = number()?;
    let after = Sequence(number()?);
    let name = parts
        .next()
        .filter(|name| name.len() <= INTERFACE_NAME_BYTES_MAX)?
        .into();
    (pass <= 1).then_some((
        pass == 1,
        total,
        WalkPosition {
            name,
            after,
            passed,
        },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_has_four_numbers_and_a_name_that_may_have_dots() {
        let position = WalkPosition {
            name: "lab/a.1".into(),
            after: Sequence(7),
            passed: 3,
        };
        assert_eq!(read_cursor("1.9.3.7.lab/a.1"), Some((true, 9, position)));
        for wrong in ["x", "0.9.3.7", "2.9.3.7.a", "0.9.3.18446744073709551615.a"] {
            assert_eq!(read_cursor(wrong), None, "{wrong}");
        }
    }
}
