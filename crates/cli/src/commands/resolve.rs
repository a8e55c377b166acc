//! `ordo resolve`.

mod bulk;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use bytes::Bytes;
use ordo_client::proto::{
    Header, Held, Message, MessageEdit, ResolveKeyRequest, ResolveKeyResponse,
    ResolveMessageRequest, ResolveMessageResponse,
};
use ordo_client::{Admin, MessageSelector, proto};
use ordo_model::dead_letters::{PARKED_KEEP_RESULTS, from_original};
use ordo_model::resend::RepairPlan;
use serde_json::json;

use super::dlq::in_order::{self, InOrder};
use super::{needs_reader, planned};
use crate::args::{self, Global};
use crate::commands::expected::ExpectedInstance;
use crate::exit::{Conflict, NotFound, UsageError};
use crate::input;
use crate::output::Output;
use crate::values::{self, key_text};
use crate::views::{is_key_withheld, is_of_key};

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
    /// To retry or edit a held key: also send the later delivered messages of the key again. The output is then that of
    /// `ordo resend`, as with --dry-run and --plan-id. Needs feature level 7.
    #[arg(long, global = true)]
    repeat_later: bool,
    #[command(flatten)]
    bulk: bulk::Bulk,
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
    /// the circuit breaker, so that they can fail. Needs feature level 8.
    #[command(override_usage = "ordo resolve [INTERFACE] [SEQUENCE] bypass [OPTIONS]")]
    Bypass,
}

/// New contents. What is not given stays as it is; for a destination, as the message itself has it.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = true)]
pub struct Edit {
    /// File that contains the new payload, or - for standard input. Required for a message that is blocking a
    /// destination; otherwise the payload is unchanged by default.
    #[arg(long, value_name = "FILE")]
    payload: Option<PathBuf>,
    /// Set this header; an empty value removes it. Other headers are kept.
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = args::header)]
    headers: Vec<Header>,
    /// Use the payload and headers as they were ingested, and begin again at the first stage. Not for a message that is
    /// blocking a destination. Needs feature level 5, but not the role reader.
    #[arg(long, conflicts_with_all = ["payload", "headers"])]
    from_original: bool,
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
    if !is_of_one_key || matches!(args.decision, Decision::Skip) {
        if args.repeat_later {
            bail!(UsageError(
                "--repeat-later is for the retry or edit of one held key".to_owned()
            ));
        }
        if args.bulk.is_given() || args.bulk.dry_run {
            return bulk::run(&admin, output, args).await;
        }
        args.bulk.plan.forbid()?;
    }
    let in_order = InOrder {
        repeat_later: args.repeat_later,
        dry_run: args.bulk.dry_run,
        plan: &args.bulk.plan,
        key: None,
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
            expected.on(&admin, &interface)
        }
        _ => expected.pin(&admin, &interface, false).await?,
    };
    if in_order.is_wanted() {
        expected.check(&admin, &interface).await?;
    }
    match (sequence, key) {
        (Some(sequence), None) if generation.is_none() => {
            let message = Failed {
                interface,
                sequence,
                destination: destination.unwrap_or_default(),
                turn,
            };
            message.resolve(&admin, output, decision).await
        }
        (None, Some(key)) if turn.is_none() => {
            let destination = destination.as_deref();
            let held =
                held_key(&admin, &interface, &key, destination, generation.is_some()).await?;
            resolve_key(&admin, output, held, generation, decision, in_order).await
        }
        (None, None) if turn.is_none() && generation.is_some() => {
            let held = held_generation(&admin, &interface, generation, destination).await?;
            resolve_key(&admin, output, held, generation, decision, in_order).await
        }
        _ => Err(UsageError(
            "specify either a sequence (optionally with --turn), or --key, --generation or both"
                .to_owned(),
        )
        .into()),
    }
}

/// A message that failed, or that the receiver of a destination refused.
pub struct Failed {
    /// The interface's name.
    pub interface: String,
    /// Its sequence.
    pub sequence: u64,
    /// Empty for one that failed in a stage.
    pub destination: String,
    /// Its turn, or the destination's, if it is known.
    pub turn: Option<u32>,
}

impl Failed {
    /// Carries out a decision and says what it did.
    async fn resolve(mut self, admin: &Admin, output: Output, decision: Decision) -> Result<()> {
        let kind = decision.kind();
        let edit = match decision {
            Decision::Edit(edit) => Some(self.edited(admin, edit).await?),
            Decision::Retry | Decision::Skip | Decision::Bypass => None,
        };
        let request = ResolveMessageRequest {
            interface: self.interface.clone(),
            sequence: self.sequence,
            destination: self.destination.clone(),
            turn: self.turn.unwrap_or(0),
            decision: kind.into(),
            edit,
        };
        let answer = admin.resolve_message(request).await?;
        let object = json!({
            "interface": self.interface,
            "sequence": self.sequence,
            "destination": self.destination,
            "decision": word(kind),
            "turn": answer.turn,
            "released": answer.released,
        });
        output.done(&self.sentence(kind, &answer), &object)
    }

    /// The contents after an edit. Also notes the turn, so that no concurrent change by another operator is lost.
    async fn edited(&mut self, admin: &Admin, edit: Edit) -> Result<MessageEdit> {
        if edit.from_original {
            let selected =
                in_order::one(admin, &self.interface, self.sequence, &self.destination).await?;
            planned::confirm(
                &RepairPlan::of_plain_redrive(admin, vec![selected], true)
                    .await?
                    .risks(),
            )
            .await?;
            return Ok(from_original());
        }
        let selector = MessageSelector::Sequence(self.sequence);
        let answer = admin
            .get_message_response(&self.interface, selector)
            .await?;
        if answer.withheld {
            return Err(needs_reader("editing a message"));
        }
        let message = answer.message.unwrap_or_default();
        self.turn = self.turn.or_else(|| self.turn_in(&message));
        if self.destination.is_empty() {
            return edited_dead_letter(admin, &self.interface, self.sequence, "", edit).await;
        }
        let needed = "--payload is required: the rejected message is not a dead letter yet, so its payload can't \
                      be read";
        let payload = edit
            .payload
            .as_deref()
            .ok_or_else(|| UsageError(needed.to_owned()))?;
        Ok(MessageEdit {
            payload: read(payload)?,
            headers: merged(message.headers, edit.headers),
            from_original: false,
        })
    }

    fn turn_in(&self, message: &Message) -> Option<u32> {
        let at = message
            .waiting
            .iter()
            .find(|at| at.name == self.destination);
        match self.destination.as_str() {
            "" => Some(message.turn),
            _ => at.map(|at| at.turn),
        }
    }

    /// Says exactly what a decision did.
    pub fn sentence(&self, decision: proto::Decision, answer: &ResolveMessageResponse) -> String {
        let Self {
            interface,
            sequence,
            destination,
            ..
        } = self;
        let contents = match decision {
            proto::Decision::Edit => " with the new contents",
            _ => "",
        };
        match (decision, destination.as_str(), answer.released) {
            (proto::Decision::BypassBreaker, destination, _) => format!(
                "{interface} #{sequence} and the other waiting messages are being tried{} without the circuit breaker",
                for_destination(destination)
            ),
            (proto::Decision::Skip, "", 0) => format!(
                "{interface} #{sequence} was skipped: a skip marker takes its place once everything before it is released"
            ),
            (proto::Decision::Skip, "", 1) => {
                format!(
                    "{interface} #{sequence} was skipped: a skip marker is released in its place"
                )
            }
            (proto::Decision::Skip, "", released) => format!(
                "{interface} #{sequence} was skipped: a skip marker is released in its place, followed by the \
                 messages through #{}",
                sequence + released - 1
            ),
            (proto::Decision::Skip, destination, _) => format!(
                "{interface} #{sequence} is a dead letter for {destination}; delivery continues unless something else holds it"
            ),
            (_, "", _) => {
                format!("{interface} #{sequence} is being retried in place{contents}")
            }
            (_, destination, _) => {
                format!("{interface} #{sequence} is being resent to {destination}{contents}")
            }
        }
    }
}

async fn resolve_key(
    admin: &Admin,
    output: Output,
    held: Held,
    generation: Option<u64>,
    decision: Decision,
    in_order: InOrder<'_>,
) -> Result<()> {
    let Held {
        interface,
        key,
        destination,
        ..
    } = &held;
    let kind = decision.kind();
    let edit = match decision {
        Decision::Edit(edit) => {
            Some(edited_dead_letter(admin, interface, held.sequence, destination, edit).await?)
        }
        Decision::Retry | Decision::Skip | Decision::Bypass => None,
    };
    let is_from_original = edit.as_ref().is_some_and(|edit| edit.from_original);
    if held.behind > 0 && is_from_original {
        planned::warn(&[PARKED_KEEP_RESULTS.to_owned()]);
    }
    if held.sequence == 0 && in_order.is_wanted() {
        bail!(Conflict(
            "this hold has only parked messages left; retry it without \
             --repeat-later, --dry-run and --plan-id"
                .to_owned()
        ));
    }
    if kind != proto::Decision::Skip && held.sequence > 0 {
        let selected = in_order::one(admin, interface, held.sequence, destination).await?;
        if in_order.is_wanted() {
            if generation.is_some_and(|given| given != held.generation) {
                bail!(Conflict(format!(
                    "the hold is now at generation {}; see `ordo held`",
                    held.generation
                )));
            }
            return in_order.run(admin, output, selected, edit).await;
        }
        planned::confirm(
            &RepairPlan::of_plain_redrive(admin, vec![selected], is_from_original)
                .await?
                .risks(),
        )
        .await?;
    }
    let request = ResolveKeyRequest {
        interface: interface.to_owned(),
        key: key.clone(),
        generation: generation.unwrap_or(held.generation),
        decision: kind.into(),
        edit,
        destination: destination.clone(),
    };
    let answer = admin.resolve_key(request).await?;
    let object = json!({
        "interface": interface,
        "key": key_text(key),
        "withheld": is_key_withheld(&held),
        "destination": destination,
        "decision": word(kind),
        "first_sequence": answer.first_sequence,
        "messages": answer.messages,
    });
    output.done(&key_sentence(interface, &held, kind, &answer), &object)
}

/// Finds the present hold of a key. Without a destination that is the hold of a stage failure or, unless a generation
/// identifies a particular hold, the key's only one.
async fn held_key(
    admin: &Admin,
    interface: &str,
    key: &Bytes,
    destination: Option<&str>,
    has_generation: bool,
) -> Result<Held> {
    let mut holds = admin.all_held(interface).await?;
    holds.retain(|held| held.interface == interface);
    if holds.iter().any(is_key_withheld) {
        return Err(needs_reader("resolving by --key instead of --generation"));
    }
    holds.retain(|held| held.key == *key);
    let named = holds
        .iter()
        .find(|held| held.destination == destination.unwrap_or_default());
    let key = key_text(key);
    match (named, &holds[..]) {
        (Some(held), _) => Ok(held.clone()),
        (None, [only]) if destination.is_none() && !has_generation => Ok(only.clone()),
        (None, [_, ..]) if destination.is_none() => {
            let names: Vec<_> = holds.iter().map(|held| held.destination.as_str()).collect();
            bail!(UsageError(format!(
                "key {key} is held for one or more destinations; choose one of {} with --destination",
                names.join(", ")
            )))
        }
        (None, _) => bail!(NotFound(format!(
            "{interface}: key {key} is not held{}",
            for_destination(destination.unwrap_or_default())
        ))),
    }
}

/// Finds the hold of a key by its generation, which is unique within the interface.
async fn held_generation(
    admin: &Admin,
    interface: &str,
    generation: Option<u64>,
    destination: Option<String>,
) -> Result<Held> {
    let is_meant = |held: &Held| {
        let is_at_destination = destination
            .as_ref()
            .is_none_or(|name| *name == held.destination);
        held.interface == interface
            && is_of_key(held)
            && Some(held.generation) == generation
            && is_at_destination
    };
    let found = admin.all_held(interface).await?.into_iter().find(is_meant);
    let missing = || {
        NotFound(format!(
            "{interface}: no key is held at this generation; see `ordo held`"
        ))
    };
    Ok(found.ok_or_else(missing)?)
}

fn for_destination(destination: &str) -> String {
    match destination {
        "" => String::new(),
        name => format!(" for {name}"),
    }
}

/// Says exactly what a decision about a key did.
pub fn key_sentence(
    interface: &str,
    held: &Held,
    decision: proto::Decision,
    answer: &ResolveKeyResponse,
) -> String {
    let first = answer.first_sequence;
    let failed = held.sequence;
    let about = match decision {
        proto::Decision::Skip => format!("#{failed} was skipped"),
        proto::Decision::Edit => format!("#{failed} is being retried with the new contents"),
        _ => format!("#{failed} is being retried"),
    };
    let entered = match answer.messages {
        0 => "no other messages were waiting".to_owned(),
        1 => format!("1 message was requeued at the tail as #{first}"),
        count => format!(
            "{count} messages were requeued at the tail in order, as #{first} to #{}",
            first + count - 1
        ),
    };
    let key = if is_key_withheld(held) {
        format!("of #{failed}")
    } else {
        key_text(&held.key)
    };
    let destination = for_destination(&held.destination);
    format!("{interface}: key {key} is no longer held{destination}: {about}; {entered}")
}

/// The contents of a dead letter after an edit.
pub async fn edited_dead_letter(
    admin: &Admin,
    interface: &str,
    sequence: u64,
    destination: &str,
    edit: Edit,
) -> Result<MessageEdit> {
    if edit.from_original {
        return Ok(from_original());
    }
    let found = admin
        .get_dead_letter(interface, sequence, destination)
        .await?;
    if found.withheld {
        return Err(needs_reader("editing a message"));
    }
    Ok(MessageEdit {
        payload: edit.payload.as_deref().map_or(Ok(found.payload), read)?,
        headers: merged(found.headers, edit.headers),
        from_original: false,
    })
}

/// Reads a new payload. An empty one usually means that the command before it in a pipeline failed.
pub fn read(path: &Path) -> Result<Bytes> {
    let payload = input::payload(path)?;
    if payload.is_empty() && path != Path::new("/dev/null") {
        bail!(UsageError(format!(
            "--payload {} is empty; to set an empty payload, use --payload /dev/null",
            path.display()
        )));
    }
    Ok(payload)
}

/// Sets headers by their names; an empty value removes one.
pub fn merged(mut headers: Vec<Header>, changes: Vec<Header>) -> Vec<Header> {
    for change in changes {
        headers.retain(|header| header.name != change.name);
        if !change.value.is_empty() {
            headers.push(change);
        }
    }
    headers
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
            let failed = Failed {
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
            describe(proto::Decision::Retry, 12),
            "RAD: key 4711 is no longer held: #17 is being retried; 12 messages were requeued at the tail in \
             order, as #101 to #112"
        );
        assert!(
            describe(proto::Decision::Skip, 0)
                .ends_with("#17 was skipped; no other messages were waiting")
        );
    }

    #[test]
    fn headers_that_an_edit_does_not_name_stay() {
        let header = |text: &str| args::header(text).unwrap();
        let old = vec![header("lab=a"), header("ward=3"), header("old=1")];
        let new = merged(old, vec![header("lab=b"), header("old=")]);
        assert_eq!(new, [header("ward=3"), header("lab=b")]);
    }
}
