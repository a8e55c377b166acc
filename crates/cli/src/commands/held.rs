//! `ordo held`.

use std::collections::HashMap;

use anyhow::Result;
use ordo_client::proto::{Held, Interface};

use crate::args::Global;
use crate::output::{self, Output};
use crate::views::{HeldRow, is_of_key, shorten_receivers_ahead};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// List only interfaces whose names start with this prefix.
    #[arg(default_value = "")]
    prefix: String,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let admin = global.admin()?;
    let mut held = admin.all_held(&args.prefix).await?;
    let interfaces = admin.all_interfaces(&args.prefix).await?;
    if interfaces.is_empty() && !args.prefix.is_empty() {
        output::note(&format!("no interface name starts with {:?}", args.prefix));
    }
    let has_holds = held
        .iter()
        .any(|held| held.expired_orders == 0 && held.ahead.is_none());
    let restore = HeldRow::of_restore(&args.prefix, &interfaces);
    let dead_letters = dead_letter_rows(&held, interfaces);
    let output = Output::new(global.output);
    let about_receivers = match output.is_json() {
        true => None,
        false => shorten_receivers_ahead(&mut held, &args.prefix),
    };
    let rows = held.into_iter().map(HeldRow::from).chain(dead_letters);
    let rows = restore.into_iter().chain(rows);
    output.rows(
        &rows.collect::<Vec<_>>(),
        "nothing is waiting for an operator",
    )?;
    if let Some(text) = about_receivers {
        output::line(&format!("\n{text}"))?;
    }
    if !has_holds || output.is_json() {
        return Ok(());
    }
    output::line(
        "\nReplace `retry` with `skip` to skip the message, or with `edit` to retry it with new contents.",
    )
}

/// One row for each interface with dead letters other than those that its holds stand for.
fn dead_letter_rows(held: &[Held], interfaces: Vec<Interface>) -> Vec<HeldRow> {
    let mut listed: HashMap<&str, u64> = HashMap::new();
    for hold in held {
        *listed.entry(&hold.interface).or_default() += match is_of_key(hold) {
            // The failed message and the parked ones.
            true => 1 + hold.behind,
            // The head of a held destination is no dead letter yet.
            false => u64::from(hold.destination.is_empty() && hold.expired_orders == 0),
        };
    }
    let rows = interfaces.into_iter().filter_map(|interface| {
        let listed = listed.get(interface.name.as_str()).copied();
        let count = interface.dead_letters.saturating_sub(listed.unwrap_or(0));
        (count > 0).then(|| HeldRow::of_dead_letters(interface.name, count))
    });
    rows.collect()
}
