//! Decides which cluster a command talks to, and with which credentials. Flags take precedence over environment
//! variables, and those over a stored context (see `ordo context`).
//!
//! The variables are read here and not by the argument parser, so that help pages cannot show their values, and
//! commands that do not connect are unaffected by them.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::Result;
use ordo_client::{Cluster, ConnectError, Credentials, Secret};
use ordo_wire::incarnation;

use crate::args::Global;
use crate::contexts::{Context, ContextFile, Contexts};
use crate::exit::UsageError;

/// The environment variable that holds an access token. Child processes that do not need the token should not inherit
/// this variable.
pub const TOKEN_VARIABLE: &str = "ORDO_TOKEN";
/// The default client addresses, which match the example node configurations in `cluster/`.
const ADDRESSES_DEFAULT: [&str; 3] = ["127.0.0.1:7400", "127.0.0.1:7410", "127.0.0.1:7420"];

/// The addresses and credentials that apply to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionSettings {
    /// The addresses and credentials, merged from the flags, the environment, the stored context and the defaults.
    pub settings: Context,
    /// Name of the stored context that was used, if any.
    pub context: Option<String>,
    /// Name of the selected context, if that context was ignored because `--cluster` has an address that the context
    /// does not list.
    pub skipped_context: Option<String>,
    /// The client ignores nodes whose incarnation is lower than this.
    pub min_incarnation: u32,
}

impl ConnectionSettings {
    /// Reads the credential files and creates the client, which connects on first use.
    pub fn connect(&self) -> Result<Cluster> {
        let builder = Cluster::builder().addresses(&self.settings.addresses);
        let builder = builder.min_incarnation(self.min_incarnation);
        let built = builder.credentials(self.settings.credentials()).build();
        Ok(built.map_err(|error| {
            let text = match error {
                ConnectError::Credentials { setting, text } => {
                    format!("{}: {text}", flag_of(setting))
                }
                error => format!("--cluster: {error}"),
            };
            UsageError(match &self.context {
                Some(name) => format!("{text} (using the context {name:?})"),
                None => text,
            })
        })?)
    }
}

fn flag_of(setting: &str) -> &str {
    match setting {
        "ca" => "--ca",
        "certificate" => "--cert",
        "key" => "--key-file",
        "server_name" => "--server-name",
        "token_file" => "--token-file",
        other => other,
    }
}

impl Global {
    /// Resolves the connection settings from the flags, the environment and the stored context. Reads the context file,
    /// but no credential file.
    pub fn connection(&self) -> Result<ConnectionSettings> {
        self.connection_in(&Environment::of_process())
    }

    /// Returns the node addresses that the flags, the environment or the stored context select.
    pub fn addresses(&self) -> Result<Vec<String>> {
        Ok(self.connection()?.settings.addresses)
    }

    /// Returns the credentials that the flags, the environment or the stored context select. Send them only to
    /// [`Global::addresses`], because a stored context's credentials are meant for that context's cluster.
    pub fn credentials(&self) -> Result<Credentials> {
        Ok(self.connection()?.settings.credentials())
    }

    /// Returns the lowest incarnation that a node may have, from `--min-incarnation` or `ORDO_MIN_INCARNATION`.
    pub fn min_incarnation(&self) -> Result<u32> {
        self.min_incarnation_in(&Environment::of_process())
    }

    /// Locates the file that holds this user's contexts.
    pub fn context_file(&self) -> Result<ContextFile> {
        let environment = Environment::of_process();
        let path = environment
            .path("ORDO_CONTEXTS")?
            .or_else(|| environment.default_contexts());
        let missing = || {
            UsageError("contexts need ORDO_CONTEXTS, XDG_CONFIG_HOME or HOME to be set".to_owned())
        };
        Ok(ContextFile::at(path.ok_or_else(missing)?))
    }

    /// Builds a context from the flags and the environment, ignoring stored contexts, and validates the addresses and
    /// credential files.
    pub fn new_context(&self) -> Result<Context> {
        let connection = ConnectionSettings {
            settings: merged(
                self.explicit_settings(&Environment::of_process())?,
                Context::default(),
            ),
            context: None,
            skipped_context: None,
            min_incarnation: incarnation::FIRST,
        };
        connection.connect()?;
        Ok(connection.settings)
    }

    fn connection_in(&self, environment: &Environment) -> Result<ConnectionSettings> {
        let given = self.explicit_settings(environment)?;
        let contexts = environment.contexts()?;
        let name = or_else(&self.context, || environment.text("ORDO_CONTEXT"))?;
        let name = name.or_else(|| contexts.current.clone());
        let stored = name.as_deref().map(|name| contexts.get(name)).transpose()?;
        // A stored context's credentials are sent to addresses outside that context only if `--context` asks for it
        // explicitly.
        let applies = |stored: &&Context| {
            let is_own = |address| stored.addresses.contains(address);
            self.context.is_some() || given.addresses.iter().all(is_own)
        };
        let stored = stored.filter(applies).cloned();
        let (context, skipped_context) = match stored {
            Some(_) => (name, None),
            None => (None, name),
        };
        Ok(ConnectionSettings {
            settings: merged(given, stored.unwrap_or_default()),
            context,
            skipped_context,
            min_incarnation: self.min_incarnation_in(environment)?,
        })
    }

    fn min_incarnation_in(&self, environment: &Environment) -> Result<u32> {
        let variable = || environment.incarnation("ORDO_MIN_INCARNATION");
        Ok(or_else(&self.min_incarnation, variable)?.unwrap_or(incarnation::FIRST))
    }

    /// Collects the settings from the flags, falling back to the environment for each flag that is absent.
    fn explicit_settings(&self, environment: &Environment) -> Result<Context> {
        let path = |flag, variable| or_else(flag, || environment.path(variable));
        let given = Context {
            addresses: self.cluster.clone(),
            ca: path(&self.ca, "ORDO_CA")?,
            certificate: path(&self.cert, "ORDO_CERT")?,
            key: path(&self.key_file, "ORDO_KEY_FILE")?,
            server_name: or_else(&self.server_name, || environment.text("ORDO_SERVER_NAME"))?,
            token_file: path(&self.token_file, "ORDO_TOKEN_FILE")?,
            token: match self.token_file {
                Some(_) => None,
                None => environment.token()?,
            },
        };
        let problem = if given.token.is_some() && given.token_file.is_some() {
            "ORDO_TOKEN and ORDO_TOKEN_FILE are both set; unset one of them"
        } else if given.certificate.is_some() != given.key.is_some() {
            "--cert (ORDO_CERT) and --key-file (ORDO_KEY_FILE) must be given together"
        } else {
            return Ok(given);
        };
        Err(UsageError(problem.to_owned()).into())
    }
}

/// Fills the unset fields of `given` from the `stored` context, and then from the defaults.
fn merged(mut given: Context, stored: Context) -> Context {
    // Inherit the stored token only if no credential was given, because nodes would prefer that token to a given
    // certificate.
    if given.certificate.is_none() && given.token_file.is_none() && given.token.is_none() {
        (given.token_file, given.token) = (stored.token_file, stored.token);
    }
    let addresses = [given.addresses, stored.addresses]
        .into_iter()
        .find(|list| !list.is_empty());
    Context {
        addresses: addresses.unwrap_or_else(|| ADDRESSES_DEFAULT.map(str::to_owned).into()),
        ca: given.ca.or(stored.ca),
        certificate: given.certificate.or(stored.certificate),
        key: given.key.or(stored.key),
        server_name: given.server_name.or(stored.server_name),
        token_file: given.token_file,
        token: given.token,
    }
}

fn or_else<T: Clone>(
    flag: &Option<T>,
    variable: impl FnOnce() -> Result<Option<T>>,
) -> Result<Option<T>> {
    match flag {
        Some(_) => Ok(flag.clone()),
        None => variable(),
    }
}

/// A snapshot of the environment variables as (name, value) pairs, so that tests can supply their own.
struct Environment(Vec<(OsString, OsString)>);

impl Environment {
    fn of_process() -> Self {
        Self(std::env::vars_os().collect())
    }

    fn raw(&self, name: &str) -> Option<&OsString> {
        let found = self.0.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value)
    }

    /// Reads a variable as a path. A blank value is an error, because it usually comes from an unset shell variable.
    fn path(&self, name: &str) -> Result<Option<PathBuf>> {
        match self.raw(name) {
            Some(value) if value.as_encoded_bytes().trim_ascii().is_empty() => {
                Err(UsageError(format!("{name} is empty; give it a value or unset it")).into())
            }
            value => Ok(value.map(PathBuf::from)),
        }
    }

    fn text(&self, name: &str) -> Result<Option<String>> {
        let text = self
            .path(name)?
            .map(|value| value.into_os_string().into_string());
        Ok(text
            .transpose()
            .map_err(|_| UsageError(format!("{name} is not valid UTF-8")))?)
    }

    fn incarnation(&self, name: &str) -> Result<Option<u32>> {
        let parse = |text: String| match text.parse() {
            Ok(number @ 1..) => Ok(number),
            _ => Err(UsageError(format!(
                "{name} is {text:?}; allowed: 1 to {}",
                u32::MAX
            ))),
        };
        Ok(self.text(name)?.map(parse).transpose()?)
    }

    fn token(&self) -> Result<Option<Secret>> {
        let secret = self
            .text(TOKEN_VARIABLE)?
            .map(|text| text.parse::<Secret>());
        Ok(secret
            .transpose()
            .map_err(|error| UsageError(format!("{TOKEN_VARIABLE}: {error}")))?)
    }

    fn default_contexts(&self) -> Option<PathBuf> {
        // The XDG specification says to ignore empty and relative values.
        let directory = |name| {
            self.raw(name)
                .map(PathBuf::from)
                .filter(|path| path.is_absolute())
        };
        let base =
            directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")));
        Some(base?.join("ordo/contexts.toml"))
    }

    fn contexts(&self) -> Result<Contexts> {
        // A service account often cannot enter the directory in `HOME`. Treat that as having no contexts, not as an
        // error.
        let default = || self.default_contexts().filter(|path| path.exists());
        let path = self.path("ORDO_CONTEXTS")?.or_else(default);
        path.map_or_else(
            || Ok(Contexts::default()),
            |path| ContextFile::at(path).list(),
        )
    }
}

#[cfg(test)]
mod tests;
