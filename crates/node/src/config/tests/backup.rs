//! The `[backup]` section.

use super::{GOOD, load};
use crate::config::{BackupConfig, Config, Overrides};

fn with(section: &str) -> Result<Config, String> {
    let text = format!("{GOOD}[backup]\n{section}");
    load(text, &[], &Overrides::default())
}

#[test]
fn only_the_location_and_the_choice_of_encryption_are_required() {
    let without = load(GOOD, &[], &Overrides::default()).unwrap();
    assert_eq!(without.backup, None);
    let config = with("to = '/mnt/backups'\nunencrypted = true").unwrap();
    let expected = BackupConfig {
        unencrypted: true,
        ..BackupConfig::to_directory("/mnt/backups")
    };
    assert_eq!(config.backup, Some(expected));

    let env = [
        ("ORDO_BACKUP__TO", "s3://bucket/ordo"),
        ("ORDO_BACKUP__RECIPIENTS_FILE", "backup.pub"),
        ("ORDO_BACKUP__UNARCHIVED_BYTES", "1MiB"),
        ("ORDO_BACKUP__KEEP_FOR_MS", "1d"),
        ("ORDO_BACKUP__S3__REGION", "eu-1"),
    ];
    let config = load(GOOD, &env, &Overrides::default()).unwrap();
    let backup = config.backup.unwrap();
    assert_eq!(backup.to.to_string(), "s3://bucket/ordo");
    assert_eq!(backup.s3.region.as_deref(), Some("eu-1"));
    assert_eq!(backup.retention.keep_for_ms, Some(86_400_000));
    assert_eq!(backup.archive_bytes, 256 * 1024, "the default shrinks");
}

#[test]
fn a_wrong_value_is_named_and_a_secret_is_not_shown() {
    for (section, expected) in [
        ("keep = 3", "backup.to is missing"),
        ("to = 'b'", "backup.recipients_file is missing"),
        ("to = 'b'\nunencrypted = false", "backup.unencrypted = true"),
        ("to = 'b'\nrecipients = []", "backup.recipients is empty"),
        ("to = ''", "backup.to is invalid: the location is empty"),
        ("to = 's3://id:SECRET@bucket'", "backup.to is invalid"),
        (
            "to = 'data/node1/backups'\nunencrypted = true",
            "outside data_dir",
        ),
        ("to = 'b'\nkeep = 0", "backup.keep is 0"),
        (
            "to = 'b'\nrecipients_file = 'k'\nunencrypted = true",
            "backup.unencrypted is true",
        ),
        ("to = 'b'\ninterval = '1h'", "backup.interval is not a key"),
        (
            "to = 'b'\nunencrypted = true\ns3.region = 'eu-1'",
            "backup.s3 is invalid",
        ),
        (
            "to = 'b'\nunencrypted = true\nunarchived_bytes = '1MiB'\narchive_bytes = '1MiB'",
            "at most half of backup.unarchived_bytes (1048576)",
        ),
        (
            "to = 'b'\nrecipients = ['AGE-SECRET-KEY-PQ-1SECRET1']",
            "backup.recipients is invalid: recipient 1",
        ),
        (
            "to = 'b'\nrecipients = 'SECRET'",
            "backup.recipients is not a list",
        ),
    ] {
        let error = with(section).unwrap_err();
        assert!(error.contains(expected), "{section}: {error}");
        let secrets = ["SECRET@", "1SECRET1", "\"SECRET\""];
        assert!(!secrets.iter().any(|it| error.contains(it)), "{error}");
    }
}

#[test]
fn the_files_are_checked_and_the_repository_is_not() {
    let check = |section| with(section).unwrap().check_files();
    check("to = '/missing/backups'\nunencrypted = true").unwrap();
    for (section, key) in [
        (
            "to = 'b'\nrecipients_file = '/missing/keys'",
            "backup.recipients_file",
        ),
        (
            "to = 's3://bucket'\nunencrypted = true\ns3.endpoint = 'http://127.0.0.1:1'\ns3.credentials_file = '/missing/keys'",
            "backup.s3",
        ),
    ] {
        let error = check(section).unwrap_err().to_string();
        assert!(
            error.contains(key) && error.contains("/missing/keys"),
            "{error}"
        );
    }
}
