//! The `--names-from` option, which selects interfaces from a list of names in a file.

use std::path::Path;

use anyhow::Result;
use ordo_client::Admin;
use ordo_client::proto::Interface;
use ordo_operations::names::InterfaceNameSet;
use ordo_operations::resume::fetch_interfaces;

use super::held::plan_error;
use crate::input;

// The `--names-from` option. The enclosing command must also have `--prefix`, because this option declares a conflict
// with it.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct NamesFrom {
    /// Select the interfaces that this file names, one in each line; `-` is standard input. A CSV file, or the output
    /// of sqlplus, sqlcmd or psql, has them in the column headed `interface` or `name`, or without a header in the first.
    /// An unknown name is an error, and nothing is changed.
    #[arg(long, value_name = "FILE", value_parser = read, conflicts_with = "prefix")]
    pub names_from: Option<InterfaceNameSet>,
}

fn read(path: &str) -> Result<InterfaceNameSet, String> {
    let bytes = input::payload(Path::new(path)).map_err(|error| format!("{error:#}"))?;
    InterfaceNameSet::read(&bytes).map_err(|errors| errors.to_string())
}

impl NamesFrom {
    pub const fn is_given(&self) -> bool {
        self.names_from.is_some()
    }

    /// Fetches the interfaces named by `--names-from` if given, otherwise those with `prefix` if given, and otherwise
    /// all interfaces.
    pub async fn fetch_interfaces(
        &self,
        admin: &Admin,
        prefix: Option<&str>,
    ) -> Result<Vec<Interface>> {
        let found = fetch_interfaces(admin, prefix.unwrap_or_default(), self.names_from.as_ref());
        found.await.map_err(plan_error)
    }

    /// Checks that all named interfaces exist, and narrows the list to the interfaces that have dead letters.
    pub async fn keep_with_dead_letters(&mut self, admin: &Admin) -> Result<()> {
        if let Some(names) = &mut self.names_from {
            let found = names.interfaces(admin).await?.into_iter();
            names.0 = found
                .filter(|interface| interface.dead_letters > 0)
                .map(|interface| interface.name)
                .collect();
        }
        Ok(())
    }
}
