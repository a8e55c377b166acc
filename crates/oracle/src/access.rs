//! The history of some tokens and of the requests made with them, and its checks.
//!
//! Times count from the start of the run. A change without an acknowledgment may take effect at any later time, or never.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::history::AuditRow;

/// Time after a revocation or an expiry for which a node may still serve.
const ENDS_WITHIN: Duration = Duration::from_secs(5);

/// What was done to tokens, and with them.
#[derive(Clone, Debug, Default)]
pub struct AccessHistory {
    /// The identity that made the changes.
    pub admin: String,
    /// By identity. Each gets only one grant, possibly several times.
    pub tokens: BTreeMap<String, TokenHistory>,
    /// The time in which some node's wall clock may be wrong.
    pub skewed: Option<RangeInclusive<Duration>>,
}

/// The history of one token.
#[derive(Clone, Debug, Default)]
pub struct TokenHistory {
    /// The time at which a correct clock shows its expiry.
    pub expires: Duration,
    /// Every attempt to change it.
    pub changes: Vec<Change>,
    /// The requests made with it that were served or denied.
    pub probes: Vec<Probe>,
}

/// One attempt to change a token or its grant.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    /// What it asked for.
    pub kind: ChangeKind,
    /// The time of the request.
    pub began: Duration,
    /// The time of the acknowledgment; `None` if the outcome is unknown.
    pub acknowledged: Option<Duration>,
    /// The acknowledgment says that something changed.
    pub changed: bool,
}

/// A kind of [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// Creates the token.
    Create,
    /// Grants the role.
    Grant,
    /// Revokes the role.
    RevokeRole,
    /// Revokes the token, which is final.
    RevokeToken,
}

/// A call, or a frame of a stream. The node decided about it between `began` and `ended`.
#[derive(Clone, Debug)]
pub struct Probe {
    /// The node's address.
    pub node: String,
    /// The kind of request.
    pub what: &'static str,
    /// It concerns only interfaces in the scope of the grant.
    pub in_scope: bool,
    /// The earliest time of the decision.
    pub began: Duration,
    /// The time of the answer.
    pub ended: Duration,
    /// The decision.
    pub answer: Answer,
}

/// A node's decision about a [`Probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It was served.
    Served,
    /// The token is unknown or revoked, or lacks the role.
    Denied,
    /// The token has expired.
    Expired,
}

impl AccessHistory {
    /// Returns the name of the check and the evidence, for at most two violations per token. `audit` is the final audit
    /// trail, if it was read.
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

    /// Counts the acknowledged revocations during which, or within 5 s of which, a new leader came: of a token that was
    /// served before, and denied after both.
    #[must_use]
    pub fn revocations_across(&self, leader_changes: &[Duration]) -> usize {
        let of_token = |token: &TokenHistory| {
            let probes = || token.probes.iter().filter(|probe| probe.in_scope);
            let is_across = |change: &&Change| {
                let Some(acknowledged) = change.acknowledged else {
                    return false;
                };
                let near = change.began..=acknowledged + ENDS_WITHIN;
                let Some(led) = leader_changes.iter().find(|at| near.contains(*at)) else {
                    return false;
                };
                probes().any(|probe| probe.answer == Answer::Served && probe.ended < change.began)
                    && probes().any(|probe| {
                        probe.answer == Answer::Denied && probe.began > acknowledged.max(*led)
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
            probe.ended < *skewed.start() || *skewed.end() + ENDS_WITHIN < probe.began
        });
        match probe.answer {
            Answer::Served if !probe.in_scope => Some("access_stays_in_scope"),
            Answer::Served if !token.may_be_served(probe) => Some("access_needs_a_grant"),
            Answer::Served if clocks_are_right && token.expires + ENDS_WITHIN < probe.began => {
                Some("tokens_expire_on_time")
            }
            Answer::Expired if clocks_are_right && probe.ended < token.expires => {
                Some("tokens_expire_on_time")
            }
            Answer::Denied if probe.in_scope && token.must_be_served(probe) => {
                Some("grants_take_effect")
            }
            _ => None,
        }
    }

    /// Finds an action that has fewer rows than acknowledged changes.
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

    /// Returns true if a grant may have been in effect, or was revoked no more than 5 s before.
    fn may_be_served(&self, probe: &Probe) -> bool {
        let is_overdue =
            |revocation: &Change| revocation.is_before(probe.began.saturating_sub(ENDS_WITHIN));
        !self.all(ChangeKind::RevokeToken).any(is_overdue)
            && self.all(ChangeKind::Grant).any(|grant| {
                let mut revocations = self.all(ChangeKind::RevokeRole);
                grant.began <= probe.ended
                    && !revocations.any(|revocation| {
                        grant.is_before(revocation.began) && is_overdue(revocation)
                    })
            })
    }

    /// Returns true if a grant was acknowledged before the probe, and no revocation can have followed it.
    fn must_be_served(&self, probe: &Probe) -> bool {
        let is_later = |revocation: &Change| probe.ended < revocation.began;
        self.all(ChangeKind::RevokeToken).all(is_later)
            && self.all(ChangeKind::Grant).any(|grant| {
                let mut revocations = self.all(ChangeKind::RevokeRole);
                grant.is_before(probe.began)
                    && revocations
                        .all(|revocation| revocation.is_before(grant.began) || is_later(revocation))
            })
    }
}

impl Change {
    /// Returns true if it was acknowledged before `time`.
    fn is_before(&self, time: Duration) -> bool {
        self.acknowledged.is_some_and(|at| at < time)
    }
}
