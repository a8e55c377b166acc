//! Lists the workers and consumers that are connected to the leader.

use super::StateReader;
use crate::calls::arguments::page_size_of;
use crate::calls::leadership::stopped;
use crate::calls::response_size::ResponseSize;
use crate::calls::scope::InterfaceScope;
use crate::leader::{SessionId, WorkerState};
use ordo_core::DestinationNumber;
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, ClientKind};
use std::collections::BTreeMap;

/// Connected consumers, by the id of their stream.
type Consumers = BTreeMap<SessionId, v1::ConnectedClient>;

impl StateReader {
    pub(crate) async fn clients(
        &self,
        scope: InterfaceScope,
        request: v1::ListClientsRequest,
    ) -> Result<v1::ListClientsResponse, Failure> {
        let kind = ClientKind::try_from(request.kind).map_err(|_| {
            let text = format!("kind is {}, which is no ClientKind", request.kind);
            Failure::field("kind", text)
        })?;
        self.confirm_leadership().await?;
        let context = &self.context;
        let workers = self.workers(scope.clone()).await;
        let consumers = self.consumers(scope).await;
        let (mut workers, consumers) = workers.zip(consumers).ok_or_else(|| stopped(context))?;
        let mut consumers: Vec<_> = consumers.into_iter().collect();
        let mut response = v1::ListClientsResponse {
            workers: workers.len() as u64,
            consumers: consumers.len() as u64,
            ..v1::ListClientsResponse::default()
        };
        match kind {
            ClientKind::Unspecified => {}
            ClientKind::Worker => consumers.clear(),
            ClientKind::Consumer => workers.clear(),
        }
        workers.sort_by(|a, b| a.name.cmp(&b.name));
        consumers.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name));
        // Convert only the workers on this page, since each may subscribe to a thousand stages.
        let offset = usize::try_from(request.offset).unwrap_or(usize::MAX);
        let consumers = consumers.into_iter();
        let consumers = consumers.skip(offset.saturating_sub(workers.len()));
        let workers = workers.iter().skip(offset).map(worker_to_proto);
        let mut size = ResponseSize::page();
        for (id, mut client) in workers.chain(consumers) {
            if response.clients.len() == page_size_of(request.limit) || size.is_full() {
                response.more = true;
                break;
            }
            if let Some(session) = context.overview.sessions.get(id) {
                client.identity = session.identity.as_deref().unwrap_or_default().to_owned();
                client.address = session
                    .address
                    .map(|address| address.to_string())
                    .unwrap_or_default();
                client.since_ms = session.since_ms;
            }
            size.add(&client);
            response.clients.push(client);
        }
        Ok(response)
    }

    /// Lists the workers whose prefix overlaps `scope`. Returns `None` if the node has stopped.
    async fn workers(&self, scope: InterfaceScope) -> Option<Vec<WorkerState>> {
        let context = &self.context;
        let mut after = SessionId(0);
        let workers = context.in_slices(Vec::new(), move |found, view, slice| {
            for worker in view.workers_after(after) {
                after = worker.session;
                if scope.overlaps(&worker.prefix) {
                    found.push(worker);
                }
                if slice.is_over() {
                    return false;
                }
            }
            true
        });
        workers.await
    }

    /// Lists the consumers that subscribe to an interface in `scope`, counting only those subscriptions. Returns `None`
    /// if the node has stopped.
    async fn consumers(&self, scope: InterfaceScope) -> Option<Consumers> {
        let context = &self.context;
        let consumers =
            context.visit_interfaces(Consumers::new(), move |found, interface, view| {
                if !scope.contains(&interface.name) {
                    return;
                }
                let numbers = (0..=u8::MAX)
                    .map(DestinationNumber)
                    .take(interface.destinations.len());
                for subscription in numbers.flat_map(|number| view.subscriptions(interface, number))
                {
                    let new = || v1::ConnectedClient {
                        kind: ClientKind::Consumer.into(),
                        name: subscription.name.to_owned(),
                        ..v1::ConnectedClient::default()
                    };
                    let consumer = found.entry(subscription.session).or_insert_with(new);
                    consumer.subscriptions += 1;
                    if subscription.in_flight.is_some() {
                        consumer.grants += 1;
                    }
                    consumer.in_flight += subscription.in_flight.unwrap_or(0) as u64;
                }
            });
        consumers.await
    }
}

fn worker_to_proto(worker: &WorkerState) -> (SessionId, v1::ConnectedClient) {
    let mut stages: Vec<_> = worker.stages.iter().map(ToString::to_string).collect();
    stages.sort_unstable();
    let client = v1::ConnectedClient {
        kind: ClientKind::Worker.into(),
        name: worker.name.to_string(),
        in_flight: worker.in_flight as u64,
        stages,
        prefix: worker.prefix.to_string(),
        credits: worker.credits,
        unresponsive: worker.is_unresponsive,
        draining: worker.is_draining,
        ..v1::ConnectedClient::default()
    };
    (worker.session, client)
}
