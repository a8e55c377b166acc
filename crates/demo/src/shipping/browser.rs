//! Simulated browsers of the shop's admins. They place the generated orders through the HTTP API that the web page
//! uses.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::http::Method;
use ordo_client::Uuid;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::time::interval;

use super::board::Customer;
use super::json_client::JsonClient;
use super::web::Basket;

/// Number of simulated days over which the orders are spread.
const PLACED_WITHIN_DAYS: u32 = 8;
const NAMES: [&str; 8] = [
    "Ada Byron",
    "Blaise Pascal",
    "Carl Gauss",
    "Emmy Noether",
    "Grace Hopper",
    "Kurt Gödel",
    "Sophie Germain",
    "Zoë Müller",
];
/// A subset of the articles that the web page offers.
const ARTICLES: [&str; 5] = ["candle", "kettle", "lamp", "mug", "teapot"];

struct NewOrder {
    id: Uuid,
    customer: Customer,
    /// The ordered items, as (article, quantity). There are at least two.
    items: Vec<(String, u64)>,
}

/// Places `orders` random orders, evenly spaced over `PLACED_WITHIN_DAYS` simulated days.
pub async fn place_orders(shop: &JsonClient, orders: u64, day: Duration, seed: u64) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut pace = interval(day * PLACED_WITHIN_DAYS / u32::try_from(orders)?);
    for number in 1..=orders {
        pace.tick().await;
        let order = random_order(number, &mut random);
        let placed = place(shop, number, &order).await;
        placed.with_context(|| format!("placing order {number}"))?;
    }
    Ok(())
}

fn random_order(number: u64, random: &mut StdRng) -> NewOrder {
    let first = random.random_range(0..ARTICLES.len());
    let articles = (first..first + random.random_range(2..=4)).map(|at| at % ARTICLES.len());
    let items = articles.map(|at| (ARTICLES[at].to_owned(), random.random_range(1..=6)));
    let items = items.collect();
    NewOrder {
        id: Uuid::from_u128(random.random()),
        customer: Customer {
            name: NAMES[random.random_range(0..NAMES.len())].to_owned(),
            email: format!("customer{number}@example.com"),
        },
        items,
    }
}

async fn place(shop: &JsonClient, number: u64, order: &NewOrder) -> Result<()> {
    let path = format!("/api/orders/{}", order.id);
    let customer = json!(order.customer);
    // For every third order, send each request twice, as an impatient user would. The requests are idempotent.
    let times = if number.is_multiple_of(3) { 2 } else { 1 };
    for _ in 0..times {
        let begin = shop.call_with_retries::<()>(Method::PUT, &path, Some(&customer));
        begin.await?;
    }
    for (at, (article, count)) in order.items.iter().enumerate() {
        if at == 1 && number.is_multiple_of(4) {
            // Simulate a browser crash: a new browser knows only the order's URL, and resumes from the stored items.
            let basket: Basket = shop.call_with_retries(Method::GET, &path, None).await?;
            let is_there = basket.items == order.items[..at];
            ensure!(
                is_there && basket.customer.as_ref() == Some(&order.customer),
                "after its first item the order is {basket:?}"
            );
        }
        let path = format!("{path}/items/{article}");
        let count = json!(count);
        for _ in 0..times {
            let add = shop.call_with_retries::<()>(Method::PUT, &path, Some(&count));
            add.await?;
        }
    }
    let path = format!("{path}/finish");
    let articles = json!(order.items.len());
    let mut sequences = Vec::new();
    for _ in 0..times {
        let finish = shop.call_with_retries::<u64>(Method::POST, &path, Some(&articles));
        sequences.push(finish.await?);
    }
    sequences.dedup();
    ensure!(
        sequences.len() == 1,
        "the order got the sequences {sequences:?}"
    );
    Ok(())
}
