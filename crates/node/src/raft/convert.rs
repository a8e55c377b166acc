//! Converts between openraft's messages and the protobuf messages of the peer protocol. The bytes of log entries are
//! shared, never copied.

use crate::identity::markers::RebuildRecord;
use openraft::alias::{CommittedLeaderIdOf, LeaderIdOf};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::vote::RaftLeaderId;
use ordo_storage::{
    Entry, EntryData, EntryPayload, LogId, Member, Membership, SnapshotMeta, StoredMembership,
    TypeConfig, Vote,
};
use ordo_wire::internal::v1 as proto;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Malformed message from another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PeerError {
    /// A field is missing or malformed.
    #[error("the message lacks {0}")]
    Malformed(&'static str),
}

impl From<PeerError> for tonic::Status {
    fn from(error: PeerError) -> Self {
        Self::invalid_argument(error.to_string())
    }
}

type Result<T> = std::result::Result<T, PeerError>;

fn missing(what: &'static str) -> PeerError {
    PeerError::Malformed(what)
}

pub(crate) fn log_id_to_proto(id: &LogId) -> proto::LogId {
    proto::LogId {
        term: id.leader_id.term,
        node_id: id.leader_id.node_id,
        index: id.index,
    }
}

pub(crate) fn log_id(id: proto::LogId) -> LogId {
    LogId {
        leader_id: CommittedLeaderIdOf::<TypeConfig>::new(id.term, id.node_id),
        index: id.index,
    }
}

pub(crate) fn vote_to_proto(vote: &Vote) -> proto::Vote {
    proto::Vote {
        term: vote.leader_id.term,
        node_id: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

pub(crate) fn vote(vote: Option<proto::Vote>) -> Result<Vote> {
    let vote = vote.ok_or(missing("vote"))?;
    Ok(Vote {
        leader_id: LeaderIdOf::<TypeConfig>::new(vote.term, vote.node_id),
        committed: vote.committed,
    })
}

pub(crate) fn membership_to_proto(membership: &Membership) -> proto::Membership {
    let configs = membership.get_joint_config().iter();
    let nodes = membership
        .nodes()
        .map(|(node_id, member)| proto::MemberNode {
            node_id: *node_id,
            peer: member.peer.clone(),
            public: member.public.clone(),
            storage_id: bytes_of(member.storage_id),
        });
    proto::Membership {
        configs: configs
            .map(|voters| proto::Voters {
                node_ids: voters.iter().copied().collect(),
            })
            .collect(),
        nodes: nodes.collect(),
    }
}

pub(crate) fn membership(membership: proto::Membership) -> Result<Membership> {
    let configs = membership
        .configs
        .into_iter()
        .map(|voters| voters.node_ids.into_iter().collect::<BTreeSet<u64>>());
    let nodes = membership.nodes.into_iter().map(|node| {
        let storage_id = uuid(&node.storage_id)?;
        Ok((
            node.node_id,
            Member {
                peer: node.peer,
                public: node.public,
                storage_id,
            },
        ))
    });
    let nodes = nodes.collect::<Result<BTreeMap<u64, Member>>>()?;
    Membership::new(configs.collect(), nodes).map_err(|_| missing("a node for each voter"))
}

pub(crate) fn bytes_of(id: Uuid) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(id.as_bytes())
}

pub(crate) fn uuid(bytes: &[u8]) -> Result<Uuid> {
    Uuid::from_slice(bytes).map_err(|_| missing("a UUID of 16 bytes"))
}

fn entry_to_proto(entry: Entry) -> proto::LogEntry {
    use proto::log_entry::Payload;
    proto::LogEntry {
        log_id: Some(log_id_to_proto(&entry.log_id)),
        payload: match entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(data) => Some(Payload::Normal(data.0)),
            EntryPayload::Membership(membership) => {
                Some(Payload::Membership(membership_to_proto(&membership)))
            }
        },
    }
}

fn entry(entry: proto::LogEntry) -> Result<Entry> {
    use proto::log_entry::Payload;
    Ok(Entry {
        log_id: log_id(entry.log_id.ok_or(missing("log_id"))?),
        payload: match entry.payload {
            None => EntryPayload::Blank,
            Some(Payload::Normal(bytes)) => EntryPayload::Normal(EntryData(bytes)),
            Some(Payload::Membership(nodes)) => EntryPayload::Membership(membership(nodes)?),
        },
    })
}

/// Encodes an append request. `synced` is the last log index that this leader has synced to its own disk.
pub(crate) fn append_to_proto(
    request: AppendEntriesRequest<TypeConfig>,
    synced: u64,
) -> proto::AppendRequest {
    proto::AppendRequest {
        vote: Some(vote_to_proto(&request.vote)),
        previous: request.prev_log_id.as_ref().map(log_id_to_proto),
        entries: request.entries.into_iter().map(entry_to_proto).collect(),
        leader_commit: request.leader_commit.as_ref().map(log_id_to_proto),
        leader_synced: synced,
    }
}

pub(crate) fn append(request: proto::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>> {
    Ok(AppendEntriesRequest {
        vote: vote(request.vote)?,
        prev_log_id: request.previous.map(log_id),
        entries: request
            .entries
            .into_iter()
            .map(entry)
            .collect::<Result<_>>()?,
        leader_commit: request.leader_commit.map(log_id),
    })
}

pub(crate) fn appended_to_proto(result: &AppendResult<TypeConfig>) -> proto::AppendResponse {
    use proto::append_response::Result;
    let samples = match result {
        Err(AppendError::Conflict {
            hint: Some(hint), ..
        }) => hint.log_ids.as_slice(),
        _ => &[],
    };
    proto::AppendResponse {
        conflict_hint: samples.iter().map(log_id_to_proto).collect(),
        result: Some(match result {
            Ok(last) => Result::Success(proto::AppendSuccess {
                last_log_id: last.as_ref().map(log_id_to_proto),
            }),
            Err(AppendError::Conflict { log_id, .. }) => Result::Conflict(log_id_to_proto(log_id)),
            Err(AppendError::HigherVote(vote)) => Result::HigherVote(vote_to_proto(vote)),
        }),
    }
}

pub(crate) fn appended(response: proto::AppendResponse) -> Result<AppendResult<TypeConfig>> {
    use proto::append_response::Result;
    Ok(match response.result.ok_or(missing("result"))? {
        Result::Success(success) => Ok(success.last_log_id.map(log_id)),
        Result::Conflict(at) => {
            let samples: Vec<_> = response.conflict_hint.into_iter().map(log_id).collect();
            Err(AppendError::Conflict {
                log_id: log_id(at),
                hint: (!samples.is_empty()).then(|| ConflictHint::new(samples)),
            })
        }
        Result::HigherVote(higher) => Err(AppendError::HigherVote(vote(Some(higher))?)),
        Result::Arriving(_) => return Err(missing("result")),
    })
}

pub(crate) fn vote_request_to_proto(request: &VoteRequest<TypeConfig>) -> proto::VoteRequest {
    proto::VoteRequest {
        vote: Some(vote_to_proto(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to_proto),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// Decodes a vote request. For a leadership transfer, openraft needs the vote of the leader that started the transfer,
/// which the protocol does not carry. This node's `own` vote is used instead, provided that the candidate's term is the
/// next one.
pub(crate) fn vote_request(
    request: proto::VoteRequest,
    own: Vote,
) -> Result<VoteRequest<TypeConfig>> {
    let vote = vote(request.vote)?;
    let is_next_term = vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
    Ok(VoteRequest {
        vote,
        last_log_id: request.last_log_id.map(log_id),
        leadership_transfer_from: (request.leadership_transfer && is_next_term).then_some(own),
    })
}

pub(crate) fn vote_response_to_proto(response: &VoteResponse<TypeConfig>) -> proto::VoteResponse {
    proto::VoteResponse {
        vote: Some(vote_to_proto(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(log_id_to_proto),
    }
}

pub(crate) fn vote_response(response: proto::VoteResponse) -> Result<VoteResponse<TypeConfig>> {
    Ok(VoteResponse {
        vote: vote(response.vote)?,
        vote_granted: response.granted,
        last_log_id: response.last_log_id.map(log_id),
    })
}

pub(crate) fn transfer_to_proto(
    request: &TransferLeaderRequest<TypeConfig>,
) -> proto::TransferLeaderRequest {
    proto::TransferLeaderRequest {
        from_leader: Some(vote_to_proto(request.from_leader())),
        to_node_id: *request.to_node_id(),
        last_log_id: request.last_log_id().map(log_id_to_proto),
    }
}

pub(crate) fn transfer(
    request: proto::TransferLeaderRequest,
) -> Result<TransferLeaderRequest<TypeConfig>> {
    let last_log_id = request.last_log_id.map(log_id);
    Ok(TransferLeaderRequest::new(
        vote(request.from_leader)?,
        request.to_node_id,
        last_log_id,
    ))
}

pub(crate) fn transferred_to_proto(
    response: &TransferLeaderResponse<TypeConfig>,
) -> proto::TransferLeaderResponse {
    use proto::transfer_leader_response::Refusal;
    let refusal = response.as_ref().err().map(|error| match error {
        TransferLeaderError::VoteChanged { expected, actual } => {
            Refusal::VoteChanged(proto::VoteChanged {
                expected: Some(vote_to_proto(expected)),
                actual: Some(vote_to_proto(actual)),
            })
        }
        TransferLeaderError::LogNotFlushed { expected, actual } => {
            Refusal::LogNotFlushed(proto::LogNotFlushed {
                expected: expected.as_ref().map(log_id_to_proto),
                actual: actual.as_ref().map(log_id_to_proto),
            })
        }
    });
    proto::TransferLeaderResponse { refusal }
}

pub(crate) fn transferred(
    response: proto::TransferLeaderResponse,
) -> Result<TransferLeaderResponse<TypeConfig>> {
    use proto::transfer_leader_response::Refusal;
    Ok(match response.refusal {
        None => Ok(()),
        Some(Refusal::VoteChanged(changed)) => Err(TransferLeaderError::VoteChanged {
            expected: vote(changed.expected)?,
            actual: vote(changed.actual)?,
        }),
        Some(Refusal::LogNotFlushed(ids)) => Err(TransferLeaderError::LogNotFlushed {
            expected: ids.expected.map(log_id),
            actual: ids.actual.map(log_id),
        }),
    })
}

pub(crate) fn snapshot_head(vote: &Vote, meta: &SnapshotMeta) -> proto::SnapshotHead {
    proto::SnapshotHead {
        vote: Some(vote_to_proto(vote)),
        last_log_id: meta.last_log_id.as_ref().map(log_id_to_proto),
        membership_log_id: meta.last_membership.log_id().as_ref().map(log_id_to_proto),
        membership: Some(membership_to_proto(meta.last_membership.membership())),
    }
}

pub(crate) fn snapshot_meta(head: proto::SnapshotHead) -> Result<(Vote, SnapshotMeta)> {
    let nodes = membership(head.membership.ok_or(missing("membership"))?)?;
    let meta = SnapshotMeta {
        last_log_id: head.last_log_id.map(log_id),
        last_membership: StoredMembership::new(head.membership_log_id.map(log_id), nodes),
    };
    Ok((vote(head.vote)?, meta))
}

pub(crate) fn rebuild_record_to_proto(record: RebuildRecord) -> proto::RebuildRecord {
    proto::RebuildRecord {
        cluster_id: bytes_of(record.cluster_id),
        storage_id: bytes_of(record.storage_id),
        was_voter: record.was_voter,
        public_address: record.public,
        may_drop: record.may_drop,
    }
}

pub(crate) fn rebuild_record(record: proto::RebuildRecord) -> Result<RebuildRecord> {
    Ok(RebuildRecord {
        cluster_id: uuid(&record.cluster_id)?,
        storage_id: uuid(&record.storage_id)?,
        was_voter: record.was_voter,
        public: record.public_address,
        may_drop: record.may_drop,
    })
}

#[cfg(test)]
mod tests;
