//! Checks and audits the calls that return message contents or search messages.
//!
//! Contents are withheld from a caller without the role `reader`. For a reader, the audit row is committed before the
//! response is returned, and the call fails if the row cannot be committed.

use super::contents::HasContents;
use super::parameters::{dead_letter_parameters, find_parameters};
use crate::access::Caller;
use crate::calls::audit::{Actor, LIST, READ, SEARCH};
use crate::calls::change::propose;
use crate::calls::scope::InterfaceScope;
use crate::queries::StateReader;
use ordo_core::MessageId;
use ordo_core::access::Role;
use ordo_wire::request::quoted;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::fmt::Display;
use tonic::Request;
use uuid::Uuid;

/// Maximum length of an audit row's detail, in bytes. A longer detail is truncated.
const DETAIL_BYTES_MAX: usize = 2_048;
/// The gRPC metadata key with which a caller asks for a response without contents. Its only valid value is `WITHHOLD`.
const CONTENTS: &str = "ordo-contents";
const WITHHOLD: &str = "withhold";

/// Serves one call that may return message contents: withholds what the caller may not see, and audits the rest.
pub(crate) struct Disclosure {
    reader: StateReader,
    caller: Caller,
    /// The interface that the call is about; empty for a list across interfaces.
    interface: String,
    /// The actor for the call's audit row; `None` if the caller's reads are not audited.
    actor: Option<Actor>,
    /// True if the caller has asked for a response without contents.
    withholds: bool,
}

impl Disclosure {
    /// Creates the disclosure for a call about one interface, and checks that `interface` is in the caller's scope.
    pub(super) fn for_interface<T>(
        reader: &StateReader,
        request: &Request<T>,
        interface: &str,
    ) -> Result<Self, Failure> {
        Caller::of(request).check(interface)?;
        Ok(Self {
            interface: interface.to_owned(),
            ..Self::across_interfaces(reader, request)?
        })
    }

    /// Creates the disclosure for a call that lists items across interfaces, filtered by the caller's scope.
    pub(super) fn across_interfaces<T>(
        reader: &StateReader,
        request: &Request<T>,
    ) -> Result<Self, Failure> {
        let asked = request.metadata().get(CONTENTS);
        if asked.is_some_and(|value| value.as_bytes() != WITHHOLD.as_bytes()) {
            let text = format!("the metadata {CONTENTS} has an unknown value; allowed: {WITHHOLD}");
            return Err(Failure::field(CONTENTS, text));
        }
        Ok(Self {
            withholds: asked.is_some(),
            reader: reader.clone(),
            caller: Caller::of(request),
            interface: String::new(),
            actor: Actor::if_audited(request)?,
        })
    }

    pub(super) async fn message(
        &self,
        request: v1::GetMessageRequest,
    ) -> Result<v1::GetMessageResponse, Failure> {
        let response = self.reader.message(request).await?;
        let sequence = response
            .message
            .as_ref()
            .map_or(0, |message| message.sequence);
        let detail = format!("key and headers of sequence {sequence}");
        self.disclose(response, READ, detail).await
    }

    pub(super) async fn explain(&self) -> Result<v1::ExplainInterfaceResponse, Failure> {
        let hides = self.caller.needs_reader_for_reasons()
            && !self.caller.may(Role::Reader, &self.interface);
        let response = self.reader.explain(&self.interface, hides).await?;
        let sequence = response.head.as_ref().map_or(0, |head| head.sequence);
        let detail = format!("key of sequence {sequence}");
        self.disclose(response, READ, detail).await
    }

    pub(super) async fn dead_letter(
        &self,
        request: v1::GetDeadLetterRequest,
    ) -> Result<v1::GetDeadLetterResponse, Failure> {
        let mut detail = format!(
            "payload, key and headers of the dead letter of sequence {}",
            request.sequence
        );
        if !request.destination.is_empty() {
            detail += &format!(" for {}", quoted(&request.destination));
        }
        let response = self.reader.dead_letter(request).await?;
        self.disclose(response, READ, detail).await
    }

    pub(super) async fn found(
        &self,
        request: v1::FindMessagesRequest,
    ) -> Result<v1::FindMessagesResponse, Failure> {
        let is_by_contents = !request.key.is_empty() || request.header.is_some();
        if is_by_contents {
            self.require_reader()?;
        }
        let parameters = find_parameters(&request);
        let response = self.reader.find_messages(request).await?;
        let is_audited = is_by_contents || !self.withholds;
        let action = if is_audited { SEARCH } else { LIST };
        self.disclose(response, action, parameters).await
    }

    pub(super) async fn dead_letters(
        &self,
        request: v1::ListDeadLettersRequest,
    ) -> Result<v1::ListDeadLettersResponse, Failure> {
        let search = self.dead_letter_search(request.filter.as_ref())?;
        let response = self.reader.dead_letters(request).await?;
        self.disclose_dead_letters(response, search, |response| &response.dead_letters)
            .await
    }

    /// Checks that the caller may use a dead letter filter. Returns the filter's parameters if the call must be audited
    /// as a search.
    pub(super) fn dead_letter_search(
        &self,
        filter: Option<&v1::DeadLetterFilter>,
    ) -> Result<Option<String>, Failure> {
        if filter.is_some_and(|filter| self.is_by_contents(filter)) {
            self.require_reader()?;
        }
        Ok(filter.and_then(|filter| self.audited_parameters(filter)))
    }

    /// Returns true if the filter matches on a key or on hidden reason texts, so that its results would reveal data
    /// that only a reader may see.
    pub(super) fn is_by_contents(&self, filter: &v1::DeadLetterFilter) -> bool {
        !filter.key.is_empty()
            || !filter.reason.is_empty() && self.caller.needs_reader_for_reasons()
    }

    /// Returns the filter's parameters if using the filter must be audited as a search. `None` if the filter is empty,
    /// or if it has no key and the caller has declined contents.
    pub(super) fn audited_parameters(&self, filter: &v1::DeadLetterFilter) -> Option<String> {
        let is_search = if self.withholds {
            !filter.key.is_empty()
        } else {
            *filter != v1::DeadLetterFilter::default()
        };
        is_search.then(|| dead_letter_parameters(filter))
    }

    /// Returns true if the caller may see the contents of an interface, and has not declined them.
    pub(super) fn shows_contents_of(&self, interface: &str) -> bool {
        !self.withholds && self.caller.may(Role::Reader, interface)
    }

    /// Returns the scope of the interfaces for which [`Self::shows_contents_of`] is true.
    pub(super) fn contents_scope(&self) -> InterfaceScope {
        if self.withholds {
            InterfaceScope::empty()
        } else {
            InterfaceScope::readable_by(&self.caller)
        }
    }

    /// Withholds or audits the contents of a response with dead letters. `search` is the result of
    /// [`Self::dead_letter_search`].
    pub(super) async fn disclose_dead_letters<T: HasContents>(
        &self,
        response: T,
        search: Option<String>,
        dead_letters: fn(&T) -> &[v1::DeadLetter],
    ) -> Result<T, Failure> {
        let (action, detail) = match search {
            Some(parameters) => (SEARCH, parameters),
            None => {
                let sequences = dead_letters(&response)
                    .iter()
                    .map(|dead_letter| dead_letter.sequence);
                (
                    LIST,
                    format!("keys of dead letters: {}", summary("sequence", sequences)),
                )
            }
        };
        self.disclose(response, action, detail).await
    }

    /// Commits the audit row for a search whose response has no contents.
    pub(super) async fn record_search(&self, parameters: String) -> Result<(), Failure> {
        self.record(SEARCH, &self.interface, parameters).await
    }

    pub(super) async fn held(
        &self,
        request: v1::ListHeldRequest,
    ) -> Result<v1::ListHeldResponse, Failure> {
        let caller = &self.caller;
        if !request.after_key.is_empty() {
            // With a key as the page cursor, a caller could discover the held keys by bisection.
            caller.require(Role::Reader, &request.after, "")?;
        }
        let scope = InterfaceScope::seen_by(caller, &request.prefix);
        let readable = self.contents_scope();
        let mut response = self.reader.held(request, scope, readable.clone()).await?;
        for held in &mut response.held {
            if !readable.contains(&held.interface) {
                held.withhold();
                response.withheld = true;
            }
        }
        let keys: Vec<_> = response
            .held
            .iter()
            .filter(|held| held.has_contents())
            .collect();
        let by_interface: Vec<_> = keys.chunk_by(|a, b| a.interface == b.interface).collect();
        let (interface, what) = match by_interface[..] {
            [] => return Ok(response),
            [keys] => {
                let mut sequences: Vec<_> = keys.iter().map(|held| held.sequence).collect();
                sequences.sort_unstable();
                (
                    keys[0].interface.as_str(),
                    summary("sequence", sequences.into_iter()),
                )
            }
            _ => {
                let names: Vec<_> = by_interface
                    .iter()
                    .map(|keys| &*keys[0].interface)
                    .collect();
                (
                    "",
                    format!(
                        "{} in {} interfaces: {}",
                        keys.len(),
                        names.len(),
                        names.join(", ")
                    ),
                )
            }
        };
        self.record(LIST, interface, format!("held keys: {what}"))
            .await?;
        Ok(response)
    }

    pub(super) async fn orders(
        &self,
        response: v1::ListOrdersResponse,
    ) -> Result<v1::ListOrdersResponse, Failure> {
        let orders = response.orders.iter();
        let ids = orders.filter_map(|order| Uuid::from_slice(&order.order_id).ok());
        let detail = format!("keys of open orders: {}", summary("order", ids));
        self.disclose(response, LIST, detail).await
    }

    /// Withholds or audits the items of a multipart order. A producer that is not also a reader gets them without an
    /// audit row, because producers read their own items to resume after a crash.
    pub(super) async fn items(
        &self,
        response: v1::ListItemsResponse,
        order: MessageId,
        after: u64,
        with_payloads: bool,
    ) -> Result<v1::ListItemsResponse, Failure> {
        let has = |role| self.caller.has_role(role, &self.interface, "");
        if !self.withholds && has(Role::Producer) && !has(Role::Reader) {
            return Ok(response);
        }
        let what = if with_payloads {
            "keys and payloads"
        } else {
            "keys"
        };
        let first = after.saturating_add(1);
        let count = response.items.len() as u64;
        let last = after.saturating_add(count);
        let detail = format!("{what} of items {first} to {last} of order {order}");
        self.disclose(response, READ, detail).await
    }

    /// Requires the role `reader` for a search by contents, because the results would reveal whether a message has
    /// those contents.
    fn require_reader(&self) -> Result<(), Failure> {
        self.caller.require(Role::Reader, &self.interface, "")
    }

    /// Withholds the contents that the caller may not see, and commits an audit row if the call is a search or the
    /// response still has contents.
    pub(super) async fn disclose<T: HasContents>(
        &self,
        mut response: T,
        action: &str,
        detail: String,
    ) -> Result<T, Failure> {
        if !self.shows_contents_of(&self.interface) {
            response.withhold();
        }
        if action == SEARCH || response.has_contents() {
            self.record(action, &self.interface, detail).await?;
        }
        Ok(response)
    }

    pub(super) async fn record(
        &self,
        action: &str,
        interface: &str,
        mut detail: String,
    ) -> Result<(), Failure> {
        let (Some(actor), context) = (&self.actor, &self.reader.context) else {
            return Ok(());
        };
        if detail.len() > DETAIL_BYTES_MAX {
            let mark = "...";
            detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX - mark.len()));
            detail += mark;
        }
        let record = actor.audit_command(action, interface, detail);
        match propose(context, None, record, Vec::new()).await {
            Ok(_) => Ok(()),
            // The audit row is all that this call may have written, so report a failure that the client can safely
            // retry.
            Err(failure) if failure.reason == v1::Reason::OutcomeUnknown => Err(Failure {
                text: "no quorum has confirmed the audit row for this call; retry".to_owned(),
                ..Failure::not_leader(None)
            }),
            Err(failure) => Err(failure),
        }
    }
}

/// Summarizes a list of ids for an audit row, as in "sequence 4" or "3 from sequence 4 to 17".
pub(super) fn summary(kind: &str, ids: impl Iterator<Item = impl Display>) -> String {
    match &ids.collect::<Vec<_>>()[..] {
        [] => "none".to_owned(),
        [only] => format!("{kind} {only}"),
        all @ [first, .., last] => format!("{} from {kind} {first} to {last}", all.len()),
    }
}
