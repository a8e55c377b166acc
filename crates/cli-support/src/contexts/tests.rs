use std::fs::Permissions;

use super::*;
use crate::exit::Exit;

fn context(address: &str) -> Context {
    Context {
        addresses: vec![address.to_owned()],
        ..Context::default()
    }
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn chmod(file: &ContextFile, mode: u32) {
    std::fs::set_permissions(file.path(), Permissions::from_mode(mode)).unwrap();
}

#[test]
fn contexts_are_added_chosen_and_removed_in_a_private_file() {
    let home = tempfile::tempdir().unwrap();
    let file = ContextFile::at(home.path().join("ordo/contexts.toml"));
    assert_eq!(file.list().unwrap(), Contexts::default());

    let mut prod = Context {
        ca: Some("ca.crt".into()),
        token: Some(Secret::from_random([1; 32])),
        ..context("a:1")
    };
    assert!(file.add("prod", prod.clone(), false).unwrap());
    assert!(!file.add("test", context("b:1"), false).unwrap());
    assert_eq!(
        (mode(file.path()), mode(&home.path().join("ordo"))),
        (0o600, 0o700)
    );
    prod.ca = Some(std::env::current_dir().unwrap().join("ca.crt"));
    assert_eq!(file.list().unwrap().get("prod").unwrap(), &prod);

    let again = file.add("test", context("c:1"), false).unwrap_err();
    assert_eq!(Exit::of(&again), Exit::Conflict);
    file.set_current("test").unwrap();
    assert!(file.add("test", context("c:1"), true).unwrap());
    assert_eq!(file.list().unwrap().get("test").unwrap().addresses, ["c:1"]);

    assert!(file.remove("test").unwrap());
    let left = file.list().unwrap();
    assert_eq!((left.current, left.contexts.len()), (None, 1));
    assert_eq!(Exit::of(&file.remove("test").unwrap_err()), Exit::NotFound);
    assert_eq!(
        Exit::of(&file.set_current("test").unwrap_err()),
        Exit::NotFound
    );
    for name in ["", "a b", &"x".repeat(65)] {
        let error = file.add(name, context("a:1"), false).unwrap_err();
        assert_eq!(Exit::of(&error), Exit::Usage, "{name}");
    }
}

#[test]
fn simultaneous_changes_are_all_kept() {
    let home = tempfile::tempdir().unwrap();
    let file = &ContextFile::at(home.path().join("contexts.toml"));
    std::thread::scope(|scope| {
        for number in 0..8 {
            scope.spawn(move || {
                file.add(&number.to_string(), context("a:1"), false)
                    .unwrap()
            });
        }
    });
    assert_eq!(file.list().unwrap().contexts.len(), 8);
}

#[test]
fn a_file_that_others_can_change_or_whose_tokens_they_can_read_is_refused() {
    let home = tempfile::tempdir().unwrap();
    let file = ContextFile::at(home.path().join("contexts.toml"));
    file.add("open", context("a:1"), false).unwrap();
    chmod(&file, 0o664);
    let error = file.list().unwrap_err().to_string();
    assert!(error.contains("can change it (mode 0664)"), "{error}");

    chmod(&file, 0o644);
    let secret = Context {
        token: Some(Secret::from_random([1; 32])),
        ..context("b:1")
    };
    file.add("secret", secret, false).unwrap();
    assert_eq!(mode(file.path()), 0o600);
    chmod(&file, 0o640);
    let error = file.list().unwrap_err().to_string();
    assert!(error.contains("can read its tokens (mode 0640)"), "{error}");
}

#[test]
fn errors_in_the_file_are_located_and_never_quote_a_token() {
    let home = tempfile::tempdir().unwrap();
    let file = ContextFile::at(home.path().join("contexts.toml"));
    let token = Secret::from_random([0xab; 32]).expose().to_owned();
    let cases = [
        (format!("token = \"{token}"), "line 3"),
        (format!("token = {token}"), "line 3"),
        (format!("token = \"{token} x\""), "white space"),
        (format!("tokn = \"{token}\""), "unknown field `tokn`"),
        (
            format!("[contexts.b]\naddresses = \"{token}\""),
            "must not be a string",
        ),
        (
            format!("token = \"{token}\"\ntoken_file = \"/t\""),
            "only one of",
        ),
        ("ca = \"ca.crt\"".to_owned(), "not absolute"),
        ("key = \"/k\"".to_owned(), "together"),
    ];
    for (lines, expected) in cases {
        std::fs::write(
            file.path(),
            format!("[contexts.a]\naddresses = [\"a:1\"]\n{lines}\n"),
        )
        .unwrap();
        chmod(&file, 0o600);
        let error = file.list().unwrap_err();
        assert_eq!(Exit::of(&error), Exit::Usage);
        let text = format!("{error:#}");
        assert!(
            text.contains(expected) && text.contains("contexts.toml") && !text.contains("abab"),
            "{text}"
        );
    }
}
