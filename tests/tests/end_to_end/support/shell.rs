//! Runs command lines as an operator types them.

use ordo_tests::{COMMAND_TIMEOUT, HOUR_VARIABLE, Nodes, PATIENCE, eventually, ordo};
use serde_json::Value;
use std::process::Stdio;
use tokio::process::{Child, Command};

/// Prepares `program` to run with `ordo` in its path, pointed at `nodes`.
pub fn with_ordo(program: &str, nodes: &Nodes) -> Command {
    let programs = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/end_to_end/support/bin");
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap());
    let mut command = Command::new(program);
    command
        .env("PATH", path)
        .env("TESTED_ORDO", ordo())
        .env("TESTED_TIMEOUT", COMMAND_TIMEOUT)
        .envs(nodes.variables())
        .stdin(Stdio::null());
    command
}

/// A shell in a directory of its own, with `ordo` in its path.
pub struct Shell {
    pub nodes: Nodes,
}

impl Shell {
    /// A shell for a cluster of one node.
    pub async fn new() -> Self {
        let nodes = Nodes::running(1, "").await.unwrap();
        Self { nodes }
    }

    /// The same, with an hour of retention that lasts `hour_ms`.
    pub async fn with_hour_ms(hour_ms: u64) -> Self {
        let mut nodes = Nodes::configure(1, "").unwrap();
        let node = &mut nodes.nodes[0];
        node.program = Some(env!("CARGO_BIN_EXE_ordo-under-test").into());
        node.environment
            .push((HOUR_VARIABLE.to_owned(), hour_ms.to_string()));
        nodes.form().await.unwrap();
        Self { nodes }
    }

    pub fn read(&self, file: &str) -> String {
        let bytes = std::fs::read(self.nodes.directory().join(file)).expect(file);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    pub fn write(&self, file: &str, text: &str) {
        std::fs::write(self.nodes.directory().join(file), text).unwrap();
    }

    fn command(&self, line: &str) -> Command {
        let mut command = with_ordo("sh", &self.nodes);
        command
            .args(["-c", line])
            .current_dir(self.nodes.directory())
            .kill_on_drop(true);
        command
    }

    /// Returns the exit status, standard output and standard error.
    pub async fn run(&self, line: &str) -> (i32, String, String) {
        let output = tokio::time::timeout(PATIENCE, self.command(line).output());
        let output = output.await.expect(line).unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (
            output.status.code().unwrap_or(-1),
            text(&output.stdout),
            text(&output.stderr),
        )
    }

    /// Returns standard output of a command that must succeed.
    pub async fn ok(&self, line: &str) -> String {
        let (status, output, errors) = self.run(line).await;
        assert_eq!(status, 0, "{line}: {errors}");
        output
    }

    /// Checks a command's exit status, and that it prints `part` on either stream.
    pub async fn says(&self, line: &str, expected: i32, part: &str) {
        let (status, output, errors) = self.run(line).await;
        let said = output + &errors;
        assert!(
            status == expected && said.contains(part),
            "{line}: {status}, {said}"
        );
    }

    pub async fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -o json")).await).unwrap()
    }

    /// Waits until a command succeeds.
    pub async fn until(&self, line: &str) {
        eventually(line, async || (self.run(line).await.0 == 0).then_some(())).await;
    }

    /// Starts one program, which is killed when the result is dropped.
    pub fn start(&self, line: &str) -> Child {
        self.command(&format!("exec {line}"))
            .stdout(Stdio::null())
            .spawn()
            .unwrap()
    }
}
