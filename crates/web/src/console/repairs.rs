//! The console page that guides an operator through a repair: hold delivery, reprocess, check the result, and resume.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::Uri;
use axum::response::Response;
use ordo_client::proto::{Interface, Role};
use ordo_operations::browse::MessageListFilter;
use ordo_operations::repairs::OpenRepairs;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::console::{Page, PageFailure, link, parse_query, respond};
use crate::places;
use crate::session::Visitor;

/// Maximum length of each list on the page: differences, destinations and hold reasons.
const LISTED_MAX: usize = 100;

/// The interfaces that the repairs page covers: one interface, or all interfaces with a name prefix.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Scope {
    pub(super) interface: String,
    pub(super) prefix: String,
}

impl Scope {
    pub(super) fn is_empty(&self) -> bool {
        self.interface.is_empty() && self.prefix.is_empty()
    }

    pub(super) fn filter(&self) -> MessageListFilter {
        MessageListFilter {
            interface: self.interface.clone(),
            prefix: self.prefix.clone(),
            ..MessageListFilter::default()
        }
    }

    pub(super) fn link(&self) -> String {
        link(
            "/repairs",
            &[("interface", &self.interface), ("prefix", &self.prefix)],
        )
    }
}

pub(super) async fn show(visitor: Visitor, uri: Uri) -> Response {
    respond(&visitor, load_page(&visitor, &uri).await)
}

async fn load_page(visitor: &Visitor, uri: &Uri) -> Result<Page, PageFailure> {
    let scope: Scope = parse_query(uri)?;
    let admin = visitor.admin();
    let _place = places::try_acquire()?;
    let mut open = OpenRepairs::read(&admin, &scope.filter()).await?;
    open.add_last(&admin, &scope.filter()).await?;
    let interfaces = if scope.is_empty() {
        Vec::new()
    } else if scope.interface.is_empty() {
        admin.all_interfaces(&scope.prefix).await?
    } else {
        vec![admin.get_interface(&scope.interface).await?]
    };
    Ok(page(
        &scope,
        &interfaces,
        &open,
        visitor.may_somewhere(Role::Operator),
    ))
}

fn page(scope: &Scope, interfaces: &[Interface], open: &OpenRepairs, may_operate: bool) -> Page {
    let mut destinations = BTreeSet::new();
    let mut holds = BTreeMap::<&str, u64>::new();
    let mut unheld = 0;
    for destination in interfaces
        .iter()
        .flat_map(|interface| &interface.destinations)
    {
        destinations.insert(&destination.name);
        for hold in destination
            .operator_holds
            .iter()
            .filter(|hold| !hold.is_of_repair)
        {
            *holds.entry(&hold.reason).or_default() += 1;
        }
        if destination.operator_holds.is_empty() {
            unheld += 1;
        }
    }
    let differences = open.differences().take(LISTED_MAX).map(|(repair, difference)| {
        json!({ "interface": repair.interface, "difference": difference, "is_held": repair.held.contains(&difference.destination) })
    });
    let values = json!({
        "scope": scope,
        "interfaces": interfaces.len(),
        "destinations": destinations.into_iter().take(LISTED_MAX).collect::<Vec<_>>(),
        "holds": holds.into_iter().take(LISTED_MAX).collect::<Vec<_>>(),
        "unheld": unheld,
        "unfinished": open.progress(),
        "unchecked": open.unchecked(),
        "differences": differences.collect::<Vec<_>>(),
        "difference_count": open.difference_count(),
        "last": open.last,
        "may_operate": may_operate,
    });
    Page::new("decisions/repairs.html", values).section("repairs")
}

#[cfg(test)]
mod tests {
    use ordo_operations::repairs::{Difference, LastRepair, OpenRepair};

    use super::*;
    use crate::console::testing::{MARKUP, render};

    #[test]
    fn the_page_offers_the_decisions_that_are_open() {
        let mut open = OpenRepairs::default();
        assert!(render(page(&Scope::default(), &[], &open, true)).contains("No repair is open"));
        open.last = Some(LastRepair {
            id: MARKUP.to_owned(),
            sentence: format!("queued {MARKUP}"),
            warning: format!("identical {MARKUP}"),
        });
        let html = render(page(&Scope::default(), &[], &open, true));
        assert!(html.contains("queued") && html.contains("identical"));
        open.interfaces.push(OpenRepair {
            interface: MARKUP.to_owned(),
            id: MARKUP.to_owned(),
            difference_count: 1,
            differences: vec![Difference {
                sentence: MARKUP.to_owned(),
                ..Difference::default()
            }],
            ..OpenRepair::default()
        });
        let scope = Scope {
            prefix: MARKUP.to_owned(),
            ..Scope::default()
        };
        for may_operate in [true, false] {
            let html = render(page(&scope, &[Interface::default()], &open, may_operate));
            for action in [
                "finish-repair",
                "abandon-repair",
                "accept-repair",
                "repair-again",
            ] {
                assert_eq!(html.contains(action), may_operate, "{action}");
            }
        }
    }
}
