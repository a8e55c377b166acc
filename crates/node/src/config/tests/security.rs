//! The tables `[tls]` and `[access]`, and their files.

use super::{GOOD, load};
use crate::config::{AccessConfig, AccessMode, Config, Overrides, Port, TlsConfig};
use ordo_tls::Mode;
use ordo_tls::issue::{Authority, CertificateSubject, valid_for};
use ordo_wire::token::Secret;
use std::time::Duration;

const TLS: &str = "[tls]\ncertificate = 'node-1.crt'\nkey = 'node-1.key'\nca = 'ca.crt'\n";

/// Loads `more` after the last line of a `[[peers]]` table.
fn with(more: &str, env: &[(&str, &str)]) -> Result<Config, String> {
    load(format!("{GOOD}{more}"), env, &Overrides::default())
}

#[test]
fn the_ports_inherit_from_the_tls_table_and_the_environment_overrides_each() {
    let plain = with("", &[]).unwrap();
    assert_eq!(
        (&plain.tls, &plain.access),
        (&TlsConfig::default(), &AccessConfig::default())
    );
    assert!(plain.warnings().is_empty());

    let tls = with(TLS, &[]).unwrap().tls;
    assert_eq!(Port::ALL.map(|port| tls.of(port).mode), [Mode::Required; 3]);
    assert_eq!(
        Port::ALL.map(|port| tls.of(port).client_certificate),
        [Mode::Optional, Mode::Required, Mode::Off]
    );

    let env = [
        ("ORDO_TLS__MODE", "optional"),
        ("ORDO_TLS__HTTP__MODE", "off"),
        ("ORDO_TLS__PEER__CA", "peers.crt"),
        ("ORDO_TLS__PEER__NAME", "node{id}.example"),
        ("ORDO_TLS__PUBLIC__DENIED_SERIALS", "[\"0A:1B\"]"),
        ("ORDO_ACCESS__MODE", "log"),
        ("ORDO_ACCESS__ADMIN_CERTIFICATE_NAME", "admin"),
    ];
    let Config { tls, access, .. } =
        with(&format!("certificate_name = 'db.example'\n{TLS}"), &env).unwrap();
    assert_eq!(
        Port::ALL.map(|port| tls.of(port).mode),
        [Mode::Optional, Mode::Optional, Mode::Off]
    );
    assert_eq!(
        [tls.name_of(1), tls.name_of(2)],
        ["db.example", "node2.example"]
    );
    assert_eq!(tls.public.denied_serials[0].as_str(), "a1b");
    assert_eq!(
        [tls.public.ca, tls.peer.ca],
        [Some("ca.crt".into()), Some("peers.crt".into())]
    );
    assert_eq!(access.mode, AccessMode::Log);
}

#[test]
fn a_wrong_value_or_combination_names_its_key() {
    let second =
        "[[peers]]\nnode_id = 2\npeer = 'b:1'\npublic = 'b:2'\ncertificate_name = 'ordo-node-1'";
    for (more, expected) in [
        (
            "[tls]\nmode = 'on'",
            "tls.mode is \"on\" (node.toml); allowed: \"off\", ",
        ),
        ("[tls]\nca = 'ca.crt'", "tls.certificate is missing"),
        (
            "[tls.http]\nmode = 'required'",
            "tls.http.certificate is missing",
        ),
        (
            "[tls]\ncertificate = 'a'\nkey = 'b'",
            "tls.peer.ca is missing",
        ),
        (
            "[tls.peer]\nclient_certificate = 'off'",
            "tls.peer.client_certificate is not a key",
        ),
        ("[tls.peer]\nname = 'ordo'", "tls.peer.name is \"ordo\""),
        (
            "[tls]\nkey = '-----BEGIN PRIVATE KEY-----'",
            "tls.key is a file's content instead of its path",
        ),
        (
            "certificate_name = '*.example'",
            "certificate_name (a DNS name)",
        ),
        (
            second,
            "peers[1].certificate_name is \"ordo-node-1\", as for node 1",
        ),
        ("[access]\nmode = 'on'", "access.mode is \"on\""),
        (
            "[access]\nmode = 'log'",
            "access.mode is \"log\"; allowed: \"off\", unless",
        ),
        (
            "[access]\nadmin_certificate_name = 'cert:admin'",
            "without \"cert:\"",
        ),
        (
            "[access]\nstreams_per_identity = 0",
            "access.streams_per_identity is 0",
        ),
    ] {
        let error = with(more, &[]).unwrap_err();
        assert!(error.contains(expected), "{more}: {error}");
    }
    let error = with("", &[("ORDO_TLS__PEER__MODE", "on")]).unwrap_err();
    assert!(
        error.contains("(environment variable ORDO_TLS__PEER__MODE)"),
        "{error}"
    );
}

#[test]
fn a_port_beyond_loopback_needs_tls_and_roles_unless_the_file_does_without() {
    let mut env = vec![("ORDO_PUBLIC", "0.0.0.0:7400")];
    let error = with(TLS, &env).unwrap_err();
    assert!(error.contains("access.mode is missing"), "{error}");
    for (name, value, mode) in [
        ("ORDO_ACCESS__MODE", "off", AccessMode::Off),
        (
            "ORDO_TLS__PUBLIC__CLIENT_CERTIFICATE",
            "required",
            AccessMode::Off,
        ),
        (
            "ORDO_ACCESS__ADMIN_CERTIFICATE_NAME",
            "admin",
            AccessMode::Required,
        ),
    ] {
        assert_eq!(
            with(TLS, &[env[0], (name, value)]).unwrap().access.mode,
            mode
        );
    }

    env.push(("ORDO_ACCESS__ADMIN_CERTIFICATE_NAME", "admin"));
    assert!(with(TLS, &env).unwrap().warnings().is_empty());
    assert!(with(TLS, &env).unwrap().access.hide_reasons);
    env.push(("ORDO_TLS__MODE", "optional"));
    assert!(
        with(TLS, &env)
            .unwrap_err()
            .contains("tls.public.mode = \"required\"")
    );
    env.push(("ORDO_ALLOW_PLAINTEXT", "true"));
    let warnings = with(TLS, &env).unwrap().warnings();
    assert!(
        matches!(&warnings[..], [only] if only.contains("public port 0.0.0.0:7400")),
        "{warnings:?}"
    );
}

#[test]
fn a_file_that_cannot_be_used_is_reported_once_under_the_key_that_names_it() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let validity = || valid_for(Duration::from_secs(86_400));
    let (authority, ca) = Authority::create("Test CA", validity()).unwrap();
    ca.write(at, "ca").unwrap();
    for node_id in [1, 2] {
        let issued = authority.issue(
            &CertificateSubject::node(node_id, &["localhost"]),
            validity(),
        );
        issued
            .unwrap()
            .write(at, &format!("node-{node_id}"))
            .unwrap();
    }
    let secret = Secret::from_random([7; 32]);
    std::fs::write(at.join("token"), secret.expose()).unwrap();
    // Every value in single quotes is a file of that directory.
    let problems = |text: &str| {
        let config = with(&text.replace("= '", &format!("= '{}/", at.display())), &[]).unwrap();
        config
            .check_files()
            .map_or_else(|errors| errors.to_string(), |()| String::new())
    };
    let admins = "[access]\nadmin_token_file = 'token'\nadmin_certificate_name = \"admin\"\n";
    assert_eq!(problems(&format!("{TLS}{admins}")), "");
    let pasted = format!("[access]\nadmin_token_file = \"{}\"", secret.expose());
    for (text, key, reason) in [
        (
            TLS.replace("node-1.key", "node-2.key"),
            "tls.key",
            "does not match",
        ),
        (
            format!("{TLS}[tls.public]\nca = 'absent'"),
            "tls.public.ca",
            "cannot be read",
        ),
        (
            TLS.replace("node-1", "node-2"),
            "tls.certificate",
            "lacks this node's name \"ordo-node-1\"",
        ),
        (
            admins.to_owned(),
            "access.admin_certificate_name",
            "does not ask for client certificates",
        ),
        (
            "[access]\nadmin_token_file = 'ca.key'".to_owned(),
            "access.admin_token_file",
            "ca.key",
        ),
        (
            pasted,
            "access.admin_token_file",
            "a token instead of its file's path",
        ),
    ] {
        let found = problems(&text);
        assert!(
            found.starts_with(&format!("{key} is ")) && found.contains(reason),
            "{found}"
        );
        assert!(
            found.lines().count() == 1 && !found.contains(secret.expose()),
            "{found}"
        );
    }
}
