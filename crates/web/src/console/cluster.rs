//! The console page that shows the cluster's nodes.

use axum::response::Response;
use ordo_client::proto::Role;
use ordo_operations::Status;
use serde_json::json;

use super::{Page, PageFailure, respond};
use crate::session::Visitor;

pub(super) async fn show(visitor: Visitor) -> Response {
    let status = ordo_operations::cluster::overview(&visitor.admin()).await;
    let page = status.map(|status| page(&status, visitor.may(Role::Viewer, "")));
    respond(&visitor, page.map_err(PageFailure::from))
}

fn page(status: &Status, sees_all: bool) -> Page {
    let values = json!({
        "status": status,
        "level": status.level.sentence(),
        "sees_all": sees_all,
    });
    Page::new("cluster.html", values).section("cluster")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::samples;
    use crate::console::testing::render;

    #[test]
    fn what_is_wrong_with_the_nodes_is_marked() {
        let html = render(page(&samples::status(false), true));
        for text in [
            "No leader",
            "No quorum",
            "Unreachable",
            "Expired",
            "Failing",
        ] {
            assert!(html.contains(text), "{text}");
        }
        let html = render(page(&samples::not_initialized(), true));
        assert!(html.contains("ordo cluster init"));
    }
}
