//! Serves a node's readiness as `grpc.health.v1`.
//!
//! The reporter of `tonic-health` serves a stored status, which would lag behind `/readyz`. This service evaluates
//! readiness for each call.

use super::servers::SERVICES;
use crate::context::Context;
use crate::transport::service::service;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// Interval at which a `Watch` call polls for a change. Polling is needed because readiness also depends on elapsed
/// time.
const WATCH_EVERY: Duration = Duration::from_millis(250);

/// Evaluates a node's readiness.
#[derive(Clone)]
pub(super) struct Readiness {
    pub(super) context: Arc<Context>,
}

impl Readiness {
    /// Checks that this node is part of a working cluster. The error is a human-readable reason.
    pub(super) fn ready(&self) -> Result<(), String> {
        self.context.ready()
    }

    fn response(&self) -> HealthCheckResponse {
        let status = match self.ready() {
            Ok(()) => ServingStatus::Serving,
            Err(_) => ServingStatus::NotServing,
        };
        HealthCheckResponse {
            status: status.into(),
        }
    }

    /// Waits until the health status differs from `last`, and returns the new status. Returns `None` once the node is
    /// stopping and the final status has been returned.
    async fn changed(&self, last: Option<HealthCheckResponse>) -> Option<HealthCheckResponse> {
        loop {
            let stopping = &self.context.stopping;
            let is_stopping = stopping.is_cancelled();
            let response = self.response();
            if last != Some(response) {
                return Some(response);
            }
            if is_stopping {
                return None;
            }
            stopping.run_until_cancelled(sleep(WATCH_EVERY)).await;
        }
    }
}

service! {
    impl Health for Readiness {
        type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;
        fn check(HealthCheckRequest) -> HealthCheckResponse;
        fn watch(HealthCheckRequest) -> BoxStream<'static, Result<HealthCheckResponse, Status>>;
    }
}

impl Readiness {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        check_service(request.get_ref())?;
        Ok(Response::new(self.response()))
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<BoxStream<'static, Result<HealthCheckResponse, Status>>>, Status> {
        check_service(request.get_ref())?;
        let changes = stream::unfold((self.clone(), None), |(readiness, last)| async move {
            let response = readiness.changed(last).await?;
            Some((Ok(response), (readiness, Some(response))))
        });
        Ok(Response::new(changes.boxed()))
    }
}

/// Accepts the name of a public service, or the empty name that stands for the whole node.
fn check_service(request: &HealthCheckRequest) -> Result<(), Status> {
    if request.service.is_empty() || SERVICES.contains(&request.service.as_str()) {
        Ok(())
    } else {
        Err(Status::not_found("service not registered"))
    }
}
