//! Lists what Ordo offers its users, one item a line, and checks that nothing released has disappeared. Also
//! generates the reference pages of the manual.
//!
//! Commands, flags, configuration keys and the HTTP API are asked of the program. The rest is read from the source, since
//! no single run shows every JSON field or metric. `buf breaking` covers the protocol, and the SDKs have their own checks.

mod client_api;
mod command_line;
mod configuration;
mod http_api;
mod json_fields;
mod reference;
mod services;
mod source;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};

use source::Crate;

/// Items of the surface. The first word of each is its kind.
type Items = BTreeSet<String>;

#[derive(Parser)]
struct Args {
    action: Action,
    /// The list of released items, or the directory of the reference pages.
    path: PathBuf,
    /// The `ordo` program.
    #[arg(long)]
    ordo: PathBuf,
    /// The checkout from which it was built.
    #[arg(long, default_value = ".")]
    source: PathBuf,
}

#[derive(Clone, Copy, ValueEnum)]
enum Action {
    /// Fail if an item of the list is no longer offered.
    Check,
    /// Add all that is offered to the list.
    Extend,
    /// Fail if a generated reference page is not current.
    CheckDocs,
    /// Write the generated reference pages.
    WriteDocs,
}

fn main() -> Result<()> {
    let args = Args::parse();
    let path = &args.path;
    let source = &args.source;
    let ordo = &args.ordo;
    match args.action {
        Action::Check => check(&released(path)?, &offered(source, ordo)?, ordo),
        Action::Extend => extend(path, &offered(source, ordo)?),
        Action::CheckDocs => reference::check(path, source, ordo),
        Action::WriteDocs => reference::write(path, source, ordo),
    }
}

fn released(list: &Path) -> Result<Items> {
    let text = fs::read_to_string(list).with_context(|| format!("reading {}", list.display()))?;
    Ok(text.lines().map(str::to_owned).collect())
}

fn extend(list: &Path, offered: &Items) -> Result<()> {
    let released = released(list)?;
    let all = released.union(offered).map(|item| format!("{item}\n"));
    fs::write(list, all.collect::<String>())
        .with_context(|| format!("writing {}", list.display()))?;
    println!("{} items added", offered.difference(&released).count());
    Ok(())
}

fn offered(source: &Path, ordo: &Path) -> Result<Items> {
    let read = |name| Crate::read(source, name);
    let mut cli = read("cli")?;
    let node = read("node")?;
    let gateway = read("gateway")?;
    for part in ["bench", "cli-support", "demo", "operations"] {
        cli.include(read(part)?);
    }
    let web = read("web")?;
    let server = read("server")?;
    let mut items = command_line::list(ordo)?;
    items.extend(configuration::list(ordo, &node, &gateway, &web, &server)?);
    items.extend(http_api::list(ordo)?);
    // The rest of what the web server serializes goes to its own templates.
    items.extend(services::list(&web));
    items.extend(client_api::list(&read("client")?));
    for program in [&cli, &node, &gateway] {
        items.extend(json_fields::list(program));
        items.extend(services::list(program));
    }
    Ok(items)
}

fn check(released: &Items, offered: &Items, ordo: &Path) -> Result<()> {
    ensure!(!released.is_empty(), "the list of released items is empty");
    let mut missing = Vec::new();
    for item in released.difference(offered) {
        if !command_line::accepts_hidden(ordo, item)? {
            missing.push(item.as_str());
        }
    }
    ensure!(
        missing.is_empty(),
        "released, and no longer offered:\n  {}\nRestore these items, if need be as aliases. docs/internals/testing.md says \
         when a line of the list may be edited instead.",
        missing.join("\n  ")
    );
    println!("all {} released items are offered", released.len());
    Ok(())
}
