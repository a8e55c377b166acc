//! The marks of superseded clusters.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ordo_backup::object_store::memory::InMemory;
use ordo_backup::{Location, Repository, S3Settings};
use uuid::Uuid;

#[tokio::test]
async fn a_repeated_restore_supersedes_the_earlier_successors_whatever_the_clock_says() {
    let repository = Repository::on_store(Arc::new(InMemory::new()));
    let [a, b, c, d] = [1, 2, 3, 4].map(Uuid::from_u128);
    assert_eq!(repository.supersede(a, b, 50).await.unwrap(), [a]);
    assert_eq!(repository.supersede(b, c, 40).await.unwrap(), [b]);
    assert_eq!(repository.supersede(a, d, 30).await.unwrap(), [a, b, c]);
    let set = repository.cluster(a).mark().await.unwrap();
    assert_eq!(repository.supersede(a, d, 20).await.unwrap(), [a]);
    assert_eq!(repository.cluster(a).mark().await.unwrap(), set);
    // An outdated command must not stop the cluster that serves.
    repository.supersede(a, b, 60).await.unwrap_err();
    repository.supersede(d, d, 60).await.unwrap_err();
    assert_eq!(repository.cluster(d).mark().await.unwrap(), None);

    let set = repository
        .cluster(a)
        .remove_mark(10)
        .await
        .unwrap()
        .unwrap();
    let removed = repository.cluster(a).mark().await.unwrap().unwrap();
    assert!(removed.is_removed && removed.written_ms > set.written_ms);
    let abandoned = repository.cluster(d).mark().await.unwrap().unwrap();
    assert_eq!(abandoned.successor_id, Some(a));
    assert!(repository.clusters().await.unwrap().is_empty());
}

const OLD: Uuid = Uuid::from_u128(1);
const NEW: Uuid = Uuid::from_u128(2);

/// Returns a repository in `root`, the directory of the old cluster's backups, and the file for its mark.
fn with_old_cluster(root: &Path) -> (Repository, PathBuf, PathBuf) {
    let location = Location::Directory(root.to_owned());
    let repository =
        Repository::open(&location, &S3Settings::default()).expect("the directory exists");
    let backups = root.join(OLD.to_string());
    fs::create_dir(&backups).expect("the directory is empty");
    (
        repository,
        backups,
        root.join(format!("superseded/{OLD}.json")),
    )
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_mark_belongs_to_the_nodes_user() {
    let root = tempfile::tempdir().unwrap();
    let (repository, backups, file) = with_old_cluster(root.path());
    chown(&backups, Some(4711), None).unwrap();
    repository.supersede(OLD, NEW, 1).await.unwrap();
    for path in [&file, file.parent().unwrap()] {
        assert_eq!(path.metadata().unwrap().uid(), 4711);
    }
}

#[tokio::test]
async fn a_mark_outlasts_damage_and_the_clusters_directory() {
    let root = tempfile::tempdir().unwrap();
    let (repository, backups, file) = with_old_cluster(root.path());
    repository.supersede(OLD, NEW, 1).await.unwrap();

    fs::remove_dir(backups).unwrap();
    fs::write(file, "{").unwrap();
    assert!(repository.has_cluster(OLD).await.unwrap());
    assert!(
        repository
            .cluster(OLD)
            .remove_mark(2)
            .await
            .unwrap()
            .is_some()
    );
    assert_eq!(repository.cluster(OLD).remove_mark(3).await.unwrap(), None);
}
