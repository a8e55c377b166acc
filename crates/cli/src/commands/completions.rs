//! `ordo completions`.

use std::io::{self, Write};

use anyhow::Result;
use clap_complete::Shell;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The shell to generate completions for.
    #[arg(value_enum)]
    shell: Shell,
}

/// Prints the completions of `command`.
pub fn run(args: &Args, mut command: clap::Command) -> Result<()> {
    // Written to memory first: the generator panics if the output is closed.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "ordo", &mut script);
    io::stdout().lock().write_all(&script)?;
    Ok(())
}
