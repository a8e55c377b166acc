//! `ordo interface export`: prints the settings of interfaces as a file for `ordo apply`.

use anyhow::Result;
use ordo_client::Admin;
use ordo_operations::declarations::{self, Format};

use crate::commands::names::NamesFrom;
use crate::{args, output};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Only settings that differ from their defaults are written, so `paused` and `draining` appear only \
                  where they are true. In TOML, interfaces with equal settings share a template. --output does not \
                  apply."
)]
pub struct Export {
    /// Export only the interfaces whose names start with this prefix.
    #[arg(long, value_parser = args::not_blank)]
    prefix: Option<String>,
    #[command(flatten)]
    names: NamesFrom,
    /// The file's format.
    #[arg(long, value_enum, default_value = "toml")]
    format: Format,
}

impl Export {
    pub async fn run(self, admin: &Admin) -> Result<()> {
        let interfaces = self
            .names
            .fetch_interfaces(admin, self.prefix.as_deref())
            .await?;
        output::line(declarations::export(&interfaces, self.format).trim_end())
    }
}
