//! Shared parts of the end-to-end tests: clusters of real `ordo serve` processes on loopback, and bounded waiting.

pub mod clients;
pub mod file_damage;
pub mod hostile;
pub mod large_state;
pub mod lockstep;
pub mod mllp;
pub mod namespaces;
mod nodes;
pub mod power_loss;
pub mod proxy;
pub mod s3;
pub mod scripted_lab;
pub mod secure;
pub mod shim;
pub mod small_disk;
pub mod snapshot_transfer;
pub mod torture;
pub mod traffic;

pub use nodes::{
    COMMAND_TIMEOUT, FOUR_THREADS, HOUR_VARIABLE, Node, Nodes, STABLE_LEADER, free_addresses, ordo,
    signal, use_ports,
};
pub use ordo_cli_support::nodes::Process;
pub use ordo_test_support::waiting::{eventually, until};

use ordo_test_support::waiting::retry;
use std::time::Duration;

/// Time limit for one step of a test, such as a command or a reply. It is far longer than anything takes, since machines
/// are shared; nothing is ever measured against it.
pub const PATIENCE: Duration = Duration::from_secs(180);

/// Like [`eventually`], for conditions that take long.
///
/// # Panics
/// When it returns none within `patience`.
pub async fn eventually_within<T>(
    patience: Duration,
    what: &str,
    condition: impl AsyncFnMut() -> Option<T>,
) -> T {
    match within(patience, condition).await {
        Some(value) => value,
        None => panic!("waited {patience:?} for: {what}"),
    }
}

/// Polls `condition` until it returns a value, or `limit` has passed.
pub async fn within<T>(
    limit: Duration,
    mut condition: impl AsyncFnMut() -> Option<T>,
) -> Option<T> {
    let attempt = async || condition().await.ok_or(());
    retry(limit, attempt).await.ok()
}

/// Waits until an address accepts connections.
pub async fn listening(address: std::net::SocketAddr) {
    let connect = async || tokio::net::TcpStream::connect(address).await.ok();
    eventually(&format!("a listener at {address}"), connect).await;
}

/// Fetches a page of a node, with its head.
///
/// # Errors
/// When nobody answers.
pub async fn get(address: std::net::SocketAddr, path: &str) -> anyhow::Result<String> {
    get_over(tokio::net::TcpStream::connect(address).await?, path).await
}

async fn get_over(mut stream: impl ordo_tls::Io, path: &str) -> anyhow::Result<String> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut page = String::new();
    tokio::time::timeout(PATIENCE, stream.read_to_string(&mut page)).await??;
    Ok(page)
}
