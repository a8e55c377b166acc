//! The shop's web page and HTTP API.
//!
//! The server stores no contents of an open order: the customer and the articles are items of a multipart order in the
//! cluster. Every request is idempotent, and any browser that knows an order's id can continue that order.

use std::sync::Arc;

use anyhow::{Result, ensure};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use ordo_cli_support::exit::{Exit, UsageError};
use ordo_client::proto::{
    AddItemsRequest, BeginOrderRequest, FinishOrderRequest, ListItemsRequest, OrderItem,
};
use ordo_client::{Orders, Uuid};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio_stream::wrappers::WatchStream;

use super::ORDERS;
use super::board::{Board, Customer};
use super::stages::CUSTOMER;

/// The contents of an order, as the API returns them to a browser.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Basket {
    /// The order's sequence; 0 until the order is placed. After that, the other fields are empty.
    pub sequence: u64,
    pub customer: Option<Customer>,
    /// The items as (article, quantity), in the order in which they were added.
    pub items: Vec<(String, u64)>,
}

struct Shop {
    orders: Orders,
    board: Arc<Board>,
}

/// An error that is converted into the HTTP response of a failed request.
struct ShopError(anyhow::Error);

/// Builds the router for the web page and the API.
pub fn router(orders: Orders, board: Arc<Board>) -> Router {
    Router::new()
        .route("/", get(|| async { Html(include_str!("page.html")) }))
        .route("/api/events", get(events))
        .route("/api/orders/{id}", put(begin).get(show))
        .route("/api/orders/{id}/items/{article}", put(add))
        .route("/api/orders/{id}/finish", post(finish))
        .with_state(Arc::new(Shop { orders, board }))
}

/// Streams the list of all orders as server-sent events: once on connecting, and again after each change.
async fn events(
    State(shop): State<Arc<Shop>>,
) -> Sse<impl Stream<Item = Result<Event, axum::Error>>> {
    let orders = WatchStream::new(shop.board.subscribe());
    let events = orders.map(|orders| Event::default().json_data(orders));
    Sse::new(events).keep_alive(KeepAlive::default())
}

async fn begin(
    State(shop): State<Arc<Shop>>,
    Path(id): Path<Uuid>,
    Json(customer): Json<Customer>,
) -> Result<Json<()>, ShopError> {
    check(&customer).map_err(|error| UsageError(format!("{error:#}")))?;
    let request = BeginOrderRequest {
        interface: ORDERS.to_owned(),
        // Use the order id as the key. With the customer as the key, one lost parcel would hold that customer's other
        // orders.
        key: id.to_string().into(),
        order_id: bytes_of(id),
        ..Default::default()
    };
    shop.orders.begin(request).await?;
    shop.add(id, CUSTOMER, json!(customer).to_string()).await?;
    shop.board.begin(id, &customer);
    Ok(Json(()))
}

async fn add(
    State(shop): State<Arc<Shop>>,
    Path((id, article)): Path<(Uuid, String)>,
    Json(count): Json<u64>,
) -> Result<Json<()>, ShopError> {
    if !(1..=99).contains(&count) {
        return Err(UsageError(format!("the quantity is {count}; allowed: 1 to 99")).into());
    }
    shop.add(id, &article, count.to_string()).await?;
    Ok(Json(()))
}

async fn show(
    State(shop): State<Arc<Shop>>,
    Path(id): Path<Uuid>,
) -> Result<Json<Basket>, ShopError> {
    let request = ListItemsRequest {
        interface: ORDERS.to_owned(),
        order_id: bytes_of(id),
        with_payloads: true,
        after: 0,
    };
    let stored = shop.orders.items(request).await?;
    let mut basket = Basket {
        sequence: stored.state.unwrap_or_default().sequence,
        customer: None,
        items: Vec::new(),
    };
    for item in stored.items {
        if item.key == CUSTOMER {
            let customer: Customer = serde_json::from_slice(&item.payload)?;
            // The shop's list of orders (`board`) may lack this one: the browser that began it may have disconnected,
            // cancelling the request, before the cluster replied.
            shop.board.begin(id, &customer);
            basket.customer = Some(customer);
        } else {
            let count = serde_json::from_slice(&item.payload)?;
            basket.items.push((item.key, count));
        }
    }
    Ok(Json(basket))
}

/// Completes an order that has `articles` distinct articles, and returns its sequence.
async fn finish(
    State(shop): State<Arc<Shop>>,
    Path(id): Path<Uuid>,
    Json(articles): Json<u64>,
) -> Result<Json<u64>, ShopError> {
    if articles == 0 {
        return Err(UsageError("an order needs at least one item".to_owned()).into());
    }
    let request = FinishOrderRequest {
        interface: ORDERS.to_owned(),
        order_id: bytes_of(id),
        items: articles.saturating_add(1),
        ..Default::default()
    };
    let sequence = shop.orders.finish(request).await?.sequence;
    shop.board.place(id, sequence);
    Ok(Json(sequence))
}

fn check(customer: &Customer) -> Result<()> {
    let Customer { name, email } = customer;
    let is_name = (1..=100).contains(&name.trim().len()) && !name.contains(char::is_control);
    ensure!(
        is_name,
        "the name must be 1 to 100 bytes long, without control characters"
    );
    // Non-ASCII addresses would require the mail server to support an SMTP extension.
    ensure!(
        email.is_ascii(),
        "the email address must contain only ASCII characters"
    );
    email.parse::<lettre::Address>()?;
    Ok(())
}

fn bytes_of(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

impl Shop {
    async fn add(&self, id: Uuid, key: &str, payload: String) -> Result<()> {
        let item = OrderItem {
            key: key.to_owned(),
            payload: payload.into(),
        };
        let request = AddItemsRequest {
            interface: ORDERS.to_owned(),
            order_id: bytes_of(id),
            items: vec![item],
        };
        self.orders.add(request).await?;
        Ok(())
    }
}

impl<E: Into<anyhow::Error>> From<E> for ShopError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for ShopError {
    fn into_response(self) -> Response {
        let status = match Exit::of(&self.0) {
            Exit::Usage => StatusCode::BAD_REQUEST,
            Exit::NotFound => StatusCode::NOT_FOUND,
            Exit::Conflict => StatusCode::CONFLICT,
            Exit::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Exit::Denied => StatusCode::FORBIDDEN,
            Exit::Failure => StatusCode::INTERNAL_SERVER_ERROR,
        };
        (status, format!("{:#}", self.0)).into_response()
    }
}
