//! An S3 server for one test: SeaweedFS on loopback, with its own ports, data and credentials.

use crate::{PATIENCE, Process, free_addresses, signal, within};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The location of the backups, in the server's only bucket.
pub const LOCATION: &str = "s3://backups/ordo";
/// Part of every secret key, which no output may contain.
pub const SECRET: &str = "secret-of";
/// The parts of the server. Each has an HTTP port and a gRPC port.
const PARTS: [&str; 4] = ["master", "volume", "filer", "s3"];

/// Whose credentials are used.
#[derive(Clone, Copy, Debug)]
pub enum User {
    /// May do everything.
    Writer,
    /// May list and read.
    Reader,
    /// Is unknown to the server.
    Stranger,
}

/// A server. Dropping it kills the process and removes its data.
#[derive(Debug)]
pub struct S3Server {
    program: PathBuf,
    /// The HTTP and gRPC addresses of each of `PARTS`.
    addresses: Vec<SocketAddr>,
    process: Option<Process>,
    directory: TempDir,
}

impl S3Server {
    /// Starts the program that `ORDO_TEST_WEED` names, and waits until it serves requests.
    ///
    /// # Errors
    /// When it does not start.
    pub async fn new() -> Result<Self> {
        let program = std::env::var_os("ORDO_TEST_WEED").context(
            "ORDO_TEST_WEED must name the `weed` of SeaweedFS; `tests/run all` installs it",
        )?;
        let mut server = Self {
            program: std::fs::canonicalize(program).context("ORDO_TEST_WEED")?,
            addresses: free_addresses(2 * PARTS.len()),
            process: None,
            directory: tempfile::tempdir()?,
        };
        let identity = |user: User, actions: &[&str]| {
            let (key, secret) = user.keys();
            json!({"name": key, "credentials": [{"accessKey": key, "secretKey": secret}], "actions": actions})
        };
        let identities = json!({"identities": [
            identity(User::Writer, &["Admin", "Read", "List", "Write"]),
            identity(User::Reader, &["Read", "List"]),
        ]});
        std::fs::write(server.path("s3.json"), identities.to_string())?;
        for user in [User::Writer, User::Reader, User::Stranger] {
            let (key, secret) = user.keys();
            let text = format!("AWS_ACCESS_KEY_ID={key}\nAWS_SECRET_ACCESS_KEY={secret}\n");
            std::fs::write(server.credentials_file(user), text)?;
        }
        server.start().await?;
        server
            .request("filer", "POST /buckets/backups/", "")
            .await?;
        Ok(server)
    }

    /// Starts the server on its data, and waits until it serves requests.
    ///
    /// # Errors
    /// When it runs already, or does not start.
    pub async fn start(&mut self) -> Result<()> {
        ensure!(self.process.is_none(), "the S3 server runs already");
        let mut log = std::fs::File::options();
        let log = log.create(true).append(true).open(self.path("weed.log"))?;
        let mut command = Command::new(&self.program);
        // It would otherwise read the user's configuration, proxies and cloud credentials.
        command.env_clear().env("HOME", self.directory.path());
        command.env("TMPDIR", self.directory.path());
        command.env("WEED_MASTER_VOLUME_GROWTH_COPY_1", "1");
        command.current_dir(self.directory.path()).args([
            "-logtostderr",
            "server",
            "-dir=.",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-master.peers=none",
            "-master.telemetry=false",
            "-volume.minFreeSpace=0",
            "-filer",
            "-filer.localSocket=filer.sock",
            "-s3",
            "-s3.config=s3.json",
            "-s3.iam=false",
            "-s3.localSocket=s3.sock",
            "-s3.port.iceberg=0",
        ]);
        for (part, addresses) in PARTS.iter().zip(self.addresses.chunks(2)) {
            command.arg(format!("-{part}.port={}", addresses[0].port()));
            command.arg(format!("-{part}.port.grpc={}", addresses[1].port()));
        }
        command.stdin(Stdio::null());
        command.stdout(log.try_clone()?).stderr(log);
        self.process = Some(Process::spawn(&mut command).context("weed server")?);
        self.request("s3", "GET /healthz", "").await
    }

    /// Waits until uploads are served without delay. SeaweedFS 4.18 delays all but the very first until 15 s after its
    /// start, so a test should do its other preparations before this call.
    ///
    /// # Errors
    /// When the server does not take uploads.
    pub async fn wait_writable(&self) -> Result<()> {
        for _ in 0..2 {
            let upload = self.request("filer", "PUT /buckets/backups/probe", "probe");
            upload.await?;
        }
        Ok(())
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        let Some(mut process) = self.process.take() else {
            return;
        };
        let _ = process.kill();
        // No setting moves these sockets.
        for (part, addresses) in PARTS.iter().zip(self.addresses.chunks(2)) {
            let port = addresses[1].port();
            let _ = std::fs::remove_file(format!("/tmp/seaweedfs-{part}-grpc-{port}.sock"));
        }
    }

    /// Suspends the process, so that requests get no response, or lets it continue.
    ///
    /// # Errors
    /// When it is not running.
    pub fn suspend(&self, suspended: bool) -> Result<()> {
        let process = self.process.as_ref().context("the S3 server is stopped")?;
        signal(process.id(), if suspended { "STOP" } else { "CONT" })
    }

    /// The flags with which a command reaches the server.
    #[must_use]
    pub fn flags(&self, user: User) -> String {
        format!(
            "--s3-endpoint http://{} --s3-region us-east-1 --s3-credentials-file {}",
            self.address("s3"),
            self.credentials_file(user).display()
        )
    }

    /// The section with which a node reaches the server.
    #[must_use]
    pub fn section(&self) -> String {
        format!(
            "[backup.s3]\nendpoint = \"http://{}\"\nregion = \"us-east-1\"\ncredentials_file = {:?}\n",
            self.address("s3"),
            self.credentials_file(User::Writer)
        )
    }

    fn credentials_file(&self, user: User) -> PathBuf {
        self.path(&format!("{user:?}.credentials"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn address(&self, part: &str) -> SocketAddr {
        let index = PARTS.iter().position(|name| *name == part);
        self.addresses[2 * index.expect("callers name one of PARTS")]
    }

    /// Repeats an HTTP request to one part of the server until it succeeds.
    async fn request(&self, part: &str, line: &str, body: &str) -> Result<()> {
        let request = format!(
            "{line} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        let attempt = async || {
            let mut stream = TcpStream::connect(self.address(part)).await.ok()?;
            stream.write_all(request.as_bytes()).await.ok()?;
            // The S3 port leaves the connection open.
            let mut status = [0; 11];
            let read = tokio::time::timeout(PATIENCE, stream.read_exact(&mut status));
            read.await.ok()?.ok()?;
            (&status == b"HTTP/1.1 20").then_some(())
        };
        within(PATIENCE, attempt).await.with_context(|| {
            let log = std::fs::read_to_string(self.path("weed.log")).unwrap_or_default();
            format!("{line} did not succeed; the S3 server wrote: {log}")
        })
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        self.kill();
    }
}

impl User {
    fn keys(self) -> (String, String) {
        (format!("{self:?}"), format!("{SECRET}-{self:?}"))
    }
}
