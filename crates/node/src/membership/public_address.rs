//! Checks a member's address for clients before it goes into the membership. A wrong one locks them out once it leads.
//!
//! With TLS or roles, a node has no credentials with which to ask who is at that address. It therefore connects a few
//! times, and asks the member over its peer port whether the connections have arrived.

use super::{ANSWER_WITHIN, Membership, refused};
use crate::config::{AccessMode, PeerConfig};
use futures_util::future::try_join_all;
use ordo_storage::Member;
use ordo_tls::Mode;
use ordo_wire::status::Failure;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Code;

/// More than one, so that a client that happens to connect is no proof.
const CONNECTIONS: u64 = 4;
const ASK_EVERY: Duration = Duration::from_millis(50);

impl Membership {
    /// Refuses a public address at which something else answers. Returns a warning if the member was not found there
    /// for another reason: an address that works for clients need not work from this machine.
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
        if let Some(before) = found.public_connections {
            if self.has_accepted(&node, before + CONNECTIONS).await? {
                return Ok(None);
            }
            // A proxy that ends TLS passes on no connection without a handshake. The configuration can vouch for one.
            if may_ask || *public != found.public {
                return Err(wrong("something else answers there"));
            }
        }
        Ok(warning("the leader cannot tell what answers"))
    }

    /// Waits a moment for the node's port for clients to have accepted this many connections.
    async fn has_accepted(&self, node: &PeerConfig, connections: u64) -> Result<bool, Failure> {
        let began = Instant::now();
        loop {
            let is_last = began.elapsed() >= ANSWER_WITHIN;
            let has_accepted = self.identify(node).await?.public_connections >= Some(connections);
            if has_accepted || is_last {
                return Ok(has_accepted);
            }
            sleep(ASK_EVERY).await;
        }
    }
}
