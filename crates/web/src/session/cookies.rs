//! The console's session cookie and login cookie, each of which holds a random id.

use std::sync::{Arc, OnceLock};

use axum::extract::Request;
use axum::http::header::{COOKIE, SET_COOKIE};
use axum::http::{HeaderMap, HeaderValue};
use axum::middleware::Next;
use axum::response::Response;
use cookie::{Cookie, SameSite};
use url::Url;

/// Length of the base64-encoded random id in a cookie.
const ID_BYTES: usize = 43;

/// Identifies one of the console's two cookies.
#[derive(Clone, Copy)]
pub(crate) enum CookieKind {
    Session,
    /// The cookie that ties a login in progress to the browser that started it.
    Login,
}

/// A slot in the request's extensions for a `Set-Cookie` value. An extractor cannot change the response, so when it
/// creates a session, it leaves the cookie here for middleware to send.
#[derive(Clone, Default)]
pub(super) struct NewCookie(pub(super) Arc<OnceLock<HeaderValue>>);

/// Middleware that gives each request an empty [`NewCookie`] slot, and adds any cookie left there to the response.
pub(crate) async fn send_new(mut request: Request, next: Next) -> Response {
    let new = NewCookie::default();
    request.extensions_mut().insert(new.clone());
    let mut response = next.run(request).await;
    if let Some(cookie) = new.0.get() {
        response.headers_mut().append(SET_COOKIE, cookie.clone());
    }
    response
}

impl CookieKind {
    /// Returns the id in this cookie of a request, or `None` if the cookie is missing or malformed. `url` is the
    /// server's own URL, which determines the cookie's name.
    pub(crate) fn read(self, url: &Url, headers: &HeaderMap) -> Option<String> {
        let name = self.name(url);
        // Decode lossily, because the header may include non-ASCII cookies of other applications on this host.
        let lines = headers.get_all(COOKIE).iter();
        let lines = lines.map(|line| String::from_utf8_lossy(line.as_bytes()));
        let mut cookies = lines.flat_map(Cookie::split_parse).flatten();
        let is_id = |id: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            id.len() == ID_BYTES && id.bytes().all(is_allowed)
        };
        let found = cookies.find(|cookie| cookie.name() == name && is_id(cookie.value()));
        found.map(|cookie| cookie.value().to_owned())
    }

    /// Returns the `Set-Cookie` value that stores `id` until the browser closes, or that removes the cookie if `id` is
    /// `None`.
    pub(crate) fn set(self, url: &Url, id: Option<&str>) -> HeaderValue {
        let mut cookie = Cookie::build((self.name(url), id.unwrap_or_default()))
            .path("/")
            .http_only(true)
            // With `Strict`, the browser would omit the cookie when following a link in an alert or the identity
            // provider's redirect.
            .same_site(SameSite::Lax)
            .secure(url.scheme() == "https")
            .build();
        if id.is_none() {
            cookie.make_removal();
        }
        HeaderValue::try_from(cookie.to_string()).expect("names and ids are printable ASCII")
    }

    /// Returns the cookie's name. The name includes the port, because browsers share cookies between all ports of a
    /// host, and several servers may run on one host.
    fn name(self, url: &Url) -> String {
        let prefix = if url.scheme() == "https" {
            "__Host-"
        } else {
            ""
        };
        let purpose = match self {
            Self::Session => "session",
            Self::Login => "login",
        };
        let port = url.port().map(|port| format!("_{port}"));
        format!("{prefix}ordo_{purpose}{}", port.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::session::random_id;

    #[test]
    fn under_https_a_cookie_is_secure_and_tied_to_its_host() {
        let set = |url: &str| CookieKind::Session.set(&url.parse().unwrap(), Some("id"));
        assert_eq!(
            set("https://ordo.example"),
            "__Host-ordo_session=id; HttpOnly; SameSite=Lax; Secure; Path=/"
        );
        assert_eq!(
            set("http://127.0.0.1:7480"),
            "ordo_session_7480=id; HttpOnly; SameSite=Lax; Path=/"
        );
    }

    #[test]
    fn a_cookie_is_found_among_those_of_others() {
        let url = "http://127.0.0.1:7480".parse().unwrap();
        let id = random_id();
        let line =
            format!("a=é; b; ordo_session_7481={id}; ordo_session_7480=; ordo_login_7480={id}");
        let headers = HeaderMap::from_iter([(COOKIE, line.into_bytes().try_into().unwrap())]);
        assert_eq!(CookieKind::Session.read(&url, &headers), None);
        assert_eq!(CookieKind::Login.read(&url, &headers), Some(id));
    }
}
