//! `ordo dev`: runs a one-node cluster and the web console in one process, for development.

use std::fs::{self, File, TryLockError};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ordo_client::Cluster;
use ordo_client::proto::MoveNodeRequest;
use ordo_node::config::PeerConfig;
use ordo_node::transport::net::ConnectionSource;
use ordo_node::{Config, Seams, ServeHandle};
use serde::Serialize;
use tokio::time::{sleep, timeout};

use super::shutdown::Signals;
use crate::args::Global;
use crate::exit::ConflictError;
use crate::output::Output;

const NODE_ID: u64 = 1;
/// The subdirectory of `--dir` that holds the node's data. Using a subdirectory ensures that `--dir` cannot open a
/// production node's data directory without access control.
const DATA: &str = "dev-node";
const LOCK: &str = "dev.lock";
/// Generous timeout for the node to become the leader.
const LEAD_WITHIN: Duration = Duration::from_secs(120);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "For development only: there is one copy of the data, and no TLS or access control. All addresses must \
                  be on loopback; port 0 selects a free one. With the default --listen, the other commands need no \
                  --cluster."
)]
pub struct Args {
    /// The directory that keeps the data between runs. It is created if needed.
    #[arg(long, value_name = "DIRECTORY", default_value = "ordo-dev")]
    dir: PathBuf,
    /// Address to listen on for clients (gRPC).
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7400", value_parser = loopback)]
    listen: SocketAddr,
    /// Address to listen on for health checks and metrics (HTTP).
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7402", value_parser = loopback)]
    http: SocketAddr,
    /// Address to listen on for the console and the HTTP API.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7480", value_parser = loopback)]
    web: SocketAddr,
}

/// The addresses and the data directory that `ordo dev` prints once it is ready.
#[derive(Serialize)]
struct DevAddresses {
    cluster: String,
    http: String,
    web: String,
    url: String,
    dir: String,
}

fn loopback(text: &str) -> Result<SocketAddr, String> {
    let address = match text.strip_prefix("localhost:") {
        Some(port) => format!("127.0.0.1:{port}").parse::<SocketAddr>(),
        None => text.parse(),
    };
    let allowed = "allowed: a loopback address with a port, such as 127.0.0.1:7400; use `ordo serve` for others";
    (address.ok().filter(|address| address.ip().is_loopback())).ok_or_else(|| allowed.to_owned())
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    ordo_node::abort_on_panic();
    let mut signals = Signals::new()?;
    let _lock = lock(&args.dir)?;
    let mut node = start_node(&args).await?;
    let public = node.public;
    let peer = node.peer;
    let http = node.http;
    let console = async {
        let led = timeout(LEAD_WITHIN, become_leader(public, peer)).await;
        led.context("the node did not become the leader")??;
        let config = ordo_web::Config {
            cluster: vec![public.to_string()],
            listen: args.web,
            anonymous: true,
            ..ordo_web::Config::default()
        };
        let started = ordo_web::start(config).await;
        let server = started.context("starting the console (--web selects another address)")?;
        let addresses = DevAddresses {
            cluster: public.to_string(),
            http: http.to_string(),
            web: server.address().to_string(),
            url: server.url().to_string(),
            dir: std::path::absolute(&args.dir)?.display().to_string(),
        };
        announce(global, &addresses)?;
        // Never complete: the web server runs until this future is dropped.
        std::future::pending::<Result<()>>().await
    };
    let ended = tokio::select! {
        error = node.wait_for_failure() => Err(error),
        result = console => Ok(result),
        () = signals.recv() => Ok(Ok(())),
    };
    match ended {
        Ok(result) => result.and(node.shutdown().await.map_err(Into::into)),
        Err(error) => {
            node.abandon().await;
            Err(error.into())
        }
    }
}

/// Takes the lock on the directory. This happens before any port is bound, so that a second `ordo dev` reports the
/// running instance and not a port conflict.
fn lock(dir: &Path) -> Result<File> {
    let shown = dir.display();
    fs::create_dir_all(dir).with_context(|| format!("creating the directory {shown}"))?;
    let file = File::create(dir.join(LOCK)).with_context(|| format!("writing to {shown}"))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => bail!(ConflictError(format!(
            "`ordo dev` is already running in {shown}; stop it, or give another --dir and other addresses"
        ))),
        Err(TryLockError::Error(error)) => Err(error).context(format!("locking {shown}")),
    }
}

/// Starts the node. The ports are bound first, because the membership needs the actual addresses, which are unknown
/// until then for port 0.
async fn start_node(args: &Args) -> Result<ServeHandle> {
    let bind = async |address: SocketAddr, flag: &str| {
        let listening = ConnectionSource::bind(address).await;
        listening.with_context(|| format!("cannot listen on {address} ({flag})"))
    };
    let public = bind(args.listen, "--listen").await?;
    let http = bind(args.http, "--http").await?;
    let peer = bind((Ipv4Addr::LOCALHOST, 0).into(), "for peers").await?;
    let config = Config {
        public: public.address,
        peer: peer.address,
        http: http.address,
        peers: vec![PeerConfig {
            node_id: NODE_ID,
            peer: peer.address.to_string(),
            public: public.address.to_string(),
        }],
        ..Config::local(NODE_ID, args.dir.join(DATA))
    };
    let seams = Seams {
        public: Some(public),
        peer: Some(peer),
        http: Some(http),
        ..Seams::default()
    };
    Ok(ordo_node::start(config, seams).await?)
}

/// Initializes the cluster if the node is new, waits until the node is the leader, and updates the membership if the
/// node's addresses have changed since the last run.
async fn become_leader(public: SocketAddr, peer: SocketAddr) -> Result<()> {
    let public = public.to_string();
    let peer = peer.to_string();
    let admin = Cluster::connect([&public])?.admin().timeout(LEAD_WITHIN);
    let admin = admin.on_behalf_of("ordo dev", "");
    if let Err(error) = admin.init_cluster(&public).await
        && error.refusal().reason != ordo_client::Reason::AlreadyInitialized
    {
        return Err(error).context("initializing the node");
    }
    let nodes = loop {
        match admin.cluster_status_of(&public).await {
            Ok(status) if status.leader_confirmed => break status.nodes,
            _ => sleep(LEADER_POLL_INTERVAL).await,
        }
    };
    if !(nodes.iter()).any(|node| node.public_address == public && node.peer_address == peer) {
        let request = MoveNodeRequest {
            node_id: NODE_ID,
            peer_address: peer,
            public_address: public,
        };
        admin
            .move_node(request)
            .await
            .context("recording the node's addresses")?;
    }
    Ok(())
}

fn announce(global: &Global, addresses: &DevAddresses) -> Result<()> {
    let output = Output::new(global.output);
    if output.is_json() {
        return output.json_line(addresses);
    }
    let DevAddresses {
        cluster,
        http,
        url,
        dir,
        ..
    } = addresses;
    // Suggest an `export` if a context or `ORDO_CLUSTER` points other commands elsewhere, possibly at a real cluster.
    let export = if global
        .addresses()
        .is_ok_and(|known| known.contains(cluster))
    {
        String::new()
    } else {
        format!("  export ORDO_CLUSTER={cluster}\n")
    };
    crate::output::line(&format!(
        "Ordo is running. Press Ctrl-C to stop it.\n\n  \
         console  {url}\n  \
         clients  {cluster}\n  \
         metrics  http://{http}/metrics\n  \
         data     {dir}\n\n\
         In another terminal:\n\n{export}  \
         ordo interface create hello\n  \
         echo hello | ordo produce hello\n  \
         ordo consume hello --count 1"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_addresses_are_accepted() {
        for text in ["127.0.0.1:0", "[::1]:7400", "localhost:7400"] {
            assert!(loopback(text).is_ok(), "{text}");
        }
        for text in ["", "7400", "0.0.0.0:7400", "192.0.2.1:7400", "localhost:x"] {
            assert!(loopback(text).is_err(), "{text}");
        }
    }
}
