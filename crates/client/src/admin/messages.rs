//! Calls that look up, cancel, resend and reprocess messages.

use super::Admin;
use super::call::{AdminCallKind, present};
use crate::bytes_of;
use crate::error::CallError;
use ordo_wire::v1::{
    AccountForMessagesRequest, AccountForMessagesResponse, CancelMessageRequest,
    CancelMessageResponse, EndRepairRequest, EndRepairResponse, FindMessagesRequest,
    FindMessagesResponse, GetMessageRequest, GetMessageResponse, ListRepairsRequest,
    ListRepairsResponse, Message, RepairMessagesRequest, RepairMessagesResponse,
    ReprocessMessagesRequest, ReprocessMessagesResponse, ResendMessagesRequest,
    ResendMessagesResponse,
};
use uuid::Uuid;

/// Selects a message of an interface, by sequence or by id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageSelector {
    /// Selects the message with this sequence.
    Sequence(u64),
    /// Selects the message with this message id.
    Id(Uuid),
}

impl Admin {
    /// Returns a message with its whole history.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn get_message(
        &self,
        interface: &str,
        message: MessageSelector,
    ) -> Result<Message, CallError> {
        present(self.get_message_response(interface, message).await?.message)
    }

    /// Like [`Admin::get_message`], but returns the whole response, which says whether the key and the headers are
    /// withheld.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn get_message_response(
        &self,
        interface: &str,
        message: MessageSelector,
    ) -> Result<GetMessageResponse, CallError> {
        let mut request = GetMessageRequest {
            interface: interface.to_owned(),
            ..Default::default()
        };
        match message {
            MessageSelector::Sequence(sequence) => request.sequence = sequence,
            MessageSelector::Id(message_id) => request.message_id = bytes_of(message_id),
        }
        self.call(AdminCallKind::Read, request).await
    }

    /// Finds an interface's messages by id, key, indexed header or origin, or by the time at which they were accepted.
    /// The results are in sequence order.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn find_messages(
        &self,
        request: FindMessagesRequest,
    ) -> Result<FindMessagesResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Reports, for each destination, what happened to the messages in one page of an interface's sequences, starting
    /// after `after_sequence`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn account_for_messages(
        &self,
        request: AccountForMessagesRequest,
    ) -> Result<AccountForMessagesResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Cancels a message that is unreleased or parked. With a destination, cancels a released message that the
    /// destination has not acknowledged. A skip marker takes the message's place.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn cancel_message(
        &self,
        request: CancelMessageRequest,
    ) -> Result<CancelMessageResponse, CallError> {
        self.call(AdminCallKind::Change, request).await
    }

    /// Resends delivered messages to one destination, as new sequences at the tail in their old order. Their payloads
    /// must still be retained; see the interface's `keep_payload_hours`.
    ///
    /// # Errors
    /// See [`CallError`]. [`Reason::Trimmed`](ordo_wire::v1::Reason::Trimmed) if a payload or record is no longer kept.
    pub async fn resend_messages(
        &self,
        request: ResendMessagesRequest,
    ) -> Result<ResendMessagesResponse, CallError> {
        self.call(AdminCallKind::Change, request).await
    }

    /// Plans a repair and, unless it is a dry run, executes the plan or its next part. Repeat the call until the
    /// response has `is_finished` set; the request's id makes repeating safe. A large plan is slow, so the call gets
    /// six times the usual timeout.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn repair_messages(
        &self,
        request: RepairMessagesRequest,
    ) -> Result<RepairMessagesResponse, CallError> {
        let admin = self.clone().timeout(self.timeout.saturating_mul(6));
        admin.call(AdminCallKind::Repeatable, request).await
    }

    /// Lists one page of the repairs that are unfinished, have not yet been compared with their previews, or differed
    /// from them.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_repairs(
        &self,
        request: ListRepairsRequest,
    ) -> Result<ListRepairsResponse, CallError> {
        self.call(AdminCallKind::Repeatable, request).await
    }

    /// Abandons a repair, or accepts that its results differ from its preview.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn end_repair(
        &self,
        request: EndRepairRequest,
    ) -> Result<EndRepairResponse, CallError> {
        self.call(AdminCallKind::Repeatable, request).await
    }

    /// Sends the originals of finished messages through the stages again, as new sequences at the tail in order of
    /// origin. With `dry_run` nothing changes, and the response says what would be done.
    ///
    /// # Errors
    /// See [`CallError`]. [`Reason::Trimmed`](ordo_wire::v1::Reason::Trimmed) if an original or record is not kept.
    pub async fn reprocess_messages(
        &self,
        request: ReprocessMessagesRequest,
    ) -> Result<ReprocessMessagesResponse, CallError> {
        let kind = AdminCallKind::change_unless(request.dry_run);
        self.call(kind, request).await
    }
}
