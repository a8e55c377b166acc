//! Who requests a page.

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

use super::cookies::{NewCookie, Purpose};
use super::{Session, lock};
use crate::app::App;
use crate::login::{self, page};

/// The header of a request by which a page refreshes itself.
pub(crate) const REFRESH: &str = "ordo-refresh";
/// The actor in the audit rows of a visitor without an identity.
const ACTOR: &str = "console";
/// Time limit for asking who a caller is. Every page waits for that.
const CALLER_WITHIN: Duration = Duration::from_secs(4);

/// The visitor of a page, as a node has just confirmed it. Without a valid session the response is a redirect to the
/// login page.
#[derive(Clone)]
pub(crate) struct Visitor {
    session: Arc<Session>,
    cluster: Cluster,
    caller: Arc<GetCallerResponse>,
    timeout: Duration,
}

impl Visitor {
    /// Administrative calls with the visitor's token.
    pub(crate) fn admin(&self) -> Admin {
        self.admin_because("")
    }

    /// The same, with a reason for the audit rows of changes.
    pub(crate) fn admin_because(&self, why: &str) -> Admin {
        let admin = self.cluster().admin().timeout(self.timeout);
        admin.on_behalf_of(ACTOR, why)
    }

    /// The cluster, with the visitor's token.
    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub(crate) fn caller(&self) -> &GetCallerResponse {
        &self.caller
    }

    /// A name to show.
    pub(crate) fn name(&self) -> &str {
        if self.is_logged_in() {
            &self.caller.display_name
        } else {
            "anonymous"
        }
    }

    pub(crate) fn is_logged_in(&self) -> bool {
        self.session.is_logged_in()
    }

    /// Returns true if the nodes would let the visitor act in `role` on `interface`, which may also be a prefix. Empty
    /// stands for all interfaces and the cluster itself. It decides only what is shown.
    pub(crate) fn may(&self, role: Role, interface: &str) -> bool {
        has_role(&self.caller, role, |prefix| interface.starts_with(prefix))
    }

    /// Like [`Self::may`], for at least one prefix.
    pub(crate) fn may_somewhere(&self, role: Role) -> bool {
        has_role(&self.caller, role, |_| true)
    }

    /// The value of the field `csrf`, which every posted form needs.
    pub(crate) fn csrf(&self) -> &str {
        &self.session.csrf
    }

    /// Keeps a value in the session, and returns an id for it that may be part of a URL. Only the most recently used
    /// values stay.
    pub(crate) fn keep<T: Any + Send + Sync>(&self, value: T) -> String {
        self.session.keep(value)
    }

    /// Drops all but the `most` recently used of the kept values for which `counts` is true.
    pub(crate) fn limit<T: Any>(&self, most: usize, counts: impl Fn(&T) -> bool) {
        self.session.limit(most, counts);
    }

    /// The value with this id, if the session still has it.
    pub(crate) fn kept<T: Any + Send + Sync>(&self, id: &str) -> Option<Arc<T>> {
        self.session.kept(id)
    }

    fn new(app: &App, session: Arc<Session>, cluster: Cluster) -> Self {
        let caller = Arc::clone(&lock(&session.caller));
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
        let id = Purpose::Session.read(&app.url, &parts.headers);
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
        let has_ended = had_login || (id.is_some() && !app.config.allows_anonymous());
        Err(login::redirect(parts, has_ended))
    }
}

/// Checks a session's credentials again. Returns `None` if they are no longer valid.
async fn resume(app: &App, session: Arc<Session>) -> Option<Visitor> {
    let cluster = match &session.tokens {
        Some(tokens) => app.cluster_as(login::current_token(app, tokens).await?),
        None => app.anonymous_cluster()?,
    };
    match ask_caller(app, &cluster).await {
        // Where roles are not required, an invalid token is not refused but has no identity.
        Ok(caller) if caller.identity != session.identity => return None,
        Ok(caller) => *lock(&session.caller) = Arc::new(caller),
        Err(error) if is_refused(&error) => return None,
        // An outage logs nobody out. The page's own calls fail, too, and it explains that.
        Err(_) => {}
    }
    Some(Visitor::new(app, session, cluster))
}

/// Begins a session without a login. Returns `None` if the server or the nodes require one.
async fn begin_anonymous(app: &App, cookie: NewCookie) -> Result<Option<Visitor>, CallError> {
    let Some(cluster) = app.anonymous_cluster() else {
        return Ok(None);
    };
    let session = match ask_caller(app, &cluster).await {
        Ok(caller) => Session::new(caller, None),
        Err(error) if is_refused(&error) || is_limited(&error) => return Ok(None),
        Err(error) => return Err(error),
    };
    let id = app.sessions.insert(Arc::clone(&session));
    let _ = cookie.0.set(Purpose::Session.set(&app.url, Some(&id)));
    Ok(Some(Visitor::new(app, session, cluster)))
}

/// Asks a node who makes the calls to `cluster`.
pub(crate) async fn ask_caller(
    app: &App,
    cluster: &Cluster,
) -> Result<GetCallerResponse, CallError> {
    let admin = cluster
        .admin()
        .timeout(app.config.timeout.min(CALLER_WITHIN));
    match admin.caller().await {
        Err(CallError::Refused(refusal)) if refusal.code == Code::Unimplemented => {
            Ok(GetCallerResponse {
                access_mode: "off".to_owned(),
                authentication_error: "logging in needs nodes of version 0.2".to_owned(),
                ..GetCallerResponse::default()
            })
        }
        answer => answer,
    }
}

fn is_refused(error: &CallError) -> bool {
    matches!(error, CallError::Refused(refusal) if refusal.code == Code::Unauthenticated)
}

/// After many failed authentications from one address, this is how nodes refuse further ones.
fn is_limited(error: &CallError) -> bool {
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
