//! Runs the deploy page up to its section about sizing. The machine `10.0.0.N` becomes `127.0.0.N` and a directory.

use super::{control_ids, items, listeners};
use crate::support::python::{PEERS, python};
use ordo_tests::{PATIENCE, eventually, free_addresses, listening, ordo};
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag, TagEnd};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use tempfile::TempDir;
use tokio::process::{Child, Command};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operating/deploy.md");
const UNITS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cluster/packaging/debian");
const PORTS: [u16; 6] = [7400, 7401, 7402, 2575, 2576, 9120];
const WORKSTATION: u8 = 0;
const GATEWAY: u8 = 4;
/// Copies `FILE... USER@HOST:DIRECTORY` into that machine's directory.
const SCP: &str = r#"scp() { local to=${!#}; to=${to#*@}; mkdir -p "../${to/:/}"; cp "${@:1:$#-1}" "../${to/:/}"; }"#;

/// The language and the text of each fenced block.
fn blocks(page: &str) -> Vec<(String, String)> {
    let mut blocks = Vec::new();
    let mut open = None;
    for event in Parser::new(page) {
        match (event, &mut open) {
            (Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))), _) => {
                open = Some((language.into_string(), String::new()));
            }
            (Event::Text(text), Some((_, block))) => block.push_str(&text),
            (Event::End(TagEnd::CodeBlock), _) => blocks.extend(open.take()),
            _ => {}
        }
    }
    blocks
}

/// The machines that a block's first line names.
fn machines(block: &str) -> &'static [u8] {
    match block.lines().next().unwrap().split(':').next().unwrap() {
        "# On each node" => &[1, 2, 3],
        "# On the gateway" => &[GATEWAY],
        _ => &[WORKSTATION],
    }
}

/// The command line of one of the package's systemd units, without the program's directory.
fn command_line(unit: &str) -> String {
    let unit = fs::read_to_string(format!("{UNITS}/{unit}.service")).unwrap();
    let mut lines = unit.lines();
    let start = lines.find_map(|line| line.strip_prefix("ExecStart=/usr/bin/"));
    start.unwrap().to_owned()
}

/// Makes the changes to the first node's configuration that the page asks for.
fn for_machine(config: &str, machine: u8) -> String {
    let Some((own, peers)) = config.split_once("[[peers]]") else {
        return config.to_owned();
    };
    let own = ["node_id = ", "10.0.0.", "node-"]
        .iter()
        .fold(own.to_owned(), |own, before| {
            own.replace(&format!("{before}1"), &format!("{before}{machine}"))
        });
    format!("{own}[[peers]]{peers}")
}

struct Site {
    processes: Vec<Child>,
    ports: BTreeMap<u16, u16>,
    root: TempDir,
}

impl Site {
    fn new() -> Self {
        let free = free_addresses(PORTS.len());
        Self {
            processes: Vec::new(),
            ports: PORTS
                .into_iter()
                .zip(free.iter().map(|free| free.port()))
                .collect(),
            root: tempfile::tempdir().unwrap(),
        }
    }

    fn directory(&self, machine: u8) -> PathBuf {
        let directory = self.root.path().join(format!("127.0.0.{machine}"));
        fs::create_dir_all(&directory).unwrap();
        directory
    }

    fn map_addresses(&self, text: &str) -> String {
        let ports = self.ports.iter();
        ports.fold(text.replace("10.0.0.", "127.0.0."), |text, (port, free)| {
            text.replace(&format!(":{port}"), &format!(":{free}"))
        })
    }

    fn map_directories(&self, text: &str, machine: u8) -> String {
        if machine == WORKSTATION {
            return text.to_owned();
        }
        let root = self.directory(machine).display().to_string();
        let text = text.replace("/var/lib/", &format!("{root}/"));
        text.replace("/etc/ordo", &format!("{root}/etc/ordo"))
    }

    fn command(&self, machine: u8, script: &str) -> Command {
        let script = self.map_directories(&self.map_addresses(script), machine);
        let programs = ordo().parent().unwrap().display().to_string();
        let mut bash = Command::new("bash");
        bash.args(["-e", "-c", &format!("{SCP}\n{script}")])
            .current_dir(self.directory(machine))
            .env(
                "PATH",
                format!("{programs}:{}", std::env::var("PATH").unwrap()),
            )
            .env(
                "ORDO_CONTEXTS",
                self.directory(machine).join("contexts.toml"),
            )
            .env_remove("ORDO_CLUSTER")
            .stdin(Stdio::null())
            .kill_on_drop(true);
        bash
    }

    async fn run(&self, machine: u8, script: &str) -> String {
        let output = tokio::time::timeout(2 * PATIENCE, self.command(machine, script).output());
        let output = output.await.expect(script).unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{script}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn start(&mut self, machine: u8, line: &str) {
        let process = self
            .command(machine, &format!("exec {line} >log 2>&1"))
            .spawn();
        self.processes.push(process.unwrap());
    }

    async fn write_config(&self, machine: u8, block: &str) {
        let config = self.map_directories(&for_machine(block, machine), machine);
        let path = config.lines().next().unwrap().split_once(": ").unwrap().1;
        // Loopback is exempt from the rules about plaintext, so the page's own addresses are checked too. A check opens no
        // socket.
        fs::write(self.directory(machine).join("original.toml"), &config).unwrap();
        let kind = if machine == GATEWAY {
            "gateway"
        } else {
            "config"
        };
        self.run(
            machine,
            &format!("ordo {kind} check --config original.toml"),
        )
        .await;
        fs::write(path, self.map_addresses(&config)).unwrap();
    }

    async fn follow(&mut self, machine: u8, language: &str, block: &str) {
        match language {
            // The build, what only root can do, and the diagram.
            "console" | "text" => {}
            "toml" => self.write_config(machine, block).await,
            "sh" => match block.split_once("\nsystemctl enable --now ") {
                Some((before, unit)) => {
                    self.run(machine, before).await;
                    self.start(machine, &command_line(unit.trim_end()));
                }
                None => drop(self.run(machine, block).await),
            },
            other => panic!("a block in the language {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ORDO_TEST_PYTHON"]
async fn the_deploy_page_leads_to_a_message_delivered_over_tls() {
    let python = python();
    let page = fs::read_to_string(PAGE).unwrap();
    let mut site = Site::new();
    for (language, block) in blocks(&page) {
        for machine in machines(&block) {
            site.follow(*machine, &language, &block).await;
        }
    }

    let python = python.display();
    let port = site.ports[&2576];
    site.start(WORKSTATION, &format!("{python} {PEERS}/hl7_lab.py {port} record none 10.0.0.9 pki/lab.crt pki/lab.key pki/ca.crt"));
    for address in ["10.0.0.9:2576", "10.0.0.4:2575"] {
        listening(site.map_addresses(address).parse().unwrap()).await;
    }
    let send = format!(
        "{python} {PEERS}/hl7_tls_sender.py 10.0.0.4:2575 pki/ca.crt pki/his.crt pki/his.key first"
    );
    assert_eq!(site.run(WORKSTATION, &send).await, "AA first\n");
    let record = site.directory(WORKSTATION).join("record");
    eventually("the order at the laboratory", async || {
        (control_ids(&fs::read_to_string(&record).ok()?) == ["first"]).then_some(())
    })
    .await;

    let status = site.run(WORKSTATION, "ordo cluster status -o json").await;
    let status: Value = serde_json::from_str(&status).unwrap();
    let modes = listeners(&status)
        .into_iter()
        .map(|(_, port)| &port["tls_mode"]);
    assert_eq!(modes.collect::<Vec<_>>(), ["required"; 9], "{status}");
    for node in items(&status["nodes"]) {
        assert_eq!(node["security"]["access_mode"], "required");
    }
}
