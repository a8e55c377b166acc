//! Classifies the problems that a node reports. Nodes up to version 0.2 send only text, from which this module infers
//! the kind.

use super::StatusResponses;
use ordo_client::proto::{ClusterProblem, ClusterProblemKind as Kind, GetClusterStatusResponse};

/// For each kind of problem, substrings that identify it in the text from nodes up to version 0.2. The first match
/// wins, so the kinds whose texts quote other errors come first.
const KIND_PATTERNS: [(Kind, &[&str]); 10] = [
    (
        Kind::Backup,
        &[
            "cannot archive",
            "cannot prune",
            "a full backup",
            "the log archive",
            "[backup]",
        ],
    ),
    (
        Kind::PeerConnection,
        &[
            "cannot connect to node",
            "knows no leader",
            "no quorum responds",
            "ordo cluster move",
        ],
    ),
    (
        Kind::CertificateExpired,
        &["): the certificate has expired"],
    ),
    (Kind::Certificate, &[", TLS ("]),
    (Kind::IngestRefused, &["ingest is refused"]),
    (Kind::Memory, &["limits.memory_bytes"]),
    (Kind::Disk, &["limits.disk_free_bytes"]),
    (Kind::Diverged, &["has diverged", "the states of nodes"]),
    (Kind::NodeReplaced, &["is being rebuilt"]),
    (Kind::RestoreHold, &["interfaces are held since a restore"]),
];

pub(super) fn problems(answer: &GetClusterStatusResponse) -> Vec<ClusterProblem> {
    if answer.typed_problems.is_empty() {
        answer.problems.iter().map(|text| recognize(text)).collect()
    } else {
        answer.typed_problems.clone()
    }
}

/// Returns a copy of the responses with `typed_problems` filled in for old nodes that send only text.
pub(super) fn with_typed_problems(answers: &StatusResponses) -> StatusResponses {
    let mut answers = answers.clone();
    for answer in answers.values_mut().flatten() {
        answer.typed_problems = problems(answer);
    }
    answers
}

fn recognize(text: &str) -> ClusterProblem {
    let found =
        (KIND_PATTERNS.iter()).find(|(_, marks)| marks.iter().any(|mark| text.contains(mark)));
    let unreachable = text.split_once("cannot connect to node ");
    let unreachable = unreachable.and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    ClusterProblem {
        unreachable_node_id: unreachable.unwrap_or(0),
        ..found
            .map_or(Kind::Unspecified, |found| found.0)
            .problem(text)
    }
}
