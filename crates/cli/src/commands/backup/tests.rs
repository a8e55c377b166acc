use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use clap::Parser;
use ordo_backup::{Identities, Recipients};
use ordo_client::Uuid;

use crate::cli::{Cli, Command};

/// The exit status and the text of a command that fails.
async fn failure(args: &[&str]) -> (u8, String) {
    let error = run(args).await.unwrap_err();
    (crate::exit_status(&error), format!("{error:#}"))
}

async fn run(args: &[&str]) -> anyhow::Result<()> {
    let cli = Cli::try_parse_from(["ordo", "backup"].iter().chain(args)).unwrap();
    let Command::Backup(command) = cli.command else {
        panic!("not a backup command")
    };
    super::run(&cli.global, command).await
}

#[tokio::test]
async fn keygen_writes_a_private_key_once() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("key");
    let args = ["keygen", "--out", path.to_str().unwrap()];
    run(&args).await.unwrap();
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    Identities::read(&path).unwrap();
    let text = fs::read_to_string(&path).unwrap();
    let public = text
        .lines()
        .filter_map(|it| it.strip_prefix("# public key: "));
    assert!(text.contains(&Recipients::parse(public).unwrap().fingerprints()[0]));

    assert_eq!(failure(&args).await.0, 4);
    assert_eq!(fs::read_to_string(&path).unwrap(), text);
}

#[tokio::test]
async fn errors_of_a_repository_have_their_exit_statuses() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().to_str().unwrap();
    assert_eq!(failure(&["list", "--from", ""]).await.0, 2);
    assert_eq!(failure(&["list", "--from", root]).await.0, 3);
    let missing = format!("{root}/missing");
    assert_eq!(
        failure(&["prune", "--from", &missing, "--keep", "1"])
            .await
            .0,
        3
    );

    let ids = [1, 2].map(|id| Uuid::from_u128(id).to_string());
    for id in &ids {
        fs::create_dir_all(format!("{root}/{id}/backups")).unwrap();
    }
    let (status, text) = failure(&["list", "--from", root]).await;
    assert!(status == 2 && text.contains(&ids[1]), "{text}");

    let manifest = format!("{root}/{}/backups/20260101T000000Z.json", ids[0]);
    fs::write(&manifest, "{").unwrap();
    let source = ["--from", root, "--cluster-id", &ids[0]];
    for command in [&["list"][..], &["prune", "--keep-for", "1d"]] {
        let (status, text) = failure(&[command, &source].concat()).await;
        assert!(status == 1 && text.contains(&manifest), "{text}");
    }
}

#[tokio::test]
async fn a_failed_verification_leaves_its_work_directory_empty() {
    let [from, work] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    fs::create_dir(from.path().join(Uuid::nil().to_string())).unwrap();
    let [from, work] = [&from, &work].map(|it| it.path().to_str().unwrap());
    let (status, text) = failure(&["verify", "--from", from, "--work-dir", work]).await;
    assert!(status == 3 && text.contains("no finished backup"), "{text}");

    let missing = format!("{work}/missing");
    let (status, text) = failure(&["verify", "--from", from, "--work-dir", &missing]).await;
    assert!(status == 2 && text.contains("--work-dir"), "{text}");
    assert_eq!(fs::read_dir(work).unwrap().count(), 0);
}

#[test]
fn a_prune_needs_a_retention_and_a_rate_has_a_minimum() {
    let parses = |line: &str| Cli::try_parse_from(line.split(' ')).is_ok();
    assert!(!parses("ordo backup prune --from x"));
    assert!(!parses("ordo backup prune --from x --keep 0"));
    assert!(parses("ordo backup prune --from x --keep 1 --keep-for 7d"));
    assert!(!parses("ordo backup create --to x --rate 0"));
    assert!(parses("ordo backup create --to x --rate 1k"));
}

#[tokio::test]
async fn a_restore_without_from_uses_the_configured_bucket() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().to_str().unwrap();
    let config = format!("{root}/node.toml");
    let restore = async |section: &str, flags: &[&str]| {
        let text = format!("node_id = 1\ndata_dir = \"{root}/data\"\n{section}");
        fs::write(&config, text).unwrap();
        let words = [&["ordo", "restore", "--drill", "--config", &config], flags].concat();
        let cli = Cli::try_parse_from(words).unwrap();
        let Command::Restore(args) = cli.command else {
            panic!("not a restore")
        };
        let restored = crate::commands::restore::run(&cli.global, args).await;
        format!("{:#}", restored.unwrap_err())
    };
    assert!(restore("", &[]).await.contains("pass --from"));

    // Neither credentials file exists, so no request is sent.
    let bucket = format!(
        "[backup]\nunencrypted = true\nto = \"s3://bucket\"\n[backup.s3]\nendpoint = \"http://127.0.0.1:1\"\n\
         credentials_file = \"{root}/configured\"\n"
    );
    let given = format!("{root}/given");
    for (flags, part) in [
        (&[][..], "/configured"),
        (&["--s3-credentials-file", &given], "/given"),
        (&["--from", root], "has no backups"),
    ] {
        let text = restore(&bucket, flags).await;
        assert!(text.contains(part), "{text}");
    }
}
