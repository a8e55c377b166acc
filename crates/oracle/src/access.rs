//! Checks access control (guarantees 17 to 19) against a history of token changes and of requests made with those
//! tokens.
//!
//! Times are measured from the start of the run. A change that was not acknowledged may take effect at any later time,
//! or never.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::history::AuditRow;

/// Grace period: how long a node may keep serving a token after the token or its role was revoked, or the token
/// expired.
const REVOCATION_GRACE: Duration = Duration::from_secs(5);

/// The changes that an admin made to tokens during a run, and the requests made with those tokens.
#[derive(Clone, Debug, Default)]
pub struct AccessHistory {
    /// The identity of the admin who made the changes.
    pub admin: String,
    /// The history of each token, keyed by identity. A token only ever has one role grant, which may be revoked and
    /// granted again.
    pub tokens: BTreeMap<String, TokenHistory>,
    /// The period during which some node's wall clock may be wrong, if any. Expiry times are not checked during it.
    pub skewed: Option<RangeInclusive<Duration>>,
}

/// The history of one token.
#[derive(Clone, Debug, Default)]
pub struct TokenHistory {
    /// When the token expires according to a correct clock, measured from the start of the run.
    pub expires: Duration,
    /// Every attempt to create or revoke the token, or to grant or revoke its role.
    pub changes: Vec<Change>,
    /// The requests made with the token that a node served or denied.
    pub probes: Vec<Probe>,
}

/// One attempt to change a token or its role grant.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    /// The requested change.
    pub kind: ChangeKind,
    /// When the request was sent.
    pub began: Duration,
    /// When the acknowledgment arrived; `None` if the outcome is unknown.
    pub acknowledged: Option<Duration>,
    /// True if the acknowledgment says that the request changed something, and was not a no-op.
    pub changed: bool,
}

/// The operation that a [`Change`] requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// Creates the token.
    Create,
    /// Grants the role.
    Grant,
    /// Revokes the role.
    RevokeRole,
    /// Revokes the token permanently.
    RevokeToken,
}

/// One access decision by a node, on a call or a stream frame that used a token. The node decided at some time between
/// `began` and `ended`.
#[derive(Clone, Debug)]
pub struct Probe {
    /// Address of the node that decided.
    pub node: String,
    /// The kind of request, such as "list" or "ingest frame".
    pub what: &'static str,
    /// True if the request and its response concern only interfaces within the scope of the token's role grant.
    pub in_scope: bool,
    /// The earliest time at which the node can have decided.
    pub began: Duration,
    /// When the response arrived.
    pub ended: Duration,
    /// Whether the node served or denied the request.
    pub answer: ProbeAnswer,
}

/// A node's decision about a [`Probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeAnswer {
    /// The node served the request.
    Served,
    /// The node denied the request because the token is unknown or revoked, or lacks the role.
    Denied,
    /// The node denied the request because the token has expired.
    Expired,
}

impl AccessHistory {
    /// Checks the history, and returns each violation as (name of the check, evidence). Reports at most two violations
    /// per token. `audit` is the final audit trail; with `None`, audit rows are not checked.
    #[must_use]
    pub fn check(&self, audit: Option<&[AuditRow]>) -> Vec<(&'static str, String)> {
        let mut violations = Vec::new();
        for (identity, token) in &self.tokens {
            let mut probes = token.probes.iter();
            let of_probe = probes
                .find_map(|probe| Some((self.violated_by(token, probe)?, format!("{probe:?}"))));
            let of_audit = audit.and_then(|rows| self.missing_row(identity, token, rows));
            let of_audit = of_audit.map(|action| {
                let text = format!("no audit row {action:?} by {}", self.admin);
                ("access_changes_leave_a_row", text)
            });
            for (check, text) in of_probe.into_iter().chain(of_audit) {
                let expires = token.expires;
                let changes = &token.changes;
                violations.push((
                    check,
                    format!("{identity}: {text}; expires at {expires:?}; {changes:?}"),
                ));
            }
        }
        violations
    }

    /// Counts the revocations that raced with a leader change, as a measure of test coverage.
    ///
    /// An acknowledged revocation counts if a leader change came between the request and 5 s after the acknowledgment.
    /// The token must also have been served before the revocation, and denied after both events.
    #[must_use]
    pub fn revocations_across(&self, leader_changes: &[Duration]) -> usize {
        let of_token = |token: &TokenHistory| {
            let probes = || token.probes.iter().filter(|probe| probe.in_scope);
            let is_across = |change: &&Change| {
                let Some(acknowledged) = change.acknowledged else {
                    return false;
                };
                let near = change.began..=acknowledged + REVOCATION_GRACE;
                let Some(led) = leader_changes.iter().find(|at| near.contains(*at)) else {
                    return false;
                };
                probes()
                    .any(|probe| probe.answer == ProbeAnswer::Served && probe.ended < change.began)
                    && probes().any(|probe| {
                        probe.answer == ProbeAnswer::Denied && probe.began > acknowledged.max(*led)
                    })
            };
            let revocations = token
                .all(ChangeKind::RevokeRole)
                .chain(token.all(ChangeKind::RevokeToken));
            revocations.filter(is_across).count()
        };
        self.tokens.values().map(of_token).sum()
    }

    fn violated_by(&self, token: &TokenHistory, probe: &Probe) -> Option<&'static str> {
        let clocks_are_right = self.skewed.as_ref().is_none_or(|skewed| {
            probe.ended < *skewed.start() || *skewed.end() + REVOCATION_GRACE < probe.began
        });
        match probe.answer {
            ProbeAnswer::Served if !probe.in_scope => Some("access_stays_in_scope"),
            ProbeAnswer::Served if !token.may_be_served(probe) => Some("access_needs_a_grant"),
            ProbeAnswer::Served
                if clocks_are_right && token.expires + REVOCATION_GRACE < probe.began =>
            {
                Some("tokens_expire_on_time")
            }
            ProbeAnswer::Expired if clocks_are_right && probe.ended < token.expires => {
                Some("tokens_expire_on_time")
            }
            ProbeAnswer::Denied if probe.in_scope && token.must_be_served(probe) => {
                Some("grants_take_effect")
            }
            _ => None,
        }
    }

    /// Returns the name of an audit action, if any, that has fewer rows for this token than there were acknowledged
    /// changes.
    fn missing_row(
        &self,
        identity: &str,
        token: &TokenHistory,
        rows: &[AuditRow],
    ) -> Option<&'static str> {
        let actions = [
            (ChangeKind::Create, "token-create"),
            (ChangeKind::Grant, "grant"),
            (ChangeKind::RevokeRole, "revoke"),
            (ChangeKind::RevokeToken, "token-revoke"),
        ];
        let is_about_it = |row: &&AuditRow| {
            let rest = row.detail.strip_prefix(identity);
            row.actor == self.admin
                && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with([',', ':']))
        };
        let missing = actions.into_iter().find(|(kind, action)| {
            let rows = rows
                .iter()
                .filter(is_about_it)
                .filter(|row| row.action == *action);
            rows.count() < token.all(*kind).filter(|change| change.changed).count()
        });
        missing.map(|(_, action)| action)
    }
}

impl TokenHistory {
    fn all(&self, kind: ChangeKind) -> impl Iterator<Item = &Change> {
        self.changes
            .iter()
            .filter(move |change| change.kind == kind)
    }

    /// Returns true if a node was allowed to serve the request `probe`: a role grant may have been in effect, or was
    /// revoked at most 5 s earlier.
    fn may_be_served(&self, probe: &Probe) -> bool {
        let is_overdue = |revocation: &Change| {
            revocation.was_acknowledged_before(probe.began.saturating_sub(REVOCATION_GRACE))
        };
        !self.all(ChangeKind::RevokeToken).any(is_overdue)
            && self.all(ChangeKind::Grant).any(|grant| {
                let mut revocations = self.all(ChangeKind::RevokeRole);
                grant.began <= probe.ended
                    && !revocations.any(|revocation| {
                        grant.was_acknowledged_before(revocation.began) && is_overdue(revocation)
                    })
            })
    }

    /// Returns true if a node was required to serve the request `probe`: a role grant was acknowledged before the
    /// request began, and no revocation can have taken effect between that grant and the end of the request.
    fn must_be_served(&self, probe: &Probe) -> bool {
        let is_later = |revocation: &Change| probe.ended < revocation.began;
        self.all(ChangeKind::RevokeToken).all(is_later)
            && self.all(ChangeKind::Grant).any(|grant| {
                let mut revocations = self.all(ChangeKind::RevokeRole);
                grant.was_acknowledged_before(probe.began)
                    && revocations.all(|revocation| {
                        revocation.was_acknowledged_before(grant.began) || is_later(revocation)
                    })
            })
    }
}

impl Change {
    /// Returns true if the change was acknowledged before `time`.
    fn was_acknowledged_before(&self, time: Duration) -> bool {
        self.acknowledged.is_some_and(|at| at < time)
    }
}
