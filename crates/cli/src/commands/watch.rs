//! `ordo watch`: streams message outcomes as they happen.

use std::pin::pin;

use anyhow::Result;

use super::explain_futile_wait;
use super::shutdown::Signals;
use crate::args::Global;
use crate::output::{self, Output};
use crate::views::WatchEvent;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "With `-o json`, each event includes a cursor. Pass the last cursor to --after to resume, on any \
                  node, without missing events."
)]
pub struct Args {
    /// Show only interfaces whose names start with this prefix.
    #[arg(default_value = "")]
    prefix: String,
    /// Start after this cursor; `0` starts at the oldest retained event. If omitted, only new events are shown.
    #[arg(long, value_name = "CURSOR", default_value = "")]
    after: String,
    /// Stop after this many events.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let mut signals = Signals::new()?;
    let output = Output::new(global.output);
    let cluster = global.connect()?;
    let mut refused = pin!(explain_futile_wait(
        &cluster,
        args.prefix.clone(),
        Vec::new()
    ));
    let mut watch = cluster.watch(&args.prefix, &args.after);
    let mut left = args.count.unwrap_or(u64::MAX);
    while left > 0 {
        let event = tokio::select! {
            event = watch.next() => WatchEvent::from(event?),
            error = &mut refused => return Err(error.into()),
            () = signals.recv() => break,
        };
        if output.is_json() {
            output.json_line(&event)?;
        } else {
            output::line(&event.line())?;
        }
        left -= 1;
    }
    Ok(())
}
