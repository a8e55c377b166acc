//! `ordo completions`: prints a shell completion script.

use std::io::{self, Write};

use anyhow::Result;
use clap_complete::Shell;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The shell to generate completions for.
    #[arg(value_enum)]
    shell: Shell,
}

/// Prints the completion script for `command`.
pub fn run(args: &Args, mut command: clap::Command) -> Result<()> {
    // Generate into a buffer, because the generator panics if standard output is closed.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "ordo", &mut script);
    io::stdout().lock().write_all(&script)?;
    Ok(())
}
