//! The public keys of an OpenID Connect provider, as a JSON Web Key Set.

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, KeyAlgorithm, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Header, Validation};
use serde::de::IgnoredAny;
use serde_json::Value;
use std::path::Path;

/// Maximum number of keys taken from a key set. This bounds the work for a token without a key id, which is tried
/// against every key.
const KEYS_MAX: usize = 100;

/// An identity provider's public keys for verifying token signatures, each in JWK and in decoded form.
#[derive(Default)]
pub(crate) struct KeySet(Vec<(Jwk, DecodingKey)>);

/// The result of verifying a token's signature against a key set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SignatureVerdict {
    Valid,
    Invalid,
    /// No key in the set matches the token. The provider may have used a key that is newer than the set.
    UnknownKey,
}

impl KeySet {
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let text = ordo_wire::text::read(path).map_err(|error| format!("{path:?}: {error}"))?;
        Self::parse(text.as_bytes()).map_err(|why| format!("{path:?}: {why}"))
    }

    /// Parses a JSON Web Key Set, and skips shared secrets, encryption keys and keys of an unknown type. Fails if no
    /// key remains.
    pub(crate) fn parse(json: &[u8]) -> Result<Self, String> {
        let set: Value =
            serde_json::from_slice(json).map_err(|error| format!("not JSON: {error}"))?;
        let usable = |key: &Value| {
            let jwk: Jwk = serde_json::from_value(key.clone()).ok()?;
            let key = DecodingKey::from_jwk(&jwk).ok()?;
            let signs = matches!(
                jwk.common.public_key_use,
                None | Some(PublicKeyUse::Signature)
            );
            (signs && key.family() != AlgorithmFamily::Hmac).then_some((jwk, key))
        };
        let listed = set["keys"].as_array().into_iter().flatten();
        let keys: Vec<_> = listed.filter_map(usable).take(KEYS_MAX).collect();
        if keys.is_empty() {
            Err("its list `keys` has no public key for signatures".to_owned())
        } else {
            Ok(Self(keys))
        }
    }

    pub(crate) fn jwks(&self) -> impl Iterator<Item = &Jwk> {
        self.0.iter().map(|(jwk, _)| jwk)
    }

    /// Verifies a token's signature. The caller must have checked that the algorithm is allowed. Keys embedded in the
    /// token are ignored.
    pub(crate) fn verify(&self, token: &[u8], header: &Header) -> SignatureVerdict {
        // Validate only the signature. `OidcTokenClaims::check` and the authenticating `Gate` check the claims, using
        // the node's own clock.
        let mut signature_only = Validation::new(header.alg);
        signature_only.required_spec_claims.clear();
        (signature_only.validate_exp, signature_only.validate_aud) = (false, false);
        let mut verdict = SignatureVerdict::UnknownKey;
        for (jwk, key) in &self.0 {
            let is_named = header.kid.is_some() && header.kid == jwk.common.key_id;
            let fits = key.family() == header.alg.family()
                && (jwk.common.key_algorithm)
                    .is_none_or(|algorithm| algorithm == KeyAlgorithm::from(header.alg));
            if !(fits && (is_named || header.kid.is_none())) {
                continue;
            }
            match jsonwebtoken::decode::<IgnoredAny>(token, key, &signature_only) {
                Ok(_) => return SignatureVerdict::Valid,
                Err(error) if !is_named && *error.kind() == ErrorKind::InvalidSignature => {}
                Err(_) => verdict = SignatureVerdict::Invalid,
            }
        }
        verdict
    }
}
