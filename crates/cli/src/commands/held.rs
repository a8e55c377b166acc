//! `ordo held`: lists the holds and dead letters that wait for an operator, with the commands that resolve them.

use std::collections::HashMap;

use anyhow::{Error, Result};
use ordo_client::Admin;
use ordo_client::proto::{Held, Interface, ListInterfacesRequest, ListProblemsRequest};
use ordo_operations::command::option;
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
    let (mut held, (interfaces, has_interfaces)) = match &args.problem {
        Some(id) => {
            let selection = HoldSelection {
                problem_id: id.clone(),
                prefix: prefix.clone(),
                interface: String::new(),
                reason_id: args.reason_id.unwrap_or_default(),
            };
            let holds = selection.read(&admin, usize::MAX).await;
            (holds.map_err(plan_error)?.held, (Vec::new(), true))
        }
        None => (
            admin.all_held(&prefix).await?,
            waiting_interfaces(&admin, &prefix).await?,
        ),
    };
    if !has_interfaces && !prefix.is_empty() {
        output::note(&no_such_prefix(&prefix));
    }
    let has_holds = held.iter().any(|held| {
        !held.is_dead_letter
            && !held.is_excused
            && !held.is_final_rejection
            && held.expired_orders == 0
            && held.ahead.is_none()
            && held.receiver_behind.is_none()
    });
    let restore = HeldRow::of_restore(&prefix, &interfaces);
    let is_held = |interface: &&Interface| {
        interface
            .destinations
            .iter()
            .any(|at| at.operator_hold.is_some())
    };
    let by_operator =
        HeldRow::of_operator_holds(&prefix, interfaces.iter().filter(is_held).count() as u64);
    let by_repair = HeldRow::of_repair_holds(&prefix, &interfaces);
    let mut dead_letters = dead_letter_rows(&held, interfaces);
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
    let rows = rows.chain(dead_letters);
    let rows = restore
        .into_iter()
        .chain(by_operator)
        .chain(by_repair)
        .chain(rows);
    output.rows(
        &rows.collect::<Vec<_>>(),
        "nothing is waiting for an operator",
    )?;
    if let Some(text) = about_receivers {
        output::line(&format!("\n{text}"))?;
    }
    if args.problem.is_none() && !output.is_json() {
        note_outages(&admin, &prefix).await;
    }
    if !has_holds || output.is_json() {
        return Ok(());
    }
    output::line(
        "\nReplace `retry` with `skip` to skip the message, or with `edit` to retry it with new contents.",
    )
}

/// Returns the interfaces under `prefix` that have a hold or dead letters, and whether there is any interface at all.
async fn waiting_interfaces(admin: &Admin, prefix: &str) -> Result<(Vec<Interface>, bool)> {
    let waits = |interface: &Interface| {
        let mut destinations = interface.destinations.iter();
        interface.dead_letters > 0
            || interface.ingest_held
            || interface.delivery_held
            || destinations.any(|at| at.operator_hold.is_some() || at.repair_hold.is_some())
    };
    let mut request = ListInterfacesRequest {
        prefix: prefix.to_owned(),
        ..ListInterfacesRequest::default()
    };
    let mut waiting = Vec::new();
    loop {
        let page = admin.list_interfaces(request.clone()).await?;
        let last = page.interfaces.last().map(|last| last.name.clone());
        waiting.extend(page.interfaces.into_iter().filter(waits));
        match last {
            Some(last) if page.more => request.after = last,
            _ => return Ok((waiting, last.is_some() || !request.after.is_empty())),
        }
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

/// Prints a note for each problem in which messages wait with excused failures. Such messages need no operator, so they
/// are not listed as holds, and errors in looking them up are ignored.
async fn note_outages(admin: &Admin, prefix: &str) {
    let request = ListProblemsRequest {
        prefix: prefix.to_owned(),
        ..ListProblemsRequest::default()
    };
    let Ok(listed) = admin.list_problems(request).await else {
        return;
    };
    for problem in listed.problems {
        let what = match problem.kind() {
            kind if is_unproven(kind) => "messages keep failing, and wait until another passes",
            kind if is_outage(kind) && problem.waiting > 0 => {
                "messages wait for a failing dependency"
            }
            _ => continue,
        };
        output::note(&format!(
            "{what}; see `ordo held --problem {}{}`",
            problem.id,
            option("prefix", prefix)
        ));
    }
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
fn dead_letter_rows(held: &[Held], interfaces: Vec<Interface>) -> Vec<HeldRow> {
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
        let listed = listed.get(interface.name.as_str()).copied();
        let count = interface.dead_letters.saturating_sub(listed.unwrap_or(0));
        (count > 0).then(|| HeldRow::of_dead_letters(interface.name, count))
    });
    rows.collect()
}
