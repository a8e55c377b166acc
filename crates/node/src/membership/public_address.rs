//! Verifies a member's public (client) address before the address is written to the membership. A wrong address would
//! lock clients out once that member becomes the leader.
//!
//! With TLS or access control, the leader has no client credentials with which to ask who listens at the address. The
//! leader therefore opens a few connections to the address, and asks the member over the peer port whether they
//! arrived.

use super::{ANSWER_WITHIN, MembershipManager, refused};
use crate::config::{AccessMode, PeerConfig};
use futures_util::future::try_join_all;
use ordo_storage::Member;
use ordo_tls::Mode;
use ordo_wire::status::Failure;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Code;

/// Number of test connections opened to the public address. With only one, an unrelated client's connection could be
/// mistaken for it.
const CONNECTIONS: u64 = 4;
const ASK_EVERY: Duration = Duration::from_millis(50);

impl MembershipManager {
    /// Fails if something other than the member answers at the member's public address. Only returns a warning if the
    /// check is inconclusive, because an address that works for clients may be unreachable from this machine.
    pub(super) async fn check_public(
        &self,
        node_id: u64,
        member: &Member,
    ) -> Result<Option<String>, Failure> {
        let public = &member.public;
        let node = PeerConfig {
            node_id,
            peer: member.peer.clone(),
            public: String::new(),
        };
        let found = self.identify(&node).await?;
        let wrong = |why: &str| {
            refused(format!(
                "{public} cannot be the public address of node {node_id}: {why}. The node's configuration has {}",
                found.public
            ))
        };
        let warning = |what: &str| {
            let text = format!(
                "{what} at {public}, the public address of node {node_id}. If clients do not reach the node there, \
                 run `ordo cluster move {node_id} --peer {} --public ADDR`",
                member.peer
            );
            tracing::warn!("{text}");
            Some(text)
        };
        let members = self.metrics().membership_config;
        let others = members.nodes().filter(|(id, _)| **id != node_id);
        for (id, known) in others.chain([(&node_id, member)]) {
            if known.peer == *public {
                return Err(wrong(&format!("it is the peer address of node {id}")));
            }
            if known.public == *public && *id != node_id {
                return Err(wrong(&format!(
                    "it is already the public address of node {id}"
                )));
            }
        }
        let probes = (0..CONNECTIONS).map(|_| self.peers.probe(public));
        if try_join_all(probes).await.is_err() {
            return Ok(warning("nothing answers the leader"));
        }
        let may_ask =
            self.config.tls.public.mode == Mode::Off && self.config.access.mode == AccessMode::Off;
        if may_ask {
            match self.peers.storage_at(public).await {
                Ok(storage_id) if storage_id == member.storage_id => return Ok(None),
                Ok(_) => return Err(wrong("another node answers there")),
                Err(status) if status.code() == Code::Unimplemented => {
                    return Err(wrong("something else answers there"));
                }
                Err(_) => {}
            }
        }
        if self
            .has_accepted(&node, found.public_connections + CONNECTIONS)
            .await?
        {
            return Ok(None);
        }
        // A TLS-terminating proxy does not forward the test connections, which make no handshake. So with TLS or
        // access control, an address that matches the member's own configuration only gets a warning.
        if may_ask || *public != found.public {
            return Err(wrong("something else answers there"));
        }
        Ok(warning("the leader cannot tell what answers"))
    }

    /// Waits briefly until the node's public port has accepted at least `connections` connections since the node
    /// started. Returns false on a timeout.
    async fn has_accepted(&self, node: &PeerConfig, connections: u64) -> Result<bool, Failure> {
        let began = Instant::now();
        loop {
            let is_last = began.elapsed() >= ANSWER_WITHIN;
            let has_accepted = self.identify(node).await?.public_connections >= connections;
            if has_accepted || is_last {
                return Ok(has_accepted);
            }
            sleep(ASK_EVERY).await;
        }
    }
}
