//! Calls for tokens, role grants, denied certificates and the retention of audit rows.

use super::Admin;
use super::call::{AdminCallKind, present};
use crate::error::CallError;
use ordo_wire::token::Secret;
use ordo_wire::v1::{
    CheckAccessRequest, CheckAccessResponse, CreateTokenRequest, GetCallerRequest,
    GetCallerResponse, GrantRoleRequest, GrantRoleResponse, ListDeniedCertificatesRequest,
    ListGrantsRequest, ListGrantsResponse, ListTokensRequest, ListTokensResponse,
    RevokeRoleRequest, RevokeTokenRequest, RoleGrant, SetAuditRetentionRequest,
    SetCertificateDeniedRequest, Token,
};
use std::time::Duration;

/// A newly created token, with its secret.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CreatedToken {
    /// The token's name and expiry.
    pub token: Token,
    /// The only copy of the token's secret. The cluster stores just a hash.
    pub secret: Secret,
}

impl Admin {
    /// Returns the identity and role grants of this client. Any node can answer, even without a leader.
    ///
    /// # Errors
    /// See [`CallError`]. Invalid credentials are refused only where roles are required; elsewhere the identity is
    /// empty.
    pub async fn caller(&self) -> Result<GetCallerResponse, CallError> {
        let request = GetCallerRequest {};
        self.call(AdminCallKind::ReadAnywhere, request).await
    }

    /// Creates a token, whose identity is `token:NAME`.
    ///
    /// # Errors
    /// See [`CallError`]. If the outcome is unknown, the token may exist although its secret was never received, and
    /// should be revoked.
    pub async fn create_token(
        &self,
        name: &str,
        valid_for: Duration,
    ) -> Result<CreatedToken, CallError> {
        let request = CreateTokenRequest {
            name: name.to_owned(),
            valid_for_ms: u64::try_from(valid_for.as_millis()).unwrap_or(u64::MAX),
        };
        let response = self.call(AdminCallKind::Change, request).await?;
        Ok(CreatedToken {
            token: present(response.token)?,
            secret: present(response.secret.parse().ok())?,
        })
    }

    /// Returns one page of the tokens, ordered by name.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_tokens(
        &self,
        request: ListTokensRequest,
    ) -> Result<ListTokensResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Returns every token, ordered by name.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn all_tokens(&self) -> Result<Vec<Token>, CallError> {
        let mut all: Vec<Token> = Vec::new();
        loop {
            let request = ListTokensRequest {
                after_name: all
                    .last()
                    .map(|token| token.name.clone())
                    .unwrap_or_default(),
                limit: 0,
            };
            let page = self.list_tokens(request).await?;
            let more = page.more && !page.tokens.is_empty();
            all.extend(page.tokens);
            if !more {
                return Ok(all);
            }
        }
    }

    /// Revokes a token, removes its role grants and closes the streams that use it. Returns false if the token was
    /// already revoked.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn revoke_token(&self, name: &str) -> Result<bool, CallError> {
        let request = RevokeTokenRequest {
            name: name.to_owned(),
        };
        let response = self.call(AdminCallKind::Repeatable, request).await?;
        Ok(response.changed)
    }

    /// Grants a role. A scope that matches nothing yet is refused unless `allow_unmatched` is set.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn grant_role(
        &self,
        grant: RoleGrant,
        allow_unmatched: bool,
    ) -> Result<GrantRoleResponse, CallError> {
        let request = GrantRoleRequest {
            grant: Some(grant),
            allow_unmatched,
        };
        self.call(AdminCallKind::Repeatable, request).await
    }

    /// Removes the role grant that matches `grant` exactly.
    ///
    /// # Errors
    /// See [`CallError`]. Refused if the grant does not exist, or if no admin would remain.
    pub async fn revoke_role(&self, grant: RoleGrant) -> Result<(), CallError> {
        let request = RevokeRoleRequest { grant: Some(grant) };
        self.call(AdminCallKind::Change, request).await?;
        Ok(())
    }

    /// Returns one page of the role grants, ordered by identity.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn list_grants(
        &self,
        request: ListGrantsRequest,
    ) -> Result<ListGrantsResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Returns every role grant of `identity`, or of all identities if `identity` is empty.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn all_grants(&self, identity: &str) -> Result<Vec<RoleGrant>, CallError> {
        let mut all: Vec<RoleGrant> = Vec::new();
        loop {
            let request = ListGrantsRequest {
                identity: identity.to_owned(),
                after_identity: all
                    .last()
                    .map(|grant| grant.identity.clone())
                    .unwrap_or_default(),
                limit: 0,
            };
            let page = self.list_grants(request).await?;
            let more = page.more && !page.grants.is_empty();
            all.extend(page.grants);
            if !more {
                return Ok(all);
            }
        }
    }

    /// Returns whether an identity may act in a role, with an explanation.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn check_access(
        &self,
        request: CheckAccessRequest,
    ) -> Result<CheckAccessResponse, CallError> {
        self.call(AdminCallKind::Read, request).await
    }

    /// Denies the client certificate with this hexadecimal serial number and closes the streams that use it, or allows
    /// the certificate again if `denied` is false. Returns false if nothing changed.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn set_certificate_denied(
        &self,
        serial: &str,
        denied: bool,
    ) -> Result<bool, CallError> {
        let request = SetCertificateDeniedRequest {
            serial: serial.to_owned(),
            denied,
        };
        let response = self.call(AdminCallKind::Repeatable, request).await?;
        Ok(response.changed)
    }

    /// Returns the serial numbers of all denied certificates.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn denied_certificates(&self) -> Result<Vec<String>, CallError> {
        let request = ListDeniedCertificatesRequest {};
        let response = self.call(AdminCallKind::Read, request).await?;
        Ok(response.serials)
    }

    /// Sets the number of days for which audit rows are kept, and returns the previous setting.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn set_audit_retention(&self, days: u32) -> Result<u32, CallError> {
        let request = SetAuditRetentionRequest { days };
        let response = self.call(AdminCallKind::Change, request).await?;
        Ok(response.previous_days)
    }
}
