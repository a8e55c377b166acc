//! The web console: its layout, its pages, and the actions with which an operator changes the cluster.

mod actions;
mod assets;
mod audit;
mod browse;
mod chart;
mod clients;
mod cluster;
mod common;
mod content;
mod counts;
pub(crate) mod csv;
mod dead_letters;
mod diff;
mod download;
mod editable;
mod failure;
mod filters;
mod holds;
mod icons;
mod interface;
mod interfaces;
mod message;
mod overview;
mod page;
mod paging;
mod problems;
mod repairs;
mod revealed;
#[cfg(test)]
mod samples;
mod search;
mod selection;
mod templates;
#[cfg(test)]
pub(crate) mod testing;
mod timeline;
mod typed_time;

use axum::Router;
use axum::routing::{get, post};

use common::{
    EXACT_REASONS_MAX, admin_without_contents, dead_letters_of, expired_error, message_link,
    redirect, require_role,
};
pub(crate) use failure::PageFailure;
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
        .route("/search", get(search::show).post(search::start))
        .route("/message", get(message::show).post(message::reveal))
        .route("/message/download", post(download::send))
        .route("/dead-letters", get(dead_letters::show))
        .route("/dead-letters.csv", get(dead_letters::export))
        .route("/holds", get(holds::show))
        .route("/repairs", get(repairs::show))
        .merge(actions::routes())
        .merge(browse::routes())
        .route("/assets/{name}", get(assets::serve))
        .fallback(async || PageFailure::not_found("There is no page at this address."))
}
