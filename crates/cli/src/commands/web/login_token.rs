//! The file in which `ordo web` keeps its own token, for nodes that require no roles.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use ordo_cli_support::files::create_private_directory;
use ordo_client::Secret;
use ordo_web::Config;

use crate::commands::token::new_secret;
use crate::exit::UsageError;
use crate::staged_file::StagedFile;

pub enum TokenFile {
    /// The server is anonymous.
    Unneeded,
    /// The file holds a token, or can be created.
    At(PathBuf),
    /// The default file cannot be created, with the advice for that. The server runs without a token, because it needs
    /// none if the nodes require roles, which it cannot know at its start.
    NoPlace(String),
}

impl TokenFile {
    /// Finds the file and checks it, without creating it.
    pub fn of(config: &Config) -> Result<Self> {
        if config.anonymous {
            return Ok(Self::Unneeded);
        }
        let no_place = |why: &str| {
            Self::NoPlace(format!(
                "add `login_token_file = \"FILE\"` for the server's own token, because {why}"
            ))
        };
        let configured = config.login_token_file.clone();
        let Some(path) = configured.or_else(|| default_path(config.listen.port())) else {
            return Ok(no_place("HOME is not set"));
        };
        let path = std::path::absolute(path)?;
        if path.exists() {
            read(&path)?;
        } else if let Err(why) = check_creatable(&path) {
            if config.login_token_file.is_some() {
                bail!(UsageError(format!("login_token_file: {why}")));
            }
            return Ok(no_place(&why));
        }
        Ok(Self::At(path))
    }
}

/// Returns the file in a service's own directory, which systemd names, or else in the user's. There the name has the
/// port, so that the token for a test cluster does not open a user's other servers.
fn default_path(port: u16) -> Option<PathBuf> {
    let directory = |name| {
        let first = std::env::split_paths(&std::env::var_os(name)?).next();
        first.filter(|path| path.is_absolute())
    };
    if let Some(own) = directory("STATE_DIRECTORY") {
        return Some(own.join("web.token"));
    }
    let state =
        directory("XDG_STATE_HOME").or_else(|| Some(directory("HOME")?.join(".local/state")));
    Some(state?.join(format!("ordo/web-{port}.token")))
}

fn check_creatable(path: &Path) -> Result<(), String> {
    let existing = path.ancestors().find(|directory| directory.exists());
    let tried = tempfile::tempfile_in(existing.unwrap_or(path)).map(drop);
    tried.map_err(|error| format!("{path:?} cannot be created: {}", error.kind()))
}

fn read(path: &Path) -> Result<Secret, UsageError> {
    Secret::read(path).map_err(|error| UsageError(format!("login_token_file: {error}")))
}

/// Returns the token in a file. If there is no file, it is first created with a new token, for this user alone.
pub fn read_or_create(path: &Path) -> Result<Secret> {
    if let Some(directory) = path.parent()
        && !path.exists()
    {
        create_private_directory(directory).with_context(|| format!("creating {directory:?}"))?;
        let written =
            StagedFile::create(path, false).and_then(|file| file.commit(new_secret().expose()));
        // Another server that shares the file may have been faster.
        if !path.exists() {
            written?;
        }
    }
    Ok(read(path)?)
}
