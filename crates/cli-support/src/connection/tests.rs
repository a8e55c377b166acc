use clap::{Args, Command, FromArgMatches};
use tempfile::TempDir;

use super::*;
use crate::exit::Exit;

/// A user with the contexts `prod`, which is current, and `test`.
struct User {
    home: TempDir,
}

fn prod() -> Context {
    Context {
        addresses: vec!["p:1".to_owned(), "p:2".to_owned()],
        ca: Some("/prod/ca".into()),
        certificate: Some("/prod/cert".into()),
        key: Some("/prod/key".into()),
        server_name: Some("prod".to_owned()),
        token_file: Some("/prod/token".into()),
        token: None,
    }
}

fn only(addresses: &[&str]) -> Context {
    Context {
        addresses: addresses
            .iter()
            .map(|&address| address.to_owned())
            .collect(),
        ..Context::default()
    }
}

fn parse(flags: &[&str]) -> Result<Global, clap::Error> {
    let command = Global::augment_args(Command::new("ordo").no_binary_name(true));
    let command = command.mut_arg("cluster", |arg| arg.env(None));
    Global::from_arg_matches(&command.try_get_matches_from(flags)?)
}

impl User {
    fn new() -> Self {
        let user = Self {
            home: tempfile::tempdir().unwrap(),
        };
        user.file().add("prod", prod(), false).unwrap();
        user.file().add("test", only(&["t:1"]), false).unwrap();
        user
    }

    fn file(&self) -> ContextFile {
        ContextFile::at(self.home.path().join(".config/ordo/contexts.toml"))
    }

    fn run(&self, flags: &[&str], variables: &[(&str, &str)]) -> Result<ConnectionSettings> {
        let variables = variables
            .iter()
            .map(|&(name, value)| (name.into(), value.into()));
        let home = ("HOME".into(), self.home.path().into());
        parse(flags)
            .unwrap()
            .connection_in(&Environment(variables.chain([home]).collect()))
    }

    fn settings(&self, flags: &[&str], variables: &[(&str, &str)]) -> Context {
        self.run(flags, variables).unwrap().settings
    }
}

#[test]
fn a_flag_wins_over_the_environment_and_that_over_the_context() {
    let user = User::new();
    assert_eq!(user.settings(&[], &[]), prod());
    let ca = [("ORDO_CA", "/env")];
    assert_eq!(user.settings(&[], &ca).ca, Some("/env".into()));
    assert_eq!(
        user.settings(&["--ca", "/flag"], &ca),
        Context {
            ca: Some("/flag".into()),
            ..prod()
        }
    );

    let test = [("ORDO_CONTEXT", "test")];
    assert_eq!(user.settings(&[], &test), only(&["t:1"]));
    assert_eq!(user.settings(&["--context", "prod"], &test), prod());

    let secret = Secret::from_random([1; 32]);
    let token = [("ORDO_TOKEN", secret.expose())];
    let settings = user.settings(&[], &token);
    assert_eq!(
        (settings.token_file, settings.token),
        (None, Some(secret.clone()))
    );
    let settings = user.settings(&["--token-file", "/flag"], &token);
    assert_eq!(
        (settings.token_file, settings.token),
        (Some("/flag".into()), None)
    );

    let settings = user.settings(&["--cert", "/c"], &[("ORDO_KEY_FILE", "/k")]);
    assert_eq!(
        settings.credentials(),
        Credentials::new()
            .ca("/prod/ca")
            .server_name("prod")
            .certificate("/c", "/k")
    );
}

#[test]
fn the_credentials_of_a_context_go_to_other_addresses_only_if_the_flag_names_it() {
    let user = User::new();
    for variables in [&[][..], &[("ORDO_CONTEXT", "prod")]] {
        let other = user.run(&["--cluster", "p:1,x:1"], variables).unwrap();
        assert_eq!(other.settings, only(&["p:1", "x:1"]));
        assert_eq!(
            (other.context, other.skipped_context.as_deref()),
            (None, Some("prod"))
        );
    }
    for flags in [
        &["--cluster", "p:2"][..],
        &["--cluster", "x:1", "--context", "prod"],
    ] {
        let settings = user.settings(flags, &[]);
        assert_eq!(settings.addresses, [flags[1]]);
        assert_eq!(settings.credentials(), prod().credentials());
    }
}

#[test]
fn the_context_file_is_found_by_the_environment_and_need_not_exist() {
    let user = User::new();
    let elsewhere = user.home.path().join("elsewhere");
    let elsewhere = elsewhere.to_str().unwrap();
    for variable in ["XDG_CONFIG_HOME", "ORDO_CONTEXTS"] {
        assert_eq!(
            user.settings(&[], &[(variable, elsewhere)]),
            only(&ADDRESSES_DEFAULT)
        );
    }
    assert_eq!(user.settings(&[], &[("XDG_CONFIG_HOME", "")]), prod());
    let unknown = user.run(&["--context", "stage"], &[]).unwrap_err();
    assert_eq!(Exit::of(&unknown), Exit::NotFound);

    std::fs::write(user.file().path(), "broken").unwrap();
    assert_eq!(Exit::of(&user.run(&[], &[]).unwrap_err()), Exit::Usage);
}

#[test]
fn empty_and_contradictory_values_are_errors_that_name_their_source() {
    let user = User::new();
    let refused = |variables: &[(&str, &str)], expected: &str| {
        let error = user.run(&[], variables).unwrap_err();
        assert_eq!(Exit::of(&error), Exit::Usage);
        let text = error.to_string();
        assert!(text.contains(expected) && !text.contains("abab"), "{text}");
    };
    for suffix in [
        "CA",
        "CERT",
        "KEY_FILE",
        "SERVER_NAME",
        "TOKEN_FILE",
        "TOKEN",
        "CONTEXT",
        "CONTEXTS",
    ] {
        let name = format!("ORDO_{suffix}");
        refused(&[(&name, "")], &format!("{name} is empty"));
    }
    for flag in [
        "--ca",
        "--cert",
        "--key-file",
        "--server-name",
        "--token-file",
        "--context",
    ] {
        assert!(parse(&[flag, ""]).is_err(), "{flag}");
    }
    let secret = Secret::from_random([0xab; 32]);
    refused(
        &[("ORDO_TOKEN", secret.expose()), ("ORDO_TOKEN_FILE", "/t")],
        "both set",
    );
    refused(
        &[("ORDO_TOKEN", "abab")],
        "ORDO_TOKEN: the token has 4 characters",
    );
    refused(&[("ORDO_CERT", "/c")], "--key-file");
}

#[test]
fn an_unusable_file_is_a_usage_error_that_names_the_flag_and_the_context() {
    let error = User::new().run(&[], &[]).unwrap().connect().unwrap_err();
    assert_eq!(Exit::of(&error), Exit::Usage);
    let text = error.to_string();
    assert!(
        text.starts_with("--cert: \"/prod/cert\" cannot be read"),
        "{text}"
    );
    assert!(text.ends_with("(using the context \"prod\")"), "{text}");
}

#[test]
fn the_lowest_incarnation_comes_from_the_flag_or_else_from_the_environment() {
    let user = User::new();
    let lowest = |flags: &[&str], value| {
        let connection = user.run(flags, &[("ORDO_MIN_INCARNATION", value)]);
        let lowest = connection.map(|connection| connection.min_incarnation);
        lowest.map_err(|error| Exit::of(&error))
    };
    assert_eq!(user.run(&[], &[]).unwrap().min_incarnation, 1);
    assert_eq!(lowest(&[], "7"), Ok(7));
    assert_eq!(lowest(&["--min-incarnation", "9"], "7"), Ok(9));
    for wrong in ["", "0", "x", "4294967296"] {
        assert_eq!(lowest(&[], wrong), Err(Exit::Usage), "{wrong}");
    }
    let flags = ["--cluster", "127.0.0.1:1", "--min-incarnation", "9"];
    let cluster = user.run(&flags, &[]).unwrap().connect().unwrap();
    assert_eq!(cluster.incarnation(), 9);
}
