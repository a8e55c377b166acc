//! The problems of the cluster itself: its quorum, nodes, backups and certificates.

use super::{Problem, Remedy, Severity};
use crate::cluster::{Member, Status};

/// Committed entries that a node may lack before it lags.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// A kind of problem.
struct Kind {
    name: &'static str,
    severity: Severity,
    sentence: &'static str,
    troubleshooting: &'static str,
    /// Parts of the sentences in which nodes report it.
    marks: &'static [&'static str],
}

/// What nodes report, in sentences that every version writes alike. The first match counts, so those that quote other
/// errors come first.
static REPORTED: [Kind; 10] = [
    Kind {
        name: "backup",
        severity: Severity::Warning,
        sentence: "backups are failing or late",
        troubleshooting: "backups-fail",
        marks: &[
            "cannot archive",
            "cannot prune",
            "a full backup",
            "the log archive",
            "[backup]",
        ],
    },
    Kind {
        name: "peer_connection",
        severity: Severity::Warning,
        sentence: "some nodes cannot reach each other",
        troubleshooting: "no-leader",
        marks: &[
            "cannot connect to node",
            "knows no leader",
            "no quorum responds",
            "ordo cluster move",
        ],
    },
    Kind {
        name: "certificate_expired",
        severity: Severity::Critical,
        sentence: "a node's certificate has expired",
        troubleshooting: "a-certificate-expires",
        marks: &["): the certificate has expired"],
    },
    Kind {
        name: "certificate",
        severity: Severity::Warning,
        sentence: "certificates need to be replaced",
        troubleshooting: "a-certificate-expires",
        marks: &[", TLS ("],
    },
    Kind {
        name: "ingest_refused",
        severity: Severity::Critical,
        sentence: "the cluster refuses ingest for lack of disk space or memory",
        troubleshooting: "ingest-is-refused",
        marks: &["ingest is refused"],
    },
    Kind {
        name: "memory",
        severity: Severity::Warning,
        sentence: "a node is low on memory",
        troubleshooting: "memory-is-full",
        marks: &["limits.memory_bytes"],
    },
    Kind {
        name: "disk",
        severity: Severity::Warning,
        sentence: "a node is low on disk space",
        troubleshooting: "disk-is-full",
        marks: &["limits.disk_free_bytes"],
    },
    Kind {
        name: "diverged",
        severity: Severity::Critical,
        sentence: "the nodes' states differ",
        troubleshooting: "replicas-differ",
        marks: &["has diverged", "the states of nodes"],
    },
    Kind {
        name: "node_replaced",
        severity: Severity::Warning,
        sentence: "a node has lost its data or is being rebuilt",
        troubleshooting: "a-node-lost-its-data",
        marks: &["is not participating", "is being rebuilt"],
    },
    Kind {
        name: "old_incarnation",
        severity: Severity::Critical,
        sentence: "a node from before a restore is still running",
        troubleshooting: "after-a-restore",
        marks: &["with the older incarnation"],
    },
];

static OTHER: Kind = Kind {
    name: "cluster",
    severity: Severity::Warning,
    sentence: "the nodes report a problem",
    troubleshooting: "troubleshooting",
    marks: &[],
};

/// The leader reports this for the interfaces, with their number.
const RESTORE_HOLD: &str = "interfaces are held since a restore";

pub(super) fn of(status: &Status) -> Vec<Problem> {
    if status.nodes.is_empty() {
        return vec![no_cluster(status)];
    }
    let down: Vec<&Member> = (status.nodes.iter())
        .filter(|node| node.unreachable.is_some() && !status.is_up(node))
        .collect();
    let mut problems = Vec::new();
    if !status.confirmed {
        problems.push(no_quorum(&down));
    } else {
        problems.extend(nodes_down(status, &down));
        problems.extend(lagging(status));
    }
    for text in &status.problems {
        let kind = (REPORTED.iter())
            .find(|kind| kind.marks.iter().any(|mark| text.contains(mark)))
            .unwrap_or(&OTHER);
        let is_about =
            |node: &&Member| text.contains(&format!("cannot connect to node {} ", node.node_id));
        if text.starts_with(RESTORE_HOLD) || down.iter().any(is_about) {
            continue;
        }
        let name = match kind.name {
            "peer_connection" if !status.confirmed => "no_quorum",
            name => name,
        };
        match problems.iter().position(|problem| problem.kind == name) {
            Some(place) => problems[place].details.push(text.clone()),
            None => problems.push(Problem {
                details: vec![text.clone()],
                commands: commands(name, status),
                ..problem(name, kind.severity, kind.sentence, kind.troubleshooting)
            }),
        }
    }
    problems.extend(notices(status));
    problems
}

fn problem(
    kind: &str,
    severity: Severity,
    sentence: &str,
    troubleshooting: &'static str,
) -> Problem {
    Problem {
        id: kind.to_owned(),
        kind: kind.to_owned(),
        severity,
        sentence: sentence.to_owned(),
        troubleshooting,
        commands: vec![Remedy::new("See all nodes", "ordo cluster status")],
        ..Problem::default()
    }
}

fn commands(kind: &str, status: &Status) -> Vec<Remedy> {
    let mut commands = vec![Remedy::new("See all nodes", "ordo cluster status")];
    for node in &status.nodes {
        let id = node.node_id;
        let lacks_disk = node.room.is_some_and(|room| {
            (room.disk_free_bytes).is_some_and(|free| free < room.disk_free_bytes_min)
        });
        match kind {
            "diverged" if node.diverged_index.is_some() => commands.push(Remedy::new(
                &format!("Replace the data of node {id} with a copy from the leader"),
                format!("ordo cluster rebuild {id}"),
            )),
            "disk" | "ingest_refused" if lacks_disk => commands.push(Remedy::new(
                &format!("Free unused disk space on node {id}"),
                format!("ordo cluster reclaim --node {id}"),
            )),
            _ => {}
        }
    }
    commands
}

fn no_cluster(status: &Status) -> Problem {
    let sentence = "no node that answers is a member of a cluster";
    let mut problem = problem("not_initialized", Severity::Critical, sentence, "no-leader");
    problem.details.clone_from(&status.problems);
    problem.commands.push(Remedy::new(
        "If the cluster is new, initialize it",
        "ordo cluster init",
    ));
    problem
}

fn no_quorum(down: &[&Member]) -> Problem {
    let sentence = "the cluster has no quorum, so nothing is accepted or delivered";
    Problem {
        details: unreachable(down),
        advice: "Start the nodes that are down, or repair the network. The cluster then resumes automatically.".to_owned(),
        ..problem("no_quorum", Severity::Critical, sentence, "no-leader")
    }
}

fn nodes_down(status: &Status, down: &[&Member]) -> Option<Problem> {
    let sentence = match down {
        [] => return None,
        [only] => format!("node {} is unreachable", only.node_id),
        _ => format!("{} nodes are unreachable", down.len()),
    };
    let voters = || status.nodes.iter().filter(|node| node.is_voter());
    let up = voters().filter(|node| status.is_up(node)).count();
    let risk = match up == voters().count() / 2 + 1 && up < voters().count() {
        true => "; one more failure would stop the cluster",
        false => "",
    };
    Some(Problem {
        details: unreachable(down),
        advice: "Check the node's process, its log and the network.".to_owned(),
        ..problem(
            "node_down",
            Severity::Warning,
            &(sentence + risk),
            "a-node-is-down",
        )
    })
}

fn unreachable(down: &[&Member]) -> Vec<String> {
    let line = |node: &&Member| {
        let why = node.unreachable.as_deref().unwrap_or_default();
        // The client's errors begin with the address.
        let at = format!("{}: ", node.public_address);
        let why = why.strip_prefix(&at).unwrap_or(why);
        format!("node {} at {at}{why}", node.node_id)
    };
    down.iter().map(line).collect()
}

fn lagging(status: &Status) -> Option<Problem> {
    let behind = status.nodes.iter().filter_map(|node| {
        // A new leader does not know yet what a node has.
        let has = node.matched_index.max(node.own.as_ref()?.applied_index);
        let lag = status.committed_index.saturating_sub(has);
        (lag > LAG_ENTRIES_MAX)
            .then(|| format!("node {} lacks {lag} committed log entries", node.node_id))
    });
    let details: Vec<String> = behind.collect();
    (!details.is_empty()).then(|| Problem {
        details,
        advice: "If it does not catch up, check its log, disk, memory and network.".to_owned(),
        ..problem(
            "node_lagging",
            Severity::Warning,
            "a node lags behind the leader",
            "a-node-is-down",
        )
    })
}

/// Changes that an operator has begun and not finished.
fn notices(status: &Status) -> Vec<Problem> {
    let notice = |kind, sentence| problem(kind, Severity::Notice, sentence, "troubleshooting");
    let mut notices = Vec::new();
    if status.level.feature_level_raise_due {
        notices.push(Problem {
            commands: vec![Remedy::new(
                "Enable the new features (this rules out a rollback)",
                "ordo cluster level raise",
            )],
            ..notice(
                "feature_level",
                "all nodes are upgraded, but the feature level is not raised",
            )
        });
    }
    if !status.security.warnings.is_empty() {
        notices.push(Problem {
            details: status.security.warnings.clone(),
            ..notice("security_settings", "the nodes' TLS or access modes differ")
        });
    }
    notices
}
