//! The console page that lists the connected workers and consumers.

use axum::http::Uri;
use axum::response::Response;
use ordo_client::proto::{ClientKind, ListClientsRequest};
use ordo_operations::clients::ClientList;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::paging::{PAGE_ROWS, Paging};
use super::{Page, PageFailure, parse_query, respond};
use crate::session::Visitor;

#[derive(Default, Deserialize)]
#[serde(default)]
struct ClientsPageQuery {
    kind: Kind,
    offset: u64,
}

#[derive(Clone, Copy, Default, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    #[default]
    Workers,
    Consumers,
}

pub(super) async fn show(visitor: Visitor, uri: Uri) -> Response {
    respond(&visitor, load(&visitor, &uri).await)
}

async fn load(visitor: &Visitor, uri: &Uri) -> Result<Page, PageFailure> {
    let query: ClientsPageQuery = parse_query(uri)?;
    let kind = match query.kind {
        Kind::Workers => ClientKind::Worker,
        Kind::Consumers => ClientKind::Consumer,
    };
    let request = ListClientsRequest {
        kind: kind.into(),
        offset: query.offset,
        limit: PAGE_ROWS,
    };
    let list = visitor.admin().list_clients(request).await?;
    Ok(page(&query, &list.into()))
}

fn page(query: &ClientsPageQuery, list: &ClientList) -> Page {
    let total = match query.kind {
        Kind::Workers => list.workers,
        Kind::Consumers => list.consumers,
    };
    let end = query.offset.saturating_add(list.clients.len() as u64);
    let values = json!({
        "kind": query.kind,
        "clients": list.clients,
        "workers": list.workers,
        "consumers": list.consumers,
        "paging": Paging::new(query.offset, end, total),
    });
    Page::new("clients.html", values).section("clients")
}

#[cfg(test)]
mod tests {
    use ordo_client::proto::{ConnectedClient, ListClientsResponse};

    use super::*;
    use crate::console::testing::{MARKUP, render};

    #[test]
    fn both_kinds_are_listed_and_have_an_empty_state() {
        let client = ConnectedClient {
            name: MARKUP.to_owned(),
            identity: MARKUP.to_owned(),
            stages: vec![MARKUP.to_owned()],
            prefix: MARKUP.to_owned(),
            ..ConnectedClient::default()
        };
        let full = ClientList::from(ListClientsResponse {
            clients: vec![client],
            workers: 2,
            consumers: 2,
            more: true,
        });
        let empty = ClientList::from(ListClientsResponse::default());
        for kind in [Kind::Workers, Kind::Consumers] {
            let query = ClientsPageQuery { kind, offset: 0 };
            assert!(render(page(&query, &full)).contains("offset=1"));
            assert!(render(page(&query, &empty)).contains("is connected</h3>"));
        }
    }
}
