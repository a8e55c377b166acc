//! Calls of operators.

use super::*;
use crate::context::READERS_MAX;
use futures_util::FutureExt;
use ordo_core::{Command, CreateInterface, InterfaceConfig, InterfaceId};
use ordo_storage::StateStore;
use uuid::Uuid;

#[tokio::test]
async fn a_node_without_a_cluster_says_so() {
    let mut node = bare_node().await;
    let request = v1::CreateInterfaceRequest {
        name: "a".into(),
        config: None,
        ..Default::default()
    };
    let status = node.admin.create_interface(request).await.unwrap_err();
    assert_eq!(Failure::from_status(&status).reason, Reason::NotInitialized);
    node.stop().await;
}

#[tokio::test]
async fn lists_come_in_pages_by_prefix() {
    let mut node = node().await;
    for name in ["lab", "lab/a", "lab/b", "pharmacy"] {
        node.create(name, v1::InterfaceConfig::default()).await;
    }
    let list = |after: &str| v1::ListInterfacesRequest {
        prefix: "lab".into(),
        after: after.into(),
        limit: 2,
        stale_ok: true,
        ..Default::default()
    };
    let names = |response: &v1::ListInterfacesResponse| {
        response
            .interfaces
            .iter()
            .map(|interface| interface.name.clone())
            .collect::<Vec<_>>()
    };
    let first = node
        .admin
        .list_interfaces(list(""))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(
        (names(&first), first.more),
        (vec!["lab".to_owned(), "lab/a".to_owned()], true)
    );
    let second = node
        .admin
        .list_interfaces(list("lab/a"))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(
        (names(&second), second.more),
        (vec!["lab/b".to_owned()], false)
    );
    node.stop().await;
}

#[tokio::test]
async fn a_long_list_is_put_together_of_parts() {
    let mut node = node().await;
    // Waits until the node leads.
    node.create("pharmacy", v1::InterfaceConfig::default())
        .await;
    let create = |n: u128| {
        Command::CreateInterface(Box::new(CreateInterface {
            interface: InterfaceId(Uuid::from_u128(n)),
            name: format!("lab/{n:03}"),
            config: InterfaceConfig::default(),
            start: Default::default(),
        }))
    };
    let created = node
        .context()
        .proposer
        .propose((0..500).map(create).collect());
    created.await.unwrap();
    for (limit, more) in [(450, true), (500, false), (1_000, false)] {
        let list = v1::ListInterfacesRequest {
            prefix: "lab/".into(),
            after: "lab/000".into(),
            limit,
            stale_ok: false,
            ..Default::default()
        };
        let listed = node.admin.list_interfaces(list).await.unwrap().into_inner();
        let names: Vec<_> = listed
            .interfaces
            .into_iter()
            .map(|there| there.name)
            .collect();
        let expected: Vec<_> = (1..500)
            .take(limit as usize)
            .map(|n| format!("lab/{n:03}"))
            .collect();
        assert_eq!((names, listed.more), (expected, more));
    }
    node.stop().await;
}

#[tokio::test]
async fn a_read_for_a_caller_that_has_left_counts_until_it_is_done() {
    let node = node().await;
    let readers = &node.context().readers;
    let (end, until_then) = std::sync::mpsc::channel::<()>();
    let read = move |_: &StateStore| until_then.recv();
    assert!(node.context().read_store(read).now_or_never().is_none());
    assert_eq!(readers.available_permits(), READERS_MAX - 1);
    drop(end);
    let all = readers.acquire_many(u32::try_from(READERS_MAX).unwrap());
    drop(tokio::time::timeout(PATIENCE, all).await.unwrap().unwrap());
    node.stop().await;
}
