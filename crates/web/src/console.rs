//! The console's layout, and its pages about interfaces and the cluster.

mod assets;
pub(crate) mod csv;
mod failure;
mod filters;
mod icons;
mod page;
mod templates;
#[cfg(test)]
pub(crate) mod testing;

use axum::Router;
use axum::routing::get;

pub(crate) use failure::Failure;
pub(crate) use filters::{link, number};
pub(crate) use page::{Page, parse_query, respond};

use crate::app::App;

pub(crate) fn routes() -> Router<App> {
    Router::new()
        .route("/assets/{name}", get(assets::serve))
        .fallback(async || Failure::not_found("There is no page at this address."))
}
