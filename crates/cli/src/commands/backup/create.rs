//! `ordo backup create`: streams a snapshot from a node into a backup repository.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use ordo_backup::{
    ArchiveInfo, BackupOptions, BackupResult, ClusterDirectory, Recipients, RepositoryWriter,
    SnapshotFile, SnapshotInfo, SnapshotSource, SourceError,
};
use ordo_cli_support::shutdown::Signals;
use ordo_client::{Admin, BackupReader, Uuid};

use super::progress;
use super::repository::S3;
use crate::args::{self, Global};
use crate::commands::now_ms;
use crate::exit::UsageError;
use crate::output::{Output, note};
use crate::views::CreatedBackup;

/// Minimum `--rate`, in bytes per second. A node aborts the transfer if the caller reads much more slowly.
const RATE_MIN: u64 = 1_024;
/// Time limit for an interrupted backup to delete the files that it has uploaded.
const CLEAN_UP_WITHIN: Duration = Duration::from_secs(5);

/// Arguments of `create`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Location of the backups: a directory on this machine, or s3://bucket/prefix. The directory is created if its
    /// parent exists.
    #[arg(long, value_name = "LOCATION")]
    to: String,
    /// Read this node's state. Default: the first follower that answers, or else another member.
    #[arg(long, value_name = "ID")]
    node: Option<u64>,
    /// Most bytes per second, such as 32MiB; at least 1KiB. Default: no limit.
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    rate: Option<NonZeroU64>,
    /// Encrypt for this public key, from `ordo backup keygen`. Repeat it for up to 16 keys, each of which can read the
    /// backup.
    #[arg(long, value_name = "KEY")]
    recipient: Vec<String>,
    /// Encrypt for the public keys in this file, one on each line.
    #[arg(long, value_name = "FILE", conflicts_with = "recipient")]
    recipients_file: Option<PathBuf>,
    /// Write the backup without encryption, so that whoever can read it can read the messages.
    #[arg(long, conflicts_with_all = ["recipient", "recipients_file"])]
    unencrypted: bool,
    /// Upload every file, even those that earlier backups have. Use it if `ordo backup verify` has found damage.
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    s3: S3,
}

/// A snapshot source that streams the files from a node. Reads fail once `is_interrupted` is set.
struct RemoteSnapshot<'a> {
    reader: BackupReader,
    is_interrupted: &'a AtomicBool,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let recipients = match &args.recipients_file {
        Some(path) => Recipients::read(path)?,
        None => Recipients::parse(&args.recipient)?,
    };
    if recipients.is_empty() && !args.unencrypted {
        bail!(UsageError(
            "a backup contains messages; pass a public key from `ordo backup keygen` with --recipients-file or \
             --recipient, or pass --unencrypted"
                .to_owned()
        ));
    }
    let repository = args.s3.open(&args.to)?;
    let admin = global.admin()?;
    let reader = admin.read_backup(args.node).await?;
    let cluster_id = Uuid::from_slice(&reader.snapshot().cluster_id)
        .context("the node sent an invalid cluster id")?;
    let directory = repository.cluster(cluster_id).find_history(None).await?;
    let directory = fork_if_reverted(&admin, directory, reader.snapshot().index).await?;
    let location = reader.snapshot().archive_location.clone();
    let writer = directory.writer(recipients);
    let options = BackupOptions {
        rate: args.rate,
        full: args.full,
        archive: (!location.is_empty()).then_some(ArchiveInfo {
            location,
            index: None,
        }),
        ..BackupOptions::default()
    };
    let upload = upload(&writer, reader, &options);
    let created = progress::show("uploading", &options.progress, upload).await?;
    let view = CreatedBackup::new(repository.to_string(), &created);
    Output::new(global.output).done(&view.text(), &view)
}

/// Returns the directory in which to store a snapshot taken at log index `index`.
///
/// If the newest backup contains log entries beyond the end of the cluster's log, the nodes were reverted or cloned,
/// and this function starts a new history. Otherwise that older backup, with its higher index, would still count as the
/// newest.
async fn fork_if_reverted(
    admin: &Admin,
    directory: ClusterDirectory,
    index: u64,
) -> Result<ClusterDirectory> {
    let newest = directory.backups().await?.readable.pop();
    let Some(ahead) = newest
        .map(|backup| backup.snapshot.index)
        .filter(|backed_up| *backed_up > index)
    else {
        return Ok(directory);
    };
    // The newest backup may simply have been taken after this snapshot, so compare it with the cluster's current log.
    let status = admin.cluster_status().await?;
    if !status.leader_confirmed || status.last_log_index >= ahead {
        return Ok(directory);
    }
    let reason = format!(
        "a backup reaches log entry {ahead}, but the cluster's log ends at {}",
        status.last_log_index
    );
    note(&format!(
        "warning: {reason}, so its nodes were reverted or cloned, and sequences may have been used twice; this backup \
         begins another history"
    ));
    let fork = directory.fork(now_ms(), reason).await?;
    Ok(directory.with_history(fork.history))
}

/// Uploads the snapshot. A termination signal makes the snapshot source fail, so that the writer deletes the partial
/// backup.
async fn upload(
    writer: &RepositoryWriter,
    reader: BackupReader,
    options: &BackupOptions,
) -> Result<BackupResult> {
    let snapshot = reader.snapshot();
    let info = SnapshotInfo {
        index: snapshot.index,
        term: snapshot.term,
        wall_time_ms: snapshot.taken_at_ms,
        complete_through_ms: snapshot.complete_through_ms,
        incarnation: snapshot.incarnation,
        level: snapshot.feature_level,
        node_id: snapshot.node_id,
    };
    let mut signals = Signals::new()?;
    let is_interrupted = AtomicBool::new(false);
    let mut source = RemoteSnapshot {
        reader,
        is_interrupted: &is_interrupted,
    };
    let mut backup = pin!(writer.backup(&mut source, info, now_ms(), options));
    tokio::select! {
        created = &mut backup => return Ok(created?),
        () = signals.recv() => is_interrupted.store(true, Ordering::Relaxed),
    }
    match tokio::time::timeout(CLEAN_UP_WITHIN, backup).await {
        Ok(Ok(created)) => Ok(created),
        _ => bail!("interrupted before the backup was finished"),
    }
}

impl SnapshotSource for RemoteSnapshot<'_> {
    fn files(&self) -> Vec<SnapshotFile> {
        let files = self.reader.snapshot().files.iter();
        let files = files.map(|file| SnapshotFile {
            name: file.name.clone(),
            bytes: file.bytes,
            crc32c: file.crc32c,
        });
        files.collect()
    }

    fn read<'a>(&'a mut self, file: &'a SnapshotFile) -> BoxStream<'a, Result<Bytes, SourceError>> {
        let is_interrupted = self.is_interrupted;
        let start = (&mut self.reader, Some(&file.name));
        stream::try_unfold(start, move |(reader, unrequested)| async move {
            if is_interrupted.load(Ordering::Relaxed) {
                return Err(SourceError::from("interrupted"));
            }
            if let Some(name) = unrequested {
                reader.request(name).await?;
            }
            let chunk = reader.next_chunk().await?;
            Ok(chunk.map(|chunk| (chunk, (reader, None))))
        })
        .boxed()
    }
}

fn rate(text: &str) -> Result<NonZeroU64, String> {
    NonZeroU64::new(args::size(text)?)
        .filter(|rate| rate.get() >= RATE_MIN)
        .ok_or_else(|| "the minimum is 1KiB".to_owned())
}
