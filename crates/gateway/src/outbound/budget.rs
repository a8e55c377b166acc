//! Divides the file descriptors among incoming connections, connections to receivers, and the cluster.

use crate::config::GatewayConfig;
use crate::gateway::StartError;

/// File descriptors that are reserved for the cluster, the HTTP server, DNS and files.
const RESERVED: usize = 256;
/// Bounds of the default of `inbound.connections`. The upper one bounds the memory for unfinished frames.
const PER_LISTENER_MIN: usize = 100;
const PER_LISTENER_MAX: usize = 1_000;

/// The file descriptors that a configuration needs apart from those of its listeners.
struct Demand {
    reserved: usize,
    /// The total size of the pools.
    pooled: usize,
    /// The number of prefixes with `connections = "each"`.
    prefixes: usize,
}

/// Returns the connection limit for each listener, given the process's `limit` of file descriptors. By default the
/// listeners share the spare descriptors, or half of them if a prefix has `connections = "each"`.
pub(crate) fn connections_per_listener(config: &GatewayConfig, limit: usize) -> usize {
    config.inbound.connections.unwrap_or_else(|| {
        let demand = demand(config);
        let spare = limit.saturating_sub(demand.reserved + demand.pooled);
        let share = if demand.prefixes > 0 {
            spare / 2
        } else {
            spare
        };
        (share / config.listen.len().max(1)).clamp(PER_LISTENER_MIN, PER_LISTENER_MAX)
    })
}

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
    let Demand {
        reserved,
        pooled,
        prefixes,
    } = demand(config);
    let incoming = config.listen.len() * connections_per_listener(config, limit);
    let available = limit.saturating_sub(reserved + incoming).max(limit / 4);
    let left = available
        .checked_sub(pooled)
        .ok_or(StartError::Descriptors { pooled, available })?;
    Ok((left / prefixes.max(1)).max(1))
}

fn demand(config: &GatewayConfig) -> Demand {
    let mut reserved = RESERVED;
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
    Demand {
        reserved,
        pooled,
        prefixes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_get_the_descriptors_that_no_receiver_needs() {
        let shares = |connections: &str, limit| {
            let text = format!(
                "cluster = ['a:1']\n[[listen]]\naddress = '127.0.0.1:1'\ninterface = 'RAD'\n\
                 [[send]]\ninterface = 'in/*'\naddress = '127.0.0.1:2'\n{connections}"
            );
            let config = GatewayConfig::parse(&text).unwrap();
            let per_prefix = connections_per_prefix(&config, limit).unwrap();
            (connections_per_listener(&config, limit), per_prefix)
        };
        assert_eq!(shares("", 65_536), (1_000, 64_280));
        assert_eq!(shares("", 1_024), (384, 384));
        assert_eq!(shares("", 256), (100, 64));
        assert_eq!(shares("connections = 600", 1_024).0, 168);
        assert_eq!(shares("[inbound]\nconnections = 5", 1_024), (5, 763));
    }
}
