//! Follows the TLS files, and proves that the nodes can still connect to each other.
//!
//! Connections between nodes stay open for months, so they say nothing about the next one, which is needed only when
//! a node has restarted. Each node therefore makes a new one to every other member regularly, and also tries new files
//! with them before it uses those.

use crate::config::Config;
use crate::context::Context;
use crate::metrics::ConnectionMetrics;
use crate::transport::peer_dialer::PeerDialer;
use futures_util::future::{OptionFuture, join_all};
use openraft::async_runtime::WatchReceiver;
use ordo_tls::{Connector, LoadError, RELOAD_EVERY};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// Interval between two handshakes with a member, while they succeed and while they fail.
const TRY_EVERY: Duration = Duration::from_secs(5);
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// Failures in a row from which one that is no refusal is reported.
const FAILURES_REPORTED: u32 = 3;

/// Never returns.
pub(super) async fn run(context: Arc<Context>) {
    tokio::join!(follow_files(&context), try_members(&context));
}

async fn follow_files(context: &Context) {
    let dialer = &context.peers.dialer;
    loop {
        sleep(RELOAD_EVERY).await;
        let connector = dialer.connector.clone();
        // Blocking tasks fail only while the runtime shuts down.
        let Ok(mut files) =
            spawn_blocking(move || connector.map(|connector| connector.read_files())).await
        else {
            continue;
        };
        if let (Some(Ok(read)), Some(in_use)) = (&files, &dialer.connector)
            && let Some(renewed) = &read.renewed
            && let Some(error) =
                objection((dialer, Some(in_use)), (dialer, renewed), &others(context)).await
        {
            files = Some(Err(error));
        }
        let security = Arc::clone(&context.security);
        let _ = spawn_blocking(move || security.reload(files.as_ref().map(Result::as_ref))).await;
    }
}

/// Why the peer port's TLS settings in `next`, which this node has not loaded, fail with a member.
pub(super) async fn objection_to_restart(context: &Context, next: &Config) -> Option<String> {
    let dialer = &*context.peers.dialer;
    if next.tls == dialer.tls {
        return None;
    }
    // The repository's files have no part in this.
    let next = Config {
        backup: None,
        ..next.clone()
    };
    let tls = next.tls.clone();
    let files = spawn_blocking(move || next.load_files()).await.ok()?.ok()?;
    let renewed = files.connector?;
    let trial = PeerDialer::new(
        Arc::clone(&dialer.plain),
        tls,
        None,
        ConnectionMetrics::default(),
    );
    let in_use = (dialer, dialer.connector.as_deref());
    let error = objection(in_use, (&trial, &renewed), &others(context)).await?;
    Some(error.text)
}

/// Why the `renewed` files fail with a member with which those `in_use` may work. A member that is down has no say.
async fn objection(
    (dialer, in_use): (&PeerDialer, Option<&Connector>),
    (trial, renewed): (&PeerDialer, &Connector),
    members: &BTreeMap<u64, String>,
) -> Option<LoadError> {
    let trials = members.iter().map(|(node_id, address)| async move {
        let tried = trial.try_handshake(renewed, *node_id, address).await;
        let error = tried.err().filter(|error| error.is_refusal())?;
        let before = in_use.map(|connector| dialer.try_handshake(connector, *node_id, address));
        let before = OptionFuture::from(before).await.and_then(Result::err);
        (!before.is_some_and(|error| error.is_refusal())).then(|| LoadError {
            setting: "certificate or ca",
            text: format!(
                "the new files do not work with node {node_id} at {address}: {error}; every node's CA file must \
                 have the CAs of both the old and the new certificates until all are replaced"
            ),
        })
    });
    join_all(trials).await.into_iter().flatten().next()
}

async fn try_members(context: &Context) {
    let dialer = &context.peers.dialer;
    let Some(connector) = &dialer.connector else {
        return;
    };
    let mut failures = BTreeMap::<u64, u32>::new();
    let mut tried_at = Instant::now();
    loop {
        sleep(RETRY_EVERY).await;
        let mut members = others(context);
        for (removed, _) in failures.extract_if(.., |node_id, _| !members.contains_key(node_id)) {
            dialer.forget(removed);
        }
        if tried_at.elapsed() >= TRY_EVERY {
            tried_at = Instant::now();
        } else {
            members.retain(|node_id, _| failures.contains_key(node_id));
        }
        let trials = members
            .iter()
            .map(|(node_id, address)| dialer.try_handshake(connector, *node_id, address));
        for ((node_id, address), tried) in members.iter().zip(join_all(trials).await) {
            // A node that does not answer on the open connections either is reported as down.
            let is_up = context.resources.of(*node_id).is_some();
            match tried {
                Err(error) if error.is_refusal() || is_up => {
                    let count = failures.entry(*node_id).or_default();
                    *count = count.saturating_add(1);
                    if error.is_refusal() || *count >= FAILURES_REPORTED {
                        dialer.failed(*node_id, address, error);
                    }
                }
                Err(_) if !failures.contains_key(node_id) => {}
                _ => {
                    failures.remove(node_id);
                    dialer.forget(*node_id);
                }
            }
        }
    }
}

/// The other members, with their peer addresses.
fn others(context: &Context) -> BTreeMap<u64, String> {
    let metrics = context.raft.metrics();
    let metrics = metrics.borrow_watched();
    let members = metrics.membership_config.nodes();
    let others = members.filter(|(node_id, _)| **node_id != context.config.node_id);
    others
        .map(|(node_id, member)| (*node_id, member.peer.clone()))
        .collect()
}
