//! Human-readable forms of the loss report and of `ordo cluster survey`. Their JSON forms are defined in
//! `ordo_node::restore`.

use std::path::Path;

use ordo_format::Row;
use ordo_node::restore::{InterfaceLoss, Kind, LossReport, Role, StoppedNode, Survey};
use serde::Serialize;

use super::time;

/// Maximum number of interfaces in the summary of a loss report.
const INTERFACES_SHOWN_MAX: usize = 20;
/// Maximum number of producers to show, with their last message numbers, for each interface in the summary of a loss
/// report.
const PRODUCERS_SHOWN_MAX: usize = 3;

#[derive(Serialize)]
struct InterfaceRow<'a>(&'a InterfaceLoss);

#[derive(Serialize)]
struct NodeRow<'a>(&'a str, Option<&'a StoppedNode>);

/// Summarizes a loss report as text. `saved` is the path of the file with the full report.
pub fn loss_report(report: &LossReport, saved: &Path) -> String {
    let done = match report.kind {
        Kind::Restore => "restored",
        Kind::Recovery => "recovered",
    };
    let cluster = |id, incarnation| format!("{id}, incarnation {incarnation}");
    let through = format!(
        "log entry {}  {}",
        report.restored_index,
        time(report.restored_time_ms)
    );
    let properties = ordo_format::properties(&[
        (
            "old cluster",
            cluster(report.old_cluster_id, report.old_incarnation),
        ),
        (
            "new cluster",
            cluster(report.cluster_id, report.incarnation),
        ),
        ("backup", report.backup.clone().unwrap_or_default()),
        ("kept through", through),
        ("resend from", time(report.resend_from_ms)),
        ("interfaces", report.interfaces.len().to_string()),
        ("whole report", saved.display().to_string()),
    ]);
    let consequences = report
        .consequences
        .iter()
        .map(|consequence| format!("- {consequence}\n"));
    let warnings = report
        .warnings
        .iter()
        .map(|warning| format!("warning: {warning}\n"));
    let steps = report.next_steps.iter().zip(1..);
    let steps = steps
        .map(|(step, number)| format!("\n{number:>3}. {}:\n       {}", step.purpose, step.command));
    let sections = [
        format!("Node {} was {done} as a new cluster.", report.node_id),
        properties,
        interfaces(&report.interfaces),
        consequences.collect(),
        warnings.collect(),
        format!("Next steps:{}", steps.collect::<String>()),
    ];
    let sections = sections.iter().map(|section| section.trim_end());
    let sections: Vec<_> = sections.filter(|section| !section.is_empty()).collect();
    sections.join("\n\n")
}

/// Formats a table of at most `INTERFACES_SHOWN_MAX` interfaces. Interfaces with a broken invariant come first.
fn interfaces(all: &[InterfaceLoss]) -> String {
    let mut rows: Vec<_> = all.iter().map(InterfaceRow).collect();
    rows.sort_by_key(|row| row.0.broken_invariant.is_none());
    rows.truncate(INTERFACES_SHOWN_MAX);
    match all.len() - rows.len() {
        _ if all.is_empty() => String::new(),
        0 => ordo_format::table(&rows),
        more => format!(
            "{}\nand {more} more in the whole report",
            ordo_format::table(&rows)
        ),
    }
}

impl Row for InterfaceRow<'_> {
    const HEADINGS: &'static [&'static str] = &[
        "interface",
        ">last",
        ">branch point",
        "last message id",
        "producers",
        "broken invariant",
    ];

    fn cells(&self) -> Vec<String> {
        let interface = self.0;
        let producers = interface.producers.iter().take(PRODUCERS_SHOWN_MAX);
        let producers =
            producers.map(|producer| format!("{}={}", producer.name, producer.last_number));
        let more = interface
            .producers
            .len()
            .saturating_sub(PRODUCERS_SHOWN_MAX);
        let more = (more > 0).then(|| format!("and {more} more"));
        vec![
            interface.name.clone(),
            interface.last_sequence.to_string(),
            interface.branch_point.to_string(),
            interface
                .last_message_id
                .map(|id| id.to_string())
                .unwrap_or_default(),
            producers.chain(more).collect::<Vec<_>>().join(" "),
            interface.broken_invariant.clone().unwrap_or_default(),
        ]
    }
}

/// Formats a table of the surveyed data directories, followed by advice on which node to recover.
pub fn survey(survey: &Survey) -> String {
    let rows = survey.directories.iter();
    let rows: Vec<_> = rows
        .map(|row| NodeRow(&row.directory, row.node.as_ref()))
        .collect();
    let mut table = ordo_format::table(&rows);
    let mut has_trusted = false;
    for NodeRow(directory, node) in rows {
        match node.map(StoppedNode::distrust_reason) {
            Some(Some(why)) => {
                table += &format!("\n\nThe node in {directory} {why}, so it ranks last.")
            }
            Some(None) => has_trusted = true,
            None => {}
        }
    }
    match &survey.most_advanced {
        Some(directory) if !has_trusted => format!(
            "{table}\n\nThe most advanced is {directory}, but its state may be wrong. Prefer another node, or `ordo \
             restore`."
        ),
        Some(directory) if survey.problems.is_empty() => format!(
            "{table}\n\nThe most advanced is {directory}. If a quorum cannot be started again, run `ordo cluster recover \
             --force` with that node's configuration."
        ),
        Some(directory) => {
            format!("{table}\n\nThe most advanced of those that could be read is {directory}.")
        }
        None => table,
    }
}

impl Row for NodeRow<'_> {
    const HEADINGS: &'static [&'static str] = &[
        "directory",
        ">node",
        "role",
        "cluster",
        ">incarnation",
        ">last term",
        ">last index",
        ">committed",
        ">applied",
    ];

    fn cells(&self) -> Vec<String> {
        let directory = self.0.to_owned();
        let Some(node) = self.1 else {
            return vec![directory, String::new(), "not read".to_owned()];
        };
        let role = match node.role {
            Role::Voter => "voter",
            Role::Learner => "learner",
            Role::None => "none",
        };
        let diverged = node.diverged_index.map(|_| "DIVERGED");
        let marks = [Some(role), diverged, node.rebuilding.then_some("REBUILD")];
        vec![
            directory,
            node.node_id.to_string(),
            marks.into_iter().flatten().collect::<Vec<_>>().join(", "),
            node.cluster_id.to_string(),
            node.incarnation.to_string(),
            node.last_term.to_string(),
            node.last_index.to_string(),
            node.committed_index.to_string(),
            node.applied_index.to_string(),
        ]
    }
}

/// Returns lines that tell the operator what recovering `node` will do, and what may be lost.
pub fn recovery(node: &StoppedNode) -> Vec<String> {
    let last = node.last_index;
    let committed = node.committed_index;
    let mut lines = vec![
        format!(
            "Node {} of cluster {} will become a new cluster, with its log through entry {last} (term {}).",
            node.node_id, node.cluster_id, node.last_term
        ),
        "Later entries that only other nodes have will be lost, even if they were acknowledged."
            .to_owned(),
    ];
    if committed < last {
        lines.push(format!(
            "Entries {} to {last} are not known to be committed, and will take effect. Their messages may repeat \
             stage effects and deliveries.",
            committed + 1
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_of_many_interfaces_is_short_and_begins_with_the_broken_ones() {
        let interface = |number: u64| InterfaceLoss {
            name: format!("ward-{number}"),
            last_sequence: number,
            shared_sequence: number,
            branch_point: 0,
            last_message_id: None,
            producers: Vec::new(),
            broken_invariant: (number == 24_000).then(|| "ids_are_known".to_owned()),
        };
        let all: Vec<_> = (0..25_000).map(interface).collect();
        let text = interfaces(&all);
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines.len(), INTERFACES_SHOWN_MAX + 2);
        assert!(lines[1].starts_with("ward-24000") && lines[1].ends_with("ids_are_known"));
        assert_eq!(lines.last(), Some(&"and 24980 more in the whole report"));
        assert_eq!(interfaces(&[]), "");
    }
}
