//! Starts Raft, after checking with the peers that this node's disk was not rolled back.

use super::histories::enforce_findings;
use super::storage::OpenedStorage;
use super::storage_failed;
use crate::config::Config;
use crate::error::ServeError;
use crate::leader::Event;
use crate::log_throttle::LogThrottle;
use crate::raft::{PeerNetwork, Peers, Raft, Strangers, recall, settings};
use openraft::StorageHelper;
use openraft::storage::RaftLogStorage;
use ordo_storage::{Machine, TypeConfig};

/// Fails if the data directory lacks a vote or entries that this node had acknowledged to its peers (`raft/fence.rs`),
/// or has a conflicting history. Also disables elections if a peer has a newer membership.
pub(super) async fn refuse_rollback(
    peers: &Peers,
    storage: &mut OpenedStorage,
    machine: &mut Machine<Event>,
) -> Result<(), ServeError> {
    let mut helper = StorageHelper::new(&mut storage.raft_log, machine);
    let membership = helper.get_membership().await.map_err(storage_failed)?;
    let members = membership.effective();
    let (recalled, strangers) = tokio::join!(
        recall(peers, members),
        Strangers::find(peers, members, |_| false)
    );
    peers
        .histories
        .open(storage.log.clone(), storage.store.clone(), recalled)?;
    if peers.histories.exclusion().is_none()
        && let Some(index) = strangers.compare(peers).await
        && members.log_id().is_some_and(|own| own.index < index)
    {
        tracing::warn!(
            log_index = index,
            "a peer has a later membership; this node stands for no election until it has that too"
        );
        peers.candidacy.require_membership_at(index);
    }
    enforce_findings(peers, &mut LogThrottle::default())
}

/// Builds the Raft instance, which takes ownership of the log and the state machine. Raft stays inactive until
/// [`Raft::run`].
pub(super) async fn start_raft(
    config: &Config,
    network: PeerNetwork,
    log: impl RaftLogStorage<TypeConfig>,
    machine: Machine<Event>,
) -> Result<Raft, ServeError> {
    let raft = Raft::build(
        config.node_id,
        settings(config.node_id, &config.raft, config.backup.is_some()),
        network,
        log,
        machine,
    )
    .await;
    raft.map_err(|error| ServeError::Raft(error.to_string()))
}
