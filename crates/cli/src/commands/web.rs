//! `ordo web`: serves the web console and the HTTP API.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;
use ordo_web::config::{NodeTls, Url};
use ordo_web::{Config, StartError};
use serde_json::json;

use super::shutdown::Signals;
use crate::args::Global;
use crate::exit::UsageError;
use crate::output::{self, Output};
use crate::supervisor;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The server has no role of its own: it passes each caller's token to the cluster, and ignores a token \
                  from flags, environment or context. If the file has `cluster` or [credentials], they replace the \
                  addresses or the TLS files from there."
)]
pub struct Args {
    /// The server's configuration (TOML).
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Listen at this IP address and port. Overrides the file. Default: 127.0.0.1:7480.
    #[arg(long, value_name = "ADDR")]
    listen: Option<SocketAddr>,
    /// The URL at which browsers reach the server, such as that of a proxy. Overrides the file.
    #[arg(long, value_name = "URL")]
    public_url: Option<Url>,
    /// Allow plain HTTP on addresses other than loopback. Tokens and messages then travel unencrypted.
    #[arg(long)]
    allow_plaintext: bool,
    /// Validate the configuration and the files that it names, and exit. Exits with status 2 if they are invalid.
    #[arg(long)]
    check: bool,
    /// Print the OpenAPI document of the HTTP API, and exit.
    #[arg(long, conflicts_with = "check")]
    openapi: bool,
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    if args.openapi {
        return output::line(&ordo_web::openapi());
    }
    let config = configure(global, &args)?;
    let output = Output::new(global.output);
    if args.check {
        ordo_web::check(&config).map_err(|errors| UsageError(errors.to_string()))?;
        let tls = config.tls.mode.as_str();
        let anonymous = config.allows_anonymous();
        let text = format!(
            "the configuration has no errors: {}, TLS {tls}, calls without a token are {}",
            config.listen,
            if anonymous {
                "passed to the cluster"
            } else {
                "refused"
            }
        );
        return output.done(
            &text,
            &json!({ "address": config.listen, "tls": tls, "anonymous": anonymous }),
        );
    }
    let mut signals = Signals::new()?;
    let server = ordo_web::start(config).await.map_err(|error| match error {
        StartError::Config(errors) => UsageError(errors.to_string()).into(),
        error => anyhow::Error::from(error),
    })?;
    if output.is_json() {
        output.json_line(&json!({ "address": server.address(), "url": server.url().as_str() }))?;
    } else {
        output::line(&format!(
            "the console and the HTTP API are at {}",
            server.url()
        ))?;
    }
    supervisor::ready();
    signals.recv().await;
    supervisor::stopping();
    tokio::select! {
        () = server.shutdown() => {}
        () = signals.recv() => {}
    }
    Ok(())
}

/// Builds the web server's configuration from its file, this command's flags and the global options.
fn configure(global: &Global, args: &Args) -> Result<Config> {
    let mut config = match &args.config {
        Some(path) => Config::load(path)
            .map_err(|errors| UsageError(format!("{}:\n{errors}", path.display())))?,
        None => Config::default(),
    };
    config.listen = args.listen.unwrap_or(config.listen);
    config.public_url = args.public_url.clone().or(config.public_url);
    config.allow_plaintext |= args.allow_plaintext;
    config.timeout = global.call_timeout();
    let mut global = global.clone();
    if !config.cluster.is_empty() {
        // Use the cluster addresses in the configuration file, so that a saved CLI context applies only if it is for
        // the same cluster.
        global.cluster.clone_from(&config.cluster);
    }
    let connection = global.connection()?;
    let given = connection.settings;
    if given.token.is_some() || given.token_file.is_some() {
        tracing::warn!(
            "the token from flags, environment or context is ignored; each caller brings its own"
        );
    }
    config.cluster = given.addresses;
    config.min_incarnation = config.min_incarnation.max(connection.min_incarnation);
    if config.credentials == NodeTls::default() {
        config.credentials = NodeTls {
            ca: given.ca,
            certificate: given.certificate,
            key: given.key,
            server_name: given.server_name,
        };
    }
    Ok(config)
}
