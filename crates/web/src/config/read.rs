//! Parses and validates the keys of the configuration file.

use std::time::Duration;

use ordo_server::config::{ConfigErrors, Layer, Reader, Table, TlsKey, TlsTable};
use ordo_server::oidc::{CA_ALLOWED, ISSUER_ALLOWED, is_issuer};
use ordo_tls::{Mode, is_host};

use super::{Config, NodeTls, OidcConfig, URL_ALLOWED};

const DAY_MS: u64 = 86_400_000;

pub(super) fn read(layer: Layer) -> Result<Config, ConfigErrors> {
    let reader = Reader::new([layer]);
    let mut config = Config::default();
    let mut root = reader.root();
    let is_not_empty = |list: &Vec<String>| !list.is_empty();
    let cluster = root.get_if("cluster", "a list of \"host:port\"", is_not_empty);
    config.cluster = cluster.unwrap_or_default();
    if let Some(incarnation) = root.number("min_incarnation", 1..=u32::MAX.into()) {
        config.min_incarnation = u32::try_from(incarnation).unwrap_or(u32::MAX);
    }
    let address = "an IP address and port, such as \"127.0.0.1:7480\"";
    root.set("listen", &mut config.listen, address);
    config.public_url = root.parsed("public_url", URL_ALLOWED);
    let are_hosts = |hosts: &Vec<String>| hosts.iter().all(|host| is_host(host));
    let hosts = root.get_if(
        "allowed_hosts",
        "a list of DNS names without ports",
        are_hosts,
    );
    config.allowed_hosts = hosts.unwrap_or_default();
    root.set(
        "allow_plaintext",
        &mut config.allow_plaintext,
        "true or false",
    );
    root.set("anonymous", &mut config.anonymous, "true or false");
    config.login_token_file = root.path("login_token_file", "a file for the server's own token");
    if let Some(ms) = root.duration("session_idle", 1_000..=DAY_MS) {
        config.session_idle = Duration::from_millis(ms);
    }
    let credentials = root.table("credentials");
    let mut tls = root.table("tls");
    let oidc = root.table("oidc");
    let has_oidc = root.has("oidc");
    root.finish();
    config.credentials = read_credentials(credentials);
    let listener = TlsTable::read(&mut tls, &[TlsKey::Mode, TlsKey::ClientCertificate]);
    config.tls = listener.listener(&tls, &TlsTable::default(), Mode::Required);
    tls.finish();
    config.oidc = has_oidc.then_some(oidc).map(read_oidc);
    let problems = reader.into_problems();
    if problems.is_empty() {
        Ok(config)
    } else {
        Err(ConfigErrors(problems))
    }
}

fn read_credentials(mut table: Table<'_>) -> NodeTls {
    let read = TlsTable::read(&mut table, &[]);
    let allowed = "a DNS name or an IP address, without a port";
    let server_name = table.get_if("server_name", allowed, |name: &String| is_host(name));
    let mut tls = NodeTls::default();
    if read != TlsTable::default() || server_name.is_some() {
        let settings = read.outgoing(&table);
        tls = NodeTls {
            ca: settings.ca,
            certificate: settings.certificate,
            key: settings.key,
            server_name,
        };
    }
    table.finish();
    tls
}

fn read_oidc(mut table: Table<'_>) -> OidcConfig {
    let issuer = table.required_if("issuer", ISSUER_ALLOWED, |text: &String| is_issuer(text));
    let is_not_empty = |id: &String| !id.is_empty();
    let client_id = table.required_if(
        "client_id",
        "the console's id at the provider",
        is_not_empty,
    );
    let has_openid = |scopes: &Vec<String>| scopes.iter().any(|scope| scope == "openid");
    let scopes = table.get_if("scopes", "a list that includes \"openid\"", has_openid);
    let oidc = OidcConfig {
        issuer: issuer.unwrap_or_default(),
        client_id: client_id.unwrap_or_default(),
        client_secret_file: table.path(
            "client_secret_file",
            "a file that contains the client's secret",
        ),
        scopes: scopes.unwrap_or_else(|| ["openid", "profile", "email"].map(str::to_owned).into()),
        ca: table.path("ca", CA_ALLOWED),
    };
    table.finish();
    oidc
}
