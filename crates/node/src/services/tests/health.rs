//! The standard services beside Ordo's own: health and reflection.

use super::*;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

fn of(service: &str) -> HealthCheckRequest {
    HealthCheckRequest {
        service: service.to_owned(),
    }
}

/// Asserts that `/readyz` and gRPC health, of the node and of a service, all give the expected answer.
async fn assert_ready(node: &Node, expected: bool) {
    let page = cluster::get(node.handle().http, "/readyz").await;
    assert_eq!(page.starts_with("HTTP/1.1 200"), expected, "{page}");
    let mut health = HealthClient::new(node.channel.clone());
    for service in ["", "ordo.v1.IngestService"] {
        let status = health.check(of(service)).await.unwrap().get_ref().status();
        assert_eq!(status == ServingStatus::Serving, expected, "{service:?}");
    }
}

#[tokio::test]
async fn grpc_health_agrees_with_readyz_from_start_to_stop() {
    let mut node = bare_node().await;
    let mut health = HealthClient::new(node.channel.clone());
    let unknown = health.check(of("ordo.v1.Other")).await.unwrap_err();
    assert_eq!(unknown.code(), tonic::Code::NotFound);
    let mut watch = health.watch(of("")).await.unwrap().into_inner();
    let mut next = async || {
        let next = tokio::time::timeout(PATIENCE, watch.message()).await;
        next.unwrap().unwrap().map(|response| response.status())
    };
    assert_eq!(next().await, Some(ServingStatus::NotServing));
    assert_ready(&node, false).await;
    let init = v1::InitClusterRequest {};
    node.admin.init_cluster(init).await.unwrap();
    assert_eq!(next().await, Some(ServingStatus::Serving));
    assert_ready(&node, true).await;
    let stopped = async { (next().await, next().await) };
    let ((), last) = tokio::join!(node.stop(), stopped);
    assert_eq!(last, (Some(ServingStatus::NotServing), None));
}

#[tokio::test]
async fn reflection_lists_the_public_services_in_both_of_its_versions() {
    let node = bare_node().await;
    // The two versions have the same messages under different names.
    macro_rules! services {
        ($version:ident) => {{
            use tonic_reflection::pb::$version::*;
            let list = server_reflection_request::MessageRequest::ListServices(String::new());
            let request = ServerReflectionRequest {
                message_request: Some(list),
                ..Default::default()
            };
            let channel = node.channel.clone();
            let mut client = server_reflection_client::ServerReflectionClient::new(channel);
            let responses = client.server_reflection_info(tokio_stream::once(request));
            let response = responses.await.unwrap().get_mut().message().await.unwrap();
            match response.unwrap().message_response.unwrap() {
                server_reflection_response::MessageResponse::ListServicesResponse(list) => list
                    .service
                    .into_iter()
                    .map(|service| service.name)
                    .collect::<Vec<_>>(),
                other => panic!("{other:?}"),
            }
        }};
    }
    let listed = services!(v1);
    assert!(listed.contains(&"ordo.v1.AdminService".to_owned()));
    assert_eq!(services!(v1alpha), listed);
    node.stop().await;
}
