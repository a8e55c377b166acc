//! The problems of the cluster itself: its quorum, nodes, backups, certificates and gateways.

use super::{Problem, Remedy, Severity};
use crate::cluster::{Member, Status, Tolerance};
use crate::{span, word};
use ordo_client::proto::ClusterProblemKind as Kind;
use ordo_wire::gateway_report;
use ordo_wire::tolerance::FlawCause;
use ordo_wire::units::counted;

/// Largest tolerated difference between this machine's clock and the leader's, in milliseconds.
const OWN_CLOCK_MS_MAX: u64 = 60_000;

/// Returns, for a kind of cluster problem, the severity, a one-sentence summary and the anchor of the section on the
/// troubleshooting page.
const fn describe(kind: Kind) -> (Severity, &'static str, &'static str) {
    use Severity::{Critical, Warning};
    match kind {
        Kind::Backup => (Warning, "backups are failing or late", "backups-fail"),
        Kind::BackupNotRestorable => (
            Critical,
            "the backup repository lacks what a restore needs",
            "backups-fail",
        ),
        Kind::PeerConnection => (Warning, "some nodes cannot reach each other", "no-leader"),
        Kind::Certificate => (
            Warning,
            "certificates need to be replaced",
            "a-certificate-expires",
        ),
        Kind::CertificateExpired => (
            Critical,
            "a node's certificate has expired",
            "a-certificate-expires",
        ),
        Kind::IngestRefused => (
            Critical,
            "the cluster refuses ingest for lack of disk space or memory",
            "ingest-is-refused",
        ),
        Kind::Memory => (Warning, "a node is low on memory", "memory-is-full"),
        Kind::Disk => (Warning, "a node is low on disk space", "disk-is-full"),
        Kind::Diverged => (Critical, "the nodes' states differ", "replicas-differ"),
        Kind::NodeReplaced => (
            Warning,
            "a node has lost its data or is being rebuilt",
            "a-node-lost-its-data",
        ),
        Kind::Superseded => (
            Critical,
            "this cluster is superseded, so nothing is accepted or delivered",
            "the-cluster-is-superseded",
        ),
        Kind::OldIncarnation => (
            Critical,
            "a node from before a restore is still running",
            "after-a-restore",
        ),
        Kind::RestoreHold => (
            Warning,
            "interfaces are held since a restore",
            "after-a-restore",
        ),
        Kind::NodeTooOld => (
            Warning,
            "a node's version is too old for the other nodes",
            "a-node-is-too-old",
        ),
        Kind::LevelHeldBack => (
            Warning,
            "the feature level is held back, so the cluster lacks the fixes of the version that it runs",
            "the-feature-level-is-held-back",
        ),
        Kind::SettingsDiffer => (
            Warning,
            "the nodes differ in settings that must agree",
            "settings-differ",
        ),
        Kind::ConfigurationFile => (
            Warning,
            "a node would not start with its configuration file",
            "a-node-would-not-restart",
        ),
        Kind::ClocksDiffer => (Warning, "the nodes' clocks differ", "clocks-differ"),
        Kind::StorageStalled => (
            Warning,
            "a node's disk hangs or is very slow",
            "a-disk-hangs",
        ),
        Kind::ElectionsAtRisk => (
            Warning,
            "disks or links are so slow that an election may fail",
            "elections-are-at-risk",
        ),
        Kind::CommitsStalled => (Critical, "the leader cannot commit", "nothing-is-committed"),
        Kind::StorageDamaged => (Warning, "a node has a damaged file", "a-file-is-damaged"),
        Kind::BackupRetention => (
            Warning,
            "the backups do not reach back as far as configured",
            "backups-fail",
        ),
        Kind::HistoryForked => (
            Critical,
            "the nodes were reverted to an earlier state or cloned, so sequences may have been used twice",
            "the-nodes-were-reverted-or-cloned",
        ),
        Kind::HistoryConflict => (
            Critical,
            "the nodes have two histories, so acknowledged messages may be missing",
            "nodes-have-two-histories",
        ),
        Kind::ErasureOverdue => (
            Warning,
            "a node keeps dropped contents for longer than configured",
            "erasure-is-overdue",
        ),
        Kind::ClientsCutOff => (
            Critical,
            "some clients cannot reach the leader",
            "clients-cannot-reach-the-leader",
        ),
        Kind::IdentityProvider => (
            Warning,
            "nodes cannot get the identity provider's keys",
            "the-identity-provider-is-unavailable",
        ),
        Kind::TokenExpires => (
            Warning,
            "tokens that are in use expire soon or have expired",
            "a-token-expires",
        ),
        Kind::GatewayUnnoticedRefusal => (
            Warning,
            "a gateway has refused messages whose senders requested no reply, and so cannot know",
            "a-gateway-refuses-a-sender",
        ),
        Kind::GatewayRepeatedRefusals => (
            Warning,
            "a gateway refuses a sender again and again",
            "a-gateway-refuses-a-sender",
        ),
        Kind::GatewayUnansweredRepeats => (
            Warning,
            "a sender keeps repeating a message to which it gets no reply",
            "a-gateway-refuses-a-sender",
        ),
        Kind::GatewayCertificate => (
            Warning,
            "certificates of a gateway or its partners need to be replaced",
            "a-certificate-expires",
        ),
        Kind::Unspecified => (Warning, "the nodes report a problem", "troubleshooting"),
    }
}

/// Derives the cluster's problems from `status`, merging the nodes' reports of the same kind into one problem.
pub(super) fn of(status: &Status) -> Vec<Problem> {
    if status.nodes.is_empty() {
        return vec![no_cluster(status)];
    }
    let down: Vec<&Member> = (status.nodes.iter())
        .filter(|node| node.unreachable.is_some() && !status.is_up(node))
        .collect();
    let mut problems = Vec::new();
    if status.confirmed || status.unreachable_leader_id.is_some() {
        problems.extend(unreachable_from_here(status));
        problems.extend(nodes_down(status, &down));
        problems.extend(lagging(status));
    } else {
        problems.push(no_quorum(&down));
    }
    for reported in &status.typed_problems {
        let kind = reported.kind();
        let text = &reported.text;
        let is_about = |node: &&Member| node.node_id == reported.unreachable_node_id;
        // Skip what is reported elsewhere: a restore hold is listed among the interface problems, and a node that is
        // down already has a problem above.
        if kind == Kind::RestoreHold || down.iter().any(is_about) {
            continue;
        }
        // Clients also appear cut off when the leader cannot commit. Do not blame their network in that case.
        if kind == Kind::ClientsCutOff && is_reported(status, Kind::CommitsStalled) {
            continue;
        }
        // Nodes whose versions refuse each other also appear to have a broken link.
        if kind == Kind::PeerConnection && is_reported(status, Kind::NodeTooOld) {
            continue;
        }
        let has_no_quorum = problems.iter().any(|problem| problem.kind == "no_quorum");
        let name = match kind {
            Kind::PeerConnection if has_no_quorum => "no_quorum".to_owned(),
            Kind::Unspecified => "cluster".to_owned(),
            kind => word(kind.as_str_name(), "CLUSTER_PROBLEM_KIND_"),
        };
        let (severity, sentence, troubleshooting) = describe(kind);
        match problems.iter().position(|problem| problem.kind == name) {
            Some(place) => problems[place].details.push(text.clone()),
            None => problems.push(Problem {
                details: vec![text.clone()],
                advice: advice(kind).to_owned(),
                commands: commands(kind, status),
                ..problem(&name, severity, sentence, troubleshooting)
            }),
        }
    }
    promote_stalls(status, &mut problems);
    problems.extend(too_few_voters(status));
    problems.extend(level_notice(status));
    // Hide all other problems of a superseded cluster, because their remedies, such as starting more nodes, would be
    // wrong.
    if status.is_superseded() {
        problems.retain(|problem| problem.kind == "superseded");
    }
    problems
}

fn is_reported(status: &Status, kind: Kind) -> bool {
    let mut reported = status.typed_problems.iter();
    reported.any(|problem| problem.kind() == kind)
}

const fn advice(kind: Kind) -> &'static str {
    match kind {
        Kind::Superseded => {
            "Give clients the new cluster's addresses. If the mark is a mistake, see `ordo backup supersede --help`."
        }
        Kind::TokenExpires => {
            "Give each client a new token with the same roles, then revoke the old one."
        }
        Kind::GatewayUnnoticedRefusal => {
            "Remove the cause, then have the messages sent again. On a gateway with a state directory, `ordo gateway refusals` lists them. The warning ends an hour after the last refusal."
        }
        Kind::GatewayRepeatedRefusals => {
            "Remove the cause. The warning ends when the sender gets through, or an hour after the last refusal."
        }
        Kind::GatewayUnansweredRepeats => {
            "The message is stored. If the sender waits for a reply to every message, set replies = \"always\" in its [[listen]] table."
        }
        Kind::Disk => {
            "Deliver any backlog, keep payloads for a shorter time, or enlarge the disk. Ingest is refused once no quorum has space."
        }
        Kind::StorageStalled => "Repair the node's storage, or replace the node.",
        Kind::ElectionsAtRisk => "Repair the disk or the link before you restart a node.",
        Kind::CommitsStalled => "Repair the disk or the link. Commits then resume automatically.",
        Kind::StorageDamaged => "Do not restart any node before this one has been rebuilt.",
        Kind::IdentityProvider => {
            "Repair the provider before you restart a node. If the leader has no key, transfer leadership."
        }
        Kind::ClientsCutOff => {
            "Check the network, the firewall and DNS between these clients and the leader."
        }
        Kind::HistoryConflict => {
            "Stop the senders, keep every data directory, and follow the procedure for one reverted node in the manual."
        }
        Kind::HistoryForked => {
            "Stop the senders and any clone, then follow the procedure for reverted machines in the manual."
        }
        _ => "",
    }
}

/// Moves disk and commit stalls to the front of `problems`, and replaces their generic sentence with the details, which
/// name the node or link. A monitoring plugin shows only one sentence. A stall becomes critical if no quorum confirms
/// the status.
fn promote_stalls(status: &Status, problems: &mut [Problem]) {
    for kind in ["storage_stalled", "commits_stalled"] {
        let Some(place) = problems.iter().position(|problem| problem.kind == kind) else {
            continue;
        };
        let stall = &mut problems[place];
        stall.sentence = std::mem::take(&mut stall.details).join("; ");
        if !status.confirmed {
            stall.severity = Severity::Critical;
        }
        problems[..=place].rotate_right(1);
    }
}

/// Returns a problem if this machine cannot reach members that other nodes can reach.
fn unreachable_from_here(status: &Status) -> Option<Problem> {
    let hidden = status
        .nodes
        .iter()
        .filter(|node| node.reached_by_other_nodes);
    let hidden: Vec<_> = hidden
        .filter(|node| node.node_id != status.leader_id)
        .collect();
    let (kind, severity, what) = match (status.unreachable_leader_id, &hidden[..]) {
        (Some(id), _) => (
            "leader_unreachable",
            Severity::Critical,
            format!("the leader, node {id},"),
        ),
        (None, []) => return None,
        (None, [only]) => (
            "node_unreachable",
            Severity::Warning,
            format!("node {},", only.node_id),
        ),
        (None, _) => (
            "node_unreachable",
            Severity::Warning,
            format!("{} nodes,", hidden.len()),
        ),
    };
    let sentence = format!("this machine cannot reach {what} but other nodes can");
    let mut problem = problem(kind, severity, &sentence, "a-node-is-down");
    problem.details = unreachable(&hidden);
    problem.advice =
        "Check the node's public address and the network from here. Clients may be affected too."
            .to_owned();
    if status.unreachable_leader_id.is_some() || is_split(status) {
        problem.commands.extend(leadership_transfers(status));
    }
    Some(problem)
}

/// Returns true if some voters cannot reach each other, and a voter other than the leader reaches both sides while the
/// leader does not.
fn is_split(status: &Status) -> bool {
    let leader_id = status.unreachable_leader_id.unwrap_or(status.leader_id);
    let joining = || status.nodes.iter().filter(|node| node.joins_split_voters);
    joining().next().is_some() && joining().all(|node| node.node_id != leader_id)
}

/// Suggests a leadership transfer to each healthy voter that this machine and all cut-off clients can reach. If the
/// voters are partitioned, the target must reach both sides, and may then be a node that normally avoids leadership.
fn leadership_transfers(status: &Status) -> impl Iterator<Item = Remedy> {
    let is_reached = |node: &&Member| {
        let reported = status.typed_problems.iter();
        let mut cut_off = reported.filter(|problem| problem.kind() == Kind::ClientsCutOff);
        let own = node.own.as_ref();
        own.is_some_and(|own| cut_off.all(|problem| own.cut_off_clients.contains(&problem.text)))
    };
    let healthy = status.nodes.iter().filter(|node| {
        if is_split(status) {
            node.joins_split_voters && matches!(node.cause, None | Some(FlawCause::Link))
        } else {
            node.is_voter() && node.cause.is_none() && !node.avoids_leadership
        }
    });
    healthy.filter(is_reached).map(|node| {
        let id = node.node_id;
        Remedy::new(
            &format!("Move leadership to node {id}, which is reachable"),
            format!("ordo cluster transfer --to {id}"),
        )
    })
}

/// Returns a problem if the cluster has too few voters to tolerate the configured number of failures, even with all
/// voters healthy.
fn too_few_voters(status: &Status) -> Option<Problem> {
    let tolerance = status
        .tolerance
        .filter(|tolerance| tolerance.voters < 2 * tolerance.expected + 1)?;
    let sentence = format!(
        "the cluster has {} and {}, but is set up to tolerate {}",
        counted(tolerance.voters as u64, "voter"),
        tolerance.sentence(),
        tolerance.expected
    );
    let mut problem = problem(
        "too_few_voters",
        Severity::Warning,
        &sentence,
        "too-few-voters",
    );
    problem.advice = "Add a node and promote it. If the cluster is meant to be smaller, remove the other nodes from \
                      [[peers]] in each configuration file."
        .to_owned();
    for learner in status.nodes.iter().filter(|node| !node.is_voter()) {
        let id = learner.node_id;
        let purpose = format!("Make node {id} a voter");
        let command = format!("ordo cluster promote {id}");
        problem.commands.push(Remedy::new(&purpose, command));
    }
    Some(problem)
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

fn commands(kind: Kind, status: &Status) -> Vec<Remedy> {
    if kind == Kind::TokenExpires {
        return vec![Remedy::new("See all tokens", "ordo token list")];
    }
    if kind == Kind::LevelHeldBack && status.level.feature_level_raise_due {
        return vec![raise_level()];
    }
    if gateway_report::KINDS.contains(&kind) {
        return Vec::new();
    }
    let mut commands = vec![Remedy::new("See all nodes", "ordo cluster status")];
    if kind == Kind::ClientsCutOff || (kind == Kind::PeerConnection && is_split(status)) {
        commands.extend(leadership_transfers(status));
    }
    for node in &status.nodes {
        let id = node.node_id;
        let is_low_on_disk = node.room.is_some_and(|room| {
            room.disk_free_bytes
                .is_some_and(|free| free / 2 < room.disk_free_bytes_min)
        });
        let is_damaged = node.cause == Some(FlawCause::Fault(Kind::StorageDamaged));
        let needs_copy = match kind {
            Kind::Diverged => node.diverged_index.is_some(),
            _ => kind == Kind::StorageDamaged && is_damaged,
        };
        match kind {
            _ if needs_copy => commands.push(Remedy::new(
                &format!("Replace the data of node {id} with a copy from the leader"),
                format!("ordo cluster rebuild {id}"),
            )),
            Kind::Disk | Kind::IngestRefused if is_low_on_disk => commands.push(Remedy::new(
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
    let is_at_risk = |tolerance: Tolerance| {
        tolerance.failures == 0 && tolerance.healthy_voters < tolerance.voters
    };
    let risk = if status.tolerance.is_some_and(is_at_risk) {
        "; one more failure would stop the cluster"
    } else {
        ""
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
        // The client library's errors begin with the address. Strip it so that the line does not repeat it.
        let at = format!("{}: ", node.public_address);
        let why = why.strip_prefix(&at).unwrap_or(why);
        format!("node {} at {at}{why}", node.node_id)
    };
    down.iter().map(line).collect()
}

fn lagging(status: &Status) -> Option<Problem> {
    let behind = status
        .nodes
        .iter()
        .filter(|node| node.cause == Some(FlawCause::Behind));
    let details: Vec<_> = behind.filter_map(|node| node.unhealthy.clone()).collect();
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

/// Returns a notice if the leader's timestamp `leader_ms` lies far outside the local times at which the request was
/// sent and answered. Unlike the nodes' comparison among themselves, this also detects a wrong clock on a single-node
/// cluster, or on all nodes at once.
pub(super) fn clock_skew_notice(
    leader_ms: u64,
    [asked_ms, answered_ms]: [u64; 2],
) -> Option<Problem> {
    let nearest_ms = leader_ms.clamp(asked_ms.min(answered_ms), asked_ms.max(answered_ms));
    let difference_ms = leader_ms.abs_diff(nearest_ms);
    (leader_ms > 0 && difference_ms > OWN_CLOCK_MS_MAX).then(|| {
        let side = if leader_ms > nearest_ms {
            "ahead of"
        } else {
            "behind"
        };
        let sentence = format!(
            "the leader's clock is {} {side} that of the machine that shows this status",
            span(difference_ms)
        );
        problem("own_clock", Severity::Notice, &sentence, "clocks-differ")
    })
}

/// Returns a notice if an upgrade is finished except for the raise of the feature level, and no node holds that back.
fn level_notice(status: &Status) -> Option<Problem> {
    if !status.level.feature_level_raise_due || is_reported(status, Kind::LevelHeldBack) {
        return None;
    }
    let sentence = match status.level.automatic_raise() {
        Some(when) => format!(
            "all nodes are upgraded; the feature level is {when}, and a rollback is possible until then"
        ),
        None => "all nodes are upgraded, but the feature level is not raised".to_owned(),
    };
    Some(Problem {
        commands: vec![raise_level()],
        ..problem(
            "feature_level",
            Severity::Notice,
            &sentence,
            "troubleshooting",
        )
    })
}

fn raise_level() -> Remedy {
    Remedy::new(
        "Enable the new features now (this rules out a rollback)",
        "ordo cluster level raise",
    )
}
