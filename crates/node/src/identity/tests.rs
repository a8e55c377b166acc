use super::{IdentityError, NodeIdentity};
use crate::config::Config;
use std::path::Path;
use uuid::Uuid;

fn open(directory: &Path, node_id: u64) -> Result<NodeIdentity, IdentityError> {
    NodeIdentity::open(&Config::local(node_id, directory.to_owned()), || {
        Uuid::from_u128(7)
    })
}

#[test]
fn a_directory_keeps_its_identity_and_its_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let first = open(directory.path(), 1).unwrap();
    assert_eq!(
        (first.node_id(), first.storage_id(), first.cluster_id()),
        (1, Uuid::from_u128(7), None)
    );
    first.adopt(Uuid::from_u128(9)).unwrap();
    first.adopt(Uuid::from_u128(9)).unwrap();
    assert!(matches!(
        first.adopt(Uuid::from_u128(8)),
        Err(IdentityError::OtherCluster { .. })
    ));
    drop(first);
    std::fs::create_dir(directory.path().join("log")).unwrap();
    std::fs::write(directory.path().join("log/1"), "x").unwrap();
    let again = NodeIdentity::open(&Config::local(1, directory.path().to_owned()), || {
        unreachable!("it has one")
    })
    .unwrap();
    assert_eq!(
        (again.storage_id(), again.cluster_id()),
        (Uuid::from_u128(7), Some(Uuid::from_u128(9)))
    );
}

#[test]
fn a_directory_has_one_process() {
    let directory = tempfile::tempdir().unwrap();
    let first = open(directory.path(), 1).unwrap();
    assert!(matches!(
        open(directory.path(), 1),
        Err(IdentityError::InUse(_))
    ));
    drop(first);
    open(directory.path(), 1).unwrap();
}

#[test]
fn a_directory_is_free_even_while_a_process_that_is_being_started_has_its_lock() {
    let directory = tempfile::tempdir().unwrap();
    let first = super::lock(directory.path()).unwrap();
    // Between fork and exec a process has all files of the one that starts it.
    let inherited = first.0.try_clone().unwrap();
    drop(first);
    super::lock(directory.path()).unwrap();
    drop(inherited);
}

#[test]
fn another_nodes_directory_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path(), 1).unwrap());
    let error = open(directory.path(), 2).unwrap_err().to_string();
    assert!(
        error.ends_with("belongs to node 1, but the configuration says node_id = 2"),
        "{error}"
    );
}

#[test]
fn a_log_that_vanished_is_noticed() {
    let directory = tempfile::tempdir().unwrap();
    open(directory.path(), 1)
        .unwrap()
        .adopt(Uuid::from_u128(9))
        .unwrap();
    let error = open(directory.path(), 1).unwrap_err();
    assert!(
        matches!(&error, IdentityError::Missing { path, .. } if path.ends_with("log")),
        "{error}"
    );
}

#[test]
fn data_without_an_identity_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("state")).unwrap();
    std::fs::write(directory.path().join("state/CURRENT"), "x").unwrap();
    let error = open(directory.path(), 1).unwrap_err();
    assert!(
        matches!(&error, IdentityError::Missing { path, .. } if path.ends_with("IDENTITY")),
        "{error}"
    );
}

#[test]
fn a_changed_identity_is_noticed() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path(), 1).unwrap());
    let path = directory.path().join("IDENTITY");
    let text = std::fs::read_to_string(&path).unwrap();
    for changed in [
        text.replace("node_id = 1", "node_id = 2"),
        text[..text.len() / 2].to_owned(),
        String::new(),
    ] {
        std::fs::write(&path, changed).unwrap();
        assert!(matches!(
            open(directory.path(), 1),
            Err(IdentityError::Damaged { .. })
        ));
    }
}

#[test]
fn a_new_data_directory_is_private_and_an_existing_one_keeps_its_mode() {
    use std::os::unix::fs::PermissionsExt;
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("ordo/data");
    let mode = || std::fs::metadata(&directory).unwrap().permissions().mode() & 0o777;
    drop(open(&directory, 1).unwrap());
    assert_eq!(mode(), 0o700);
    std::fs::set_permissions(&directory, PermissionsExt::from_mode(0o750)).unwrap();
    drop(open(&directory, 1).unwrap());
    assert_eq!(mode(), 0o750);
}
