//! `ordo repair`: shows, repeats, accepts and abandons open repairs.

use std::time::Duration;

use anyhow::{Result, bail};
use ordo_client::Admin;
use ordo_operations::browse::MessageListFilter;
use ordo_operations::command::{about, option};
use ordo_operations::instance;
use ordo_operations::repairs::{ABANDONED, OpenRepairs};
use ordo_wire::units::counted;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::expected::ExpectedPlan;
use super::planned;
use crate::args::{self, Global};
use crate::exit::{ConflictError, NotFoundError};
use crate::output::{self, Output};
use crate::values;

/// Maximum number of differences between a repair's result and its preview to list in text output.
const SHOWN_MAX: usize = 100;
/// Polling interval of `ordo repair show --wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show the repairs that are unfinished, unchecked or different from their previews. Exits with 4 if there are any.
    Show {
        #[command(flatten)]
        scope: RepairScopeArgs,
        /// First wait at most this long, such as 10m, until no repair awaits its check.
        #[arg(long, value_name = "TIME", value_parser = values::span)]
        wait: Option<Duration>,
    },
    /// Reprocess the messages that differ, and repeat the later ones of their keys.
    Again {
        #[command(flatten)]
        scope: RepairScopeArgs,
        /// Also let the stages choose this destination, besides those that have differences. Repeat it for several.
        #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
        destination: Vec<String>,
        /// Show what would be sent, without changing anything.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        plan: ExpectedPlan,
    },
    /// Accept the differences that `ordo repair show` has listed. The repair then no longer holds their destinations.
    Accept {
        #[command(flatten)]
        scope: RepairScopeArgs,
        /// The id that `ordo repair show` has printed for the same interfaces. If the differences have changed since, the
        /// command fails with status 4.
        #[arg(long, value_name = "ID", value_parser = args::not_blank)]
        plan_id: String,
    },
    /// Give up what is left of an unfinished repair. To continue it instead, use `ordo resend --finish`.
    Abandon {
        #[command(flatten)]
        scope: RepairScopeArgs,
        /// The repair's id, as `ordo repair show` prints it.
        #[arg(long, value_name = "ID", value_parser = args::not_blank)]
        id: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct RepairScopeArgs {
    /// The interface's name. Default: all interfaces.
    #[arg(value_parser = args::not_blank)]
    pub interface: Option<String>,
    /// Select the interfaces whose names start with this prefix.
    #[arg(long, value_parser = args::not_blank, conflicts_with = "interface")]
    pub prefix: Option<String>,
}

impl RepairScopeArgs {
    fn filter(&self) -> MessageListFilter {
        MessageListFilter {
            interface: self.interface.clone().unwrap_or_default(),
            prefix: self.prefix.clone().unwrap_or_default(),
            ..MessageListFilter::default()
        }
    }

    fn command(&self, command: &str, options: &str) -> String {
        match &self.interface {
            Some(interface) => about(command, interface, "", options),
            None => format!(
                "ordo {command}{}{options}",
                option("prefix", self.prefix.as_deref().unwrap_or_default())
            ),
        }
    }
}

pub async fn run(global: &Global, command: Command) -> Result<()> {
    let admin = global.admin()?;
    let output = Output::new(global.output);
    let (Command::Show { scope, .. }
    | Command::Again { scope, .. }
    | Command::Accept { scope, .. }
    | Command::Abandon { scope, .. }) = &command;
    let filter = scope.filter();
    let mut open = OpenRepairs::read(&admin, &filter).await?;
    match &command {
        Command::Show { wait, .. } => {
            let began = Instant::now();
            while open.unchecked() > 0 && wait.is_some_and(|wait| began.elapsed() < wait) {
                sleep(POLL_INTERVAL).await;
                open = OpenRepairs::read(&admin, &filter).await?;
            }
            if open.interfaces.is_empty() {
                open.add_last(&admin, &filter).await?;
                let mut text = "no repair is open".to_owned();
                if let Some(last) = &open.last {
                    text += &format!("\n{}", last.sentence);
                    if !last.warning.is_empty() {
                        text += &format!("\nwarning: {}", last.warning);
                    }
                }
                return output.done(&text, &open);
            }
            // Ignore any print error: a closed pipe counts as success and would hide the exit status.
            let _ = output.done(&lines(&open, scope).join("\n"), &open);
            bail!(ConflictError(format!(
                "a repair is open on {}",
                counted(open.interfaces.len() as u64, "interface")
            )))
        }
        Command::Again {
            destination,
            dry_run,
            plan,
            ..
        } => {
            let plan = open
                .plan_reprocessing(&admin, &filter, destination.clone(), plan.id())
                .await?;
            if open.unchecked() > 0 {
                output::note(&format!(
                    "left out, because their result is not checked yet: {}",
                    counted(open.unchecked(), "interface")
                ));
            }
            if open.difference_count() > 0 && plan.messages() == 0 {
                output::note(
                    "reprocessing cannot settle these differences. Resolve any held key that they wait for. Otherwise \
                     send what is needed with `ordo resend`, and accept what remains",
                );
            }
            planned::run(&admin, output, plan, *dry_run).await
        }
        Command::Accept { plan_id, .. } => {
            if open.interfaces.is_empty() {
                bail!(NotFoundError("no repair is open".to_owned()));
            }
            if instance::check_plan(Some(plan_id), &open.plan_id).is_err()
                || open.difference_count() == 0
            {
                bail!(ConflictError(format!(
                    "the differences are not those of this --plan-id, so none was accepted; see `{}`",
                    scope.command("repair show", "")
                )));
            }
            let interfaces = open.accept(&admin).await?;
            let text = format!(
                "accepted {} on {}",
                counted(open.difference_count(), "difference"),
                counted(interfaces, "interface")
            );
            output.done(
                &text,
                &json!({ "accepted": open.difference_count(), "interfaces": interfaces }),
            )
        }
        Command::Abandon { id, .. } => {
            let interfaces = open.abandon(&admin, id).await?;
            if interfaces == 0 {
                bail!(NotFoundError(format!(
                    "no selected interface has the unfinished repair {id:?}"
                )));
            }
            let text = format!(
                "abandoned the repair on {}\n{ABANDONED}",
                counted(interfaces, "interface")
            );
            output.done(&text, &json!({ "id": id, "interfaces": interfaces }))
        }
    }
}

/// Prints the open repairs if any of them still holds a destination. Called after `ordo delivery resume`, to explain
/// why delivery stays stopped. Errors are ignored, because the resume itself has succeeded.
pub async fn note_holds(admin: &Admin, scope: &RepairScopeArgs) {
    if let Ok(open) = OpenRepairs::read(admin, &scope.filter()).await
        && open.interfaces.iter().any(|repair| !repair.held.is_empty())
    {
        output::note("a repair still holds deliveries:");
        for line in lines(&open, scope) {
            output::note(&line);
        }
    }
}

fn lines(open: &OpenRepairs, scope: &RepairScopeArgs) -> Vec<String> {
    let mut lines = Vec::new();
    for unfinished in open.progress() {
        lines.push(unfinished.sentence);
        if unfinished.can_continue {
            lines.push(format!(
                "  to continue it: {}",
                scope.command("resend", " --finish")
            ));
        }
        lines.push(format!(
            "  to abandon it: {}",
            scope.command("repair abandon", &option("id", &unfinished.id))
        ));
    }
    if open.unchecked() > 0 {
        lines.push(format!(
            "The result on {} is checked once the copies have passed their stages.",
            counted(open.unchecked(), "interface")
        ));
    }
    let mut unlisted = open.difference_count();
    for (repair, difference) in open.differences().take(SHOWN_MAX) {
        let state = if repair.held.contains(&difference.destination) {
            "held"
        } else {
            "not held"
        };
        lines.push(format!(
            "{} ({state}): {}",
            repair.interface, difference.sentence
        ));
        unlisted = unlisted.saturating_sub(1);
    }
    if unlisted > 0 {
        lines.push(format!(
            "and {unlisted} more; `-o json` lists up to 1,000 for each interface"
        ));
    }
    if open.difference_count() > 0 {
        lines.push(format!(
            "  once the cause is fixed: {}",
            scope.command("repair again", " --dry-run")
        ));
        lines.push(format!(
            "  to accept them all: {}",
            scope.command("repair accept", &option("plan-id", &open.plan_id))
        ));
    }
    lines
}
