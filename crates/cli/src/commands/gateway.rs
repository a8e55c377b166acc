//! `ordo gateway`: runs the HL7 and webhook gateway, checks its configuration, or lists refused messages.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use ordo_client::{Cluster, ConnectError, Credentials};
use ordo_gateway::config::{
    CredentialsConfig, EndpointSecurity, GatewayConfig, ListenConfig, SendConfig,
};
use ordo_gateway::gateway::Gateway;
use ordo_gateway::{refusals, stage_check};
use serde_json::json;

use super::shutdown::Signals;
use crate::args::Global;
use crate::exit::UsageError;
use crate::output::Output;
use crate::supervisor;
use crate::views::RefusalRow;

/// Timeout for each cluster call of `ordo gateway check`. The timeout is short because the check must also work without
/// a reachable cluster.
const CHECK_WITHIN: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "With --config, the cluster addresses come from the file and --cluster is ignored. If the file \
                  has a [credentials] table, it replaces the credentials from flags, environment and context.",
    subcommand_negates_reqs = true
)]
pub struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// The gateway's configuration (TOML).
    #[arg(long, short, value_name = "FILE", required_unless_present_any = ["listen", "send"])]
    config: Option<PathBuf>,
    /// Accept MLLP connections on ADDR and send the messages to INTERFACE. INTERFACE may be a template, such as
    /// {MSH-4}.{MSH-6}, that is filled in from each message's header. Repeatable; adds to the listeners in the file.
    #[arg(long, value_name = "INTERFACE=ADDR", value_parser = listen)]
    listen: Vec<ListenConfig>,
    /// Deliver the messages of INTERFACE to ADDR over MLLP. A trailing * selects all interfaces with that prefix.
    /// DESTINATION defaults to `default`. Repeatable; adds to the senders in the file.
    #[arg(long, value_name = "INTERFACE[@DESTINATION]=ADDR", value_parser = send)]
    send: Vec<SendConfig>,
    /// Serve /healthz, /readyz and /metrics at this address. Overrides the file.
    #[arg(long, value_name = "ADDR")]
    http: Option<SocketAddr>,
    /// Allow MLLP and webhooks without required TLS on addresses other than loopback.
    #[arg(long)]
    allow_plaintext: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the messages that a gateway refused, oldest first.
    ///
    /// Reads the gateway's state directory (the `state` setting). The gateway may be running.
    Refusals(RefusalsArgs),
    /// Validate a gateway configuration without starting the gateway.
    ///
    /// Reads the certificates, keys and token that it names, and shows which connections are encrypted. If a
    /// listener has `reply_after`, asks the cluster whether its interfaces reject finally in that stage. Exits with status 2
    /// if the configuration is invalid.
    Check(CheckArgs),
}

#[derive(Debug, clap::Args)]
struct CheckArgs {
    /// The gateway's configuration (TOML).
    #[arg(long, short, value_name = "FILE")]
    config: PathBuf,
}

#[derive(Debug, clap::Args)]
struct RefusalsArgs {
    /// The gateway's configuration (TOML), from which the state directory is read.
    #[arg(long, short, value_name = "FILE", required_unless_present = "state")]
    config: Option<PathBuf>,
    /// The gateway's state directory.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "config")]
    state: Option<PathBuf>,
    /// List only refusals for this interface.
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
}

fn refusals(global: &Global, args: RefusalsArgs) -> Result<()> {
    let directory = match (args.state, &args.config) {
        (Some(directory), _) => directory,
        (None, Some(path)) => load(path, |_| {})?.state.ok_or_else(|| {
            UsageError(format!(
                "{} does not set `state`, so the gateway does not store refusals on disk; see its log",
                path.display()
            ))
        })?,
        (None, None) => return Err(UsageError("specify --config or --state".to_owned()).into()),
    };
    // A gateway creates the refusals file at startup. If the file is missing, fail: an empty list would hide a mistyped
    // path.
    if matches!(directory.join(refusals::FILE_NAME).try_exists(), Ok(false)) {
        let text = format!(
            "{} has no {}: no gateway has run with this state directory",
            directory.display(),
            refusals::FILE_NAME
        );
        return Err(UsageError(text).into());
    }
    let mut rows = refusals::read(&directory)
        .with_context(|| format!("reading the refusals in {}", directory.display()))?;
    if let Some(interface) = &args.interface {
        rows.retain(|row| row.interface == *interface);
    }
    let rows: Vec<_> = rows.into_iter().map(RefusalRow::from).collect();
    Output::new(global.output).rows(&rows, "no refusals")
}

async fn check(global: &Global, args: &CheckArgs) -> Result<()> {
    let mut config = load(&args.config, |_| {})?;
    let (cluster, mut warnings) = connect(global, &mut config)?;
    warnings.extend(config.warnings());
    let admin = cluster.admin().timeout(CHECK_WITHIN);
    warnings.extend(stage_check::warnings(&config, &admin).await);
    let listen = config.listen.len();
    let send = config.send.len();
    let stage = config.stage.len();
    let mut text = format!(
        "{} has no errors: {listen} [[listen]], {send} [[send]]",
        args.config.display()
    );
    if stage > 0 {
        text = format!("{text}, {stage} [[stage]]");
    }
    let endpoints = config.endpoints();
    text.extend(endpoints.iter().map(|endpoint| format!("\n  {endpoint}")));
    text.extend(
        warnings
            .iter()
            .map(|warning| format!("\nwarning: {warning}")),
    );
    let row = |endpoint: &EndpointSecurity| {
        json!({
            "key": endpoint.key,
            "address": endpoint.address,
            "tls": endpoint.tls.as_str(),
            "peer_certificate": endpoint.peer_certificate.as_str(),
            "pinned": endpoint.is_pinned,
        })
    };
    let endpoints: Vec<_> = endpoints.iter().map(row).collect();
    let object = json!({
        "listen": listen,
        "send": send,
        "stage": stage,
        "endpoints": endpoints,
        "warnings": warnings,
    });
    Output::new(global.output).done(&text, &object)
}

/// Checks the files that `config` names, and creates the cluster client, which connects lazily. Also returns warnings
/// about credentials that are ignored. If the global credentials (flags, environment or context) are used, copies them
/// into `config`.
fn connect(global: &Global, config: &mut GatewayConfig) -> Result<(Cluster, Vec<String>)> {
    config
        .check_files()
        .map_err(|errors| UsageError(errors.to_string()))?;
    let min_incarnation = global.min_incarnation()?.max(config.min_incarnation);
    // Use the gateway's cluster addresses, so that a stored context applies only if it is for the same cluster.
    let global = Global {
        cluster: config.cluster.clone(),
        min_incarnation: Some(min_incarnation),
        ..global.clone()
    };
    let mut warnings = Vec::new();
    let credentials = if let Some(own) = &config.credentials {
        if global.credentials().ok() != Some(Credentials::new()) {
            let text = "the credentials from flags, environment or context are ignored, because the configuration has [credentials]";
            warnings.push(text.to_owned());
        }
        own.credentials()
    } else {
        let connection = global.connection()?;
        if let Some(name) = &connection.skipped_context {
            warnings.push(format!("the context {name:?} is not used, because it has other addresses; give --context to use it"));
        }
        if connection.settings.credentials() != Credentials::new() {
            let cluster = connection.connect()?;
            let given = connection.settings;
            config.credentials = Some(CredentialsConfig {
                ca: given.ca,
                certificate: given.certificate,
                key: given.key,
                server_name: given.server_name,
                token_file: given.token_file,
            });
            return Ok((cluster, warnings));
        }
        Credentials::new()
    };
    let builder = Cluster::builder().addresses(&config.cluster);
    let cluster = builder
        .min_incarnation(min_incarnation)
        .credentials(credentials)
        .build()
        .map_err(|error| match error {
            ConnectError::Credentials { setting, text } => {
                UsageError(format!("credentials.{setting} is unusable: {text}"))
            }
            error => UsageError(format!("cluster: {error}")),
        })?;
    Ok((cluster, warnings))
}

/// Reads a gateway configuration, applies the overrides in `change`, and validates the result.
fn load(path: &Path, change: impl FnOnce(&mut GatewayConfig)) -> Result<GatewayConfig, UsageError> {
    GatewayConfig::load(path, change)
        .map_err(|errors| UsageError(format!("{}:\n{errors}", path.display())))
}

fn listen(text: &str) -> Result<ListenConfig, String> {
    let (interface, address) = text.split_once('=').ok_or("expected INTERFACE=ADDR")?;
    let address: Result<SocketAddr, _> = address.parse();
    match address {
        Ok(address) => Ok(ListenConfig::new(address, interface)),
        Err(_) => Err("expected an IP address and port, such as 127.0.0.1:2575".to_owned()),
    }
}

fn send(text: &str) -> Result<SendConfig, String> {
    let (from, address) = text
        .split_once('=')
        .ok_or("expected INTERFACE[@DESTINATION]=ADDR")?;
    let (interface, destination) = from.split_once('@').unwrap_or((from, "default"));
    Ok(SendConfig {
        interface: interface.to_owned(),
        destination: destination.to_owned(),
        address: address.to_owned(),
        ..SendConfig::default()
    })
}

pub async fn run(global: &Global, args: Args) -> Result<()> {
    match args.command {
        Some(Command::Refusals(args)) => return refusals(global, args),
        Some(Command::Check(args)) => return check(global, &args).await,
        None => {}
    }
    let mut signals = Signals::new()?;
    let change = |config: &mut GatewayConfig| {
        config.listen.extend(args.listen);
        config.send.extend(args.send);
        config.http = args.http.or(config.http);
        config.allow_plaintext |= args.allow_plaintext;
    };
    let mut config = match &args.config {
        Some(path) => load(path, change)?,
        None => {
            let mut config = GatewayConfig {
                cluster: global.addresses()?,
                ..GatewayConfig::default()
            };
            change(&mut config);
            config
                .check()
                .map_err(|errors| UsageError(errors.to_string()))?;
            config
        }
    };
    let (cluster, warnings) = connect(global, &mut config)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let gateway = Gateway::start(config, &cluster)
        .await
        .context("starting the gateway")?;
    supervisor::ready();
    signals.recv().await;
    supervisor::stopping();
    tracing::info!("shutting down after the messages in flight");
    tokio::select! {
        lost = gateway.shutdown() => anyhow::ensure!(
            lost == 0,
            "late rejections that were not stored: {lost}; the log names their messages"
        ),
        () = signals.recv() => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use clap::Parser;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn refusals_are_asked_for_by_directory_or_by_configuration_and_a_gateway_as_before() {
        let parse = |line: &str| Line::try_parse_from(line.split(' ')).map(|line| line.args);
        let asked = |line: &str| parse(line).unwrap().command.is_some();
        assert!(asked("gateway refusals --state directory"));
        assert!(asked(
            "gateway refusals --config gateway.toml --interface RAD"
        ));
        assert!(asked("gateway check --config gateway.toml"));
        assert!(!asked("gateway --config gateway.toml"));
        assert!(!asked("gateway --listen RAD=127.0.0.1:2575"));
        for wrong in [
            "gateway",
            "gateway refusals",
            "gateway refusals --config a --state b",
            "gateway check",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn addresses_are_named_with_their_interfaces() {
        let listen = listen("lab/RAD=127.0.0.1:2575").unwrap();
        assert_eq!(
            (listen.interface.as_str(), listen.address.port()),
            ("lab/RAD", 2575)
        );
        let send_to = send("RAD@archive=lab.example:2576").unwrap();
        assert_eq!(
            (
                send_to.interface.as_str(),
                send_to.destination.as_str(),
                send_to.address.as_str()
            ),
            ("RAD", "archive", "lab.example:2576")
        );
        assert_eq!(send("RAD=[::1]:2576").unwrap().destination, "default");
        assert!(super::listen("RAD").is_err() && super::listen("RAD=lab:1").is_err());
        assert!(send("RAD").is_err());
    }
}
