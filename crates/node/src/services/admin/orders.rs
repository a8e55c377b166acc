//! The Order service, with which producers build multipart orders over several calls.

use super::actions::producer::ProducerActions;
use super::contents::{Answer, respond};
use super::disclosure::Disclosure;
use crate::access::Caller;
use crate::calls::arguments::order_of;
use crate::services::unary::methods;
use ordo_core::access::Role;
use ordo_wire::v1;
use tonic::Request;

ordo_wire::unary_methods!(OrderService, methods, ProducerActions);

impl ProducerActions {
    async fn begin_order(
        &self,
        request: Request<v1::BeginOrderRequest>,
    ) -> Answer<v1::BeginOrderResponse> {
        Caller::of(&request).check(&request.get_ref().interface)?;
        respond(self.begin(request.into_inner()).await)
    }

    async fn add_items(
        &self,
        request: Request<v1::AddItemsRequest>,
    ) -> Answer<v1::AddItemsResponse> {
        Caller::of(&request).check(&request.get_ref().interface)?;
        respond(self.add(request.into_inner()).await)
    }

    async fn finish_order(
        &self,
        request: Request<v1::FinishOrderRequest>,
    ) -> Answer<v1::FinishOrderResponse> {
        let caller = Caller::of(&request);
        let order = request.get_ref();
        caller.require(role_to_end(order.expired), &order.interface, "")?;
        if order.expired && !(order.digest.is_empty() && order.headers.is_empty()) {
            // An operator needs the role `reader` here, because a digest would confirm a guess of the payloads, and
            // setting headers amounts to an edit.
            caller.require(Role::Reader, &order.interface, "")?;
        }
        let producer = self.for_ending(&request, order.expired)?;
        respond(producer.finish(request.into_inner()).await)
    }

    async fn abandon_order(
        &self,
        request: Request<v1::AbandonOrderRequest>,
    ) -> Answer<v1::AbandonOrderResponse> {
        let order = request.get_ref();
        Caller::of(&request).require(role_to_end(order.expired), &order.interface, "")?;
        let producer = self.for_ending(&request, order.expired)?;
        respond(producer.abandon(request.into_inner()).await)
    }

    async fn list_items(
        &self,
        request: Request<v1::ListItemsRequest>,
    ) -> Answer<v1::ListItemsResponse> {
        let disclosure =
            Disclosure::for_interface(&self.reader, &request, &request.get_ref().interface)?;
        let order = order_of(&request.get_ref().order_id)?;
        let after = request.get_ref().after;
        let with_payloads = request.get_ref().with_payloads;
        let items = self.reader.items(request.into_inner()).await?;
        respond(disclosure.items(items, order, after, with_payloads).await)
    }

    async fn list_orders(
        &self,
        request: Request<v1::ListOrdersRequest>,
    ) -> Answer<v1::ListOrdersResponse> {
        let disclosure =
            Disclosure::for_interface(&self.reader, &request, &request.get_ref().interface)?;
        let orders = self.reader.orders(request.into_inner()).await?;
        respond(disclosure.orders(orders).await)
    }
}

/// Returns the role that is needed to finish or abandon a multipart order.
const fn role_to_end(expired: bool) -> Role {
    if expired {
        Role::Operator
    } else {
        Role::Producer
    }
}
