//! Calls and responses that the tests of several clients use.

use ordo_client::proto::ingest_result::Result as Item;
use ordo_client::proto::{
    IngestAccepted, IngestResponse, IngestResult, Interface, InterfaceConfig,
};
use ordo_client::{Admin, CallError, Cluster, Outcome, Worker};
use ordo_test_support::scripted_node::within;

/// Creates the interface `orders`: a change, which may not always be repeated.
pub async fn create(admin: &Admin) -> Result<Interface, CallError> {
    within(admin.create_interface("orders", InterfaceConfig::default())).await
}

/// Starts a worker that completes every message of the stage `check`.
pub fn worker(cluster: &Cluster) -> Worker {
    let builder = cluster.worker();
    let builder = builder.stage_sync("check", |_| Outcome::complete());
    builder.start().unwrap()
}

pub fn accepted(sequence: u64, duplicate: bool) -> Item {
    Item::Accepted(IngestAccepted {
        sequence,
        duplicate,
        ..Default::default()
    })
}

pub fn results(results: impl IntoIterator<Item = Item>) -> IngestResponse {
    let result = |item| IngestResult { result: Some(item) };
    IngestResponse {
        results: results.into_iter().map(result).collect(),
    }
}
