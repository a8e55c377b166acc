//! Reads the nodes' counters of log entries, syncs and written bytes from their `/metrics` endpoints.

use anyhow::{Context, Result};
use axum::body::{Body, to_bytes};
use futures_util::future::try_join_all;
use reqwest::{Client, Url};

const PAGE_BYTES_MAX: usize = 16 << 20;

/// An HTTP client that scrapes the `/metrics` page of each node.
pub struct MetricsScraper {
    client: Client,
    pages: Vec<Url>,
}

/// Counter values of all nodes, either summed or per node. A value is `None` if a page lacks the counter, or if
/// no metrics address was given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeCounterValues {
    /// Number of log entries proposed.
    pub entries: Option<u64>,
    /// Number of commands in the proposed log entries.
    pub commands: Option<u64>,
    /// Number of log syncs, summed over all nodes.
    pub log_syncs: Option<u64>,
    /// Bytes that each node wrote to its log and flushed to its state tables, excluding compaction.
    pub written_bytes: Vec<Option<u64>>,
    /// Bytes that each node wrote while compacting its state tables.
    pub compaction_bytes: Vec<Option<u64>>,
}

impl MetricsScraper {
    /// Creates a scraper for the nodes with these HTTP (health and metrics) addresses.
    pub fn at(addresses: &[String]) -> Result<Self> {
        let pages = addresses
            .iter()
            .map(|address| Url::parse(&format!("http://{address}/metrics")));
        // Plain HTTP needs no CA certificates, and the system may have none to load.
        let client = Client::builder().no_proxy().tls_certs_only([]);
        Ok(Self {
            // Do not pool connections: they would be idle for a whole benchmark step, and a node closes idle connections.
            client: client.pool_max_idle_per_host(0).build()?,
            pages: pages
                .collect::<Result<_, _>>()
                .context("the address of a node's metrics")?,
        })
    }

    /// Reads all nodes' counters.
    pub async fn read(&self) -> Result<NodeCounterValues> {
        if self.pages.is_empty() {
            return Ok(NodeCounterValues::default());
        }
        let pages = self.pages.iter().map(|page| self.page(page));
        let pages = try_join_all(pages).await?;
        let sum = |name| -> Option<u64> { pages.iter().map(|page| value(page, name)).sum() };
        Ok(NodeCounterValues {
            entries: sum("ordo_proposals_total"),
            commands: sum("ordo_commands_total"),
            log_syncs: sum("ordo_log_syncs_total"),
            written_bytes: pages.iter().map(|page| written_bytes(page)).collect(),
            compaction_bytes: pages
                .iter()
                .map(|page| value(page, "ordo_state_compaction_bytes_total"))
                .collect(),
        })
    }

    async fn page(&self, page: &Url) -> Result<String> {
        let response = self.client.get(page.clone()).send().await?;
        let body = reqwest::Body::from(response.error_for_status()?);
        let text = to_bytes(Body::new(body), PAGE_BYTES_MAX).await;
        let text = text.with_context(|| format!("reading {page}"))?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}

impl NodeCounterValues {
    /// Returns the increase of each counter since the reading `before`.
    pub fn since(&self, before: &Self) -> Self {
        let since = |now: Option<u64>, before: Option<u64>| {
            now.zip(before)
                .map(|(now, before)| now.saturating_sub(before))
        };
        let of_each = |now: &[Option<u64>], before: &[Option<u64>]| {
            let nodes = now.iter().zip(before);
            nodes.map(|(now, before)| since(*now, *before)).collect()
        };
        Self {
            entries: since(self.entries, before.entries),
            commands: since(self.commands, before.commands),
            log_syncs: since(self.log_syncs, before.log_syncs),
            written_bytes: of_each(&self.written_bytes, &before.written_bytes),
            compaction_bytes: of_each(&self.compaction_bytes, &before.compaction_bytes),
        }
    }
}

fn written_bytes(page: &str) -> Option<u64> {
    let log = value(page, "ordo_log_written_bytes_total")?;
    Some(log + value(page, "ordo_state_written_bytes_total")?)
}

/// Parses the value of the unlabeled counter `name` from a metrics page.
fn value(page: &str, name: &str) -> Option<u64> {
    let mut values = page.lines().filter_map(|line| line.strip_prefix(name));
    values.find_map(|value| value.strip_prefix(' ')?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_known_by_its_whole_name() {
        let page = "# TYPE ordo_commands counter\nordo_commands_total_too 1\nordo_commands_total 27\n# EOF\n";
        assert_eq!(value(page, "ordo_commands_total"), Some(27));
        assert_eq!(value(page, "ordo_commands"), None);
        assert_eq!(value(page, "ordo_log_syncs_total"), None);
    }

    #[test]
    fn what_one_node_does_not_count_is_not_known() {
        let before = NodeCounterValues {
            entries: Some(5),
            commands: Some(7),
            log_syncs: None,
            written_bytes: vec![Some(100), None],
            compaction_bytes: vec![None, Some(10)],
        };
        let now = NodeCounterValues {
            entries: Some(8),
            commands: Some(17),
            log_syncs: Some(3),
            written_bytes: vec![Some(150), Some(1)],
            compaction_bytes: vec![Some(2), Some(40)],
        };
        let expected = NodeCounterValues {
            entries: Some(3),
            commands: Some(10),
            log_syncs: None,
            written_bytes: vec![Some(50), None],
            compaction_bytes: vec![None, Some(30)],
        };
        assert_eq!(now.since(&before), expected);
    }
}
