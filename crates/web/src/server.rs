//! Starts and stops the server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use futures_util::StreamExt;
use ordo_client::Cluster;
use ordo_server::config::{ConfigErrors, file_problem};
use ordo_server::http::{HttpShutdown, accept, serve};
use ordo_server::tls::TlsPort;
use ordo_tls::{Acceptor, Mode, Protocol, Reload, Settings};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use url::Url;

use crate::app::App;
use crate::config::Config;
use crate::error::StartError;
use crate::login::Provider;
use crate::session::cookies;
use crate::{api, console, guard, health, login};

/// Maximum number of concurrent connections. Further connections wait to be accepted.
const CONNECTIONS_MAX: usize = 512;
/// How long a graceful shutdown waits for the requests in flight.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// A handle to the running web server. Dropping the handle stops the server.
pub struct Server {
    app: App,
    address: SocketAddr,
    task: JoinHandle<()>,
}

/// Starts the server. The cluster need not be running yet.
///
/// # Errors
/// Fails if the configuration is invalid, or if the server cannot bind to the configured address.
pub async fn start(config: Config) -> Result<Server, StartError> {
    let ServerComponents {
        cluster,
        acceptor,
        provider,
    } = load(&config)?;
    let failed = |source| StartError::Listen {
        address: config.listen,
        source,
    };
    let listener = TcpListener::bind(config.listen).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    let url = config.url(address);
    let app = App::new(config, url, cluster, provider);
    let tls = acceptor.map(|acceptor| {
        let reload = ordo_tls::watch(vec![Arc::<Acceptor>::clone(&acceptor)]);
        tokio::spawn(app.shutdown.clone().run_until_cancelled_owned(reload));
        TlsPort::new("tls", acceptor, |_| {})
    });
    let incoming = accept(listener, CONNECTIONS_MAX, tls).boxed();
    let closing = app.shutdown.clone().cancelled_owned();
    let task = tokio::spawn(serve(
        incoming,
        router(&app),
        closing,
        HttpShutdown::Graceful,
    ));
    tracing::info!(%address, url = %app.url, "serving the console and the HTTP API");
    Ok(Server { app, address, task })
}

/// Checks a configuration and the files that it names, without starting anything.
///
/// # Errors
/// Returns the errors found in the configuration or in those files.
pub fn check(config: &Config) -> Result<(), ConfigErrors> {
    load(config).map(drop)
}

/// The parts of the server that are built from the configuration and from the TLS and secret files that it names.
struct ServerComponents {
    cluster: Cluster,
    acceptor: Option<Arc<Acceptor>>,
    provider: Option<Provider>,
}

fn load(config: &Config) -> Result<ServerComponents, ConfigErrors> {
    config.check()?;
    let acceptor = match config.tls.mode {
        Mode::Off => None,
        _ => {
            let host = config.public_url.as_ref().and_then(Url::host_str);
            let settings = Settings {
                own_host: host.map(|host| host.trim_matches(['[', ']']).to_owned()),
                ..config.tls.clone()
            };
            let acceptor = Acceptor::new(settings, Protocol::Http);
            let acceptor =
                acceptor.map_err(|error| ConfigErrors(vec![file_problem("tls", &error)]))?;
            for warning in acceptor.status().warnings {
                tracing::warn!("tls.certificate: {warning}");
            }
            Some(acceptor)
        }
    };
    let provider = config.oidc.as_ref().map(Provider::new).transpose();
    Ok(ServerComponents {
        cluster: config.connect()?,
        acceptor: acceptor.map(Arc::new),
        provider: provider.map_err(|problem| ConfigErrors(vec![problem]))?,
    })
}

pub(crate) fn router(app: &App) -> Router {
    let guarded = api::routes()
        .merge(login::routes())
        .merge(console::routes())
        .layer(from_fn(cookies::send_new))
        .layer(from_fn_with_state(app.clone(), guard::guard));
    // The health routes bypass the `guard` middleware, because health probes send arbitrary `Host` headers. The order
    // of the merge matters: of two default fallbacks, axum keeps the second, here the guarded one.
    health::routes(app).merge(guarded).with_state(app.clone())
}

impl Server {
    /// Returns the socket address on which the server listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the URL at which a browser reaches the console.
    #[must_use]
    pub fn url(&self) -> &Url {
        &self.app.url
    }

    /// Returns a link that logs a browser in with the server's own token, if it has one. The token is in the fragment,
    /// which browsers do not send, so that no proxy logs it.
    #[must_use]
    pub fn login_link(&self) -> Option<Url> {
        let token = self.app.config.login_token.as_ref()?.expose();
        let fragment = serde_urlencoded::to_string([("token", token)]).ok()?;
        self.url()
            .join(&format!("{}#{fragment}", login::LOGIN))
            .ok()
    }

    /// Stops the server gracefully, waiting up to 15 seconds for the requests in flight.
    pub async fn shutdown(mut self) {
        self.app.shutdown.cancel();
        if timeout(SHUTDOWN_TIMEOUT, &mut self.task).await.is_err() {
            tracing::warn!("stopping with requests still in flight");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.app.shutdown.cancel();
    }
}
