//! The console's layout, and its pages about interfaces and the cluster.

use axum::Router;

use crate::app::App;

pub(crate) fn routes() -> Router<App> {
    Router::new()
}
