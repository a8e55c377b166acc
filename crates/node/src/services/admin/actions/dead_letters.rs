//! Discards dead letters, either one by its sequence or all that match a filter.

use super::OperatorActions;
use crate::calls::arguments::{LIST_MAX, bounded, turn_of};
use crate::calls::convert::dead_letters::dead_letter_to_proto;
use crate::calls::response_size::ResponseSize;
use crate::search::dead_letters::{Convert, DeadLetterSelection};
use crate::services::admin::disclosure::Disclosure;
use ordo_core::{
    Command, DeadLetterKey, DiscardDeadLetter, DiscardDeadLetters, InterfaceId, Sequence,
};
use ordo_wire::status::Failure;
use ordo_wire::v1;

/// A dead letter that was selected to be discarded, as (key, entry for the response).
type PlannedDiscard = (DeadLetterKey, v1::DeadLetter);

impl OperatorActions {
    pub(crate) async fn discard(
        &self,
        request: v1::DiscardDeadLetterRequest,
    ) -> Result<v1::DiscardDeadLetterResponse, Failure> {
        let (interface, key) = self
            .reader
            .dead_letter_key(&request.interface, request.sequence, &request.destination)
            .await?;
        self.change(Command::DiscardDeadLetter(DiscardDeadLetter {
            interface,
            key,
            turn: turn_of(request.turn),
        }))
        .await?;
        Ok(v1::DiscardDeadLetterResponse {})
    }

    pub(crate) async fn discard_all(
        &self,
        request: v1::DiscardDeadLettersRequest,
        disclosure: &Disclosure,
    ) -> Result<v1::DiscardDeadLettersResponse, Failure> {
        let discarded: Convert<PlannedDiscard> =
            |interface, at, dead_letter| (at, dead_letter_to_proto(interface, at, dead_letter));
        let name = &request.interface;
        let filter = request.filter;
        let search = disclosure.dead_letter_search(filter.as_ref())?;
        let (interface, mut selected) = self
            .select_changeable(name, filter, (request.limit, false), discarded)
            .await?;
        // Discard only as many dead letters as the response can list.
        let fits = ResponseSize::page()
            .add_while_fits(selected.found.iter().map(|(_, dead_letter)| dead_letter));
        selected.more |= fits < selected.found.len();
        selected.found.truncate(fits);
        let (keys, dead_letters): (Vec<_>, Vec<_>) = selected.found.into_iter().unzip();
        let response = v1::DiscardDeadLettersResponse {
            dead_letters,
            more: selected.more,
            being_redriven: selected.being_redriven,
            key_held: selected.key_held,
            withheld: false,
        };
        // Write the audit row before discarding. Otherwise a failure to write the row would fail a call whose change
        // was already made.
        let response = disclosure
            .disclose_dead_letters(response, search, |response| &response.dead_letters)
            .await?;
        if !request.dry_run && !keys.is_empty() {
            let discard = DiscardDeadLetters { interface, keys };
            self.change(Command::DiscardDeadLetters(discard)).await?;
        }
        Ok(response)
    }

    /// Selects up to `limit` dead letters that match the filter and can be changed now. They are ordered by origin if
    /// `by_origin` is set, and otherwise by sequence.
    pub(super) async fn select_changeable<T: Send + 'static>(
        &self,
        name: &str,
        filter: Option<v1::DeadLetterFilter>,
        (limit, by_origin): (u32, bool),
        convert: Convert<T>,
    ) -> Result<(InterfaceId, DeadLetterSelection<T>), Failure> {
        let (interface, filter) = self.reader.dead_letter_filter(name, filter).await?;
        let mut selection =
            DeadLetterSelection::new(filter, bounded(limit, LIST_MAX, LIST_MAX), convert);
        (selection.idle_only, selection.by_origin) = (true, by_origin);
        let selected = self
            .reader
            .select(name, interface, Sequence::ZERO, selection);
        Ok((interface, selected.await?))
    }
}
