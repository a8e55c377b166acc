//! Telling an encrypted directory from a plain one without a key.

use ordo_backup::*;

use crate::faulty_store::FaultyStore;
use crate::support::*;

#[tokio::test]
async fn a_directory_is_encrypted_until_its_newest_backup_and_its_last_segment_are_plain() {
    let repository = FaultyStore::default().repository();
    let (keyed, _) = encrypted(&repository);
    let (keyless, _) = plain(&repository);
    let reason = async || keyless.directory().encryption().await.unwrap();
    assert_eq!(reason().await, None);
    archive(&keyed, &[(0, 5)]).await;
    assert!(reason().await.unwrap().starts_with("the archive in"));
    small_backup(&keyless, 8).await;
    assert!(reason().await.unwrap().starts_with("the archive in"));
    small_backup(&keyed, 9).await;
    archive(&keyless, &[(6, 10)]).await;
    assert!(reason().await.unwrap().starts_with("the newest backup in"));
    small_backup(&keyless, 10).await;
    assert_eq!(reason().await, None);
}

#[tokio::test]
async fn a_restored_cluster_begins_as_encrypted_as_its_origin() {
    let repository = FaultyStore::default().repository();
    small_backup(&encrypted(&repository).0, 1).await;
    let restored = repository.cluster(OTHER_CLUSTER);
    assert_eq!(restored.encryption().await.unwrap(), None);
    let claim = IncarnationClaim {
        incarnation: 7,
        old_cluster_id: CLUSTER,
        new_cluster_id: OTHER_CLUSTER,
        claimed_ms: time_of(2),
    };
    repository.claim(&claim).await.unwrap();
    assert_eq!(repository.restores().await.unwrap(), [claim]);
    let origin = format!("restored from {CLUSTER}");
    let reason = restored.encryption().await.unwrap().unwrap();
    assert!(reason.contains(&origin), "{reason}");

    small_backup(&restored.writer(Recipients::default()), 3).await;
    assert_eq!(restored.encryption().await.unwrap(), None);
    assert_says(
        &repository.find_cluster(None).await.unwrap_err(),
        &[&origin],
    );
}
