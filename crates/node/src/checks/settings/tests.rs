use super::*;
use crate::config::{ConfigErrors, Overrides};
use ordo_tls::issue::{Authority, valid_for};
use std::time::Duration;
use tempfile::TempDir;

const TLS: &str = "[tls]\ncertificate = 'n.crt'\nkey = 'n.key'\nca = 'DIR/a.crt'\n";
const OIDC: &str = "[access.oidc]\nissuer = 'https://id.example'\n";

/// Configurations, and the files that they name.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        let [a, b] = ["a", "b"].map(|name| {
            let made = Authority::create(name, valid_for(Duration::from_secs(60)));
            made.unwrap().1.certificate_pem
        });
        let jwks = |n| format!(r#"{{"keys":[{{"kty":"RSA","kid":"k","n":"{n}","e":"AQAB"}}]}}"#);
        for (name, text) in [
            ("ab.crt", format!("{a}{b}")),
            ("ba.crt", format!("{b}\n{a}{b}")),
            ("a.crt", a),
            ("a.jwks", jwks("AQAB")),
            ("b.jwks", jwks("AQAC")),
        ] {
            files.write(name, &text);
        }
        files
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    }

    fn load(&self, text: &str) -> Result<Config, ConfigErrors> {
        let text = text.replace("DIR", self.0.path().to_str().unwrap());
        let path = self.write("n.toml", &format!("node_id = 1\ndata_dir = 'd'\n{text}"));
        Config::load_with(Some(&path), std::iter::empty(), &Overrides::default())
    }

    fn compare(&self, first: &str, second: &str) -> Vec<String> {
        let of = |text| shared_settings(&self.load(text).unwrap(), &SettingsContext::default());
        between(&of(first), &of(second))
    }
}

fn between(first: &[SharedSetting], second: &[SharedSetting]) -> Vec<String> {
    differences([(1, first), (2, second)].into())
}

#[test]
fn a_difference_names_the_key_the_values_and_the_nodes() {
    let found = |values: [&str; 3]| {
        let nodes = values.map(|value| [setting("k", value)]);
        differences((1..).zip(nodes.iter().map(|it| &it[..])).collect())
    };
    let text = "k differs between the nodes: 7 on nodes 1, 3; a\\nb on node 2";
    assert_eq!(found(["7", "a\nb", "7"]), [text]);
    let long = "é".repeat(25_000);
    let text = found([&long, &long, &format!("{long}a")]).remove(0);
    assert!(text.ends_with("é… on nodes 1, 2; a different one on node 3"));
}

#[test]
fn every_harmful_difference_is_found_under_its_key_alone() {
    let files = Files::new();
    let key = ordo_backup::generate_key().recipient;
    let tls = |port: &str| format!("{TLS}[tls.{port}]\n");
    let oidc = format!("{OIDC}audience = 'a'\n");
    let s3 = "[backup]\nunencrypted = true\nto = 's3://b'\n";
    let admin = "[access]\nadmin_token_file = 't'\nhide_reasons = true\n";
    let aws = format!("{s3}[backup.s3]\n");
    let recipients = format!("recipients = ['{key}']");
    let cases: &[(&str, &str, &str, &str)] = &[
        (
            "backup.to",
            "",
            "",
            "[backup]\nunencrypted = true\nto = '/b'",
        ),
        (
            "backup.to",
            "[backup]\nunencrypted = true\n",
            "to = '/a'",
            "to = '/b'",
        ),
        (
            "backup.recipients",
            "[backup]\nto = '/b'\n",
            "unencrypted = true",
            &recipients,
        ),
        ("backup.keep ", s3, "keep = 7", "keep = 1"),
        ("backup.keep_for_ms", s3, "", "keep_for_ms = '1d'"),
        ("backup.interval_ms", s3, "", "interval_ms = '9d'"),
        ("backup.s3.endpoint", &aws, "", "endpoint = 'https://s'"),
        ("access.mode", admin, "mode = 'log'", "mode = 'required'"),
        ("access.oidc.issuer", "", "", &oidc),
        (
            "access.oidc.audience",
            OIDC,
            "audience = 'a'",
            "audience = 'b'",
        ),
        ("access.oidc.groups_claim", &oidc, "", "groups_claim = 'r'"),
        (
            "access.oidc.jwks_file",
            &oidc,
            "jwks_file = 'DIR/a.jwks'",
            "jwks_file = 'DIR/b.jwks'",
        ),
        (
            "tls.public.denied_serials",
            &tls("public"),
            "",
            "denied_serials = ['1f']",
        ),
        (
            "tls.public.client_certificate",
            &tls("public"),
            "",
            "client_certificate = 'off'",
        ),
        ("tls.peer.ca", &tls("peer"), "", "ca = 'DIR/ab.crt'"),
        ("tls.peer.mode", &tls("peer"), "", "mode = 'optional'"),
        ("limits.dead_letters", "[limits]\n", "", "dead_letters = 5"),
        (
            "raft.election_ms_max",
            "[raft]\n",
            "",
            "election_ms_max = '9s'",
        ),
    ];
    for (key, shared, first, second) in cases {
        let found = files.compare(&format!("{shared}{first}"), &format!("{shared}{second}"));
        assert!(
            found.len() == 1 && found[0].starts_with(key),
            "{key}: {found:?}"
        );
    }
}

#[test]
fn other_spellings_paths_and_sizes_of_machines_are_no_difference() {
    let files = Files::new();
    let [a, b] = [(); 2].map(|()| ordo_backup::generate_key().recipient);
    files.write("keys", &format!("# Both.\n{b}\n{a}\n"));
    let first = format!(
        "{TLS}[tls.peer]\nca = 'DIR/ab.crt'\ndenied_serials = ['0A:1b', '2']\n{OIDC}audience = ['a', 'b']\n\
         [backup]\nto = '/b'\ninterval_ms = '1d'\nrecipients = ['{a}', '{b}']"
    );
    let second = format!(
        "http = '127.0.0.1:1'\n{TLS}[tls.peer]\nca = 'DIR/ba.crt'\ndenied_serials = ['02', 'a1b']\n{OIDC}\
         audience = ['b', 'a']\n[backup]\nto = '/./b/'\nrecipients_file = 'DIR/keys'\n[limits]\nmemory_bytes = '9G'"
    );
    assert_eq!(files.compare(&first, &second), [""; 0]);
}

#[test]
fn recipients_that_were_changed_without_a_restart_differ_from_those_of_a_restarted_node() {
    let files = Files::new();
    let config = files.load("[backup]\nto = '/b'\nrecipients_file = 'DIR/keys'");
    let config = config.unwrap();
    let [old, new] = [(); 2].map(|()| {
        files.write("keys", &ordo_backup::generate_key().recipient);
        SettingsContext {
            first_recipients: recipients(config.backup.as_ref().unwrap()),
            ..SettingsContext::default()
        }
    });
    let found = between(
        &shared_settings(&config, &old),
        &shared_settings(&config, &new),
    );
    assert!(found[0].contains("at the start and now"), "{found:?}");
}

#[test]
fn the_first_admins_token_is_compared_without_being_sent() {
    let hash = |secret: u8| TokenHash([secret; 32]);
    let with = |secret| {
        let circumstances = SettingsContext {
            first_admins: Some(vec![("token:admin".to_owned(), Some(hash(secret)))]),
            ..SettingsContext::default()
        };
        shared_settings(&Config::local(1, PathBuf::new()), &circumstances)
    };
    let text = "access.admin_token_file differs between the nodes: a token on node 1; a different one on node 2";
    assert_eq!(between(&with(1), &with(2)), [text]);
    assert!(with(1).iter().all(|it| !hash(1).0.starts_with(&it.digest)));
}

/// A new key needs a decision.
#[test]
fn every_key_is_compared_or_may_differ() {
    const MAY_DIFFER: &str = "node_id data_dir public peer http allow_plaintext limits.threads limits.memory_bytes \
        limits.disk_free_bytes limits.proposal_bytes limits.cache_bytes raft.snapshot_entries raft.log_bytes \
        raft.batch_delay_ms raft.keep_entries tls.public.certificate tls.public.key tls.peer.certificate \
        tls.peer.key tls.http.certificate tls.http.key backup.archive_bytes backup.rate_bytes backup.s3.credentials_file \
        backup.s3.ca backup.s3.allow_http raft.avoid_leadership raft.auto_raise_level status.late_after_ms";
    // `[tls]` only has defaults for its subtables.
    const TABLES: [&str; 12] = [
        "",
        "limits.",
        "raft.",
        "storage.",
        "status.",
        "tls.public.",
        "tls.peer.",
        "tls.http.",
        "access.",
        "access.oidc.",
        "backup.",
        "backup.s3.",
    ];
    let files = Files::new();
    let circumstances = SettingsContext {
        members: vec![1],
        first_admins: Some(Vec::new()),
        first_recipients: None,
    };
    // `backup.unencrypted` follows from the recipients.
    let mut decided = MAY_DIFFER.to_owned() + " peers tls backup.unencrypted";
    for keys in ["ca = 'DIR/a.crt'", "jwks_file = 'DIR/a.jwks'"] {
        let text = format!(
            "{TLS}[tls.http]\nclient_certificate = 'required'\n[backup]\nunencrypted = true\nto = 's3://b'\n{OIDC}audience = 'a'\n{keys}"
        );
        for setting in shared_settings(&files.load(&text).unwrap(), &circumstances) {
            decided += &format!(" {}", setting.key);
        }
    }
    for table in TABLES {
        let problems = files.load(&format!("{table}other = 1")).unwrap_err().0;
        let unknown = problems.iter().find(|it| it.key.ends_with("other"));
        for name in unknown.unwrap().allowed.split(", ") {
            let key = format!("{table}{name}");
            let is_table = TABLES.contains(&format!("{key}.").as_str());
            assert!(is_table || decided.split(' ').any(|it| it == key), "{key}");
        }
    }
}
