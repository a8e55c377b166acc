//! Identifies the user who requests a console page, from the session cookie.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use ordo_client::proto::{GetCallerResponse, Role};
use ordo_client::{Admin, CallError, Cluster, Reason};
use ordo_wire::access::role_of;
use tonic::Code;

use super::Session;
use super::cookies::{CookieKind, NewCookie};
use crate::admission;
use crate::app::App;
use crate::login::{self, page};

/// The request header that marks a page's automatic refresh, as opposed to a request by the user.
pub(crate) const REFRESH: &str = "ordo-refresh";
/// The actor that the audit trail records for a console user without an identity.
const ACTOR: &str = "console";
/// Timeout for asking a node for the user's identity and roles. The timeout is short because every page waits for this
/// call.
const CALLER_TIMEOUT: Duration = Duration::from_secs(4);

/// Extractor for the user who requests a console page. A node confirms the user's identity and roles on every request.
/// Without a valid session, the request is redirected to the login page.
#[derive(Clone)]
pub(crate) struct Visitor {
    session: Arc<Session>,
    cluster: Cluster,
    caller: Arc<GetCallerResponse>,
    timeout: Duration,
}

impl Visitor {
    /// Returns an admin client that authenticates with the user's token.
    pub(crate) fn admin(&self) -> Admin {
        self.admin_because("")
    }

    /// Like `admin`, but changes are recorded in the audit trail with `why` as their reason.
    pub(crate) fn admin_because(&self, why: &str) -> Admin {
        let admin = self.cluster().admin().timeout(self.timeout);
        admin.on_behalf_of(ACTOR, why)
    }

    /// Returns the cluster client that authenticates with the user's token.
    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub(crate) fn caller(&self) -> &GetCallerResponse {
        &self.caller
    }

    /// Returns the user's display name, "console" for the server's own token, or "anonymous" without a login.
    pub(crate) fn name(&self) -> &str {
        if !self.is_logged_in() {
            "anonymous"
        } else if self.caller.identity.is_empty() {
            ACTOR
        } else {
            &self.caller.display_name
        }
    }

    pub(crate) fn is_logged_in(&self) -> bool {
        self.session.is_logged_in()
    }

    /// Returns true if the nodes would let the user act in `role` on `interface`, which may also be a name prefix. An
    /// empty `interface` stands for all interfaces and the cluster itself. The result only controls what the console
    /// offers; the nodes enforce the roles.
    pub(crate) fn may(&self, role: Role, interface: &str) -> bool {
        has_role(&self.caller, role, |prefix| interface.starts_with(prefix))
    }

    /// Like [`Self::may`], but returns true if the user has `role` in any scope.
    pub(crate) fn may_somewhere(&self, role: Role) -> bool {
        has_role(&self.caller, role, |_| true)
    }

    /// Returns the session's CSRF token, which every posted form must carry in the field `csrf`.
    pub(crate) fn csrf(&self) -> &str {
        &self.session.csrf
    }

    /// Stores a value in the session, and returns a random id for it that is safe to put in a URL. The session retains
    /// only the most recently used values.
    pub(crate) fn store<T: Any + Send + Sync>(&self, value: T) -> String {
        self.session.store(value)
    }

    /// Among the session's stored values of type `T` that satisfy `counts`, keeps the `most` most recently used ones
    /// and evicts the rest.
    pub(crate) fn limit_stored<T: Any>(&self, most: usize, counts: impl Fn(&T) -> bool) {
        self.session.limit_stored(most, counts);
    }

    /// Returns the value that was stored under `id`, or `None` if the session does not have it.
    pub(crate) fn get_stored<T: Any + Send + Sync>(&self, id: &str) -> Option<Arc<T>> {
        self.session.get_stored(id)
    }

    fn new(app: &App, session: Arc<Session>, cluster: Cluster) -> Self {
        let caller = Arc::clone(&session.caller.lock());
        Self {
            session,
            cluster,
            caller,
            timeout: app.config.timeout,
        }
    }
}

impl FromRequestParts<App> for Visitor {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Response> {
        if let Some(visitor) = parts.extensions.get::<Self>() {
            return Ok(visitor.clone());
        }
        let is_refresh = parts.headers.contains_key(REFRESH);
        let id = CookieKind::Session.read(&app.url, &parts.headers);
        let session = id.as_ref().and_then(|id| app.sessions.find(id, is_refresh));
        let had_login = session
            .as_ref()
            .is_some_and(|session| session.is_logged_in());
        let visitor = match session {
            Some(session) => resume(app, session).await,
            None => {
                let cookie = parts.extensions.get::<NewCookie>().cloned();
                let begun = begin_anonymous(app, cookie.unwrap_or_default()).await;
                begun.map_err(page::unreachable)?
            }
        };
        if let Some(visitor) = visitor {
            parts.extensions.insert(visitor.clone());
            return Ok(visitor);
        }
        if let Some(id) = &id {
            app.sessions.remove(id);
        }
        if is_refresh {
            return Err(StatusCode::UNAUTHORIZED.into_response());
        }
        let has_ended = had_login || (id.is_some() && !app.config.anonymous);
        Err(login::redirect(parts, has_ended))
    }
}

/// Revalidates an existing session's credentials with a node. Returns `None` if they are no longer valid.
async fn resume(app: &App, session: Arc<Session>) -> Option<Visitor> {
    let token = match &session.tokens {
        Some(tokens) => Some(login::current_token(app, tokens).await?),
        None => None,
    };
    let cluster = match &token {
        Some(token) => app.cluster_as(token.clone()),
        None => app.anonymous_cluster()?,
    };
    match ask_caller(app, &cluster).await {
        // If the nodes do not enforce roles, they do not refuse an invalid token, but report an empty identity. A
        // changed identity therefore ends the session.
        Ok(caller) if caller.identity != session.identity => return None,
        Ok(caller) => {
            if let Some(token) = &token {
                admission::check(&app.config, token, &caller).ok()?;
            }
            *session.caller.lock() = Arc::new(caller);
        }
        Err(error) if is_unauthenticated(&error) => return None,
        // Keep the session during an outage. The page's own calls will fail too, and the page will explain the outage.
        Err(_) => {}
    }
    Some(Visitor::new(app, session, cluster))
}

/// Creates an anonymous session. Returns `None` if this server or the nodes require a login.
async fn begin_anonymous(app: &App, cookie: NewCookie) -> Result<Option<Visitor>, CallError> {
    let Some(cluster) = app.anonymous_cluster() else {
        return Ok(None);
    };
    let session = match ask_caller(app, &cluster).await {
        Ok(caller) => Session::new(caller, None),
        Err(error) if is_unauthenticated(&error) || is_rate_limited(&error) => return Ok(None),
        Err(error) => return Err(error),
    };
    let id = app.sessions.insert(Arc::clone(&session));
    let _ = cookie.0.set(CookieKind::Session.set(&app.url, Some(&id)));
    Ok(Some(Visitor::new(app, session, cluster)))
}

/// Asks a node for the identity and roles that belong to the credentials of `cluster`.
pub(crate) async fn ask_caller(
    app: &App,
    cluster: &Cluster,
) -> Result<GetCallerResponse, CallError> {
    let admin = cluster
        .admin()
        .timeout(app.config.timeout.min(CALLER_TIMEOUT));
    admin.caller().await
}

fn is_unauthenticated(error: &CallError) -> bool {
    matches!(error, CallError::Refused(refusal) if refusal.code == Code::Unauthenticated)
}

/// Returns true if the nodes rate-limited the call, as they do after many failed authentications from one address.
fn is_rate_limited(error: &CallError) -> bool {
    matches!(error, CallError::Unsent(last) if last.reason == Reason::RateLimited)
}

fn has_role(caller: &GetCallerResponse, role: Role, covers: impl Fn(&str) -> bool) -> bool {
    let includes = |granted| match (role_of(granted), role_of(role.into())) {
        (Ok(granted), Ok(wanted)) => granted.includes(wanted),
        _ => false,
    };
    let mut grants = caller.grants.iter();
    caller.access_mode != "required"
        || grants.any(|grant| includes(grant.role) && covers(&grant.interface_prefix))
}

#[cfg(test)]
mod tests {
    use ordo_client::proto::RoleGrant;

    use super::*;

    #[test]
    fn a_role_counts_within_its_scope_where_roles_are_required() {
        let mut caller = GetCallerResponse {
            access_mode: "required".to_owned(),
            grants: vec![RoleGrant {
                role: Role::Operator.into(),
                interface_prefix: "lab/".to_owned(),
                ..RoleGrant::default()
            }],
            ..GetCallerResponse::default()
        };
        let may = |caller: &GetCallerResponse, role, interface: &str| {
            has_role(caller, role, |prefix| interface.starts_with(prefix))
        };
        assert!(may(&caller, Role::Viewer, "lab/a") && may(&caller, Role::Operator, "lab/"));
        assert!(!may(&caller, Role::Reader, "lab/a") && !may(&caller, Role::Viewer, ""));
        caller.access_mode = "log".to_owned();
        assert!(may(&caller, Role::Reader, ""));
    }
}
