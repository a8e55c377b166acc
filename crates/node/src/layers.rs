//! A test that the crate's top-level modules form layers, with no imports from a higher layer.

use std::fs;
use std::path::{Path, PathBuf};

/// The top-level modules, lowest layer first. Outside of tests, a module may import only from earlier modules in this
/// list.
const LAYERS: [&str; 31] = [
    "limits",
    "fixed_map",
    "log_throttle",
    "ids",
    "config",
    "identity",
    "recovery",
    "level",
    "divergence",
    "checks",
    "metrics",
    "transport",
    "resources",
    "backup_status",
    "proposer",
    "access",
    "leader",
    "overview",
    "raft",
    "membership",
    "components",
    "error",
    "context",
    "backup",
    "calls",
    "queries",
    "search",
    "repairs",
    "services",
    "serve",
    "restore",
];
/// Files and directories that belong to no layer: the crate's root, and tests.
const EXEMPT: [&str; 4] = ["lib", "layers", "test_state", "tests"];

fn sources(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("the sources can be listed") {
        let path = entry.expect("the sources can be listed").path();
        if EXEMPT
            .iter()
            .any(|name| path.with_extension("").ends_with(name))
        {
            continue;
        }
        if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    found
}

/// Returns the lines of `text` that import from a higher layer. `file` is the path of the source, relative to `src`.
fn violations(file: &Path, text: &str) -> Vec<String> {
    let module = file.with_extension("");
    let Some(layer) = LAYERS.iter().position(|name| module.starts_with(name)) else {
        return vec![format!("{}: add its module to LAYERS", file.display())];
    };
    let depth = module.iter().filter(|part| *part != "mod").count();
    let root = "super::".repeat(depth);
    // Grouped imports and re-exports from the crate root do not name a module, so they count as violations too.
    let is_allowed = |path: &str| {
        let name = path
            .split(|c: char| c != '_' && !c.is_alphanumeric())
            .next();
        name.is_some_and(|name| LAYERS[..=layer].contains(&name))
    };
    let code = text
        .lines()
        .take_while(|line| !line.ends_with("mod tests {"));
    code.filter(|line| !line.trim_start().starts_with("//"))
        .filter(|line| {
            let mut paths = line
                .split("crate::")
                .skip(1)
                .chain(line.split(&root).skip(1));
            !paths.all(is_allowed)
        })
        .map(|line| format!("{}: {}", file.display(), line.trim()))
        .collect()
}

#[test]
fn modules_only_use_lower_layers() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let files = sources(&src);
    assert!(files.len() >= LAYERS.len(), "{files:?}");
    let mut found = Vec::new();
    for path in files {
        let text = fs::read_to_string(&path).expect("the sources can be read");
        let file = path.strip_prefix(&src).expect("it was found there");
        found.extend(violations(file, &text));
    }
    assert!(
        found.is_empty(),
        "imports against the order of LAYERS:\n{}",
        found.join("\n")
    );
}

#[test]
fn an_import_of_a_higher_layer_is_found() {
    let count = |file, text| violations(Path::new(file), text).len();
    assert_eq!(count("metrics.rs", "use crate::context::Context;"), 1);
    assert_eq!(count("metrics.rs", "use crate::{context, level};"), 1);
    assert_eq!(count("resources/memory.rs", "use super::super::serve;"), 1);
    assert_eq!(count("unlisted.rs", ""), 1);
    assert_eq!(count("resources/memory.rs", "use crate::level::BASE;"), 0);
}
