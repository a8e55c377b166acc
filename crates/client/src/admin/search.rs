//! Queries across interfaces, and reading a message's contents. These calls need nodes of version 0.2 or later.

use super::Admin;
use super::call::{AdminCallKind, PreflightQuery, needs_version};
use super::levels::{before_version_0_4, needs_version_0_4};
use crate::error::CallError;
use ordo_wire::status::Failure;
use ordo_wire::unary::Rpc;
use ordo_wire::v1::{
    AccountForInterfacesRequest, AccountForInterfacesResponse, BrowseMessagesRequest,
    BrowseMessagesResponse, CountMessagesRequest, CountMessagesResponse, DeadLetterFilter,
    ListAuditRowsResponse, OutcomeFilter, ReadMessageRequest, ReadMessageResponse,
    SearchAuditRowsRequest, SearchDeadLettersRequest, SearchDeadLettersResponse,
    SearchMessagesRequest, SearchMessagesResponse, SummarizeDeadLettersRequest,
    SummarizeDeadLettersResponse,
};
use ordo_wire::{FeatureLevel, reason_id};
use tonic::{Code, Status};

const REMEDY: &str = "upgrade the cluster first";

impl Admin {
    /// Returns one page of the counts of dead letters, by group and by interface.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn summarize_dead_letters(
        &self,
        request: SummarizeDeadLettersRequest,
    ) -> Result<SummarizeDeadLettersResponse, CallError> {
        self.search(request).await
    }

    /// Returns one page of the dead letters of many interfaces. A page may be empty and still have a `next_cursor`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn search_dead_letters(
        &self,
        request: SearchDeadLettersRequest,
    ) -> Result<SearchDeadLettersResponse, CallError> {
        self.search(request).await
    }

    /// Returns one page of the messages of many interfaces that match a control id, key, header, id or sequence. A page
    /// may be empty and still have a `next_cursor`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn search_messages(
        &self,
        request: SearchMessagesRequest,
    ) -> Result<SearchMessagesResponse, CallError> {
        self.search(request).await
    }

    /// Counts the messages of an interface or a prefix, per time period. One call may cover only part of them: repeat
    /// it with the returned `next_cursor` until the cursor is empty, and add up the counts. Needs nodes of version 0.5.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn count_messages(
        &self,
        request: CountMessagesRequest,
    ) -> Result<CountMessagesResponse, CallError> {
        let response = self.call(AdminCallKind::Read, request).await;
        response
            .map_err(|error| needs_version(error, "counting messages", "0.5", "upgrade all nodes"))
    }

    /// Returns one page of the messages of an interface or a prefix, newest first. If the page is `incomplete`, get the
    /// rest by repeating the call with the returned cursor for the same direction. Needs nodes of version 0.3.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn browse_messages(
        &self,
        request: BrowseMessagesRequest,
    ) -> Result<BrowseMessagesResponse, CallError> {
        // Nodes before version 0.4 would ignore `in_original` and search the final payloads.
        if request.cursor.is_empty()
            && request
                .payload
                .as_ref()
                .is_some_and(|filter| filter.in_original)
        {
            self.require_level(FeatureLevel::ORIGINALS, "searching originals")
                .await?;
        }
        // Nodes before version 0.7 would ignore the filters on processing and delivery time.
        if request.cursor.is_empty() && request.processed_from_ms.max(request.delivered_from_ms) > 0
        {
            self.require_level(
                FeatureLevel::PROCESSING_TIME_FILTERS,
                "selecting by the time of processing or delivery",
            )
            .await?;
        }
        let is_of_reply = matches!(
            request.outcome(),
            OutcomeFilter::Unacknowledged | OutcomeFilter::Rejected
        );
        let response = self.call(AdminCallKind::Read, request).await;
        response.map_err(|error| {
            if is_of_reply {
                before_version_0_4("this outcome", Some("outcome"))(error)
            } else {
                needs_version(error, "browsing messages", "0.3", REMEDY)
            }
        })
    }

    /// Returns the payload and headers of a message. The request's `part` can select the message's original or a
    /// receiver's whole reply instead. Needs the role `reader`, and leaves an audit row.
    ///
    /// # Errors
    /// See [`CallError`]. [`Reason::Trimmed`](ordo_wire::v1::Reason::Trimmed) if the payload is no longer kept.
    pub async fn read_message(
        &self,
        request: ReadMessageRequest,
    ) -> Result<ReadMessageResponse, CallError> {
        let part = request.part;
        let response = self.search(request).await?;
        if response.part == part {
            Ok(response)
        } else {
            Err(needs_version_0_4("reading an original or a reply"))
        }
    }

    /// Like [`Admin::account_for_messages`], for a page of interfaces.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn account_for_interfaces(
        &self,
        request: AccountForInterfacesRequest,
    ) -> Result<AccountForInterfacesResponse, CallError> {
        self.search(request).await
    }

    /// Like [`Admin::audit_rows`], with filters and in either order.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn search_audit_rows(
        &self,
        request: SearchAuditRowsRequest,
    ) -> Result<ListAuditRowsResponse, CallError> {
        let response = self.search(request);
        Ok(response.await?.page.unwrap_or_default())
    }

    async fn search<Q: Rpc>(&self, request: Q) -> Result<Q::Response, CallError> {
        let response = self.call(AdminCallKind::Read, request).await;
        response.map_err(|error| needs_version(error, "this request", "0.2", REMEDY))
    }
}

/// Builds a cheap query that succeeds only on a node that understands every field of `filter`; `None` if all versions
/// do. An older node would ignore the newer fields, and so redrive or discard more dead letters than were selected.
pub(super) fn probe_for(
    interface: &str,
    filter: Option<&DeadLetterFilter>,
) -> Option<PreflightQuery> {
    let filter = filter?;
    let none = "0".repeat(12);
    let group = if filter.as_counted || filter.group.contains(reason_id::SEPARATOR) {
        // Nodes of version 0.2 refuse a dead letter group id that names an exact reason, so a query with such an id
        // succeeds only on version 0.3 or later.
        reason_id::within(&none, "")
    } else if !filter.group.is_empty() || filter.through_sequence != 0 {
        none
    } else {
        return None;
    };
    let probe = SummarizeDeadLettersRequest {
        interface: interface.to_owned(),
        filter: Some(DeadLetterFilter {
            group,
            ..DeadLetterFilter::default()
        }),
        ..SummarizeDeadLettersRequest::default()
    };
    Some(PreflightQuery::new(&probe, explain_probe))
}

fn explain_probe(status: Status) -> Status {
    let version = match Failure::from_status(&status).field.as_deref() {
        Some("filter.group") => "0.3",
        _ if status.code() == Code::Unimplemented => "0.2",
        _ => return status,
    };
    let text = format!("this request needs nodes of version {version}; {REMEDY}");
    Status::unimplemented(text)
}
