//! What waits for an operator: held messages, destinations and keys, and expired orders.

use axum::http::Uri;
use axum::response::Response;
use ordo_client::proto::{ListHeldRequest, ListHeldResponse, Role};
use ordo_model::{HeldRow, Selection, release_command};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::masked;
use crate::console::{Failure, Page, parse_query, respond};
use crate::session::Visitor;

const PAGE_ROWS: u32 = 50;

/// A key is named by the generation of its hold, never by its value.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Query {
    prefix: String,
    interface: String,
    after: String,
    after_generation: u64,
}

pub(super) async fn show(visitor: Visitor, uri: Uri) -> Response {
    respond(&visitor, load(&visitor, &uri).await)
}

async fn load(visitor: &Visitor, uri: &Uri) -> Result<Page, Failure> {
    let query: Query = parse_query(uri)?;
    let request = ListHeldRequest {
        prefix: match query.interface.as_str() {
            "" => query.prefix.clone(),
            name => name.to_owned(),
        },
        limit: PAGE_ROWS,
        after: query.after.clone(),
        after_generation: query.after_generation,
        ..ListHeldRequest::default()
    };
    let list = masked(visitor).list_held(request).await?;
    Ok(page(&query, list, &|role, interface| {
        visitor.may(role, interface)
    }))
}

fn page(query: &Query, mut list: ListHeldResponse, may: &dyn Fn(Role, &str) -> bool) -> Page {
    let mut release = None;
    if query.interface.is_empty() {
        let selection = Selection::Prefix(&query.prefix);
        release = release_command(selection, list.ingest_held > 0, list.delivery_held > 0);
    } else {
        // The name was used as a prefix, and sorts before all other names that have it.
        let listed = list.held.len();
        list.held.retain(|held| held.interface == query.interface);
        list.more &= list.held.len() == listed;
    }
    let last = list.held.last().filter(|_| list.more);
    let next = last.map(|held| json!({ "after": held.interface, "generation": held.generation }));
    let rows = list.held.into_iter().map(|held| {
        json!({
            "may_operate": may(Role::Operator, &held.interface),
            "may_read": may(Role::Reader, &held.interface),
            "hold": HeldRow::from(held),
        })
    });
    let values = json!({
        "query": query,
        "rows": rows.collect::<Vec<_>>(),
        "next": next,
        "release": release,
        "ingest_held": list.ingest_held,
        "delivery_held": list.delivery_held,
    });
    Page::new("decisions/holds.html", values).section("holds")
}

#[cfg(test)]
mod tests {
    use ordo_client::proto::{Held, ReceiverAhead};

    use super::*;
    use crate::console::testing::{MARKUP, render};

    fn list() -> ListHeldResponse {
        let head = Held {
            interface: MARKUP.to_owned(),
            sequence: 17,
            reason: MARKUP.to_owned(),
            since_ms: 1,
            ends_in_ms: 5_000,
            turn: 4,
            ..Held::default()
        };
        let refused = Held {
            destination: MARKUP.to_owned(),
            ..head.clone()
        };
        let ahead = Held {
            ahead: Some(ReceiverAhead::default()),
            ..refused.clone()
        };
        let orders = Held {
            expired_orders: 2,
            ..head.clone()
        };
        let key = Held {
            generation: 9,
            ..head.clone()
        };
        ListHeldResponse {
            held: vec![head, refused, ahead, orders, key],
            more: true,
            withheld: true,
            ingest_held: 3,
            delivery_held: 0,
        }
    }

    #[test]
    fn each_role_gets_the_decisions_that_it_may_take() {
        let html = |may: &dyn Fn(Role, &str) -> bool| render(page(&Query::default(), list(), may));
        let all = html(&|_, _| true);
        assert_eq!(all.matches(">Edit<").count(), 3);
        assert!(all.contains("after_generation=9") && all.contains("ordo interface release"));
        let operator = html(&|role, _| role == Role::Operator);
        assert!(operator.contains(">Retry<") && !operator.contains(">Edit<"));
        assert!(!html(&|_, _| false).contains(">Retry<"));
    }

    #[test]
    fn an_interface_does_not_show_the_holds_of_longer_names() {
        let query = Query {
            interface: MARKUP[..2].to_owned(),
            ..Query::default()
        };
        let html = render(page(&query, list(), &|_, _| true));
        assert!(html.contains("Nothing is held") && !html.contains("rel=\"next\""));
    }
}
