//! `ordo resend`: resends, edits or reprocesses messages.

use std::path::PathBuf;

use anyhow::{Result, bail};
use bytes::Bytes;
use ordo_client::proto::{
    Header, MessageEdit, MessagePart, ReadMessageRequest, RepairKind, RepairReason,
};
use ordo_client::{Admin, Reason};
use ordo_operations::browse::MessageListFilter;
use ordo_operations::resend::{
    RepairOptions, RepairPlan, SelectedSequences, last_edited_for, newest_version, time_range_of,
};

use crate::args::{self, Global};
use crate::commands::expected::{ExpectedInstance, ExpectedPlan};
use crate::commands::message::Filters;
use crate::commands::{edit, needs_reader, planned};
use crate::exit::{NotFoundError, UsageError};
use crate::output::Output;
use crate::values;

/// Maximum number of sequences in a `FROM THROUGH` range.
const RANGE_MAX: u64 = 10_000;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The messages get new sequences at the tail, in their original order, and the waiting messages \
                  of their keys move behind them. A message can be resent \
                  only while its payload is kept; see `ordo interface update --keep-payload`.\n\n\
                  Give either sequences, or filters as in `ordo message list`. Filters leave out what an operator has \
                  withdrawn or replaced, and without `--outcome rejected` what is finally rejected. \
                  If more than 200,000 messages match, the command fails and changes nothing. \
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
    /// the given destinations. This also replaces waiting, parked and failed messages. Needs --keep-original on an
    /// interface whose stages replace payloads.
    #[arg(long, requires = "destination")]
    reprocess: bool,
    #[command(flatten)]
    order: planned::OrderArgs,
    /// Edit one delivered or finally rejected message: send it with the payload in this file, or - for standard input. It passes no stage.
    /// Needs the role reader. With --reprocess, it takes the place of the original and passes all stages.
    #[arg(
        long,
        value_name = "FILE",
        requires = "first",
        conflicts_with = "through"
    )]
    payload: Option<PathBuf>,
    /// Send the bytes of --payload unmodified. Otherwise an HL7 message's line ends and byte order mark are treated as by
    /// `ordo produce --hl7-dir`.
    #[arg(long, requires = "payload")]
    raw: bool,
    /// For a multipart order: --payload replaces only the item with this key. The other items are those of the newest
    /// version, and with --reprocess those with which that version entered its first stage.
    #[arg(long, value_name = "KEY", requires = "payload", value_parser = args::not_blank)]
    item: Option<String>,
    /// Edit one delivered message: set this header, or remove it with an empty value. The rest is that of the newest
    /// version.
    #[arg(long, value_name = "NAME=VALUE", value_parser = args::header, requires = "first", conflicts_with = "through")]
    set_header: Vec<Header>,
    /// Edit one delivered message: give it this key, as when the patient was wrong.
    #[arg(long, value_name = "KEY", value_parser = values::key, requires = "first", conflicts_with = "through")]
    set_key: Option<Bytes>,
    /// Complete the interrupted repairs of the interface, of those with the prefix, or of any.
    #[arg(long, conflicts_with_all = ["first", "destination", "repeat_later", "out_of_order", "plan_id"])]
    finish: bool,
    /// Send a receiver that is behind the messages that it has lost, move all waiting ones behind them, and end its hold.
    /// For one destination of the interface, of those with the prefix, or of any.
    #[arg(long, conflicts_with_all = ["first", "reprocess", "repeat_later", "finish"])]
    missing: bool,
    #[command(flatten)]
    filters: Filters,
    /// Show what would be sent and what is left out, without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    expected: ExpectedInstance,
    #[command(flatten)]
    plan: ExpectedPlan,
}

impl Args {
    /// Returns true if the edit reuses the newest version's payload, in whole (no `--payload`) or in part (`--item`).
    fn keeps_payload(&self) -> bool {
        self.payload.is_none() || self.item.is_some()
    }
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let admin = global.admin()?;
    let output = Output::new(global.output);
    let admin = match &args.interface {
        Some(name) => args.expected.pin_if_given(&admin, name),
        None => args.expected.forbid().map(|()| admin)?,
    };
    let interface = args.interface.clone().unwrap_or_default();
    let is_edit = args.payload.is_some() || !args.set_header.is_empty() || args.set_key.is_some();
    if is_edit && args.reprocess && args.payload.is_none() {
        bail!(UsageError(
            "with --reprocess, --set-header and --set-key need --payload".to_owned()
        ));
    }
    let kind = if args.reprocess {
        RepairKind::Reprocess
    } else {
        RepairKind::Resend
    };
    let mut repair = RepairOptions {
        destinations: args.destination.clone(),
        key: args.set_key.clone().unwrap_or_default().into(),
        ..args.order.repair(kind, &args.plan)
    };
    let mut filter = MessageListFilter {
        interface: interface.clone(),
        prefix: args.prefix.clone().unwrap_or_default(),
        ..args.filters.filter()?
    };
    let has_filters = args.filters != Filters::default();
    args.expected.check(&admin, &interface).await?;
    let plan = match (args.first, has_filters) {
        (None, false) if args.missing => {
            if repair.destinations.is_empty() {
                repair.destinations.push("default".to_owned());
            }
            let plan = RepairPlan::missing(&admin, &filter, repair).await?;
            if plan.parts.is_empty() {
                let text = "no receiver is known to be behind at --destination, which is \
                            `default` if omitted; nothing was sent";
                bail!(NotFoundError(text.to_owned()));
            }
            plan
        }
        (None, false) if args.finish => RepairPlan::unfinished(&admin, &filter).await?,
        (Some(first), false) => {
            let through = args.through.unwrap_or(first);
            let last = first.saturating_add(RANGE_MAX - 1);
            if !(first..=last).contains(&through) {
                bail!(UsageError(format!(
                    "THROUGH is {through}; allowed: {first} to {last}, which is at most {RANGE_MAX} sequences"
                )));
            }
            let mut selected = SelectedSequences::of(
                &admin.get_interface(&interface).await?,
                (first..=through).collect(),
            );
            if repair.destinations.is_empty() {
                repair.destinations.push("default".to_owned());
            }
            repair.without_final_rejections = kind == RepairKind::Resend && first != through;
            if is_edit {
                if !args.reprocess {
                    repair.kind = RepairKind::Edit;
                }
                let newest = newest_version(&admin, &interface, first, &repair.destinations);
                let base = newest.await?.unwrap_or(first);
                // An edit that reuses the payload selects the newest version. Otherwise keep the named sequence: the
                // `--payload` file may be based on that sequence, so the plan must warn if a newer version has replaced
                // it.
                if args.keeps_payload() {
                    selected.sequences = vec![base];
                }
                let edit = build_edit(&admin, &args, interface, base, &repair.destinations);
                repair.edit = Some(edit.await?);
            }
            RepairPlan::named(&admin, vec![selected], repair).await?
        }
        (None, true) if !args.finish && !args.missing => {
            if args.filters.has_relative_start()
                && let Some((from, _)) = repair.plan_id.as_deref().and_then(time_range_of)
            {
                filter.accepted_from_ms = from;
            }
            if u128::from(filter.accepted_before_ms) > super::now().as_millis() && args.reprocess {
                crate::output::note(
                    "--before is in the future; messages that are accepted from now on are not repaired",
                );
            }
            RepairPlan::matching(&admin, filter, repair, usize::MAX).await?
        }
        _ => bail!(UsageError(
            "give either sequences, or filters such as --newer-than, or --finish, or --missing"
                .to_owned()
        )),
    };
    let mut outdated = plan.parts.iter().flat_map(|part| &part.response.outdated);
    if is_edit
        && args.keeps_payload()
        && outdated.any(|finding| finding.reason() == RepairReason::Replaced)
    {
        let text = "a destination has a newer version, and this would send the old \
                    payload; use --payload for all of it, or repair that version first";
        bail!(UsageError(text.to_owned()));
    }
    planned::run(&admin, output, plan, args.dry_run).await
}

/// Reads the current contents of message `sequence`, and applies `--payload`, `--item` and `--set-header` to them.
async fn build_edit(
    admin: &Admin,
    args: &Args,
    interface: String,
    sequence: u64,
    destinations: &[String],
) -> Result<MessageEdit> {
    let part = if args.reprocess {
        MessagePart::BeforeStages
    } else {
        MessagePart::Unspecified
    };
    let mut request = ReadMessageRequest {
        interface,
        sequence,
        part: part.into(),
        ..Default::default()
    };
    if !args.reprocess {
        request.destination =
            last_edited_for(admin, &request.interface, sequence, destinations).await?;
    }
    let current = match admin.read_message(request.clone()).await {
        Err(error)
            if error.refusal().reason == Reason::Trimmed
                && !request.destination.is_empty()
                && !args.keeps_payload() =>
        {
            let destination = std::mem::take(&mut request.destination);
            let unedited = admin.read_message(request).await?;
            planned::warn(&[format!(
                "The edit of #{sequence} for {destination} is not kept, so the headers are those from before that edit."
            )]);
            unedited
        }
        current => current?,
    };
    if current.withheld {
        return Err(needs_reader("editing a message"));
    }
    let edit = edit::Edit {
        payload: args.payload.clone(),
        raw: args.raw,
        item: args.item.clone(),
        headers: args.set_header.clone(),
        set_key: None,
        from_original: false,
    };
    edit.apply_to(current.payload, current.headers)
}
