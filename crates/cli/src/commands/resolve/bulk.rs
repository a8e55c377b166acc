//! `ordo resolve --problem`: applies one decision to all holds of a problem.

use anyhow::{Error, Result, bail};
use ordo_client::Admin;
use ordo_client::proto::RepairKind;
use ordo_operations::holds::{HOLDS_MAX, HoldAction, HoldPlan, HoldSelection};
use ordo_wire::units::counted;

use super::Decision;
use crate::args;
use crate::commands::expected::ExpectedPlan;
use crate::commands::held::plan_error;
use crate::commands::planned;
use crate::exit::UsageError;
use crate::output::{self, Output};

/// Maximum number of holds in a dry run's table.
const SHOWN_MAX: usize = 20;
/// Maximum number of exact reasons that a dry run shows for each group of similar reasons.
const EXACT_SHOWN_MAX: usize = 5;

#[derive(Debug, clap::Args)]
pub struct BulkResolveArgs {
    /// Retry or skip all holds of this problem, as shown by `ordo status`, each at the turn or generation that is read
    /// first. For an outage, retry sends the messages that failed in it, and bypass lets the waiting ones fail. If the
    /// problem has final rejections, retry sends them too, and skip dismisses only them. Retry also takes a problem of dead
    /// letters, of late rejections, or of a suspended stage or destination. An interface's
    /// name or --prefix narrows them.
    #[arg(long, value_name = "ID", global = true, value_parser = args::not_blank)]
    problem: Option<String>,
    /// With --problem: only the interfaces whose names start with this prefix.
    #[arg(long, global = true, value_parser = args::not_blank)]
    prefix: Option<String>,
    /// With --problem: only the holds with this reason or exact reason, as shown by --dry-run.
    #[arg(long, value_name = "ID", global = true, value_parser = args::not_blank)]
    reason_id: Option<String>,
    /// With --problem, or to retry or edit a held key: show the effect on order, without changing anything.
    #[arg(long, global = true)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) plan: ExpectedPlan,
}

impl BulkResolveArgs {
    /// Returns true if `--problem`, `--prefix` or `--reason-id` is given, each of which selects many holds.
    pub fn is_given(&self) -> bool {
        self.problem.is_some() || self.prefix.is_some() || self.reason_id.is_some()
    }
}

pub async fn run(admin: &Admin, output: Output, args: super::Args) -> Result<()> {
    let dry_run = args.bulk.dry_run;
    let expected = args.bulk.plan.clone();
    let admin = &match &args.interface {
        Some(name) => args.expected.pin_if_given(admin, name),
        None => args.expected.forbid().map(|()| admin.clone())?,
    };
    let order = args.order;
    let (selection, action) = request(args).map_err(|text| UsageError(text.to_owned()))?;
    if action == HoldAction::Retry {
        let repair = selection.repair(admin, order.repair(RepairKind::Unspecified, &expected));
        if let Some(plan) = repair.await.map_err(plan_error)? {
            return planned::run(admin, output, plan, dry_run).await;
        }
    }
    let holds = selection
        .decidable(admin, action)
        .await
        .map_err(plan_error)?;
    let holds = holds.until_preview(expected.id().as_deref());
    let mut plan = HoldPlan::prepare(admin, holds, action, order.choice()).await?;
    expected.check(&plan.plan_id)?;
    plan.describe_repairs();
    let in_order = plan.check_order(dry_run || expected.is_given());
    if dry_run || expected.is_given() || in_order.is_err() || plan.risks_to_accept().is_empty() {
        planned::warn(&plan.warnings());
    } else {
        planned::confirm(&plan.warnings(), &plan.plan_id).await?;
    }
    if dry_run {
        output.done(&preview(&plan), &plan)?;
        planned::offer(output, &plan.plan_id, in_order);
        return Ok(());
    }
    in_order?;
    let outcome = plan.run(admin, &|| {}).await;
    let printed = output.done(&outcome.sentence(), &outcome);
    if !output.is_json() {
        for failure in &outcome.failures {
            output::note(&format!(
                "{} #{}: {}",
                failure.interface, failure.sequence, failure.error
            ));
        }
    }
    let left = format!("{} may remain", counted(outcome.left(), plan.noun()));
    match outcome.error {
        Some(error) => Err(Error::from(error).context(left)),
        None if plan.omitted > 0 => bail!("{left}: one run takes at most {HOLDS_MAX}"),
        None => printed,
    }
}

/// Validates the combination of options, and converts them to a selection and an action. clap cannot check the
/// combination, because the options may appear before or after the subcommand.
fn request(args: super::Args) -> Result<(HoldSelection, HoldAction), &'static str> {
    let problem = args.bulk.problem;
    let problem_id = problem.ok_or("--prefix, --reason-id and --dry-run need --problem")?;
    let is_of_one = args.sequence.is_some() || args.turn.is_some() || args.destination.is_some();
    if is_of_one || args.key.is_some() || args.generation.is_some() {
        return Err(
            "--problem cannot be combined with a sequence, --destination, --turn, --key or --generation",
        );
    }
    match args.interface.as_deref() {
        Some("") => return Err("the interface's name is empty"),
        Some(_) if args.bulk.prefix.is_some() => {
            return Err("specify either an interface or --prefix");
        }
        _ => {}
    }
    let action = match args.decision {
        Decision::Retry => HoldAction::Retry,
        Decision::Skip => HoldAction::Skip,
        Decision::Bypass => HoldAction::Bypass,
        Decision::Edit(_) => {
            return Err("--problem takes retry, skip or bypass; edit one message at a time");
        }
    };
    let selection = HoldSelection {
        problem_id,
        prefix: args.bulk.prefix.unwrap_or_default(),
        interface: args.interface.unwrap_or_default(),
        reason_id: args.bulk.reason_id.unwrap_or_default(),
    };
    Ok((selection, action))
}

fn preview(plan: &HoldPlan) -> String {
    let count = plan.holds.len();
    let mut sentence = format!(
        "would {} {} in {}, with {} behind them",
        plan.verb(),
        counted(count as u64, plan.noun()),
        counted(plan.interfaces, "interface"),
        counted(plan.behind, "message")
    );
    if count > SHOWN_MAX {
        sentence += &format!("; the first {SHOWN_MAX} are shown, and -o json lists all");
    }
    if plan.omitted > 0 {
        sentence += &format!("; {} more need another run", plan.omitted);
    }
    let reasons = plan
        .reasons
        .iter()
        .flat_map(|reason| reason.rows(EXACT_SHOWN_MAX));
    let parts = [
        ordo_format::table(&plan.holds[..count.min(SHOWN_MAX)]),
        ordo_format::table(&reasons.collect::<Vec<_>>()),
        plan.effects.join("\n"),
        sentence,
    ];
    parts.join("\n\n")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};

    #[test]
    fn a_problem_takes_retry_or_skip_and_no_option_of_a_single_hold() {
        for (words, is_valid) in [
            ("--problem 0a retry", true),
            (
                "skip --problem 0a --prefix in/ --reason-id 1b --dry-run",
                true,
            ),
            ("in/a --problem 0a skip", true),
            ("--problem= retry", false),
            ("--prefix in/ retry", false),
            ("in/a 7 retry --dry-run", false),
            ("in/a 7 --problem 0a retry", false),
            ("in/a --problem 0a --prefix in/ retry", false),
            (" --problem 0a retry", false),
            ("--problem 0a retry --destination lab", false),
            ("--problem 0a edit --header a=b", false),
        ] {
            let line = format!("ordo resolve {words}");
            let is_accepted = match Cli::try_parse_from(line.split(' ')).map(|cli| cli.command) {
                Ok(Command::Resolve(args)) => {
                    !(args.bulk.is_given() || args.bulk.dry_run) || request(args).is_ok()
                }
                _ => false,
            };
            assert_eq!(is_accepted, is_valid, "{words}");
        }
    }
}
