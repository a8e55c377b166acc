//! `ordo manpages`: generates a man page for each command.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, Result};
use clap_mangen::roff::{Roff, roman};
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

/// Writes a man page for `command` and for each of its subcommands.
pub fn run(global: &Global, args: &Args, command: clap::Command) -> Result<()> {
    let directory = args.dir.display().to_string();
    // Use the short version string: a man page prefixes the version with "v", and the long version starts with the
    // commit.
    let mut command = command.long_version(None).disable_help_subcommand(true);
    command.build();
    fs::create_dir_all(&args.dir)
        .and_then(|()| write(&command, &args.dir))
        .with_context(|| format!("writing the man pages to {directory}"))?;
    Output::new(global.output).done(
        &format!("man pages written to {directory}"),
        &json!({ "directory": directory }),
    )
}

fn write(command: &clap::Command, directory: &Path) -> io::Result<()> {
    let man = clap_mangen::Man::new(command.clone());
    let mut page = Vec::new();
    man.render(&mut page)?;
    let examples = crate::help::examples(command).join("\n");
    if !examples.is_empty() {
        let mut section = Roff::new();
        // The roff request `nf` (no fill) turns off line wrapping.
        section.control("SH", ["EXAMPLES"]).control("nf", []);
        section.text([roman(examples)]).to_writer(&mut page)?;
    }
    fs::write(directory.join(man.get_filename()), page)?;
    let mut visible = command
        .get_subcommands()
        .filter(|subcommand| !subcommand.is_hide_set());
    visible.try_for_each(|below| write(below, directory))
}
