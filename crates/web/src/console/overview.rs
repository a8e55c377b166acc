//! The console's overview page, and the health indicator in the top bar.

use axum::response::{IntoResponse, Response};
use ordo_client::proto::{ActivitySample, Role};
use ordo_operations::Status;
use ordo_operations::attention::{self, Attention, Severity};
use serde::Serialize;
use serde_json::json;

use super::filters::counted;
use super::problems::{MayOperate, ProblemView};
use super::{Page, PageFailure, chart, number, respond};
use crate::session::Visitor;

/// A short summary of the cluster's health, such as "2 warnings", with the color tone for displaying it.
#[derive(Serialize)]
struct Health {
    tone: &'static str,
    text: String,
}

pub(super) async fn show(visitor: Visitor) -> Response {
    respond(&visitor, load(&visitor).await)
}

/// Serves the top bar's health indicator as an HTML fragment. A script fetches the fragment separately, so that pages
/// do not wait for the health query.
pub(super) async fn health(visitor: Visitor) -> Response {
    let attention = attention::fetch(&visitor.admin(), "").await;
    health_page(attention.ok().as_ref()).into_response()
}

fn health_page(attention: Option<&Attention>) -> Page {
    let unknown = || Health {
        tone: "warning",
        text: "Status unknown".to_owned(),
    };
    let health = attention.map_or_else(unknown, Health::of);
    Page::new("health.html", json!({ "health": health }))
}

async fn load(visitor: &Visitor) -> Result<Page, PageFailure> {
    let admin = visitor.admin();
    let attention = attention::fetch(&admin, "").await?;
    let sees_all = visitor.may(Role::Viewer, "");
    let samples = if sees_all && attention.cluster.confirmed {
        admin.activity(0).await?.samples
    } else {
        Vec::new()
    };
    let may_operate = |interface: &str| visitor.may(Role::Operator, interface);
    Ok(page(&attention, &samples, sees_all, &may_operate))
}

fn page(
    attention: &Attention,
    samples: &[ActivitySample],
    sees_all: bool,
    may_operate: MayOperate,
) -> Page {
    let values = json!({
        "health": Health::of(attention),
        "problems": ProblemView::all(&attention.problems, may_operate),
        "problems_omitted": attention.problems_omitted,
        "totals": attention.totals,
        "at_ms": attention.at_ms,
        "charts": chart::charts(samples),
        "status": attention.cluster,
        "security": security(&attention.cluster),
        "sees_all": sees_all,
    });
    Page::new("overview.html", values).section("overview")
}

/// Summarizes the nodes' access and TLS modes, and the days until the first certificate and the first CA expire.
/// Returns null if no node reports security settings.
fn security(status: &Status) -> serde_json::Value {
    let nodes = || {
        status
            .nodes
            .iter()
            .filter_map(|node| node.security.as_ref())
    };
    let ports = || nodes().flat_map(|node| &node.listeners);
    if nodes().next().is_none() {
        return serde_json::Value::Null;
    }
    let public = ports().filter(|port| port.name == "public");
    json!({
        "access": nodes().map(|node| &node.access_mode).collect::<Vec<_>>(),
        "tls": public.map(|port| &port.tls_mode).collect::<Vec<_>>(),
        "certificate_days": ports().filter_map(|port| port.certificate_expires_in_days).min(),
        "ca_days": ports().filter_map(|port| port.ca_expires_in_days).min(),
    })
}

impl Health {
    fn of(attention: &Attention) -> Self {
        let critical = attention.count(Severity::Critical);
        let warnings = attention.count(Severity::Warning);
        let more = match attention.problems_omitted {
            0 => "",
            _ => " and more",
        };
        let (tone, text) = match (critical, warnings) {
            _ if attention.cluster.nodes.is_empty() => ("critical", "No cluster".to_owned()),
            _ if attention.cluster.unreachable_leader_id.is_some() => {
                ("critical", "Leader unreachable".to_owned())
            }
            _ if !attention.cluster.confirmed => ("critical", "No quorum".to_owned()),
            (0, 0) => ("ok", "Healthy".to_owned()),
            (0, _) => ("warning", counted(warnings, "warning") + more),
            (_, 0) => ("critical", format!("{} critical{more}", number(critical))),
            _ => {
                let critical = number(critical);
                let warnings = counted(warnings, "warning");
                ("critical", format!("{critical} critical, {warnings}{more}"))
            }
        };
        Self { tone, text }
    }
}

#[cfg(test)]
mod tests {
    use ordo_client::proto::{InterfaceTotals, ListProblemsResponse};

    use super::*;
    use crate::console::samples;
    use crate::console::testing::render;

    fn troubled(interfaces: u64) -> Attention {
        let listed = ListProblemsResponse {
            problems: samples::problems(interfaces),
            total: 150,
            totals: Some(InterfaceTotals {
                interfaces: 25_000,
                troubled: interfaces,
                ..InterfaceTotals::default()
            }),
            surveyed_at_ms: 721_000,
        };
        Attention::new(samples::status(true), Some(listed), "")
    }

    #[test]
    fn every_kind_of_problem_is_shown_with_its_fix() {
        let sample = ActivitySample {
            at_ms: 721_000,
            ..ActivitySample::default()
        };
        for interfaces in [1, 500] {
            let html = render(page(&troubled(interfaces), &[sample], true, &|_| true));
            for text in ["Retry now", "ordo delivery resume", "25,000", "Throughput"] {
                assert!(html.contains(text), "{text}");
            }
        }
    }

    #[test]
    fn a_viewer_of_some_interfaces_gets_neither_actions_nor_what_is_about_all() {
        let html = render(page(&troubled(1), &[], false, &|_| false));
        assert!(!html.contains("Retry now</a>") && !html.contains("Backups</h2>"));
    }

    #[test]
    fn a_cluster_without_a_quorum_is_not_called_healthy() {
        for (status, health) in [
            (samples::status(false), "No quorum"),
            (samples::not_initialized(), "No cluster"),
        ] {
            let attention = Attention::new(status, None, "");
            assert!(render(page(&attention, &[], true, &|_| true)).contains(health));
            assert!(render(health_page(Some(&attention))).contains(health));
        }
        assert!(render(health_page(None)).contains("Status unknown"));
    }

    #[test]
    fn an_empty_cluster_says_how_to_begin() {
        let mut attention = Attention::new(samples::status(true), Some(Default::default()), "");
        attention.problems.clear();
        let html = render(page(&attention, &[], true, &|_| true));
        assert!(html.contains("Healthy") && html.contains("ordo interface create"));
    }
}
