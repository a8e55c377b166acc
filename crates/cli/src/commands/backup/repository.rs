//! The options that name a backup repository and its keys.

use std::path::PathBuf;

use anyhow::Result;
use ordo_backup::{ClusterFolder, Error, Identities, Location, Repository, S3Settings};
use ordo_client::Uuid;

use crate::exit::Exit;

/// The backups of one cluster.
#[derive(Debug, clap::Args)]
#[group(id = "repository")]
pub struct Source {
    /// Location of the backups: a directory, or s3://bucket/prefix.
    #[arg(long, value_name = "LOCATION")]
    from: String,
    /// The cluster whose backups to use. Needed if the location has those of several clusters, as it does after a
    /// restore.
    #[arg(long, value_name = "ID")]
    cluster_id: Option<Uuid>,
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
pub struct Key {
    /// File with the private key of encrypted backups, from `ordo backup keygen`.
    #[arg(long, value_name = "FILE")]
    identity_file: Option<PathBuf>,
}

impl Source {
    /// Opens the repository, and finds the cluster in it.
    pub async fn open(&self) -> Result<(Repository, ClusterFolder)> {
        let repository = self.s3.open(&self.from)?;
        let folder = repository.find_cluster(self.cluster_id).await?;
        Ok((repository, folder))
    }
}

impl S3 {
    /// Opens a location. It is parsed here because the argument parser would repeat a URL with a password.
    pub fn open(&self, location: &str) -> Result<Repository> {
        let settings = S3Settings {
            endpoint: self.s3_endpoint.clone(),
            region: self.s3_region.clone(),
            credentials_file: self.s3_credentials_file.clone(),
            ca: self.s3_ca.clone(),
            allow_http: self.s3_allow_http,
        };
        Ok(Repository::open(&location.parse::<Location>()?, &settings)?)
    }
}

impl Key {
    /// Reads the identity file, if there is one.
    pub fn identities(&self) -> Result<Identities> {
        let identities = self.identity_file.as_deref().map(Identities::read);
        Ok(identities.transpose()?.unwrap_or_default())
    }
}

/// The exit status for the first error of a repository among the causes, if it determines one.
pub fn exit_of(error: &anyhow::Error) -> Option<Exit> {
    let cause = error.chain().find_map(|it| it.downcast_ref::<Error>())?;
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
        | Error::NewerFormat { .. }
        | Error::Gap { .. } => Exit::Failure,
        // The node's answer decides.
        Error::Source { .. } => return None,
    })
}
