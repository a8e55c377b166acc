//! What packages rely on: notifications for systemd, man pages and the version. `tests/packages` installs real ones.

use ordo_test_support::waiting::until;
use ordo_tests::{PATIENCE, free_addresses, get, ordo};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Output;
use tempfile::TempDir;
use tokio::net::{TcpStream, UnixDatagram};
use tokio::process::{Child, Command};
use tokio::time::timeout;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// A process, started as systemd starts a service of `Type=notify`.
struct Service {
    process: Child,
    notifications: UnixDatagram,
    directory: TempDir,
}

impl Service {
    fn start(line: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("notify");
        let notifications = UnixDatagram::bind(&socket).unwrap();
        let journal = fs::File::create(directory.path().join("journal")).unwrap();
        let stream = journal.metadata().unwrap();
        let process = Command::new(ordo())
            .args(line.split(' '))
            .current_dir(directory.path())
            .env("NOTIFY_SOCKET", socket)
            .env("STATE_DIRECTORY", directory.path())
            .env("ORDO_CONTEXTS", directory.path().join("contexts.toml"))
            .env(
                "JOURNAL_STREAM",
                format!("{}:{}", stream.dev(), stream.ino()),
            )
            .stderr(journal)
            .kill_on_drop(true)
            .spawn();
        Self {
            process: process.unwrap(),
            notifications,
            directory,
        }
    }

    async fn expect(&self, notification: &str) {
        let mut received = [0; 64];
        let length = timeout(PATIENCE, self.notifications.recv(&mut received)).await;
        let received = &received[..length.expect(notification).unwrap()];
        assert_eq!(String::from_utf8_lossy(received).trim_end(), notification);
    }

    async fn exit_status(&mut self) -> Option<i32> {
        let status = timeout(PATIENCE, self.process.wait()).await;
        status.unwrap().unwrap().code()
    }

    fn has_logged(&self, priority: &str, text: &str) -> bool {
        let journal = fs::read_to_string(self.directory.path().join("journal")).unwrap();
        journal
            .lines()
            .any(|line| line.starts_with(priority) && line.contains(text))
    }

    async fn stop(mut self) {
        let id = Pid::from_raw(self.process.id().unwrap() as i32).unwrap();
        kill_process(id, Signal::HUP).unwrap();
        until("it has reloaded", || self.has_logged("<6>", "SIGHUP")).await;
        kill_process(id, Signal::TERM).unwrap();
        self.expect("STOPPING=1").await;
        assert_eq!(self.exit_status().await, Some(0));
    }
}

async fn run(arguments: &[&str]) -> Output {
    Command::new(ordo()).args(arguments).output().await.unwrap()
}

async fn printed(arguments: &[&str]) -> String {
    let output = run(arguments).await;
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn services_report_ready_without_a_leader_survive_a_hangup_and_report_stopping() {
    let [public, peer, http, mllp, web] = free_addresses(5)[..] else {
        panic!("five addresses");
    };
    let node = Service::start(&format!(
        "serve --node-id 1 --data-dir data --public {public} --peer {peer} --http {http}"
    ));
    node.expect("READY=1").await;
    let page = get(http, "/readyz").await.unwrap();
    assert!(page.contains("not a member of a cluster yet"), "{page}");

    let gateway = Service::start(&format!("gateway --cluster {public} --listen in={mllp}"));
    gateway.expect("READY=1").await;
    drop(TcpStream::connect(mllp).await.unwrap());
    until("it warns", || gateway.has_logged("<4>", "WARN")).await;
    let console = Service::start(&format!("web --cluster {public} --listen {web}"));
    console.expect("READY=1").await;
    assert!(console.directory.path().join("web.token").is_file());
    console.stop().await;
    gateway.stop().await;
    node.stop().await;
}

#[tokio::test]
async fn a_node_that_cannot_start_does_not_report_ready() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = listener.local_addr().unwrap();
    let free = free_addresses(2);
    let public = free[0];
    let peer = free[1];
    let mut node = Service::start(&format!(
        "serve --node-id 1 --data-dir data --public {public} --peer {peer} --http {taken}"
    ));
    assert_eq!(node.exit_status().await, Some(1));
    assert!(node.has_logged("<3>", &taken.to_string()));
    // Tokio's socket would answer from the readiness that it has seen so far.
    let notifications = node.notifications.into_std().unwrap();
    assert!(notifications.recv(&mut [0; 64]).is_err());
}

#[tokio::test]
async fn the_version_names_the_commit_and_ends_with_the_number() {
    let number = env!("CARGO_PKG_VERSION");
    assert_eq!(printed(&["-V"]).await, format!("ordo {number}\n"));

    // HEAD may have moved since the build. `tests/packages/install` compares the exact commit.
    let version = printed(&["--version"]).await;
    let commit = version.strip_prefix("ordo (commit ");
    let commit = commit.and_then(|rest| rest.strip_suffix(&format!(") {number}\n")));
    let commit = commit.expect(&version);
    let notice = "; not optimized: `cluster/build` makes an optimized program";
    if std::env::var_os("ORDO_TEST_PROGRAM").is_none() {
        assert_eq!(
            commit.ends_with(notice),
            cfg!(debug_assertions),
            "{version}"
        );
    }
    let commit = commit.trim_end_matches(notice);
    let is_known = commit.len() >= 7 && commit.bytes().all(|digit| digit.is_ascii_hexdigit());
    let is_checkout = Path::new(ROOT).join(".git").exists();
    assert!(
        is_known || (commit == "unknown" && !is_checkout),
        "{version}"
    );
}

#[tokio::test]
async fn commands_and_subcommands_have_man_pages() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path().join("man/man1");
    for _ in 0..2 {
        printed(&["manpages", "--dir", directory.to_str().unwrap()]).await;
    }
    let page = |name| fs::read_to_string(directory.join(name)).unwrap();
    assert!(page("ordo.1").contains(r"ordo\-serve(1)"));
    assert!(page("ordo-serve.1").contains(r"\-\-data\-dir"));
    assert!(!page("ordo-serve.1").contains(r"exit\-with\-parent"));
    assert!(page("ordo.1").contains("ORDO_CLUSTER"));
    assert!(page("ordo-why.1").contains(".nf\nordo why LAB"));
    assert!(page("ordo-cluster-init.1").contains("Initialize a new cluster"));

    let file = directory.join("ordo.1");
    for (path, status) in [("", 2), (file.to_str().unwrap(), 1)] {
        let output = run(&["manpages", "--dir", path]).await;
        assert_eq!(output.status.code(), Some(status), "{output:?}");
    }
}
