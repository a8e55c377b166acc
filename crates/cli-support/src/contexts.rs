//! Contexts: named sets of cluster addresses and credentials, stored in one TOML file per user.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use ordo_client::{Credentials, Secret};
use serde::{Deserialize, Serialize};

use crate::exit::{ConflictError, NotFoundError, UsageError};

const NAME_CHARS_MAX: usize = 64;
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The addresses of a cluster, and the credentials for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    /// Client addresses of the cluster's nodes.
    pub addresses: Vec<String>,
    /// PEM file with the trusted CAs. Setting this field turns TLS on.
    pub ca: Option<PathBuf>,
    /// PEM file with the client certificate.
    pub certificate: Option<PathBuf>,
    /// PEM file with the private key of the client certificate.
    pub key: Option<PathBuf>,
    /// Name expected in the nodes' certificates.
    pub server_name: Option<String>,
    /// File that contains the access token.
    pub token_file: Option<PathBuf>,
    /// An access token that is stored inline, as an alternative to `token_file`.
    #[serde(default, with = "secret", skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
}

/// The contents of the context file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Contexts {
    /// Name of the context that a command uses unless `--context` or `ORDO_CONTEXT` selects another.
    pub current: Option<String>,
    /// All contexts, by name.
    #[serde(default)]
    pub contexts: BTreeMap<String, Context>,
}

/// The location of the TOML file that holds the contexts. A missing file counts as having no contexts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContextFile {
    path: PathBuf,
}

impl Context {
    /// Converts the context's TLS and token settings into client credentials, without reading any file.
    pub fn credentials(&self) -> Credentials {
        let mut credentials = Credentials::new();
        if let Some(ca) = &self.ca {
            credentials = credentials.ca(ca);
        }
        if let (Some(certificate), Some(key)) = (&self.certificate, &self.key) {
            credentials = credentials.certificate(certificate, key);
        }
        if let Some(name) = &self.server_name {
            credentials = credentials.server_name(name);
        }
        match (&self.token_file, &self.token) {
            (Some(path), _) => credentials.token_file(path),
            (None, Some(secret)) => credentials.token(secret.clone()),
            (None, None) => credentials,
        }
    }

    fn paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [
            &mut self.ca,
            &mut self.certificate,
            &mut self.key,
            &mut self.token_file,
        ]
        .into_iter()
        .flatten()
    }

    fn check(&self) -> Result<(), String> {
        let paths = [&self.ca, &self.certificate, &self.key, &self.token_file];
        if let Some(path) = paths.into_iter().flatten().find(|path| !path.is_absolute()) {
            Err(format!("the path {path:?} is not absolute"))
        } else if self.addresses.is_empty() {
            Err("`addresses` is empty".to_owned())
        } else if self.certificate.is_some() != self.key.is_some() {
            Err("`certificate` and `key` must be given together".to_owned())
        } else if self.token.is_some() && self.token_file.is_some() {
            Err("only one of `token` and `token_file` is allowed".to_owned())
        } else {
            Ok(())
        }
    }
}

impl Contexts {
    /// Returns the context with this name, or a `NotFoundError`.
    pub fn get(&self, name: &str) -> Result<&Context> {
        let missing = || {
            NotFoundError(format!(
                "there is no context {name:?}; see `ordo context list`"
            ))
        };
        Ok(self.contexts.get(name).ok_or_else(missing)?)
    }

    fn check(&self) -> Result<(), String> {
        for (name, context) in &self.contexts {
            context
                .check()
                .map_err(|text| format!("context {name:?}: {text}"))?;
        }
        Ok(())
    }
}

impl ContextFile {
    /// Refers to the context file at `path`, without opening it.
    pub fn at(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    /// Returns the path of the context file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads all contexts. Refuses a file that other users can write, or that contains a token and that other users can
    /// read.
    pub fn list(&self) -> Result<Contexts> {
        let invalid = |text: &dyn std::fmt::Display| {
            UsageError(format!("the context file {:?}: {text}", self.path))
        };
        let metadata = match std::fs::metadata(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Contexts::default()),
            found => found.map_err(|error| invalid(&error))?,
        };
        if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
            return Err(invalid(&"it is not a regular file of at most 4 MiB").into());
        }
        let text = std::fs::read_to_string(&self.path).map_err(|error| invalid(&error))?;
        let contexts: Contexts =
            toml::from_str(&text).map_err(|error| invalid(&describe_parse_error(&error, &text)))?;
        contexts.check().map_err(|text| invalid(&text))?;
        let mode = metadata.permissions().mode() & 0o777;
        let has_token = contexts
            .contexts
            .values()
            .any(|context| context.token.is_some());
        let exposure = match mode {
            _ if mode & 0o022 != 0 => "change it",
            _ if mode & 0o044 != 0 && has_token => "read its tokens",
            _ => return Ok(contexts),
        };
        Err(invalid(&format!(
            "other users can {exposure} (mode {mode:04o}); run `chmod 600` on it"
        ))
        .into())
    }

    /// Stores a context, with its paths made absolute. An existing context of that name is overwritten only if
    /// `replace` is true. The first context in the file becomes the current one. Returns true if the stored context is
    /// now current.
    pub fn add(&self, name: &str, mut context: Context, replace: bool) -> Result<bool> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if !(1..=NAME_CHARS_MAX).contains(&name.len()) || !name.chars().all(is_allowed) {
            let text = format!(
                "the context name {name:?} is invalid; allowed: 1 to {NAME_CHARS_MAX} letters, digits and the characters . _ -"
            );
            return Err(UsageError(text).into());
        }
        for path in context.paths_mut() {
            // Symbolic links are not resolved, because secret stores rotate files by replacing the links.
            *path = std::path::absolute(&*path)
                .map_err(|error| UsageError(format!("{path:?}: {error}")))?;
        }
        context.check().map_err(UsageError)?;
        self.change(|all| {
            if !replace && all.contexts.contains_key(name) {
                return Err(ConflictError(format!("the context {name:?} already exists")).into());
            }
            if all.contexts.is_empty() {
                all.current = Some(name.to_owned());
            }
            all.contexts.insert(name.to_owned(), context);
            Ok(all.current.as_deref() == Some(name))
        })
    }

    /// Makes the named context the default for later commands.
    pub fn set_current(&self, name: &str) -> Result<()> {
        self.change(|all| {
            all.get(name)?;
            all.current = Some(name.to_owned());
            Ok(())
        })
    }

    /// Removes a context. Returns true if the removed context was the current one, in which case no context is current
    /// afterwards.
    pub fn remove(&self, name: &str) -> Result<bool> {
        self.change(|all| {
            all.get(name)?;
            all.contexts.remove(name);
            Ok(all.current.take_if(|current| current == name).is_some())
        })
    }

    /// Applies `change` to the stored contexts under a lock, and replaces the file atomically.
    fn change<T>(&self, change: impl FnOnce(&mut Contexts) -> Result<T>) -> Result<T> {
        let failed = || format!("writing the context file {:?}", self.path);
        // If the context file is a symbolic link, replace the link's target and keep the link.
        let path = std::fs::canonicalize(&self.path).or_else(|_| std::path::absolute(&self.path));
        let path = path.with_context(failed)?;
        let directory = path.parent().with_context(failed)?;
        let created = crate::files::create_private_directory(directory);
        // Lock the directory, because otherwise one of two concurrent changes would be lost.
        let lock = created
            .and_then(|()| File::open(directory))
            .with_context(failed)?;
        lock.lock().with_context(failed)?;

        let mut all = self.list()?;
        let result = change(&mut all)?;
        let text = toml::to_string(&all).with_context(failed)?;
        let write = || -> std::io::Result<()> {
            // The temporary file is created with mode 0600, so other users can never read the tokens.
            let mut file = tempfile::NamedTempFile::new_in(directory)?;
            file.write_all(text.as_bytes())?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            lock.sync_all()
        };
        write().with_context(failed)?;
        Ok(result)
    }
}

/// Describes a TOML parse error by its line number. The parser's own description would quote the line, which may hold a
/// token.
fn describe_parse_error(error: &toml::de::Error, text: &str) -> String {
    let before = text.bytes().take(error.span().map_or(0, |span| span.start));
    let line = 1 + before.filter(|byte| *byte == b'\n').count();
    match error.message() {
        message if message.contains("string \"") => {
            format!("line {line}: the value must not be a string")
        }
        message => format!("line {line}: {}", message.trim().replace('\n', "; ")),
    }
}

mod secret {
    use ordo_client::Secret;
    use serde::de::Error as _;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(secret: &Option<Secret>, to: S) -> Result<S::Ok, S::Error> {
        secret.as_ref().map(Secret::expose).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Secret>, D::Error> {
        String::deserialize(from)?
            .parse()
            .map(Some)
            .map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests;
