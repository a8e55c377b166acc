//! What waits for an operator: failed messages, destinations whose receivers refused something, orders that were
//! left open, and keys.

mod of_problem;
mod rejections;

use super::Reader;
use crate::calls::arguments::limit_of;
use crate::calls::convert::interfaces::{ahead_text, ahead_to_proto, behind_to_proto, instance_of};
use crate::calls::leadership::stopped;
use crate::calls::response_size::ResponseSize;
use crate::calls::scope::Scope;
use crate::leader::LeaderView;
use crate::overview::{ProblemId, missing_text};
use bytes::Bytes;
use ordo_core::{DeadLetterKey, DestinationNumber, HeldKey, Interface, MessageKey, Status, Wait};
use ordo_wire::convert::key_to_proto;
use ordo_wire::request::message_key_of;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::ControlFlow;
use std::sync::Arc;

/// Interfaces that one question to the machine thread looks at. It takes less than a millisecond.
const LOOKED_AT_ONCE: usize = 1_000;
/// Holds that it lists: for each it reads a dead letter, perhaps from the disk.
const LISTED_AT_ONCE: usize = 32;

/// Where the list goes on.
#[derive(Default)]
struct Position {
    /// The interface, or the first one behind that name.
    interface: Arc<str>,
    /// Of that interface, only the keys behind this one are left; `None` if nothing of it has been listed.
    after_key: Option<Bytes>,
    /// The destination for which that key is held; empty for a failure in a stage.
    after_destination: String,
    /// Replaces both where keys are withheld.
    after_generation: u64,
    /// The holds that follow that generation, the next one last.
    next_holds: Vec<Hold>,
}

/// The generation of a hold, its destination and its key.
type Hold = (u64, Option<DestinationNumber>, MessageKey);

/// What is listed so far.
struct List {
    scope: Scope,
    /// Where the caller may see keys. Elsewhere not even their order is revealed.
    readable: Scope,
    limit: usize,
    response: v1::ListHeldResponse,
    size: ResponseSize,
}

impl Reader {
    pub(crate) async fn held(
        &self,
        request: v1::ListHeldRequest,
        scope: Scope,
        readable: Scope,
    ) -> Result<v1::ListHeldResponse, Failure> {
        message_key_of(&request.after_key)?;
        if let Some(id) = ProblemId::of_request(&request.problem_id)? {
            return self.held_of_problem(id, request, scope).await;
        }
        let is_first_page = request.after.is_empty();
        let (mut list, from) = List::begin(request, scope, readable);
        let mut next = Some(from);
        self.confirm().await?;
        if is_first_page {
            let counts = self.count_restore_holds(&list.scope).await?;
            (list.response.ingest_held, list.response.delivery_held) = counts;
            list.response.operator_held = self.count_operator_holds(&list.scope).await?;
        }
        while let Some(from) = next {
            let look = move |view: LeaderView<'_>| {
                let next = list.look_at_some(&view, from);
                (list, next)
            };
            (list, next) = self.read(true, look).await?;
        }
        Ok(list.response)
    }

    /// Counts the interfaces of a scope that have an operator hold.
    async fn count_operator_holds(&self, scope: &Scope) -> Result<u64, Failure> {
        let scope = scope.clone();
        let mut after = Arc::<str>::from("");
        let counted = self.context.in_slices(0_u64, move |count, view, slice| {
            let from = Arc::clone(&after);
            for interface in scope.interfaces_after(view.state, &from) {
                if interface.has_operator_hold() {
                    *count += 1;
                }
                if slice.is_over() {
                    after = Arc::clone(&interface.name);
                    return false;
                }
            }
            true
        });
        counted.await.ok_or_else(|| stopped(&self.context))
    }
}

impl List {
    /// An empty list, and the position at which it begins.
    fn begin(request: v1::ListHeldRequest, scope: Scope, readable: Scope) -> (Self, Position) {
        let goes_on = !request.after.is_empty() && request.after >= request.prefix;
        let interface = if goes_on {
            &request.after
        } else {
            &request.prefix
        };
        let from = Position {
            interface: interface.as_str().into(),
            after_key: goes_on.then_some(request.after_key),
            after_destination: request.after_destination,
            after_generation: if goes_on { request.after_generation } else { 0 },
            next_holds: Vec::new(),
        };
        let list = Self {
            scope,
            readable,
            limit: limit_of(request.limit),
            response: v1::ListHeldResponse::default(),
            size: ResponseSize::page(),
        };
        (list, from)
    }

    /// Looks at some interfaces, from a position on. Returns the next position, if there is anything left to look at.
    /// Allocates nothing for an interface in which nothing is held.
    fn look_at_some(&mut self, view: &LeaderView<'_>, mut from: Position) -> Option<Position> {
        let scope = self.scope.clone();
        let first = Arc::clone(&from.interface);
        let interfaces = scope.interfaces_from(view.state, &first);
        let enough = self.response.held.len() + LISTED_AT_ONCE;
        for (looked_at, interface) in interfaces.enumerate() {
            let position = |after_key, after_destination: &str| Position {
                interface: Arc::clone(&interface.name),
                after_key,
                after_destination: after_destination.to_owned(),
                ..Position::default()
            };
            if looked_at == LOOKED_AT_ONCE || self.response.held.len() >= enough {
                return Some(position(None, ""));
            }
            let begun = if interface.name == from.interface {
                from.after_key.as_ref()
            } else {
                None
            };
            if begun.is_none() {
                let whole = held_head(interface, view).into_iter();
                let parts = held_destinations(interface, view).chain(expired_orders(interface));
                for held in whole.chain(parts) {
                    // A caller goes on behind an interface or a key, so these come together.
                    let is_first = self.response.held.last();
                    let is_first = is_first.is_none_or(|last| last.interface != held.interface);
                    if is_first && self.is_full() {
                        return None;
                    }
                    self.size.add(&held);
                    self.response.held.push(held);
                }
            }
            if !self.readable.contains(&interface.name) {
                let (after, next) = match begun {
                    Some(_) => (from.after_generation, std::mem::take(&mut from.next_holds)),
                    None => (0, Vec::new()),
                };
                match self.add_by_generation(interface, view, after, next, enough) {
                    ControlFlow::Continue(()) => continue,
                    ControlFlow::Break(next) => return next,
                }
            }
            let name = |scope: Option<DestinationNumber>| {
                scope.map_or("", |number| interface.destination_name(number))
            };
            let mut last = begun.cloned().unwrap_or_default();
            let mut last_scope =
                begun.and_then(|_| interface.config.destination_number(&from.after_destination));
            let first_scope = last_scope;
            for scope in interface
                .hold_scopes()
                .filter(|scope| *scope >= first_scope)
            {
                let after = if scope == last_scope {
                    MessageKey::new(&last)
                } else {
                    None
                };
                for (key, held) in interface
                    .holds(scope)
                    .range((after.map_or(Unbounded, Excluded), Unbounded))
                {
                    if self.is_full() {
                        return None;
                    }
                    if self.response.held.len() >= enough {
                        return Some(position(Some(last), name(last_scope)));
                    }
                    let held = held_key(interface, view, scope, key, held);
                    (last, last_scope) = (held.key.clone(), scope);
                    self.size.add(&held);
                    self.response.held.push(held);
                }
            }
        }
        None
    }

    /// Adds the holds of keys that follow a generation. Breaks with the next position once the list has `enough`, and
    /// without one once it is full.
    fn add_by_generation(
        &mut self,
        interface: &Interface,
        view: &LeaderView<'_>,
        mut after_generation: u64,
        mut next_holds: Vec<Hold>,
        enough: usize,
    ) -> ControlFlow<Option<Position>> {
        loop {
            if self.response.held.len() >= enough {
                return ControlFlow::Break(Some(Position {
                    interface: Arc::clone(&interface.name),
                    after_key: Some(Bytes::new()),
                    after_destination: String::new(),
                    after_generation,
                    next_holds,
                }));
            }
            if next_holds.is_empty() {
                next_holds = holds_after(interface, after_generation, self.limit + 1);
            }
            let Some((generation, scope, key)) = next_holds.pop() else {
                return ControlFlow::Continue(());
            };
            after_generation = generation;
            // It may have been resolved since it was found.
            let held = interface.holds(scope).get(&key);
            if let Some(held) = held.filter(|held| held.generation == generation) {
                if self.is_full() {
                    return ControlFlow::Break(None);
                }
                let held = held_key(interface, view, scope, &key, held);
                self.size.add(&held);
                self.response.held.push(held);
            }
        }
    }

    /// Called where there is one more to be listed.
    fn is_full(&mut self) -> bool {
        self.response.more = self.response.held.len() >= self.limit || self.size.is_full();
        self.response.more
    }
}

/// The first `count` holds after a generation, the first one last. It reads all holds, so `count` is that of a page.
fn holds_after(interface: &Interface, generation: u64, count: usize) -> Vec<Hold> {
    let mut holds = Vec::new();
    for scope in interface.hold_scopes() {
        let all = interface.holds(scope).iter();
        let later = all.filter(|(_, held)| held.generation > generation);
        holds.extend(later.map(|(key, held)| (held.generation, scope, key)));
    }
    if holds.len() > count {
        holds.select_nth_unstable(count);
        holds.truncate(count);
    }
    holds.sort_unstable();
    let holds = holds.into_iter().rev();
    holds
        .map(|(generation, scope, key)| (generation, scope, key.clone()))
        .collect()
}

/// The failed message for which the whole interface waits.
fn held_head(interface: &Interface, view: &LeaderView<'_>) -> Option<v1::Held> {
    let sequence = interface.watermark.next();
    let slot = interface.slot(sequence)?;
    let time_ms = interface.time_ms(view.cluster_time());
    let wait = interface.wait_of(slot)?;
    let ends_in_ms = match wait {
        Wait::Operator => 0,
        Wait::Until(until_ms) => until_ms.saturating_sub(time_ms).max(1),
        // There is no capacity to keep it as a dead letter. A message that is to be parked is listed with its key.
        Wait::DeadLetters if slot.status != Status::Ready => 0,
        Wait::Stage | Wait::DeadLetters | Wait::Repair => return None,
    };
    let dead_letter = view.dead_letter(interface.id, DeadLetterKey::of(sequence));
    let dead_letter = dead_letter.as_ref();
    Some(v1::Held {
        interface: interface.name.to_string(),
        sequence: sequence.0,
        since_ms: dead_letter.map_or(0, |dead_letter| dead_letter.failed_at.0),
        ends_in_ms,
        reason: match wait {
            Wait::DeadLetters => "the interface's dead letters are at their cap".to_owned(),
            _ => dead_letter.map_or_else(String::new, |dead_letter| dead_letter.reason.clone()),
        },
        behind: interface.last_sequence.0 - sequence.0,
        turn: slot.turn.0,
        instance: instance_of(interface),
        ..v1::Held::default()
    })
}

/// The destinations that send nothing until an operator decides about their heads.
fn held_destinations<'a>(
    interface: &'a Interface,
    view: &'a LeaderView<'_>,
) -> impl Iterator<Item = v1::Held> + 'a {
    let destinations = (0u8..).zip(&interface.destinations);
    let held = destinations.filter(|(_, destination)| {
        destination.is_out_of_step()
            || destination.is_held() && destination.checkpoint < interface.watermark
    });
    held.map(|(number, destination)| {
        let number = DestinationNumber(number);
        let head = destination.checkpoint.next();
        let refused = if destination.ahead().is_none() {
            destination.refused
        } else {
            None
        };
        let until_ms = refused.and_then(|refused| interface.held_until_ms(number, refused));
        let time_ms = interface.time_ms(view.cluster_time());
        v1::Held {
            interface: interface.name.to_string(),
            sequence: head.0,
            destination: interface.destination_name(number).to_owned(),
            since_ms: destination.tries.last().map_or(0, |tried| tried.at.0),
            ends_in_ms: until_ms.map_or(0, |until_ms| until_ms.saturating_sub(time_ms).max(1)),
            reason: ahead_text(destination)
                .or_else(|| missing_text(interface, destination))
                .unwrap_or_else(|| destination.reason.clone()),
            behind: interface.watermark.0.saturating_sub(head.0),
            ahead: ahead_to_proto(destination),
            receiver_behind: behind_to_proto(destination),
            turn: destination.turn.0,
            instance: instance_of(interface),
            ..v1::Held::default()
        }
    })
}

/// The orders that were left open for too long, together: they are listed by themselves.
fn expired_orders(interface: &Interface) -> Option<v1::Held> {
    (interface.expired_orders > 0).then(|| v1::Held {
        interface: interface.name.to_string(),
        reason: "left open for too long".to_owned(),
        expired_orders: interface.expired_orders as u64,
        instance: instance_of(interface),
        ..v1::Held::default()
    })
}

fn held_key(
    interface: &Interface,
    view: &LeaderView<'_>,
    scope: Option<DestinationNumber>,
    key: &MessageKey,
    held: &HeldKey,
) -> v1::Held {
    let at = DeadLetterKey {
        sequence: held.failed,
        destination: scope,
    };
    let failed = view.dead_letter(interface.id, at);
    let destination = scope.map_or("", |number| interface.destination_name(number));
    v1::Held {
        destination: destination.to_owned(),
        interface: interface.name.to_string(),
        sequence: held.failed.0,
        key: key_to_proto(Some(key)),
        since_ms: held.since.0,
        origin: failed.as_ref().map_or(0, |failed| failed.body.origin().0),
        reason: failed.map_or_else(String::new, |dead_letter| dead_letter.reason),
        behind: interface.parked_count(scope, key) as u64,
        generation: held.generation,
        instance: instance_of(interface),
        ..v1::Held::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestState, one_stage};
    use ordo_core::{InterfaceConfig, OnFailure};

    /// The next page, as the service makes it.
    fn page(state: &TestState, request: v1::ListHeldRequest) -> v1::ListHeldResponse {
        page_with_keys_of("", state, request)
    }

    fn page_with_keys_of(
        readable: &str,
        state: &TestState,
        request: v1::ListHeldRequest,
    ) -> v1::ListHeldResponse {
        let view = state.view();
        let scope = Scope::with_prefix(&request.prefix);
        let (mut list, from) = List::begin(request, scope, Scope::with_prefix(readable));
        let mut next = Some(from);
        while let Some(from) = next {
            next = list.look_at_some(&view, from);
        }
        list.response
    }

    fn state() -> TestState {
        let halts = InterfaceConfig {
            on_failure: OnFailure::Halt,
            ..one_stage()
        };
        let keyed = InterfaceConfig {
            hold_key: true,
            ..halts.clone()
        };
        let mut state = TestState::default();
        state.create("lab/a", halts.clone());
        state.create("lab/b", one_stage());
        state.create("lab/c", keyed);
        state.create("pharmacy", halts);
        for name in ["lab/a", "lab/b", "pharmacy"] {
            state.ingest(name, "");
            state.ingest(name, "");
            state.reject(name, 1, "no such patient");
        }
        for (sequence, key) in (1..).zip(["k2", "k1", "k3", ""]) {
            state.ingest("lab/c", key);
            state.reject("lab/c", sequence, "no such order");
        }
        state.leave_open("lab/c");
        state.leave_open("lab/c");
        state
    }

    #[test]
    fn everything_that_is_held_is_listed_once_however_long_the_pages_are() {
        let state = state();
        let all = page(&state, v1::ListHeldRequest::default());
        let listed = all.held.iter().map(|held| {
            (
                held.interface.as_str(),
                held.sequence,
                &held.key[..],
                held.behind,
            )
        });
        let listed: Vec<_> = listed.collect();
        let expected: [(&str, u64, &[u8], u64); 7] = [
            ("lab/a", 1, b"", 1),
            ("lab/c", 4, b"", 0),
            ("lab/c", 0, b"", 0),
            ("lab/c", 2, b"k1", 0),
            ("lab/c", 1, b"k2", 0),
            ("lab/c", 3, b"k3", 0),
            ("pharmacy", 1, b"", 1),
        ];
        assert_eq!((listed.as_slice(), all.more), (&expected[..], false));
        assert_eq!(all.held[2].expired_orders, 2);
        for limit in 1..=7 {
            let mut after = String::new();
            let mut after_key = Bytes::new();
            let mut held = Vec::new();
            loop {
                let next = page(
                    &state,
                    v1::ListHeldRequest {
                        limit,
                        after,
                        after_key,
                        ..Default::default()
                    },
                );
                held.extend(next.held);
                let Some(last) = held.last() else {
                    break;
                };
                if !next.more {
                    break;
                }
                (after, after_key) = (last.interface.clone(), last.key.clone());
            }
            assert_eq!(held, all.held, "{limit} at once");
        }
    }

    #[test]
    fn withheld_keys_are_listed_once_in_order_of_their_holds() {
        let mut state = state();
        let keyed = InterfaceConfig {
            hold_key: true,
            ..one_stage()
        };
        state.create("ward", keyed);
        for sequence in 1..=100 {
            state.ingest("ward", &format!("k{}", 999 - sequence));
            state.reject("ward", sequence, "no such order");
        }
        let expected = [1, 4, 0, 1, 2, 3, 1].into_iter().chain(1..=100);
        let expected: Vec<u64> = expected.collect();
        for limit in [1, 2, 33, 50, 1_000] {
            let mut held = Vec::<v1::Held>::new();
            let mut more = true;
            while more {
                let last = held.last().cloned().unwrap_or_default();
                let request = v1::ListHeldRequest {
                    limit,
                    after: last.interface,
                    after_generation: last.generation,
                    ..Default::default()
                };
                let next = page_with_keys_of("other", &state, request);
                held.extend(next.held);
                more = next.more;
            }
            let sequences: Vec<_> = held.iter().map(|held| held.sequence).collect();
            assert_eq!(sequences, expected, "{limit} at once");
        }
    }

    #[test]
    fn a_prefix_leaves_out_the_others() {
        let state = state();
        let interfaces = |prefix: &str, after: &str| {
            let held = page(
                &state,
                v1::ListHeldRequest {
                    prefix: prefix.into(),
                    after: after.into(),
                    ..Default::default()
                },
            );
            held.held
                .iter()
                .map(|held| held.interface.clone())
                .collect::<Vec<_>>()
        };
        assert_eq!(interfaces("lab/a", ""), ["lab/a"]);
        assert_eq!(interfaces("ph", "lab/a"), ["pharmacy"]);
        assert_eq!(interfaces("lab", "pharmacy"), [""; 0]);
    }
}
