//! Calls that list, redrive and discard dead letters.

use super::Admin;
use super::call::AdminCallKind;
use crate::error::CallError;
use ordo_wire::v1::{
    DiscardDeadLetterRequest, DiscardDeadLettersRequest, DiscardDeadLettersResponse,
    GetDeadLetterRequest, GetDeadLetterResponse, ListDeadLettersRequest, ListDeadLettersResponse,
    RedriveDeadLetterRequest, RedriveDeadLetterResponse, RedriveDeadLettersRequest,
    RedriveDeadLettersResponse,
};

impl Admin {
    /// Returns one page of an interface's dead letters, ordered by sequence. With a `limit` of 0, the node chooses the
    /// page size.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_dead_letters(
        &self,
        interface: &str,
        after_sequence: u64,
        limit: u32,
    ) -> Result<ListDeadLettersResponse, CallError> {
        self.list_dead_letters_with(ListDeadLettersRequest {
            interface: interface.to_owned(),
            after_sequence,
            limit,
            filter: None,
        })
        .await
    }

    /// Like [`Admin::list_dead_letters`], with a filter.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_dead_letters_with(
        &self,
        request: ListDeadLettersRequest,
    ) -> Result<ListDeadLettersResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Returns a dead letter with its payload and history. `destination` is empty for a message that failed in a stage.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn get_dead_letter(
        &self,
        interface: &str,
        sequence: u64,
        destination: &str,
    ) -> Result<GetDeadLetterResponse, CallError> {
        let interface = interface.to_owned();
        let destination = destination.to_owned();
        let request = GetDeadLetterRequest {
            interface,
            sequence,
            destination,
        };
        self.call(AdminCallKind::Read, request).await
    }

    /// Resolves a dead letter by discarding it.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn discard_dead_letter(
        &self,
        interface: &str,
        sequence: u64,
        destination: &str,
    ) -> Result<(), CallError> {
        self.discard_dead_letter_with(DiscardDeadLetterRequest {
            interface: interface.to_owned(),
            sequence,
            destination: destination.to_owned(),
            turn: 0,
        })
        .await
    }

    /// Like [`Admin::discard_dead_letter`]. For an unreleased message, the request may carry the `turn` that the caller
    /// last read. The call is then refused if another decision has changed the turn.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn discard_dead_letter_with(
        &self,
        request: DiscardDeadLetterRequest,
    ) -> Result<(), CallError> {
        self.call(AdminCallKind::Change, request).await?;
        Ok(())
    }

    /// Redrives a dead letter under its old sequence (in place) if possible. Otherwise the message is appended at the
    /// tail, unless `in_place_only` is set. That is refused if later messages of its key were delivered;
    /// [`Admin::redrive_dead_letter_with`] takes the options that decide about them.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn redrive_dead_letter(
        &self,
        interface: &str,
        sequence: u64,
        destination: &str,
        in_place_only: bool,
    ) -> Result<RedriveDeadLetterResponse, CallError> {
        self.redrive_dead_letter_with(RedriveDeadLetterRequest {
            interface: interface.to_owned(),
            sequence,
            destination: destination.to_owned(),
            in_place_only,
            ..RedriveDeadLetterRequest::default()
        })
        .await
    }

    /// Like [`Admin::redrive_dead_letter`], but replaces the message's contents if the request has an `edit`. For an
    /// unreleased message, the request may carry the `turn` that the caller last read. The call is then refused if
    /// another decision has changed the turn.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn redrive_dead_letter_with(
        &self,
        request: RedriveDeadLetterRequest,
    ) -> Result<RedriveDeadLetterResponse, CallError> {
        self.call(AdminCallKind::Change, request).await
    }

    /// Redrives the dead letters that match a filter. Unreleased messages keep their sequences, and released ones are
    /// appended at the tail in their old order. With `dry_run` nothing changes, and the response says
    /// what would be done.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn redrive_dead_letters(
        &self,
        request: RedriveDeadLettersRequest,
    ) -> Result<RedriveDeadLettersResponse, CallError> {
        let kind = AdminCallKind::change_unless(request.dry_run);
        self.call(kind, request).await
    }

    /// Atomically discards the dead letters that match a filter. With `dry_run` nothing changes, and the response says
    /// which dead letters match.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn discard_dead_letters(
        &self,
        request: DiscardDeadLettersRequest,
    ) -> Result<DiscardDeadLettersResponse, CallError> {
        let kind = AdminCallKind::change_unless(request.dry_run);
        self.call(kind, request).await
    }
}
