//! The Status service, which provides views of the whole cluster. The machine thread only copies the data; other
//! threads filter, sort and group it.

use super::contents::{Answer, respond};
use crate::access::Caller;
use crate::calls::scope::InterfaceScope;
use crate::context::Context;
use crate::overview::SAMPLE_EVERY;
use crate::queries::StateReader;
use crate::services::unary::methods;
use ordo_wire::v1;
use std::sync::Arc;
use tonic::Request;

/// Implements `StatusService`.
pub(crate) struct StatusHandler {
    reader: StateReader,
}

impl StatusHandler {
    pub(crate) const fn new(context: Arc<Context>) -> Self {
        let reader = StateReader { context };
        Self { reader }
    }
}

ordo_wire::unary_methods!(StatusService, methods, StatusHandler);

impl StatusHandler {
    async fn list_problems(
        &self,
        request: Request<v1::ListProblemsRequest>,
    ) -> Answer<v1::ListProblemsResponse> {
        let scope = InterfaceScope::seen_by(&Caller::of(&request), &request.get_ref().prefix);
        respond(self.reader.problems(scope, request.into_inner()).await)
    }

    async fn query_interfaces(
        &self,
        request: Request<v1::QueryInterfacesRequest>,
    ) -> Answer<v1::QueryInterfacesResponse> {
        let scope = InterfaceScope::seen_by(&Caller::of(&request), &request.get_ref().prefix);
        respond(
            self.reader
                .query_interfaces(scope, request.into_inner())
                .await,
        )
    }

    async fn list_clients(
        &self,
        request: Request<v1::ListClientsRequest>,
    ) -> Answer<v1::ListClientsResponse> {
        let scope = InterfaceScope::seen_by(&Caller::of(&request), "");
        respond(self.reader.clients(scope, request.into_inner()).await)
    }

    async fn get_pipeline(
        &self,
        request: Request<v1::GetPipelineRequest>,
    ) -> Answer<v1::GetPipelineResponse> {
        Caller::of(&request).check(&request.get_ref().interface)?;
        respond(self.reader.pipeline(&request.into_inner().interface).await)
    }

    async fn get_activity(
        &self,
        request: Request<v1::GetActivityRequest>,
    ) -> Answer<v1::GetActivityResponse> {
        self.reader.confirm_leadership().await?;
        let history = &self.reader.context.overview.activity;
        respond(Ok(v1::GetActivityResponse {
            samples: history.after(request.get_ref().after_ms),
            interval_ms: SAMPLE_EVERY.as_millis() as u32,
        }))
    }
}
