//! Configuration keys of a node, a gateway and the web server: `config gateway send.charset`.
//!
//! Every word in the source that could be a key is put into every table, and the program says which it does not know.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use syn::visit::Visit;

use crate::Items;
use crate::source::Crate;

/// Headers of the tables; the first is the top level. A table inside an array follows the array's header.
const NODE_TABLES: &[&str] = &[
    "",
    "[limits]",
    "[raft]",
    "[storage]",
    "[tls]",
    "[tls.public]",
    "[tls.peer]",
    "[tls.http]",
    "[access]",
    "[access.oidc]",
    "[backup]",
    "[backup.s3]",
];
const GATEWAY_TABLES: &[&str] = &[
    "",
    "[[listen]]",
    "[[send]]",
    "[inbound]",
    "[outbound]",
    "[credentials]",
    "[http_tls]",
    "[[listen]]\n[listen.tls]",
    "[[send]]\n[send.tls]",
    "[[stage]]",
    "[[stage]]\n[stage.tls]",
];
const WEB_TABLES: &[&str] = &["", "[credentials]", "[tls]", "[oidc]"];

/// What the programs say of an unknown key.
const UNKNOWN: &str = "not a key";
/// It is tried last, to prove that all unknown keys are recognized as such.
const NO_KEY: &str = "zzz_no_such_key";

/// `server` has the keys that the programs share.
pub fn list(
    ordo: &Path,
    node: &Crate,
    gateway: &Crate,
    web: &Crate,
    server: &Crate,
) -> Result<Items> {
    let mut items = Items::new();
    for (program, command, tables) in [
        (node, "config check", NODE_TABLES),
        (gateway, "gateway check", GATEWAY_TABLES),
        (web, "web --check", WEB_TABLES),
    ] {
        let mut words = Words(Items::from([NO_KEY.to_owned()]));
        let files = program.files.iter().chain(&server.files);
        for file in files.filter(|file| file.module.starts_with("config")) {
            words.visit_file(&file.syntax);
        }
        for header in tables {
            let table = header
                .lines()
                .last()
                .unwrap_or_default()
                .trim_matches(['[', ']']);
            for key in known(ordo, command, header, &words.0)? {
                let path = format!("{table}.{key}");
                let path = path.trim_start_matches('.');
                items.insert(format!("config {} {path}", program.name));
            }
        }
    }
    Ok(items)
}

/// Returns those of `words` that are keys of the table.
fn known(ordo: &Path, command: &str, header: &str, words: &Items) -> Result<Items> {
    let file = tempfile::NamedTempFile::new()?;
    let lines: String = words.iter().map(|word| format!("{word} = 1\n")).collect();
    std::fs::write(&file, format!("{header}\n{lines}"))?;
    let mut check = Command::new(ordo);
    check
        .args(command.split(' '))
        .arg("--config")
        .arg(file.path());
    let errors = String::from_utf8(check.output()?.stderr)?;
    let mut known = words.clone();
    for line in errors.lines().filter(|line| line.contains(UNKNOWN)) {
        let path = line.trim_start().split([':', ' ']).next();
        known.remove(path.and_then(|path| path.rsplit('.').next()).unwrap_or(""));
    }
    ensure!(
        !known.contains(NO_KEY),
        "`ordo {command}` does not call {header} {NO_KEY} \"{UNKNOWN}\":\n{errors}"
    );
    Ok(known)
}

/// The parts of string literals that have the form of a key.
struct Words(Items);

impl Visit<'_> for Words {
    fn visit_lit_str(&mut self, literal: &syn::LitStr) {
        let is_key = |word: &&str| {
            let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
            !word.is_empty() && word.chars().all(is_allowed)
        };
        let text = literal.value();
        self.0
            .extend(text.split('.').filter(is_key).map(str::to_owned));
    }
}
