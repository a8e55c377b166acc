//! `ordo held`: lists the holds and dead letters that wait for an operator, with the commands that resolve them.

use std::collections::HashMap;

use anyhow::{Error, Result};
use ordo_client::Admin;
use ordo_client::proto::{Held, ListHeldResponse, ListProblemsRequest, ProblemKind};
use ordo_operations::attention::Problem;
use ordo_operations::command::option;
use ordo_operations::dead_letters::{DeadLetterCriteria, InterfaceDeadLetters};
use ordo_operations::holds::{HoldAction, HoldSelection, is_outage, is_unproven};
use ordo_operations::query::no_such_prefix;
use ordo_operations::resume::PlanError;

use crate::args::{self, Global};
use crate::exit::{NotFoundError, UsageError};
use crate::output::{self, Output};
use crate::views::{HeldRow, is_key_hold, shorten_receivers_ahead};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// List only interfaces whose names start with this prefix.
    #[arg(default_value = "")]
    prefix: String,
    /// The same as the argument.
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = args::not_blank, conflicts_with = "prefix")]
    prefix_option: Option<String>,
    /// List the holds of all interfaces. This is the default.
    #[arg(long, conflicts_with_all = ["prefix", "prefix_option", "problem"])]
    all: bool,
    /// List only the holds of this problem, as shown by `ordo status`. For an outage: the messages that failed or were
    /// finally rejected in it, and the first that waits on each interface.
    #[arg(long, value_name = "ID", value_parser = args::not_blank)]
    problem: Option<String>,
    /// With --problem: only the holds with this reason, as shown by `ordo resolve --dry-run`.
    #[arg(long, value_name = "ID", value_parser = args::not_blank, requires = "problem", conflicts_with = "all")]
    reason_id: Option<String>,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let admin = global.admin()?;
    let prefix = args.prefix_option.unwrap_or(args.prefix);
    let (mut held, others) = match &args.problem {
        Some(id) => {
            let selection = HoldSelection {
                problem_id: id.clone(),
                prefix: prefix.clone(),
                interface: String::new(),
                reason_id: args.reason_id.unwrap_or_default(),
            };
            let holds = selection.read(&admin, usize::MAX).await;
            (holds.map_err(plan_error)?.held, OtherWaits::default())
        }
        None => {
            let all = admin.all_held_with_counts(&prefix).await?;
            let others = OtherWaits::read(&admin, &prefix, &all).await?;
            (all.held, others)
        }
    };
    let has_holds = held.iter().any(|held| {
        !held.is_dead_letter
            && !held.is_excused
            && !held.is_final_rejection
            && held.expired_orders == 0
            && held.ahead.is_none()
            && held.receiver_behind.is_none()
    });
    let mut dead_letters = dead_letter_rows(&held, others.dead_letters);
    let output = Output::new(global.output);
    if !output.is_json() {
        dead_letters = HeldRow::fold_dead_letters(dead_letters, &prefix);
    }
    let about_receivers = if output.is_json() {
        None
    } else {
        shorten_receivers_ahead(&mut held, &prefix)
    };
    let problem_id = args.problem.as_deref().unwrap_or_default();
    let rows = held.into_iter().map(|held| row_of(held, problem_id));
    let rows = others.counted.into_iter().chain(rows).chain(dead_letters);
    let if_empty = if others.problems.is_empty() {
        "nothing is waiting for an operator"
    } else {
        "nothing is held"
    };
    output.rows(&rows.collect::<Vec<_>>(), if_empty)?;
    if let Some(text) = about_receivers {
        output::line(&format!("\n{text}"))?;
    }
    if !output.is_json() {
        others
            .problems
            .iter()
            .for_each(|problem| output::note(problem));
    }
    if !has_holds || output.is_json() {
        return Ok(());
    }
    output::line(
        "\nReplace `retry` with `skip` to skip the message, or with `edit` to retry it with new contents.",
    )
}

/// What waits for an operator besides the listed holds.
#[derive(Default)]
struct OtherWaits {
    /// One row for each kind of hold that is only counted.
    counted: Vec<HeldRow>,
    dead_letters: Vec<InterfaceDeadLetters>,
    /// One sentence for each problem whose messages are neither held nor dead letters.
    problems: Vec<String>,
}

impl OtherWaits {
    async fn read(admin: &Admin, prefix: &str, counts: &ListHeldResponse) -> Result<Self> {
        let dead_letters = DeadLetterCriteria {
            prefix: prefix.to_owned(),
            ..DeadLetterCriteria::default()
        };
        let problems = ListProblemsRequest {
            prefix: prefix.to_owned(),
            ..ListProblemsRequest::default()
        };
        let (dead_letters, listed) = tokio::try_join!(
            dead_letters.summarize(admin, usize::MAX),
            admin.list_problems(problems),
        )?;
        if listed.totals.unwrap_or_default().interfaces == 0 && !prefix.is_empty() {
            output::note(&no_such_prefix(prefix));
        }
        let problems = listed.problems.into_iter().filter_map(|wire| {
            let command = match wire.kind() {
                kind if is_outage(kind) && wire.waiting + wire.final_rejections == 0 => {
                    return None;
                }
                kind if is_outage(kind) || is_unproven(kind) => {
                    format!("held --problem {}", wire.id)
                }
                // The rows show these.
                ProblemKind::HeadHeld
                | ProblemKind::DestinationHeld
                | ProblemKind::KeysHeld
                | ProblemKind::DeadLetters
                | ProblemKind::OrdersExpired
                | ProblemKind::ReceiverAhead
                | ProblemKind::ReceiverBehind
                | ProblemKind::RestoreHold
                | ProblemKind::OperatorHold => return None,
                _ if wire.waiting + wire.count == 0 => return None,
                _ => "status".to_owned(),
            };
            let headline = Problem::new(wire, prefix, listed.surveyed_at_ms).headline;
            Some(format!(
                "{headline}; see `ordo {command}{}`",
                option("prefix", prefix)
            ))
        });
        Ok(Self {
            counted: HeldRow::of_counted(prefix, counts),
            dead_letters: dead_letters.interfaces,
            problems: problems.collect(),
        })
    }
}

/// Converts a hold to a table row. For a final rejection, the suggested command retries all of the problem's failed
/// messages on that interface.
fn row_of(held: Held, problem_id: &str) -> HeldRow {
    let mut row = HeldRow::from(held);
    if row.final_rejection {
        let selection = HoldSelection {
            problem_id: problem_id.to_owned(),
            interface: row.interface.clone(),
            ..HoldSelection::default()
        };
        row.command = selection.command(HoldAction::Retry).unwrap_or_default();
    }
    row
}

/// Converts a `PlanError` into the error type that yields the matching exit status.
pub fn plan_error(error: PlanError) -> Error {
    match error {
        PlanError::Call(error) => error.into(),
        PlanError::NotFound(text) => NotFoundError(text).into(),
        PlanError::WrongKind(text) => UsageError(text).into(),
    }
}

/// Builds one row for each interface that has dead letters beyond those already represented by an entry of `held`.
fn dead_letter_rows(held: &[Held], interfaces: Vec<InterfaceDeadLetters>) -> Vec<HeldRow> {
    let mut listed: HashMap<&str, u64> = HashMap::new();
    for hold in held {
        *listed.entry(&hold.interface).or_default() += if is_key_hold(hold) {
            // A key hold represents the failed message and the messages parked behind it.
            1 + hold.behind
        } else {
            // A stage's failure hold represents one dead letter. The head of a held destination is not a dead letter
            // yet, and neither is an expired order.
            u64::from(hold.destination.is_empty() && hold.expired_orders == 0)
        };
    }
    let rows = interfaces.into_iter().filter_map(|interface| {
        let listed = listed.get(interface.interface.as_str()).copied();
        let count =
            (interface.dead_letters).saturating_sub(listed.unwrap_or(0) + interface.being_redriven);
        (count > 0).then(|| HeldRow::of_dead_letters(interface.interface, count))
    });
    rows.collect()
}
