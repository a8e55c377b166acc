//! `ordo delivery dismiss`: dismisses late rejections and overdue application replies.

use anyhow::Result;
use futures_util::{StreamExt, TryStreamExt, stream};
use ordo_client::Admin;
use ordo_client::proto::DismissRejectionsRequest;
use ordo_wire::units::counted;
use serde_json::json;

use crate::args;
use crate::commands::expected::ExpectedInstance;
use crate::output::Output;

const CALLS_AT_ONCE: usize = 32;

#[derive(Debug, clap::Args)]
pub struct Dismiss {
    /// The interface's name.
    #[arg(value_parser = args::not_blank, required_unless_present_any = ["prefix", "all"])]
    interface: Option<String>,
    /// The messages' sequences, at most 10,000. Default: all open rejections of the destination.
    #[arg(value_name = "SEQUENCE", value_parser = clap::value_parser!(u64).range(1..))]
    sequences: Vec<u64>,
    /// Dismiss this number of the rejections that match no message instead, as counted by `ordo status`.
    #[arg(long, value_name = "COUNT", conflicts_with = "sequences", value_parser = clap::value_parser!(u64).range(1..))]
    unmatched: Option<u64>,
    /// Stop waiting for the overdue application replies instead, which `ordo why` lists.
    #[arg(long, conflicts_with_all = ["sequences", "unmatched"])]
    overdue: bool,
    /// With --overdue: all interfaces whose names start with this prefix.
    #[arg(long, requires = "overdue", conflicts_with_all = ["interface", "unmatched"], value_parser = args::not_blank)]
    prefix: Option<String>,
    /// With --overdue: all interfaces.
    #[arg(long, requires = "overdue", conflicts_with_all = ["interface", "prefix", "unmatched"])]
    all: bool,
    /// The destination's name.
    #[arg(long, value_name = "NAME", default_value = "default", value_parser = args::not_blank)]
    destination: String,
    #[command(flatten)]
    expected: ExpectedInstance,
}

impl Dismiss {
    async fn run_for_many(self, admin: &Admin, output: Output) -> Result<()> {
        self.expected.forbid()?;
        let destination = &self.destination;
        let mut interfaces = admin
            .all_interfaces(self.prefix.as_deref().unwrap_or_default())
            .await?;
        interfaces.retain(|interface| {
            interface
                .destinations
                .iter()
                .any(|state| state.name == *destination && state.overdue_replies > 0)
        });
        let calls = stream::iter(interfaces).map(|interface| {
            admin.dismiss_rejections(DismissRejectionsRequest {
                interface: interface.name,
                destination: destination.clone(),
                overdue: true,
                ..Default::default()
            })
        });
        let answers: Vec<_> = calls.buffer_unordered(CALLS_AT_ONCE).try_collect().await?;
        let dismissed: u64 = answers.iter().map(|answer| answer.dismissed).sum();
        output.done(
            &format!("dismissed {} of {destination}", counted(dismissed, "unanswered commit")),
            &json!({ "interfaces": answers.len(), "destination": destination, "dismissed": dismissed }),
        )
    }

    pub async fn run(self, admin: &Admin, output: Output) -> Result<()> {
        let Some(interface) = self.interface.clone() else {
            return self.run_for_many(admin, output).await;
        };
        let destination = self.destination;
        let noun = if self.overdue {
            "unanswered commit"
        } else {
            "rejection"
        };
        let request = DismissRejectionsRequest {
            final_rejections: false,
            interface: interface.clone(),
            destination: destination.clone(),
            sequences: self.sequences,
            unmatched: self.unmatched.unwrap_or(0),
            overdue: self.overdue,
        };
        let answer = self
            .expected
            .pin_if_given(admin, &interface)
            .dismiss_rejections(request)
            .await?;
        let dismissed = answer.dismissed;
        let left = answer.left;
        output.done(
            &format!("{interface}: dismissed {} of {destination}; {left} still open", counted(dismissed, noun)),
            &json!({ "interface": interface, "destination": destination, "dismissed": dismissed, "left": left }),
        )
    }
}
