//! `ordo manpages`.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde_json::json;

use crate::args::Global;
use crate::output::Output;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Directory for the pages, such as ~/.local/share/man/man1. It is created if it does not exist, and pages of the
    /// same name are replaced.
    #[arg(long, value_name = "DIRECTORY")]
    dir: PathBuf,
}

/// Writes a page for `command` and for each of its subcommands.
pub fn run(global: &Global, args: &Args, command: clap::Command) -> Result<()> {
    let directory = args.dir.display().to_string();
    // A page puts "v" before the version, and the long one begins with the commit.
    let command = command.long_version(None);
    fs::create_dir_all(&args.dir)
        .and_then(|()| clap_mangen::generate_to(command, &args.dir))
        .with_context(|| format!("writing the man pages to {directory}"))?;
    Output::new(global.output).done(
        &format!("man pages written to {directory}"),
        &json!({ "directory": directory }),
    )
}
