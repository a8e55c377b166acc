//! The problems that need an operator's attention across the cluster, grouped by cause, with the commands that fix
//! them.

mod advice;
mod check;
mod cluster_problems;
mod problem;
mod remedies;
mod sentences;

pub use check::{CheckState, MonitoringCheck};
pub use problem::{Example, OutageShare, Problem, Severity, without_outage};
pub use remedies::{Remedy, RemedyAction};

use std::cmp::Reverse;

use ordo_client::proto::{self, ListProblemsRequest};
use ordo_client::{Admin, CallError};
use ordo_format::escape::one_line;
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

use crate::cluster::{self, Status};
use crate::now_ms;

/// Maximum number of interface problems to request from the leader.
const PROBLEMS_MAX: u32 = 100;
/// Maximum number of problems to print in a terminal.
const PRINTED_MAX: usize = 20;

/// The problems of the cluster and of its interfaces.
#[derive(Debug, Serialize, ToSchema)]
pub struct Attention {
    /// The severity of the worst problem; null if there is none.
    pub severity: Option<Severity>,
    /// The problems of the cluster, and at most 100 problems of interfaces, worst first.
    pub problems: Vec<Problem>,
    /// Number of further problems, which are no worse than the listed ones.
    pub problems_omitted: u64,
    /// Sums over the interfaces; null without a quorum, when interfaces cannot be examined.
    pub totals: Option<Totals>,
    /// When the interfaces were examined, in milliseconds since 1970.
    pub at_ms: u64,
    /// The cluster and its nodes.
    pub cluster: Status,
}

/// Sums over the selected interfaces that the caller may see.
#[derive(Clone, Copy, Debug, Default, Serialize, ToSchema)]
pub struct Totals {
    /// Number of interfaces.
    pub interfaces: u64,
    /// Number of interfaces with a warning or a critical problem.
    pub troubled: u64,
    /// Number of paused interfaces.
    pub paused: u64,
    /// Number of draining interfaces.
    pub draining: u64,
    /// Number of messages that are not released.
    pub unreleased: u64,
    /// Number of released messages that some destination has not acknowledged.
    pub backlog: u64,
    /// Number of dead letters.
    pub dead_letters: u64,
    /// Number of messages among `dead_letters` that are parked behind held keys.
    pub parked: u64,
}

impl From<proto::InterfaceTotals> for Totals {
    fn from(wire: proto::InterfaceTotals) -> Self {
        Self {
            interfaces: wire.interfaces,
            troubled: wire.troubled,
            paused: wire.paused,
            draining: wire.draining,
            unreleased: wire.unreleased,
            backlog: wire.backlog,
            dead_letters: wire.dead_letters,
            parked: wire.parked,
        }
    }
}

/// Fetches the problems of the cluster and of the interfaces whose names start with `prefix` (all interfaces if empty).
/// A missing quorum is reported as a problem, not as an error, provided that some node responds.
pub async fn fetch(admin: &Admin, prefix: &str) -> Result<Attention, CallError> {
    let status = cluster::overview(admin).await?;
    if !status.confirmed || status.is_superseded() {
        return Ok(Attention::new(status, None, prefix));
    }
    let request = ListProblemsRequest {
        prefix: prefix.to_owned(),
        limit: PROBLEMS_MAX,
        problem_id: String::new(),
    };
    let asked_ms = now_ms();
    let listed = match admin.list_problems(request).await {
        // A stalled disk or commit explains the error. Report the stall instead, because it names the node or link at
        // fault.
        Err(_) if status.has_stalled() => return Ok(Attention::new(status, None, prefix)),
        listed => listed?,
    };
    let clock = cluster_problems::clock_skew_notice(listed.surveyed_at_ms, [asked_ms, now_ms()]);
    let mut attention = Attention::new(status, Some(listed), prefix);
    if let Some(notice) = clock {
        attention.severity.get_or_insert(notice.severity);
        attention.problems.push(notice);
    }
    Ok(attention)
}

impl Attention {
    /// Combines the cluster's status with `listed`, the leader's list of problems of the interfaces under `prefix`.
    /// `listed` is `None` if the leader could not be queried.
    pub fn new(cluster: Status, listed: Option<proto::ListProblemsResponse>, prefix: &str) -> Self {
        let totals =
            (listed.as_ref()).map(|listed| Totals::from(listed.totals.unwrap_or_default()));
        let at_ms = (listed.as_ref()).map_or_else(now_ms, |listed| listed.surveyed_at_ms);
        let listed = listed.unwrap_or_default();
        let problems_omitted = listed.total.saturating_sub(listed.problems.len() as u64);
        let of_interfaces = listed.problems.into_iter();
        let mut problems = cluster_problems::of(&cluster);
        problems.extend(of_interfaces.map(|wire| Problem::new(wire, prefix, at_ms)));
        if problems_omitted == 0 {
            remedies::add_release(&mut problems, prefix);
        }
        problems.sort_by_key(|problem| Reverse(problem.severity));
        Self {
            severity: problems.first().map(|problem| problem.severity),
            problems,
            problems_omitted,
            totals,
            at_ms,
            cluster,
        }
    }

    /// Counts the displayed problems that have this severity.
    pub fn count(&self, severity: Severity) -> u64 {
        let problems = self.problems.iter().filter_map(Problem::shown);
        problems
            .filter(|problem| problem.severity == severity)
            .count() as u64
    }

    /// Returns the problems to display, in which a message that failed in an outage is counted only once; see
    /// [`Problem::shown`].
    fn shown(&self) -> Vec<Problem> {
        self.problems.iter().filter_map(Problem::shown).collect()
    }

    /// Summarizes the nodes, interfaces and backups in one line.
    pub fn summary(&self) -> String {
        let nodes = self.cluster.nodes.len() as u64;
        let mut text = format!("{} of {} up", self.nodes_up(), counted(nodes, "node"));
        if let Some(totals) = self.totals {
            text += &format!(
                ", leader {}; {} ({} with problems), {} unreleased, backlog {}, {}",
                self.cluster.leader_id,
                counted(totals.interfaces, "interface"),
                totals.troubled,
                totals.unreleased,
                totals.backlog,
                counted(
                    totals.dead_letters.saturating_sub(totals.parked),
                    "dead letter"
                )
            );
            if totals.parked > 0 {
                text += &format!(", {} parked", totals.parked);
            }
        }
        if let Some(tolerance) = self.cluster.tolerance {
            text += &format!("; {}", tolerance.sentence());
        }
        if let Some(backup) = &self.cluster.backup {
            text += &match backup.restorable_through() {
                Some(through) => format!("; restorable {through}"),
                None => "; no restorable point is confirmed".to_owned(),
            };
        }
        text
    }

    fn nodes_up(&self) -> usize {
        let nodes = self.cluster.nodes.iter();
        nodes.filter(|node| self.cluster.is_up(node)).count()
    }

    /// Formats the problems and a one-line summary for a terminal.
    pub fn text(&self) -> String {
        let shown = self.shown();
        let printed = shown.iter().take(PRINTED_MAX);
        let mut parts: Vec<String> = printed.map(paragraph).collect();
        let more = (shown.len() - parts.len()) as u64 + self.problems_omitted;
        if more > 0 {
            parts.push(format!(
                "and {}; use --prefix or -o json to see others",
                counted(more, "more problem")
            ));
        }
        if parts.is_empty() {
            parts.push("Nothing needs attention.".to_owned());
        }
        if !self.cluster.nodes.is_empty() {
            parts.push(self.summary());
        }
        parts.join("\n\n")
    }
}

/// Formats a problem, with each command on a separate line for easy copying.
fn paragraph(problem: &Problem) -> String {
    let label = problem.severity.word().to_uppercase();
    let mut lines = problem.details.clone();
    if problem.interfaces > 1 {
        let examples = problem.examples.iter();
        let names: Vec<&str> = examples.map(|example| example.interface.as_str()).collect();
        let more = match problem.interfaces.saturating_sub(names.len() as u64) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        lines.push(format!("Affects {}{more}.", names.join(", ")));
    }
    lines.extend((!problem.advice.is_empty()).then(|| problem.advice.clone()));
    for remedy in &problem.commands {
        lines.push(format!("{}:", remedy.purpose));
        lines.push(format!("  {}", remedy.command));
    }
    let mut text = format!("{label:<10}{}", one_line(&problem.sentence));
    for line in lines {
        text += &format!("\n{:10}{}", "", one_line(&line));
    }
    text
}

#[cfg(test)]
mod tests;
