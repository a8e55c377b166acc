//! The marks of superseded clusters.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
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

#[tokio::test]
async fn a_mark_belongs_to_the_nodes_user_and_outlasts_damage_and_the_clusters_directory() {
    let root = tempfile::tempdir().unwrap();
    let location = Location::Directory(root.path().to_owned());
    let repository = Repository::open(&location, &S3Settings::default()).unwrap();
    let [old, new] = [1, 2].map(Uuid::from_u128);
    let backups = root.path().join(old.to_string());
    fs::create_dir(&backups).unwrap();
    // Only root can do this.
    let _ = chown(&backups, Some(4711), None);
    repository.supersede(old, new, 1).await.unwrap();
    let file = root.path().join(format!("superseded/{old}.json"));
    for path in [&file, file.parent().unwrap()] {
        assert_eq!(
            path.metadata().unwrap().uid(),
            backups.metadata().unwrap().uid()
        );
    }

    fs::remove_dir(backups).unwrap();
    fs::write(file, "{").unwrap();
    assert!(repository.knows(old).await.unwrap());
    assert!(
        repository
            .cluster(old)
            .remove_mark(2)
            .await
            .unwrap()
            .is_some()
    );
    assert_eq!(repository.cluster(old).remove_mark(3).await.unwrap(), None);
}
