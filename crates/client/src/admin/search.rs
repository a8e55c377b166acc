//! Queries across interfaces, and reading a message's contents.

use super::Admin;
use super::call::AdminCallKind;
use crate::error::CallError;
use ordo_wire::v1::{
    AccountForInterfacesRequest, AccountForInterfacesResponse, BrowseMessagesRequest,
    BrowseMessagesResponse, CountMessagesRequest, CountMessagesResponse, ListAuditRowsResponse,
    ReadMessageRequest, ReadMessageResponse, SearchAuditRowsRequest, SearchDeadLettersRequest,
    SearchDeadLettersResponse, SearchMessagesRequest, SearchMessagesResponse,
    SummarizeDeadLettersRequest, SummarizeDeadLettersResponse,
};

impl Admin {
    /// Returns one page of the counts of dead letters, by group and by interface.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn summarize_dead_letters(
        &self,
        request: SummarizeDeadLettersRequest,
    ) -> Result<SummarizeDeadLettersResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Returns one page of the dead letters of many interfaces. A page may be empty and still have a `next_cursor`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn search_dead_letters(
        &self,
        request: SearchDeadLettersRequest,
    ) -> Result<SearchDeadLettersResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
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
        self.call(AdminCallKind::Read, request).await
    }

    /// Counts the messages of an interface or a prefix, per time period. One call may cover only part of them: repeat
    /// it with the returned `next_cursor` until the cursor is empty, and add up the counts.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn count_messages(
        &self,
        request: CountMessagesRequest,
    ) -> Result<CountMessagesResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Returns one page of the messages of an interface or a prefix, newest first. If the page is `incomplete`, get the
    /// rest by repeating the call with the returned cursor for the same direction.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn browse_messages(
        &self,
        request: BrowseMessagesRequest,
    ) -> Result<BrowseMessagesResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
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
        self.call(AdminCallKind::Read, request).await
    }

    /// Like [`Admin::account_for_messages`], for a page of interfaces.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn account_for_interfaces(
        &self,
        request: AccountForInterfacesRequest,
    ) -> Result<AccountForInterfacesResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Like [`Admin::audit_rows`], with filters and in either order.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn search_audit_rows(
        &self,
        request: SearchAuditRowsRequest,
    ) -> Result<ListAuditRowsResponse, CallError> {
        let response = self.call(AdminCallKind::Read, request);
        Ok(response.await?.page.unwrap_or_default())
    }
}
