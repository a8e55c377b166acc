//! Lists what is waiting for an operator's decision: failed messages, held destinations, expired multipart orders, and
//! held keys.

mod of_problem;
mod rejections;

use super::StateReader;
use crate::calls::arguments::limit_of;
use crate::calls::convert::interfaces::{ahead_text, ahead_to_proto, behind_to_proto, instance_of};
use crate::calls::leadership::stopped;
use crate::calls::response_size::ResponseSize;
use crate::calls::scope::InterfaceScope;
use crate::leader::LeaderView;
use crate::overview::{ProblemId, missing_text};
use bytes::Bytes;
use ordo_core::{
    Blocker, DeadLetterKey, DestinationNumber, HeldKey, Interface, MessageKey, Status,
};
use ordo_wire::convert::key_to_proto;
use ordo_wire::request::message_key_of;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::ControlFlow;
use std::sync::Arc;

/// Number of interfaces scanned in one query on the machine thread. Such a batch takes less than a millisecond.
const SCANNED_AT_ONCE: usize = 1_000;
/// Number of holds listed in one query on the machine thread. It is small because each hold reads a dead letter,
/// possibly from disk.
const LISTED_AT_ONCE: usize = 32;

/// The position at which the listing of holds continues.
#[derive(Default)]
struct HeldListPosition {
    /// The name of the interface to continue with. If there is no such interface, the listing continues with the next
    /// name.
    interface: Arc<str>,
    /// The last key listed for `interface`, after which only later key holds remain. `None` if nothing of that
    /// interface has been listed.
    after_key: Option<Bytes>,
    /// The destination for which `after_key` is held, or empty for a failure in a stage.
    after_destination: String,
    /// The generation of the last key hold listed. Used instead of `after_key` and `after_destination` where the caller
    /// may not see keys.
    after_generation: u64,
    /// Prefetched key holds that follow `after_generation`, in reverse order so that the next one can be popped.
    next_holds: Vec<KeyHoldRef>,
}

/// A key hold, as the hold's generation, the destination (`None` for a failure in a stage), and the key.
type KeyHoldRef = (u64, Option<DestinationNumber>, MessageKey);

/// A page of holds that is being built.
struct HeldListBuilder {
    scope: InterfaceScope,
    /// The interfaces whose keys the caller may see. For all others, even the sort order of the keys is hidden.
    readable: InterfaceScope,
    limit: usize,
    response: v1::ListHeldResponse,
    size: ResponseSize,
}

impl StateReader {
    pub(crate) async fn held(
        &self,
        request: v1::ListHeldRequest,
        scope: InterfaceScope,
        readable: InterfaceScope,
    ) -> Result<v1::ListHeldResponse, Failure> {
        message_key_of(&request.after_key)?;
        if let Some(id) = ProblemId::of_request(&request.problem_id)? {
            return self.held_of_problem(id, request, scope).await;
        }
        let is_first_page = request.after.is_empty();
        let (mut list, from) = HeldListBuilder::begin(request, scope, readable);
        let mut next = Some(from);
        self.confirm_leadership().await?;
        if is_first_page {
            list.response = self.count_unlisted_holds(&list.scope).await?;
        }
        while let Some(from) = next {
            let look = move |view: LeaderView<'_>| {
                let next = list.scan_batch(&view, from);
                (list, next)
            };
            (list, next) = self.read(true, look).await?;
        }
        Ok(list.response)
    }

    /// Returns a page that has only the counts of the interfaces with a restore hold, an operator hold or a repair hold.
    async fn count_unlisted_holds(
        &self,
        scope: &InterfaceScope,
    ) -> Result<v1::ListHeldResponse, Failure> {
        let scope = scope.clone();
        let mut after = Arc::<str>::from("");
        let counted = self.context.in_slices(
            v1::ListHeldResponse::default(),
            move |counts, view, slice| {
                let from = Arc::clone(&after);
                for interface in scope.interfaces_after(view.state, &from) {
                    let has = |wanted| {
                        let destinations = interface.numbered_destinations();
                        let mut blockers = destinations.flat_map(|(number, _)| {
                            interface.blockers_at(number, view.cluster_time())
                        });
                        interface.has_operator_hold() && blockers.any(|blocker| blocker == wanted)
                    };
                    for (count, is_held) in [
                        (&mut counts.ingest_held, interface.is_ingest_held()),
                        (&mut counts.delivery_held, interface.is_delivery_held()),
                        (&mut counts.operator_held, has(Blocker::OperatorHold)),
                        (&mut counts.repair_held, has(Blocker::Repair)),
                    ] {
                        if is_held {
                            *count += 1;
                        }
                    }
                    if slice.is_over() {
                        after = Arc::clone(&interface.name);
                        return false;
                    }
                }
                true
            },
        );
        counted.await.ok_or_else(|| stopped(&self.context))
    }
}

impl HeldListBuilder {
    /// Returns an empty page, and the position at which the request starts.
    fn begin(
        request: v1::ListHeldRequest,
        scope: InterfaceScope,
        readable: InterfaceScope,
    ) -> (Self, HeldListPosition) {
        let goes_on = !request.after.is_empty() && request.after >= request.prefix;
        let interface = if goes_on {
            &request.after
        } else {
            &request.prefix
        };
        let from = HeldListPosition {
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

    /// Scans a batch of interfaces, starting at `from`, and adds their holds to the page. Returns the position for the
    /// next batch, or `None` if the page is full or the scan is complete. Allocates nothing for an interface without
    /// holds.
    fn scan_batch(
        &mut self,
        view: &LeaderView<'_>,
        mut from: HeldListPosition,
    ) -> Option<HeldListPosition> {
        let scope = self.scope.clone();
        let first = Arc::clone(&from.interface);
        let interfaces = scope.interfaces_from(view.state, &first);
        let enough = self.response.held.len() + LISTED_AT_ONCE;
        for (looked_at, interface) in interfaces.enumerate() {
            let position = |after_key, after_destination: &str| HeldListPosition {
                interface: Arc::clone(&interface.name),
                after_key,
                after_destination: after_destination.to_owned(),
                ..HeldListPosition::default()
            };
            if looked_at == SCANNED_AT_ONCE || self.response.held.len() >= enough {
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
                    // A page can resume only after an interface or a key, so an interface's keyless holds must all be
                    // on one page.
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

    /// Adds the key holds that follow `after_generation`, in order of generation. Returns `Break` with the next
    /// position once the page has `enough` entries for this query of the state, or `Break(None)` once the page is full.
    fn add_by_generation(
        &mut self,
        interface: &Interface,
        view: &LeaderView<'_>,
        mut after_generation: u64,
        mut next_holds: Vec<KeyHoldRef>,
        enough: usize,
    ) -> ControlFlow<Option<HeldListPosition>> {
        loop {
            if self.response.held.len() >= enough {
                return ControlFlow::Break(Some(HeldListPosition {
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
            // The hold may have been resolved since it was prefetched.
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

    /// Returns true if the page is full. Also sets the response's `more` flag accordingly, so call this only when there
    /// is another entry to add.
    fn is_full(&mut self) -> bool {
        self.response.more = self.response.held.len() >= self.limit || self.size.is_full();
        self.response.more
    }
}

/// Returns the first `count` key holds after `generation`, in reverse order. This scans all of the interface's holds,
/// so callers fetch a whole page at once.
fn holds_after(interface: &Interface, generation: u64, count: usize) -> Vec<KeyHoldRef> {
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

/// Describes the failed head message that blocks the whole interface, if there is one.
fn held_head(interface: &Interface, view: &LeaderView<'_>) -> Option<v1::Held> {
    let sequence = interface.watermark.next();
    let slot = interface.slot(sequence)?;
    let blocker = interface.blockers(view.cluster_time()).next()?;
    let ends_in_ms = match blocker {
        Blocker::FailureHold { ends_in_ms } => ends_in_ms.unwrap_or(0),
        // The message failed, and there is no capacity for another dead letter. A ready message that is waiting to be
        // parked is instead listed with the held key.
        Blocker::DeadLetterLimit if slot.status != Status::Ready => 0,
        _ => return None,
    };
    let dead_letter = view.dead_letter(interface.id, DeadLetterKey::of(sequence));
    let dead_letter = dead_letter.as_ref();
    Some(v1::Held {
        interface: interface.name.to_string(),
        sequence: sequence.0,
        since_ms: dead_letter.map_or(0, |dead_letter| dead_letter.failed_at.0),
        ends_in_ms,
        reason: match blocker {
            Blocker::DeadLetterLimit => "the interface's dead letters are at their cap".to_owned(),
            _ => dead_letter.map_or_else(String::new, |dead_letter| dead_letter.reason.clone()),
        },
        behind: interface.last_sequence.0 - sequence.0,
        turn: slot.turn.0,
        instance: instance_of(interface),
        ..v1::Held::default()
    })
}

/// Describes the held destinations, which deliver nothing until an operator makes a decision on their head or position.
fn held_destinations<'a>(
    interface: &'a Interface,
    view: &'a LeaderView<'_>,
) -> impl Iterator<Item = v1::Held> + 'a {
    interface
        .numbered_destinations()
        .filter_map(|(number, destination)| {
            let (reason, ends_in_ms) =
                match interface.blockers_at(number, view.cluster_time()).next()? {
                    Blocker::ReceiverAhead => (ahead_text(destination)?, None),
                    Blocker::ReceiverBehind => (missing_text(interface, destination)?, None),
                    Blocker::FailureHold { ends_in_ms } => (destination.reason.clone(), ends_in_ms),
                    Blocker::ConsumerHold => (destination.reason.clone(), None),
                    _ => return None,
                };
            let head = destination.checkpoint.next();
            Some(v1::Held {
                interface: interface.name.to_string(),
                sequence: head.0,
                destination: interface.destination_name(number).to_owned(),
                since_ms: destination.tries.last().map_or(0, |tried| tried.at.0),
                ends_in_ms: ends_in_ms.unwrap_or(0),
                reason,
                behind: interface.waiting_for(number).saturating_sub(1),
                ahead: ahead_to_proto(destination),
                receiver_behind: behind_to_proto(destination),
                turn: destination.turn.0,
                instance: instance_of(interface),
                ..v1::Held::default()
            })
        })
}

/// Returns one summary entry for all expired multipart orders of an interface. A separate call lists the orders
/// individually.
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
        let scope = InterfaceScope::with_prefix(&request.prefix);
        let (mut list, from) =
            HeldListBuilder::begin(request, scope, InterfaceScope::with_prefix(readable));
        let mut next = Some(from);
        while let Some(from) = next {
            next = list.scan_batch(&view, from);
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
