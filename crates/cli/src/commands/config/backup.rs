//! The backup section of the output of `ordo config check`, which contains file paths but never credentials.

use std::path::PathBuf;

use ordo_node::config::BackupConfig;
use serde::Serialize;

use crate::escape::one_line;
use crate::views::{bytes, path, span};

#[derive(Serialize)]
pub struct BackupSettings {
    to: String,
    interval_ms: u64,
    archive_interval_ms: u64,
    archive_bytes: u64,
    unarchived_bytes: u64,
    rate_bytes: u64,
    /// Fingerprints of the public keys for which backups are encrypted.
    recipients: Vec<String>,
    recipients_file: Option<PathBuf>,
    unencrypted: bool,
    keep: Option<u32>,
    keep_for_ms: Option<u64>,
    /// The S3 settings, or `None` if backups go to a directory.
    s3: Option<S3>,
}

#[derive(Serialize)]
struct S3 {
    endpoint: Option<String>,
    region: Option<String>,
    credentials_file: Option<PathBuf>,
    ca: Option<PathBuf>,
    allow_http: bool,
}

impl From<BackupConfig> for BackupSettings {
    fn from(config: BackupConfig) -> Self {
        // The error can be ignored, because `check_files` has just read these keys successfully.
        let recipients = config.load_recipients().unwrap_or_default();
        let is_bucket = matches!(config.to, ordo_backup::Location::S3 { .. });
        Self {
            to: config.to.to_string(),
            interval_ms: config.interval_ms,
            archive_interval_ms: config.archive_interval_ms,
            archive_bytes: config.archive_bytes,
            unarchived_bytes: config.unarchived_bytes,
            rate_bytes: config.rate_bytes,
            recipients: recipients.fingerprints(),
            recipients_file: config.recipients_file,
            unencrypted: config.unencrypted,
            keep: config.retention.keep,
            keep_for_ms: config.retention.keep_for_ms,
            s3: is_bucket.then_some(S3 {
                endpoint: config.s3.endpoint,
                region: config.s3.region,
                credentials_file: config.s3.credentials_file,
                ca: config.s3.ca,
                allow_http: config.s3.allow_http,
            }),
        }
    }
}

impl BackupSettings {
    pub fn text(&self) -> String {
        let mut lines = vec![format!("to {}", self.to)];
        lines.extend(self.s3.as_ref().map(S3::text));
        lines.push(format!(
            "full backup every {}, at up to {}/s",
            span(self.interval_ms),
            bytes(self.rate_bytes)
        ));
        lines.push(format!(
            "log archived every {} or {}; up to {} kept until it is",
            span(self.archive_interval_ms),
            bytes(self.archive_bytes),
            bytes(self.unarchived_bytes)
        ));
        lines.push(if self.unencrypted {
            "not encrypted".to_owned()
        } else {
            format!("encrypted for {}", self.recipients.join(", "))
        });
        let count = self.keep.map(|keep| format!("the newest {keep}"));
        let age = (self.keep_for_ms).map(|ms| format!("those needed for the last {}", span(ms)));
        let kept: Vec<_> = count.into_iter().chain(age).collect();
        lines.push(if kept.is_empty() {
            "never pruned".to_owned()
        } else {
            format!("pruned to {}", kept.join(" and "))
        });
        let lines: Vec<_> = lines.iter().map(|line| one_line(line)).collect();
        lines.join("\n")
    }
}

impl S3 {
    fn text(&self) -> String {
        let credentials = match self.credentials_file {
            Some(_) => path(&self.credentials_file),
            None => "the environment".to_owned(),
        };
        let parts = [
            self.endpoint.as_ref().map(|url| format!("endpoint {url}")),
            self.region.as_ref().map(|name| format!("region {name}")),
            Some(format!("credentials from {credentials}")),
            self.ca.as_ref().map(|ca| format!("CA {}", ca.display())),
            self.allow_http.then(|| "HTTP allowed".to_owned()),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}
