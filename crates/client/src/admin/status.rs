//! Calls that describe the whole cluster: problems, interfaces by their state, clients and activity.
//!
//! Nodes of version 0.1 do not have these calls. The refusal then has the code [`tonic::Code::Unimplemented`].

use super::Admin;
use super::call::{AdminCallKind, needs_version};
use crate::error::CallError;
use ordo_wire::unary::Rpc;
use ordo_wire::v1::{
    GetActivityRequest, GetActivityResponse, GetPipelineRequest, GetPipelineResponse,
    ListClientsRequest, ListClientsResponse, ListProblemsRequest, ListProblemsResponse,
    QueryInterfacesRequest, QueryInterfacesResponse,
};

impl Admin {
    /// Returns the problems that need attention, grouped by cause, worst first.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_problems(
        &self,
        request: ListProblemsRequest,
    ) -> Result<ListProblemsResponse, CallError> {
        self.call_status("listing problems", request).await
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
        self.call_status(what, request).await
    }

    /// Returns one page of the connected workers and consumers.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_clients(
        &self,
        request: ListClientsRequest,
    ) -> Result<ListClientsResponse, CallError> {
        self.call_status("listing clients", request).await
    }

    /// Returns the numbers of an interface's messages in each stage and for each destination.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn pipeline(&self, interface: &str) -> Result<GetPipelineResponse, CallError> {
        let request = GetPipelineRequest {
            interface: interface.to_owned(),
        };
        self.call_status("showing a pipeline", request).await
    }

    /// Returns the samples of throughput, backlog and latency after `after_ms` (milliseconds since 1970), or all
    /// samples of the last hour if `after_ms` is 0. Needs the role `viewer` on all interfaces.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn activity(&self, after_ms: u64) -> Result<GetActivityResponse, CallError> {
        let request = GetActivityRequest { after_ms };
        self.call_status("showing activity", request).await
    }

    async fn call_status<Q: Rpc>(&self, what: &str, request: Q) -> Result<Q::Response, CallError> {
        let response = self.call(AdminCallKind::Read, request).await;
        let remedy = "upgrade all nodes";
        response.map_err(|error| needs_version(error, what, "0.2", remedy))
    }
}
