//! Browsers of the shop's admins: they place the generated orders over the same HTTP API as the page.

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

/// Time in which all orders are placed, in days.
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
/// Some of the page's articles.
const ARTICLES: [&str; 5] = ["candle", "kettle", "lamp", "mug", "teapot"];

struct NewOrder {
    id: Uuid,
    customer: Customer,
    /// At least two articles, and how many of each.
    items: Vec<(String, u64)>,
}

/// Places as many orders as requested.
pub async fn place_orders(shop: &JsonClient, orders: u64, day: Duration, seed: u64) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut pace = interval(day * PLACED_WITHIN_DAYS / u32::try_from(orders)?);
    for number in 1..=orders {
        pace.tick().await;
        let order = draw(number, &mut random);
        let placed = place(shop, number, &order).await;
        placed.with_context(|| format!("placing order {number}"))?;
    }
    Ok(())
}

fn draw(number: u64, random: &mut StdRng) -> NewOrder {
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
    // Every third admin is impatient and does everything twice, which changes nothing.
    let times = if number.is_multiple_of(3) { 2 } else { 1 };
    for _ in 0..times {
        let begin = shop.insist::<()>(Method::PUT, &path, Some(&customer));
        begin.await?;
    }
    for (at, (article, count)) in order.items.iter().enumerate() {
        if at == 1 && number.is_multiple_of(4) {
            // This browser has died. The next one has nothing but the order's address, and goes on from what is there.
            let basket: Basket = shop.insist(Method::GET, &path, None).await?;
            let is_there = basket.items == order.items[..at];
            ensure!(
                is_there && basket.customer.as_ref() == Some(&order.customer),
                "after its first item the order is {basket:?}"
            );
        }
        let path = format!("{path}/items/{article}");
        let count = json!(count);
        for _ in 0..times {
            let add = shop.insist::<()>(Method::PUT, &path, Some(&count));
            add.await?;
        }
    }
    let path = format!("{path}/finish");
    let articles = json!(order.items.len());
    let mut sequences = Vec::new();
    for _ in 0..times {
        let finish = shop.insist::<u64>(Method::POST, &path, Some(&articles));
        sequences.push(finish.await?);
    }
    sequences.dedup();
    ensure!(
        sequences.len() == 1,
        "the order got the sequences {sequences:?}"
    );
    Ok(())
}
