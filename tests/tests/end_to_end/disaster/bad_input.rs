//! Backups that cannot be written or restored. Each attempt fails with a clear error, and changes nothing.

use super::{KEY, MIB, contents, number, text};
use crate::support::shell::Shell;
use ordo_tests::file_damage::{copy_directory, files, flip};
use ordo_tests::s3::{LOCATION, S3Server, SECRET, User};
use ordo_tests::small_disk::SmallDisk;
use std::fs;
use std::path::{Path, PathBuf};

const RESTORE: &str = "ordo restore --drill --config node1.toml";
/// Entries of the archive have it.
const CANARY: &str = "patient-canary";

/// A destroyed cluster's encrypted backup in `backups`, with ten messages, and at least three segments after it.
async fn backed_up() -> Shell {
    let mut shell = Shell::configured(1, 1);
    shell.back_up_encrypted_to(shell.path("backups")).await;
    shell.start_cluster(1).await;
    shell.ok("ordo interface create lab").await;
    shell.fill(&["lab"], 7, MIB / 4).await;
    shell.wait_archived().await;
    shell
        .ok("ordo backup create --to backups --recipients-file recipients")
        .await;
    for _ in 0..3 {
        shell.ok(&format!("echo {CANARY} | ordo produce lab")).await;
        shell.wait_archived().await;
    }
    shell.destroy();
    shell.ok("ordo backup prune --from backups --keep 1").await;
    shell
}

/// Checks that neither `restore` nor `verify` accepts the repository in `directory`, and that they change nothing.
async fn refused(shell: &Shell, directory: &str, key: &str, status: i32, error: &str) {
    let before = contents(&shell.path(directory));
    for command in [RESTORE, "ordo backup verify"] {
        let line = format!("{command} --from {directory} {key}");
        shell.says(&line, status, error).await;
    }
    assert!(!shell.path("node1").exists(), "{error}");
    assert_eq!(contents(&shell.path(directory)), before, "{error}");
}

/// Makes `damaged` a fresh copy of the repository, and returns the objects of one kind in it, sorted by name.
fn copied(shell: &Shell, kind: &str) -> Vec<PathBuf> {
    let copy = shell.path("damaged");
    if copy.exists() {
        fs::remove_dir_all(&copy).unwrap();
    }
    copy_directory(&shell.path("backups"), &copy).unwrap();
    let mut objects = files(&copy, |_| true).unwrap();
    objects.retain(|path| path.parent().unwrap().ends_with(kind));
    objects
}

fn length(path: &Path) -> u64 {
    path.metadata().unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_damaged_backup_a_wrong_key_and_a_used_directory_are_refused() {
    let mut shell = backed_up().await;
    let largest = |kind| copied(&shell, kind).into_iter().max_by_key(|it| length(it));
    let last = |kind| copied(&shell, kind).pop();
    for kind in ["files", "log", "backups"] {
        let object = || {
            if kind == "files" {
                largest(kind)
            } else {
                last(kind)
            }
        };
        let path = object().unwrap();
        let file = fs::File::options().write(true).open(&path).unwrap();
        file.set_len(length(&path) / 2).unwrap();
        let name = path.file_name().unwrap().display();
        refused(&shell, "damaged", KEY, 1, &format!("{name} is truncated")).await;
        flip(&object().unwrap(), length(&path) - 20, 0).unwrap();
        refused(&shell, "damaged", KEY, 1, &format!("{name} is damaged")).await;
    }
    fs::remove_file(largest("files").unwrap()).unwrap();
    refused(&shell, "damaged", KEY, 1, "is missing").await;

    let manifest = last("backups").unwrap();
    let newer = fs::read_to_string(&manifest)
        .unwrap()
        .replace("\"format\": 1,", "\"format\": 2,");
    fs::write(&manifest, newer).unwrap();
    refused(&shell, "damaged", KEY, 1, "has format 2").await;

    let segments = copied(&shell, "log");
    for segment in &segments {
        let bytes = fs::read(segment).unwrap();
        assert!(
            !bytes
                .windows(CANARY.len())
                .any(|it| it == CANARY.as_bytes())
        );
    }
    let segment = &segments[segments.len() - 2];
    flip(segment, length(segment) - 20, 0).unwrap();
    let (_, _, about_damage) = shell.run(&format!("{RESTORE} --from damaged {KEY}")).await;
    fs::remove_file(segment).unwrap();
    refused(&shell, "damaged", KEY, 1, "has a gap").await;
    let listed = shell.json("ordo backup list --from damaged").await;
    let until = number(&listed["gaps"][0]["first_index"]) - 1;
    let advice = format!("--until {until} to stop before this segment");
    assert!(about_damage.contains(&advice), "{about_damage}");
    let before_gap = format!("--from damaged {KEY} --until {until} --data-dir before-gap");
    assert_eq!(shell.restore(&before_gap).await["restored_index"], until);

    shell.ok("ordo backup keygen --out other").await;
    refused(&shell, "backups", "--identity-file other", 6, "wrong key").await;
    refused(&shell, "backups", "", 2, "--identity-file").await;
    refused(&shell, "nowhere", KEY, 3, "nowhere").await;
    let restore = format!("{RESTORE} --from backups {KEY}");
    for (until, status) in [
        ("''", 2),
        ("soon", 2),
        ("999999", 3),
        ("2001-01-01T00:00:00Z", 3),
    ] {
        shell
            .says(&format!("{restore} --until {until}"), status, "until")
            .await;
    }
    assert!(!shell.path("node1").exists());

    // The intact backup is restored, from the configured location, but only once into one directory.
    let report = shell.restore(KEY).await;
    assert_eq!(report["interfaces"][0]["last_sequence"], 10, "{report}");
    let before = contents(shell.nodes.directory());
    shell.says(&restore, 4, "is not empty").await;
    assert_eq!(contents(shell.nodes.directory()), before);
    shell.serve(0).await;
    let id = text(&report["old_cluster_id"]);
    shell
        .says(&format!("{restore} --cluster-id {id}"), 4, "is in use")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_full_disk_is_left_as_it_was() {
    let shell = Shell::new().await;
    let disk = SmallDisk::mount(&shell.path("small"), 1);
    shell.ok("ordo interface create lab").await;
    shell.fill(&["lab"], 8, MIB / 4).await;
    shell
        .says(
            "ordo backup create --unencrypted --to small/backups",
            1,
            "free some space",
        )
        .await;
    shell
        .ok("ordo backup create --unencrypted --to backups")
        .await;
    let before = contents(&shell.path("backups"));
    let restore = format!("{RESTORE} --from backups --data-dir small/node");
    shell.says(&restore, 1, "bytes free").await;
    let verify = "ordo backup verify --from backups --work-dir small";
    shell.says(verify, 1, "bytes free").await;
    assert!(!shell.path("small/node").exists());
    assert_eq!(disk.used_bytes(), 0, "{:?}", contents(&shell.path("small")));
    assert_eq!(contents(&shell.path("backups")), before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ORDO_TEST_WEED"]
async fn a_bucket_that_refuses_is_named_without_the_secret() {
    let (s3, shell) = tokio::join!(S3Server::new(), Shell::new());
    let s3 = s3.unwrap();
    let restore = format!("{RESTORE} --data-dir restored --from");
    for (command, user) in [
        ("ordo backup create --unencrypted --to", User::Reader),
        ("ordo backup create --unencrypted --to", User::Stranger),
        ("ordo backup list --from", User::Stranger),
        (&restore, User::Stranger),
    ] {
        let line = format!("{command} {LOCATION} {}", s3.flags(user));
        let (status, output, errors) = shell.run(&line).await;
        assert_eq!((status, output.as_str()), (6, ""), "{line}: {errors}");
        let is_clear = errors.contains(LOCATION) && errors.contains("check the credentials");
        assert!(is_clear && !errors.contains(SECRET), "{line}: {errors}");
    }
    assert!(!shell.path("restored").exists());
    let list = format!(
        "ordo backup list --from {LOCATION} {}",
        s3.flags(User::Writer)
    );
    shell.says(&list, 3, "has no backups").await;
}
