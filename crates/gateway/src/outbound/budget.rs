//! Bounds the connections to receivers, so that senders and the cluster keep their file descriptors.

use crate::config::GatewayConfig;
use crate::gateway::StartError;

/// Descriptors for the cluster, the HTTP pages, DNS and files.
const RESERVED: usize = 256;

/// The connections of each prefix whose interfaces have their own. With the pools, they get at least a quarter of the descriptors.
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
