//! `ordo delivery resume`: ends the holds and suspensions of destinations.

use anyhow::{Result, bail};
use clap::ArgGroup;
use ordo_client::Admin;
use ordo_client::proto::DestinationState;
use ordo_format::escape::one_line;
use ordo_operations::behind::Behind;
use ordo_operations::command::option;
use ordo_operations::controls::{Control, ControlSelection, with_reason};
use ordo_operations::destination::Destination;
use ordo_operations::resume::{self, ResumeSelection};
use ordo_wire::units::counted;
use serde_json::json;

use crate::args;
use crate::commands::controls::{ControlCommand, no_such_hold, preview, report_failures};
use crate::commands::expected::{ExpectedInstance, ExpectedPlan};
use crate::commands::held::plan_error;
use crate::commands::names::NamesFrom;
use crate::commands::repair;
use crate::exit::ConflictError;
use crate::output::{self, Output};
use crate::values::shell_word;
use crate::views::Interface;

#[derive(Debug, clap::Args)]
#[command(
    group(ArgGroup::new("interfaces").required(true).multiple(true).args(["interface", "prefix", "names_from", "all", "problem"])),
    after_help = "With several interfaces, the command resumes each suspended or held destination only if it \
                  is still at the turn that was read, and by default leaves operator holds alone. If one fails, the \
                  others are still resumed.\n\n\
                  A receiver that is ahead or behind stays held without --ahead or --behind."
)]
pub struct Args {
    /// The interface's name.
    #[arg(conflicts_with_all = ["prefix", "names_from", "all", "problem", "dry_run"])]
    interface: Option<String>,
    /// Resume the interfaces whose names start with this prefix.
    #[arg(long, value_parser = args::not_blank)]
    prefix: Option<String>,
    #[command(flatten)]
    names: NamesFrom,
    /// Resume all interfaces.
    #[arg(long, conflicts_with_all = ["prefix", "names_from", "problem"])]
    all: bool,
    /// Resume the deliveries that this problem affects, as shown by `ordo status`. --prefix narrows them.
    #[arg(long, value_name = "ID", value_parser = args::not_blank, conflicts_with = "names_from")]
    problem: Option<String>,
    /// The destination's name. Default: all destinations for several interfaces and for operator holds, otherwise
    /// `default`.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    destination: Option<String>,
    /// Resume only if the destination is still at this turn.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..), conflicts_with_all = ["prefix", "names_from", "all", "problem"])]
    turn: Option<u32>,
    /// End operator holds, and nothing else. Without --reason or --problem, holds with any reason end.
    #[arg(long)]
    operator_holds: bool,
    /// End only the operator holds with exactly this reason: the --reason of `ordo delivery hold`, or the --why of the
    /// creation or switch-over. An empty text selects those without one. Implies --operator-holds. If there are only
    /// holds with other reasons, the exit status is 3.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// With one interface: leave its operator hold, and end only another hold or a suspension.
    #[arg(long, conflicts_with_all = ["operator_holds", "reason"])]
    keep_operator_hold: bool,
    /// End the position holds after a restore, and nothing else. Their receivers get everything after the checkpoint,
    /// including what they already have.
    #[arg(long, conflicts_with_all = ["problem", "operator_holds", "reason"])]
    ahead: bool,
    /// End the holds of receivers that are behind, and nothing else. They do not get the messages that they have lost;
    /// `ordo resend --missing` sends those.
    #[arg(long, conflicts_with_all = ["problem", "operator_holds", "reason", "ahead"])]
    behind: bool,
    /// With several interfaces: list what would be resumed, without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    expected: ExpectedInstance,
    #[command(flatten)]
    plan: ExpectedPlan,
}

pub async fn run(admin: &Admin, output: Output, args: Args) -> Result<()> {
    let scope = repair::RepairScopeArgs {
        interface: args.interface.clone(),
        prefix: args.prefix.clone(),
    };
    resume(admin, output, args).await?;
    repair::note_holds(admin, &scope).await;
    Ok(())
}

async fn resume(admin: &Admin, output: Output, mut args: Args) -> Result<()> {
    args.operator_holds |= args.reason.is_some();
    if let Some(interface) = &args.interface {
        args.plan.forbid()?;
        return resume_one(
            &args.expected.pin_if_given(admin, interface),
            output,
            interface,
            &args,
        )
        .await;
    }
    if args.operator_holds {
        let request = ControlCommand {
            control: Control::EndHold {
                reason: args.reason,
            },
            selection: ControlSelection {
                interface: None,
                prefix: args.prefix.unwrap_or_default(),
                names: args.names.names_from,
                problem_id: args.problem.unwrap_or_default(),
                destination: args.destination.unwrap_or_default(),
            },
            dry_run: args.dry_run,
            expected: &args.expected,
            plan: &args.plan,
        };
        return request.run(admin, output).await;
    }
    args.expected.forbid()?;
    let selection = ResumeSelection {
        prefix: args.prefix.unwrap_or_default(),
        names: args.names.names_from,
        problem_id: args.problem.unwrap_or_default(),
        destination: args.destination.unwrap_or_default(),
        position_holds: args.ahead,
        behind_holds: args.behind,
    };
    let plan = resume::plan(admin, &selection).await.map_err(plan_error)?;
    args.plan.check(&plan.plan_id)?;
    if plan.ahead > 0 {
        output::note(&format!(
            "left alone: {} whose receiver is ahead after a restore; see `ordo held`",
            counted(plan.ahead, "destination")
        ));
    }
    if plan.behind > 0 {
        output::note(&format!(
            "left alone: {} whose receiver is behind; see `ordo held`",
            counted(plan.behind, "destination")
        ));
    }
    if plan.operator_holds > 0 {
        output::note(&format!(
            "left alone: {}; --operator-holds ends those",
            counted(plan.operator_holds, "operator hold")
        ));
    }
    if args.dry_run {
        let count = counted(plan.deliveries.len() as u64, "destination");
        output.done(
            &preview(&plan.deliveries, &format!("would resume {count}")),
            &plan,
        )?;
        if !plan.deliveries.is_empty() {
            ExpectedPlan::offer(output, &plan.plan_id);
        }
        return Ok(());
    }
    let outcome = plan.run(admin).await;
    if args.ahead && outcome.selected == 0 {
        return output.done("no receiver is ahead", &outcome);
    }
    let printed = output.done(&outcome.sentence(), &outcome);
    let failures = outcome.failures.iter();
    let failures = failures.map(|failure| {
        format!(
            "{}, destination {}: {}",
            failure.interface, failure.destination, failure.error
        )
    });
    let left = counted(outcome.failed + outcome.unfinished, "destination");
    report_failures(output, outcome.error, failures, &format!("resume {left}")).and(printed)
}

/// Resumes delivery on one interface. Ends its operator holds if there are any, and otherwise the suspension or hold of
/// one destination. If a destination has both kinds of hold, an option must say which to end.
async fn resume_one(admin: &Admin, output: Output, interface: &str, args: &Args) -> Result<()> {
    let destination = args.destination.as_deref().unwrap_or("default");
    // A turn belongs to one destination, so `--turn` without `--destination` means the default destination.
    let is_for_all = args.destination.is_none() && args.turn.is_none();
    let states = admin.get_interface(interface).await?.destinations;
    let is_held = |name: &str| {
        let mut meant = states
            .iter()
            .filter(|state| name.is_empty() || state.name == name);
        meant.any(|state| state.operator_hold.is_some())
    };
    let meant = if is_for_all { "" } else { destination };
    let keeps_operator_hold = args.keep_operator_hold || args.ahead || args.behind;
    let has_both = |state: &&DestinationState| {
        (is_for_all || state.name == destination) && state.held && state.operator_hold.is_some()
    };
    if let Some(state) = states.iter().find(has_both)
        && !args.operator_holds
        && !keeps_operator_hold
    {
        bail!(ConflictError(format!(
            "nothing was changed: {} has an operator hold and another hold; end the first with --operator-holds, or \
             the second with --keep-operator-hold, or --behind or --ahead for such a receiver",
            state.name
        )));
    }
    if args.operator_holds || (is_held(meant) && !keeps_operator_hold) {
        return end_holds(admin, output, interface, meant, args).await;
    }
    let state = states.iter().find(|state| state.name == destination);
    if let Some(state) = state {
        check_position(interface, state, args)?;
    }
    let turn = if args.ahead || args.behind {
        admin
            .resume_delivery(interface, destination, args.turn)
            .await?
    } else {
        // The node refuses such a hold too, in case it has begun since the state was read.
        admin
            .resume_delivery_unless_ahead(interface, destination, args.turn.unwrap_or(0))
            .await?
    };
    if let Some(behind) = state.and_then(|state| state.behind) {
        output::note(&format!(
            "warning: {}, and they are not sent again",
            Behind::from(behind).sentence()
        ));
    }
    let sentence = if is_held(destination) {
        format!(
            "{interface}: {destination} is resumed, but gets nothing until its operator hold ends"
        )
    } else {
        format!("{interface}: delivery to {destination} resumed")
    };
    output.done(
        &sentence,
        &json!({ "interface": interface, "destination": destination, "turn": turn }),
    )
}

/// Fails unless `--behind` and `--ahead` agree with the receiver's position, because ending those holds gives messages up
/// or repeats them.
fn check_position(interface: &str, state: &DestinationState, args: &Args) -> Result<()> {
    let word = shell_word(interface);
    let problem = match (state.behind, &state.ahead) {
        (Some(behind), _) if !args.behind => format!(
            "{}; send them with `ordo resend {word} --missing{}`, or give them up with --behind",
            Behind::from(behind).sentence(),
            option("destination", &state.name)
        ),
        (None, Some(_)) if !args.ahead => format!(
            "the receiver is ahead after a restore; see `ordo held {word}`, or send it everything after the \
             checkpoint with --ahead"
        ),
        (None, _) if args.behind => "the receiver is not behind".to_owned(),
        (_, None) if args.ahead => "the receiver is not ahead".to_owned(),
        _ => return Ok(()),
    };
    bail!(ConflictError(format!(
        "nothing was changed at {}: {problem}",
        state.name
    )))
}

/// Ends the operator holds on `destination`, or on all destinations if it is empty, and prints whatever else still
/// blocks their delivery.
async fn end_holds(
    admin: &Admin,
    output: Output,
    name: &str,
    destination: &str,
    args: &Args,
) -> Result<()> {
    let answer = match &args.reason {
        Some(reason) => {
            admin
                .end_delivery_hold_for(name, destination, args.turn, reason)
                .await?
        }
        None => {
            admin
                .end_delivery_hold(name, destination, args.turn)
                .await?
        }
    };
    let holds: Vec<_> = answer
        .ended
        .into_iter()
        .map(|hold| (hold.destination, hold.reason))
        .collect();
    let interface = Interface::from(answer.interface.unwrap_or_default());
    let ended = answer.destinations;
    let is_meant = |state: &&Destination| destination.is_empty() || state.name == destination;
    let meant = interface.destinations.iter().filter(is_meant);
    let stopped =
        meant.filter(|state| ended.contains(&state.name) || state.operator_hold.is_some());
    let obstacles =
        interface.obstacles(&stopped.map(|state| state.name.clone()).collect::<Vec<_>>());
    if let Some(reason) = &args.reason
        && ended.is_empty()
        && interface
            .destinations
            .iter()
            .filter(is_meant)
            .any(|state| state.operator_hold.is_some())
    {
        bail!(no_such_hold(reason, &one_line(&obstacles.join("; "))));
    }
    let which = args
        .reason
        .as_deref()
        .map(|reason| format!(" {}", with_reason(reason)));
    let mut lines = vec![if ended.is_empty() {
        format!(
            "{name}: there is no operator hold{} to end",
            which.unwrap_or_default()
        )
    } else {
        format!("{name}: ended the operator hold of {}", ended.join(", "))
    }];
    lines.extend(
        holds
            .iter()
            .map(|(at, reason)| format!("  {at}: the hold {}", with_reason(reason))),
    );
    lines.extend(
        obstacles
            .iter()
            .map(|obstacle| format!("still stopped: {}", one_line(obstacle))),
    );
    let first = ended.first().map_or(destination, String::as_str);
    let state = interface
        .destinations
        .iter()
        .find(|state| state.name == first);
    let object = json!({
        "interface": name,
        "destination": first,
        "turn": state.map_or(0, |state| state.turn),
        "operator_holds_ended": ended,
        "ended": holds.iter().map(|(at, reason)| json!({ "destination": at, "reason": reason })).collect::<Vec<_>>(),
        "still_stopped": obstacles,
    });
    output.done(&lines.join("\n"), &object)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::Cli;

    #[test]
    fn it_takes_one_interface_or_a_selection() {
        for (words, is_valid) in [
            ("rad --destination pacs --turn 2", true),
            ("--all --destination pacs --dry-run", true),
            ("--problem 0123456789ab --prefix lab/", true),
            ("--all --operator-holds --dry-run", true),
            ("rad --operator-holds --keep-operator-hold", false),
            ("--dry-run", false),
            ("--prefix=", false),
            ("--problem=", false),
            ("rad --all", false),
            ("rad --dry-run", false),
            ("--all --prefix lab/", false),
            ("--all --turn 2", false),
        ] {
            let line = format!("ordo delivery resume {words}");
            assert_eq!(
                Cli::try_parse_from(line.split(' ')).is_ok(),
                is_valid,
                "{words}"
            );
        }
    }
}
