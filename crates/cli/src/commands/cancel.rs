//! `ordo cancel`: cancels a message for all destinations or for one.

use anyhow::Result;
use ordo_client::MessageSelector;
use ordo_client::proto::CancelMessageRequest;
use serde_json::json;

use super::message::selector;
use crate::args::{self, Global};
use crate::commands::expected::ExpectedInstance;
use crate::output::Output;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The interface's name.
    interface: String,
    /// The message's sequence, or its id (a UUID).
    #[arg(value_name = "SEQUENCE|ID", value_parser = selector)]
    message: MessageSelector,
    /// Cancel a released message for this destination only. The destination must not have acknowledged it yet.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    destination: Option<String>,
    #[command(flatten)]
    expected: ExpectedInstance,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let destination = args.destination.unwrap_or_default();
    let mut request = CancelMessageRequest {
        interface: args.interface.clone(),
        destination: destination.clone(),
        ..CancelMessageRequest::default()
    };
    match args.message {
        MessageSelector::Sequence(sequence) => request.sequence = sequence,
        MessageSelector::Id(id) => request.message_id = id.as_bytes().to_vec().into(),
    }
    let admin = args
        .expected
        .pin_if_given(&global.admin()?, &args.interface);
    let answer = admin.cancel_message(request).await?;
    let name = format!("{} #{}", args.interface, answer.sequence);
    let sentence = match (destination.as_str(), answer.may_have_been_sent) {
        ("", _) => format!("{name} is cancelled and will not be delivered"),
        (to, false) => format!("{name} is cancelled for {to}; it was never sent there"),
        (to, true) => format!("{name} is cancelled for {to}, which may already have received it"),
    };
    let cancelled = admin
        .without_contents()
        .get_message(&args.interface, MessageSelector::Sequence(answer.sequence))
        .await;
    if let Ok(message) = cancelled
        && message.resend_of > 0
    {
        crate::output::note(&format!(
            "this withdraws only a copy of #{}; if an earlier version was delivered, it stays in force",
            message.origin
        ));
    }
    let object = json!({
        "interface": args.interface,
        "sequence": answer.sequence,
        "destination": destination,
        "may_have_been_sent": answer.may_have_been_sent,
    });
    Output::new(global.output).done(&sentence, &object)
}
