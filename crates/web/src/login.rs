//! Logging in to the console, with a token or through an identity provider, and logging out.

pub(crate) mod page;
mod provider;
#[cfg(test)]
mod tests;
mod tokens;

use axum::Router;
use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::header::{REFERER, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use ordo_client::{CallError, Reason, Secret};
use ordo_wire::token::JWT_BYTES_MAX;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use url::Url;

use crate::admission;
use crate::app::App;
use crate::session::cookies::CookieKind;
use crate::session::{Session, ask_caller, digest, random_id, read_form};
use page::{LoginPage, Notice};
pub(crate) use provider::Provider;
use provider::{Callback, CodeExchangeResult};
pub(crate) use tokens::{Tokens, current_token};

pub(crate) const LOGIN: &str = "/login";
const CALLBACK: &str = "/login/callback";
const LOGOUT: &str = "/logout";
/// Maximum length of the path to which the browser returns after logging in.
const NEXT_BYTES_MAX: usize = 2_048;
/// Maximum size of the login form: enough for the longest token and return path with every byte percent-encoded.
const FORM_BYTES_MAX: usize = 3 * (JWT_BYTES_MAX + NEXT_BYTES_MAX) + 1_024;

pub(crate) fn routes() -> Router<App> {
    Router::new()
        .route(LOGIN, get(show).post(with_token))
        .route("/login/oidc", get(to_provider))
        .route(CALLBACK, get(from_provider))
        .route(LOGOUT, post(log_out))
}

/// The parameters of the login page, both in the query string and in the posted form.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LoginFields {
    next: String,
    notice: String,
    token: String,
    /// True if the page took the token from a login link and posted it by itself.
    from_link: bool,
}

/// Redirects a request without a valid session to the login page, which returns to the requested page after the login.
/// With `has_ended`, the login page says that the previous session has ended.
pub(crate) fn redirect(request: &Parts, has_ended: bool) -> Response {
    // A redirect cannot repeat a POST, so in that case return to the page that had the form.
    let page = match request.method {
        Method::GET | Method::HEAD => Some(request.uri.clone()),
        _ => (request.headers.get(REFERER)).and_then(|url| Uri::try_from(url.as_bytes()).ok()),
    };
    let path = page.as_ref().and_then(Uri::path_and_query);
    let next = local_path(path.map_or("/", |path| path.as_str()));
    let query = [
        (next != "/").then_some(("next", next)),
        has_ended.then_some(("notice", "ended")),
    ];
    let query: Vec<_> = query.into_iter().flatten().collect();
    let query = serde_urlencoded::to_string(query).expect("pairs of strings are a query");
    Redirect::to(format!("{LOGIN}?{query}").trim_end_matches('?')).into_response()
}

async fn show(State(app): State<App>, headers: HeaderMap, RawQuery(query): RawQuery) -> Response {
    let fields: LoginFields = parse(query);
    let notice = match fields.notice.as_str() {
        "ended" => Some(Notice::info(
            "Your session has ended. Log in again to continue.",
        )),
        "logged-out" => Some(Notice::info("You have logged out.")),
        _ => None,
    };
    LoginAttempt::new(&app, &headers, &fields.next).page(notice)
}

async fn with_token(State(app): State<App>, headers: HeaderMap, body: Body) -> Response {
    let mut attempt = LoginAttempt::new(&app, &headers, "");
    let fields: LoginFields = match read_form(body, FORM_BYTES_MAX, &attempt.csrf()).await {
        Ok(fields) => fields,
        Err(problem) if problem.status == StatusCode::FORBIDDEN => {
            let text = "the form has expired, or the browser does not accept cookies; try again";
            return attempt.fail(problem.status, text);
        }
        Err(problem) => return attempt.fail(problem.status, &problem.detail),
    };
    attempt.next = local_path(&fields.next).to_owned();
    match fields.token.parse::<Secret>() {
        // Otherwise a link from another site could log this browser in as someone else.
        Ok(token) if fields.from_link && !admission::is_own_token(&app.config, &token) => {
            let text = "the link does not have the current token of this server";
            attempt.fail(StatusCode::FORBIDDEN, text)
        }
        Ok(token) => attempt.log_in(Tokens::fixed(token)).await,
        Err(error) => attempt.fail(StatusCode::BAD_REQUEST, &error.to_string()),
    }
}

/// Starts a login at the identity provider by redirecting to it. The login page uses a link for this, not a form,
/// because the content security policy forbids forms that lead to another site.
async fn to_provider(
    State(app): State<App>,
    headers: HeaderMap,
    RawQuery(query): RawQuery,
) -> Response {
    let attempt = LoginAttempt::new(&app, &headers, &parse::<LoginFields>(query).next);
    let Some(provider) = &app.provider else {
        return attempt.without_provider();
    };
    attempt.begin_at(provider, false).await
}

async fn from_provider(
    State(app): State<App>,
    headers: HeaderMap,
    RawQuery(query): RawQuery,
) -> Response {
    let mut attempt = LoginAttempt::new(&app, &headers, "");
    let callback = parse::<Callback>(query);
    let Some(provider) = &app.provider else {
        return attempt.without_provider();
    };
    let Some(login) = provider.take(&attempt.browser_id, &callback.state) else {
        let text = format!(
            "this login has expired, was already used, or did not begin in this browser at {}; try again",
            app.url
        );
        return attempt.fail(StatusCode::BAD_REQUEST, &text);
    };
    attempt.next.clone_from(&login.next);
    match provider
        .finish(&login, &callback, &callback_url(&app))
        .await
    {
        Ok(CodeExchangeResult::Tokens(tokens)) => attempt.log_in(tokens).await,
        Ok(CodeExchangeResult::NeedsConsent) => attempt.begin_at(provider, true).await,
        Err(error) => attempt.fail(StatusCode::FORBIDDEN, &error),
    }
}

/// Ends the session and removes its cookie. Logging out calls no node, so it also works during an outage.
async fn log_out(State(app): State<App>, headers: HeaderMap, body: Body) -> Response {
    let id = CookieKind::Session
        .read(&app.url, &headers)
        .unwrap_or_default();
    if let Some(session) = app.sessions.find(&id, true) {
        if let Err(problem) = read_form::<LoginFields>(body, FORM_BYTES_MAX, &session.csrf).await {
            return page::problem(problem);
        }
        app.sessions.remove(&id);
        tracing::info!(identity = session.identity, "logged out");
    }
    let cookie = [(SET_COOKIE, CookieKind::Session.set(&app.url, None))];
    (cookie, Redirect::to(&format!("{LOGIN}?notice=logged-out"))).into_response()
}

/// The context of one request that is part of logging in.
struct LoginAttempt<'a> {
    app: &'a App,
    /// The random id that identifies the browser: the value of the login cookie, or a new id if there is no such
    /// cookie.
    browser_id: String,
    /// The id of the browser's current session, which a successful login replaces.
    session: Option<String>,
    next: String,
}

impl<'a> LoginAttempt<'a> {
    fn new(app: &'a App, headers: &HeaderMap, next: &str) -> Self {
        Self {
            app,
            browser_id: (CookieKind::Login.read(&app.url, headers)).unwrap_or_else(random_id),
            session: CookieKind::Session.read(&app.url, headers),
            next: local_path(next).to_owned(),
        }
    }

    /// Returns the CSRF token of the login form, which keeps other sites from logging this browser in as someone else.
    fn csrf(&self) -> String {
        digest(&self.browser_id)
    }

    /// Redirects the browser to the identity provider's login page.
    async fn begin_at(&self, provider: &Provider, asks_consent: bool) -> Response {
        let redirect = callback_url(self.app);
        match provider
            .begin(&self.browser_id, &redirect, &self.next, asks_consent)
            .await
        {
            Ok(url) => self.with_cookie(Redirect::to(url.as_str()).into_response()),
            Err(error) => self.fail(StatusCode::BAD_GATEWAY, &error),
        }
    }

    /// Creates a session if the nodes accept the token, and otherwise shows the login page with the error.
    async fn log_in(&self, tokens: Tokens) -> Response {
        let app = self.app;
        let caller = match ask_caller(app, &app.cluster_as(tokens.bearer.clone())).await {
            Ok(caller) => caller,
            Err(CallError::Refused(refusal)) => {
                return self.fail(StatusCode::FORBIDDEN, &refusal.text);
            }
            Err(CallError::Unsent(last)) if last.reason == Reason::RateLimited => {
                return self.fail(StatusCode::TOO_MANY_REQUESTS, &last.text);
            }
            Err(error) if let Some(why) = admission::explain_unsent(&app.config, &error) => {
                return self.fail(StatusCode::FORBIDDEN, &why);
            }
            Err(error) => {
                let text = format!("the cluster cannot check the login now: {error}");
                return self.fail(StatusCode::SERVICE_UNAVAILABLE, &text);
            }
        };
        if let Err(why) = admission::check(&app.config, &tokens.bearer, &caller) {
            return self.fail(StatusCode::FORBIDDEN, &why);
        }
        if caller.access_mode == "required" && caller.grants.is_empty() {
            tracing::info!(identity = caller.identity, "refused a login without a role");
            return self.page(Some(Notice::no_role(&caller)));
        }
        tracing::info!(
            identity = caller.identity,
            name = caller.display_name,
            "logged in"
        );
        if let Some(replaced) = &self.session {
            app.sessions.remove(replaced);
        }
        let id = app.sessions.insert(Session::new(caller, Some(tokens)));
        let cookie = [(SET_COOKIE, CookieKind::Session.set(&app.url, Some(&id)))];
        (cookie, Redirect::to(&self.next)).into_response()
    }

    fn without_provider(&self) -> Response {
        let text = "this server has no [oidc] in its configuration; use a token";
        self.fail(StatusCode::NOT_FOUND, text)
    }

    fn fail(&self, status: StatusCode, why: &str) -> Response {
        tracing::debug!(why, "a login failed");
        self.page(Some(Notice::failure(status, why)))
    }

    fn page(&self, notice: Option<Notice>) -> Response {
        let page = LoginPage {
            csrf: self.csrf(),
            next: self.next.clone(),
            has_provider: self.app.provider.is_some(),
            notice,
        };
        self.with_cookie(page.into_response())
    }

    fn with_cookie(&self, mut response: Response) -> Response {
        let cookie = CookieKind::Login.set(&self.app.url, Some(&self.browser_id));
        response.headers_mut().append(SET_COOKIE, cookie);
        response
    }
}

fn parse<T: DeserializeOwned + Default>(query: Option<String>) -> T {
    serde_urlencoded::from_str(&query.unwrap_or_default()).unwrap_or_default()
}

fn callback_url(app: &App) -> Url {
    let mut url = app.url.clone();
    url.set_path(CALLBACK);
    url
}

/// Returns `path` if it is a page of this server, and `/` otherwise, which prevents open redirects. Backslashes and
/// whitespace are refused, because browsers treat a backslash as a slash, and ignore tabs and line breaks.
fn local_path(path: &str) -> &str {
    let is_local = path.starts_with('/')
        && !path.starts_with("//")
        && path
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    let is_page = !path.starts_with(LOGIN) && !path.starts_with(LOGOUT);
    if is_local && is_page && path.len() <= NEXT_BYTES_MAX {
        path
    } else {
        "/"
    }
}
