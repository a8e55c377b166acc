//! Views of access control: tokens, role grants and denied certificates.

use ordo_client::proto;
use ordo_format::{Row, table};
use serde::Serialize;
use utoipa::ToSchema;

use super::{time, word};

/// The prefix that turns a token's name into an identity, as in `token:NAME`.
pub const TOKEN_PREFIX: &str = "token:";

/// A token, in a list.
#[derive(Debug, Serialize, ToSchema)]
pub struct TokenRow {
    /// Name of the token.
    pub name: String,
    /// The identity, such as `token:NAME` or `cert:NAME`.
    pub identity: String,
    /// Whether it is valid, by the clock of the answering node.
    pub state: String,
    /// When it was created, in milliseconds since 1970.
    pub created_at_ms: u64,
    /// When it expires, in milliseconds since 1970; 0 for never.
    pub expires_at_ms: u64,
}

impl From<proto::Token> for TokenRow {
    fn from(wire: proto::Token) -> Self {
        Self {
            identity: format!("{TOKEN_PREFIX}{}", wire.name),
            state: word(wire.state().as_str_name(), "TOKEN_STATE_"),
            name: wire.name,
            created_at_ms: wire.created_at_ms,
            expires_at_ms: wire.expires_at_ms,
        }
    }
}

impl Row for TokenRow {
    const HEADINGS: &'static [&'static str] = &["name", "state", "created", "expires"];

    fn cells(&self) -> Vec<String> {
        let expires = match self.expires_at_ms {
            0 => "never".to_owned(),
            at_ms => time(at_ms),
        };
        vec![
            self.name.clone(),
            self.state.clone(),
            time(self.created_at_ms),
            expires,
        ]
    }
}

/// A role that an identity has on some interfaces.
#[derive(Debug, Serialize, ToSchema)]
pub struct GrantRow {
    /// The identity, such as `token:NAME` or `cert:NAME`.
    pub identity: String,
    /// The role that is granted.
    pub role: String,
    /// The grant covers interfaces whose names begin with this; empty for all of them and the cluster.
    pub prefix: String,
    /// The only stage that a worker may serve; empty for all.
    pub stage: String,
    /// The only destination that a consumer may read; empty for all.
    pub destination: String,
}

impl From<proto::RoleGrant> for GrantRow {
    fn from(wire: proto::RoleGrant) -> Self {
        Self {
            role: word(wire.role().as_str_name(), "ROLE_"),
            identity: wire.identity,
            prefix: wire.interface_prefix,
            stage: wire.stage,
            destination: wire.destination,
        }
    }
}

impl GrantRow {
    /// Formats the role grant as `token:a as worker on prefix "lab", stage "validate"`.
    pub fn sentence(&self) -> String {
        format!("{} as {} on {}", self.identity, self.role, self.scope())
    }

    fn scope(&self) -> String {
        let mut scope = match self.prefix.as_str() {
            "" => "all interfaces".to_owned(),
            prefix => format!("prefix {prefix:?}"),
        };
        for (kind, name) in [("stage", &self.stage), ("destination", &self.destination)] {
            if !name.is_empty() {
                scope.push_str(&format!(", {kind} {name:?}"));
            }
        }
        scope
    }
}

impl Row for GrantRow {
    const HEADINGS: &'static [&'static str] = &["identity", "role", "scope"];

    fn cells(&self) -> Vec<String> {
        vec![self.identity.clone(), self.role.clone(), self.scope()]
    }
}

/// Grants, and the serial numbers of denied certificates.
#[derive(Debug, Serialize, ToSchema)]
pub struct AccessList {
    /// The grants.
    pub grants: Vec<GrantRow>,
    /// Certificates that are refused although they are valid.
    pub denied_certificates: Vec<String>,
}

impl AccessList {
    /// Builds the list from the role grants and certificate serial numbers that the cluster returned.
    pub fn new(grants: Vec<proto::RoleGrant>, denied_certificates: Vec<String>) -> Self {
        Self {
            grants: grants.into_iter().map(GrantRow::from).collect(),
            denied_certificates,
        }
    }

    /// Formats the role grants as a table, followed by the denied certificates if there are any.
    pub fn text(&self) -> String {
        let grants = if self.grants.is_empty() {
            "no grants".to_owned()
        } else {
            table(&self.grants)
        };
        match self.denied_certificates.join("\n") {
            serials if serials.is_empty() => grants,
            serials => format!("{grants}\n\nDENIED CERTIFICATES\n{serials}"),
        }
    }
}

#[cfg(test)]
mod tests {

    use serde_json::json;

    use super::*;

    #[test]
    fn the_list_has_grants_and_denied_certificates() {
        let grant = proto::RoleGrant {
            identity: "token:a".into(),
            role: proto::Role::Worker.into(),
            interface_prefix: "lab".into(),
            stage: "validate".into(),
            destination: String::new(),
        };
        let list = AccessList::new(vec![grant], vec!["1f".to_owned()]);
        let grant = json!({ "identity": "token:a", "role": "worker", "prefix": "lab", "stage": "validate", "destination": "" });
        assert_eq!(
            serde_json::to_value(&list).unwrap(),
            json!({ "grants": [grant], "denied_certificates": ["1f"] })
        );
        let end = "prefix \"lab\", stage \"validate\"\n\nDENIED CERTIFICATES\n1f";
        assert!(list.text().ends_with(end), "{}", list.text());
    }

    #[test]
    fn a_token_without_an_expiry_says_so() {
        let row = TokenRow::from(proto::Token {
            name: "admin".into(),
            state: proto::TokenState::Valid.into(),
            ..Default::default()
        });
        assert_eq!(row.cells(), ["admin", "valid", "", "never"]);
    }
}
