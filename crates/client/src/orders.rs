//! Orders that come in parts.

use crate::admin::{Admin, Kind};
use crate::cluster::Cluster;
use crate::error::CallError;
use ordo_wire::v1::{
    AbandonOrderRequest, AbandonOrderResponse, AddItemsRequest, AddItemsResponse,
    BeginOrderRequest, BeginOrderResponse, FinishOrderRequest, FinishOrderResponse,
    ListItemsRequest, ListItemsResponse, ListOrdersRequest, ListOrdersResponse,
};
use std::time::Duration;

/// Calls for orders that a producer hands over in parts: begin, add items, finish.
///
/// An order has no sequence before it is finished, and nobody sees a part of it. Every call may be repeated and changes
/// nothing then, so each is repeated until the time-out, over reconnects and leader changes. A producer that crashed asks
/// for the [items](Self::items) and goes on.
#[derive(Clone, Debug)]
pub struct Orders(Admin, Kind);

impl Cluster {
    /// Calls for orders that are handed over in parts.
    #[must_use]
    pub fn orders(&self) -> Orders {
        Orders(self.admin(), Kind::Repeatable)
    }
}

macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident($request:ty) -> $response:ty;)*) => {
        impl Orders {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// See [`CallError`].
                pub async fn $name(&self, request: $request) -> Result<$response, CallError> {
                    self.0.call(self.1, request).await
                }
            )*
        }
    };
}

calls! {
    /// Begins an order, or says how far it is if it was begun already.
    begin(BeginOrderRequest) -> BeginOrderResponse;
    /// Adds items: all of them or none. One that is there already, with the same payload, changes nothing.
    add(AddItemsRequest) -> AddItemsResponse;
    /// Makes the order one message, and returns its sequence.
    finish(FinishOrderRequest) -> FinishOrderResponse;
    /// Deletes an order with its items.
    abandon(AbandonOrderRequest) -> AbandonOrderResponse;
    /// Returns a page of an order's items, in the order in which they came.
    items(ListItemsRequest) -> ListItemsResponse;
    /// Returns a page of the orders of an interface that have no sequence yet.
    list(ListOrdersRequest) -> ListOrdersResponse;
}

impl Orders {
    /// Says who finishes or abandons orders that were left open for too long, and why, as with
    /// [`Admin::on_behalf_of`].
    #[must_use]
    pub fn on_behalf_of(self, actor: &str, why: &str) -> Self {
        Self(self.0.on_behalf_of(actor, why), self.1)
    }

    /// Sets the time that a call may take in all. Default 10 s.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self(self.0.timeout(timeout), self.1)
    }

    /// Fails a call at once, with [`CallError::Refused`], if the interface is paused, quarantined or full, or the node is
    /// full. By default the call is repeated until the time-out.
    #[must_use]
    pub fn without_waiting(self) -> Self {
        Self(self.0, Kind::RepeatableWithoutWaiting)
    }
}
