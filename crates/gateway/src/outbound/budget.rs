//! Limits the connections to receivers, so that file descriptors remain for incoming connections and for the cluster.

use crate::config::GatewayConfig;
use crate::gateway::StartError;

/// File descriptors that are reserved for the cluster, the HTTP server, DNS and files.
const RESERVED: usize = 256;

/// Returns the connection limit for each prefix with `connections = "each"`, given the process's `limit` of file
/// descriptors.
///
/// Descriptors for listeners, webhooks and single interfaces are reserved first, but at least a quarter of `limit`
/// remains for prefixes. Prefixes with a connection pool get the pool's configured size from that, and the other
/// prefixes share the rest equally. Fails if the pools do not fit.
pub(crate) fn connections_per_prefix(
    config: &GatewayConfig,
    limit: usize,
) -> Result<usize, StartError> {
    let mut reserved = RESERVED + config.listen.len() * config.inbound.connections;
    reserved += config
        .stage
        .iter()
        .map(|stage| stage.webhook.concurrency as usize)
        .sum::<usize>();
    let mut prefixes = 0;
    let mut pooled = 0;
    for send in &config.send {
        match (&send.webhook, send.prefix(), send.connections.pool_size()) {
            (Some(webhook), ..) => reserved += webhook.concurrency as usize,
            (None, None, _) => reserved += 1,
            (None, Some(_), Some(size)) => pooled += size,
            (None, Some(_), None) => prefixes += 1,
        }
    }
    let available = limit.saturating_sub(reserved).max(limit / 4);
    let left = available
        .checked_sub(pooled)
        .ok_or(StartError::Descriptors { pooled, available })?;
    Ok((left / prefixes.max(1)).max(1))
}
