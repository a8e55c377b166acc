//! Starts the web console (`ordo web`) for a local cluster that is left running.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ordo_client::proto::{Role, RoleGrant};
use serde::Deserialize;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::{LocalClusterSecurity, Nodes, START_MAX};

/// A web console process that outlives this process.
pub struct Console {
    /// The console's process id.
    pub pid: u32,
    /// The URL at which a browser reaches the console.
    pub url: String,
    /// The file with an admin token for logging in. `None` if the cluster runs without access control.
    pub token_file: Option<PathBuf>,
}

/// The JSON object that `ordo web` prints once it is listening.
#[derive(Deserialize)]
struct ConsoleAnnouncement {
    url: String,
}

impl Nodes {
    /// Starts a web console for this cluster on a free loopback port, and waits until the console is listening.
    pub async fn start_console(&self) -> Result<Console> {
        let [config, printed, log] = ["console.toml", "console.json", "console.log"]
            .map(|name| self.directory.path().join(name));
        // The server's own token is not needed, but must not be left outside of the cluster's directory.
        let anonymous = self.security.is_none();
        let own_token = serde_json::to_string(&self.directory.path().join("web.token"))?;
        let settings = format!("anonymous = {anonymous}\nlogin_token_file = {own_token}\n");
        fs::write(&config, settings)?;
        let mut command = Command::new(self.program()?);
        command.args([
            "web",
            "--output",
            "json",
            "--listen",
            "127.0.0.1:0",
            "--cluster",
        ]);
        command.arg(self.addresses().join(","));
        command.arg("--config").arg(config);
        // Drop the inherited `ORDO_` variables: the user's credentials are meant for another cluster.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"ORDO_") {
                command.env_remove(name);
            }
        }
        let mut token_file = None;
        if let Some(security) = &self.security {
            command.arg("--ca").arg(security.ca());
            token_file = Some(self.write_token(security).await?);
        }
        command.process_group(0).stdin(Stdio::null());
        command
            .stdout(File::create(&printed)?)
            .stderr(File::create(&log)?);
        let mut process = command.spawn().context("starting the console")?;
        let deadline = Instant::now() + START_MAX;
        while process.try_wait()?.is_none() {
            if let Ok(ConsoleAnnouncement { url }) = serde_json::from_slice(&fs::read(&printed)?) {
                let pid = process.id().unwrap_or(0);
                return Ok(Console {
                    pid,
                    url,
                    token_file,
                });
            }
            if Instant::now() > deadline {
                process.kill().await.context("stopping the console")?;
            }
            sleep(Duration::from_millis(20)).await;
        }
        bail!("the console did not start; see {}", log.display())
    }

    async fn write_token(&self, security: &LocalClusterSecurity) -> Result<PathBuf> {
        let grant = RoleGrant {
            identity: "token:console".to_owned(),
            role: Role::Admin.into(),
            ..RoleGrant::default()
        };
        let secret = security
            .secret_with(&self.connect()?.admin(), grant)
            .await?;
        let path = self.directory.path().join("console.token");
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        writeln!(file, "{}", secret.expose())?;
        Ok(path)
    }
}
