//! Calls that move an interface between Ordo and another system: operator holds, first sequences and switching back.

use super::Admin;
use super::call::{AdminCallKind, present};
use crate::error::CallError;
use ordo_wire::v1::{
    EndDeliveryHoldRequest, EndDeliveryHoldResponse, GetOwnershipRequest, GetOwnershipResponse,
    HoldDeliveryRequest, HoldDeliveryResponse, Interface, OwnershipQuery, SetFirstSequenceRequest,
    SetForwardingRequest, SetForwardingResponse,
};

impl Admin {
    /// Puts an operator hold on a destination, or on all of the interface's destinations if `destination` is empty.
    /// Nothing more is sent until [`Admin::end_delivery_hold`]. A destination has one hold per `reason`. The reason is
    /// shown with the hold, and has at most 255 bytes.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn hold_delivery(
        &self,
        interface: &str,
        destination: &str,
        reason: &str,
    ) -> Result<HoldDeliveryResponse, CallError> {
        let request = HoldDeliveryRequest {
            interface: interface.to_owned(),
            destination: destination.to_owned(),
            reason: reason.to_owned(),
        };
        self.call(AdminCallKind::Change, request).await
    }

    /// Ends all operator holds of a destination, or of all the interface's destinations if `destination` is empty.
    /// Other kinds of hold and pauses remain. With a destination and a `turn`, the call is refused
    /// ([`Reason::Stale`](ordo_wire::v1::Reason::Stale)) if the destination's turn has changed.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn end_delivery_hold(
        &self,
        interface: &str,
        destination: &str,
        turn: Option<u32>,
    ) -> Result<EndDeliveryHoldResponse, CallError> {
        let request = EndDeliveryHoldRequest {
            interface: interface.to_owned(),
            destination: destination.to_owned(),
            turn: turn.unwrap_or(0),
            reason: None,
        };
        self.call(AdminCallKind::Change, request).await
    }

    /// Like [`Admin::end_delivery_hold`], but ends only the holds with exactly this `reason`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn end_delivery_hold_for(
        &self,
        interface: &str,
        destination: &str,
        turn: Option<u32>,
        reason: &str,
    ) -> Result<EndDeliveryHoldResponse, CallError> {
        let request = EndDeliveryHoldRequest {
            interface: interface.to_owned(),
            destination: destination.to_owned(),
            turn: turn.unwrap_or(0),
            reason: Some(reason.to_owned()),
        };
        self.call(AdminCallKind::Change, request).await
    }

    /// Sets the sequence of the first message of an interface that has never accepted a message. Setting the current
    /// value always succeeds, and changes nothing unless the first sequence is still pending.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn set_first_sequence(
        &self,
        interface: &str,
        first_sequence: u64,
    ) -> Result<Interface, CallError> {
        let request = SetFirstSequenceRequest {
            interface: interface.to_owned(),
            first_sequence,
        };
        let response = self.call(AdminCallKind::Change, request).await?;
        present(response.interface)
    }

    /// With `true`, marks a drained interface without dead letters as switched back: its new messages belong to another
    /// system. With `false`, clears the mark, ends the draining and puts an operator hold on every destination. Setting
    /// the current value changes nothing.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn set_forwarding(
        &self,
        interface: &str,
        forwarding: bool,
    ) -> Result<SetForwardingResponse, CallError> {
        let request = SetForwardingRequest {
            interface: interface.to_owned(),
            forwarding,
        };
        self.call(AdminCallKind::Change, request).await
    }

    /// Returns, for each query in order, whether the interface exists, whether it is switched back, and which of the
    /// message ids it has accepted. A call takes at most 1,000 interfaces and 10,000 ids. The response reflects every
    /// change that had completed before the call.
    ///
    /// # Errors
    /// See [`CallError`]. Needs the role `producer` on each interface.
    pub async fn get_ownership(
        &self,
        interfaces: Vec<OwnershipQuery>,
    ) -> Result<GetOwnershipResponse, CallError> {
        let count = interfaces.len();
        let request = GetOwnershipRequest { interfaces };
        let response = self.call(AdminCallKind::Read, request).await?;
        present(Some(response).filter(|response| response.interfaces.len() == count))
    }
}
