//! The console's style sheets, scripts and icon, which are embedded in the binary.

use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use sha2::{Digest, Sha256};

const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

/// Each asset as (file name, media type, content).
const ASSETS: &[(&str, &str, &str)] = &[
    ("browse.css", CSS, include_str!("../../assets/browse.css")),
    ("browse.js", SCRIPT, include_str!("../../assets/browse.js")),
    ("console.css", CSS, include_str!("../../assets/console.css")),
    (
        "console.js",
        SCRIPT,
        include_str!("../../assets/console.js"),
    ),
    (
        "decisions.css",
        CSS,
        include_str!("../../assets/decisions.css"),
    ),
    ("icon.svg", SVG, include_str!("../../assets/icon.svg")),
];

/// A cache-busting query string with a hash of all assets, so that browsers can cache the assets until an upgrade
/// changes them.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let contents = ASSETS.iter().map(|(_, _, content)| content);
    let hash = contents.fold(Sha256::new(), Sha256::chain_update);
    let [a, b, c, d, ..] = hash.finalize().0;
    format!("v={:08x}", u32::from_be_bytes([a, b, c, d]))
});

pub(super) fn address(name: &str) -> String {
    format!("/assets/{name}?{}", *VERSION)
}

pub(super) async fn serve(Path(name): Path<String>, uri: Uri) -> Response {
    let Some((_, media_type, content)) = ASSETS.iter().find(|(known, ..)| *known == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    // Allow caching only if the URL has this server's asset version. Behind a load balancer, the request may come from
    // a page of another version, which expects different content.
    let caching = if uri.query() == Some(VERSION.as_str()) {
        "public, max-age=31536000, immutable"
    } else {
        "no-store"
    };
    let headers = [(CONTENT_TYPE, *media_type), (CACHE_CONTROL, caching)];
    (headers, *content).into_response()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn an_asset_is_cached_only_under_the_address_of_its_version() {
        let get = |name: &str, uri: &str| serve(Path(name.to_owned()), uri.parse().unwrap());
        let current = get("console.js", &address("console.js")).await;
        assert_eq!(current.headers()[CONTENT_TYPE], SCRIPT);
        assert_ne!(current.headers()[CACHE_CONTROL], "no-store");
        let other = get("console.js", "/assets/console.js?v=0").await;
        assert_eq!(other.headers()[CACHE_CONTROL], "no-store");
        assert_eq!(get("x", "/assets/x").await.status(), 404);
    }
}
