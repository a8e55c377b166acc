//! The `[access.oidc]` section of a node's configuration.

use super::{InvalidSetting, KeySet};
use jsonwebtoken::{Algorithm, AlgorithmFamily};
use ordo_server::config::Table;
use ordo_server::oidc::{CA_ALLOWED, ISSUER_ALLOWED, ProviderClient, is_issuer};
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// Describes the allowed values of `jwks_file` in error messages.
const JWKS_ALLOWED: &str = "a file with the provider's public keys, as a JSON Web Key Set";
const ALGORITHMS_ALLOWED: &str =
    "a list of some of RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 and EdDSA";
/// Maximum length of the issuer. An identity contains both issuer and subject, so this leaves space for the subject.
const ISSUER_BYTES_MAX: usize = 200;

/// The OpenID Connect provider whose tokens are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcConfig {
    /// The provider's identifier, which must equal a token's `iss` claim exactly.
    pub issuer: String,
    /// The accepted audiences. A token's `aud` claim must contain at least one of them.
    pub audience: Vec<String>,
    /// The accepted signature algorithms. Algorithms with a shared secret (HMAC) are not allowed.
    pub algorithms: Vec<Algorithm>,
    /// The name or dotted path of the claim that lists the token holder's groups.
    pub groups_claim: String,
    /// PEM file with the CAs that verify the provider's TLS certificate. If `None`, the system's CAs are used.
    pub ca: Option<PathBuf>,
    /// File with the provider's public keys. If set, the keys are not fetched from the provider.
    pub jwks_file: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Several(Vec<String>),
}

impl OidcConfig {
    /// Reads the file that `jwks_file` names.
    pub(crate) fn read_keys(path: &Path) -> Result<KeySet, InvalidSetting> {
        KeySet::read(path).map_err(|why| {
            InvalidSetting::new(
                "access.oidc.jwks_file",
                format!("unusable: {why}"),
                JWKS_ALLOWED,
            )
        })
    }

    /// Creates a client for the provider, which need not be running.
    pub(crate) fn provider(&self) -> Result<ProviderClient, InvalidSetting> {
        ProviderClient::new("access.oidc", &self.issuer, self.ca.as_deref())
    }

    pub(super) fn check_files(&self) -> Option<InvalidSetting> {
        match &self.jwks_file {
            Some(path) => Self::read_keys(path).err(),
            None => self.provider().err(),
        }
    }

    pub(super) fn read(mut table: Table<'_>) -> Self {
        let allowed = format!("{ISSUER_ALLOWED}, of at most {ISSUER_BYTES_MAX} bytes");
        let issuer = table.required_if("issuer", &allowed, |text: &String| {
            is_issuer(text) && text.len() <= ISSUER_BYTES_MAX
        });
        let allowed = "the console's client id at the provider, or a list of such ids";
        let audience = table.required_if("audience", allowed, |audience: &Audience| {
            !audience.ids().is_empty() && audience.ids().iter().all(|id| !id.is_empty())
        });
        let algorithms = table.get_if("algorithms", ALGORITHMS_ALLOWED, |all: &Vec<Algorithm>| {
            !all.is_empty()
                && all
                    .iter()
                    .all(|algorithm| algorithm.family() != AlgorithmFamily::Hmac)
        });
        let allowed = "the name of a claim, or a path such as \"realm_access.roles\"";
        let groups_claim = table.get_if("groups_claim", allowed, |name: &String| !name.is_empty());
        let config = Self {
            issuer: issuer.unwrap_or_default(),
            audience: audience
                .map(|audience| audience.ids().to_vec())
                .unwrap_or_default(),
            algorithms: algorithms.unwrap_or_else(|| vec![Algorithm::RS256, Algorithm::ES256]),
            groups_claim: groups_claim.unwrap_or_else(|| "groups".to_owned()),
            ca: table.path("ca", CA_ALLOWED),
            jwks_file: table.path("jwks_file", JWKS_ALLOWED),
        };
        if config.ca.is_some() && config.jwks_file.is_some() {
            let allowed = "only one of ca and jwks_file, with which the provider is not contacted";
            table.invalid("ca", "given together with jwks_file", allowed);
        }
        table.finish();
        config
    }
}

impl Audience {
    fn ids(&self) -> &[String] {
        match self {
            Self::One(id) => std::slice::from_ref(id),
            Self::Several(ids) => ids,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_server::config::{Layer, Reader};

    fn read(text: &str) -> (OidcConfig, Vec<String>) {
        let reader = Reader::new([Layer::text(text).expect("it is TOML")]);
        let config = OidcConfig::read(reader.root());
        let problems = reader.into_problems().into_iter();
        (config, problems.map(|problem| problem.key).collect())
    }

    #[test]
    fn the_audience_is_one_id_or_several() {
        for (audience, ids) in [("'a'", &["a"][..]), ("['a', 'b']", &["a", "b"])] {
            let text = format!(
                "issuer = 'https://id.example'\naudience = {audience}\nalgorithms = ['EdDSA']"
            );
            let (config, problems) = read(&text);
            assert!(problems.is_empty(), "{problems:?}");
            assert_eq!(config.audience, ids);
            assert_eq!(config.algorithms, [Algorithm::EdDSA]);
        }
    }

    #[test]
    fn settings_that_would_weaken_the_checks_are_refused() {
        for algorithms in ["[]", "['none']", "['RS256', 'HS256']"] {
            let text =
                format!("issuer = 'http://id.example'\naudience = ''\nalgorithms = {algorithms}");
            assert_eq!(read(&text).1, ["issuer", "audience", "algorithms"]);
        }
        assert_eq!(read("").1, ["issuer", "audience"]);
    }
}
