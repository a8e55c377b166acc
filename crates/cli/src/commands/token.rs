//! `ordo token`: creates, lists and revokes access tokens.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use ordo_client::{Admin, CallError, Secret};
use serde::Serialize;
use serde_json::json;

use crate::args::{self, Global};
use crate::output::{self, Output};
use crate::staged_file::StagedFile;
use crate::values;
use crate::views::{TOKEN_PREFIX, TokenRow, time};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create a token, whose identity is token:NAME, and print its secret. The secret cannot be shown again.
    ///
    /// Only the secret goes to standard output. A new token has no roles; see `ordo access grant`. The name of an
    /// expired token can be used again, and keeps its grants.
    Create(Create),
    /// List tokens with their state and expiry.
    List,
    /// Revoke a token. This removes its grants and ends its streams.
    Revoke(Revoke),
    /// Write a random token to a file, for access.admin_token_file in the nodes' configuration.
    ///
    /// This command does not contact a cluster.
    Generate(Generate),
}

#[derive(Debug, clap::Args)]
pub struct Create {
    /// The token's name: 1 to 200 letters, digits and the characters . _ - @
    #[arg(value_parser = args::not_blank)]
    name: String,
    /// Time until the token expires, from 1s to 10 years.
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = values::span)]
    valid_for: Duration,
    #[command(flatten)]
    target: SecretTarget,
}

#[derive(Debug, clap::Args)]
pub struct Revoke {
    /// The token's name.
    #[arg(value_parser = args::not_blank)]
    name: String,
}

#[derive(Debug, clap::Args)]
pub struct Generate {
    /// The file to write, with mode 0600.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
}

/// Where the secret of a new token goes.
#[derive(Debug, clap::Args)]
pub struct SecretTarget {
    /// Write the secret to this file, with mode 0600, instead of printing it.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Replace the file if it exists.
    #[arg(long, requires = "out")]
    force: bool,
}

/// Outputs a new token's secret, either to a file that is already known to be writable, or (if `None`) to standard
/// output.
pub struct SecretWriter(Option<(PathBuf, StagedFile)>);

#[derive(Serialize)]
struct NewToken<'a> {
    name: &'a str,
    identity: &'a str,
    expires_at_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
}

pub async fn run(global: &Global, command: Command) -> Result<()> {
    let output = Output::new(global.output);
    match command {
        Command::Create(args) => create(&global.admin()?, output, args).await,
        Command::List => {
            let tokens = global.admin()?.all_tokens().await?;
            let rows: Vec<_> = tokens.into_iter().map(TokenRow::from).collect();
            output.rows(&rows, "no tokens")
        }
        Command::Revoke(Revoke { name }) => {
            let name = name.strip_prefix(TOKEN_PREFIX).unwrap_or(&name);
            let changed = global.admin()?.revoke_token(name).await?;
            let sentence = if changed {
                format!("{TOKEN_PREFIX}{name} is revoked")
            } else {
                format!("{TOKEN_PREFIX}{name} was already revoked")
            };
            output.done(&sentence, &json!({ "name": name, "changed": changed }))
        }
        Command::Generate(Generate { out, force }) => {
            StagedFile::create(&out, force)?.commit(new_secret().expose())?;
            let file = out.display().to_string();
            output.done(
                &format!("wrote a new token to {file}"),
                &json!({ "file": file }),
            )
        }
    }
}

async fn create(admin: &Admin, output: Output, args: Create) -> Result<()> {
    let writer = args.target.open()?;
    let created = match admin.create_token(&args.name, args.valid_for).await {
        Err(error @ CallError::OutcomeUnknown(_)) => {
            let advice = "if `ordo token list` shows the new token, revoke it and create it again";
            return Err(error).context(advice);
        }
        created => created?,
    };
    let identity = format!("{TOKEN_PREFIX}{}", created.token.name);
    writer.write(
        output,
        &identity,
        created.token.expires_at_ms,
        &created.secret,
    )
}

/// Generates a token secret with a cryptographically secure random number generator.
pub fn new_secret() -> Secret {
    Secret::from_random(rand::random())
}

impl SecretTarget {
    /// Prepares the `--out` file, if any. Call this before creating the token: the secret is available only once, so an
    /// unwritable file must fail first.
    pub fn open(self) -> Result<SecretWriter> {
        let Some(path) = self.out else {
            return Ok(SecretWriter(None));
        };
        let file = StagedFile::create(&path, self.force)?;
        Ok(SecretWriter(Some((path, file))))
    }
}

impl SecretWriter {
    /// Writes the secret to the file or to standard output, and prints the token's identity and expiry to standard
    /// error.
    pub fn write(
        self,
        output: Output,
        identity: &str,
        expires_at_ms: u64,
        secret: &Secret,
    ) -> Result<()> {
        let token = NewToken {
            name: identity.strip_prefix(TOKEN_PREFIX).unwrap_or(identity),
            identity,
            expires_at_ms,
            secret: self.0.is_none().then(|| secret.expose()),
            file: self.0.as_ref().map(|(path, _)| path.display().to_string()),
        };
        let written = match self.0 {
            Some((_, file)) => file.commit(secret.expose()),
            None => output.done(secret.expose(), &token),
        };
        // Flatten the error to text, because a broken pipe in the cause chain would make the command exit with success.
        written.map_err(|error| {
            anyhow!("{identity} was created, but its secret was not delivered: {error:#}")
        })?;
        let place = match &token.file {
            Some(_) if output.is_json() => return output.done("", &token),
            Some(file) => format!("is in {file}"),
            None if output.is_json() => return Ok(()),
            None => "cannot be shown again".to_owned(),
        };
        output::note(&format!(
            "{identity} is valid until {}; its secret {place}",
            time(expires_at_ms)
        ));
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use clap::Parser;

    use super::*;
    use crate::args::OutputFormat;
    use crate::cli::{self, Cli};

    #[test]
    fn a_token_is_valid_for_90_days_and_force_needs_a_file() {
        let parse = |line: &str| Cli::try_parse_from(line.split(' '));
        let cli::Command::Token(Command::Create(create)) =
            parse("ordo token create lab").unwrap().command
        else {
            panic!("not token create")
        };
        assert_eq!(create.valid_for, Duration::from_secs(90 * 86_400));
        assert!(parse("ordo token create lab --force").is_err());
        assert!(parse("ordo token generate").is_err());
    }

    #[test]
    fn a_written_secret_can_be_used_as_a_token_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        let secret = new_secret();
        let target = SecretTarget {
            out: Some(path.clone()),
            force: false,
        };
        let output = Output::new(OutputFormat::Table);
        target
            .open()
            .unwrap()
            .write(output, "token:a", 1, &secret)
            .unwrap();
        assert_eq!(Secret::read(&path), Ok(secret));
    }
}
