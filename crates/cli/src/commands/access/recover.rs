//! `ordo access recover`: obtains a temporary admin token by placing a request file in a running node's data directory.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use ordo_node::config::{Config, Overrides};
use ordo_node::recovery::Request;
use tokio::time::{sleep, timeout};

use crate::args::Global;
use crate::commands::now_ms;
use crate::commands::shutdown::Signals;
use crate::commands::token::{SecretTarget, new_secret};
use crate::exit::{ConflictError, UnavailableError, UsageError};
use crate::output::Output;

const CHECK_EVERY: Duration = Duration::from_millis(50);
const NO_ANSWER: &str = "the node did not act on the request within --timeout, so it was withdrawn. Check that the node \
                         of this data directory is running and that the cluster has a quorum; \
                         the node's log may say more";

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("node").required(true).args(["config", "data_dir"]))]
pub struct Args {
    /// The node's configuration file. A relative data_dir in it starts at the current directory.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The node's data directory.
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    target: SecretTarget,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let mut signals = Signals::new()?;
    let data_dir = match args.data_dir {
        Some(data_dir) => data_dir,
        None => {
            let config = Config::load(args.config.as_deref(), &Overrides::default());
            config
                .map_err(|errors| UsageError(format!("invalid configuration:\n{errors}")))?
                .data_dir
        }
    };
    let writer = args.target.open()?;
    let secret = new_secret();
    let request = Request::new(&secret, now_ms());
    let submitted = request.submit(&data_dir);
    let path = submitted.map_err(|error| {
        UsageError(format!("cannot put the request into {data_dir:?}: {error}"))
    })?;
    wait(&request, &path, global.call_timeout(), signals.recv()).await?;
    writer.write(
        Output::new(global.output),
        &request.identity,
        request.expires_at_ms,
        &secret,
    )
}

/// Waits until the node deletes the request file, which signals that it has processed the request. On a timeout or an
/// interrupt, withdraws the request by deleting the file, and fails.
async fn wait(
    request: &Request,
    path: &Path,
    time_max: Duration,
    interrupted: impl Future<Output = ()>,
) -> Result<()> {
    let error = tokio::select! {
        waited = timeout(time_max, wait_until_removed(request, path)) => match waited {
            Ok(result) => return result,
            Err(_) => UnavailableError(NO_ANSWER.to_owned()).into(),
        },
        () = interrupted => anyhow!("interrupted; the request was withdrawn"),
    };
    match std::fs::remove_file(path) {
        Ok(()) => Err(error),
        // The node processed the request just before it could be withdrawn.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error).with_context(|| format!("withdrawing the request {path:?}")),
    }
}

/// Polls until the request file is gone. Fails if another recovery has overwritten the file.
async fn wait_until_removed(request: &Request, path: &Path) -> Result<()> {
    loop {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            read => read.with_context(|| format!("reading {path:?}"))?,
        };
        if serde_json::from_slice::<Request>(&bytes).ok().as_ref() != Some(request) {
            bail!(ConflictError(
                "another recovery has replaced this request".to_owned()
            ));
        }
        sleep(CHECK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {

    use std::future::pending;

    use super::*;
    use crate::exit::Exit;

    #[tokio::test]
    async fn a_recovery_succeeds_only_if_the_node_removes_its_own_request() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("request");
        let request = Request::new(&new_secret(), 1);
        let submit = |request| std::fs::write(&path, serde_json::to_vec(request).unwrap()).unwrap();
        let outcome = async |time_max| {
            let waited = wait(&request, &path, time_max, pending()).await;
            waited.map_err(|error| Exit::of(&error))
        };

        submit(&request);
        assert_eq!(outcome(Duration::ZERO).await, Err(Exit::Unavailable));
        assert!(!path.exists());
        assert_eq!(outcome(Duration::MAX).await, Ok(()));

        let other = Request::new(&new_secret(), 1);
        submit(&other);
        assert_eq!(outcome(Duration::MAX).await, Err(Exit::Conflict));
        assert!(path.exists());
    }
}
