//! `ordo web`: serves the web console and the HTTP API.

mod login_token;

use std::io::{self, IsTerminal};
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;
use ordo_web::config::{NodeTls, Url};
use ordo_web::{Config, Server, StartError};
use serde_json::json;

use super::shutdown::Signals;
use crate::args::Global;
use crate::exit::UsageError;
use crate::output::{self, Output};
use crate::supervisor;
use login_token::TokenFile;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The server has no role of its own: it passes each caller's token to the cluster, and ignores a token \
                  from flags, environment or context. If the file has `cluster` or [credentials], they replace the \
                  addresses or the TLS files from there.\n\n\
                  If the nodes require no roles, users log in with a token that the server makes and keeps in a private \
                  file. It names that file at its start, and on a terminal prints a login link."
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
    let mut config = configure(global, &args)?;
    let output = Output::new(global.output);
    if args.check {
        return check(&config, output);
    }
    let mut signals = Signals::new()?;
    let token_file = TokenFile::of(&config)?;
    if let TokenFile::At(path) = &token_file {
        config.login_token = Some(login_token::read_or_create(path)?);
    }
    let server = ordo_web::start(config).await.map_err(|error| match error {
        StartError::Config(errors) => UsageError(errors.to_string()).into(),
        error => anyhow::Error::from(error),
    })?;
    announce(&server, &token_file, output)?;
    supervisor::ready();
    signals.recv().await;
    supervisor::stopping();
    tokio::select! {
        () = server.shutdown() => {}
        () = signals.recv() => {}
    }
    Ok(())
}

fn check(config: &Config, output: Output) -> Result<()> {
    ordo_web::check(config).map_err(|errors| UsageError(errors.to_string()))?;
    let tls = config.tls.mode.as_str();
    let refused = "refused; if the nodes require no roles";
    let calls = match TokenFile::of(config)? {
        TokenFile::Unneeded => "passed to the cluster".to_owned(),
        TokenFile::At(_) => format!(
            "{refused}, callers need the server's own token, unless you add `anonymous = true`"
        ),
        TokenFile::NoPlace(advice) => format!("{refused}, {advice}"),
    };
    let text = format!(
        "the configuration has no errors: {}, TLS {tls}, calls without a token are {calls}",
        config.listen
    );
    output.done(
        &text,
        &json!({ "address": config.listen, "tls": tls, "anonymous": config.anonymous }),
    )
}

/// Prints where the server is and how to log in. Only a terminal gets the token, because other output ends up in logs.
fn announce(server: &Server, token_file: &TokenFile, output: Output) -> Result<()> {
    let url = server.url().as_str();
    if output.is_json() {
        let mut started = json!({ "address": server.address(), "url": url });
        if let TokenFile::At(path) = token_file {
            started["login_token_file"] = json!(path.display().to_string());
        }
        return output.json_line(&started);
    }
    output::line(&format!("the console and the HTTP API are at {url}"))?;
    let login = match (token_file, server.login_link()) {
        (TokenFile::Unneeded, _) => return Ok(()),
        (TokenFile::NoPlace(advice), _) => advice.clone(),
        (TokenFile::At(path), Some(link)) if io::stdout().is_terminal() => {
            format!("log in with the token in {path:?}, or open\n\n  {link}\n")
        }
        (TokenFile::At(path), _) => format!("log in with the token in {path:?}"),
    };
    output::line(&format!("if the nodes require no roles, {login}"))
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
