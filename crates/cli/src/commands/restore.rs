//! `ordo restore`, and the helpers that it shares with `ordo cluster recover` and `ordo backup verify`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use indicatif::{ProgressBar, ProgressFinish};
use ordo_backup::{Repository, Until};
use ordo_node::Seams;
use ordo_node::config::{Config, Overrides};
use ordo_node::identity::IdentityError;
use ordo_node::restore::{
    self, LossReport, REPORT_FILE, RestoreError, RestoreMonitor, RestoreOptions, RestorePhase,
};

use super::backup::repository::{BackupKeyArgs, ConfiguredSource};
use super::backup::supersede;
use super::shutdown::Signals;
use crate::args::Global;
use crate::exit::{ConflictError, NotFoundError, UsageError};
use crate::output::{Output, note};
use crate::staged_file::StagedFile;
use crate::values::shell_word;
use crate::views;

const REDRAW_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The node's data directory must be empty. It is filled completely or not at all, and the backups are \
                  not changed. The new cluster has this node as its only member, a new cluster id and a higher \
                  incarnation, and each interface has a restore hold until `ordo interface release`. The loss report says \
                  what senders must resend, and lists the next commands."
)]
pub struct Args {
    #[command(flatten)]
    source: ConfiguredSource,
    #[command(flatten)]
    key: BackupKeyArgs,
    /// Restore all interfaces to this point: a time such as 2026-01-05T08:00:00Z or 2026-01-05T09:00:00+01:00, or a log
    /// index. The restore stops before the first entry with a later time or index. Default: the end of the archive.
    #[arg(long, value_name = "TIME|INDEX", value_parser = until)]
    until: Option<Until>,
    /// The backup to start from, as `ordo backup list` shows it. Default: the newest one that is not after --until.
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    #[command(flatten)]
    target: RestoreTargetArgs,
}

/// The node that becomes the new cluster, and where its loss report goes.
#[derive(Debug, clap::Args)]
pub struct RestoreTargetArgs {
    /// The node's configuration file, as for `ordo serve`. A relative data_dir in it starts at the current directory.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The node's id, instead of the configured one.
    #[arg(long, value_name = "NUMBER")]
    node_id: Option<u64>,
    /// The node's data directory, instead of the configured one.
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// The node's address for clients, if the configuration has no peers.
    #[arg(long, value_name = "ADDR")]
    public: Option<String>,
    /// The node's address for other nodes, if the configuration has no peers.
    #[arg(long, value_name = "ADDR")]
    peer: Option<String>,
    /// The old cluster's nodes were reverted or cloned: trust none of its positions and cursors. Implied if the
    /// repository has several histories of the cluster.
    #[arg(long)]
    forked: bool,
    /// As the last step, mark the old cluster as superseded in the backup repository. Its nodes accept and deliver
    /// nothing once they read the mark. With a `[backup]` section, a recovery does this by default, and a restore needs
    /// this option or --drill.
    #[arg(long)]
    pub supersede: bool,
    /// Make a copy beside the old cluster, which is not marked and goes on serving.
    #[arg(long, conflicts_with = "supersede")]
    pub drill: bool,
    /// Also write the whole loss report to this file, as JSON. It is always saved in the data directory.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

/// Prints a loss report, and writes a copy to the `--report` file if one was requested.
pub struct LossReportPublisher {
    output: Output,
    saved: PathBuf,
    copy: Option<StagedFile>,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    let config = args.target.config()?;
    if config.backup.is_some() && !args.target.supersede && !args.target.drill {
        bail!(UsageError(
            "nothing was changed; add --supersede if this cluster replaces the old one, whose nodes then stop serving, \
             or --drill if it is a copy beside the old one"
                .to_owned()
        ));
    }
    let publisher = args.target.publisher(global, &config)?;
    let identities = args.key.identities()?;
    let (repository, directory) = args.source.open(config.backup.as_ref()).await?;
    let source = restore::RestoreSource {
        repository: &repository,
        reader: &directory.reader(identities),
        backup: args.backup.as_deref(),
        until: args.until.unwrap_or(Until::End),
    };
    let report = run_with_watch(async |watch| {
        let options = args.target.options(global, watch);
        let restored = restore::restore(&config, source, &options, Seams::default());
        restored.await.map_err(classify_restore_error)
    });
    let report = report.await?;
    // `--from` may name a copy of the repository, which the old nodes do not read, so the mark must also go to the
    // configured repository.
    let configured = match &config.backup {
        Some(backup) if !args.source.is_configured() => {
            Some(Repository::open_for_command(&backup.to, &backup.s3).map_err(Into::into))
        }
        _ => None,
    };
    let marked = args
        .target
        .mark_old_cluster(&config, &report, Some(&repository), configured)
        .await;
    let published = publisher.publish(&report);
    marked.and(published)
}

impl RestoreTargetArgs {
    /// With `--supersede`, marks the old cluster as superseded in the repository that it was restored from (`source`),
    /// in the configured repository, and in the new data directory. All three are attempted even if one fails, and any
    /// failure is an error.
    pub async fn mark_old_cluster(
        &self,
        config: &Config,
        report: &LossReport,
        source: Option<&Repository>,
        configured: Option<Result<Repository>>,
    ) -> Result<()> {
        if !self.supersede {
            return Ok(());
        }
        let old = report.old_cluster_id;
        let new = report.cluster_id;
        let mut superseded = BTreeSet::from([old]);
        let mut mark = async |repository: &Repository| -> Result<()> {
            // After a restore, force the superseded mark: the old cluster is known to exist in the source repository,
            // and the configured repository may be new and have no backups of that cluster.
            let marked = supersede::mark(repository, old, new, source.is_some()).await?;
            note(&supersede::describe(repository, &marked));
            superseded.extend(marked);
            Ok(())
        };
        let unmarked = |option: &str, value: String| {
            format!(
                "the new cluster was created, but the old one may still serve; keep its nodes stopped until \
                 `ordo backup supersede --cluster-id {old} --by {new} {option} {}` succeeds, with any --s3 options \
                 that it needs. The mark was not written",
                shell_word(&value)
            )
        };
        let mut results = Vec::new();
        if let Some(repository) = source {
            let marked = mark(repository).await;
            results.push(marked.with_context(|| unmarked("--from", repository.to_string())));
        }
        if let Some((repository, backup)) = configured.zip(config.backup.as_ref()) {
            let marked = match repository {
                Ok(repository) => mark(&repository).await,
                Err(error) => Err(error),
            };
            results.push(marked.with_context(|| match &self.config {
                Some(file) => unmarked("--config", file.display().to_string()),
                None => unmarked("--from", backup.to.to_string()),
            }));
        }
        let noted = restore::note_superseded(&config.data_dir, report, superseded)
            .map_err(classify_restore_error);
        results.push(noted.context(
            "the new cluster was created, but cannot tell old nodes that they are superseded",
        ));
        let mut errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        let last = errors.pop();
        for error in errors {
            note(&format!("{error:#}"));
        }
        last.map_or(Ok(()), Err)
    }

    /// Loads the node's configuration as `ordo serve` does.
    pub fn config(&self) -> Result<Config> {
        let overrides = Overrides {
            node_id: self.node_id,
            data_dir: self.data_dir.clone(),
            public: self.public.clone(),
            peer: self.peer.clone(),
            ..Overrides::default()
        };
        let config = Config::load(self.config.as_deref(), &overrides);
        config.map_err(|errors| classify_restore_error(RestoreError::Config(errors)))
    }

    /// Builds the options for a restore or recovery from the command line.
    pub fn options(&self, global: &Global, watch: &RestoreMonitor) -> RestoreOptions {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let flags = [
            ("config", path(&self.config)),
            ("node-id", self.node_id.map(|id| id.to_string())),
            ("data-dir", path(&self.data_dir)),
            ("public", self.public.clone()),
            ("peer", self.peer.clone()),
        ];
        let flags = flags
            .into_iter()
            .filter_map(|(name, value)| Some(format!(" --{name} {}", shell_word(&value?))));
        RestoreOptions {
            actor: global.actor.clone(),
            why: global.why.clone(),
            serve_command: format!("ordo serve{}", flags.collect::<String>()),
            forked: self.forked,
            watch: watch.clone(),
            ..RestoreOptions::default()
        }
    }

    /// Prepares the output of the loss report. Call this before any work, so that an unwritable `--report` file fails
    /// early.
    pub fn publisher(&self, global: &Global, config: &Config) -> Result<LossReportPublisher> {
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let report = self.report.as_deref();
        if let Some(report) =
            report.filter(|path| absolute(path).starts_with(absolute(&config.data_dir)))
        {
            bail!(UsageError(format!(
                "--report {report:?} is in the data directory, where the report is always saved as {REPORT_FILE}; name \
                 a file outside it"
            )));
        }
        let copy = report.map(|path| StagedFile::create(path, true));
        Ok(LossReportPublisher {
            output: Output::new(global.output),
            saved: config.data_dir.join(REPORT_FILE),
            copy: copy.transpose().context("--report")?,
        })
    }
}

impl LossReportPublisher {
    /// Writes the report to the `--report` file, if any, and prints it: in full as JSON, or otherwise as a
    /// human-readable summary.
    pub fn publish(self, report: &LossReport) -> Result<()> {
        let json = serde_json::to_string_pretty(report)?;
        let copied = self.copy.map_or(Ok(()), |file| file.commit(&json));
        let text = views::loss_report(report, &self.saved);
        self.output.done(&text, report)?;
        copied.with_context(|| {
            format!(
                "the new cluster was created, and its loss report is in {:?}, but --report was not written",
                self.saved
            )
        })
    }
}

/// Runs `work` with a `RestoreMonitor`, which carries the progress and is stopped by SIGINT or SIGTERM. Draws the progress if
/// standard error is a terminal.
pub async fn run_with_watch<T>(work: impl AsyncFnOnce(&RestoreMonitor) -> Result<T>) -> Result<T> {
    let watch = RestoreMonitor::default();
    // Draw from a separate task, because loading a state blocks the current task.
    let drawing = tokio::spawn(draw(watch.clone(), Signals::new()?));
    let result = work(&watch).await;
    drawing.abort();
    // Wait for the aborted task to be dropped, which clears the progress line.
    let _ = drawing.await;
    result
}

async fn draw(watch: RestoreMonitor, mut signals: Signals) {
    let line = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    loop {
        if tokio::time::timeout(REDRAW_EVERY, signals.recv())
            .await
            .is_ok()
        {
            watch.stop();
        }
        line.set_message(match watch.phase() {
            // Draw nothing yet, because the operator may be answering a confirmation prompt.
            RestorePhase::Preparing => continue,
            RestorePhase::Downloading(bytes) => {
                let done = views::bytes(bytes.done());
                let total = views::bytes(bytes.total());
                format!("downloading the backup: {done} of {total}")
            }
            RestorePhase::Loading => "loading the state".to_owned(),
            RestorePhase::Replaying { index, last } => {
                format!("applying the log: entry {index} of {last}")
            }
            RestorePhase::Checking => "checking the state".to_owned(),
            RestorePhase::Writing => "writing the new cluster".to_owned(),
        });
        line.tick();
    }
}

/// Converts a `RestoreError` into the error type that yields the matching exit status.
pub fn classify_restore_error(error: RestoreError) -> anyhow::Error {
    match error {
        RestoreError::Config(_)
        | RestoreError::Invalid(_)
        | RestoreError::Directory(IdentityError::OtherNode { .. }) => {
            UsageError(error.to_string()).into()
        }
        RestoreError::NotFound(text) => NotFoundError(text).into(),
        RestoreError::Conflict(text) => ConflictError(text).into(),
        RestoreError::Repository(error) => error.into(),
        RestoreError::Directory(_) | RestoreError::Storage(_) | RestoreError::Stopped => {
            error.into()
        }
    }
}

/// Parses `--until`: a log index, or a time with a zone, either in RFC 3339 or in the format that Ordo prints.
fn until(text: &str) -> Result<Until, String> {
    if let Ok(index) = text.parse() {
        return Ok(Until::Index(index));
    }
    let ms = ordo_operations::parse_time(text);
    ms.map(Until::Time).ok_or_else(|| {
        "expected a log index, or a time after 1970 with seconds and a zone, such as 2026-01-05T08:00:00Z or \
         2026-01-05T09:00:00.250+01:00"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_is_an_index_or_a_time_with_a_zone() {
        assert_eq!(until("57"), Ok(Until::Index(57)));
        for text in [
            "2026-01-05T08:00:00.123Z",
            "2026-01-05T09:00:00.123+01:00",
            &views::time(1_767_600_000_123),
        ] {
            assert_eq!(until(text), Ok(Until::Time(1_767_600_000_123)), "{text}");
        }
        for wrong in [
            "",
            "-1",
            "1h",
            "2026-01-05",
            "2026-01-05T08:00:00",
            "1969-01-01T00:00:00Z",
        ] {
            assert!(until(wrong).is_err(), "{wrong}");
        }
    }
}
