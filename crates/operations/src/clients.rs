//! The workers and consumers that are connected to the leader.

use ordo_client::proto;
use ordo_format::Row;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{time, word};

/// One page of connected clients.
#[derive(Debug, Serialize, ToSchema)]
pub struct ClientList {
    /// The clients: first workers and then consumers, each sorted by name.
    pub clients: Vec<Client>,
    /// Number of connected workers, on all pages.
    pub workers: u64,
    /// Number of connected consumers, on all pages.
    pub consumers: u64,
    /// True if there are clients after this page.
    pub more: bool,
}

/// One stream of a worker or consumer.
#[derive(Debug, Serialize, ToSchema)]
pub struct Client {
    /// `worker` or `consumer`.
    pub kind: String,
    /// The name that the client gave when it connected.
    pub name: String,
    /// Its identity; empty without credentials.
    pub identity: String,
    /// The address from which it is connected; empty if that is unknown.
    pub address: String,
    /// When it connected to this leader, in milliseconds since 1970.
    pub since_ms: u64,
    /// Number of assignments or deliveries that it has not answered.
    pub in_flight: u64,
    /// A worker's stages.
    pub stages: Vec<String>,
    /// The prefix of the interfaces that a worker serves; empty for all.
    pub prefix: String,
    /// Number of assignments that a worker takes at once.
    pub credits: u32,
    /// True if a worker lost a lease and has sent nothing since, so that it gets no work.
    pub unresponsive: bool,
    /// True if a worker is shutting down.
    pub draining: bool,
    /// Number of destinations that a consumer has subscribed to.
    pub subscriptions: u64,
    /// Number of destinations for which a consumer holds the grant, the exclusive right to receive messages.
    pub grants: u64,
}

impl From<proto::ListClientsResponse> for ClientList {
    fn from(wire: proto::ListClientsResponse) -> Self {
        Self {
            clients: wire.clients.into_iter().map(Client::from).collect(),
            workers: wire.workers,
            consumers: wire.consumers,
            more: wire.more,
        }
    }
}

impl From<proto::ConnectedClient> for Client {
    fn from(wire: proto::ConnectedClient) -> Self {
        Self {
            kind: word(wire.kind().as_str_name(), "CLIENT_KIND_"),
            name: wire.name,
            identity: wire.identity,
            address: wire.address,
            since_ms: wire.since_ms,
            in_flight: wire.in_flight,
            stages: wire.stages,
            prefix: wire.prefix,
            credits: wire.credits,
            unresponsive: wire.unresponsive,
            draining: wire.draining,
            subscriptions: wire.subscriptions,
            grants: wire.grants,
        }
    }
}

impl Row for Client {
    const HEADINGS: &'static [&'static str] = &[
        "kind",
        "name",
        "identity",
        "address",
        "connected",
        ">in flight",
        "serves",
    ];

    fn cells(&self) -> Vec<String> {
        let (in_flight, mut serves) = match self.kind.as_str() {
            "worker" => (
                format!("{} of {}", self.in_flight, self.credits),
                self.stages.join(", "),
            ),
            _ => (
                self.in_flight.to_string(),
                format!(
                    "{} of {} subscriptions granted",
                    self.grants, self.subscriptions
                ),
            ),
        };
        if !self.prefix.is_empty() {
            serves += &format!(" on {}*", self.prefix);
        }
        if self.unresponsive {
            serves += "; UNRESPONSIVE";
        }
        if self.draining {
            serves += "; shutting down";
        }
        vec![
            self.kind.clone(),
            self.name.clone(),
            self.identity.clone(),
            self.address.clone(),
            time(self.since_ms),
            in_flight,
            serves,
        ]
    }
}
