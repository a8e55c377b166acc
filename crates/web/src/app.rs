//! The state that all handlers share.

use std::ops::Deref;
use std::sync::Arc;

use ordo_client::{Cluster, Secret};
use tokio_util::sync::CancellationToken;
use url::Url;

use crate::admission::{AdmittedTokens, is_own_token};
use crate::config::Config;
use crate::login::Provider;
use crate::session::Sessions;

/// The state that the router passes to every handler. Cheap to clone.
#[derive(Clone)]
pub(crate) struct App(Arc<WebServerState>);

pub(crate) struct WebServerState {
    pub(crate) config: Config,
    /// The URL at which browsers reach the server: `public_url`, or else the bound address. The path is always `/`.
    pub(crate) url: Url,
    /// The cluster client without a token. The field is private, so that no handler can call the cluster as the server
    /// itself.
    cluster: Cluster,
    pub(crate) sessions: Sessions,
    pub(crate) admitted: AdmittedTokens,
    /// The OpenID Connect provider, if the configuration has an `[oidc]` table.
    pub(crate) provider: Option<Arc<Provider>>,
    /// Cancelled when the server stops, which ends event streams and background tasks.
    pub(crate) shutdown: CancellationToken,
}

impl App {
    pub(crate) fn new(
        config: Config,
        url: Url,
        cluster: Cluster,
        provider: Option<Provider>,
    ) -> Self {
        Self(Arc::new(WebServerState {
            url,
            cluster,
            sessions: Sessions::new(config.session_idle),
            admitted: AdmittedTokens::default(),
            provider: provider.map(Arc::new),
            shutdown: CancellationToken::new(),
            config,
        }))
    }

    /// Returns a cluster client that authenticates with a caller's token.
    ///
    /// The server's own token means nothing to the nodes, and could not be sent to them in plaintext. It is sent only
    /// if they would otherwise take the server's certificate for the caller's.
    pub(crate) fn cluster_as(&self, token: Secret) -> Cluster {
        if is_own_token(&self.config, &token) && self.config.credentials.certificate.is_none() {
            self.cluster.clone()
        } else {
            self.cluster.with_token(token)
        }
    }

    /// Returns a cluster client for a caller without a token, or `None` if the configuration forbids anonymous calls.
    pub(crate) fn anonymous_cluster(&self) -> Option<Cluster> {
        self.config.anonymous.then(|| self.cluster.clone())
    }
}

impl Deref for App {
    type Target = WebServerState;

    fn deref(&self) -> &WebServerState {
        &self.0
    }
}

#[cfg(test)]
impl App {
    /// Creates the state for a test. The cluster client connects on first use.
    pub(crate) fn for_test(config: Config) -> Self {
        let cluster = config.connect().expect("the addresses are valid");
        let url = config.url(config.listen);
        let provider = config.oidc.as_ref().map(Provider::new).transpose();
        Self::new(config, url, cluster, provider.expect("the files are valid"))
    }
}
