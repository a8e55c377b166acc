//! The output format of `ordo context list`.

use std::path::PathBuf;

use ordo_cli_support::contexts::{Context, Contexts};
use ordo_format::Row;
use serde::Serialize;

use super::path;

/// A row of `ordo context list`, without the context's token.
#[derive(Debug, Serialize)]
pub struct ContextRow {
    name: String,
    current: bool,
    addresses: Vec<String>,
    ca: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    server_name: Option<String>,
    token_file: Option<PathBuf>,
    /// True if the context stores a token inline, as opposed to the path of a token file.
    has_token: bool,
}

impl ContextRow {
    /// Builds one row for each stored context.
    pub fn of(Contexts { current, contexts }: Contexts) -> Vec<Self> {
        let row = |(name, context): (String, Context)| Self {
            current: current.as_ref() == Some(&name),
            name,
            addresses: context.addresses,
            ca: context.ca,
            certificate: context.certificate,
            key: context.key,
            server_name: context.server_name,
            token_file: context.token_file,
            has_token: context.token.is_some(),
        };
        contexts.into_iter().map(row).collect()
    }
}

impl Row for ContextRow {
    const HEADINGS: &'static [&'static str] =
        &["current", "name", "addresses", "ca", "certificate", "token"];

    fn cells(&self) -> Vec<String> {
        vec![
            if self.current { "*" } else { "" }.to_owned(),
            self.name.clone(),
            self.addresses.join(","),
            path(&self.ca),
            path(&self.certificate),
            if self.has_token {
                "(stored)".to_owned()
            } else {
                path(&self.token_file)
            },
        ]
    }
}

#[cfg(test)]
mod tests {

    use ordo_client::Secret;

    use super::*;

    #[test]
    fn a_stored_token_is_never_shown() {
        let context = Context {
            addresses: vec!["a:1".to_owned()],
            token: Some(Secret::from_random([0xab; 32])),
            ..Context::default()
        };
        let rows = ContextRow::of(Contexts {
            current: Some("prod".to_owned()),
            contexts: [("prod".to_owned(), context)].into(),
        });
        assert_eq!(rows[0].cells(), ["*", "prod", "a:1", "", "", "(stored)"]);
        let json = serde_json::to_string(&rows).unwrap();
        assert!(
            json.contains("\"has_token\":true") && !json.contains("abab"),
            "{json}"
        );
    }
}
