//! Calls that describe the whole cluster: problems, interfaces by their state, clients and activity.

use super::Admin;
use super::call::AdminCallKind;
use crate::error::CallError;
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
        self.call(AdminCallKind::Read, request).await
    }

    /// Returns one page of the interfaces that match the request's filters, each with its worst problem.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn query_interfaces(
        &self,
        request: QueryInterfacesRequest,
    ) -> Result<QueryInterfacesResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Returns one page of the connected workers and consumers.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_clients(
        &self,
        request: ListClientsRequest,
    ) -> Result<ListClientsResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Returns the numbers of an interface's messages in each stage and for each destination.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn pipeline(&self, interface: &str) -> Result<GetPipelineResponse, CallError> {
        let request = GetPipelineRequest {
            interface: interface.to_owned(),
        };
        self.call(AdminCallKind::Read, request).await
    }

    /// Returns the samples of throughput, backlog and latency after `after_ms` (milliseconds since 1970), or all
    /// samples of the last hour if `after_ms` is 0. Needs the role `viewer` on all interfaces.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn activity(&self, after_ms: u64) -> Result<GetActivityResponse, CallError> {
        let request = GetActivityRequest { after_ms };
        self.call(AdminCallKind::Read, request).await
    }
}
