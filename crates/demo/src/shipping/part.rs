//! Runs participants of the shipping demo (the carrier and the packers) as child processes.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use ordo_format::values;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

/// A child process that runs this same program as the carrier or as a packer. The child is killed when this value is
/// dropped. It also exits if the parent dies, because its standard input is a pipe from the parent.
pub struct DemoSubprocess {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl DemoSubprocess {
    /// Spawns `ordo demo shipping` with the day length and these additional arguments.
    pub fn start(day: Duration, args: &[&str]) -> Result<Self> {
        let day_ms = u64::try_from(day.as_millis()).unwrap_or(u64::MAX);
        let mut process = Command::new(std::env::current_exe().context("finding this program")?)
            .args(["demo", "shipping", "--day", &values::span_text(day_ms)])
            .args(args)
            // Use a separate process group, so that Ctrl-C reaches only the parent, which then stops the children.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("starting a process")?;
        let output = process.stdout.take().context("its output is piped")?;
        Ok(Self {
            process,
            lines: BufReader::new(output).lines(),
        })
    }

    /// Waits for the child's next line of output. Fails if the child exits.
    pub async fn line(&mut self) -> Result<String> {
        self.lines.next_line().await?.context("the process ended")
    }

    /// Kills the child with SIGKILL, and returns its process id.
    pub async fn kill(mut self) -> Result<u32> {
        let pid = self.process.id().unwrap_or(0);
        self.process.kill().await.context("killing a process")?;
        Ok(pid)
    }
}
