//! The HTTP API of `ordo web`, in front of nodes with and without roles.

use crate::support::shell::Shell;
use ordo_tests::{Nodes, PATIENCE, free_addresses, listening};
use serde_json::{Value, json};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Starts the server with the shell's directory as the user's home.
const WEB: &str = "env -u XDG_STATE_HOME -u STATE_DIRECTORY HOME=\"$PWD\" ordo web";
const SEND: &str = "POST /messages?interface=lab%2F..";

struct Caller {
    server: SocketAddr,
    /// Lines for the head of every request.
    head: String,
}

impl Caller {
    async fn with_role(shell: &Shell, server: SocketAddr, role: &str) -> Self {
        shell
            .ok(&format!("ordo token create {role} --out {role}.token"))
            .await;
        shell
            .ok(&format!("ordo access grant token:{role} {role} --all"))
            .await;
        Self::with_token(server, &shell.read(&format!("{role}.token")))
    }

    fn with_token(server: SocketAddr, token: &str) -> Self {
        Self {
            server,
            head: format!("Authorization: Bearer {}\r\n", token.trim()),
        }
    }

    /// Sends a request. HTTP/1.0, so that the response is not chunked and ends with the connection.
    async fn open(&self, line: &str, head: &str, body: &str) -> TcpStream {
        let (method, path) = line.split_once(' ').unwrap();
        let request = format!(
            "{method} /api/v1{path} HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n{}{head}\r\n{body}",
            body.len(),
            self.head
        );
        let mut stream = TcpStream::connect(self.server).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    /// Checks the status of a response, and returns its head and body.
    async fn gets(&self, status: u16, line: &str, head: &str, body: &str) -> (String, Value) {
        let mut stream = self.open(line, head, body).await;
        let mut response = String::new();
        let read = tokio::time::timeout(PATIENCE, stream.read_to_string(&mut response));
        read.await.unwrap().unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(
            head.starts_with(&format!("HTTP/1.0 {status} ")),
            "{line}: {response}"
        );
        (
            head.to_owned(),
            serde_json::from_str(body).unwrap_or_default(),
        )
    }

    async fn ok(&self, line: &str, body: Value) -> Value {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.gets(200, line, "Ordo-Why: night shift\r\n", &body)
            .await
            .1
    }

    /// Returns the first event of a watch from the beginning, or after the event that `head` names.
    async fn first_event(&self, head: &str) -> Value {
        let mut stream = self.open("GET /watch?after=0", head, "").await;
        let mut bytes = Vec::new();
        loop {
            let read = tokio::time::timeout(PATIENCE, stream.read_buf(&mut bytes)).await;
            let is_open = read.unwrap().unwrap() > 0;
            let text = String::from_utf8_lossy(&bytes);
            assert!(is_open, "{text}");
            let data = text
                .split_once("\ndata: ")
                .and_then(|(_, rest)| rest.split_once("\n\n"));
            if let Some((event, _)) = data {
                return serde_json::from_str(event).unwrap();
            }
        }
    }
}

fn own_token_file(server: SocketAddr) -> String {
    format!(".local/state/ordo/web-{}.token", server.port())
}

#[tokio::test]
async fn by_default_nodes_without_roles_are_served_only_for_the_servers_own_token() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create lab/..").await;
    let server = free_addresses(1)[0];
    let file = own_token_file(server);
    let start = format!("{WEB} --listen {server}");
    let check = format!("{start} --check && test ! -e .local");
    shell.says(&check, 0, "add `anonymous = true`").await;
    let mut web = shell.start(&format!("{start} >web.log 2>&1"));
    listening(server).await;

    let nobody = Caller {
        server,
        head: String::new(),
    };
    for caller in [nobody, Caller::with_token(server, &"x".repeat(40))] {
        for line in ["GET /interfaces", "GET /watch", SEND] {
            caller.gets(401, line, "", "").await;
        }
    }
    let token = shell.read(&file);
    let owner = Caller::with_token(server, &token);
    owner.ok(SEND, json!("order")).await;
    let modes = shell
        .ok(&format!("stat -c %a .local/state/ordo {file}"))
        .await;
    assert_eq!(modes, "700\n600\n");
    shell.until(&format!("grep -F {file} web.log")).await;
    assert!(!shell.read("web.log").contains(token.trim()));

    // The token outlasts the process, and only a terminal is shown it.
    web.kill().await.unwrap();
    let wait = "until grep -q token= screen; do sleep 0.05; done";
    let on_terminal = format!("script -qfc '{start} & {wait}; kill $!; wait' screen");
    let link = format!("http://{server}/login#token={}", token.trim());
    shell.says(&on_terminal, 0, &link).await;
}

#[tokio::test]
async fn without_a_place_for_its_token_the_server_names_the_line_and_serves_nobody() {
    let shell = Shell::new().await;
    shell.write(".local", "not a directory");
    let server = free_addresses(1)[0];
    let check = format!("{WEB} --check");
    shell.says(&check, 0, "add `login_token_file = ").await;
    let _web = shell.start(&format!("{WEB} --listen {server}"));
    listening(server).await;
    let caller = Caller::with_token(server, &"x".repeat(40));
    let (_, problem) = caller.gets(401, "GET /interfaces", "", "").await;
    assert!(problem.to_string().contains("`login_token_file`"));

    for (file, error) in [(".local/token", "cannot be created"), (".local", "allowed")] {
        shell.write("web.toml", &format!("login_token_file = '{file}'"));
        let check = format!("{check} --config web.toml");
        shell.says(&check, 2, error).await;
    }
}

#[tokio::test]
async fn callers_act_with_their_own_roles_and_never_with_the_servers() {
    let shell = Shell {
        nodes: Nodes::secure(1).await.unwrap(),
    };
    let server = free_addresses(1)[0];
    let operator = Caller::with_role(&shell, server, "operator").await;
    let producer = Caller::with_role(&shell, server, "producer").await;
    // It has the admin's certificate from the environment, and is offered a token.
    let _web = shell.start(&format!(
        "{WEB} --listen {server} --token-file operator.token --log debug 2>web.log"
    ));
    listening(server).await;

    let nobody = Caller {
        server,
        head: String::new(),
    };
    nobody.gets(401, "GET /interfaces", "", "").await;
    let unknown = format!("Authorization: Bearer {}\r\n", "x".repeat(40));
    for line in ["GET /interfaces", "GET /watch", SEND] {
        nobody.gets(401, line, &unknown, "").await;
    }
    let own = Caller::with_token(server, &shell.read(&own_token_file(server)));
    own.gets(401, "GET /interfaces", "", "").await;
    let create = r#"{"name": "lab/..", "settings": {"window": 500}}"#;
    producer.gets(403, "POST /interfaces", "", create).await;
    operator.gets(201, "POST /interfaces", "", create).await;
    operator.gets(409, "POST /interfaces", "", create).await;
    operator.gets(403, SEND, "", "order").await;

    let head = |span| {
        format!("Idempotency-Key: one\r\nOrdo-Key: patient-4711\r\ntraceparent: 00-{span}\r\n")
    };
    let (_, first) = producer.gets(200, SEND, &head(1), "order").await;
    let (_, again) = producer.gets(200, SEND, &head(2), "order").await;
    assert_eq!(first["duplicate"], false);
    assert_eq!(
        again,
        json!({ "message_id": first["message_id"], "sequence": 1, "duplicate": true })
    );
    let other_key = head(2).replace("patient-4711", "patient-1147");
    let (_, refused) = producer.gets(409, SEND, &other_key, "order").await;
    assert_eq!(refused["sequence"], 1);
    assert_eq!(
        producer.gets(409, SEND, &head(3), "other").await.1["sequence"],
        1
    );
    let message = shell.json("ordo message show lab/.. 1").await;
    assert_eq!(message["headers"]["traceparent"], "00-1");
    let path = "/message/contents?interface=lab%2F..&sequence=1";
    operator.gets(403, &format!("GET {path}"), "", "").await;

    let promote = r#"{"node_id": 2, "require_comparison": true}"#;
    operator.gets(403, "POST /node/promote", "", promote).await;

    let typo = r#"{"prefix": "typo/"}"#;
    operator
        .gets(404, "POST /dead-letters/redrive", "", typo)
        .await;
    let prune = "POST /interfaces/apply?format=csv&prune=true";
    let (_, refused) = operator.gets(409, prune, "", "name\nrad\n").await;
    assert_eq!(refused["errors"][0]["field"], "lab/..");
    operator
        .gets(404, "GET /interface?interface=rad", "", "")
        .await;

    let pause = json!({ "prefix": "lab/", "settings": { "paused": true } });
    assert_eq!(
        operator.ok("POST /interfaces/update", pause).await["updated"],
        1
    );
    let (head, problem) = producer.gets(429, SEND, "", "late").await;
    assert!(head.contains("retry-after: "), "{head}");
    assert_eq!(problem["reason"], "REASON_PAUSED");
    let resume = json!({ "interface": "lab/..", "settings": { "paused": false } });
    assert_eq!(
        operator.ok("POST /interface/update", resume).await["window"],
        500
    );
    let audit = operator
        .ok(
            "GET /audit?newest_first=true&actor=token:operator&prefix=lab",
            Value::Null,
        )
        .await;
    let rows = audit["rows"].as_array().unwrap();
    assert!(
        rows.iter().any(|row| row["why"] == "night shift"),
        "{audit}"
    );

    let mut order = json!({ "interface": "lab/..", "order_id": uuid::Uuid::from_u128(7) });
    producer.ok("POST /orders", order.clone()).await;
    order["items"] =
        json!([{ "key": "a", "payload": "one" }, { "key": "b", "payload_base64": "/w==" }]);
    producer.ok("POST /order/items", order.clone()).await;
    order["items"] = json!(2);
    assert_eq!(
        producer.ok("POST /order/finish", order).await["sequence"],
        2
    );

    shell.ok("ordo consume lab/.. --count 2").await;
    let event = producer.first_event("").await;
    assert_eq!(event["message_id"], first["message_id"]);
    let after = format!("Last-Event-ID: {}\r\n", event["cursor"].as_str().unwrap());
    assert_eq!(producer.first_event(&after).await["sequence"], 2);

    let log = shell.read("web.log");
    assert!(log.contains("/api/v1/messages"), "{log}");
    for secret in ["patient-4711", shell.read("producer.token").trim()] {
        assert!(!log.contains(secret), "{log}");
    }
}
