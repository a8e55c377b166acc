//! Generates the reference pages of the manual, so that a change to what Ordo offers its users shows as a change of them.
//!
//! Commands, flags and the HTTP API are asked of the program. Metrics and errors are read from the source, since no single
//! run shows all of them.

mod command_line;
mod reference;
mod services;
mod source;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Parser, ValueEnum};

#[derive(Parser)]
struct Args {
    action: Action,
    /// The directory of the reference pages.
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
    /// Fail if a generated reference page is not current.
    CheckDocs,
    /// Write the generated reference pages.
    WriteDocs,
}

fn main() -> Result<()> {
    let args = Args::parse();
    match args.action {
        Action::CheckDocs => reference::check(&args.path, &args.source, &args.ordo),
        Action::WriteDocs => reference::write(&args.path, &args.source, &args.ordo),
    }
}
