//! The Search service: queries across interfaces, and reading a message's contents. This module checks the caller's
//! permissions, and withholds or audits contents. The queries themselves only read.

use super::contents::{Answer, HasContents, respond};
use super::disclosure::{Disclosure, summary};
use super::parameters::{browse_parameters, dead_letter_parameters, search_parameters};
use crate::access::Caller;
use crate::calls::arguments::limit_of;
use crate::calls::audit::{EXPORT, LIST, READ, SEARCH};
use crate::calls::scope::InterfaceScope;
use crate::context::Context;
use crate::queries::StateReader;
use crate::search::browse::Browser;
use crate::search::walk::Walk;
use crate::search::{accounts, counts, dead_letters, messages, summary};
use crate::services::unary::methods;
use ordo_core::access::Role;
use ordo_wire::audit::with_scope;
use ordo_wire::request::quoted;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::Request;

/// Implements `SearchService`.
pub(crate) struct SearchHandler {
    reader: StateReader,
    browser: Browser,
}

/// The state of one Search call, which covers either the interfaces with a prefix or a single interface.
struct SearchCall {
    caller: Caller,
    disclosure: Disclosure,
    walk: Walk,
    prefix: String,
    interface: String,
}

impl SearchHandler {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self {
            reader: StateReader { context },
            browser: Browser::new(),
        }
    }

    async fn begin<T: Sync>(
        &self,
        request: &Request<T>,
        prefix: &str,
        interface: &str,
        cursor: &str,
    ) -> Result<SearchCall, Failure> {
        let caller = Caller::of(request);
        let disclosure = match interface {
            "" => Disclosure::across_interfaces(&self.reader, request)?,
            name => Disclosure::for_interface(&self.reader, request, name)?,
        };
        let walk = Walk::begin(&self.reader, &caller, prefix, interface, cursor).await?;
        Ok(SearchCall {
            caller,
            disclosure,
            walk,
            prefix: prefix.to_owned(),
            interface: interface.to_owned(),
        })
    }
}

impl SearchCall {
    /// Requires the role `reader` on every interface that the call covers. A search by contents needs this, because the
    /// results would reveal whether a message has those contents.
    fn require_reader(&self) -> Result<(), Failure> {
        let mut prefixes = self.walk.scope().prefixes();
        prefixes.try_for_each(|prefix| self.caller.require(Role::Reader, prefix, ""))
    }

    /// Returns the request's dead letter filter, after checking that the caller may use such a filter.
    fn filter(
        &self,
        given: Option<&v1::DeadLetterFilter>,
    ) -> Result<v1::DeadLetterFilter, Failure> {
        let filter = given.cloned().unwrap_or_default();
        if self.disclosure.is_by_contents(&filter) {
            self.require_reader()?;
        }
        Ok(filter)
    }

    /// Withholds the contents of each item whose interface's contents are hidden from the caller. Returns true if there
    /// was such an item.
    fn withhold<T: HasContents>(&self, items: &mut [T], interface_of: fn(&T) -> &str) -> bool {
        let mut withheld = false;
        for item in items {
            if !self.disclosure.shows_contents_of(interface_of(item)) {
                item.withhold();
                withheld = true;
            }
        }
        withheld
    }

    /// Commits the call's audit row. For a call across interfaces, the detail also names the prefix.
    async fn record(&self, action: &str, detail: String) -> Result<(), Failure> {
        let detail = if self.interface.is_empty() {
            with_scope(&self.prefix, &detail)
        } else {
            detail
        };
        self.disclosure
            .record(action, &self.interface, detail)
            .await
    }
}

/// Summarizes the messages of a page by interface, for an audit row.
fn summarize_page(messages: &[v1::Message]) -> String {
    let mut by_interface = BTreeMap::<&str, Vec<u64>>::new();
    for message in messages.iter().rev() {
        by_interface
            .entry(&message.interface)
            .or_default()
            .push(message.sequence);
    }
    let count = by_interface.len();
    let parts = by_interface.into_iter().map(|(name, sequences)| {
        format!("{} of {name}", summary("sequence", sequences.into_iter()))
    });
    let parts = parts.into_iter().collect::<Vec<_>>().join(", ");
    match count {
        0 => "none".to_owned(),
        1 => parts,
        // Put the totals first, because an audit row's detail that is too long is truncated.
        _ => format!("{} in {count} interfaces: {parts}", messages.len()),
    }
}

ordo_wire::unary_methods!(SearchService, methods, SearchHandler);

impl SearchHandler {
    async fn summarize_dead_letters(
        &self,
        request: Request<v1::SummarizeDeadLettersRequest>,
    ) -> Answer<v1::SummarizeDeadLettersResponse> {
        let asked = request.get_ref();
        let mut call = self
            .begin(&request, &asked.prefix, &asked.interface, &asked.cursor)
            .await?;
        let filter = call.filter(asked.filter.as_ref())?;
        let response = summary::summarize(&mut call.walk, &filter, asked.by_reason).await?;
        if !filter.key.is_empty() {
            call.record(SEARCH, dead_letter_parameters(&filter)).await?;
        }
        respond(Ok(response))
    }

    async fn search_dead_letters(
        &self,
        request: Request<v1::SearchDeadLettersRequest>,
    ) -> Answer<v1::SearchDeadLettersResponse> {
        let asked = request.get_ref();
        let mut call = self
            .begin(&request, &asked.prefix, &asked.interface, &asked.cursor)
            .await?;
        let filter = call.filter(asked.filter.as_ref())?;
        let mut response =
            dead_letters::list(&mut call.walk, &filter, limit_of(asked.limit)).await?;
        response.withheld = call.withhold(&mut response.dead_letters, |dead_letter| {
            &dead_letter.interface
        });
        if let Some(parameters) = call.disclosure.audited_parameters(&filter) {
            call.record(SEARCH, parameters).await?;
        } else if response.has_contents() {
            let keyed = response
                .dead_letters
                .iter()
                .filter(|dead_letter| dead_letter.has_contents());
            let mut names: Vec<_> = keyed
                .map(|dead_letter| dead_letter.interface.as_str())
                .collect();
            let count = names.len();
            names.dedup();
            let detail = format!("keys of {count} dead letters of {}", names.join(", "));
            call.record(LIST, detail).await?;
        }
        respond(Ok(response))
    }

    async fn search_messages(
        &self,
        request: Request<v1::SearchMessagesRequest>,
    ) -> Answer<v1::SearchMessagesResponse> {
        let asked = request.get_ref();
        let mut call = self
            .begin(&request, &asked.prefix, &asked.interface, &asked.cursor)
            .await?;
        if !asked.key.is_empty() || asked.header.is_some() {
            call.require_reader()?;
        }
        let readable = InterfaceScope::readable_by(&call.caller);
        let mut response = messages::search(&mut call.walk, asked, readable).await?;
        response.withheld = call.withhold(&mut response.hits, |hit| {
            hit.message
                .as_ref()
                .map_or("", |message| &message.interface)
        });
        call.record(SEARCH, search_parameters(asked)).await?;
        respond(Ok(response))
    }

    async fn browse_messages(
        &self,
        request: Request<v1::BrowseMessagesRequest>,
    ) -> Answer<v1::BrowseMessagesResponse> {
        let asked = request.get_ref();
        let mut call = self
            .begin(&request, &asked.prefix, &asked.interface, "")
            .await?;
        let is_by_contents =
            !asked.key.is_empty() || asked.header.is_some() || asked.payload.is_some();
        if is_by_contents {
            call.require_reader()?;
        }
        let shown = call.disclosure.contents_scope();
        let response = self
            .browser
            .browse(&mut call.walk, asked, &shown, HasContents::withhold)
            .await?;
        if is_by_contents || response.has_contents() {
            let action = match (asked.is_export, is_by_contents) {
                (true, _) => EXPORT,
                (false, true) => SEARCH,
                (false, false) => LIST,
            };
            let detail = format!(
                "{}: {}",
                browse_parameters(asked),
                summarize_page(&response.messages)
            );
            call.record(action, detail).await?;
        }
        respond(Ok(response))
    }

    async fn read_message(
        &self,
        request: Request<v1::ReadMessageRequest>,
    ) -> Answer<v1::ReadMessageResponse> {
        let asked = request.get_ref();
        let disclosure = Disclosure::for_interface(&self.reader, &request, &asked.interface)?;
        let response = self.reader.read_message(asked).await?;
        let what = match asked.part() {
            v1::MessagePart::Unspecified => "payload, key and headers of",
            v1::MessagePart::Original => "original payload, key and headers of",
            v1::MessagePart::BeforeStages => "payload before its stages, key and headers of",
            v1::MessagePart::Reply => "reply to",
        };
        let mut detail = format!("{what} sequence {}", asked.sequence);
        if !asked.destination.is_empty() {
            detail += &format!(" for {}", quoted(&asked.destination));
        }
        respond(disclosure.disclose(response, READ, detail).await)
    }

    async fn count_messages(
        &self,
        request: Request<v1::CountMessagesRequest>,
    ) -> Answer<v1::CountMessagesResponse> {
        let asked = request.get_ref();
        let call = self
            .begin(&request, &asked.prefix, &asked.interface, &asked.cursor)
            .await?;
        respond(counts::count(call.walk, request.into_inner().boundaries_ms).await)
    }

    async fn account_for_interfaces(
        &self,
        request: Request<v1::AccountForInterfacesRequest>,
    ) -> Answer<v1::AccountForInterfacesResponse> {
        let caller = Caller::of(&request);
        let asked = request.get_ref();
        let mut walk = Walk::begin(&self.reader, &caller, &asked.prefix, "", &asked.cursor).await?;
        respond(accounts::account(&mut walk, asked.cursor.is_empty()).await)
    }

    async fn search_audit_rows(
        &self,
        request: Request<v1::SearchAuditRowsRequest>,
    ) -> Answer<v1::SearchAuditRowsResponse> {
        let caller = Caller::of(&request);
        let page = self.reader.audit_rows(&caller, request.into_inner()).await;
        respond(page.map(|page| v1::SearchAuditRowsResponse { page: Some(page) }))
    }
}
