//! `ordo interface release`: ends the restore hold on ingest, delivery or both.

use anyhow::{Result, bail};
use clap::ArgGroup;
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::Admin;
use ordo_client::proto::{Interface, ReleaseInterfacesRequest, ReleaseInterfacesResponse};
use ordo_operations::instance::release_plan_id_of;
use ordo_operations::query::no_such_prefix;
use ordo_operations::resume::CALLS_MAX;
use ordo_wire::units::counted;
use serde_json::json;

use crate::args;
use crate::commands::expected::{ExpectedInstance, ExpectedPlan};
use crate::commands::names::NamesFrom;
use crate::exit::NotFoundError;
use crate::output::Output;
use crate::views::{InterfaceSelector, release_command};

#[derive(Debug, clap::Args)]
#[command(
    group(ArgGroup::new("interfaces").required(true).args(["name", "prefix", "names_from", "all"])),
    group(ArgGroup::new("holds").required(true).multiple(true).args(["ingest", "delivery"]))
)]
pub struct Release {
    /// The interface's name.
    #[arg(value_parser = args::not_blank)]
    name: Option<String>,
    /// Select the interfaces whose names start with this prefix.
    #[arg(long, value_parser = args::not_blank)]
    prefix: Option<String>,
    #[command(flatten)]
    names: NamesFrom,
    /// Select all interfaces.
    #[arg(long)]
    all: bool,
    /// Accept new messages and multipart orders again.
    #[arg(long)]
    ingest: bool,
    /// Assign work and deliver messages again.
    #[arg(long)]
    delivery: bool,
    /// Show which restore holds would end, without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    expected: ExpectedInstance,
    #[command(flatten)]
    plan: ExpectedPlan,
}

impl Release {
    pub async fn run(self, admin: &Admin, output: Output) -> Result<()> {
        let request = ReleaseInterfacesRequest {
            name: self.name.clone().unwrap_or_default(),
            prefix: self.prefix.clone().unwrap_or_default(),
            all: self.all,
            ingest: self.ingest,
            delivery: self.delivery,
            dry_run: self.dry_run,
            after: String::new(),
        };
        let mut plan_id = String::new();
        let mut interfaces = Vec::new();
        if self.name.is_some() {
            self.plan.forbid()?;
        } else if self.dry_run || self.plan.is_given() || self.names.is_given() {
            interfaces = self
                .names
                .fetch_interfaces(admin, self.prefix.as_deref())
                .await?;
            plan_id = release_plan_id_of(&interfaces, self.ingest, self.delivery);
            self.plan.check(&plan_id)?;
        }
        let admin = match &self.name {
            Some(name) => self.expected.pin(admin, name, self.dry_run).await?,
            None => self.expected.forbid().map(|()| admin.clone())?,
        };
        let done = if self.names.is_given() {
            release_each(&admin, &request, interfaces).await?
        } else {
            admin.release_interfaces(request).await?
        };
        if let Some(prefix) = self.prefix.as_ref()
            && done.interfaces == 0
        {
            bail!(NotFoundError(no_such_prefix(prefix)));
        }
        let object = json!({
            "dry_run": self.dry_run,
            "plan_id": plan_id,
            "interfaces": done.interfaces,
            "ingest_released": done.ingest_released,
            "delivery_released": done.delivery_released,
            "ingest_held": done.ingest_held,
            "delivery_held": done.delivery_held,
            "receivers_ahead": done.receivers_ahead,
        });
        output.done(&self.summary(&done), &object)?;
        let releases = done.ingest_released + done.delivery_released > 0;
        if self.dry_run && self.name.is_none() && releases {
            ExpectedPlan::offer(output, &plan_id);
        }
        Ok(())
    }

    /// Describes which restore holds were released, and which holds remain for the operator to end.
    fn summary(&self, done: &ReleaseInterfacesResponse) -> String {
        let parts = |ingest, delivery| {
            let parts = [("ingest", ingest), ("delivery", delivery)].into_iter();
            let parts = parts.filter(|(_, count)| *count > 0);
            let parts =
                parts.map(|(what, count)| format!("{what} of {}", counted(count, "interface")));
            parts.collect::<Vec<_>>().join(" and ")
        };
        let mut lines = vec![match parts(done.ingest_released, done.delivery_released) {
            released if released.is_empty() => format!(
                "nothing to release in {}",
                counted(done.interfaces, "interface")
            ),
            released if self.dry_run => format!("would release {released}"),
            released => format!("released {released}"),
        }];
        let selection = match &self.name {
            Some(name) => InterfaceSelector::Name(name),
            None => InterfaceSelector::Prefix(self.prefix.as_deref().unwrap_or_default()),
        };
        if let Some(command) =
            release_command(selection, done.ingest_held > 0, done.delivery_held > 0)
        {
            let held = parts(done.ingest_held, done.delivery_held);
            lines.push(if self.names.is_given() {
                format!("still held: {held}")
            } else {
                format!("still held: {held}; to release:\n  {command}")
            });
        }
        if done.receivers_ahead > 0 {
            lines.push(format!(
                "still held: {} whose receiver is ahead of the restored cluster; see `ordo held`",
                counted(done.receivers_ahead, "destination")
            ));
        }
        lines.join("\n")
    }
}

/// Sends `request` once for each interface, concurrently, and sums the counts in the responses.
async fn release_each(
    admin: &Admin,
    request: &ReleaseInterfacesRequest,
    interfaces: Vec<Interface>,
) -> Result<ReleaseInterfacesResponse> {
    let release = |interface: Interface| {
        admin.release_interfaces(ReleaseInterfacesRequest {
            name: interface.name,
            ..request.clone()
        })
    };
    let mut answers = stream::iter(interfaces)
        .map(release)
        .buffer_unordered(CALLS_MAX);
    let mut sum = ReleaseInterfacesResponse::default();
    while let Some(one) = answers.try_next().await? {
        sum.interfaces += one.interfaces;
        sum.ingest_released += one.ingest_released;
        sum.delivery_released += one.delivery_released;
        sum.ingest_held += one.ingest_held;
        sum.delivery_held += one.delivery_held;
        sum.receivers_ahead += one.receivers_ahead;
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {

    use clap::{Args, Command, FromArgMatches};

    use super::*;

    fn parse(words: &[&str]) -> Option<Release> {
        let command = Release::augment_args(Command::new("release").no_binary_name(true));
        Release::from_arg_matches(&command.try_get_matches_from(words).ok()?).ok()
    }

    #[test]
    fn a_release_names_its_interfaces_in_one_way_and_at_least_one_hold() {
        assert!(parse(&["lab", "--ingest"]).is_some());
        assert!(parse(&["--all", "--ingest", "--delivery"]).is_some());
        let wrong: [&[&str]; 6] = [
            &["lab"],
            &["--ingest"],
            &["", "--ingest"],
            &["--prefix", "", "--ingest"],
            &["lab", "--all", "--ingest"],
            &["--prefix", "lab", "--all", "--ingest"],
        ];
        for words in wrong {
            assert!(parse(words).is_none(), "{words:?}");
        }
    }

    #[test]
    fn the_summary_says_what_was_released_and_what_is_still_held() {
        let done = ReleaseInterfacesResponse {
            interfaces: 3,
            delivery_released: 3,
            ingest_held: 1,
            receivers_ahead: 2,
            ..Default::default()
        };
        let release = parse(&["--prefix", "lab/", "--delivery"]).unwrap();
        assert_eq!(
            release.summary(&done),
            "released delivery of 3 interfaces\n\
             still held: ingest of 1 interface; to release:\n  ordo interface release --prefix lab/ --ingest\n\
             still held: 2 destinations whose receiver is ahead of the restored cluster; see `ordo held`"
        );
        let dry = parse(&["--all", "--delivery", "--dry-run"]).unwrap();
        assert!(dry.summary(&done).starts_with("would release delivery"));
        let again = ReleaseInterfacesResponse {
            interfaces: 3,
            ..Default::default()
        };
        assert_eq!(
            release.summary(&again),
            "nothing to release in 3 interfaces"
        );
    }
}
