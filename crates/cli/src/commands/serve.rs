//! `ordo serve`: runs a node.

use std::path::PathBuf;
use std::pin::pin;

use anyhow::Result;
use ordo_node::config::{Config, Overrides};

use super::shutdown::{Signals, input_ended};
use crate::exit::UsageError;
use crate::supervisor;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Every configuration key can also be set with an environment variable, such as ORDO_DATA_DIR or \
                  ORDO_RAFT__HEARTBEAT_MS. Flags override the environment, which overrides the file. `ordo config \
                  check` prints the effective settings. A new node waits for `ordo cluster init` or `ordo cluster \
                  add`.\n\n\
                  Exit status:\n  \
                  0   Clean shutdown\n  \
                  1   Startup failed, for example because an address is in use\n  \
                  2   Invalid configuration\n  \
                  10  Storage failed, or the data directory is damaged or outdated; check it before restarting\n  \
                  11  Consensus or a server failed; restart the node"
)]
pub struct Args {
    /// The configuration file (TOML).
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// This node's id in the cluster.
    #[arg(long, value_name = "NUMBER")]
    node_id: Option<u64>,
    /// The data directory.
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// Address to listen on for clients (gRPC).
    #[arg(long, value_name = "ADDR")]
    public: Option<String>,
    /// Address to listen on for other nodes.
    #[arg(long, value_name = "ADDR")]
    peer: Option<String>,
    /// Address to listen on for health checks and metrics (HTTP).
    #[arg(long, value_name = "ADDR")]
    http: Option<String>,
    /// Allow listening without encryption on addresses other than loopback.
    #[arg(long)]
    allow_plaintext: bool,
    /// Exit when standard input ends, because the process that started this node is gone.
    #[arg(long, hide = true)]
    exit_with_parent: bool,
}

impl Args {
    /// Loads the node's configuration. This happens before the tokio runtime is built, because the configuration sets
    /// the number of threads.
    pub fn config(&self) -> Result<Config> {
        let overrides = Overrides {
            node_id: self.node_id,
            data_dir: self.data_dir.clone(),
            public: self.public.clone(),
            peer: self.peer.clone(),
            http: self.http.clone(),
            allow_plaintext: self.allow_plaintext.then_some(true),
        };
        Config::load(self.config.as_deref(), &overrides)
            .map_err(|errors| UsageError(format!("invalid configuration:\n{errors}")).into())
    }
}

pub async fn run(args: Args, config: Config) -> Result<()> {
    ordo_node::abort_on_panic();
    let mut signals = Signals::new()?;
    let threads = tokio::runtime::Handle::current().metrics().num_workers();
    tracing::info!(threads, "this node is starting");
    if let Some(notice) = crate::cli::build_notice() {
        tracing::warn!("{notice}");
    }
    let mut stop = pin!(async move {
        if args.exit_with_parent {
            tokio::select! {
                () = signals.recv() => {}
                () = input_ended() => {}
            }
        } else {
            signals.recv().await;
        }
    });
    tokio::select! {
        biased;
        () = ordo_node::serve::wait_for_space(&config) => {}
        () = &mut stop => return Ok(()),
    }
    let shutdown = async move {
        // `serve` does not poll this future until the node is serving, so this is the moment to report readiness to the
        // process supervisor.
        supervisor::ready();
        stop.await;
        supervisor::stopping();
    };
    Ok(ordo_node::serve::serve(config, shutdown).await?)
}
