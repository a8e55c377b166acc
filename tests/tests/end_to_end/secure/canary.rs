//! Marked strings pass through a run with failures and a crash, and appear nowhere but in what a reader asks for.

use super::{DENIED, Gateway};
use crate::support::shell::Shell;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use ordo_client::MessageSelector;
use ordo_tests::mllp::{RawSender, field, framed};
use ordo_tests::scripted_lab::{ScriptedLab, Step};
use ordo_tests::{Nodes, PATIENCE};

/// Begins every marked string. In command lines it is written `@@`.
const MARK: &str = "Zq7CanaryXw9Kv";
const FINISHED_ORDER: &str = "00000000-0000-4000-8000-000000000001";
const OPEN_ORDER: &str = "00000000-0000-4000-8000-000000000002";
const TOKENS: [&str; 7] = [
    "producer", "worker", "consumer", "viewer", "reader", "gateway", "unknown",
];

/// The stage: the payload says what happens.
const STAGE: &str = r#"case $(tr -d '\0') in
*reject*) echo 'the stage rejects it' >&2; exit 65 ;;
retry*) exit 75 ;;
defer*)
    if [ -n "$ORDO_DEFER_STATE" ]; then printf %s "$ORDO_DEFER_STATE" >state; echo 'defer 1h'; else echo 'defer 10ms'; fi
    printf @@-state; exit 75 ;;
*) echo @@-replaced ;;
esac"#;

fn marked(text: &str) -> String {
    text.replace("@@", MARK)
}

/// Returns the form in which `text` contains `secret`: plain, hexadecimal, a list of bytes, or base64 at any alignment.
fn find(text: &str, secret: &str) -> Option<String> {
    let bytes = secret.as_bytes();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let list = format!("{bytes:?}").replace(['[', ']'], "");
    let base64 = (0..3).map(|skipped| {
        let rest = &bytes[skipped..];
        BASE64_STANDARD.encode(&rest[..rest.len() / 3 * 3])
    });
    let forms = [
        secret.to_owned(),
        hex.to_uppercase(),
        hex,
        list.replace(' ', ""),
        list,
    ];
    forms
        .into_iter()
        .chain(base64)
        .find(|form| text.contains(form))
}

#[test]
fn the_search_finds_every_form() {
    for before in ["", "a", "ab"] {
        let text = format!("{before}{MARK}.");
        let hex: String = text.bytes().map(|byte| format!("{byte:02X}")).collect();
        let list = format!("{:?}", text.as_bytes());
        for form in [
            BASE64_STANDARD.encode(&text),
            hex.to_lowercase(),
            hex,
            list,
            text,
        ] {
            assert!(find(&form, MARK).is_some(), "{form}");
        }
    }
    assert_eq!(find("Canary", MARK), None);
}

struct Run {
    shell: Shell,
    /// Everything that must be free of marks and secrets, each with its source.
    searched: Vec<(String, String)>,
}

impl Run {
    /// Runs a command line with debug logs and the token `role`, keeps its standard error, and returns its output.
    async fn act(&mut self, role: &str, line: &str, expected: i32) -> String {
        // On a busy machine, three nodes with debug logs can be without a leader for longer than the default timeout.
        let waiting = r#"ordo() { command ordo --timeout 100 "$@"; }"#;
        let line = format!("{waiting}; export ORDO_LOG=debug ORDO_TOKEN_FILE={role}.token; {line}");
        let (status, output, errors) = self.shell.run(&marked(&line)).await;
        assert_eq!(status, expected, "{line}: {errors}");
        self.searched.push((line, errors));
        output
    }

    async fn keep_pages(&mut self, gateway: &Gateway) {
        let nodes = &self.shell.nodes;
        for address in nodes
            .nodes
            .iter()
            .map(|node| node.http)
            .chain([gateway.http])
        {
            for path in ["/metrics", "/readyz"] {
                let page = nodes.get(address, path).await.unwrap();
                assert!(path != "/metrics" || page.contains("ordo_"), "{page}");
                self.searched.push((format!("{address}{path}"), page));
            }
        }
    }

    /// Sequence 1 is delivered, 2 rejected, 3 parked behind it, 4 out of attempts, 5 a rejected order, and 6 deferred.
    async fn produce(&mut self) {
        let send = |payload: &str, key: &str| {
            format!(
                "echo {payload} @@-payload | ordo produce LAB --key @@-key{key} --header note=@@-header"
            )
        };
        let order = |id| {
            format!(
                "ordo order begin LAB {id} --key @@-order{id} && echo reject @@-item | ordo order add LAB {id} @@-name=- plain=stage.sh"
            )
        };
        for line in [
            send("complete", "1"),
            send("reject", "2"),
            send("complete", "2"),
            send("retry", "4"),
            order(OPEN_ORDER),
            order(FINISHED_ORDER),
            format!("ordo order finish LAB {FINISHED_ORDER} --items 2 --header note=@@-header"),
            send("defer", "6"),
            "echo 1 @@ | ordo produce SMALL --producer p".to_owned(),
        ] {
            self.act("producer", &line, 0).await;
        }
        self.shell
            .until("for n in 2 3 4 5; do ordo dlq show LAB $n || exit; done")
            .await;
        self.shell
            .until_json("ordo message show LAB 6", |message| {
                message["deferrals"] == 2
            })
            .await;
    }

    /// The laboratory rejects the first order, so the second is parked. The gateway refuses the last three frames.
    async fn send_hl7(&mut self, gateway: &Gateway) {
        let order = |id: u8, patient: &str, result: &str| {
            format!(
                "MSH|^~\\&|HIS|WARD|LAB|HOSP|20260101120000||ORM^O01|{id}|P|2.5\rPID|1||{patient}||@@-family^A\rOBX|1|ST|x||{result}\r"
            )
        };
        let mut sender = RawSender::connect(gateway.mllp).await.unwrap();
        for (message, code) in [
            (order(1, "@@-patient", "@@-result"), "AA"),
            (order(2, "@@-patient", "@@-result"), "AA"),
            (order(3, "@@-other", "@@-result"), "AA"),
            (order(3, "@@-other", "@@-conflict"), "AR"),
            (order(4, &"@@".repeat(20), "the key is too long"), "AR"),
            ("PID|1||@@-headless\r".to_owned(), "AR"),
        ] {
            sender
                .write(&framed(marked(&message).as_bytes()))
                .await
                .unwrap();
            let reply = sender.reply(PATIENCE).await.unwrap().unwrap();
            assert_eq!(field(&reply, "MSA", 1), code, "{message}");
            self.searched.push((
                format!("the reply to {message:?}"),
                String::from_utf8_lossy(&reply).into_owned(),
            ));
        }
        self.shell
            .until_json("ordo interface show HL7", |interface| {
                interface["destinations"][0]["checkpoint"] == 3
            })
            .await;
    }

    async fn cause_errors(&mut self) {
        for (role, line) in [
            ("producer", "echo @@@@@@ | ordo produce SMALL"),
            ("producer", "echo 2 @@ | ordo produce SMALL --producer p"),
            (
                "producer",
                "echo @@ | ordo produce MISSING --key @@ --header note=@@",
            ),
            (
                "producer",
                &format!("echo @@ | ordo produce LAB --key {}", "@@".repeat(20)),
            ),
            (
                "producer",
                &format!("echo @@-changed | ordo order add LAB {OPEN_ORDER} @@-name=-"),
            ),
            (
                "viewer",
                "echo @@ | ordo produce LAB --key @@ --header note=@@",
            ),
            ("unknown", "echo @@ | ordo produce LAB --key @@"),
            ("viewer", "ordo token revoke $(cat reader.token)"),
        ] {
            self.act(role, &format!("! {{ {line}; }} >&2"), 0).await;
        }
    }

    /// Shows that the marks are there to be found, and leaves audit rows for searches by key and header.
    async fn read(&mut self) {
        for (command, mark) in [
            ("message find LAB --key @@-key2", "key2"),
            ("message find LAB --header note=@@-header", "key6"),
            ("message list HL7 --field PID-5~@@-family", "family"),
            ("dlq export LAB", "header"),
            ("dlq list LAB --key @@-key4 -o json", "key4"),
            ("dlq show LAB 2 --payload", "payload"),
            ("dlq show LAB 5 --payload", "item"),
            ("dlq export HL7", "result"),
            (
                "message find HL7 --header PID-5.1=@@-family -o json",
                "family",
            ),
            ("held HL7", "patient"),
            (&format!("order items LAB {OPEN_ORDER}"), "name"),
        ] {
            let output = self.act("reader", &format!("ordo {command}"), 0).await;
            assert!(
                find(&output, &format!("{MARK}-{mark}")).is_some(),
                "{command}: {output}"
            );
        }
        // Only workers get a defer state.
        assert_eq!(self.shell.read("state"), marked("@@-state"));
        let rows = self.shell.audit_rows().await;
        assert!(
            rows.iter().any(|row| row["actor"] == "token:reader"),
            "{rows:?}"
        );
    }

    async fn view(&mut self) {
        let mut allowed = [
            "cluster status",
            "cluster level",
            "interface list",
            "message list --all",
            "held",
            "watch --after 0 --count 5",
            "audit list",
            "audit export",
        ]
        .map(String::from)
        .to_vec();
        for (interface, sequences, dead_letters) in [("LAB", 1..=6, 3..=5), ("HL7", 1..=3, 1..=2)] {
            let commands = [
                "interface show",
                "interface audit-trail",
                "why",
                "dlq list",
                "order list",
            ];
            allowed.extend(commands.map(|command| format!("{command} {interface}")));
            allowed.push(format!("message find {interface} --newer-than 1d"));
            allowed.extend(sequences.flat_map(|n| {
                ["show", "history"].map(|verb| format!("message {verb} {interface} {n}"))
            }));
            allowed.extend(dead_letters.map(|n| format!("dlq show {interface} {n}")));
        }
        let denied = [
            "dlq show LAB 4 --payload",
            "dlq export LAB",
            "dlq list LAB --key @@-key4",
            "message find LAB --key @@-key2",
            "message find LAB --header note=@@-header",
            "message list LAB --contains @@-payload",
            &format!("order items LAB {OPEN_ORDER}"),
            "consume LAB --count 1",
            "token list",
        ]
        .map(|command| (command.to_owned(), DENIED));
        for (command, status) in allowed
            .into_iter()
            .map(|command| (command, 0))
            .chain(denied)
        {
            for format in ["table", "json"] {
                self.act("viewer", &format!("ordo {command} -o {format} >&2"), status)
                    .await;
            }
        }

        // The command line might hide what a node has sent.
        let nodes = &self.shell.nodes;
        let admin = nodes.cluster_with(nodes.token("viewer")).unwrap().admin();
        for (interface, sequence) in [("LAB", 4), ("LAB", 6), ("HL7", 1)] {
            let responses = (
                admin
                    .get_message(interface, MessageSelector::Sequence(sequence))
                    .await
                    .unwrap(),
                admin.list_dead_letters(interface, 0, 0).await.unwrap(),
                admin.explain_interface(interface).await.unwrap(),
                admin.all_held(interface).await.unwrap(),
                admin.get_dead_letter(interface, sequence, "").await,
            );
            self.searched.push((
                format!("responses about {interface} {sequence}"),
                format!("{responses:?}"),
            ));
        }
    }

    fn search(mut self) {
        for log in [
            "node1.log",
            "node2.log",
            "node3.log",
            "gateway.log",
            "worker.log",
            "consumer.log",
        ] {
            let text = self.shell.read(log);
            assert!(text.contains("DEBUG"), "{log} has no debug lines");
            self.searched.push((log.to_owned(), text));
        }
        let secret = |name| {
            self.shell
                .read(&format!("{name}.token"))
                .trim()
                .replace("ordo_", "")
        };
        let mut leaks = Vec::new();
        for secret in TOKENS.map(secret).into_iter().chain([MARK.to_owned()]) {
            for (source, text) in &self.searched {
                let line = find(text, &secret)
                    .and_then(|form| text.lines().find(|line| line.contains(&form)));
                leaks.extend(line.map(|line| format!("{source}: {line:.500}")));
            }
        }
        assert!(leaks.is_empty(), "{leaks:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn contents_and_secrets_reach_no_log_metric_error_or_viewer() {
    let mut nodes = Nodes::configure(3, ordo_tests::STABLE_LEADER).unwrap();
    for node in &mut nodes.nodes {
        node.environment = vec![("ORDO_LOG".to_owned(), "debug".to_owned())];
    }
    nodes.create_certificates().unwrap();
    nodes.start_secure().await.unwrap();
    let shell = Shell { nodes };
    shell.ok("ordo interface create LAB --stage check,backoff_ms=10 --breaker-failures 0 --hold-key --keep-payload 1d --index-header note
        ordo interface create HL7 --breaker-failures 0 --hold-key --index-header PID-5.1 --keep-header PID-5.1
        ordo interface create SMALL --payload-max 32
        ordo cert server gateway --dir . --host 127.0.0.1
        ordo token generate --out unknown.token".replace('\n', " && ").as_str()).await;
    for &role in &TOKENS[..5] {
        shell.token(role, &[role]).await;
    }
    let lab = ScriptedLab::start(|order| {
        let id = &order.control_id;
        let patient = field(&order.order, "PID", 3);
        let code = if id == "1" { "AR" } else { "AA" };
        let reply = format!(
            "MSH|^~\\&|LAB|HOSP|HIS|WARD|20260101120000||ORR^O02|r{id}|P|2.5\rMSA|{code}|{id}|checked\rPID|1||{patient}\r"
        );
        vec![Step::Write(framed(reply.as_bytes()))]
    });
    let lab = lab.await.unwrap();
    let gateway = format!(
        "key = 'PID-3.1'\nheaders = ['PID-5.1']\n[[send]]\ninterface = 'HL7'\naddress = '{}'\n",
        lab.address()
    );
    let gateway = shell.gateway(&gateway).await;
    shell.write("stage.sh", &marked(STAGE));
    let _worker = shell.start("ordo work --stage check --exec 'sh stage.sh' --token-file worker.token --log debug 2>worker.log");
    let _consumer = shell.start("ordo consume LAB --exec 'cat >>received' --token-file consumer.token --log debug 2>consumer.log");
    let mut run = Run {
        shell,
        searched: Vec::new(),
    };

    run.produce().await;
    run.shell
        .until(&marked("grep -q @@-replaced received"))
        .await;
    run.send_hl7(&gateway).await;
    run.cause_errors().await;
    run.keep_pages(&gateway).await;

    let nodes = &mut run.shell.nodes;
    let leader = nodes.leader().await;
    nodes.nodes[leader].kill().unwrap();
    nodes.start(leader).await;
    nodes.leader().await;

    run.read().await;
    run.view().await;
    let edit =
        "echo @@-edited | ordo resolve LAB edit --key @@-key2 --payload - --header note=@@-edited";
    run.shell.ok(&marked(edit)).await;
    let after_edit = "{ ordo audit list && ordo audit export && ordo message history LAB 2 && ordo gateway refusals --config gateway.toml; } >&2";
    run.act("viewer", after_edit, 0).await;
    run.keep_pages(&gateway).await;
    run.search();
}
