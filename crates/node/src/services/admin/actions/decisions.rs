//! Operator decisions about failed messages and held keys: resolving and cancelling.

use super::OperatorActions;
use crate::calls::arguments::{sequence_of, turn_of};
use crate::calls::change::unexpected;
use crate::leader::{DestinationKey, LeaderView};
use ordo_core::access::Role;
use ordo_core::limits::KEY_BYTES_MAX;
use ordo_core::{
    Cancel, Command, DeadLetterKey, Decision, DestinationNumber, Edit, EventKind, EventRow,
    FailCause, Interface, MessageKey, Refusal, Reply, Resolve, ResolveKey, Sequence,
};
use ordo_repair::orders::check_edit;
use ordo_repair::originals::edit_of_original;
use ordo_wire::request::{edit_of, message_key_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason};
use std::sync::Arc;

impl OperatorActions {
    pub(crate) async fn resolve(
        &self,
        request: v1::ResolveMessageRequest,
    ) -> Result<v1::ResolveMessageResponse, Failure> {
        let sequence = sequence_of("sequence", request.sequence)?;
        let (interface, destination) = self
            .reader
            .resolve_names(&request.interface, &request.destination)
            .await?;
        let at = DeadLetterKey {
            sequence,
            destination,
        };
        let decision = self.decision(&request.interface, at, request.decision, request.edit);
        let resolve = Resolve {
            interface,
            sequence,
            destination,
            turn: turn_of(request.turn),
            decision: decision.await?,
            is_in_flight: self.is_in_flight(interface, destination, sequence).await?,
        };
        let with_hint = |mut failure: Failure| {
            if matches!(failure.reason, Reason::Released | Reason::NotHead) {
                failure.text.push_str(
                    "; if it blocks a destination or a key, `ordo held` shows the --destination or --key to give, \
                     and a dead letter needs `ordo dlq redrive`",
                );
            }
            failure
        };
        let reply = self.change(Command::Resolve(resolve)).await;
        match reply.map_err(with_hint)? {
            Reply::Resolved { turn, released } => Ok(v1::ResolveMessageResponse {
                turn: turn.0,
                released,
            }),
            other => Err(unexpected(&other)),
        }
    }

    pub(crate) async fn resolve_held_key(
        &self,
        request: v1::ResolveKeyRequest,
    ) -> Result<v1::ResolveKeyResponse, Failure> {
        if request.decision() == v1::Decision::BypassBreaker {
            let text = "decision is bypass_breaker; allowed for a key: retry, skip and edit";
            return Err(Failure::field("decision", text));
        }
        let key = message_key_of(&request.key)?;
        if key.is_some() {
            // The response would reveal whether this key is held, and keys are contents that only a reader may see.
            self.caller.require(Role::Reader, &request.interface, "")?;
        } else if request.generation == 0 {
            let text = format!(
                "key is empty; 1 to {KEY_BYTES_MAX} bytes are allowed, or a generation alone"
            );
            return Err(Failure::field("key", text));
        }
        let (interface, destination) = self
            .reader
            .resolve_names(&request.interface, &request.destination)
            .await?;
        let key = match key {
            Some(key) => key,
            None => {
                self.key_of_hold(&request.interface, destination, request.generation)
                    .await?
            }
        };
        let held = key.clone();
        let generation = request.generation;
        let failed = move |interface: &Interface, _: &LeaderView<'_>| {
            let hold = interface.holds(destination).get(&held);
            let hold = hold.ok_or(Refusal::KeyNotHeld)?;
            if hold.generation != generation {
                return Err(Refusal::StaleHold {
                    given: generation,
                    current: hold.generation,
                });
            }
            let at = DeadLetterKey {
                sequence: hold.failed,
                destination,
            };
            Ok((at, interface.dead_letters.get(at).is_some()))
        };
        let failed = self
            .reader
            .read_interface(&request.interface, false, failed);
        let (at, has_dead_letter) = failed.await?.map_err(|refusal| Failure::from(&refusal))?;
        // Otherwise the failed message is not sent, and apply only requeues the messages that are parked.
        if has_dead_letter && request.decision() != v1::Decision::Skip {
            let edit = match request.decision() {
                v1::Decision::Retry => None,
                _ => Some(edit_of_decision(request.decision, request.edit)?),
            };
            let repair = v1::RepairMessagesRequest {
                interface: request.interface,
                repeat_later: request.repeat_later,
                out_of_order: request.out_of_order,
                ..Default::default()
            };
            let done = self.redrive_one(repair, at, &request.destination, edit);
            let done = done.await?.response;
            let moved = done.destinations.iter().map(|counts| counts.moved).max();
            return Ok(v1::ResolveKeyResponse {
                first_sequence: done.first_sequence(),
                messages: done.messages + moved.unwrap_or(0),
            });
        }
        let decision = self.decision(&request.interface, at, request.decision, request.edit);
        let resolve = ResolveKey {
            interface,
            key,
            destination,
            generation: request.generation,
            decision: decision.await?,
        };
        match self.change(Command::ResolveKey(resolve)).await? {
            Reply::Reentered { first, messages } => Ok(v1::ResolveKeyResponse {
                first_sequence: first.0,
                messages,
            }),
            other => Err(unexpected(&other)),
        }
    }

    /// Looks up the message key whose key hold has this generation number.
    async fn key_of_hold(
        &self,
        interface: &str,
        destination: Option<DestinationNumber>,
        generation: u64,
    ) -> Result<MessageKey, Failure> {
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            let mut holds = interface.holds(destination).iter();
            let found = holds.find(|(_, held)| held.generation == generation);
            found.map(|(key, _)| key.clone())
        };
        let key = self.reader.read_interface(interface, true, look).await?;
        key.ok_or_else(|| {
            let place =
                destination.map_or("after a failure in a stage", |_| "for that destination");
            let text =
                format!("no key is held {place} with generation {generation}; see `ordo held`");
            Failure::new(Reason::NotHeld, text)
        })
    }

    /// Converts a request's decision about the message `at` to the state machine's type, and validates the edit if
    /// there is one.
    async fn decision(
        &self,
        interface: &str,
        at: DeadLetterKey,
        decision: i32,
        edit: Option<v1::MessageEdit>,
    ) -> Result<Decision, Failure> {
        match v1::Decision::try_from(decision) {
            Ok(v1::Decision::Retry) => Ok(Decision::Retry),
            Ok(v1::Decision::Skip) => Ok(Decision::Skip),
            Ok(v1::Decision::BypassBreaker) => Ok(Decision::BypassBreaker),
            _ => {
                let edit = self.edit(interface, at, edit_of_decision(decision, edit)?);
                Ok(Decision::Edit(edit.await?))
            }
        }
    }

    /// Validates the new contents for a message. They must be within the interface's limits, and a multipart order must
    /// remain valid.
    pub(super) async fn edit(
        &self,
        interface: &str,
        at: DeadLetterKey,
        edit: v1::MessageEdit,
    ) -> Result<Edit, Failure> {
        if edit.from_original {
            if !edit.payload.is_empty() || !edit.headers.is_empty() {
                let text =
                    "edit.from_original is set, so edit.payload and edit.headers must be empty";
                return Err(Failure::field("edit.from_original", text));
            }
            return self.original_of_dead_letter(interface, at).await;
        }
        self.caller.require(Role::Reader, interface, "")?;
        // The configuration may change before the edit is applied. That is harmless, because the result is as if the
        // edit had come first.
        let config = self.reader.read_interface(interface, true, |interface, _| {
            Arc::clone(&interface.config)
        });
        let edit = edit_of(&*config.await?, edit)?;
        let current = self.reader.payload_to_edit(interface, at).await?;
        check_edit("edit.payload", &current.unwrap_or_default(), &edit.payload)?;
        Ok(edit)
    }

    /// Builds the edit that resets a dead letter's contents to its original. The operator sees no contents, and so does
    /// not need the role `reader`.
    async fn original_of_dead_letter(
        &self,
        name: &str,
        at: DeadLetterKey,
    ) -> Result<Edit, Failure> {
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            (
                interface.id,
                interface
                    .dead_letters
                    .get(at)
                    .map(|dead_letter| dead_letter.body),
            )
        };
        let (id, body) = self.reader.read_interface(name, true, look).await?;
        let body = body.ok_or_else(|| {
            let text = "only a dead letter can start from its original; if the message holds its destination, skip it first";
            Failure::new(Reason::UnknownDeadLetter, text)
        })?;
        Ok(edit_of_original(
            self.reader.original(name, id, at.sequence, body).await?,
        ))
    }

    pub(crate) async fn cancel(
        &self,
        request: v1::CancelMessageRequest,
    ) -> Result<v1::CancelMessageResponse, Failure> {
        let (interface, destination) = self
            .reader
            .resolve_names(&request.interface, &request.destination)
            .await?;
        let sequence = self
            .reader
            .find_message(&request.interface, request.sequence, &request.message_id)
            .await?;
        let cancel = Cancel {
            interface,
            sequence,
            destination,
            is_in_flight: self.is_in_flight(interface, destination, sequence).await?,
        };
        let is_parked = move |interface: &Interface, _: &LeaderView<'_>| {
            let dead_letter = interface.dead_letters.get(DeadLetterKey {
                sequence,
                destination,
            });
            dead_letter.is_some_and(|dead_letter| dead_letter.cause == FailCause::HeldKey)
        };
        let is_parked = self
            .reader
            .read_interface(&request.interface, true, is_parked)
            .await?;
        if let Err(failure) = self.change(Command::Cancel(cancel)).await {
            let (Reason::SkipMarker | Reason::Released | Reason::Acknowledged) = failure.reason
            else {
                return Err(failure);
            };
            let events = self
                .reader
                .read_store(move |store| store.events(interface, sequence));
            let events = events.await.unwrap_or_default();
            return Err(naming_copy(
                failure,
                sequence,
                &request.destination,
                &events,
            ));
        }
        let may_have_been_sent = match destination {
            // A cancellation for all destinations happens before the message is released, so nothing was sent. For a
            // parked message, only a skip marker was sent.
            None => false,
            Some(_) if is_parked => false,
            Some(destination) => {
                let key = DestinationKey {
                    interface,
                    destination,
                };
                let sent = self
                    .reader
                    .read(true, move |view| view.may_have_been_sent(key, sequence));
                let events = self
                    .reader
                    .read_store(move |store| store.events(interface, sequence));
                let has_arrived_before = |events: Vec<EventRow>| {
                    events
                        .iter()
                        .any(|event| event.may_have_arrived_before(&request.destination))
                };
                sent.await.unwrap_or(true) || events.await.map_or(true, has_arrived_before)
            }
        };
        Ok(v1::CancelMessageResponse {
            sequence: sequence.0,
            may_have_been_sent,
        })
    }
}

/// Adds to a refused cancellation the copy that has taken the message's place, at `destination` or else anywhere.
fn naming_copy(
    mut failure: Failure,
    sequence: Sequence,
    destination: &str,
    events: &[EventRow],
) -> Failure {
    let replacement = events.iter().rev().find_map(|event| {
        let copy = event.copy().filter(|copy| *copy > sequence)?;
        let is_meant = matches!(event.kind, EventKind::Redriven | EventKind::Reprocessed)
            && (destination.is_empty() || event.place.is_empty() || event.place == destination);
        is_meant.then_some((copy, event.place.as_str()))
    });
    match replacement {
        Some((copy, place)) if place.is_empty() || place == destination => {
            failure.text = format!(
                "nothing was canceled: sequence {sequence} was moved or replaced, and goes on as sequence {copy}; \
                 cancel that one, without a destination while it is unreleased"
            );
        }
        Some((copy, place)) => {
            failure.text +=
                &format!("; at {place} it goes on as sequence {copy}, which must be canceled too");
        }
        None => {}
    }
    failure
}

/// Returns the new contents of a decision that is not retry, skip or bypass. Fails unless it is an edit that has them.
fn edit_of_decision(
    decision: i32,
    edit: Option<v1::MessageEdit>,
) -> Result<v1::MessageEdit, Failure> {
    if decision != i32::from(v1::Decision::Edit) {
        let text = format!("decision is {decision}; allowed: retry, skip, edit and bypass_breaker");
        return Err(Failure::field("decision", text));
    }
    let text = "edit is missing; the decision edit needs the new contents";
    edit.ok_or_else(|| Failure::field("edit", text))
}
