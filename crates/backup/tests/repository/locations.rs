//! Locations, settings, the choice of a cluster, and claims.

use ordo_backup::*;

use crate::faulty_store::FaultyStore;
use crate::support::*;

#[test]
fn a_location_is_a_directory_or_a_bucket_and_never_a_mistyped_url() {
    for (text, shown) in [
        ("backups", "backups"),
        ("/mnt/c:/x", "/mnt/c:/x"),
        ("s3://bucket/", "s3://bucket"),
        ("s3://bucket/a/b/", "s3://bucket/a/b"),
    ] {
        assert_eq!(text.parse::<Location>().unwrap().to_string(), shown);
    }
    let invalid = [
        "",
        " ",
        "s3://",
        "s3:/b",
        "S3://b",
        "gs://b",
        "s3://../x",
        "s3://b/../x",
        "s3://b/a//c",
        "s3://id:hunter2@b",
        "https://id:hunter2@host/b",
    ];
    for text in invalid {
        let error = text.parse::<Location>().unwrap_err();
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}

#[test]
fn settings_are_checked_without_a_request() {
    let bucket: Location = "s3://bucket".parse().unwrap();
    let at = |url: &str| S3Settings {
        endpoint: Some(url.to_owned()),
        ..S3Settings::default()
    };
    for url in [
        "https://s3.test/",
        "http://127.0.0.1:1",
        "http://[::1]",
        "http://localhost:1",
    ] {
        at(url).check(&bucket).unwrap();
    }
    let invalid = [
        "",
        "s3.test",
        "ftp://s3.test",
        "https://",
        "https://a b",
        "https://s3.test:99999",
        "https://1.2.3.999",
        "https://id:hunter2@s3.test",
        "http://s3.test",
        "http://127.0.0.1.test",
    ];
    for url in invalid {
        let error = at(url).check(&bucket).unwrap_err();
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
    let mut settings = at("http://s3.test");
    settings.allow_http = true;
    settings.check(&bucket).unwrap();
    assert_says(
        &settings.check(&"bucket".parse().unwrap()).unwrap_err(),
        &["is a directory"],
    );
    settings.region = Some("a/b".to_owned());
    assert_says(&settings.check(&bucket).unwrap_err(), &["region \"a/b\""]);
}

#[tokio::test]
async fn a_missing_directory_is_an_error_to_read_and_is_created_only_below_an_existing_one() {
    let directory = tempfile::tempdir().unwrap();
    let unmounted = directory.path().join("mount/ordo");
    let mount = directory.path().join("mount");
    let error = open(&mount).find_cluster(None).await.unwrap_err();
    assert!(matches!(error, Error::NotFound(_)), "{error}");
    assert_says(&error, &["does not exist"]);
    let error = plain(&open(&unmounted)).0.append(entries(1, 1), 1).await;
    assert_says(&error.unwrap_err(), &["create or mount it"]);
    assert!(!mount.exists());

    std::fs::write(&mount, "a file").unwrap();
    let error = plain(&open(&mount)).0.append(entries(1, 1), 1).await;
    assert_says(&error.unwrap_err(), &[mount.to_str().unwrap()]);
}

#[tokio::test]
async fn the_cluster_must_be_named_if_there_are_several_and_a_claim_succeeds_once() {
    let (_directory, in_directory) = in_directory();
    for repository in [in_directory, FaultyStore::default().repository()] {
        assert_says(
            &repository.find_cluster(None).await.unwrap_err(),
            &["has no backups"],
        );
        for (incarnation, is_free) in [(100, true), (9, true), (100, false)] {
            let claim = IncarnationClaim {
                incarnation,
                old_cluster_id: CLUSTER,
                new_cluster_id: OTHER_CLUSTER,
                claimed_ms: 1,
            };
            assert_eq!(repository.claim(&claim).await.unwrap(), is_free);
        }
        assert_eq!(repository.claims().await.unwrap(), [9, 100]);

        let id = small_backup(&plain(&repository).0, 1).await.id;
        assert_eq!(repository.find_cluster(None).await.unwrap().id(), CLUSTER);
        let error = repository
            .find_cluster(Some(OTHER_CLUSTER))
            .await
            .unwrap_err();
        assert_says(&error, &[&CLUSTER.to_string()]);

        let other = repository.cluster(OTHER_CLUSTER);
        archive(&other.writer(Recipients::default()), &[(1, 1)]).await;
        let error = repository.find_cluster(None).await.unwrap_err();
        assert_says(&error, &["--cluster-id", &id, &OTHER_CLUSTER.to_string()]);
        // The only cluster without a mark is unrelated, until it supersedes the successor that has no directory.
        let unwritten = uuid::Uuid::from_u128(99);
        repository.supersede(CLUSTER, unwritten, 1).await.unwrap();
        let error = repository.find_cluster(None).await.unwrap_err();
        assert_says(&error, &[&format!("{id}, superseded")]);
        repository
            .supersede(unwritten, OTHER_CLUSTER, 2)
            .await
            .unwrap();
        let found = repository.find_cluster(None).await.unwrap();
        assert_eq!(found.id(), OTHER_CLUSTER);
        let inventory = found.inventory().await.unwrap();
        assert_says(
            &inventory.plan(None, Until::End).unwrap_err(),
            &["no finished backup"],
        );
    }
}
