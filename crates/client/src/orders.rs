//! Calls for multipart orders, which a producer builds from several items before they become one message.

use crate::admin::{Admin, AdminCallKind};
use crate::cluster::Cluster;
use crate::error::CallError;
use ordo_wire::v1::{
    AbandonOrderRequest, AbandonOrderResponse, AddItemsRequest, AddItemsResponse,
    BeginOrderRequest, BeginOrderResponse, FinishOrderRequest, FinishOrderResponse,
    ListItemsRequest, ListItemsResponse, ListOrdersRequest, ListOrdersResponse,
};
use std::time::Duration;

/// A client for multipart orders, which a producer builds over several calls: begin, add items, finish.
///
/// Until an order is finished, it has no sequence, and workers and consumers see no part of it. Every call is
/// idempotent, and is therefore retried across reconnects and leader changes until the timeout. After a crash, a
/// producer can list the [items](Self::items) and continue.
#[derive(Clone, Debug)]
pub struct Orders(Admin, AdminCallKind);

impl Cluster {
    /// Returns a client for multipart orders, which are built over several calls.
    #[must_use]
    pub fn orders(&self) -> Orders {
        Orders(self.admin(), AdminCallKind::Repeatable)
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
    /// Begins a multipart order, or returns the order's progress if it already exists.
    begin(BeginOrderRequest) -> BeginOrderResponse;
    /// Adds items to an order atomically. Adding an existing item again with the same payload changes nothing.
    add(AddItemsRequest) -> AddItemsResponse;
    /// Finishes an order, which turns it into one message, and returns that message's sequence.
    finish(FinishOrderRequest) -> FinishOrderResponse;
    /// Deletes an order with its items.
    abandon(AbandonOrderRequest) -> AbandonOrderResponse;
    /// Returns one page of an order's items, in the order in which they were added.
    items(ListItemsRequest) -> ListItemsResponse;
    /// Returns one page of an interface's orders that have no sequence yet.
    list(ListOrdersRequest) -> ListOrdersResponse;
}

impl Orders {
    /// Sets the actor and reason for the audit trail, as [`Admin::on_behalf_of`] does. They are recorded when an
    /// operator finishes or abandons an order that was left open for too long.
    #[must_use]
    pub fn on_behalf_of(self, actor: &str, why: &str) -> Self {
        Self(self.0.on_behalf_of(actor, why), self.1)
    }

    /// Sets the timeout of each call, including retries. The default is 10 s.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self(self.0.timeout(timeout), self.1)
    }

    /// Makes a call fail at once with [`CallError::Refused`] if the interface is paused, quarantined or full, or the
    /// node is full. By default such a call is retried until the timeout.
    #[must_use]
    pub fn without_waiting(self) -> Self {
        Self(self.0, AdminCallKind::RepeatableWithoutWaiting)
    }
}
