//! Calls that describe the whole cluster: problems, interfaces by their state, clients and activity.
//!
//! Nodes of version 0.1 do not have them. The refusal then has the code [`Code::Unimplemented`].

use super::Admin;
use super::call::Kind;
use crate::dialer::Transport;
use crate::error::{CallError, Refusal};
use crate::operator::Operator;
use ordo_wire::limits::RESPONSE_BYTES_MAX;
use ordo_wire::v1::status_service_client::StatusServiceClient;
use ordo_wire::v1::{
    GetActivityRequest, GetActivityResponse, GetPipelineRequest, GetPipelineResponse,
    ListClientsRequest, ListClientsResponse, ListProblemsRequest, ListProblemsResponse,
    QueryInterfacesRequest, QueryInterfacesResponse,
};
use tonic::service::interceptor::InterceptedService;
use tonic::{Code, Response, Status};

type Client = StatusServiceClient<InterceptedService<Transport, Operator>>;

impl Admin {
    /// Returns what needs attention, grouped by cause, worst first.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_problems(
        &self,
        request: ListProblemsRequest,
    ) -> Result<ListProblemsResponse, CallError> {
        self.call_status("listing problems", request, async |mut c, r| {
            c.list_problems(r).await
        })
        .await
    }

    /// Returns one page of the interfaces that match the request's filters, each with its worst problem.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn query_interfaces(
        &self,
        request: QueryInterfacesRequest,
    ) -> Result<QueryInterfacesResponse, CallError> {
        let what = "filtering or sorting interfaces";
        self.call_status(what, request, async |mut c, r| c.query_interfaces(r).await)
            .await
    }

    /// Returns one page of the connected workers and consumers.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_clients(
        &self,
        request: ListClientsRequest,
    ) -> Result<ListClientsResponse, CallError> {
        self.call_status("listing clients", request, async |mut c, r| {
            c.list_clients(r).await
        })
        .await
    }

    /// Returns the numbers of an interface's messages in each stage and for each destination.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn pipeline(&self, interface: &str) -> Result<GetPipelineResponse, CallError> {
        let request = GetPipelineRequest {
            interface: interface.to_owned(),
        };
        self.call_status("showing a pipeline", request, async |mut c, r| {
            c.get_pipeline(r).await
        })
        .await
    }

    /// Returns the samples of throughput, backlog and latency after `after_ms` (milliseconds since 1970), or all of the
    /// last hour for 0. Needs the role `viewer` on all interfaces.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn activity(&self, after_ms: u64) -> Result<GetActivityResponse, CallError> {
        let request = GetActivityRequest { after_ms };
        self.call_status("showing activity", request, async |mut c, r| {
            c.get_activity(r).await
        })
        .await
    }

    async fn call_status<Q, R, F>(
        &self,
        what: &str,
        request: Q,
        call: impl Fn(Client, Q) -> F,
    ) -> Result<R, CallError>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let call = |channel, request| {
            let client =
                StatusServiceClient::new(InterceptedService::new(channel, self.operator()));
            call(
                client.max_decoding_message_size(RESPONSE_BYTES_MAX),
                request,
            )
        };
        match self.call_service(Kind::Read, request, call).await {
            Err(CallError::Refused(refusal)) if refusal.code == Code::Unimplemented => {
                let text = format!("{what} needs nodes of version 0.2; upgrade all nodes");
                let refusal = Refusal::local(Code::Unimplemented, text);
                Err(CallError::Refused(Box::new(refusal)))
            }
            other => other,
        }
    }
}
