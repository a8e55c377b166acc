//! API endpoints for multipart orders, which a producer builds over several calls. Every call is idempotent.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ordo_client::proto;
use ordo_operations::{ItemRow, OrderRow};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::caller::Caller;
use super::extract::{Json, LargeJson, Query};
use super::{ApiResult, values};
use crate::app::App;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(begin_order))
        .routes(routes!(list_orders))
        .routes(routes!(add_items))
        .routes(routes!(list_items))
        .routes(routes!(finish_order))
        .routes(routes!(abandon_order))
}

/// The progress of a multipart order.
#[derive(Serialize, ToSchema)]
struct OrderProgress {
    /// Its sequence; 0 until it is finished.
    sequence: u64,
    /// Number of its items; 0 once it is finished.
    items: u64,
    /// Total size of the order's items.
    bytes: u64,
}

impl From<Option<proto::OrderState>> for OrderProgress {
    fn from(state: Option<proto::OrderState>) -> Self {
        let proto::OrderState {
            sequence,
            items,
            bytes,
        } = state.unwrap_or_default();
        Self {
            sequence,
            items,
            bytes,
        }
    }
}

/// The message that an order has become.
#[derive(Serialize, ToSchema)]
struct OrderSequence {
    /// Its sequence; 0 if the order was abandoned.
    sequence: u64,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct BeginOrder {
    interface: String,
    /// The order's id, which becomes the message id.
    #[schema(format = "uuid")]
    order_id: String,
    /// Time within which the order must be finished; default 24 hours. After that, the order is kept for an operator.
    #[serde(default)]
    ttl_ms: u64,
    /// The message's key.
    key: Option<String>,
}

/// Begin an order
///
/// If it was begun already, the response says how far it is.
#[utoipa::path(post, path = "/api/v1/orders", tag = "orders", request_body = BeginOrder,
    responses((status = 200, description = "The order.", body = OrderProgress)))]
async fn begin_order(caller: Caller, Json(body): Json<BeginOrder>) -> ApiResult<OrderProgress> {
    let request = proto::BeginOrderRequest {
        order_id: values::id("order_id", Some(&body.order_id))?,
        key: values::key("key", body.key.as_deref())?,
        interface: body.interface,
        ttl_ms: body.ttl_ms,
    };
    Ok(Json(caller.orders().begin(request).await?.state.into()))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AddItems {
    interface: String,
    #[schema(format = "uuid")]
    order_id: String,
    items: Vec<NewItem>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewItem {
    /// Identifies the item within its order.
    key: String,
    /// The payload as text. Give this or `payload_base64`.
    payload: Option<String>,
    /// The payload in base64.
    payload_base64: Option<String>,
}

/// Add items to an order
///
/// Adds all of them or none. An item that is there already, with the same payload, changes nothing.
#[utoipa::path(post, path = "/api/v1/order/items", tag = "orders", request_body = AddItems,
    responses((status = 200, description = "The order.", body = OrderProgress)))]
async fn add_items(
    caller: Caller,
    LargeJson(body): LargeJson<AddItems>,
) -> ApiResult<OrderProgress> {
    let item = |(i, item): (usize, NewItem)| {
        let payload = values::payload(&format!("items[{i}]"), item.payload, item.payload_base64)?;
        Ok(proto::OrderItem {
            key: item.key,
            payload,
        })
    };
    let request = proto::AddItemsRequest {
        order_id: values::id("order_id", Some(&body.order_id))?,
        items: body
            .items
            .into_iter()
            .enumerate()
            .map(item)
            .collect::<Result<_, Problem>>()?,
        interface: body.interface,
    };
    Ok(Json(caller.orders().add(request).await?.state.into()))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct FinishOrder {
    interface: String,
    #[schema(format = "uuid")]
    order_id: String,
    /// The number of items that the order must have.
    items: u64,
    /// SHA-256 over the items' payloads in their order, in base64; empty: not compared.
    #[serde(default)]
    digest_base64: String,
    /// The message's headers, by name. A `traceparent` goes here too.
    #[serde(default, deserialize_with = "values::distinct_names")]
    headers: BTreeMap<String, String>,
    /// Finish an order that has expired. Needs the role `operator`.
    #[serde(default)]
    expired: bool,
}

/// Finish an order, which makes it one message
#[utoipa::path(post, path = "/api/v1/order/finish", tag = "orders", request_body = FinishOrder,
    responses((status = 200, description = "The message.", body = OrderSequence)))]
async fn finish_order(caller: Caller, Json(body): Json<FinishOrder>) -> ApiResult<OrderSequence> {
    let digest = STANDARD.decode(&body.digest_base64);
    let digest =
        digest.map_err(|_| Problem::invalid("digest_base64", "expected base64 with padding"))?;
    let request = proto::FinishOrderRequest {
        order_id: values::id("order_id", Some(&body.order_id))?,
        interface: body.interface,
        items: body.items,
        digest: digest.into(),
        headers: values::headers(body.headers),
        expired: body.expired,
    };
    let sequence = caller.orders().finish(request).await?.sequence;
    Ok(Json(OrderSequence { sequence }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AbandonOrder {
    interface: String,
    #[schema(format = "uuid")]
    order_id: String,
    /// Abandon an order that has expired. Needs the role `operator`.
    #[serde(default)]
    expired: bool,
}

/// Abandon an order
///
/// An order that is finished stays a message, and the response has its sequence.
#[utoipa::path(post, path = "/api/v1/order/abandon", tag = "orders", request_body = AbandonOrder,
    responses((status = 200, description = "What became of it.", body = OrderSequence)))]
async fn abandon_order(caller: Caller, Json(body): Json<AbandonOrder>) -> ApiResult<OrderSequence> {
    let request = proto::AbandonOrderRequest {
        order_id: values::id("order_id", Some(&body.order_id))?,
        interface: body.interface,
        expired: body.expired,
    };
    let sequence = caller.orders().abandon(request).await?.sequence;
    Ok(Json(OrderSequence { sequence }))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ItemQuery {
    /// Name of the interface.
    interface: String,
    /// The order's id.
    #[param(format = "uuid")]
    order_id: String,
    /// Number of items to skip.
    #[serde(default)]
    offset: u64,
}

#[derive(Serialize, ToSchema)]
struct ItemPage {
    order: OrderProgress,
    items: Vec<ItemRow>,
    /// True if more items follow.
    more: bool,
}

/// List the items of an order, in the order of their arrival
#[utoipa::path(get, path = "/api/v1/order/items", tag = "orders", params(ItemQuery),
    responses((status = 200, description = "A page.", body = ItemPage)))]
async fn list_items(caller: Caller, Query(query): Query<ItemQuery>) -> ApiResult<ItemPage> {
    let request = proto::ListItemsRequest {
        order_id: values::id("order_id", Some(&query.order_id))?,
        interface: query.interface,
        with_payloads: false,
        after: query.offset,
    };
    let page = caller.orders().items(request).await?;
    Ok(Json(ItemPage {
        order: page.state.into(),
        items: values::list(page.items),
        more: page.more,
    }))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct OrderQuery {
    /// Name of the interface.
    interface: String,
    /// Orders after the one with this id.
    #[param(format = "uuid")]
    after: Option<String>,
    /// Maximum number of orders; default 1,000.
    #[serde(default)]
    limit: u32,
    /// Only orders that have expired.
    #[serde(default)]
    expired: bool,
}

#[derive(Serialize, ToSchema)]
struct OrderPage {
    orders: Vec<OrderRow>,
    /// True if more orders follow.
    more: bool,
}

/// List the unfinished orders of an interface, by id
#[utoipa::path(get, path = "/api/v1/orders", tag = "orders", params(OrderQuery),
    responses((status = 200, description = "A page.", body = OrderPage)))]
async fn list_orders(caller: Caller, Query(query): Query<OrderQuery>) -> ApiResult<OrderPage> {
    let request = proto::ListOrdersRequest {
        after: values::id("after", query.after.as_deref())?,
        interface: query.interface,
        limit: query.limit,
        expired: query.expired,
    };
    let page = caller.orders().list(request).await?;
    let orders = page
        .orders
        .into_iter()
        .map(|order| OrderRow::new(order, page.withheld));
    Ok(Json(OrderPage {
        orders: orders.collect(),
        more: page.more,
    }))
}
