//! Command-line options that locate a backup repository and its decryption key.

use std::path::PathBuf;

use anyhow::{Result, bail};
use ordo_backup::{ClusterDirectory, Error, Identities, Location, Repository, S3Settings};
use ordo_client::Uuid;
use ordo_node::config::BackupConfig;
use ordo_operations::command::option;

use crate::exit::{Exit, UsageError};
use crate::output::note;

/// The backups of one cluster.
#[derive(Debug, clap::Args)]
#[group(id = "repository")]
pub struct BackupSourceArgs {
    /// Location of the backups: a directory, or s3://bucket/prefix.
    #[arg(long, value_name = "LOCATION")]
    from: String,
    #[command(flatten)]
    directory: ClusterDirectoryArgs,
}

/// The backups of one cluster, by default at the location in a node's configuration.
#[derive(Debug, clap::Args)]
pub struct ConfiguredSource {
    /// Location of the backups: a directory, or s3://bucket/prefix. Default: backup.to in the node's configuration,
    /// whose S3 settings are then the defaults of the --s3 options.
    #[arg(long, value_name = "LOCATION")]
    from: Option<String>,
    #[command(flatten)]
    directory: ClusterDirectoryArgs,
}

/// How to find a cluster's directory at a location.
#[derive(Debug, clap::Args)]
struct ClusterDirectoryArgs {
    /// The cluster whose backups to use. Needed if the location has those of several clusters, unless one of them has
    /// superseded the others.
    #[arg(long, value_name = "ID")]
    cluster_id: Option<Uuid>,
    /// The history to use, from 1, if the cluster's nodes were reverted to an earlier state or cloned. Default: the
    /// newest.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    history: Option<u64>,
    #[command(flatten)]
    s3: S3,
}

/// How to reach a bucket.
#[derive(Debug, clap::Args)]
pub struct S3 {
    /// URL of the S3 server, such as `https://s3.example.org:9000`. Default: Amazon S3 in the region.
    #[arg(long, value_name = "URL")]
    s3_endpoint: Option<String>,
    /// Region of the bucket. Default: us-east-1.
    #[arg(long, value_name = "NAME")]
    s3_region: Option<String>,
    /// File with NAME=VALUE lines for AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and optionally AWS_SESSION_TOKEN.
    /// Default: the environment variables of those names. No other source of credentials is tried.
    #[arg(long, value_name = "FILE")]
    s3_credentials_file: Option<PathBuf>,
    /// PEM file with the CAs that sign the S3 server's certificate. Default: the system's CAs.
    #[arg(long, value_name = "FILE")]
    s3_ca: Option<PathBuf>,
    /// Allow an unencrypted S3 endpoint beyond loopback.
    #[arg(long)]
    s3_allow_http: bool,
}

/// The key that opens encrypted backups.
#[derive(Debug, clap::Args)]
#[group(id = "backup_key")]
pub struct BackupKeyArgs {
    /// File with the private key of encrypted backups, from `ordo backup keygen`.
    #[arg(long, value_name = "FILE")]
    identity_file: Option<PathBuf>,
}

impl BackupSourceArgs {
    /// Opens the repository, and finds the selected cluster's directory in it.
    pub async fn open(&self) -> Result<(Repository, ClusterDirectory)> {
        self.directory
            .find(self.directory.s3.open(&self.from)?)
            .await
    }

    /// Formats the shell-quoted command-line options that select `other`, another cluster directory in the same
    /// repository.
    pub fn options_for(&self, other: &ClusterDirectory) -> String {
        let s3 = &self.directory.s3;
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let values = [
            ("from", Some(self.from.clone())),
            ("s3-endpoint", s3.s3_endpoint.clone()),
            ("s3-region", s3.s3_region.clone()),
            ("s3-credentials-file", path(&s3.s3_credentials_file)),
            ("s3-ca", path(&s3.s3_ca)),
            ("cluster-id", Some(other.id().to_string())),
            ("history", Some(other.history().to_string())),
        ];
        let flag = if s3.s3_allow_http {
            " --s3-allow-http"
        } else {
            ""
        };
        let options = values.map(|(name, value)| option(name, &value.unwrap_or_default()));
        options.concat() + flag
    }
}

impl ConfiguredSource {
    /// Returns true if `--from` was omitted, so that the location comes from the node's configuration.
    pub const fn is_configured(&self) -> bool {
        self.from.is_none()
    }

    /// Opens the repository, and finds the selected cluster's directory in it. If `--from` is given, `configured` is
    /// ignored entirely.
    pub async fn open(
        &self,
        configured: Option<&BackupConfig>,
    ) -> Result<(Repository, ClusterDirectory)> {
        let repository = self
            .directory
            .s3
            .open_either(self.from.as_deref(), configured)?;
        self.directory.find(repository).await
    }
}

impl ClusterDirectoryArgs {
    async fn find(&self, repository: Repository) -> Result<(Repository, ClusterDirectory)> {
        let cluster = repository.find_cluster(self.cluster_id).await?;
        let directory = cluster.find_history(self.history).await?;
        if let (None, newest @ 2..) = (self.history, directory.history()) {
            note(&format!(
                "warning: the nodes of this cluster were reverted or cloned, so it has {newest} histories; this uses \
                 the one that began last. Choose the one that was written for as long as your clients used the \
                 original nodes:"
            ));
            for line in directory.describe_histories().await? {
                note(&line);
            }
        }
        Ok((repository, directory))
    }
}

impl S3 {
    /// Opens the repository at `location`. The location is parsed here and not by clap, whose error message would echo
    /// a URL that may contain a password.
    pub fn open(&self, location: &str) -> Result<Repository> {
        let settings = self.merge_with_defaults(S3Settings::default());
        Ok(Repository::open_for_command(
            &location.parse::<Location>()?,
            &settings,
        )?)
    }

    /// Opens the repository at `from` if given, and otherwise the repository in the node's configuration.
    pub fn open_either(
        &self,
        from: Option<&str>,
        configured: Option<&BackupConfig>,
    ) -> Result<Repository> {
        match (from, configured) {
            (Some(from), _) => self.open(from),
            (None, Some(backup)) => Ok(Repository::open_for_command(&backup.to, &self.merge_with_defaults(backup.s3.clone()))?),
            (None, None) => bail!(UsageError(
                "the location of the backups is missing; pass --from, or a --config that has a [backup] section"
                    .to_owned()
            )),
        }
    }

    /// Returns `defaults`, overridden by the `--s3-*` options that were given.
    fn merge_with_defaults(&self, defaults: S3Settings) -> S3Settings {
        S3Settings {
            endpoint: self.s3_endpoint.clone().or(defaults.endpoint),
            region: self.s3_region.clone().or(defaults.region),
            credentials_file: (self.s3_credentials_file.clone()).or(defaults.credentials_file),
            ca: self.s3_ca.clone().or(defaults.ca),
            allow_http: self.s3_allow_http || defaults.allow_http,
        }
    }
}

impl BackupKeyArgs {
    /// Reads the private keys from `--identity-file`. Returns an empty set if the option was not given.
    pub fn identities(&self) -> Result<Identities> {
        let identities = self.identity_file.as_deref().map(Identities::read);
        Ok(identities.transpose()?.unwrap_or_default())
    }
}

/// Maps the first backup repository error in the cause chain to an exit status. Returns `None` if there is no such
/// error, or if that error's own cause should determine the exit status.
pub fn exit_of(error: &anyhow::Error) -> Option<Exit> {
    let cause = error
        .chain()
        .find_map(|cause| cause.downcast_ref::<Error>())?;
    Some(match cause {
        Error::Invalid(_) | Error::NoKey { .. } => Exit::Usage,
        Error::NotFound(_) => Exit::NotFound,
        Error::Unavailable { .. } => Exit::Unavailable,
        Error::Denied { .. } | Error::WrongKey { .. } => Exit::Denied,
        Error::Full { .. }
        | Error::Io { .. }
        | Error::Missing { .. }
        | Error::Truncated { .. }
        | Error::Damaged { .. }
        | Error::Archived { .. }
        | Error::NewerFormat { .. }
        | Error::Segment { .. }
        | Error::Gap { .. } => Exit::Failure,
        // Reading the snapshot from the node failed, so the node's error determines the exit status.
        Error::Source { .. } => return None,
    })
}
