//! Visits many interfaces on the machine thread, a slice of about a millisecond at a time, and continues from a cursor.

use crate::access::Caller;
use crate::calls::scope::Scope;
use crate::leader::LeaderView;
use crate::queries::Reader;
use ordo_core::limits::INTERFACE_NAME_BYTES_MAX;
use ordo_core::{Interface, Sequence};
use ordo_wire::request::check_bytes;
use ordo_wire::status::Failure;
use std::sync::Arc;

/// Work of one slice. Comparing a dead letter's summary with a filter counts as 1.
pub(super) const SLICE_WORK: usize = 32_000;
/// Work of reaching an interface, which is in no processor's cache.
const INTERFACE_WORK: usize = 8;
/// Slices after which a call responds.
const SLICES_PER_CALL: usize = 200;

/// Where a walk continues: at the first interface that has this name or a later one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) name: Arc<str>,
    /// In the interface of that very name, the sequences through this one are done.
    pub(super) after: Sequence,
    /// Number of interfaces before it.
    pub(super) passed: u64,
}

/// What a visitor is given for an interface.
pub(super) struct Visit {
    /// The interface, and the last sequence that is done.
    pub(super) position: Position,
    /// Work that is left in this slice.
    pub(super) work: usize,
}

/// Visits an interface. Returns the last sequence that is done, if some are left for another slice.
pub(super) type Visitor<S> = fn(&mut S, &Interface, &mut Visit) -> Option<Sequence>;

/// The interfaces of one call, and its place among them.
pub(crate) struct Walk {
    pub(super) reader: Reader,
    scope: Scope,
    /// The only interface, if the request names one.
    pub(super) only: Option<Arc<str>>,
    /// `None` at the end.
    pub(super) next: Option<Position>,
    /// True while the interfaces are visited a second time.
    pub(super) is_second_pass: bool,
    /// Number of interfaces, once [`Walk::count`] has run in this call or an earlier one.
    pub(super) total: u64,
    slices: usize,
}

impl Visit {
    pub(super) const fn spend(&mut self, work: usize) {
        self.work = self.work.saturating_sub(work);
    }
}

impl Position {
    /// The same interface, after another sequence.
    pub(super) fn after(&self, after: Sequence) -> Self {
        Self {
            after,
            ..self.clone()
        }
    }
}

impl Walk {
    /// Checks a request's selection and cursor, and confirms that this node leads.
    pub(crate) async fn begin(
        reader: &Reader,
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
                reader.confirm().await?;
                Scope::seen_by(caller, prefix)
            }
            ("", name) => {
                reader.read_interface(name, false, |_, _| ()).await?;
                Scope::with_prefix(name)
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

    pub(crate) const fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Returns true if this call may take another slice.
    pub(super) const fn goes_on(&self) -> bool {
        self.next.is_some() && self.slices < SLICES_PER_CALL
    }

    /// Visits the next interfaces until the slice's work is spent. The state may change between slices.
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
                let position = Position {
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
                let mut visit = Visit { position, work };
                if let Some(through) = visitor(&mut state, interface, &mut visit) {
                    return (state, Some(visit.position.after(through)));
                }
                work = visit.work.saturating_sub(INTERFACE_WORK);
            }
            (state, None)
        };
        // `begin` has made sure that this node leads.
        let (state, next) = self.reader.read(true, look).await?;
        self.next = next;
        self.slices += 1;
        Ok(state)
    }

    /// Counts the interfaces from the position on, which stays where it is.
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

    /// The response's `next_cursor`.
    pub(super) fn cursor(&self) -> String {
        let Some(Position {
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

/// Reads the pass, the number of interfaces and the position.
fn read_cursor(cursor: &str) -> Option<(bool, u64, Position)> {
    if cursor.is_empty() {
        return Some((false, 0, Position::default()));
    }
    let mut parts = cursor.splitn(5, '.');
    // No count or sequence is that high, and so none can overflow.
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
        Position {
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
        let position = Position {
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
