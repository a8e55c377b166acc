//! The state that all handlers share.

use std::ops::Deref;
use std::sync::Arc;

use ordo_client::{Cluster, Secret};
use tokio_util::sync::CancellationToken;
use url::Url;

use crate::config::Config;
use crate::login::Provider;
use crate::session::Sessions;

/// The state of the router. Cheap to clone.
#[derive(Clone)]
pub(crate) struct App(Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) config: Config,
    /// Where browsers reach the server: `public_url`, or else the bound address. Its path is `/`.
    pub(crate) url: Url,
    /// Private, so that no call is made as the server itself.
    cluster: Cluster,
    pub(crate) sessions: Sessions,
    /// The identity provider of `[oidc]`.
    pub(crate) provider: Option<Arc<Provider>>,
    /// Cancelled when the server stops. Streams and background tasks end then.
    pub(crate) closing: CancellationToken,
}

impl App {
    pub(crate) fn new(
        config: Config,
        url: Url,
        cluster: Cluster,
        provider: Option<Provider>,
    ) -> Self {
        Self(Arc::new(Shared {
            url,
            cluster,
            sessions: Sessions::new(config.session_idle),
            provider: provider.map(Arc::new),
            closing: CancellationToken::new(),
            config,
        }))
    }

    /// The cluster, for calls with a caller's token.
    pub(crate) fn cluster_as(&self, token: Secret) -> Cluster {
        self.cluster.with_token(token)
    }

    /// The cluster, for a caller without a token. `None` if the configuration allows no such calls.
    pub(crate) fn anonymous_cluster(&self) -> Option<Cluster> {
        self.config.allows_anonymous().then(|| self.cluster.clone())
    }
}

impl Deref for App {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

#[cfg(test)]
impl App {
    /// A state for tests. It connects to the cluster on first use.
    pub(crate) fn for_test(config: Config) -> Self {
        let cluster = config.connect().expect("the addresses are valid");
        let url = config.url(config.listen);
        let provider = config.oidc.as_ref().map(Provider::new).transpose();
        Self::new(config, url, cluster, provider.expect("the files are valid"))
    }
}
