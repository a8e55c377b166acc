//! `ordo context`: manages named sets of cluster addresses and credentials.

use anyhow::Result;
use serde_json::json;

use crate::args::Global;
use crate::exit::{ConflictError, Exit};
use crate::output::Output;
use crate::views::ContextRow;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Store a cluster's addresses and credentials under a name. The first context becomes the current one.
    ///
    /// They are taken from --cluster, --ca, --cert, --key-file, --server-name and --token-file, or from the environment
    /// variables of these options. Files are checked and stored by their absolute paths; a token in ORDO_TOKEN is stored
    /// itself. The cluster is not contacted.
    Add(Add),
    /// Make a context the current one, which commands use by default.
    Use(Name),
    /// List the contexts. Tokens are not shown.
    List,
    /// Remove a context. The files that it names are kept.
    Remove(Name),
}

#[derive(Debug, clap::Args)]
pub struct Add {
    /// The context's name: 1 to 64 letters, digits and the characters . _ -
    name: String,
    /// Replace the context if it exists.
    #[arg(long)]
    force: bool,
}

#[derive(Debug, clap::Args)]
pub struct Name {
    /// The context's name.
    name: String,
}

pub fn run(global: &Global, command: Command) -> Result<()> {
    let file = global.context_file()?;
    let output = Output::new(global.output);
    match command {
        Command::Add(Add { name, force }) => {
            let added = file.add(&name, global.new_context()?, force);
            let current = added.map_err(|error| match Exit::of(&error) {
                Exit::Conflict => {
                    ConflictError(format!("{error:#}; use --force to replace it")).into()
                }
                _ => error,
            })?;
            let next = if current {
                "it is the current one".to_owned()
            } else {
                format!("run `ordo context use {name}` to make it the current one")
            };
            output.done(
                &format!(
                    "stored the context {name} in {}; {next}",
                    file.path().display()
                ),
                &json!({ "name": name, "current": current }),
            )
        }
        Command::Use(Name { name }) => {
            file.set_current(&name)?;
            output.done(
                &format!("{name} is the current context"),
                &json!({ "name": name, "current": true }),
            )
        }
        Command::List => output.rows(&ContextRow::of(file.list()?), "no contexts"),
        Command::Remove(Name { name }) => {
            let was_current = file.remove(&name)?;
            let rest = if was_current {
                "; no context is current now"
            } else {
                ""
            };
            output.done(
                &format!("removed the context {name}{rest}"),
                &json!({ "name": name, "was_current": was_current }),
            )
        }
    }
}
