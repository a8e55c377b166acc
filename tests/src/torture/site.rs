//! A whole installation: three nodes with TLS, roles and encrypted backups, a gateway and a web server.

use super::browser::Browser;
use super::repository::Repository;
use super::status::Alarms;
use super::until;
use crate::shim::{compile, preload};
use crate::{Nodes, PATIENCE, free_addresses};
use anyhow::{Context, Result, ensure};
use ordo_client::Cluster;
use ordo_tls::issue::{CertificateSubject, valid_for};
use parking_lot::Mutex;
use serde_json::Value;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

/// The interface that the gateway fills and delivers.
pub const ORDERS: &str = "hl7/orders";
/// Slow heartbeats save processor time, and a busy machine then causes few elections.
const RAFT: &str = "[raft]\nheartbeat_ms = 300\nelection_ms_min = 1500\nelection_ms_max = 2200\n\
                    snapshot_entries = 1000\nkeep_entries = 300\n";

/// The processes and their files.
pub struct Site {
    pub nodes: Nodes,
    /// A client with the admin's certificate.
    pub cluster: Cluster,
    pub repository: Repository,
    /// Backups are taken every few seconds and pruned. Otherwise the schedule has none after the first.
    pub backs_up_often: bool,
    pub browser: Browser,
    pub gateway: Server,
    pub web: Server,
    /// What `ordo status` has shown since the round began.
    pub alarms: Alarms,
    /// Kinds of problems that an earlier harm has caused, and that outlast the run.
    pub lasting: Vec<&'static str>,
    /// The nodes' correct configurations.
    configurations: Vec<String>,
    program: PathBuf,
    began: Instant,
    steps: Mutex<Vec<String>>,
}

/// The gateway or the web server.
pub struct Server {
    pub address: SocketAddr,
    command: Command,
    process: Option<Child>,
}

/// A command that has ended.
pub struct Ran {
    line: String,
    pub code: Option<i32>,
    pub output: String,
    pub errors: String,
}

impl Site {
    /// Starts the nodes. [`Site::open`] does the rest.
    pub fn start(program: &Path, backs_up_often: bool) -> Result<Self> {
        let mut nodes = Nodes::configure(3, RAFT)?;
        let directory = nodes.directory().to_owned();
        nodes.create_certificates()?;
        nodes.configure_security()?;
        nodes.use_admin_certificate();
        let repository = Repository::create(&directory, program)?;
        let library = compile(&directory)?;
        let mut configurations = Vec::new();
        for node in &mut nodes.nodes {
            node.configure_more(&repository.section(backs_up_often))?;
            configurations.push(fs::read_to_string(&node.config)?);
            let clock = node.config.with_extension("clock");
            fs::write(&clock, 0_i64.to_ne_bytes())?;
            node.environment = preload(&library, "ORDO_SHIM_CLOCK", &clock);
            let hang = node.config.with_extension("hang").display().to_string();
            node.environment.push(("ORDO_SHIM_HANG".to_owned(), hang));
            node.program = Some(program.to_owned());
            node.start()?;
        }
        let web = Server::new(program, &directory, "web")?;
        Ok(Self {
            cluster: nodes.cluster()?,
            browser: Browser::new(&directory, web.address)?,
            gateway: Server::new(program, &directory, "gateway")?,
            web,
            alarms: Alarms::default(),
            lasting: Vec::new(),
            nodes,
            repository,
            backs_up_often,
            configurations,
            program: program.to_owned(),
            began: Instant::now(),
            steps: Mutex::default(),
        })
    }

    /// Forms the cluster, and starts the web server and a gateway that delivers to `lab`.
    pub async fn open(&mut self, lab: SocketAddr) -> Result<()> {
        for line in [
            "cluster init --timeout 45",
            &format!("interface create {ORDERS} --timeout 45"),
            "token create gateway --out gateway.token",
            "access grant token:gateway producer --prefix hl7/",
            "access grant token:gateway consumer --prefix hl7/",
            "token create browser --out browser.token",
            "access grant token:browser admin --all",
        ] {
            self.ordo(line).await?.ok()?;
        }
        let subject = CertificateSubject {
            name: "web".to_owned(),
            hosts: vec!["127.0.0.1".to_owned()],
        };
        let validity = valid_for(100 * crate::secure::DAY);
        let issued = self.nodes.authority()?.issue(&subject, validity)?;
        issued.write(self.nodes.directory(), "web")?;
        let addresses = self.nodes.addresses();
        let cluster: Vec<_> = addresses.split(',').collect();
        let gateway = self.gateway.address;
        let web = self.web.address;
        let gateway = format!(
            "cluster = {cluster:?}\n[credentials]\nca = \"ca.crt\"\ntoken_file = \"gateway.token\"\n\
             [[listen]]\naddress = \"{gateway}\"\ninterface = \"{ORDERS}\"\n\
             [[send]]\ninterface = \"{ORDERS}\"\naddress = \"{lab}\"\n[outbound]\npause_ms_max = \"2s\"\n"
        );
        let web = format!(
            "cluster = {cluster:?}\nlisten = \"{web}\"\nlogin_token_file = \"login.token\"\n\
             [credentials]\nca = \"ca.crt\"\n[tls]\ncertificate = \"web.crt\"\nkey = \"web.key\"\n"
        );
        fs::write(self.file("gateway.toml"), gateway)?;
        fs::write(self.file("web.toml"), web)?;
        self.gateway.restart().await?;
        self.web.restart().await
    }

    /// Prints a step, and remembers it for the report of a failure.
    pub fn step(&self, text: impl std::fmt::Display) {
        let line = format!("{:>7.1} s  {text}", self.began.elapsed().as_secs_f64());
        println!("{line}");
        let mut steps = self.steps.lock();
        steps.push(line);
    }

    pub fn steps(&self) -> String {
        let steps = self.steps.lock();
        steps.join("\n")
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.nodes.directory().join(name)
    }

    /// Runs the program under test as the admin, in the site's directory. Spaces separate the arguments.
    pub async fn ordo(&self, line: &str) -> Result<Ran> {
        let mut command = Command::new(&self.program);
        command
            .args(line.split_whitespace())
            .envs(self.nodes.variables())
            .current_dir(self.nodes.directory())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let ended = tokio::time::timeout(2 * PATIENCE, command.output()).await;
        let ended = ended.with_context(|| format!("`ordo {line}` did not end"))??;
        Ok(Ran {
            line: line.to_owned(),
            code: ended.status.code(),
            output: String::from_utf8_lossy(&ended.stdout).into_owned(),
            errors: String::from_utf8_lossy(&ended.stderr).into_owned(),
        })
    }

    /// Runs a command that must succeed, and returns its JSON output.
    pub async fn json(&self, line: &str) -> Result<Value> {
        self.ordo(&format!("{line} -o json")).await?.ok()?.json()
    }

    /// The correct configuration of a node.
    pub fn configuration(&self, place: usize) -> &str {
        &self.configurations[place]
    }

    /// Replaces a node's configuration file in one step.
    pub fn configure(&self, place: usize, text: &str) -> Result<()> {
        let new = self.file("new.toml");
        fs::write(&new, text)?;
        Ok(fs::rename(new, &self.nodes.nodes[place].config)?)
    }

    pub fn set_clock(&self, place: usize, ahead_s: i64) -> Result<()> {
        let clock = self.nodes.nodes[place].config.with_extension("clock");
        let file = File::options().write(true).open(clock)?;
        Ok(file.write_all_at(&ahead_s.to_ne_bytes(), 0)?)
    }

    /// Makes a node's syncs wait, or ends that.
    pub fn set_disk_hung(&self, place: usize, is_hung: bool) -> Result<()> {
        let file = self.nodes.nodes[place].config.with_extension("hang");
        if is_hung {
            Ok(fs::write(file, "")?)
        } else {
            Ok(fs::remove_file(file)?)
        }
    }

    /// Stops a node as a service manager does.
    pub async fn stop_node(&mut self, place: usize) -> Result<()> {
        let node = &mut self.nodes.nodes[place];
        let status = node.stop().await?;
        ensure!(status.success(), "node {} ended with {status}", node.id);
        Ok(())
    }

    /// Starts a node, and waits until it says that it is ready.
    pub async fn start_node(&mut self, place: usize) -> Result<()> {
        self.nodes.nodes[place].start()?;
        let id = self.nodes.nodes[place].id;
        let http = self.nodes.nodes[place].http;
        until(&format!("node {id} to be ready"), async || {
            let page = self.nodes.get(http, "/readyz").await?;
            ensure!(page.starts_with("HTTP/1.1 200"), "{page}");
            Ok(())
        })
        .await
    }

    /// Makes a node the leader.
    pub async fn lead(&self, place: usize) -> Result<()> {
        let id = self.nodes.nodes[place].id;
        until(&format!("node {id} to lead"), async || {
            if self.cluster.admin().cluster_status().await?.leader_id != id {
                let line = format!("cluster transfer --to {id}");
                self.ordo(&line).await?.ok()?;
            }
            Ok(())
        })
        .await
    }
}

impl Server {
    fn new(program: &Path, directory: &Path, name: &str) -> Result<Self> {
        let log = File::create(directory.join(format!("{name}.log")))?;
        let mut command = Command::new(program);
        command
            .args([name, "--config", &format!("{name}.toml")])
            .env("ORDO_CONTEXTS", "contexts.toml")
            .current_dir(directory)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true);
        Ok(Self {
            address: free_addresses(1)[0],
            command,
            process: None,
        })
    }

    /// Kills it if it was started, starts it, and waits until it listens.
    pub async fn restart(&mut self) -> Result<()> {
        if let Some(mut process) = self.process.take() {
            ensure!(process.try_wait()?.is_none(), "a server ended by itself");
            process.kill().await?;
        }
        self.process = Some(self.command.spawn()?);
        let connect = async || Ok(TcpStream::connect(self.address).await?);
        until("a server to listen", connect).await.map(drop)
    }
}

impl Ran {
    pub fn is_ok(&self) -> bool {
        self.code == Some(0)
    }

    pub fn ok(self) -> Result<Self> {
        ensure!(self.is_ok(), "{self}");
        Ok(self)
    }

    pub fn json(&self) -> Result<Value> {
        serde_json::from_str(&self.output).with_context(|| self.to_string())
    }
}

impl std::fmt::Display for Ran {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let code = self.code.map_or("a signal".to_owned(), |it| it.to_string());
        let said = format!("{}{}", self.output, self.errors);
        write!(f, "`ordo {}` ended with {code}:\n{said}", self.line)
    }
}
