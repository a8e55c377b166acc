//! The Python programs in `tests/peers`, which are built on packages that others wrote.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::process::{Child, Command};

pub const PEERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/peers");

/// Path of the Python that has the packages.
pub fn python() -> PathBuf {
    let python = std::env::var_os("ORDO_TEST_PYTHON").map(PathBuf::from);
    python.expect(
        "ORDO_TEST_PYTHON must name a Python with the packages; `tests/run all` installs it",
    )
}

/// Starts a program of the packages, or a script that uses them. Killed when dropped.
pub fn start(program: &Path, args: &[&str]) -> Child {
    Command::new(program)
        .args(args)
        // Its output contains the orders.
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // mllp2http would use a configured proxy even for loopback.
        .env("NO_PROXY", "*")
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// Decodes the complete lines of a laboratory's record.
pub fn recorded_orders(record: &str) -> Vec<Vec<u8>> {
    let whole = record
        .split_inclusive('\n')
        .filter_map(|line| line.strip_suffix('\n'));
    let bytes = |line: &str| {
        let digits = line.as_bytes().chunks(2);
        digits
            .map(|digits| u8::from_str_radix(std::str::from_utf8(digits).unwrap(), 16).unwrap())
            .collect()
    };
    whole.map(bytes).collect()
}
