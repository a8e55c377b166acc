//! The `[backup]` section of a node's configuration: scheduled backups and the log archive.

use super::{InvalidSetting, MIB};
use ordo_backup::{Location, Recipients, Repository, Retention, S3Settings};
use ordo_server::config::Table;
use std::path::{Path, PathBuf};

const KIB: u64 = 1024;
const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: u64 = 365 * 24 * HOUR_MS;
const LOCATION: &str = "a directory or s3://bucket/prefix";
const RECIPIENTS: &str = "a list of public keys from `ordo backup keygen`";

/// Where and how often a cluster is backed up. All nodes should have the same settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupConfig {
    /// The location of the backup repository. A directory must be shared by all nodes.
    pub to: Location,
    /// The endpoint, region and credentials for a repository in an S3 bucket.
    pub s3: S3Settings,
    /// Time between two full backups, in milliseconds.
    pub interval_ms: u64,
    /// Maximum time that a committed log entry waits to be archived, in milliseconds.
    pub archive_interval_ms: u64,
    /// Amount of unarchived log, in bytes, that triggers archiving before `archive_interval_ms` has passed.
    pub archive_bytes: u64,
    /// Maximum bytes of log that a node retains only because they are not archived yet. Any more is purged, which
    /// leaves a gap in the archive.
    pub unarchived_bytes: u64,
    /// Maximum rate at which a full backup reads, in bytes per second.
    pub rate_bytes: u64,
    /// The public keys for which backups and the archived log are encrypted.
    pub recipients: Vec<String>,
    /// A file with the public keys for encryption, as an alternative to `recipients`.
    pub recipients_file: Option<PathBuf>,
    /// Confirms that backups are written without encryption, which a configuration without keys needs.
    pub unencrypted: bool,
    /// Which backups are kept when the repository is pruned. If no rule is set, nothing is pruned.
    pub retention: Retention,
}

impl BackupConfig {
    /// Returns the default settings, with the directory `path` as the repository.
    #[must_use]
    pub fn to_directory(path: impl Into<PathBuf>) -> Self {
        Self {
            to: Location::Directory(path.into()),
            s3: S3Settings::default(),
            interval_ms: 24 * HOUR_MS,
            archive_interval_ms: 10_000,
            archive_bytes: 16 * MIB,
            unarchived_bytes: 4_096 * MIB,
            rate_bytes: 16 * MIB,
            recipients: Vec::new(),
            recipients_file: None,
            unencrypted: false,
            retention: Retention::default(),
        }
    }

    /// Reads the `[backup]` section. Returns `None` if the section is absent, or if `backup.to` is missing or invalid.
    pub(super) fn read(root: &mut Table<'_>) -> Option<Self> {
        let is_present = root.has("backup");
        let mut table = root.table("backup");
        if !is_present {
            return None;
        }
        let to = location(&mut table);
        let interval_ms = table.duration("interval_ms", 1_000..=YEAR_MS);
        let archive_interval_ms = table.duration("archive_interval_ms", 100..=HOUR_MS);
        let archive_bytes = table.size("archive_bytes", 4 * KIB..=64 * MIB);
        let unarchived_bytes = table.size("unarchived_bytes", 64 * KIB..=u64::MAX);
        let rate_bytes = table.size("rate_bytes", KIB..=u64::MAX);
        let recipients = recipients(&mut table);
        let recipients_file = table.path("recipients_file", "a file with public keys");
        let unencrypted = table.get("unencrypted", "true or false").unwrap_or(false);
        if !unencrypted && !table.has("recipients") && !table.has("recipients_file") {
            let allowed = "a file with public keys from `ordo backup keygen`, or backup.unencrypted = true if whoever can \
                           read the backups may read all messages";
            table.invalid("recipients_file", "missing", allowed);
        }
        let keep = table.number("keep", 1..=100_000);
        let retention = Retention {
            keep: keep.and_then(|keep| u32::try_from(keep).ok()),
            keep_for_ms: table.duration("keep_for_ms", 1_000..=100 * YEAR_MS),
        };
        let s3 = s3(table.table("s3"));
        table.finish();
        let default = Self::to_directory("");
        let unarchived_bytes = unarchived_bytes.unwrap_or(default.unarchived_bytes);
        Some(Self {
            to: to?,
            s3,
            interval_ms: interval_ms.unwrap_or(default.interval_ms),
            archive_interval_ms: archive_interval_ms.unwrap_or(default.archive_interval_ms),
            archive_bytes: archive_bytes.unwrap_or(default.archive_bytes.min(unarchived_bytes / 4)),
            unarchived_bytes,
            rate_bytes: rate_bytes.unwrap_or(default.rate_bytes),
            recipients,
            recipients_file,
            unencrypted,
            retention,
        })
    }

    /// Checks that the backup settings are consistent with each other and with `data_dir`.
    pub(super) fn check(&self, data_dir: &Path, problems: &mut Vec<InvalidSetting>) {
        if let Err(error) = self.s3.check(&self.to) {
            let allowed = "settings for the bucket in backup.to";
            problems.push(InvalidSetting::new("backup.s3", invalid(&error), allowed));
        }
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        if let Location::Directory(path) = &self.to
            && absolute(path).starts_with(absolute(data_dir))
        {
            let allowed = "a directory outside data_dir, on another disk";
            problems.push(InvalidSetting::new(
                "backup.to",
                format!("{path:?}"),
                allowed,
            ));
        }
        if self.archive_bytes > self.unarchived_bytes / 2 {
            let allowed = format!(
                "at most half of backup.unarchived_bytes ({})",
                self.unarchived_bytes
            );
            let found = self.archive_bytes.to_string();
            problems.push(InvalidSetting::new("backup.archive_bytes", found, allowed));
        }
        if self.recipients_file.is_some() && !self.recipients.is_empty() {
            let found = "set together with backup.recipients";
            let allowed = "one of the two";
            problems.push(InvalidSetting::new(
                "backup.recipients_file",
                found,
                allowed,
            ));
        }
        if self.unencrypted && self.has_keys() {
            let allowed = "false with backup.recipients or backup.recipients_file";
            problems.push(InvalidSetting::new("backup.unencrypted", "true", allowed));
        }
    }

    /// Returns true if keys are configured, so that backups and the archived log are encrypted.
    const fn has_keys(&self) -> bool {
        self.recipients_file.is_some() || !self.recipients.is_empty()
    }

    /// Checks that the encryption keys, credentials and CAs can be read. The repository itself is not accessed, because
    /// a node starts even if the repository is unreachable.
    pub(super) fn check_files(&self, problems: &mut Vec<InvalidSetting>) {
        if let Err(error) = self.load_recipients() {
            let allowed = "a file with public keys from `ordo backup keygen`, one on each line";
            let key = "backup.recipients_file";
            problems.push(InvalidSetting::new(key, invalid(&error), allowed));
        }
        if let Err(error) = Repository::open(&self.to, &self.s3) {
            let (key, allowed) = match self.to {
                Location::Directory(_) => ("backup.to", LOCATION),
                Location::S3 { .. } => (
                    "backup.s3",
                    "credentials in credentials_file or in the AWS_ variables, and a readable ca if one is set",
                ),
            };
            problems.push(InvalidSetting::new(key, invalid(&error), allowed));
        }
    }

    /// Loads the public keys for which backups and the archived log are encrypted. The result is empty if encryption is
    /// off.
    ///
    /// # Errors
    /// If the file cannot be read, or a key is invalid.
    pub fn load_recipients(&self) -> Result<Recipients, ordo_backup::Error> {
        match &self.recipients_file {
            Some(path) => Recipients::read(path),
            None => Recipients::parse(&self.recipients),
        }
    }
}

/// Reads `backup.to`. An error never quotes the value, because a URL may contain credentials.
fn location(table: &mut Table<'_>) -> Option<Location> {
    let text: String = table.required("to", LOCATION)?;
    let location = text.parse();
    location
        .inspect_err(|error| table.invalid("to", invalid(error), LOCATION))
        .ok()
}

/// Reads `backup.recipients`. An error never quotes the value, because it may be a private key that was pasted by
/// mistake.
fn recipients(table: &mut Table<'_>) -> Vec<String> {
    let Some(value) = table.value("recipients") else {
        return Vec::new();
    };
    let found = match value.deserialize::<Vec<String>>() {
        Ok(keys) => match Recipients::parse(&keys) {
            Ok(_) if keys.is_empty() => "empty".to_owned(),
            Ok(_) => return keys,
            Err(error) => invalid(&error),
        },
        Err(_) => "not a list of strings".to_owned(),
    };
    table.invalid("recipients", found, RECIPIENTS);
    Vec::new()
}

fn s3(mut table: Table<'_>) -> S3Settings {
    let settings = S3Settings {
        endpoint: table.get("endpoint", "a URL, such as https://s3.example.org"),
        region: table.get("region", "a name, such as eu-central-1"),
        credentials_file: table.path("credentials_file", "a file with S3 credentials"),
        ca: table.path("ca", "a PEM file with CA certificates"),
        allow_http: table.get("allow_http", "true or false").unwrap_or(false),
    };
    table.finish();
    settings
}

fn invalid(error: &ordo_backup::Error) -> String {
    format!("invalid: {error}")
}
