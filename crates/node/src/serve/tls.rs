//! Reloads the TLS files when they change, and checks that new connections between nodes still work.
//!
//! Connections between nodes stay open for months, so a broken TLS setup would go unnoticed until a node restarts. Each
//! node therefore regularly makes a test handshake with every other member, and also tests changed files in handshakes
//! with the members before using them.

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

/// Interval between test handshakes with another node while they succeed. `RETRY_EVERY` is the interval while they
/// fail.
const TRY_EVERY: Duration = Duration::from_secs(5);
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// Number of consecutive failed test handshakes after which a timeout or connection error is reported. An explicit
/// refusal is reported immediately.
const FAILURES_REPORTED: u32 = 3;

/// Reloads changed TLS files and tests handshakes with the other members. Never returns.
pub(super) async fn run(context: Arc<Context>) {
    tokio::join!(reload_changed_files(&context), test_handshakes(&context));
}

async fn reload_changed_files(context: &Context) {
    let dialer = &context.peers.dialer;
    loop {
        sleep(RELOAD_EVERY).await;
        let connector = dialer.connector.clone();
        // `spawn_blocking` fails only while the runtime shuts down.
        let Ok(mut files) =
            spawn_blocking(move || connector.map(|connector| connector.read_files())).await
        else {
            continue;
        };
        if let (Some(Ok(read)), Some(in_use)) = (&files, &dialer.connector)
            && let Some(renewed) = &read.renewed
            && let Some(error) =
                test_renewed_files((dialer, Some(in_use)), (dialer, renewed), &others(context))
                    .await
        {
            files = Some(Err(error));
        }
        let security = Arc::clone(&context.security);
        let _ = spawn_blocking(move || security.reload(files.as_ref().map(Result::as_ref))).await;
    }
}

/// Tests the peer TLS settings of `next`, the configuration that a restart would load, against the other members.
/// Returns an error text if a member would refuse the connection.
pub(super) async fn test_restart_settings(context: &Context, next: &Config) -> Option<String> {
    let dialer = &*context.peers.dialer;
    if next.tls == dialer.tls {
        return None;
    }
    // Leave out the backup section, so that the repository's TLS files are not loaded.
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
    let error = test_renewed_files(in_use, (&trial, &renewed), &others(context)).await?;
    Some(error.text)
}

/// Tests the `renewed` TLS files against each member. Returns an error if a handshake is refused with those files but
/// not with the files `in_use`. Members that are down are ignored.
async fn test_renewed_files(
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

async fn test_handshakes(context: &Context) {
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
            // Ignore connection errors for a node that does not answer polls on existing connections either, because
            // that node is already reported as down.
            let is_up = context.resources.of(*node_id).is_some();
            match tried {
                Err(error) if error.is_refusal() || is_up => {
                    let count = failures.entry(*node_id).or_default();
                    *count = count.saturating_add(1);
                    if error.is_refusal() || *count >= FAILURES_REPORTED {
                        dialer.record_failure(*node_id, address, error);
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

/// Returns the peer addresses of the other members, by node id.
fn others(context: &Context) -> BTreeMap<u64, String> {
    let metrics = context.raft.metrics();
    let metrics = metrics.borrow_watched();
    let members = metrics.membership_config.nodes();
    let others = members.filter(|(node_id, _)| **node_id != context.config.node_id);
    others
        .map(|(node_id, member)| (*node_id, member.peer.clone()))
        .collect()
}
