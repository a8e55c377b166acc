//! `ordo interface list`: lists interfaces, optionally filtered and sorted by the leader.

use std::pin::pin;

use anyhow::{Result, bail};
use futures_util::TryStreamExt;
use ordo_client::Admin;
use ordo_client::proto::{
    self, Interface, InterfaceSort, InterfaceState, ListProblemsRequest, QueryInterfacesRequest,
};
use ordo_operations::query::{self, InterfaceStatus};

use crate::args;
use crate::commands::names::NamesFrom;
use crate::exit::NotFoundError;
use crate::output::{self, Output};
use crate::views::InterfaceRow;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "With any option other than the prefix or --names-from, the leader filters and sorts, and the list also shows what \
                  waits and each interface's worst problem."
)]
pub struct List {
    /// List only interfaces whose names start with this prefix.
    #[arg(default_value = "")]
    prefix: String,
    /// The same as the argument.
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = args::not_blank, conflicts_with_all = ["prefix", "names_from"])]
    prefix_option: Option<String>,
    #[command(flatten)]
    names: NamesFrom,
    /// List only interfaces whose names contain this text, ignoring case.
    #[arg(long, value_name = "TEXT", value_parser = args::not_blank)]
    contains: Option<String>,
    /// List only interfaces in this state: troubled, healthy, paused, draining, forwarding (switched back), silent, held,
    /// quarantined, backlog or dead-letters.
    #[arg(long, value_parser = |text: &str| query::named(&query::STATES, text))]
    state: Option<InterfaceState>,
    /// List only interfaces that this problem affects, as shown by `ordo status`.
    #[arg(long, value_name = "ID", value_parser = args::not_blank)]
    problem: Option<String>,
    /// List only interfaces that have this stage, or still need it after its removal.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    stage: Option<String>,
    /// List only interfaces that have this destination.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    destination: Option<String>,
    /// Sort by name, severity, backlog, unreleased, dead-letters, last-accepted, last-delivered or oldest-waiting,
    /// lowest first.
    #[arg(long, value_name = "KEY", value_parser = |text: &str| query::named(&query::SORTS, text))]
    sort: Option<InterfaceSort>,
    /// Reverse the order: the highest value, the worst problem, the latest time or the longest wait comes first.
    #[arg(long)]
    descending: bool,
    /// Maximum number of interfaces to list. Default: all.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

impl List {
    pub async fn run(self, admin: &Admin, output: Output) -> Result<()> {
        let prefix = self.prefix_option.unwrap_or(self.prefix);
        let mut request = QueryInterfacesRequest {
            contains: self.contains.unwrap_or_default(),
            state: self.state.unwrap_or_default().into(),
            problem_id: self.problem.unwrap_or_default(),
            stage: self.stage.unwrap_or_default(),
            destination: self.destination.unwrap_or_default(),
            sort: self.sort.unwrap_or_default().into(),
            descending: self.descending,
            ..QueryInterfacesRequest::default()
        };
        let mut list = output.list();
        if request == QueryInterfacesRequest::default() && self.limit.is_none() {
            let mut print = |interfaces: Vec<Interface>| {
                let rows = interfaces.into_iter().map(|wire| InterfaceRow(wire.into()));
                list.add(&rows.collect::<Vec<_>>())
            };
            if let Some(names) = &self.names.names_from {
                print(names.interfaces(admin).await?)?;
            } else {
                let mut pages = pin!(admin.interface_pages(&prefix));
                while let Some(page) = pages.try_next().await? {
                    print(page)?;
                }
            }
            return list.end("no interfaces");
        }
        request.prefix = prefix;
        let limit = self.limit.map_or(usize::MAX, |limit| limit as usize);
        let mut print = |found: Vec<proto::InterfaceStatus>| {
            let rows = found.into_iter().take(limit - list.rows());
            list.add(&rows.map(InterfaceStatus::from).collect::<Vec<_>>())
        };
        let total = match &self.names.names_from {
            None => query::each_page(admin, request.clone(), limit, print).await?,
            Some(names) => {
                names.interfaces(admin).await?;
                request.prefix = names.prefix();
                let mut total = 0;
                let print_named = |mut found: Vec<proto::InterfaceStatus>| {
                    found.retain(|status| {
                        let interface = status.interface.as_ref();
                        interface.is_some_and(|interface| names.0.contains(&interface.name))
                    });
                    total += found.len() as u64;
                    print(found)
                };
                query::each_page(admin, request.clone(), usize::MAX, print_named).await?;
                total
            }
        };
        if list.rows() == 0 && !request.problem_id.is_empty() {
            check_problem(admin, request).await?;
        }
        list.end("no interface matches")?;
        if total > limit as u64 {
            output::note(&format!(
                "{total} interfaces match; the list was cut off at --limit {limit}"
            ));
        }
        Ok(())
    }
}

/// Fails if no current problem has the id given in `--problem`.
async fn check_problem(admin: &Admin, query: QueryInterfacesRequest) -> Result<()> {
    let text = query::no_such_problem(&query.problem_id);
    let request = ListProblemsRequest {
        prefix: query.prefix,
        limit: 1,
        problem_id: query.problem_id,
    };
    if admin.list_problems(request).await?.problems.is_empty() {
        bail!(NotFoundError(text));
    }
    Ok(())
}
