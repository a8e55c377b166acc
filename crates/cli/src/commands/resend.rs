//! `ordo resend`.

use anyhow::{Result, bail};
use ordo_client::Admin;
use ordo_client::proto::ResendMessagesRequest;
use ordo_model::browse::Filter;
use ordo_model::resend::{MESSAGES_MAX, Plan, Selected};
use serde_json::json;

use crate::args::{self, Global};
use crate::commands::expected::{ExpectedInstance, ExpectedPlan};
use crate::commands::message::Filters;
use crate::exit::{NotFound, UsageError};
use crate::output::{self, Output};
use crate::views::overtaken;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The messages get new sequences at the tail, in their original order. A message can be resent \
                  only while its payload is kept; see `ordo interface update --keep-payload`.\n\n\
                  Give either sequences, or filters as in `ordo message list`. If more than 10,000 messages match, \
                  the command fails and changes nothing.\n\n\
                  Examples:\n  \
                  ordo resend LAB 17 --destination lis\n  \
                  ordo resend --prefix ward3/ --newer-than 2h --outcome unacknowledged --dry-run\n  \
                  ordo resend LAB --reprocess --destination lis --from 2026-01-05T08:00Z --before 2026-01-05T09:00Z"
)]
pub struct Args {
    /// The interface's name.
    #[arg(value_parser = args::not_blank, required_unless_present = "prefix")]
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
    /// the given destinations. Needs feature level 5, and --keep-original on an interface whose stages replace payloads.
    #[arg(long, requires = "destination")]
    reprocess: bool,
    #[command(flatten)]
    filters: Filters,
    /// With filters or --reprocess: show what would be sent and what is left out, without changing anything.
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
    let plan = match (args.first, args.filters != Filters::default()) {
        (Some(first), false) if !args.reprocess => {
            return range(&admin, output, &args, interface, first).await;
        }
        (Some(first), false) => {
            let (through, last) = (
                args.through.unwrap_or(first),
                first.saturating_add(u64::from(MESSAGES_MAX) - 1),
            );
            if !(first..=last).contains(&through) {
                bail!(UsageError(format!(
                    "THROUGH is {through}; allowed: {first} to {last}, which is at most {MESSAGES_MAX} sequences"
                )));
            }
            let selected = Selected {
                interface,
                instance: String::new(),
                sequences: (first..=through).collect(),
            };
            Plan::reprocessing(&admin, vec![selected], &args.destination).await?
        }
        (None, true) => {
            let filter = Filter {
                interface,
                prefix: args.prefix.clone().unwrap_or_default(),
                ..args.filters.filter()?
            };
            Plan::matching(
                &admin,
                filter,
                &args.destination,
                args.reprocess,
                usize::MAX,
            )
            .await?
        }
        _ => bail!(UsageError(
            "give either sequences, or filters such as --newer-than".to_owned()
        )),
    };
    planned(&admin, output, &args, plan).await
}

async fn planned(admin: &Admin, output: Output, args: &Args, mut plan: Plan) -> Result<()> {
    let plan_id = plan.id();
    args.plan.check(&plan_id)?;
    if plan.steps.is_empty() {
        plan.omissions().iter().for_each(|it| output::note(it));
        bail!(NotFound(match plan.selected {
            0 => "no message matches; nothing was sent".to_owned(),
            _ => "every selected message was left out; nothing was sent".to_owned(),
        }));
    }
    let (executed, notes) = match args.dry_run {
        true => (Ok(()), plan.warnings()),
        false => (plan.execute(admin).await, plan.omissions()),
    };
    let verb = match (args.dry_run, plan.reprocess) {
        (true, true) => "would reprocess",
        (true, false) => "would resend",
        (false, true) => "reprocessing",
        (false, false) => "resending",
    };
    let mut lines = Vec::from_iter(plan.steps.iter().map(|step| match step.error.as_str() {
        "" => format!("{verb} {}", step.sentence()),
        error => format!("failed: {}: {error}", step.sentence()),
    }));
    let later = plan.steps.iter().map(|it| it.overtaken_by_key).sum();
    lines.extend((later > 0).then(|| overtaken(later)));
    lines.extend(notes);
    let mut object = json!(plan);
    (object["plan_id"], object["dry_run"]) = (json!(plan_id), json!(args.dry_run));
    // A closed pipe must not hide a failure.
    let printed = output.done(&lines.join("\n"), &object);
    executed?;
    if args.dry_run {
        ExpectedPlan::offer(output, &plan_id);
    }
    printed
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
        let text = "--dry-run, --plan-id and several destinations need filters or --reprocess";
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
    let object = json!({
        "interface": interface,
        "destination": destination,
        "first_sequence": first,
        "messages": answer.messages,
        "left_out": left_out,
        "overtaken_by_key": answer.overtaken_by_key,
    });
    output.done(&sentence, &object)
}
