//! Calls that skip, resume and annotate a destination's deliveries.

use super::Admin;
use super::call::{AdminCallKind, present};
use crate::bounded_reason;
use crate::error::CallError;
use ordo_wire::v1::{
    AwaitingMessages, DestinationState, DismissRejectionsRequest, DismissRejectionsResponse,
    FindAwaitedRepliesRequest, MarkReceivedRequest, NoteDeliveryRequest, NoteOversizedRequest,
    ReplyQuery, ReportGatewayRequest, ReportGatewayResponse, ResumeDeliveryRequest,
    SkipDeliveryRequest, TrackRepliesRequest,
};

impl Admin {
    /// Skips a destination's first unacknowledged message (`sequence`, which must be checkpoint + 1), and returns the
    /// destination's new turn. The message becomes a dead letter for that destination, as if the receiver had rejected
    /// it.
    ///
    /// `turn` is the destination's turn that the caller last read. If another answer or decision has changed the turn,
    /// the call is refused ([`Reason::Stale`](ordo_wire::v1::Reason::Stale)) and nothing changes.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn skip_delivery(
        &self,
        interface: &str,
        destination: &str,
        sequence: u64,
        turn: u32,
    ) -> Result<u32, CallError> {
        let interface = interface.to_owned();
        let destination = destination.to_owned();
        let request = SkipDeliveryRequest {
            interface,
            destination,
            sequence,
            turn,
        };
        let response = self.call(AdminCallKind::Change, request).await?;
        Ok(response.turn)
    }

    /// Ends a destination's pause or hold, so that its first unacknowledged message is sent now, and returns the
    /// destination's resulting turn. A destination that is not paused is unchanged.
    ///
    /// With a `turn`, the call is refused if another answer or decision has changed the turn. Ending the hold of a
    /// receiver that is ahead of the cluster after a restore needs the role `operator`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn resume_delivery(
        &self,
        interface: &str,
        destination: &str,
        turn: Option<u32>,
    ) -> Result<u32, CallError> {
        let interface = interface.to_owned();
        let destination = destination.to_owned();
        let request = ResumeDeliveryRequest {
            interface,
            destination,
            turn: turn.unwrap_or(0),
            even_if_ahead: true,
        };
        self.resume(request).await
    }

    /// Like [`Admin::resume_delivery`] with a turn, but never ends the hold of a receiver that is ahead of the cluster
    /// after a restore.
    ///
    /// # Errors
    /// See [`CallError`]. [`Reason::Held`](ordo_wire::v1::Reason::Held) if the receiver is ahead.
    pub async fn resume_delivery_unless_ahead(
        &self,
        interface: &str,
        destination: &str,
        turn: u32,
    ) -> Result<u32, CallError> {
        let request = ResumeDeliveryRequest {
            interface: interface.to_owned(),
            destination: destination.to_owned(),
            turn,
            even_if_ahead: false,
        };
        self.resume(request).await
    }

    pub(crate) async fn resume(&self, request: ResumeDeliveryRequest) -> Result<u32, CallError> {
        let response = self.call(AdminCallKind::Change, request).await?;
        Ok(response.turn)
    }

    /// Declares that a destination's receiver already has all messages up to and including `through_sequence`, so that
    /// they are not sent. Also ends the hold of a receiver that is ahead of the cluster after a restore. Unreleased
    /// messages still pass their stages. Returns the destination's new state.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn mark_received(
        &self,
        interface: &str,
        destination: &str,
        through_sequence: u64,
    ) -> Result<DestinationState, CallError> {
        let request = MarkReceivedRequest {
            interface: interface.to_owned(),
            destination: destination.to_owned(),
            through_sequence,
        };
        let response = self.call(AdminCallKind::Change, request).await?;
        present(response.destination)
    }

    /// Records that an operator has dealt with messages that a receiver rejected after their delivery.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn dismiss_rejections(
        &self,
        request: DismissRejectionsRequest,
    ) -> Result<DismissRejectionsResponse, CallError> {
        self.call(AdminCallKind::Change, request).await
    }

    /// Finds the delivered messages that still await a receiver's reply matching each query. Takes up to 256 queries,
    /// and returns one result per query.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn find_awaited_replies(
        &self,
        queries: Vec<ReplyQuery>,
    ) -> Result<Vec<AwaitingMessages>, CallError> {
        let response = self
            .call(
                AdminCallKind::Repeatable,
                FindAwaitedRepliesRequest { queries },
            )
            .await?;
        Ok(response.results)
    }

    /// Updates the set of replies that a destination awaits from its receiver.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn track_replies(&self, request: TrackRepliesRequest) -> Result<(), CallError> {
        self.call(AdminCallKind::Repeatable, request)
            .await
            .map(drop)
    }

    /// Reports that a gateway refused a message for exceeding its limit of `limit_bytes`, so that the cluster's status
    /// shows the refusal.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn note_oversized(&self, interface: &str, limit_bytes: u32) -> Result<(), CallError> {
        let request = NoteOversizedRequest {
            interface: interface.to_owned(),
            limit_bytes,
        };
        self.call(AdminCallKind::Repeatable, request)
            .await
            .map(drop)
    }

    /// Reports a gateway's warnings, so that the cluster's status shows them.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn report_gateway(
        &self,
        report: ReportGatewayRequest,
    ) -> Result<ReportGatewayResponse, CallError> {
        self.call(AdminCallKind::Repeatable, report).await
    }

    /// Adds a note to a message's history, for a remark that the receiver made after the delivery was acknowledged. A
    /// message can have at most eight notes, and each is truncated to 1,024 bytes. A repeated note is stored once.
    ///
    /// # Errors
    /// See [`CallError`]. [`Reason::NotAcknowledged`](ordo_wire::v1::Reason::NotAcknowledged) as long as the
    /// destination has not acknowledged the message, [`Reason::CapReached`](ordo_wire::v1::Reason::CapReached) after
    /// eight notes.
    pub async fn note_delivery(&self, mut note: NoteDeliveryRequest) -> Result<(), CallError> {
        note.text = bounded_reason(note.text);
        self.call(AdminCallKind::Change, note).await?;
        Ok(())
    }
}
