//! `ordo clients`: lists the connected workers and consumers.

use anyhow::Result;
use ordo_client::proto::{ClientKind, ListClientsRequest};
use ordo_operations::clients::Client;

use crate::args::Global;
use crate::output::Output;

/// Maximum number of clients that a node returns in one page.
const PAGE_MAX: u32 = 1_000;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// List only workers.
    #[arg(long, conflicts_with = "consumers")]
    workers: bool,
    /// List only consumers.
    #[arg(long)]
    consumers: bool,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let admin = global.admin()?;
    let (kind, nothing) = match (args.workers, args.consumers) {
        (true, _) => (ClientKind::Worker, "no worker is connected"),
        (_, true) => (ClientKind::Consumer, "no consumer is connected"),
        _ => (
            ClientKind::Unspecified,
            "no worker or consumer is connected",
        ),
    };
    let mut clients = Vec::new();
    loop {
        let request = ListClientsRequest {
            kind: kind.into(),
            offset: clients.len() as u64,
            limit: PAGE_MAX,
        };
        let page = admin.list_clients(request).await?;
        let more = page.more && !page.clients.is_empty();
        clients.extend(page.clients.into_iter().map(Client::from));
        if !more {
            return Output::new(global.output).rows(&clients, nothing);
        }
    }
}
