use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use clap::Parser;

use super::*;
use crate::cli::{self, Cli};
use crate::exit::Exit;

fn cert(directory: &Path, line: &str) -> Result<(), Exit> {
    let words = ["ordo", "cert"].into_iter().chain(line.split(' '));
    let words = words.chain(["--dir", directory.to_str().unwrap()]);
    let cli = Cli::try_parse_from(words).map_err(|_| Exit::Usage)?;
    let cli::Command::Cert(command) = cli.command else {
        panic!("not cert")
    };
    run(&cli.global, command).map_err(|error| Exit::of(&error))
}

fn read(directory: &Path, stem: &str) -> Certificate {
    Certificate::read(&paths(directory, stem)[0])
        .unwrap()
        .remove(0)
}

#[test]
fn init_writes_private_keys_and_replaces_nothing_without_force() {
    let temporary = tempfile::tempdir().unwrap();
    let pki = temporary.path().join("pki");
    cert(&pki, "init --node 1=10.0.0.1,a.example,ordo-node-1").unwrap();
    let mode = |name| pki.join(name).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(["", "ca.key", "admin.key"].map(mode), [0o700, 0o600, 0o600]);
    let node = read(&pki, "node-1");
    assert_eq!(node.names, ["ordo-node-1", "10.0.0.1", "a.example"]);

    for line in ["init --node 2=b", "node 1 --host a", "client admin"] {
        assert_eq!(cert(&pki, line), Err(Exit::Conflict), "{line}");
    }
    assert_eq!(fs::read_dir(&pki).unwrap().count(), 6);
    cert(&pki, "node 1 --host a --force").unwrap();
    assert_ne!(read(&pki, "node-1").serial, node.serial);
}

#[test]
fn init_writes_nothing_if_any_argument_is_wrong() {
    let temporary = tempfile::tempdir().unwrap();
    let pki = temporary.path().join("pki");
    for more in [
        "--node 2",
        "--node 2=",
        "--node 2=b,",
        "--node 0=b",
        "--node 1=b",
        "--node 2=b:7400",
        "--node 2=ordo-node-1",
        "--client a --client A",
        "--client CA",
        "--client node-7",
        "--client ../a",
        "--client=",
        "--valid-for 0",
        "--valid-for 3651d",
    ] {
        let line = format!("init --node 1=a {more}");
        assert_eq!(cert(&pki, &line), Err(Exit::Usage), "{more}");
        assert!(!pki.exists(), "{more}");
    }
    assert_eq!(cert(&pki, "client a"), Err(Exit::Usage));
}

#[test]
fn no_certificate_outlives_its_ca() {
    let temporary = tempfile::tempdir().unwrap();
    let pki = temporary.path();
    cert(pki, "init --node 1=a --ca-valid-for 30d --valid-for 30d").unwrap();
    assert_eq!(cert(pki, "client lab --valid-for 31d"), Err(Exit::Usage));
    cert(pki, "client lab").unwrap();
    assert_eq!(read(pki, "lab").not_after_ms, read(pki, "ca").not_after_ms);
}

#[test]
fn a_server_cannot_get_the_name_of_a_node() {
    let temporary = tempfile::tempdir().unwrap();
    let pki = temporary.path();
    cert(pki, "init --node 1=a").unwrap();
    for host in ["ordo-node-2", "b,ORDO-Node-12."] {
        assert_eq!(
            cert(pki, &format!("server gw --host {host}")),
            Err(Exit::Usage)
        );
    }
    cert(pki, "server gw --host ordo-node-2.example --host ::1").unwrap();
    assert_eq!(read(pki, "gw").names, ["ordo-node-2.example", "::1"]);
}
