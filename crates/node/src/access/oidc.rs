//! Verifies the tokens of an OpenID Connect provider.
//!
//! Each node verifies a token locally when a call arrives. The state machine is not involved: only the role grants are
//! replicated.

mod claims;
mod keys;

use crate::checks::NodeHealthChecks;
use crate::config::{InvalidSetting, KeySet, OidcConfig, SignatureVerdict};
pub(crate) use claims::OidcTokenClaims;
use jsonwebtoken::Header;
use jsonwebtoken::dangerous::insecure_decode_claims;
use keys::ProviderKeys;
pub use keys::reload_provider_keys;
use ordo_core::WallTime;
use ordo_core::access::TokenHash;
use ordo_wire::status::Failure;
use ordo_wire::token::JWT_BYTES_MAX;
use ordo_wire::v1::Reason;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of verified tokens in the cache. The signature of a token that is not cached is checked again.
const VERIFIED_MAX: usize = 4_096;

/// Verifies the tokens of one OpenID Connect provider, and caches the results.
pub(crate) struct OidcTokenVerifier {
    config: OidcConfig,
    keys: ProviderKeys,
    verified: Mutex<VerifiedTokenCache>,
}

/// The claims of verified tokens by token hash, with the key set that verified them.
#[derive(Default)]
struct VerifiedTokenCache {
    keys: Arc<KeySet>,
    tokens: BTreeMap<TokenHash, Arc<OidcTokenClaims>>,
}

impl OidcTokenVerifier {
    /// Creates a verifier, and reads the files that the configuration names. The provider need not be running.
    pub(crate) fn new(config: &OidcConfig) -> Result<Self, InvalidSetting> {
        Ok(Self {
            keys: ProviderKeys::new(config)?,
            config: config.clone(),
            verified: Mutex::default(),
        })
    }

    /// Keeps the provider's signing keys up to date. Never returns.
    pub(crate) async fn refresh_keys_forever(&self, checks: &NodeHealthChecks) {
        self.keys.refresh_forever(checks).await;
    }

    /// Checks a token's signature and claims, but not the expiry. The caller must check the expiry on every use of the
    /// claims.
    pub(super) async fn verify(
        &self,
        token: &[u8],
        hash: TokenHash,
        now: WallTime,
    ) -> Result<Arc<OidcTokenClaims>, Failure> {
        let mut keys = self.keys.current();
        if let Some(claims) = self.lock_cache_for(&keys).tokens.get(&hash) {
            return Ok(Arc::clone(claims));
        }
        // Check the claims before the signature, so that a token from another issuer cannot make this node fetch keys.
        let (header, claims) = self.parse(token, now).map_err(|why| invalid(&why))?;
        let mut verdict = keys.verify(token, &header);
        if verdict == SignatureVerdict::UnknownKey {
            keys = self.keys.fetch_again().await?;
            verdict = keys.verify(token, &header);
        }
        match verdict {
            SignatureVerdict::Valid => {}
            SignatureVerdict::Invalid => return Err(invalid("its signature is wrong")),
            SignatureVerdict::UnknownKey => {
                return Err(invalid("no key of the provider has signed it"));
            }
        }
        let claims = Arc::new(claims);
        let mut verified = self.lock_cache_for(&keys);
        if verified.tokens.len() >= VERIFIED_MAX {
            verified.tokens.clear();
        }
        verified.tokens.insert(hash, Arc::clone(&claims));
        Ok(claims)
    }

    fn parse(&self, token: &[u8], now: WallTime) -> Result<(Header, OidcTokenClaims), String> {
        if token.len() > JWT_BYTES_MAX {
            let bytes = token.len();
            return Err(format!(
                "it has {bytes} bytes; the limit is {JWT_BYTES_MAX}"
            ));
        }
        let malformed = |_| "it is malformed, unsigned, or has an unknown algorithm";
        let header = jsonwebtoken::decode_header(token).map_err(malformed)?;
        if !self.config.algorithms.contains(&header.alg) {
            return Err(format!(
                "its algorithm is {:?}, and access.oidc.algorithms is {:?}",
                header.alg, self.config.algorithms
            ));
        }
        let claims: Value = insecure_decode_claims(token).map_err(malformed)?;
        Ok((header, OidcTokenClaims::check(&claims, &self.config, now)?))
    }

    /// Locks the cache of verified tokens. Clears the cache first if it was filled under another key set than `keys`,
    /// because a key may have been withdrawn.
    fn lock_cache_for(&self, keys: &Arc<KeySet>) -> MutexGuard<'_, VerifiedTokenCache> {
        let mut verified = self.verified.lock();
        if !Arc::ptr_eq(&verified.keys, keys) {
            verified.keys = Arc::clone(keys);
            verified.tokens.clear();
        }
        verified
    }
}

/// Builds the `Unauthenticated` failure for an OpenID Connect token that is not accepted.
pub(super) fn invalid(why: &str) -> Failure {
    let text = format!("the OpenID Connect token is not accepted: {why}");
    Failure::new(Reason::Unauthenticated, text)
}
