//! `ordo cluster survey`: compares the data directories of stopped nodes to find the most advanced node.

use std::path::PathBuf;

use anyhow::{Result, bail};
use ordo_node::restore::survey;

use crate::args::Global;
use crate::output::Output;
use crate::views;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Data directories of stopped nodes, or copies of them.
    #[arg(required = true, value_name = "DIRECTORY")]
    directories: Vec<PathBuf>,
}

pub fn run(global: &Global, args: &Args) -> Result<()> {
    let survey = survey(&args.directories);
    Output::new(global.output).done(&views::survey(&survey), &survey)?;
    if !survey.problems.is_empty() {
        bail!("the survey is incomplete:\n{}", survey.problems.join("\n"));
    }
    Ok(())
}
