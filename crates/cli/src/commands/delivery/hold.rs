//! `ordo delivery hold`: places operator holds on destinations.

use anyhow::Result;
use clap::ArgGroup;
use ordo_client::Admin;
use ordo_operations::controls::{Control, ControlSelection};
use ordo_operations::names::InterfaceNameSet;

use crate::args;
use crate::commands::controls::{ControlCommand, WithGateways, await_gateways};
use crate::commands::expected::{ExpectedInstance, ExpectedPlan};
use crate::commands::names::NamesFrom;
use crate::output::{self, Output};
use crate::views::Interface;

#[derive(Debug, clap::Args)]
#[command(group(
    ArgGroup::new("interfaces").required(true).multiple(true).args(["interface", "prefix", "names_from", "all", "problem"])
))]
pub struct Args {
    /// The interface's name.
    #[arg(value_parser = args::not_blank, conflicts_with_all = ["prefix", "names_from", "all", "problem"])]
    interface: Option<String>,
    /// Hold the interfaces whose names start with this prefix.
    #[arg(long, value_parser = args::not_blank)]
    prefix: Option<String>,
    #[command(flatten)]
    names: NamesFrom,
    /// Hold all interfaces.
    #[arg(long, conflicts_with_all = ["prefix", "names_from", "problem"])]
    all: bool,
    /// Hold the deliveries that this problem affects, as shown by `ordo status`. --prefix narrows them.
    #[arg(long, value_name = "ID", value_parser = args::not_blank, conflicts_with = "names_from")]
    problem: Option<String>,
    /// Hold only the destination with this name. Default: all destinations.
    #[arg(long, value_name = "NAME", value_parser = args::not_blank)]
    destination: Option<String>,
    /// A destination has one hold for each reason, and `ordo delivery resume --reason` ends only that one. At most 255
    /// bytes, without patient data.
    #[arg(long, value_name = "TEXT", value_parser = args::not_blank)]
    reason: Option<String>,
    /// List what would be held, without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    expected: ExpectedInstance,
    #[command(flatten)]
    plan: ExpectedPlan,
}

pub async fn run(admin: &Admin, output: Output, args: Args) -> Result<()> {
    let destination = args.destination.unwrap_or_default();
    let reason = args.reason.unwrap_or_default();
    if let Some(name) = &args.interface
        && !args.dry_run
        && !args.plan.is_given()
    {
        let admin = args.expected.pin_if_given(admin, name);
        let held = admin.hold_delivery(name, &destination, &reason).await?;
        if held.destinations.is_empty() {
            output::note("nothing changed: a hold with this reason is already there");
        }
        let not_stopped =
            Some(await_gateways(&admin, InterfaceNameSet([name.clone()].into())).await?);
        let result = Interface::from(held.interface.unwrap_or_default());
        if output.is_json() {
            return output.done(
                "",
                &WithGateways {
                    result,
                    not_stopped,
                },
            );
        }
        return output.card(&result);
    }
    let request = ControlCommand {
        control: Control::Hold { reason },
        selection: ControlSelection {
            interface: args.interface,
            prefix: args.prefix.unwrap_or_default(),
            names: args.names.names_from,
            problem_id: args.problem.unwrap_or_default(),
            destination,
        },
        dry_run: args.dry_run,
        expected: &args.expected,
        plan: &args.plan,
    };
    request.run(admin, output).await
}
