//! `ordo order unpack`: splits a finished multipart order's payload into its items.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use ordo_cli_support::files::create_private_directory;
use ordo_client::proto::OrderItem;
use serde_json::json;

use crate::exit::NotFoundError;
use crate::output::{self, Output};
use crate::views::Payload;
use crate::{escape, input};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Without an option each item is printed as a line of JSON, with `key` and either `payload` or \
                  `payload_base64`. No cluster is needed."
)]
pub struct Args {
    /// Print only the payload of the item with this key.
    #[arg(long, value_name = "KEY", conflicts_with = "dir")]
    item: Option<String>,
    /// Write the items to new files in this directory, named 00001, 00002 and so on, and print each file name with its
    /// item key.
    #[arg(long, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
}

#[derive(serde::Serialize)]
struct Line<'a> {
    key: &'a str,
    #[serde(flatten)]
    payload: Payload,
}

pub fn run(output: Output, args: &Args) -> Result<()> {
    let items = items_of(&input::payload(Path::new("-"))?)?;
    if let Some(key) = &args.item {
        let item = items.iter().find(|item| item.key == *key);
        let item = item.ok_or_else(|| NotFoundError(format!("the order has no item {key:?}")))?;
        return output::payload(&item.payload);
    }
    if let Some(directory) = &args.dir {
        return write(output, directory, &items);
    }
    items.iter().try_for_each(|item| {
        output.json_line(&Line {
            key: &item.key,
            payload: Payload::of(&item.payload),
        })
    })
}

fn items_of(payload: &[u8]) -> Result<Vec<OrderItem>> {
    ordo_wire::order::items_in(payload)
        .context("standard input is not an order that was built from parts")
}

/// Writes each item to a new file in `directory`. The files are numbered and not named by item key, because a key may
/// be any text, including a path.
fn write(output: Output, directory: &Path, items: &[OrderItem]) -> Result<()> {
    create_private_directory(directory).with_context(|| directory.display().to_string())?;
    let name = |index: usize| format!("{:05}", index + 1);
    for (index, item) in items.iter().enumerate() {
        let path = directory.join(name(index));
        let written = File::create_new(&path).and_then(|mut file| file.write_all(&item.payload));
        written.with_context(|| format!("writing {}", path.display()))?;
    }
    for (index, item) in items.iter().enumerate() {
        if output.is_json() {
            output.json_line(&json!({ "file": name(index), "key": item.key }))?
        } else {
            output::line(&format!("{} {}", name(index), escape::one_line(&item.key)))?
        }
    }
    Ok(())
}
