//! Extracts the caller's bearer token and the reason for the audit trail (`Ordo-Why`) from an API request.

use axum::extract::FromRequestParts;
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use ordo_client::{Admin, Cluster, Orders, Reason, Secret};
use ordo_wire::instance::{FIELD, Instance};
use ordo_wire::limits::REASON_BYTES_MAX;

use super::extract::header;
use crate::admission;
use crate::app::App;
use crate::problem::Problem;

/// The actor that the audit trail records for an API caller without an identity.
const ACTOR: &str = "http-api";

/// The caller of the API. Cookies are ignored, so a browser's login never authorizes a call.
pub(super) struct Caller {
    pub(super) app: App,
    /// A cluster client that sends the caller's token with every call.
    pub(super) cluster: Cluster,
    pub(super) token: Option<Secret>,
    why: String,
}

impl Caller {
    pub(super) fn admin(&self) -> Admin {
        let admin = self.cluster.admin().timeout(self.app.config.timeout);
        admin.on_behalf_of(ACTOR, &self.why)
    }

    /// Returns an admin client for calls about `interface`. If the request names an `instance`, the nodes refuse those
    /// calls for any other instance of the interface.
    pub(super) fn admin_for(
        &self,
        interface: &str,
        instance: Option<&str>,
    ) -> Result<Admin, Problem> {
        let Some(instance) = instance else {
            return Ok(self.admin());
        };
        Instance::parse(FIELD, instance)
            .map_err(|failure| Problem::invalid(FIELD, failure.text))?;
        Ok(self.admin().for_instance(interface, instance))
    }

    pub(super) fn orders(&self) -> Orders {
        let orders = self.cluster.orders().timeout(self.app.config.timeout);
        orders.without_waiting().on_behalf_of(ACTOR, &self.why)
    }
}

impl FromRequestParts<App> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Problem> {
        let token = token(&parts.headers)?;
        let cluster = match &token {
            Some(token) => admit(app, token).await?,
            None => app.anonymous_cluster().ok_or_else(|| {
                unauthenticated("the call has no token; send `Authorization: Bearer TOKEN`")
            })?,
        };
        let why = header(&parts.headers, "Ordo-Why")?.unwrap_or_default();
        if why.len() > REASON_BYTES_MAX {
            let text = format!(
                "the text has {} bytes; the limit is {REASON_BYTES_MAX}",
                why.len()
            );
            return Err(Problem::invalid("Ordo-Why", text));
        }
        Ok(Self {
            app: app.clone(),
            cluster,
            token,
            why,
        })
    }
}

/// Returns a cluster client for `token`, or refuses a token that the server does not accept.
async fn admit(app: &App, token: &Secret) -> Result<Cluster, Problem> {
    let cluster = app.cluster_as(token.clone());
    let is_accepted = app.config.anonymous
        || admission::is_own_token(&app.config, token)
        || app.admitted.contains(token);
    if !is_accepted {
        let admin = cluster.admin().timeout(app.config.timeout);
        let caller = admin.caller().await.map_err(|error| {
            let why = admission::explain_unsent(&app.config, &error);
            why.map_or_else(|| error.into(), |why| unauthenticated(&why))
        })?;
        admission::check(&app.config, token, &caller).map_err(|text| unauthenticated(&text))?;
        app.admitted.insert(token);
    }
    Ok(cluster)
}

fn token(headers: &HeaderMap) -> Result<Option<Secret>, Problem> {
    let Some(value) = header(headers, AUTHORIZATION.as_str())? else {
        return Ok(None);
    };
    match value.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
            let secret = token.parse::<Secret>();
            Ok(Some(
                secret.map_err(|error| unauthenticated(&error.to_string()))?,
            ))
        }
        _ => Err(unauthenticated(
            "the header Authorization must be `Bearer TOKEN`",
        )),
    }
}

fn unauthenticated(text: &str) -> Problem {
    Problem::new(StatusCode::UNAUTHORIZED, text).because(Reason::Unauthenticated)
}
