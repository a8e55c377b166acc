//! Commands that start nodes of their own: `ordo demo` and `ordo bench`.

use ordo_tests::{PATIENCE, eventually, ordo};
use serde_json::Value;
use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

/// Waits until no other test runs a demonstration or a measurement: each one draws its ports from the same range. The
/// lock is on a file, because the other tests may be in other processes.
pub async fn alone() -> File {
    let file = File::create(concat!(env!("CARGO_TARGET_TMPDIR"), "/demonstration.lock")).unwrap();
    let locked = tokio::task::spawn_blocking(|| file.lock().map(|()| file));
    locked.await.unwrap().unwrap()
}

/// `ordo` with these arguments, and its temporary files in this directory.
pub fn in_directory(directory: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(ordo());
    command.args(args).env("TMPDIR", directory);
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Runs a command that must succeed within `limit`, and returns its standard output and standard error.
pub async fn succeeds(command: &mut Command, limit: Duration) -> (String, String) {
    let output = timeout(limit, command.output()).await.unwrap().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let said = text(&output.stdout);
    let errors = text(&output.stderr);
    assert!(output.status.success(), "{said}{errors}");
    (said, errors)
}

/// Runs `ordo bench` with its temporary files in this directory, and returns the report of a run that was right.
pub async fn bench(directory: &Path, args: &[&str]) -> Value {
    let mut bench = in_directory(directory, &["bench"]);
    bench.args(args).args(["--output", "json"]);
    serde_json::from_str(&succeeds(&mut bench, 3 * PATIENCE).await.0).unwrap()
}

/// Waits until no process has this directory for its temporary files any more, and checks that the directory is empty.
pub async fn nothing_is_left(directory: &Path) {
    let mark = format!("TMPDIR={}", directory.display());
    eventually("all processes to end", async || {
        let processes = std::fs::read_dir("/proc").unwrap().flatten();
        let mut environments =
            processes.filter_map(|process| std::fs::read(process.path().join("environ")).ok());
        let is_ours = |environment: Vec<u8>| {
            let mut variables = environment.split(|byte| *byte == 0);
            variables.any(|variable| variable == mark.as_bytes())
        };
        (!environments.any(is_ours)).then_some(())
    })
    .await;
    let left: Vec<_> = std::fs::read_dir(directory).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
}
