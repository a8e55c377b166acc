//! Shows one dead letter, with its contents and its history.

use super::StateReader;
use super::messages::events_of;
use crate::calls::arguments::sequence_of;
use crate::calls::convert::dead_letters::dead_letter_to_proto;
use crate::calls::convert::history::{MessageMilestones, history};
use crate::calls::convert::interfaces::stage_names;
use crate::calls::response_size::shorten_history;
use crate::leader::LeaderView;
use ordo_core::{DeadLetterKey, Interface, InterfaceId, Refusal};
use ordo_storage::StateStore;
use ordo_wire::convert::headers_to_proto;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use prost::Message as _;

impl StateReader {
    pub(crate) async fn dead_letter(
        &self,
        request: v1::GetDeadLetterRequest,
    ) -> Result<v1::GetDeadLetterResponse, Failure> {
        let (id, key) = self
            .dead_letter_key(&request.interface, request.sequence, &request.destination)
            .await?;
        let look = move |interface: &Interface, view: &LeaderView<'_>| {
            let stored = view.dead_letter(interface.id, key)?;
            let converted = dead_letter_to_proto(interface, key, &stored);
            let stages =
                interface
                    .stage_lists
                    .of(&interface.config, stored.body, stored.details.as_deref());
            Some((stored, converted, stage_names(&interface.config, stages)))
        };
        let found = self.read_interface(&request.interface, true, look).await?;
        let (stored, dead_letter, stages) =
            found.ok_or_else(|| Failure::from(&Refusal::UnknownDeadLetter(key)))?;
        let read = move |store: &StateStore| {
            let body = store.body(id, stored.body, stored.header_rows)?;
            let at = (id, key.sequence);
            let details = stored.details.as_deref();
            let rows = events_of(store, at, stored.redrive_of, details)?;
            Ok((stored, body, rows))
        };
        let (stored, body, rows) = self.read_store(read).await?;
        let body = body.ok_or_else(|| Failure::from(&Refusal::UnknownDeadLetter(key)))?;
        let mut response = v1::GetDeadLetterResponse {
            withheld: false,
            dead_letter: Some(dead_letter),
            headers: headers_to_proto(&body.headers),
            payload: body.payload,
            events: Vec::new(),
        };
        let mut events = history(
            &MessageMilestones::of_dead_letter(key.sequence, &stored),
            &stages,
            rows,
        );
        shorten_history(&mut events, response.encoded_len());
        response.events = events;
        Ok(response)
    }

    /// Resolves the names in a request to an interface id and a dead letter's key. Does not check that the dead letter
    /// exists.
    pub(crate) async fn dead_letter_key(
        &self,
        interface: &str,
        sequence: u64,
        destination: &str,
    ) -> Result<(InterfaceId, DeadLetterKey), Failure> {
        let sequence = sequence_of("sequence", sequence)?;
        let (interface, destination) = self.resolve_names(interface, destination).await?;
        let key = DeadLetterKey {
            sequence,
            destination,
        };
        Ok((interface, key))
    }
}
