//! Middleware in front of all pages and API calls. It checks the request's `Host` and `Origin`, refuses requests that a
//! handler would misinterpret, and sets the security headers on the response.
//!
//! Without the `Host` and `Origin` checks, any web page could use a server that needs no login, such as that of
//! `ordo dev`: by posting a form to the server (CSRF), or by pointing its own DNS name at the loopback address (DNS
//! rebinding).

use axum::extract::{MatchedPath, Request, State};
use axum::http::header::{ACCEPT_ENCODING, HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use ordo_server::http_content::{UnsupportedBody, check_plain, is_utf_8_form};
use ordo_tls::Mode;
use tokio::time::Instant;
use url::Host;

use crate::app::App;
use crate::config::Config;
use crate::problem::Problem;

/// Security headers that are added to every response, unless the handler has already set them.
const SECURITY_HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// Request headers that would make a change conditional or override its method. A change with one of these headers is
/// refused, because ignoring the header would execute something that the client did not intend.
const UNSUPPORTED_HEADERS: [&str; 4] = [
    "If-Match",
    "If-None-Match",
    "If-Unmodified-Since",
    "X-HTTP-Method-Override",
];

pub(crate) async fn guard(State(app): State<App>, request: Request, next: Next) -> Response {
    let begin = Instant::now();
    let method = request.method().clone();
    let route = request.extensions().get::<MatchedPath>().cloned();
    let checked =
        check(&app.config, &method, request.headers()).and_then(|()| check_unambiguous(&request));
    let mut response = match checked {
        Ok(()) => next.run(request).await,
        // `Accept-Encoding` on a 415 response tells the client that the content coding was refused, not the media type
        // (RFC 9110).
        Err(problem) if problem.status == StatusCode::UNSUPPORTED_MEDIA_TYPE => {
            ([(ACCEPT_ENCODING, "identity")], problem).into_response()
        }
        Err(problem) => problem.into_response(),
    };
    for (name, value) in SECURITY_HEADERS {
        let entry = response.headers_mut().entry(name);
        entry.or_insert(HeaderValue::from_static(value));
    }
    // Log the route's pattern rather than the URL, because a path or query string may contain anything that a user
    // typed.
    let route = route.as_ref().map_or("unknown", MatchedPath::as_str);
    let status = response.status().as_u16();
    tracing::debug!(%method, route, status, elapsed = ?begin.elapsed(), "served a request");
    response
}

fn check(config: &Config, method: &Method, headers: &HeaderMap) -> Result<(), Problem> {
    let mut hosts = headers.get_all(HOST).iter();
    let authority = match (hosts.next(), hosts.next()) {
        (Some(host), None) => Authority::try_from(host.as_bytes()).ok(),
        _ => None,
    };
    let Some(authority) = authority.filter(|authority| !authority.as_str().contains('@')) else {
        return Err(Problem::invalid("Host", "exactly one host is required"));
    };
    if !is_own_host(config, authority.host()) {
        let text = format!(
            "this server does not serve the host {:?}; name it in `public_url` or `allowed_hosts`",
            authority.host()
        );
        return Err(Problem::new(StatusCode::FORBIDDEN, text));
    }
    let is = |name, value: &str| headers.get(name).is_some_and(|found| found == value);
    // Allow cross-site navigation with GET, because links in alerts and the identity provider's redirect come from
    // other sites.
    let is_link = method == Method::GET && is("sec-fetch-mode", "navigate");
    let is_other_site = is("sec-fetch-site", "cross-site") || is("sec-fetch-site", "same-site");
    let mut origins = headers.get_all(ORIGIN).iter();
    let has_own_origin =
        origins.all(|origin| is_own_origin(config, origin.to_str().unwrap_or(""), &authority));
    if !has_own_origin || (is_other_site && !is_link) {
        let text =
            "requests from pages of another origin are refused; behind a proxy, set `public_url`";
        return Err(Problem::new(StatusCode::FORBIDDEN, text));
    }
    Ok(())
}

/// Refuses a request that a handler would misinterpret, such as one with a compressed body, a query string that is not
/// UTF-8, or a precondition header on a change.
fn check_unambiguous(request: &Request) -> Result<(), Problem> {
    check_plain(request.headers()).map_err(|error| {
        let status = match error {
            UnsupportedBody::Coded("Content-Encoding") => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            _ => StatusCode::BAD_REQUEST,
        };
        Problem::new(status, error.to_string())
    })?;
    if !is_utf_8_form(request.uri().query().unwrap_or_default().as_bytes()) {
        return Err(Problem::invalid(
            "query",
            "expected UTF-8 behind the percent signs",
        ));
    }
    let unsupported = UNSUPPORTED_HEADERS
        .into_iter()
        .find(|name| request.headers().contains_key(*name));
    if let Some(name) = unsupported
        && !request.method().is_safe()
    {
        Err(Problem::invalid(
            name,
            "this header is not supported; remove it",
        ))
    } else {
        Ok(())
    }
}

/// Returns true if the server accepts `host` in the `Host` header. IP addresses and `localhost` are always accepted,
/// because an attacker cannot use them for DNS rebinding. The port is ignored, because tunnels and containers change
/// it.
fn is_own_host(config: &Config, host: &str) -> bool {
    let name = match Host::parse(host) {
        Ok(Host::Domain(name)) => name,
        Ok(Host::Ipv4(_) | Host::Ipv6(_)) => return true,
        Err(_) => return false,
    };
    let public = config.public_url.as_ref().and_then(|url| url.host_str());
    let allowed = config.allowed_hosts.iter().map(String::as_str);
    let mut names = allowed.chain(public).chain(["localhost"]);
    names.any(|own| own.eq_ignore_ascii_case(&name))
}

fn is_own_origin(config: &Config, origin: &str, authority: &Authority) -> bool {
    if let Some(url) = &config.public_url {
        if origin == url.origin().ascii_serialization() {
            return true;
        }
        if url.host_str() == Some(authority.host()) && url.scheme() == "https" {
            return false;
        }
    }
    origin.split_once("://").is_some_and(|(scheme, rest)| {
        let is_served =
            scheme == "https" || (scheme == "http" && config.tls.mode != Mode::Required);
        is_served && rest.eq_ignore_ascii_case(authority.as_str())
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    fn passes(method: Method, headers: &[(&'static str, &str)]) -> bool {
        let config = Config {
            public_url: Some("https://ordo.example".parse().unwrap()),
            allowed_hosts: vec!["web-1.example".to_owned()],
            ..Config::default()
        };
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, value.parse().unwrap());
        }
        check(&config, &method, &map).is_ok()
    }

    #[test]
    fn only_addresses_and_configured_names_are_served() {
        let served = |host| passes(Method::GET, &[("host", host)]);
        for host in [
            "127.0.0.1:7480",
            "[::1]:1",
            "localhost",
            "ORDO.example",
            "web-1.example:80",
        ] {
            assert!(served(host), "{host}");
        }
        for host in [
            "other.example",
            "localhost.other.example",
            "127.0.0.1.other.example",
            "a@localhost",
            "",
        ] {
            assert!(!served(host), "{host}");
        }
        assert!(!passes(Method::GET, &[]));
        assert!(!passes(
            Method::GET,
            &[("host", "localhost"), ("host", "localhost")]
        ));
    }

    #[test]
    fn only_the_servers_own_pages_may_post() {
        let posts = |host, origin| passes(Method::POST, &[("host", host), ("origin", origin)]);
        assert!(posts("localhost:7480", "http://localhost:7480"));
        assert!(posts("127.0.0.1:7480", "https://ordo.example"));
        assert!(!posts("localhost:7480", "http://localhost:3000"));
        assert!(!posts("localhost:7480", "null"));
        assert!(!posts("ordo.example", "http://ordo.example"));
    }

    #[test]
    fn another_site_may_only_link_to_a_page() {
        let from = |method, site, mode| {
            let headers = [
                ("host", "localhost"),
                ("sec-fetch-site", site),
                ("sec-fetch-mode", mode),
            ];
            passes(method, &headers)
        };
        assert!(from(Method::GET, "cross-site", "navigate"));
        assert!(from(Method::POST, "same-origin", "cors"));
        assert!(!from(Method::GET, "cross-site", "no-cors"));
        assert!(!from(Method::POST, "same-site", "navigate"));
    }
}
