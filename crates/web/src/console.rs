//! The console's layout, and the pages about interfaces and the cluster.

mod assets;
mod audit;
mod chart;
mod clients;
mod cluster;
mod counts;
pub(crate) mod csv;
mod failure;
mod filters;
mod icons;
mod interface;
mod interfaces;
mod overview;
mod page;
mod paging;
mod problems;
#[cfg(test)]
mod samples;
mod templates;
#[cfg(test)]
pub(crate) mod testing;
mod typed_time;

use axum::Router;
use axum::routing::get;

pub(crate) use failure::Failure;
pub(crate) use filters::{counted, link, number};
pub(crate) use page::{Page, parse_query, respond};
pub(crate) use typed_time::typed_time;

use crate::app::App;

pub(crate) fn routes() -> Router<App> {
    Router::new()
        .route("/", get(overview::show))
        .route("/topbar/health", get(overview::health))
        .route("/interfaces", get(interfaces::show))
        .route("/interfaces.csv", get(interfaces::export))
        .route("/interface", get(interface::show))
        .route("/counts", get(counts::show))
        .route("/counts.csv", get(counts::export))
        .route("/clients", get(clients::show))
        .route("/audit", get(audit::show))
        .route("/audit.csv", get(audit::export))
        .route("/cluster", get(cluster::show))
        .route("/assets/{name}", get(assets::serve))
        .fallback(async || Failure::not_found("There is no page at this address."))
}
