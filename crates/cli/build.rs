//! Records in the program its commit, whether it is optimized, and the directory of a shared RocksDB library, so that it
//! runs without `LD_LIBRARY_PATH`.
//!
//! The commit is read from git's files. That needs no `git`, which `cargo install --git` does not need either, and it
//! shows which files cargo has to watch. The index is not among them, so uncommitted changes are not noticed.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// Hexadecimal digits that are shown of a commit.
const DIGITS: usize = 12;

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_STATIC");
    if let Ok(directory) = env::var("ROCKSDB_LIB_DIR")
        && env::var_os("ROCKSDB_STATIC").is_none()
    {
        println!("cargo::rustc-link-arg=-Wl,-rpath,{directory}");
    }

    // The profiles `quick` and `dev` optimize some crates, but not this one.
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
        .or_else(checked_out)
        .filter(|commit| is_commit(commit));
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo::rustc-env=ORDO_COMMIT={commit:.DIGITS$}");
}

fn is_commit(text: &str) -> bool {
    (7..=64).contains(&text.len()) && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// The commit of the checkout. Directories above the workspace are not searched: a repository there is another project's.
fn checked_out() -> Option<String> {
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR")?).join("../..");
    // In a linked worktree or a submodule, `.git` is a file that names the directory.
    let own = match read(&root.join(".git")) {
        Some(link) => root.join(link.strip_prefix("gitdir: ")?),
        None => root.join(".git"),
    };
    let common = own.join(read(&own.join("commondir")).unwrap_or_default());
    let head = read(watched(&own.join("HEAD"))?)?;
    let Some(branch) = head.strip_prefix("ref: ") else {
        return Some(head);
    };
    if watched(&common.join("reftable")).is_some() {
        watched(&own.join("reftable"));
        return ask_git(&root);
    }
    // A packed branch has no file until its next commit, so the nearest directory is watched for that.
    let loose = common.join(branch);
    loose.ancestors().find_map(watched);
    read(&loose).or_else(|| {
        let packed = read(watched(&common.join("packed-refs"))?)?;
        let mut refs = packed.lines().filter_map(|line| line.split_once(' '));
        refs.find_map(|(commit, name)| (name == branch).then(|| commit.to_owned()))
    })
}

/// For repositories that keep their references in the binary reftable format.
fn ask_git(root: &Path) -> Option<String> {
    let mut git = Command::new("git");
    let output = git.current_dir(root).args(["rev-parse", "HEAD"]).output();
    Some(String::from_utf8(output.ok()?.stdout).ok()?.trim().into())
}

/// Has cargo watch `path`, and returns it, if it exists. Watching a missing one would rebuild the program every time.
fn watched(path: &Path) -> Option<&Path> {
    path.exists().then(|| {
        println!("cargo::rerun-if-changed={}", path.display());
        path
    })
}

fn read(path: &Path) -> Option<String> {
    Some(fs::read_to_string(path).ok()?.trim().to_owned())
}
