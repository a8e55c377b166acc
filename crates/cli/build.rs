//! Embeds three things in the binary: the git commit, whether the build is optimized, and the directory of a shared
//! RocksDB library (as an rpath, so that the binary runs without `LD_LIBRARY_PATH`).
//!
//! The commit is read directly from git's files. This works without a `git` executable, as `cargo install --git` does,
//! and reveals which files cargo has to watch. The git index is not watched, so uncommitted changes are not detected.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// Number of hexadecimal digits of the commit hash that `ordo --version` shows.
const DIGITS: usize = 12;

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_STATIC");
    if let Ok(directory) = env::var("ROCKSDB_LIB_DIR")
        && env::var_os("ROCKSDB_STATIC").is_none()
    {
        println!("cargo::rustc-link-arg=-Wl,-rpath,{directory}");
    }

    // The `quick` and `dev` profiles optimize some crates but not this crate, so its opt-level identifies them.
    let notice = match env::var("OPT_LEVEL").as_deref() {
        Ok("0") => "; not optimized: `cluster/build` makes an optimized program",
        _ => "",
    };
    println!("cargo::rustc-env=ORDO_BUILD_NOTICE={notice}");

    println!("cargo::rerun-if-env-changed=ORDO_COMMIT");
    let given = env::var("ORDO_COMMIT")
        .ok()
        .filter(|commit| !commit.is_empty());
    if let Some(given) = given.as_ref().filter(|commit| !is_commit(commit)) {
        println!("cargo::error=ORDO_COMMIT is {given:?}; it must be 7 to 64 hexadecimal digits");
        return;
    }
    let commit = given
        .or_else(checked_out_commit)
        .filter(|commit| is_commit(commit));
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo::rustc-env=ORDO_COMMIT={commit:.DIGITS$}");
}

fn is_commit(text: &str) -> bool {
    (7..=64).contains(&text.len()) && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Returns the commit that is checked out in the workspace. Directories above the workspace are not searched, because a
/// repository there would belong to another project.
fn checked_out_commit() -> Option<String> {
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR")?).join("../..");
    // In a linked worktree or a submodule, `.git` is a file that contains the path of the real git directory.
    let own = match read(&root.join(".git")) {
        Some(link) => root.join(link.strip_prefix("gitdir: ")?),
        None => root.join(".git"),
    };
    let common = own.join(read(&own.join("commondir")).unwrap_or_default());
    let head = read(watch_if_exists(&own.join("HEAD"))?)?;
    let Some(branch) = head.strip_prefix("ref: ") else {
        return Some(head);
    };
    if watch_if_exists(&common.join("reftable")).is_some() {
        watch_if_exists(&own.join("reftable"));
        return ask_git(&root);
    }
    // A packed branch has no loose ref file until its next commit. Watch the nearest existing ancestor of that path, so
    // that cargo notices when the file appears.
    let loose = common.join(branch);
    loose.ancestors().find_map(watch_if_exists);
    read(&loose).or_else(|| {
        let packed = read(watch_if_exists(&common.join("packed-refs"))?)?;
        let mut refs = packed.lines().filter_map(|line| line.split_once(' '));
        refs.find_map(|(commit, name)| (name == branch).then(|| commit.to_owned()))
    })
}

/// Runs `git rev-parse HEAD`. This is the fallback for repositories that store their references in the binary reftable
/// format.
fn ask_git(root: &Path) -> Option<String> {
    let mut git = Command::new("git");
    let output = git.current_dir(root).args(["rev-parse", "HEAD"]).output();
    Some(String::from_utf8(output.ok()?.stdout).ok()?.trim().into())
}

/// Tells cargo to watch `path` and returns the path, or returns `None` if it does not exist. Watching a missing path
/// would cause a rebuild every time.
fn watch_if_exists(path: &Path) -> Option<&Path> {
    path.exists().then(|| {
        println!("cargo::rerun-if-changed={}", path.display());
        path
    })
}

fn read(path: &Path) -> Option<String> {
    Some(fs::read_to_string(path).ok()?.trim().to_owned())
}
