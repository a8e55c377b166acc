//! Sample node responses for tests of the console's pages. Their texts contain HTML markup, to test escaping.

use ordo_client::proto::{self, ProblemKind};
use ordo_operations::Status;

use super::testing::MARKUP;

pub(super) fn problem(kind: ProblemKind, interfaces: u64) -> proto::Problem {
    proto::Problem {
        id: "0123456789ab".to_owned(),
        kind: kind.into(),
        severity: proto::Severity::Critical.into(),
        destination: MARKUP.to_owned(),
        reason: MARKUP.to_owned(),
        interfaces,
        waiting: 1_200,
        count: 20,
        since_ms: 1_000,
        examples: vec![proto::ProblemExample {
            interface: "in/ward".to_owned(),
            sequence: 7,
            turn: 2,
            ..Default::default()
        }],
        dead_letter_group: "beef".to_owned(),
        ..Default::default()
    }
}

/// Returns one problem of every kind, each affecting `interfaces` interfaces.
pub(super) fn problems(interfaces: u64) -> Vec<proto::Problem> {
    let kinds = (0..).map_while(|number: i32| ProblemKind::try_from(number).ok());
    kinds.map(|kind| problem(kind, interfaces)).collect()
}

/// Returns an interface with one stage and one held destination.
pub(super) fn interface() -> proto::Interface {
    let config = proto::InterfaceConfig {
        stages: vec![proto::StageConfig {
            name: MARKUP.to_owned(),
            ..Default::default()
        }],
        indexed_headers: vec![MARKUP.to_owned()],
        silence_ms: Some(1_800_000),
        ..Default::default()
    };
    let destination = proto::DestinationState {
        name: MARKUP.to_owned(),
        holder: MARKUP.to_owned(),
        reason: MARKUP.to_owned(),
        checkpoint: 2,
        held: true,
        blockers: vec![proto::Blocker {
            kind: proto::BlockerKind::FailureHold.into(),
            ends_in_ms: 0,
        }],
        tries: vec![proto::DeliveryTry {
            at_ms: 1_000,
            reason: MARKUP.to_owned(),
            ..Default::default()
        }],
        ..Default::default()
    };
    proto::Interface {
        name: MARKUP.to_owned(),
        config: Some(config),
        last_sequence: 9,
        watermark: 6,
        dead_letters: 20,
        last_accepted_ms: 1_000,
        destinations: vec![destination],
        ..Default::default()
    }
}

/// Returns the status of a three-node cluster in which only the first node responds.
pub(super) fn status(has_leader: bool) -> Status {
    let node = |node_id: u64| proto::Node {
        node_id,
        public_address: format!("node{node_id}{MARKUP}"),
        peer_address: MARKUP.to_owned(),
        room: (node_id == 1).then(|| proto::NodeRoom {
            memory_bytes: Some(2),
            disk_free_bytes: Some(1),
            ..Default::default()
        }),
        ..Default::default()
    };
    let listener = proto::ListenerSecurity {
        name: "public".to_owned(),
        tls_mode: "required".to_owned(),
        certificate_expires_at_ms: 1_000,
        reload_error: MARKUP.to_owned(),
        ..Default::default()
    };
    let client = proto::InsecureClient {
        identity: MARKUP.to_owned(),
        ..Default::default()
    };
    let answer = proto::GetClusterStatusResponse {
        cluster_id: vec![1; 16].into(),
        node_id: 1,
        leader_confirmed: has_leader,
        nodes: [1, 2, 3].map(node).into(),
        typed_problems: vec![
            proto::ClusterProblemKind::Unspecified.problem(format!("{MARKUP} `{MARKUP}`")),
        ],
        wall_clock_ms: 2_000,
        backup: Some(proto::BackupStatus {
            location: MARKUP.to_owned(),
            backup_error: MARKUP.to_owned(),
            ..Default::default()
        }),
        security: Some(proto::NodeSecurity {
            listeners: vec![listener],
            insecure_clients: vec![client],
            ..Default::default()
        }),
        ..Default::default()
    };
    let answers = [
        (node(1).public_address, Ok(answer)),
        (node(2).public_address, Err(MARKUP.to_owned())),
    ];
    Status::new(&[], answers.into())
}

pub(super) fn not_initialized() -> Status {
    Status::new(&[], Default::default())
}
