use super::*;

fn parse(text: &str) -> Result<Config, ConfigErrors> {
    read::read(Layer::text(text)?)
}

/// The keys about which there are problems.
fn faults(text: &str) -> Vec<String> {
    let errors = parse(text).and_then(|config| config.check()).err();
    let problems = errors.into_iter().flat_map(|errors| errors.0);
    problems.map(|problem| problem.key).collect()
}

const CERTIFICATE: &str = "[credentials]\nca = 'ca.crt'\ncertificate = 'web.crt'\nkey = 'web.key'";

#[test]
fn an_empty_file_has_the_defaults() {
    assert_eq!(parse("").unwrap(), Config::default());
    assert!(faults("").is_empty());
}

#[test]
fn plain_http_beyond_loopback_needs_a_proxy_or_a_setting() {
    let open = "listen = '0.0.0.0:7480'\n";
    assert_eq!(faults(open), ["listen"]);
    for more in [
        "allow_plaintext = true",
        "public_url = 'https://ordo.example'",
        "[tls]\ncertificate = 'web.crt'\nkey = 'web.key'",
    ] {
        assert!(faults(&format!("{open}{more}")).is_empty(), "{more}");
    }
    assert_eq!(faults("public_url = 'http://ordo.example'"), ["public_url"]);
    assert_eq!(
        faults("public_url = 'https://example.org/ordo'"),
        ["public_url"]
    );
}

#[test]
fn calls_without_a_token_are_passed_on_only_on_request_and_never_with_a_certificate() {
    assert!(!parse("").unwrap().anonymous);
    assert!(parse("anonymous = true").unwrap().anonymous);
    let both = format!("anonymous = true\n{CERTIFICATE}");
    assert_eq!(faults(&both), ["anonymous"]);
}

#[test]
fn the_server_cannot_be_given_a_token() {
    assert_eq!(faults("[credentials]\ntoken_file = 'web.token'").len(), 1);
}

#[test]
fn a_provider_needs_https_and_a_client_id() {
    let faults = faults("[oidc]\nissuer = 'http://login.example'\nscopes = ['email']");
    assert_eq!(faults, ["oidc.issuer", "oidc.client_id", "oidc.scopes"]);
}
