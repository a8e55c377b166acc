//! Reads a backup from a node.

use super::Admin;
use super::call::{AdminCallKind, final_error};
use crate::error::{CallError, Refusal};
use crate::session::IncomingFrames;
use bytes::Bytes;
use ordo_wire::limits::RESPONSE_BYTES_MAX;
use ordo_wire::v1::backup_service_client::BackupServiceClient;
use ordo_wire::v1::read_backup_response::Part;
use ordo_wire::v1::{
    BackupSnapshot, Node, NodeRole, ReadBackupRequest, ReadBackupResponse, Reason,
};
use std::fmt;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use tonic::service::interceptor::InterceptedService;

/// Timeout for a node to take its snapshot. The timeout is long because the node reads every new table file.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Timeout for a node to send the next chunk of a file.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(120);

/// Reads the files of a node's snapshot. The node keeps the snapshot until the reader is dropped. See
/// [`Admin::read_backup`].
pub struct BackupReader {
    address: String,
    snapshot: BackupSnapshot,
    requests: mpsc::Sender<ReadBackupRequest>,
    responses: IncomingFrames<ReadBackupResponse>,
    /// True while chunks of the requested file are outstanding.
    is_reading: bool,
}

impl fmt::Debug for BackupReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupReader")
            .field("address", &self.address)
            .field("index", &self.snapshot.index)
            .finish_non_exhaustive()
    }
}

impl Admin {
    /// Asks a node to take a snapshot of its state, and returns a reader for the snapshot's files. Needs the role
    /// `admin` on all interfaces, and leaves an audit row.
    ///
    /// Without `node_id`, the followers are tried in the order of their ids, then the learners, then the leader. Table
    /// files differ between nodes, so successive backups share the most files if they come from the same node.
    ///
    /// # Errors
    /// See [`CallError`]. [`Reason::InvalidField`] if `node_id` is not a member, and [`Reason::Backup`] if the node
    /// cannot take a snapshot now.
    pub async fn read_backup(&self, node_id: Option<u64>) -> Result<BackupReader, CallError> {
        let members = self.cluster_status().await?.nodes;
        let mut last = no_such_member(&members, node_id);
        for node in candidates(members, node_id) {
            last = match self.read_backup_at(node.public_address).await {
                Ok(reader) => return Ok(reader),
                Err(refusal) => refusal,
            };
            if last.is_about_credentials() {
                break;
            }
        }
        Err(read_error(last))
    }

    async fn read_backup_at(&self, address: String) -> Result<BackupReader, Refusal> {
        let channel = self.cluster.channel(&address);
        let (channel, dialed) =
            channel.map_err(|error| error.into_refusal(Code::InvalidArgument))?;
        let mut client =
            BackupServiceClient::new(InterceptedService::new(channel, self.operator()))
                .max_decoding_message_size(RESPONSE_BYTES_MAX);
        let (requests, outgoing) = mpsc::channel(1);
        let call = client.read_backup(ReceiverStream::new(outgoing));
        let mut responses = match timeout(self.timeout, call).await {
            Ok(Ok(responses)) => IncomingFrames::new(responses, dialed),
            Ok(Err(status)) => return Err(dialed.refusal(status)),
            Err(_) => return Err(timeout_refusal(&address, self.timeout)),
        };
        match next_part(&mut responses, &address, SNAPSHOT_TIMEOUT).await? {
            Some(Part::Snapshot(snapshot)) => Ok(BackupReader {
                address,
                snapshot,
                requests,
                responses,
                is_reading: false,
            }),
            _ => Err(wrong_order_refusal(&address)),
        }
    }
}

impl BackupReader {
    /// Returns the snapshot's log index and list of files.
    #[must_use]
    pub const fn snapshot(&self) -> &BackupSnapshot {
        &self.snapshot
    }

    /// Requests a file of the snapshot, whose contents [`Self::next_chunk`] then returns. The unread rest of the
    /// previous file is discarded.
    ///
    /// # Errors
    /// As for [`Self::next_chunk`].
    pub async fn request(&mut self, file: &str) -> Result<(), CallError> {
        while self.next_chunk().await?.is_some() {}
        let file = file.to_owned();
        if self
            .requests
            .send(ReadBackupRequest { file })
            .await
            .is_err()
        {
            return Err(read_error(self.responses.reason_of_end().await));
        }
        self.is_reading = true;
        Ok(())
    }

    /// Returns the next chunk of the requested file, or `None` at the end of the file. The caller should compare the
    /// file's length and checksum with those in [`Self::snapshot`].
    ///
    /// # Errors
    /// The stream has ended, for example with [`Reason::Backup`]. The snapshot is then no longer available.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, CallError> {
        if !self.is_reading {
            return Ok(None);
        }
        let part = next_part(&mut self.responses, &self.address, CHUNK_TIMEOUT).await;
        let Some(Part::Chunk(chunk)) = part.map_err(read_error)? else {
            return Err(read_error(wrong_order_refusal(&self.address)));
        };
        self.is_reading = !chunk.last;
        Ok(Some(chunk.data))
    }
}

async fn next_part(
    responses: &mut IncomingFrames<ReadBackupResponse>,
    address: &str,
    within: Duration,
) -> Result<Option<Part>, Refusal> {
    let response = timeout(within, responses.next()).await;
    Ok(response
        .map_err(|_| timeout_refusal(address, within))??
        .part)
}

/// Returns the nodes to ask for a backup, in order of preference: followers, learners, then the leader. With a
/// `node_id`, returns only that node.
fn candidates(mut members: Vec<Node>, node_id: Option<u64>) -> Vec<Node> {
    members.retain(|node| node_id.is_none_or(|wanted| node.node_id == wanted));
    members.sort_by_key(|node| {
        let role = node.role();
        (
            role == NodeRole::Leader,
            role == NodeRole::Learner,
            node.node_id,
        )
    });
    members
}

fn no_such_member(members: &[Node], node_id: Option<u64>) -> Refusal {
    let ids: Vec<_> = members
        .iter()
        .map(|member| member.node_id.to_string())
        .collect();
    let (reason, text) = match node_id {
        Some(node_id) if !ids.is_empty() => (
            Reason::InvalidField,
            format!(
                "node {node_id} is not a member; the members are {}",
                ids.join(", ")
            ),
        ),
        _ => (
            Reason::NotInitialized,
            "the node is not a member of a cluster yet, so there is nothing to back up".to_owned(),
        ),
    };
    Refusal::of_item(reason.into(), text, 0)
}

fn timeout_refusal(address: &str, within: Duration) -> Refusal {
    let text = format!("{address} did not respond within {} s", within.as_secs());
    Refusal::local(Code::DeadlineExceeded, text)
}

fn wrong_order_refusal(address: &str) -> Refusal {
    let text = format!("{address} sent the parts of a backup in the wrong order");
    Refusal::local(Code::Internal, text)
}

fn read_error(refusal: Refusal) -> CallError {
    final_error(Box::new(refusal), AdminCallKind::Read)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_are_tried_first_and_the_leader_last() {
        use NodeRole::{Follower, Leader, Learner};
        let members = [(1, Leader), (2, Learner), (4, Follower), (3, Follower)];
        let members = members.map(|(node_id, role)| Node {
            node_id,
            role: role.into(),
            ..Node::default()
        });
        let order = |node_id| -> Vec<u64> {
            let nodes = candidates(members.to_vec(), node_id);
            nodes.iter().map(|node| node.node_id).collect()
        };
        assert_eq!(order(None), [3, 4, 2, 1]);
        assert_eq!(order(Some(1)), [1]);
        assert!(order(Some(9)).is_empty());
        assert_eq!(
            no_such_member(&members, Some(9)).reason,
            Reason::InvalidField
        );
    }
}
