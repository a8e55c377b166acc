//! Command-line arguments that several commands share: the global options, and parsers for argument values.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use ordo_client::{Admin, Cluster, proto};
use ordo_format::values;
use ordo_wire::limits::REASON_BYTES_MAX;
use ordo_wire::units;

const TIMEOUT_MAX: Duration = Duration::from_secs(86_400);

/// Options of every command.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Client addresses of cluster nodes, as host:port. One is enough; list several so that the command still works
    /// while a node is down. Default: those of the context, or else 127.0.0.1:7400, 127.0.0.1:7410 and 127.0.0.1:7420.
    #[arg(
        long,
        global = true,
        env = "ORDO_CLUSTER",
        value_name = "ADDR,ADDR",
        value_delimiter = ','
    )]
    pub cluster: Vec<String>,
    /// Stored addresses and credentials to use instead of the current context (`ordo context list`). Without this flag,
    /// a context is not used if --cluster has addresses that are not its own. Environment: ORDO_CONTEXT.
    #[arg(long, global = true, value_name = "NAME", value_parser = not_blank)]
    pub context: Option<String>,
    /// PEM file with the CAs that sign the nodes' certificates. Turns TLS on. Environment: ORDO_CA.
    #[arg(long, global = true, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// PEM file with a client certificate. Needs --key-file and --ca. Environment: ORDO_CERT.
    #[arg(long, global = true, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// PEM file with the private key of the client certificate. Environment: ORDO_KEY_FILE.
    #[arg(long, global = true, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Name to expect in the nodes' certificates, instead of the host of each address. Environment: ORDO_SERVER_NAME.
    #[arg(long, global = true, value_name = "NAME", value_parser = not_blank)]
    pub server_name: Option<String>,
    /// File with a token. Beyond loopback it needs --ca. Environment: ORDO_TOKEN_FILE, or ORDO_TOKEN with the token
    /// itself.
    #[arg(long, global = true, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Use no node with a lower incarnation, such as one from before a restore. `ordo cluster status` shows a restored
    /// cluster's incarnation. Environment: ORDO_MIN_INCARNATION.
    #[arg(long, global = true, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub min_incarnation: Option<u32>,
    /// Output format.
    #[arg(long, short, global = true, value_enum, default_value_t)]
    pub output: OutputFormat,
    /// Timeout for each request to the cluster: a number of seconds, or a duration such as 500ms or 2m (1ms to 1d).
    #[arg(long, global = true, value_name = "TIME", default_value = "10", value_parser = timeout)]
    pub timeout: Duration,
    /// Reason for a change, recorded in the audit trail (`ordo audit list`). At most 1,024 bytes.
    #[arg(long, global = true, value_name = "TEXT", default_value = "", value_parser = why)]
    pub why: String,
    /// Name for the audit trail if the command has no token or client certificate; it is not verified. Otherwise the
    /// authenticated identity is recorded.
    #[arg(
        long,
        global = true,
        env = "USER",
        value_name = "NAME",
        default_value = ""
    )]
    pub actor: String,
    /// Log filter, such as `info` or `warn,ordo_node=debug`. Logs go to standard error. The default level is `info` for
    /// `serve`, `gateway` and `web`, and `error` for other commands.
    #[arg(long, global = true, env = "ORDO_LOG", value_name = "FILTER")]
    pub log: Option<String>,
    /// Format of log lines.
    #[arg(long, global = true, value_enum, default_value_t)]
    pub log_format: LogFormat,
}

/// Format of results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Human-readable text.
    #[default]
    Table,
    /// Machine-readable JSON.
    Json,
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl Global {
    /// Creates a client for the cluster that the flags, the environment or a stored context select.
    pub fn connect(&self) -> Result<Cluster> {
        self.connection()?.connect()
    }

    /// Creates a client for administrative calls, with the timeout from `--timeout`, and with `--actor` and `--why` for
    /// the audit trail.
    pub fn admin(&self) -> Result<Admin> {
        let admin = self.connect()?.admin().timeout(self.call_timeout());
        Ok(admin.on_behalf_of(&self.actor, &self.why))
    }

    /// Returns the timeout for each request to the cluster.
    pub fn call_timeout(&self) -> Duration {
        self.timeout
    }
}

/// Parses a header from the command line: `NAME=VALUE`.
pub fn header(text: &str) -> Result<proto::Header, String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok(proto::Header {
            name: name.to_owned(),
            value: value.to_owned(),
        }),
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

/// Parses a retention period such as `12h`, `7d` or `0`, which must be a whole number of hours. Returns the hours.
pub fn hours(text: &str) -> Result<u32, String> {
    let ms = values::span(text)?.as_millis();
    match u32::try_from(ms / 3_600_000) {
        Ok(hours) if ms.is_multiple_of(3_600_000) => Ok(hours),
        _ => Err(format!(
            "{text:?} is not a whole number of hours; use a duration such as 12h or 7d"
        )),
    }
}

/// Parses a size such as `512`, `64k`, `16MiB` or `1GB` into bytes.
pub fn size(text: &str) -> Result<u64, String> {
    units::size(text).map_err(|error| error.to_string())
}

/// Parses a duration. A number without a unit means seconds.
pub fn seconds(text: &str) -> Result<Duration, String> {
    units::duration_or(text, Duration::from_secs(1)).map_err(|error| error.to_string())
}

/// Refuses a blank argument, which usually comes from an unset shell variable.
pub fn not_blank(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        Err("the value is empty".to_owned())
    } else {
        Ok(text.to_owned())
    }
}

fn timeout(text: &str) -> Result<Duration, String> {
    match seconds(text)? {
        time if time.is_zero() || time > TIMEOUT_MAX => Err("allowed: 1ms to 1d".to_owned()),
        time => Ok(time),
    }
}

/// Parses the value of `--why`, and refuses a text so long that the audit trail would truncate it.
fn why(text: &str) -> Result<String, String> {
    match text.len() {
        0..=REASON_BYTES_MAX => Ok(text.to_owned()),
        bytes => Err(format!(
            "the text is {bytes} bytes long; the limit is {REASON_BYTES_MAX}"
        )),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_time_limit_is_a_number_of_seconds_or_has_a_unit() {
        for text in ["90", "90s", "1.5m", "1m 30S"] {
            assert_eq!(timeout(text), Ok(Duration::from_secs(90)), "{text}");
        }
        assert!(timeout("0").is_err() && timeout("25h").is_err());
    }

    #[test]
    fn what_is_kept_is_kept_for_whole_hours() {
        assert_eq!(
            ["12h", "7d", "0", "120m"].map(|text| hours(text).unwrap()),
            [12, 168, 0, 2]
        );
        assert!(hours("90m").is_err() && hours("7").is_err() && hours("1h 1ms").is_err());
    }

    #[test]
    fn sizes_have_units_and_do_not_overflow() {
        assert_eq!(size("512").unwrap(), 512);
        assert_eq!(size("64k").unwrap(), 65_536);
        assert_eq!(size("16M").unwrap(), 16 << 20);
        assert_eq!(size("1G").unwrap(), 1 << 30);
        assert!(size("99999999999999G").is_err());
        assert!(size("k").is_err() && size("").is_err() && size("5x").is_err());
    }

    #[test]
    fn a_header_keeps_equals_signs_in_its_value() {
        let header = header("query=a=b").unwrap();
        assert_eq!(
            (header.name.as_str(), header.value.as_str()),
            ("query", "a=b")
        );
        assert!(super::header("=x").is_err() && super::header("x").is_err());
    }
}
