//! `ordo resolve`: retries, skips or edits a failed message, a held key, or all holds of a problem.

mod bulk;
mod key;
mod message;

use anyhow::{Result, bail};
use bytes::Bytes;
use ordo_client::proto::{self, RepairKind};
use ordo_operations::resend::RepairOptions;

use self::key::{held_generation, held_key, resolve_key};
use self::message::BlockingMessage;
use super::edit::Edit;
use super::planned::OrderArgs;
use crate::args::Global;
use crate::commands::expected::ExpectedInstance;
use crate::exit::UsageError;
use crate::output::Output;
use crate::values;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "`ordo held` lists everything that is waiting for an operator, with the command that resolves it. \
                  With --turn or --generation the action is compare-and-set: if another action came first, the \
                  command fails with status 4 and changes nothing."
)]
pub struct Args {
    /// The interface's name. Optional with --problem.
    interface: Option<String>,
    /// Sequence of the message that failed, was rejected, is deferred or is backing off. Not allowed with --key.
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    sequence: Option<u64>,
    /// The destination that rejected the message, or for which the key is held. Omit it for a failure in a stage.
    #[arg(long, value_name = "NAME", global = true)]
    destination: Option<String>,
    /// Act only if the message, or the destination, is still at this turn, as shown by `ordo held`.
    #[arg(long, global = true, value_parser = clap::value_parser!(u32).range(1..))]
    turn: Option<u32>,
    /// Resolve this held key. The action applies to the message that failed; the key's messages are requeued at the
    /// tail, in order.
    #[arg(long, global = true, value_parser = values::key)]
    key: Option<Bytes>,
    /// Act only if the key's hold is still at this generation, as shown by `ordo held`. Default: the current one.
    /// Without --key, this alone identifies the hold, and the role reader is not needed to retry or skip.
    #[arg(long, global = true)]
    generation: Option<u64>,
    #[command(flatten)]
    order: OrderArgs,
    #[command(flatten)]
    bulk: bulk::BulkResolveArgs,
    #[command(flatten)]
    expected: ExpectedInstance,
    #[command(subcommand)]
    decision: Decision,
}

/// Decisions about what failed.
#[derive(Debug, clap::Subcommand)]
pub enum Decision {
    /// Retry the message now.
    #[command(override_usage = "ordo resolve [INTERFACE] [SEQUENCE] retry [OPTIONS]")]
    Retry,
    /// Skip the message. A skip marker takes its place, and its dead letter is kept.
    #[command(override_usage = "ordo resolve [INTERFACE] [SEQUENCE] skip [OPTIONS]")]
    Skip,
    /// Retry the message with a new payload or new headers.
    #[command(override_usage = "ordo resolve [INTERFACE] [SEQUENCE] edit [OPTIONS]")]
    Edit(Edit),
    /// For messages that wait for a failing dependency, but are really bad: try all that the interface has now without
    /// the circuit breaker, so that they can fail.
    #[command(override_usage = "ordo resolve [INTERFACE] [SEQUENCE] bypass [OPTIONS]")]
    Bypass,
}

/// The options for a decision that runs as a repair: the retry or edit of a held key, or an edit that sets a key.
struct RedriveOptions {
    repair: RepairOptions,
    dry_run: bool,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let admin = global.admin()?;
    let output = Output::new(global.output);
    let is_of_one_key = !args.bulk.is_given()
        && args.sequence.is_none()
        && (args.key.is_some() || args.generation.is_some());
    if is_of_one_key && matches!(args.decision, Decision::Bypass) {
        bail!(UsageError(
            "bypass takes a sequence or --problem, not a key".to_owned()
        ));
    }
    let key = match &args.decision {
        Decision::Edit(edit) => edit.set_key.clone(),
        _ => None,
    };
    let is_repair_of_message = !args.bulk.is_given() && args.sequence.is_some() && key.is_some();
    if !(is_of_one_key || is_repair_of_message) || matches!(args.decision, Decision::Skip) {
        if args.bulk.is_given() || args.bulk.dry_run {
            return bulk::run(&admin, output, args).await;
        }
        args.bulk.plan.forbid()?;
    }
    let redrive = RedriveOptions {
        repair: RepairOptions {
            key: key.unwrap_or_default().into(),
            ..args.order.repair(RepairKind::Redrive, &args.bulk.plan)
        },
        dry_run: args.bulk.dry_run,
    };
    let Args {
        interface,
        sequence,
        destination,
        turn,
        key,
        generation,
        decision,
        expected,
        ..
    } = args;
    let missing = || UsageError("specify an interface, or --problem".to_owned());
    let interface = interface.ok_or_else(missing)?;
    let admin = match (sequence, &decision) {
        (Some(_), Decision::Retry | Decision::Skip | Decision::Bypass) => {
            expected.pin_if_given(&admin, &interface)
        }
        _ => expected.pin(&admin, &interface, false).await?,
    };
    if is_of_one_key || is_repair_of_message {
        expected.check(&admin, &interface).await?;
    }
    match (sequence, key) {
        (Some(sequence), None) if generation.is_none() => {
            let message = BlockingMessage {
                interface,
                sequence,
                destination: destination.unwrap_or_default(),
                turn,
            };
            message.resolve(&admin, output, decision, redrive).await
        }
        (None, Some(key)) if turn.is_none() => {
            let destination = destination.as_deref();
            let held =
                held_key(&admin, &interface, &key, destination, generation.is_some()).await?;
            resolve_key(&admin, output, held, generation, decision, redrive).await
        }
        (None, None) if turn.is_none() && generation.is_some() => {
            let held = held_generation(&admin, &interface, generation, destination).await?;
            resolve_key(&admin, output, held, generation, decision, redrive).await
        }
        _ => Err(UsageError(
            "specify either a sequence (optionally with --turn), or --key, --generation or both"
                .to_owned(),
        )
        .into()),
    }
}

fn for_destination(destination: &str) -> String {
    match destination {
        "" => String::new(),
        name => format!(" for {name}"),
    }
}

fn word(decision: proto::Decision) -> String {
    match decision {
        proto::Decision::BypassBreaker => "bypass".to_owned(),
        _ => crate::views::word(decision.as_str_name(), "DECISION_"),
    }
}

impl Decision {
    fn kind(&self) -> proto::Decision {
        match self {
            Self::Retry => proto::Decision::Retry,
            Self::Skip => proto::Decision::Skip,
            Self::Bypass => proto::Decision::BypassBreaker,
            Self::Edit(_) => proto::Decision::Edit,
        }
    }
}

#[cfg(test)]
mod tests {

    use clap::Parser;

    use ordo_client::proto::{Held, ResolveKeyResponse, ResolveMessageResponse};

    use super::key::key_sentence;
    use super::*;
    use crate::cli::{Cli, Command};

    fn parse(line: &str) -> Result<Args, clap::Error> {
        let words = ["ordo", "resolve"].into_iter().chain(line.split(' '));
        match Cli::try_parse_from(words)?.command {
            Command::Resolve(args) => Ok(args),
            _ => panic!("not resolve"),
        }
    }

    #[test]
    fn a_decision_names_a_message_or_a_key_and_options_stand_on_either_side() {
        for line in [
            "RAD 17 retry --destination lab --turn 4",
            "RAD 17 --destination lab --turn 4 retry",
            "RAD --turn 4 17 retry --destination lab",
        ] {
            let args = parse(line).unwrap();
            assert_eq!((args.sequence, args.turn), (Some(17), Some(4)), "{line}");
            assert_eq!(args.destination.as_deref(), Some("lab"), "{line}");
            assert!(matches!(args.decision, Decision::Retry), "{line}");
        }
        for line in [
            "RAD skip --key hex:ff --generation 2",
            "RAD --key hex:ff --generation 2 skip",
        ] {
            let args = parse(line).unwrap();
            assert_eq!((args.sequence, args.generation), (None, Some(2)), "{line}");
            assert_eq!(args.key.as_deref(), Some(&b"\xff"[..]), "{line}");
        }
        let edit = parse("RAD 17 edit --payload fixed.hl7 --header lab=x --turn 4").unwrap();
        assert_eq!(edit.turn, Some(4));
        assert!(matches!(edit.decision, Decision::Edit(edit) if edit.headers.len() == 1));
        for wrong in [
            "RAD 17",
            "RAD 17 edit",
            "RAD 17 retry --payload x",
            "RAD 0 retry",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_output_says_exactly_what_a_decision_did() {
        let describe = |destination: &str, decision, released| {
            let failed = BlockingMessage {
                interface: "RAD".to_owned(),
                sequence: 17,
                destination: destination.to_owned(),
                turn: None,
            };
            failed.sentence(decision, &ResolveMessageResponse { turn: 5, released })
        };
        for (destination, decision, released, said) in [
            ("", proto::Decision::Retry, 0, "is being retried in place"),
            (
                "",
                proto::Decision::Edit,
                0,
                "in place with the new contents",
            ),
            (
                "",
                proto::Decision::Skip,
                0,
                "once everything before it is released",
            ),
            ("", proto::Decision::Skip, 1, "released in its place"),
            ("", proto::Decision::Skip, 12, "through #28"),
            ("lab", proto::Decision::Retry, 0, "resent to lab"),
            ("lab", proto::Decision::Skip, 0, "dead letter for lab"),
        ] {
            let sentence = describe(destination, decision, released);
            assert!(
                sentence.ends_with(said) || sentence.contains("dead letter"),
                "{sentence}"
            );
            assert!(sentence.contains(said), "{sentence}");
        }
        let held = Held {
            sequence: 17,
            key: "4711".into(),
            ..Held::default()
        };
        let describe = |decision, messages| {
            let answer = ResolveKeyResponse {
                first_sequence: 101,
                messages,
            };
            key_sentence("RAD", &held, decision, &answer)
        };
        assert_eq!(
            describe(proto::Decision::Skip, 12),
            "RAD: key 4711 is no longer held: #17 was skipped; 12 messages were requeued at the tail in order, as \
             #101 to #112"
        );
        assert!(
            describe(proto::Decision::Skip, 0)
                .ends_with("#17 was skipped; no other messages were waiting")
        );
    }
}
