//! Resends delivered messages to a destination, and dismisses rejections and overdue replies.

use super::OperatorActions;
use crate::calls::arguments::{LIST_MAX, sequence_of, sequences_of};
use crate::calls::change::unexpected;
use crate::calls::convert::messages::was_delivered_to;
use crate::leader::LeaderView;
use crate::queries::overtaken::{ReenteringMessage, earliest_origins};
use ordo_core::{
    Command, Destination, DestinationNumber, DestinationSet, DismissFinalRejections,
    DismissRejections, EventKind, EventRow, Interface, InterfaceId, Refusal, Reply, Resend,
    ResendMessage, Sequence, Status,
};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::request::destination_or_default;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason};

impl OperatorActions {
    /// Resends delivered messages to one destination, in a single command. Apply cannot read records, so the leader
    /// reads them and includes their data in the command.
    pub(crate) async fn resend(
        &self,
        request: v1::ResendMessagesRequest,
    ) -> Result<v1::ResendMessagesResponse, Failure> {
        let (field, sequences) = named_sequences(&request)?;
        let from = sequences[0];
        let through = sequences[sequences.len() - 1];
        let name = destination_or_default(&request.destination);
        let (interface, destination) = self
            .reader
            .resolve_destination(&request.interface, name)
            .await?;
        let named = sequences.clone();
        let look = move |interface: &Interface, _: &LeaderView<'_>| {
            let state = interface
                .destination(destination)
                .cloned()
                .unwrap_or_default();
            let checkpoint = state.checkpoint;
            let finished = interface.finished_through();
            // The latest sequences may have a slot and no record yet, because another destination has not passed them.
            let unfinished = named
                .into_iter()
                .filter(|at| (finished.next()..=checkpoint).contains(at));
            let unfinished = unfinished
                .filter_map(|at| unfinished_of(interface, at, state.number_at(at, destination)));
            let unfinished: Vec<ResendMessage> = unfinished.collect();
            let range = (interface.first_sequence, interface.last_sequence);
            (range, state, finished, unfinished)
        };
        let found = self
            .reader
            .read_interface(&request.interface, true, look)
            .await?;
        let ((first, last), state, finished, unfinished): (_, Destination, _, _) = found;
        let checkpoint = state.checkpoint;
        if from < first {
            let text = format!("{field} is {from}; the interface's sequences begin at {first}");
            return Err(Failure::field(field, text));
        }
        if through > last {
            return Err(Failure::from(&Refusal::UnknownSequence(through, last)));
        }
        if let Some(undelivered) = sequences.iter().find(|at| **at > checkpoint) {
            return Err(Failure::from(&Refusal::NotFinished(*undelivered)));
        }
        let read = move |store: &StateStore| {
            let sequences = sequences.into_iter().filter(|at| *at <= finished);
            let records = sequences.map(|at| Ok((at, store.record(interface, at)?)));
            records.collect::<Result<Vec<_>, StoreError>>()
        };
        let records = self.reader.read_store(read).await?;
        let mut messages = Vec::new();
        for (sequence, record) in records {
            let record = record.ok_or_else(|| Failure::from(&Refusal::Trimmed(sequence)))?;
            let is_for_it = match state.number_at(sequence, destination) {
                Some(number) => was_delivered_to(&record, number),
                None => was_for_all(record.status, record.destinations),
            };
            if is_for_it {
                messages.push(ResendMessage::of(sequence, &record));
            }
        }
        messages.extend(unfinished);
        self.refuse_edited(&request.interface, name, interface, &messages)
            .await?;
        if messages.is_empty() {
            // None of the sequences was delivered to this destination, so there is nothing to resend.
            return Ok(v1::ResendMessagesResponse::default());
        }
        let keyed = messages
            .iter()
            .filter_map(|message| Some((message.key.as_ref()?, message.body.origin())));
        let earliest = earliest_origins(keyed);
        // Records from before `state.since` may use another number for this destination, so for those consider all
        // destinations.
        let destinations = if from > state.since {
            [destination].into_iter().collect()
        } else {
            DestinationSet::ALL
        };
        let again = earliest.into_iter().map(|(key, origin)| ReenteringMessage {
            key,
            origin,
            destinations,
        });
        let resend = Resend {
            interface,
            destination,
            messages,
        };
        let reply = self.change(Command::Resend(resend)).await?;
        let Reply::Reentered { first, messages } = reply else {
            return Err(unexpected(&reply));
        };
        let overtaken = self
            .reader
            .overtaken_after(interface, again.collect(), first)
            .await?;
        Ok(v1::ResendMessagesResponse {
            first_sequence: first.0,
            messages,
            overtaken_by_key: overtaken.counts.iter().sum(),
            is_order_unknown: overtaken.unknown.contains(&true),
        })
    }

    pub(crate) async fn dismiss(
        &self,
        request: v1::DismissRejectionsRequest,
    ) -> Result<v1::DismissRejectionsResponse, Failure> {
        let command = if request.final_rejections {
            self.dismissal_of_final_rejections(&request).await?
        } else {
            self.dismissal_of_replies(&request).await?
        };
        match self.change(command).await? {
            Reply::Dismissed { dismissed, left } => {
                Ok(v1::DismissRejectionsResponse { dismissed, left })
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn dismissal_of_final_rejections(
        &self,
        request: &v1::DismissRejectionsRequest,
    ) -> Result<Command, Failure> {
        if request.overdue || request.unmatched > 0 {
            let text = "with final_rejections, give neither overdue nor unmatched";
            return Err(Failure::field("final_rejections", text));
        }
        let sequences = sequences_of(&request.sequences, 1)?;
        let (interface, destination) = self
            .reader
            .resolve_names(&request.interface, &request.destination)
            .await?;
        Ok(Command::DismissFinalRejections(DismissFinalRejections {
            interface,
            destination,
            sequences,
        }))
    }

    async fn dismissal_of_replies(
        &self,
        request: &v1::DismissRejectionsRequest,
    ) -> Result<Command, Failure> {
        let sequences = sequences_of(&request.sequences, 0)?;
        let (interface, destination) = self
            .reader
            .resolve_destination(&request.interface, &request.destination)
            .await?;
        let command = if request.overdue {
            if request.unmatched > 0 || !sequences.is_empty() {
                return Err(Failure::field(
                    "overdue",
                    "with overdue, give neither unmatched nor sequences",
                ));
            }
            Command::DismissOverdue(ordo_core::DismissOverdue {
                interface,
                destination,
            })
        } else if request.unmatched == 0 {
            Command::DismissRejections(DismissRejections {
                interface,
                destination,
                sequences,
            })
        } else if sequences.is_empty() {
            Command::DismissUnmatched(ordo_core::DismissUnmatched {
                interface,
                destination,
                count: request.unmatched,
            })
        } else {
            return Err(Failure::field(
                "unmatched",
                "give either unmatched or sequences",
            ));
        };
        Ok(command)
    }

    /// Fails if an operator edited one of the messages for this destination alone. The edited version that the
    /// destination accepted is not retained, so a resend would deliver the version that was refused.
    async fn refuse_edited(
        &self,
        name: &str,
        destination: &str,
        interface: InterfaceId,
        messages: &[ResendMessage],
    ) -> Result<(), Failure> {
        let origins = messages
            .iter()
            .map(|message| (message.sequence, message.body.origin()));
        let origins: Vec<_> = origins.collect();
        let edited = move |interface: &Interface, _: &LeaderView<'_>| {
            let edited = origins
                .into_iter()
                .filter(|(_, of)| interface.is_edited(*of));
            edited.map(|(sequence, _)| sequence).collect::<Vec<_>>()
        };
        let edited = self.reader.read_interface(name, true, edited).await?;
        let destination = destination.to_owned();
        let is_for_it = move |store: &StateStore| -> Result<Option<Sequence>, StoreError> {
            for sequence in edited {
                let events = store.events(interface, sequence)?;
                let for_it = |event: &EventRow| {
                    event.kind == EventKind::Edited && event.place == destination
                };
                if events.iter().any(for_it) {
                    return Ok(Some(sequence));
                }
            }
            Ok(None)
        };
        match self.reader.read_store(is_for_it).await? {
            None => Ok(()),
            Some(sequence) => {
                let text = format!(
                    "sequence {sequence} was edited for this destination, and the edited version is not kept: nothing \
                     was sent"
                );
                Err(Failure::new(Reason::Trimmed, text))
            }
        }
    }
}

/// Returns the name of the request field that gives the first sequence, for error messages, and the requested
/// sequences. They are sorted, and there is at least one.
fn named_sequences(
    request: &v1::ResendMessagesRequest,
) -> Result<(&'static str, Vec<Sequence>), Failure> {
    if !request.sequences.is_empty() {
        if (request.from_sequence, request.through_sequence) != (0, 0) {
            let text = "both sequences and a range are given";
            return Err(Failure::field("sequences", text));
        }
        return Ok(("sequences", sequences_of(&request.sequences, 1)?));
    }
    let from = sequence_of("from_sequence", request.from_sequence)?;
    let through = Sequence(request.through_sequence);
    if through < from || through.0 - from.0 >= u64::from(LIST_MAX) {
        let text = format!(
            "through_sequence is {through}; {from} to {} is allowed: at most {LIST_MAX} sequences at once",
            from.0.saturating_add(u64::from(LIST_MAX) - 1)
        );
        return Err(Failure::field("through_sequence", text));
    }
    Ok((
        "from_sequence",
        (from.0..=through.0).map(Sequence).collect(),
    ))
}

/// Returns true if a message was ready and routed to all destinations, so a destination that was added later would also
/// have received it.
fn was_for_all(status: Status, destinations: DestinationSet) -> bool {
    status == Status::Ready && destinations == DestinationSet::ALL
}

/// Builds the resend of an unfinished message from its slot; `None` if the message was not delivered to this
/// destination. `number_then` is the destination's number at the release, or `None` if the destination was added later.
fn unfinished_of(
    interface: &Interface,
    sequence: Sequence,
    number_then: Option<DestinationNumber>,
) -> Option<ResendMessage> {
    let slot = interface.slot(sequence)?;
    let was_delivered = match number_then {
        Some(number) => {
            slot.status_for(number) == Status::Ready
                && slot.destinations.contains(number)
                && !slot.rejected.contains(number)
        }
        None => was_for_all(slot.status, slot.destinations),
    };
    was_delivered.then(|| ResendMessage::of_slot(sequence, slot))
}
