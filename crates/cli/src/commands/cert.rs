//! `ordo cert`: creates a CA, and issues and shows certificates.

mod names;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};
use ordo_cli_support::files::create_private_directory;
use ordo_format::Card;
use ordo_tls::Certificate;
use ordo_tls::issue::{self, Authority, IssueError, IssuedCertificate};

use self::names::{CA, Leaf};
use super::now_ms;
use crate::args::Global;
use crate::exit::{ConflictError, UsageError};
use crate::output::{self, Output};
use crate::staged_file::ensure_absent;
use crate::values;
use crate::views::{CertificateCard, time};

const VALID_FOR_DEFAULT: Duration = Duration::from_secs(365 * 86_400);
const VALID_FOR_MAX: Duration = Duration::from_secs(36_500 * 86_400);

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create a CA, a certificate for each node, and client certificates.
    ///
    /// Writes ca.crt, ca.key, node-ID.crt, node-ID.key, NAME.crt and NAME.key. Each node needs ca.crt and its own two
    /// files. Whoever has ca.key can create any identity: keep it off the nodes.
    Init(Init),
    /// Add or renew a node's certificate: node-ID.crt and node-ID.key.
    Node(Node),
    /// Add or renew a client certificate, whose identity is cert:NAME: NAME.crt and NAME.key.
    Client(Client),
    /// Add or renew the certificate of a server that is not a node, such as a gateway: NAME.crt and NAME.key.
    ///
    /// It also works as a client certificate, whose identity is cert:NAME.
    Server(Server),
    /// Show the names, serial number, fingerprint and expiry of each certificate in a PEM file.
    ///
    /// Warnings name what a handshake may refuse, such as a SHA-1 signature or a chain in reversed order.
    Show(Show),
}

#[derive(Debug, clap::Args)]
pub struct Init {
    /// Directory for the files. If it does not exist, it is created with mode 0700.
    #[arg(long, value_name = "DIRECTORY")]
    dir: PathBuf,
    /// A node's id, and the DNS names and IP addresses at which clients reach it. Repeat this for each node.
    #[arg(long = "node", required = true, value_name = "ID=HOST[,HOST]", value_parser = names::node_with_hosts)]
    nodes: Vec<Leaf>,
    /// Name of a client, whose identity is cert:NAME. Repeat this for each client.
    #[arg(long = "client", value_name = "NAME", default_value = "admin", value_parser = names::name)]
    clients: Vec<String>,
    /// Validity of the CA's certificate.
    #[arg(long, value_name = "TIME", default_value = "3650d", value_parser = validity)]
    ca_valid_for: Duration,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, clap::Args)]
pub struct Node {
    /// The node's id, as in its configuration.
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    node_id: u64,
    #[command(flatten)]
    hosts: Hosts,
    #[command(flatten)]
    addition: Addition,
}

#[derive(Debug, clap::Args)]
pub struct Client {
    /// The certificate's common name, which also names its files.
    #[arg(value_parser = names::name)]
    name: String,
    #[command(flatten)]
    addition: Addition,
}

#[derive(Debug, clap::Args)]
pub struct Server {
    /// The certificate's common name, which also names its files.
    #[arg(value_parser = names::name)]
    name: String,
    #[command(flatten)]
    hosts: Hosts,
    #[command(flatten)]
    addition: Addition,
}

#[derive(Debug, clap::Args)]
pub struct Show {
    /// A PEM file with one or more certificates.
    file: PathBuf,
}

#[derive(Debug, clap::Args)]
struct Hosts {
    /// A DNS name or IP address at which clients reach it, without a port. Repeat this for each one.
    #[arg(
        long = "host",
        required = true,
        value_name = "HOST",
        value_delimiter = ','
    )]
    hosts: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct Addition {
    /// Directory that contains ca.crt and ca.key, and receives the new files.
    #[arg(long, value_name = "DIRECTORY", default_value = ".")]
    dir: PathBuf,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, clap::Args)]
struct Options {
    /// Validity of node, client and server certificates, such as 90d. It cannot exceed the CA's. Default: 365d, or until
    /// the CA expires if that is sooner.
    #[arg(long, value_name = "TIME", value_parser = validity)]
    valid_for: Option<Duration>,
    /// Replace existing files. A replaced certificate stays valid until it expires or is denied, or until its CA is no
    /// longer trusted.
    #[arg(long)]
    force: bool,
}

/// Newly issued certificates, each paired with the stem of its `.crt` and `.key` file names.
type IssuedCertificates = Vec<(String, IssuedCertificate)>;

pub fn run(global: &Global, command: Command) -> Result<()> {
    let cards = match command {
        Command::Init(args) => init(args)?,
        Command::Node(args) => {
            let leaf = Leaf::node(args.node_id, &args.hosts.hosts);
            add(&args.addition, leaf.map_err(UsageError)?)?
        }
        Command::Client(args) => add(&args.addition, Leaf::client(&args.name))?,
        Command::Server(args) => {
            let leaf = Leaf::server(&args.name, args.hosts.hosts);
            add(&args.addition, leaf.map_err(UsageError)?)?
        }
        Command::Show(Show { file }) => {
            let found =
                Certificate::inspect(&file).map_err(|error| UsageError(error.to_string()))?;
            let card = |(certificate, warnings)| {
                CertificateCard::new(certificate, &file, None, now_ms()).with_warnings(warnings)
            };
            found.into_iter().map(card).collect()
        }
    };
    let texts = cards
        .iter()
        .map(|card| ordo_format::properties(&card.properties()));
    Output::new(global.output).done(&texts.collect::<Vec<_>>().join("\n\n"), &cards)
}

fn init(args: Init) -> Result<Vec<CertificateCard>> {
    let now = SystemTime::now();
    let created = Authority::create("Ordo CA", issue::valid_for(args.ca_valid_for));
    let (authority, ca) = created.map_err(failure)?;
    let mut leaves = args.nodes;
    leaves.extend(args.clients.iter().map(|name| Leaf::client(name)));
    let mut files = vec![(CA.to_owned(), ca)];
    files.extend(sign(&authority, leaves, args.options.valid_for, now)?);
    write(&args.dir, files, args.options.force)
}

fn add(Addition { dir, options }: &Addition, leaf: Leaf) -> Result<Vec<CertificateCard>> {
    let [certificate, key] = paths(dir, CA);
    let authority = Authority::open(&certificate, &key).map_err(failure);
    let authority = authority.context("--dir needs a CA, as `ordo cert init` creates it")?;
    let files = sign(&authority, vec![leaf], options.valid_for, SystemTime::now())?;
    write(dir, files, options.force)
}

fn sign(
    authority: &Authority,
    leaves: Vec<Leaf>,
    valid_for: Option<Duration>,
    now: SystemTime,
) -> Result<IssuedCertificates> {
    let ca_end_ms = authority.certificate.not_after_ms;
    let ca_end = UNIX_EPOCH + Duration::from_millis(ca_end_ms);
    let end = now + valid_for.unwrap_or(VALID_FOR_DEFAULT);
    // Certificate validity has a resolution of one second, so ignore a smaller excess.
    if end >= ca_end + Duration::from_secs(1) {
        let until = time(ca_end_ms);
        if let Some(given) = valid_for {
            let given = values::span_text(given.as_secs() * 1_000);
            bail!(UsageError(format!(
                "--valid-for {given} exceeds the validity of the CA, which expires at {until}"
            )));
        }
        output::note(&format!(
            "the validity is less than 365d, because the CA expires at {until}"
        ));
    }
    let validity = issue::valid_for(Duration::ZERO).start..end.min(ca_end);
    let signed = leaves.into_iter().map(|leaf| {
        let issued = authority.issue(&leaf.subject, validity.clone());
        Ok((leaf.stem, issued.map_err(failure)?))
    });
    signed.collect()
}

/// Writes each certificate and key into `directory`. Writes nothing if two share a name, or if a file already exists
/// and `force` is not set.
fn write(directory: &Path, files: IssuedCertificates, force: bool) -> Result<Vec<CertificateCard>> {
    let mut stems = BTreeSet::new();
    for (stem, _) in &files {
        if !stems.insert(stem.to_lowercase()) {
            bail!(UsageError(format!("{stem:?} is given more than once")));
        }
        for path in paths(directory, stem) {
            if !force && stem == CA && path.exists() {
                bail!(ConflictError(format!(
                    "{path:?} already exists; add to this CA with `ordo cert node`, `client` or `server`. --force \
                     makes a new CA, which invalidates all certificates of this one"
                )));
            } else if !force {
                ensure_absent(&path)?;
            } else if path.is_dir() {
                bail!(UsageError(format!("{path:?} is a directory")));
            }
        }
    }
    let created = create_private_directory(directory);
    created.map_err(|error| UsageError(format!("--dir {directory:?}: {error}")))?;
    let written = files.into_iter().map(|(stem, issued)| {
        let [file, key] = paths(directory, &stem);
        let written = issued.write(directory, &stem);
        written.with_context(|| format!("writing {file:?} and its key"))?;
        Ok(CertificateCard::new(
            issued.certificate,
            &file,
            Some(&key),
            now_ms(),
        ))
    });
    written.collect()
}

fn paths(directory: &Path, stem: &str) -> [PathBuf; 2] {
    ["crt", "key"].map(|extension| directory.join(format!("{stem}.{extension}")))
}

fn failure(error: IssueError) -> anyhow::Error {
    match error {
        IssueError::Sign(_) => error.into(),
        _ => UsageError(error.to_string()).into(),
    }
}

fn validity(text: &str) -> Result<Duration, String> {
    match values::span(text)? {
        time if (Duration::from_secs(1)..=VALID_FOR_MAX).contains(&time) => Ok(time),
        _ => Err("allowed: 1s to 36500d".to_owned()),
    }
}

#[cfg(test)]
mod tests;
