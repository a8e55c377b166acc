//! `ordo delivery received`: records that a receiver already has all messages up to a sequence, so that they are not
//! sent.

use anyhow::{Error, Result, bail};
use clap::ArgGroup;
use ordo_client::proto::{DestinationState, FindMessagesRequest, Header};
use ordo_client::{Admin, CallError, Reason};
use ordo_operations::behind::Behind;
use ordo_operations::refused;
use ordo_wire::status::Failure;
use serde_json::json;

use super::ahead;
use super::passed_over::PassedOverMessages;
use crate::args;
use crate::commands::expected::{ExpectedInstance, ExpectedPlan};
use crate::commands::message::find_messages;
use crate::exit::{ConflictError, NotFoundError, UsageError};
use crate::output::{Output, note};
use crate::views::InterfaceSelector;

/// The message header in which a gateway stores the HL7 control id.
pub(super) const CONTROL_ID: &str = "MSH-10";
/// Maximum number of sequences to list in the error for an ambiguous control id.
const LISTED_MAX: u32 = 10;

#[derive(Debug, clap::Args)]
#[command(
    group(ArgGroup::new("interfaces").required(true).args(["interface", "prefix", "all"])),
    group(ArgGroup::new("last").required(true).args(["through", "control_id", "ahead"]))
)]
pub struct Args {
    /// The interface's name.
    #[arg(value_parser = args::not_blank)]
    interface: Option<String>,
    /// With --ahead: the interfaces whose names start with this prefix.
    #[arg(long, value_parser = args::not_blank, conflicts_with_all = ["through", "control_id"])]
    prefix: Option<String>,
    /// With --ahead: all interfaces.
    #[arg(long, conflicts_with_all = ["through", "control_id"])]
    all: bool,
    /// The destination's name.
    #[arg(long, value_name = "NAME", default_value = "default", value_parser = args::not_blank)]
    destination: String,
    /// The last sequence that the receiver has, at most the interface's last one.
    #[arg(long, value_name = "SEQUENCE")]
    through: Option<u64>,
    /// The control id (MSH-10) of the last message that the receiver has. The search needs the role reader.
    #[arg(long, value_name = "ID", value_parser = args::not_blank)]
    control_id: Option<String>,
    /// For every receiver that is ahead, at any destination, use the sequence that `ordo held` suggests: the last
    /// message that it saw and the cluster still has. A receiver whose position is from another restore, a revert or a
    /// clone keeps its position hold, and
    /// the exit status is then 4.
    #[arg(long, conflicts_with = "destination")]
    ahead: bool,
    /// Change nothing. Name the messages from after the restore that would not be sent, or with --ahead count the
    /// receivers.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    expected: ExpectedInstance,
    #[command(flatten)]
    plan: ExpectedPlan,
}

pub async fn run(admin: &Admin, output: Output, args: Args) -> Result<()> {
    let selection = match &args.interface {
        Some(name) => InterfaceSelector::Name(name),
        None => InterfaceSelector::Prefix(args.prefix.as_deref().unwrap_or_default()),
    };
    let (InterfaceSelector::Name(interface), false) = (selection, args.ahead) else {
        let admin = match selection {
            InterfaceSelector::Name(name) => args.expected.pin_if_given(admin, name),
            InterfaceSelector::Prefix(_) => args.expected.forbid().map(|()| admin.clone())?,
        };
        return ahead::run(&admin, output, selection, &args.plan, args.dry_run).await;
    };
    args.plan.forbid()?;
    let admin = &args.expected.pin(admin, interface, false).await?;
    let destination = &args.destination;
    let is_named = args.control_id.is_some();
    let through = match args.through {
        Some(through) => through,
        None => sequence_of(admin, interface, args.control_id.unwrap_or_default()).await?,
    };
    let before = admin.get_interface(interface).await?;
    let mut destinations = before.destinations.iter();
    let Some(state) = destinations.find(|it| it.name == *destination) else {
        let text = format!("{interface:?} has no destination {destination:?}");
        bail!(refused(Failure::new(Reason::UnknownDestination, text)));
    };
    if through > before.last_sequence {
        let last = before.last_sequence;
        let text = format!("sequence {through} is not known; the last one is {last}");
        bail!(refused(Failure::new(Reason::UnknownMessage, text)));
    }
    let passed =
        PassedOverMessages::find(admin, &before, state.checkpoint, through, is_named).await?;
    if let Some(warning) = passed.warning(destination) {
        note(&warning);
    }
    let (text, state) = if args.dry_run {
        let text = format!(
            "{interface}: {destination} would count as having everything through #{through}; nothing was changed"
        );
        (text, state.clone())
    } else {
        let state = admin.mark_received(interface, destination, through).await?;
        (sentence(interface, &state), state)
    };
    let object = json!({
        "interface": interface,
        "destination": destination,
        "through": through,
        "checkpoint": state.checkpoint,
        "received_through": state.received_through,
        "dry_run": args.dry_run,
        "passed_over": passed.count,
        "passed_over_sequences": passed.sequences(),
    });
    output.done(&text, &object)
}

fn sentence(interface: &str, state: &DestinationState) -> String {
    if let Some(behind) = state.behind {
        return format!(
            "{interface}: {} stays held, because {}",
            state.name,
            Behind::from(behind).sentence()
        );
    }
    let through = state.checkpoint.max(state.received_through);
    format!(
        "{interface}: {} counts as having everything through #{through}; the next message it gets is #{}",
        state.name,
        through + 1
    )
}

/// Returns the sequence of the single message with this HL7 control id. Error messages omit the id, because it counts
/// as message contents.
async fn sequence_of(admin: &Admin, interface: &str, control_id: String) -> Result<u64> {
    let request = FindMessagesRequest {
        interface: interface.to_owned(),
        header: Some(Header {
            name: CONTROL_ID.to_owned(),
            value: control_id,
        }),
        limit: LISTED_MAX,
        ..FindMessagesRequest::default()
    };
    let (messages, more) = find_messages(admin, request)
        .await
        .map_err(explain_missing_index)?;
    let sequences: Vec<u64> = messages.iter().map(|message| message.sequence).collect();
    require_single_match(interface, &sequences, more.is_some())
}

fn explain_missing_index(error: Error) -> Error {
    let refusal = error.downcast_ref::<CallError>().map(CallError::refusal);
    if !refusal.is_some_and(|refusal| {
        refusal
            .fields
            .iter()
            .any(|violation| violation.field == "header.name")
    }) {
        return error;
    }
    let text = format!(
        "--control-id needs an interface that indexes the header {CONTROL_ID}, and this one does not; find the \
         message by key or time with `ordo message find`, and give its sequence with --through"
    );
    UsageError(text).into()
}

fn require_single_match(interface: &str, sequences: &[u64], more: bool) -> Result<u64> {
    match sequences {
        [] => bail!(NotFoundError(format!(
            "no indexed message of {interface:?} has this control id. If the restore lost it, release ingest, have \
             the sender resend, and repeat this command before you release delivery. Otherwise give its sequence \
             with --through"
        ))),
        [sequence] if !more => Ok(*sequence),
        _ => {
            let listed: Vec<String> = sequences.iter().map(u64::to_string).collect();
            bail!(ConflictError(format!(
                "several messages of {interface:?} have this control id: sequences {}{}; compare them with `ordo \
                 message show`, and give the right one with --through",
                listed.join(", "),
                if more { " and more" } else { "" }
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use ordo_client::Refusal;

    use super::*;
    use crate::cli::Cli;
    use crate::exit::Exit;

    #[test]
    fn several_interfaces_need_ahead() {
        for (words, is_valid) in [
            ("rad --through 1 --destination pacs", true),
            ("rad --ahead", true),
            ("--all --ahead --dry-run", true),
            ("--prefix lab/ --ahead", true),
            ("--ahead", false),
            ("--all", false),
            ("--prefix= --ahead", false),
            ("rad --all --ahead", false),
            ("--all --through 1", false),
            ("--prefix lab/ --control-id 1", false),
            ("rad --through 1 --dry-run", true),
            ("rad --through 1 --ahead", false),
            ("rad --ahead --destination pacs", false),
        ] {
            let line = format!("ordo delivery received {words}");
            let parsed = Cli::try_parse_from(line.split(' '));
            assert_eq!(parsed.is_ok(), is_valid, "{words}");
        }
    }

    #[test]
    fn a_control_id_must_belong_to_exactly_one_message() {
        let only = |sequences: &[u64], more| {
            require_single_match("rad", sequences, more)
                .map_err(|error| (Exit::of(&error), error.to_string()))
        };
        assert_eq!(only(&[7], false), Ok(7));
        assert!(
            matches!(only(&[], false), Err((Exit::NotFound, text)) if text.contains("--through"))
        );
        assert!(
            matches!(only(&[7, 9], false), Err((Exit::Conflict, text)) if text.contains("sequences 7, 9;"))
        );
        assert!(matches!(only(&[7], true), Err((Exit::Conflict, _))));
    }

    #[test]
    fn only_the_refusal_for_a_header_that_is_not_indexed_is_replaced() {
        let explained = |field| {
            let refusal = Refusal::from(Failure::field(field, "from the node").to_status());
            explain_missing_index(CallError::Refused(Box::new(refusal)).into()).to_string()
        };
        assert!(explained("header.name").contains("--through"));
        assert!(explained("interface").contains("from the node"));
    }

    #[test]
    fn the_result_names_the_next_message_whether_or_not_the_checkpoint_has_moved() {
        for (checkpoint, received_through) in [(9, 0), (4, 9)] {
            let state = DestinationState {
                checkpoint,
                received_through,
                ..Default::default()
            };
            assert!(sentence("rad", &state).ends_with("#9; the next message it gets is #10"));
        }
    }
}
