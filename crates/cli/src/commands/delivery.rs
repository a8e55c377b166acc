//! `ordo delivery`: operator actions on a destination, such as holding, resuming and skipping.

mod ahead;
mod dismiss;
mod hold;
mod passed_over;
mod received;
mod resume;

use anyhow::Result;
use serde_json::json;

use crate::args::{self, Global};
use crate::commands::expected::ExpectedInstance;
use crate::output::Output;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Skip the message that is blocking a destination. It becomes a dead letter, and delivery continues.
    Skip(Skip),
    /// Stop sending to a destination, or to many, until `ordo delivery resume` ends this operator hold.
    ///
    /// Ingest and the stages continue until the backlog is full. Deliveries that were already sent can still be answered.
    /// The command waits up to 6 s for gateways to confirm that they begin no further message, and names the destinations
    /// that are unconfirmed or have one under way.
    /// The hold survives restarts and restores. A destination has one hold for each reason, at most 8, and is sent nothing
    /// until all have ended.
    Hold(hold::Args),
    /// Resume a suspended or held destination, or many of them: the next message is sent immediately.
    ///
    /// If the one interface that is named has operator holds, the command ends all of them, or those with --reason, and
    /// nothing else. If a destination has
    /// another hold too, say which to end with --operator-holds or --keep-operator-hold.
    ///
    /// After a restore, naming one interface also ends the position hold of a receiver that is ahead. It then gets
    /// everything after the
    /// checkpoint, including messages that it already has.
    Resume(resume::Args),
    /// Record that a receiver already has every message through a sequence or control id, so that they are not sent.
    ///
    /// Use this after a restore, before you end the restore hold on delivery, for a receiver that has no position (MLLP)
    /// or is ahead.
    /// Messages that are not yet released still pass their stages. A message that the receiver saw only as a skip marker,
    /// or refused, then counts as delivered too, and needs `ordo resend`.
    Received(received::Args),
    /// Record that messages which the receiver rejected after their delivery need no resend.
    ///
    /// That ends their problem in `ordo status`. `ordo message list --outcome rejected` still lists them.
    Dismiss(dismiss::Dismiss),
}

#[derive(Debug, clap::Args)]
pub struct Skip {
    /// The interface's name.
    interface: String,
    /// The destination's name.
    #[arg(long, value_name = "NAME", default_value = "default", value_parser = args::not_blank)]
    destination: String,
    /// The message's sequence, which must be the destination's checkpoint + 1.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    sequence: u64,
    /// The destination's turn, as shown by `ordo why` and `ordo message show`. If the turn has changed since, the
    /// command fails and changes nothing.
    #[arg(long)]
    turn: u32,
    #[command(flatten)]
    expected: ExpectedInstance,
}

pub async fn run(global: &Global, command: Command) -> Result<()> {
    let admin = global.admin()?;
    let output = Output::new(global.output);
    match command {
        Command::Skip(skip) => {
            let Skip {
                interface,
                destination,
                sequence,
                turn,
                expected,
            } = skip;
            let turn = expected
                .pin_if_given(&admin, &interface)
                .skip_delivery(&interface, &destination, sequence, turn)
                .await?;
            output.done(
                &format!("{interface} #{sequence} is a dead letter for {destination}; delivery continues unless something else holds it"),
                &json!({ "interface": interface, "destination": destination, "sequence": sequence, "turn": turn }),
            )
        }
        Command::Dismiss(dismiss) => dismiss.run(&admin, output).await,
        Command::Hold(args) => hold::run(&admin, output, args).await,
        Command::Received(args) => received::run(&admin, output, args).await,
        Command::Resume(args) => resume::run(&admin, output, args).await,
    }
}
