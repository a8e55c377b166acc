//! `ordo resend`.

use std::cell::Cell;
use std::path::PathBuf;
use std::pin::pin;

use anyhow::{Result, anyhow, bail, ensure};
use ordo_cli_support::shutdown::Signals;
use ordo_client::proto::{
    Header, MessageEdit, ReadMessageRequest, RepairKind, RepairReason, ResendMessagesRequest,
};
use ordo_client::{Admin, Reason};
use ordo_model::browse::Filter;
use ordo_model::refused;
use ordo_model::resend::{Plan, Repair, Report, Selected, outdated, time_range_of};
use ordo_wire::status::Failure;
use ordo_wire::units::counted;
use serde_json::json;

use crate::args::{self, Global};
use crate::commands::expected::{ExpectedInstance, ExpectedPlan};
use crate::commands::message::Filters;
use crate::commands::{needs_reader, resolve};
use crate::exit::{NotFound, UsageError};
use crate::output::{self, Output};
use crate::views::overtaken;

/// Most sequences of a range.
const RANGE_MAX: u64 = 10_000;
/// Steps that are printed, apart from JSON.
const STEPS_SHOWN_MAX: usize = 20;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The messages get new sequences at the tail, in their original order. A message can be resent \
                  only while its payload is kept; see `ordo interface update --keep-payload`.\n\n\
                  Give either sequences, or filters as in `ordo message list`. Filters leave out what an operator has \
                  withdrawn or replaced. If more than 200,000 messages match, the command fails and changes nothing. \
                  Repeating the command with its --plan-id continues it, and sends nothing twice."
)]
pub struct Args {
    /// The interface's name.
    #[arg(value_parser = args::not_blank, required_unless_present_any = ["prefix", "finish", "missing"])]
    interface: Option<String>,
    /// The first sequence to resend.
    #[arg(value_name = "FROM", value_parser = clap::value_parser!(u64).range(1..))]
    first: Option<u64>,
    /// The last sequence to resend. Default: the first. The range may cover at most 10,000 sequences.
    through: Option<u64>,
    /// With filters: select the interfaces whose names start with this prefix.
    #[arg(long, value_parser = args::not_blank, conflicts_with = "interface")]
    prefix: Option<String>,
    /// The destination to resend to. Default: `default`, or with filters each one that has accepted the message. With
    /// filters or --reprocess, repeat it for several.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    destination: Vec<String>,
    /// Send the originals through the stages again, whose side effects then happen again. The stages may choose among
    /// the given destinations. From feature level 6 on, this also replaces waiting, parked and failed messages. Needs
    /// feature level 5, and --keep-original on an interface whose stages replace payloads.
    #[arg(long, requires = "destination")]
    reprocess: bool,
    /// Also send the later delivered messages of each affected key again, so that the receiver ends in the right state.
    /// After a message without a key, those are all later ones. Needs feature level 6.
    #[arg(long)]
    repeat_later: bool,
    /// Edit one delivered message: send it with the payload in this file, or - for standard input. It passes no stage.
    /// Needs feature level 6 and the role reader.
    #[arg(long, value_name = "FILE", requires = "first", conflicts_with_all = ["through", "reprocess"])]
    payload: Option<PathBuf>,
    /// Edit one delivered message: set this header, or remove it with an empty value. Other headers are kept.
    #[arg(long, value_name = "NAME=VALUE", value_parser = args::header, requires = "first", conflicts_with_all = ["through", "reprocess"])]
    set_header: Vec<Header>,
    /// Complete the interrupted repairs that hold the interface, those with the prefix, or any. It does not begin the
    /// interfaces that their command had not reached.
    #[arg(long, conflicts_with_all = ["first", "destination", "repeat_later", "plan_id"])]
    finish: bool,
    /// Send a receiver that is behind the messages that it has lost, move all waiting ones behind them, and end its hold.
    /// For one destination of the interface, of those with the prefix, or of any.
    #[arg(long, conflicts_with_all = ["first", "reprocess", "repeat_later", "finish"])]
    missing: bool,
    #[command(flatten)]
    filters: Filters,
    /// Show what would be sent and what is left out, without changing anything. Not for a plain resend of sequences.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    expected: ExpectedInstance,
    #[command(flatten)]
    plan: ExpectedPlan,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let (admin, output) = (global.admin()?, Output::new(global.output));
    let admin = match &args.interface {
        Some(name) => args.expected.on(&admin, name),
        None => args.expected.forbid().map(|()| admin)?,
    };
    let interface = args.interface.clone().unwrap_or_default();
    let is_edit = args.payload.is_some() || !args.set_header.is_empty();
    let mut repair = Repair {
        kind: if args.reprocess {
            RepairKind::Reprocess
        } else {
            RepairKind::Resend
        },
        destinations: args.destination.clone(),
        repeat_later: args.repeat_later,
        edit: MessageEdit::default(),
        plan_id: args.plan.id(),
    };
    let mut filter = Filter {
        interface: interface.clone(),
        prefix: args.prefix.clone().unwrap_or_default(),
        ..args.filters.filter()?
    };
    let plan = match (args.first, args.filters != Filters::default()) {
        (None, false) if args.missing => {
            if repair.destinations.is_empty() {
                repair.destinations.push("default".to_owned());
            }
            Plan::missing(&admin, &filter, repair).await?
        }
        (None, false) if args.finish => Plan::unfinished(&admin, &filter).await?,
        (Some(first), false) if !args.reprocess && !args.repeat_later && !is_edit => {
            return range(&admin, output, &args, interface, first).await;
        }
        (Some(first), false) => {
            let through = args.through.unwrap_or(first);
            let last = first.saturating_add(RANGE_MAX - 1);
            if !(first..=last).contains(&through) {
                bail!(UsageError(format!(
                    "THROUGH is {through}; allowed: {first} to {last}, which is at most {RANGE_MAX} sequences"
                )));
            }
            let selected = Selected::of(
                &admin.get_interface(&interface).await?,
                (first..=through).collect(),
            );
            if repair.destinations.is_empty() {
                repair.destinations.push("default".to_owned());
            }
            if is_edit {
                repair.kind = RepairKind::Edit;
                repair.edit = edited(&admin, &args, interface, first).await?;
            }
            Plan::named(&admin, vec![selected], repair).await?
        }
        (None, true) if !args.finish && !args.missing => {
            if args.filters.has_relative_start()
                && let Some((from, _)) = repair.plan_id.as_deref().and_then(time_range_of)
            {
                filter.accepted_from_ms = from;
            }
            Plan::matching(&admin, filter, repair, usize::MAX).await?
        }
        _ => bail!(UsageError(
            "give either sequences, or filters such as --newer-than, or --finish, or --missing"
                .to_owned()
        )),
    };
    planned(&admin, output, &args, plan).await
}

async fn edited(
    admin: &Admin,
    args: &Args,
    interface: String,
    sequence: u64,
) -> Result<MessageEdit> {
    let there = admin
        .read_message(ReadMessageRequest {
            interface,
            sequence,
            ..Default::default()
        })
        .await?;
    if there.withheld {
        return Err(needs_reader("editing a message"));
    }
    Ok(MessageEdit {
        payload: args
            .payload
            .as_deref()
            .map_or(Ok(there.payload), resolve::read)?,
        headers: resolve::merged(there.headers, args.set_header.clone()),
        from_original: false,
    })
}

async fn planned(admin: &Admin, output: Output, args: &Args, mut plan: Plan) -> Result<()> {
    let not_kept = plan.left_out(|it| it == RepairReason::NotKept);
    let has_nothing = plan.interfaces_left() == 0 && plan.appended_before() == 0 && !args.finish;
    if has_nothing || not_kept > 0 && !args.dry_run && !args.plan.is_given() && args.reprocess {
        plan.findings().iter().for_each(|it| output::note(it));
        bail!(NotFound(match plan.parts.len() {
            0 if args.missing => "no receiver is known to be behind at --destination, which is `default` if omitted; nothing was sent",
            0 => "no message matches; nothing was sent",
            _ if has_nothing => "every selected message was left out; nothing was sent",
            _ => "some originals are not kept, so nothing was sent; to go on without them, confirm a dry run",
        }.to_owned()));
    }
    let mut warnings = plan.parts.iter().flat_map(|it| &it.response.outdated);
    let keeps_payload = args.payload.is_none() && !args.set_header.is_empty();
    if keeps_payload && warnings.any(|it| it.reason() == RepairReason::Replaced) {
        bail!(UsageError(
            "a newer version has replaced this sequence, and --set-header would send the old payload; \
             give the newest sequence, or --payload"
                .to_owned()
        ));
    }
    let executed = if args.dry_run {
        Ok(())
    } else {
        execute(admin, args, &mut plan).await
    };
    let report = plan.report();
    let text = [
        step_lines(args, &report),
        plan.effects(),
        report.warnings.clone(),
    ]
    .concat()
    .join("\n");
    let mut object = json!(report);
    object["dry_run"] = json!(args.dry_run);
    // A closed pipe must not hide a failure.
    let printed = output.done(&text, &object);
    executed?;
    if args.dry_run && !args.finish {
        if !args.repeat_later
            && plan.can_be_continued()
            && report.steps.iter().any(|it| it.out_of_order > 0)
        {
            output::note("to send the later messages again too, add --repeat-later");
        }
        ExpectedPlan::offer(output, &plan.id);
    } else if not_kept > 0 && !args.plan.is_given() {
        bail!(refused(Failure::new(
            Reason::Trimmed,
            format!(
                "not sent, because no longer kept: {}",
                counted(not_kept, "message")
            )
        )));
    }
    printed
}

/// After a first signal, it completes the interfaces that it has begun, so that none stays held.
async fn execute(admin: &Admin, args: &Args, plan: &mut Plan) -> Result<()> {
    let to_continue = if args.finish {
        "repeat the command".to_owned()
    } else {
        format!("repeat the command with --plan-id {}", plan.id)
    };
    let mut signals = Signals::new()?;
    if plan.can_be_continued() && plan.messages() > 1 && !args.plan.is_given() {
        output::note(&format!("if this is interrupted, {to_continue}"));
    }
    let is_interrupted = Cell::new(false);
    let result = {
        let mut work = pin!(plan.execute(admin, args.plan.is_given(), || !is_interrupted.get()));
        loop {
            tokio::select! {
                result = &mut work => break result,
                () = signals.arrived() => {
                    if is_interrupted.replace(true) {
                        return Err(anyhow!("interrupted, and some messages may have been sent; to continue, {to_continue}"));
                    }
                    signals.settled().await;
                    output::note("interrupted: completing the interfaces that are begun; interrupt again to stop at once");
                }
            }
        }
    };
    let left = plan.interfaces_left() as u64;
    let is_stale = result
        .as_ref()
        .is_err_and(|it| it.refusal().reason == Reason::Stale);
    if left > 0 && !is_stale && plan.can_be_continued() {
        output::note(&format!(
            "not finished: {}. Keep their deliveries held; to continue, {to_continue}",
            counted(left, "interface")
        ));
    }
    result?;
    ensure!(left == 0, "interrupted");
    Ok(())
}

/// Failed steps come first.
fn step_lines(args: &Args, report: &Report) -> Vec<String> {
    let verb = match (args.dry_run, report.reprocess) {
        (true, _) if args.finish => "would complete",
        (false, _) if args.finish => "completing",
        (true, true) => "would reprocess",
        (true, false) => "would resend",
        (false, true) => "reprocessing",
        (false, false) => "resending",
    };
    let (done, failed): (Vec<_>, Vec<_>) = report.steps.iter().partition(|it| it.error.is_empty());
    let lines = failed
        .iter()
        .map(|it| format!("failed: {}: {}", it.sentence(), it.error));
    let lines = lines.chain(done.iter().map(|it| format!("{verb} {}", it.sentence())));
    let mut lines = Vec::from_iter(lines.take(STEPS_SHOWN_MAX));
    if report.steps.len() > STEPS_SHOWN_MAX {
        let messages = counted(done.iter().map(|it| it.messages).sum(), "message");
        lines.push(format!(
            "{} more lines are only in -o json; {verb} {messages} in all",
            report.steps.len() - STEPS_SHOWN_MAX
        ));
    }
    if report.sent_before > 0 {
        lines.push(format!(
            "already sent by an earlier run of this plan: {}",
            counted(report.sent_before, "message")
        ));
    } else if lines.is_empty() {
        lines.push("nothing is left to send".to_owned());
    }
    lines
}

/// Resends a range in one call, which nodes of every version have.
async fn range(
    admin: &Admin,
    output: Output,
    args: &Args,
    interface: String,
    from: u64,
) -> Result<()> {
    if args.dry_run || args.plan.is_given() || args.destination.len() > 1 {
        let text = "--dry-run, --plan-id and several destinations need filters, --reprocess, --repeat-later or an edit";
        bail!(UsageError(text.to_owned()));
    }
    let destination = args.destination.first().map_or("default", String::as_str);
    let through = args.through.unwrap_or(from);
    let request = ResendMessagesRequest {
        interface: interface.clone(),
        destination: destination.to_owned(),
        from_sequence: from,
        through_sequence: through,
        sequences: Vec::new(),
    };
    let sequences = (from..=through).take(RANGE_MAX as usize).collect();
    let warnings = outdated(
        admin,
        &interface,
        sequences,
        RepairKind::Resend,
        vec![destination.to_owned()],
    )
    .await;
    let answer = admin.resend_messages(request).await?;
    let first = answer.first_sequence;
    let mut sentence = match answer.messages {
        0 => bail!(NotFound(format!(
            "{interface}: no message in this range was delivered to {destination}; nothing was resent"
        ))),
        1 => format!("{interface}: resending 1 message to {destination} as #{first}"),
        count => format!(
            "{interface}: resending {count} messages to {destination} in order, as #{first} to #{}",
            first + count - 1
        ),
    };
    let left_out = (through.saturating_sub(from) + 1).saturating_sub(answer.messages);
    if left_out > 0 {
        sentence.push_str(&format!(
            "\n{left_out} sequences were left out because they were not delivered to {destination}"
        ));
    }
    if answer.overtaken_by_key > 0 {
        sentence.push_str(&format!("\n{}", overtaken(answer.overtaken_by_key)));
    }
    sentence.extend(warnings.iter().map(|it| format!("\nwarning: {it}")));
    let object = json!({
        "interface": interface,
        "destination": destination,
        "first_sequence": first,
        "messages": answer.messages,
        "left_out": left_out,
        "warnings": warnings,
        "overtaken_by_key": answer.overtaken_by_key,
    });
    output.done(&sentence, &object)
}
