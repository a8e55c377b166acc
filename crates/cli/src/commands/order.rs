//! `ordo order`: builds, inspects and abandons multipart orders.

mod unpack;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use bytes::Bytes;
use ordo_client::proto::{
    AbandonOrderRequest, AddItemsRequest, BeginOrderRequest, FinishOrderRequest, Header,
    ListItemsRequest, ListOrdersRequest, OrderItem, OrderState,
};
use ordo_client::{Orders, Uuid};
use serde_json::json;

use crate::args::{self, Global};
use crate::exit::ConflictError;
use crate::input;
use crate::output::Output;
use crate::values;
use crate::views::{ItemRow, OrderRow};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Begin a multipart order, or show its progress if it already exists.
    Begin(Begin),
    /// Add items to a multipart order. Adding an item again with the same payload has no effect.
    Add(Add),
    /// Finish a multipart order, which turns it into one message.
    Finish(Finish),
    /// Delete an unfinished multipart order and its items.
    Abandon(Abandon),
    /// List a multipart order's items.
    Items(OrderIdArgs),
    /// List an interface's unfinished multipart orders.
    List(List),
    /// Split a finished multipart order's payload, read from standard input, into its items.
    Unpack(unpack::Args),
}

#[derive(Debug, clap::Args)]
pub struct OrderIdArgs {
    /// The interface's name.
    interface: String,
    /// The order's id (a UUID), which becomes the message id.
    order: Uuid,
}

#[derive(Debug, clap::Args)]
pub struct Begin {
    #[command(flatten)]
    which: OrderIdArgs,
    /// Time allowed to finish the order, such as 2h. After that it expires and waits for an operator. Default: 24h;
    /// maximum: 30d.
    #[arg(long, value_name = "TIME", value_parser = within)]
    within: Option<Duration>,
    /// Message key, such as a patient id, given as text or as `hex:` followed by hexadecimal digits.
    #[arg(long, value_parser = values::key)]
    key: Option<Bytes>,
}

#[derive(Debug, clap::Args)]
pub struct Add {
    #[command(flatten)]
    which: OrderIdArgs,
    /// Items to add: each item's key and the file that contains its payload (- for standard input).
    #[arg(required = true, value_name = "KEY=FILE", value_parser = item)]
    items: Vec<(String, PathBuf)>,
}

#[derive(Debug, clap::Args)]
pub struct Finish {
    #[command(flatten)]
    which: OrderIdArgs,
    /// Expected number of items. The command fails if the order has a different number.
    #[arg(long)]
    items: u64,
    /// Add a header to the message.
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = args::header)]
    headers: Vec<Header>,
    /// Finish the order even though it has expired.
    #[arg(long)]
    expired: bool,
}

#[derive(Debug, clap::Args)]
pub struct Abandon {
    #[command(flatten)]
    which: OrderIdArgs,
    /// Abandon the order even though it has expired.
    #[arg(long)]
    expired: bool,
}

#[derive(Debug, clap::Args)]
pub struct List {
    /// The interface's name.
    interface: String,
    /// List only expired orders, which are waiting for an operator.
    #[arg(long)]
    expired: bool,
}

/// Parses `--within`. Zero is refused, because a node would interpret it as the default.
fn within(text: &str) -> Result<Duration, String> {
    let time = Some(values::span(text)?).filter(|time| !time.is_zero());
    time.ok_or_else(|| "allowed: more than 0".to_owned())
}

fn item(text: &str) -> Result<(String, PathBuf), String> {
    match text.split_once('=') {
        Some((key, file)) if !key.is_empty() && !file.is_empty() => {
            Ok((key.to_owned(), file.into()))
        }
        _ => Err("expected KEY=FILE".to_owned()),
    }
}

pub async fn run(global: &Global, command: Command) -> Result<()> {
    let orders = global.connect()?.orders().timeout(global.call_timeout());
    let orders = orders.on_behalf_of(&global.actor, &global.why);
    let output = Output::new(global.output);
    match command {
        Command::Begin(args) => {
            let within = args.within.unwrap_or_default().as_millis();
            let request = BeginOrderRequest {
                interface: args.which.interface,
                order_id: id(args.which.order),
                ttl_ms: u64::try_from(within).unwrap_or(u64::MAX),
                key: args.key.unwrap_or_default(),
            };
            print_progress(output, orders.begin(request).await?.state)
        }
        Command::Add(args) => {
            let items = args.items.into_iter().map(|(key, file)| {
                let payload = input::payload(&file)?;
                Ok(OrderItem { key, payload })
            });
            let request = AddItemsRequest {
                interface: args.which.interface,
                order_id: id(args.which.order),
                items: items.collect::<Result<_>>()?,
            };
            print_progress(output, orders.add(request).await?.state)
        }
        Command::Finish(args) => {
            let request = FinishOrderRequest {
                interface: args.which.interface,
                order_id: id(args.which.order),
                items: args.items,
                digest: Bytes::new(),
                headers: args.headers,
                expired: args.expired,
            };
            let sequence = orders.finish(request).await?.sequence;
            let sentence = format!("the order was accepted as sequence {sequence}");
            output.done(&sentence, &json!({ "sequence": sequence }))
        }
        Command::Abandon(args) => {
            let request = AbandonOrderRequest {
                interface: args.which.interface,
                order_id: id(args.which.order),
                expired: args.expired,
            };
            let sequence = orders.abandon(request).await?.sequence;
            if sequence > 0 {
                bail!(ConflictError(format!(
                    "the order was already accepted as sequence {sequence}; use `ordo cancel` to cancel the message"
                )));
            }
            output.done(
                "the order was deleted, or did not exist",
                &json!({ "sequence": sequence }),
            )
        }
        Command::Items(which) => items(&orders, output, which).await,
        Command::Unpack(args) => unpack::run(output, &args),
        Command::List(args) => list(&orders, output, args).await,
    }
}

fn id(order: Uuid) -> Bytes {
    Bytes::copy_from_slice(order.as_bytes())
}

/// Prints a multipart order's progress: the number of items and bytes, or the sequence if the order is already
/// finished.
fn print_progress(output: Output, state: Option<OrderState>) -> Result<()> {
    let state = state.unwrap_or_default();
    let sentence = match state.sequence {
        0 => format!(
            "the order has {} items with {} bytes",
            state.items, state.bytes
        ),
        sequence => format!("the order was already accepted as sequence {sequence}"),
    };
    let object = json!({
        "sequence": state.sequence,
        "items": state.items,
        "bytes": state.bytes,
    });
    output.done(&sentence, &object)
}

async fn items(orders: &Orders, output: Output, which: OrderIdArgs) -> Result<()> {
    let mut rows: Vec<ItemRow> = Vec::new();
    loop {
        let request = ListItemsRequest {
            interface: which.interface.clone(),
            order_id: id(which.order),
            with_payloads: false,
            after: rows.len() as u64,
        };
        let page = orders.items(request).await?;
        let sequence = page.state.unwrap_or_default().sequence;
        if sequence > 0 {
            return print_progress(output, page.state);
        }
        rows.extend(page.items.into_iter().map(ItemRow::from));
        if !page.more {
            return output.rows(&rows, "the order has no items yet");
        }
    }
}

async fn list(orders: &Orders, output: Output, args: List) -> Result<()> {
    let mut rows = Vec::new();
    let mut after = Bytes::new();
    loop {
        let request = ListOrdersRequest {
            interface: args.interface.clone(),
            after,
            limit: 0,
            expired: args.expired,
        };
        let page = orders.list(request).await?;
        after = page
            .orders
            .last()
            .map_or_else(Bytes::new, |last| last.order_id.clone());
        rows.extend(
            page.orders
                .into_iter()
                .map(|order| OrderRow::new(order, page.withheld)),
        );
        if !page.more {
            return output.rows(&rows, "no matching orders");
        }
    }
}
