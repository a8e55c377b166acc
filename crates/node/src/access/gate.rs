//! Authenticates callers against this node's copy of the replicated tokens and grants, and tracks whether that copy may
//! be stale.

use super::caller::{Caller, Credential};
use super::denials::{FAILURES_WINDOW, FailedAuthentications, UnauditedDenials};
use super::oidc::{self, OidcTokenClaims, OidcTokenVerifier};
use super::restores::RestoreStatus;
use super::usage::{CallPermit, IdentityUsage};
use crate::config::{AccessConfig, AccessMode, ConfigErrors};
use crate::metrics::Metrics;
use crate::proposer::WallClock;
use ordo_core::WallTime;
use ordo_core::access::{
    Access, CERTIFICATE_PREFIX, GROUP_PREFIX, Role, RoleGrant, TOKEN_PREFIX, TokenHash,
};
use ordo_wire::access::{grant_to_proto, identity_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long the copy of the tokens and grants counts as current after a confirmation by the leader. Streams are
/// rechecked every 400 ms, so a stale node ends them within 5 s.
const CURRENT_FOR: Duration = Duration::from_millis(4_500);
/// Maximum number of grants in a `GetCaller` response. The limit keeps the response small for a member of many groups.
const DESCRIBED_GRANTS_MAX: usize = 4_000;
/// How long before a token expires the status begins to warn about it. For a short-lived token, the period is capped at
/// a third of its lifetime.
const EXPIRY_WARNING_MS: u64 = 14 * 24 * 3_600_000;
/// Maximum number of expiring tokens that the cluster status names.
const EXPIRING_NAMED_MAX: usize = 20;

/// Authenticates a node's callers against a shared copy of the tokens and grants, and records denied calls.
pub(crate) struct Gate {
    pub(crate) mode: AccessMode,
    /// True if only callers with the role `reader` may see the texts that workers and receivers wrote.
    pub(super) hides_reasons: bool,
    /// The bootstrap admins from the configuration, as (identity, token hash). The hash is `None` for a certificate.
    /// They are ignored once the replicated state has an admin.
    pub(crate) first_admins: Vec<(String, Option<TokenHash>)>,
    /// The cluster's incarnation and restore status. Callers that have seen a higher incarnation are refused.
    pub(crate) restores: RestoreStatus,
    /// Verifies OpenID Connect tokens; `None` unless `[access.oidc]` is configured.
    pub(crate) verifier: Option<OidcTokenVerifier>,
    wall: WallClock,
    metrics: Arc<Metrics>,
    pub(super) view: watch::Sender<AccessSnapshot>,
    /// True if a caller is waiting for the leader to confirm that this node's copy of the tokens and grants is current,
    /// which makes the node ask for a confirmation sooner.
    is_confirmation_requested: AtomicBool,
    usage: Arc<IdentityUsage>,
    failures: Mutex<FailedAuthentications>,
    denials: Mutex<UnauditedDenials>,
}

/// This node's copy of the tokens and grants. Open streams watch it, and recheck their caller on every change.
#[derive(Default)]
pub(super) struct AccessSnapshot {
    access: Arc<Access>,
    /// `access` includes every change that the cluster acknowledged before this time. `None` until the first
    /// confirmation.
    confirmed_at: Option<Instant>,
}

/// An authenticated identity and its grants.
pub(super) type IdentityWithGrants = (Arc<str>, Arc<[RoleGrant]>);

impl Gate {
    pub(crate) fn new(
        config: &AccessConfig,
        wall: WallClock,
        metrics: Arc<Metrics>,
    ) -> Result<Arc<Self>, ConfigErrors> {
        let invalid = |problem| ConfigErrors(vec![problem]);
        let token = config.admin_token().map_err(invalid)?;
        let token = token.map(|secret| (format!("{TOKEN_PREFIX}admin"), Some(secret.hash())));
        let certificate = config.admin_certificate_name.iter();
        let certificate = certificate.map(|name| (format!("{CERTIFICATE_PREFIX}{name}"), None));
        Ok(Arc::new(Self {
            mode: config.mode,
            hides_reasons: config.hide_reasons,
            is_confirmation_requested: AtomicBool::new(false),
            first_admins: token.into_iter().chain(certificate).collect(),
            restores: RestoreStatus::new(Arc::clone(&metrics)),
            verifier: config
                .oidc
                .as_ref()
                .map(OidcTokenVerifier::new)
                .transpose()
                .map_err(invalid)?,
            wall,
            metrics,
            view: watch::Sender::default(),
            usage: IdentityUsage::new(config),
            failures: Mutex::default(),
            denials: Mutex::default(),
        }))
    }

    /// Updates the gate's copy of the tokens and grants if the replicated state has changed them. Runs on the machine
    /// thread.
    pub(crate) fn update_access(&self, access: &Arc<Access>) {
        if !Arc::ptr_eq(&self.view.borrow().access, access) {
            self.view
                .send_modify(|view| view.access = Arc::clone(access));
        }
    }

    /// Applies the backup repository's mark that this cluster is superseded, or the removal of that mark. Setting the
    /// mark ends all client streams.
    pub(crate) fn apply_superseded_mark(&self, mark: ordo_backup::SupersededMark) {
        if !self.restores.set_mark(mark) {
            return;
        }
        self.recheck_streams();
        match self.restores.superseded() {
            Some(failure) => tracing::error!("{}", failure.text),
            None => tracing::info!("the cluster is no longer marked as superseded"),
        }
    }

    /// The tokens and grants as this node has applied them.
    pub(crate) fn access(&self) -> Arc<Access> {
        Arc::clone(&self.view.borrow().access)
    }

    /// Records that this node has applied every change that the cluster acknowledged before `at`.
    pub(crate) fn confirm(&self, at: Instant) {
        self.view
            .send_modify(|view| view.confirmed_at = view.confirmed_at.max(Some(at)));
    }

    /// Makes all open streams recheck their credentials. Credentials can expire without any change of the state, so
    /// this is called periodically.
    pub(crate) fn recheck_streams(&self) {
        self.view.send_modify(|_| ());
    }

    /// Returns true if the copy of the tokens and grants was confirmed within `CURRENT_FOR`, so no older revocation can
    /// have been missed.
    pub(crate) fn is_current(&self) -> bool {
        let confirmed_at = self.view.borrow().confirmed_at;
        confirmed_at.is_some_and(|at| at.elapsed() < CURRENT_FOR)
    }

    /// Asks the leader for an early confirmation that this node's tokens and grants are current, and waits until this
    /// node has applied every change that the cluster acknowledged before `at`.
    pub(crate) async fn confirmed_since(&self, at: Instant) {
        self.is_confirmation_requested
            .store(true, Ordering::Relaxed);
        let mut view = self.view.subscribe();
        // This cannot fail, because `self` owns the sender.
        let _ = view.wait_for(|view| view.confirmed_at >= Some(at)).await;
    }

    /// Returns true if a caller has requested that the leader confirm this node's tokens and grants early, since this
    /// method was last called, and clears the request.
    pub(crate) fn take_confirmation_request(&self) -> bool {
        self.is_confirmation_requested
            .swap(false, Ordering::Relaxed)
    }

    /// The current wall-clock time, against which the expiry of credentials is checked.
    pub(crate) fn now(&self) -> WallTime {
        WallTime((self.wall)())
    }

    /// Verifies a JSON Web Token, which may involve waiting for the provider's signing key to be fetched. Any other
    /// credential is returned unchanged.
    pub(crate) async fn verify(&self, credential: Credential) -> Credential {
        let Credential::Jwt(hash, token) = credential else {
            return credential;
        };
        // The first admin's secret is chosen by the operator, so one of Ordo's own tokens may happen to look like a
        // JSON Web Token.
        let is_configured = self
            .first_admins
            .iter()
            .any(|(_, configured)| *configured == Some(hash));
        if is_configured || self.access().token_with(&hash).is_some() {
            return Credential::Token(hash);
        }
        let claims = match &self.verifier {
            Some(verifier) => verifier.verify(&token, hash, self.now()).await,
            None => Err(oidc::invalid(
                "this node has no [access.oidc] in its configuration",
            )),
        };
        Credential::Oidc(claims.map_err(Box::new))
    }

    /// Returns the identity and grants of a credential. Fails if the credential is missing, unknown, expired or
    /// revoked.
    pub(super) fn authenticate(
        &self,
        credential: &Credential,
    ) -> Result<IdentityWithGrants, Failure> {
        let access = self.access();
        let now = self.now();
        let first_admins = if access.has_admin() {
            &[]
        } else {
            &self.first_admins[..]
        };
        let unknown = |text| Err(Failure::new(Reason::Unauthenticated, text));
        let identity: Arc<str> = match credential {
            Credential::None => {
                return unknown(
                    "the call has no credentials; pass a token or a client certificate",
                );
            }
            Credential::Malformed => {
                return unknown("the metadata `authorization` must be `Bearer ` and a token");
            }
            Credential::Oidc(Err(failure)) => return Err(Failure::clone(failure)),
            Credential::Oidc(Ok(claims)) if claims.expires <= now => {
                return Err(expired(&claims.identity, claims.expires.0));
            }
            Credential::Oidc(Ok(claims)) => {
                let grants = grants_with_groups(&access, claims).map(|(_, grant)| grant.clone());
                let grants = grants
                    .into_iter()
                    .collect::<BTreeSet<_>>()
                    .into_iter()
                    .collect();
                return Ok((Arc::clone(&claims.identity), grants));
            }
            Credential::Token(hash) | Credential::Jwt(hash, _) => match access.token_with(hash) {
                Some((identity, token)) if token.revoked => {
                    let text = format!("{identity} has been revoked");
                    return Err(Failure::new(Reason::CredentialsRevoked, text));
                }
                Some((identity, token)) if token.has_expired(now) => {
                    self.usage.note_use(identity);
                    let at = token.expires.unwrap_or(now);
                    return Err(expired(identity, at.0));
                }
                Some((identity, _)) => Arc::clone(identity),
                None => match first_admins
                    .iter()
                    .find(|(_, configured)| *configured == Some(*hash))
                {
                    Some((identity, _)) => identity.as_str().into(),
                    None => return unknown("this cluster does not know the token"),
                },
            },
            Credential::Certificate(certificate) => {
                let identity = format!("{CERTIFICATE_PREFIX}{}", certificate.common_name);
                if identity_of("certificate", &identity).is_err() {
                    return unknown(
                        "the client certificate needs exactly one printable common name",
                    );
                }
                let serial = &certificate.serial;
                if access.is_denied(serial.as_str()) {
                    let text = format!("the certificate {serial} of {identity} has been denied");
                    return Err(Failure::new(Reason::CredentialsRevoked, text));
                }
                if now.0 > certificate.not_after_ms {
                    return Err(expired(&identity, certificate.not_after_ms));
                }
                identity.into()
            }
        };
        let grants = if first_admins.iter().any(|(admin, _)| **admin == *identity) {
            Arc::from([RoleGrant::everywhere(Role::Admin)])
        } else {
            access.grants_of(&identity).cloned().unwrap_or_default()
        };
        Ok((identity, grants))
    }

    /// Builds the `GetCaller` response for a credential: the identity and grants, or the reason why authentication
    /// failed.
    pub(super) fn describe(&self, credential: &Credential) -> v1::GetCallerResponse {
        let mut caller = v1::GetCallerResponse {
            access_mode: self.mode.as_str().to_owned(),
            ..Default::default()
        };
        let (identity, grants) = match self.authenticate(credential) {
            Ok(identified) => identified,
            Err(failure) => {
                caller.authentication_error = failure.text;
                return caller;
            }
        };
        caller.identity = identity.to_string();
        let access = self.access();
        if let Credential::Oidc(Ok(claims)) = credential {
            let grants = grants_with_groups(&access, claims).take(DESCRIBED_GRANTS_MAX);
            caller.grants = grants
                .map(|(of, grant)| grant_to_proto(of, grant))
                .collect();
            let groups = claims
                .groups
                .iter()
                .map(|group| &group[GROUP_PREFIX.len()..]);
            caller.groups = groups.map(str::to_owned).collect();
            caller.groups_warning = claims.groups_warning.unwrap_or_default().to_owned();
            caller.display_name.clone_from(&claims.display_name);
            caller.expires_at_ms = claims.expires.0;
            return caller;
        }
        let name = identity.split_once(':').map_or("", |(_, name)| name);
        caller.display_name = name.to_owned();
        let grants = grants.iter().map(|grant| grant_to_proto(&identity, grant));
        caller.grants = grants.collect();
        let token = access.token(&identity);
        caller.expires_at_ms = match credential {
            Credential::Certificate(certificate) => certificate.not_after_ms,
            _ => token.and_then(|token| token.expires).map_or(0, |at| at.0),
        };
        caller
    }

    /// Counts a call against the identity's stream and connection limits until the permit is dropped.
    pub(super) fn acquire_permit(
        &self,
        identity: &Arc<str>,
        connection: u64,
    ) -> Result<CallPermit, Failure> {
        self.usage.acquire_permit(identity, connection)
    }

    /// Returns the (expiry time, identity) of each token that is in use on this node and expires soon or has expired,
    /// earliest first.
    ///
    /// The warning lasts as long after the expiry as before it, and longer if a client has presented the expired token.
    /// For example, a one-hour token that nobody presents after its expiry is reported for 40 minutes, and not for
    /// days.
    pub(crate) fn expiring_tokens(&self) -> Vec<(WallTime, Arc<str>)> {
        let access = self.access();
        let now = self.now();
        let expiring = |(identity, idle): (Arc<str>, Duration)| {
            let token = access.token(&identity).filter(|token| !token.revoked)?;
            let expires = token.expires?;
            let life_ms = expires.0.saturating_sub(token.created.0);
            let is_near = expires.0.abs_diff(now.0) <= EXPIRY_WARNING_MS.min(life_ms / 3);
            let was_refused = u128::from(now.0) >= u128::from(expires.0) + idle.as_millis();
            (is_near || was_refused).then_some((expires, identity))
        };
        let mut tokens: Vec<_> = self
            .usage
            .in_use()
            .into_iter()
            .filter_map(expiring)
            .collect();
        tokens.sort_unstable();
        tokens
    }

    /// Returns a status problem for each expiring token, up to `EXPIRING_NAMED_MAX`. All nodes produce the same text
    /// for the same token.
    pub(crate) fn token_problems(&self) -> impl Iterator<Item = v1::ClusterProblem> {
        let named = self.expiring_tokens().into_iter().take(EXPIRING_NAMED_MAX);
        let now = self.now();
        named.map(move |(expires, identity)| {
            let verb = if expires <= now {
                "has expired"
            } else {
                "expires"
            };
            let text = format!(
                "{identity} is in use and {verb} at {}",
                ordo_tls::date(expires.0)
            );
            v1::ClusterProblemKind::TokenExpires.problem(text)
        })
    }

    /// Returns true if this address has failed to authenticate too often.
    pub(crate) fn is_limited(&self, address: Option<IpAddr>) -> bool {
        self.failures.lock().is_limited(address)
    }

    /// Records a denial in the metrics, the log and the next audit summary, and returns the failure to send to the
    /// caller. `is_enforced` is false if the call is served anyway. Repeated failed authentications turn the failure
    /// into `RateLimited`.
    pub(super) fn record_denial(
        &self,
        caller: &Caller,
        failure: Failure,
        is_enforced: bool,
    ) -> Failure {
        let name = caller.name();
        let rpc = caller.rpc.name();
        self.metrics
            .access
            .count_refusal(failure.reason, is_enforced);
        // In `log` mode most denied calls are still served, so mark the ones that were really refused.
        let mark = if is_enforced && self.mode == AccessMode::Log {
            " (refused)"
        } else {
            ""
        };
        if self
            .denials
            .lock()
            .add(&name, &format!("{rpc}{mark}: {}", failure.text))
        {
            let outcome = if is_enforced { "was" } else { "would be" };
            tracing::warn!(caller = %name, rpc, "a request {outcome} denied: {}", failure.text);
        }
        // Only unknown credentials are rate-limited, so the holder of an expired or revoked one always learns the real
        // reason.
        let is_unknown = failure.reason == Reason::Unauthenticated;
        if is_enforced && is_unknown && self.failures.lock().add(caller.address) {
            self.metrics.access.rate_limited.inc();
            let text = format!(
                "too many failed authentications from this address: {}",
                failure.text
            );
            return Failure::new(Reason::RateLimited, text).retry_after(FAILURES_WINDOW);
        }
        failure
    }

    /// Drains the recorded denials if a summary is due, and returns the (caller name, detail text) of each audit row.
    pub(crate) fn take_denials(&self, node_id: u64) -> Vec<(String, String)> {
        self.denials.lock().take(node_id)
    }
}

/// Iterates over the grants of an OpenID Connect token's holder and of the holder's groups, as (granted identity,
/// grant).
fn grants_with_groups<'a>(
    access: &'a Access,
    claims: &'a OidcTokenClaims,
) -> impl Iterator<Item = (&'a str, &'a RoleGrant)> {
    let groups = claims.groups.iter().map(String::as_str);
    let identities = std::iter::once(&*claims.identity).chain(groups);
    identities.flat_map(move |identity| {
        let grants = access
            .grants_of(identity)
            .into_iter()
            .flat_map(|grants| grants.iter());
        grants.map(move |grant| (identity, grant))
    })
}

fn expired(identity: &str, at_ms: u64) -> Failure {
    let text = format!(
        "the credentials of {identity} expired at {}",
        ordo_tls::date(at_ms)
    );
    Failure::new(Reason::CredentialsExpired, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_core::access::Token;
    use ordo_core::{Key, Row, State};

    #[tokio::test(start_paused = true)]
    async fn tokens_in_use_are_reported_near_their_expiry_and_while_they_are_refused() {
        const DAY_MS: u64 = 86_400_000;
        let tokens = [
            ("token:streaming", 0, 114, false),
            ("token:called", 98, 101, false),
            ("token:later", 0, 115, false),
            ("token:young", 99, 101, false),
            ("token:expired", 0, 100, false),
            ("token:revoked", 0, 101, true),
            ("token:short", 98, 99, false),
            ("token:unused", 0, 101, false),
        ];
        let rows = (0..)
            .zip(tokens)
            .map(|(number, (name, created, expires, revoked))| {
                let token = Token {
                    hash: TokenHash([number; 32]),
                    created: WallTime(created * DAY_MS),
                    expires: Some(WallTime(expires * DAY_MS)),
                    revoked,
                };
                (Key::Token(name.to_owned()), Row::Token(token))
            });
        let gate = Gate::new(
            &AccessConfig::default(),
            Arc::new(|| 100 * DAY_MS),
            Arc::default(),
        )
        .unwrap();
        gate.update_access(State::load(rows).unwrap().access());
        let _stream = gate.acquire_permit(&tokens[0].0.into(), 1).unwrap();
        for (name, ..) in &tokens[1..7] {
            gate.acquire_permit(&(*name).into(), 1).unwrap();
        }
        let reported = || -> Vec<String> {
            gate.expiring_tokens()
                .iter()
                .map(|(_, name)| name.to_string())
                .collect()
        };
        assert_eq!(
            reported()[..],
            [
                "token:short",
                "token:expired",
                "token:called",
                "token:streaming"
            ]
        );
        tokio::time::advance(Duration::from_millis(2 * DAY_MS)).await;
        // By now, the last use of the short token was before its expiry.
        assert_eq!(
            reported(),
            ["token:expired", "token:called", "token:streaming"]
        );
        let short = Credential::Token(TokenHash([6; 32]));
        assert!(gate.authenticate(&short).is_err());
        assert_eq!(reported()[0], "token:short");
        tokio::time::advance(Duration::from_millis(8 * DAY_MS)).await;
        assert_eq!(reported(), ["token:streaming"]);
    }
}
