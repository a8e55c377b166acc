//! `ordo status`, `ordo why` and `ordo held` agree about each kind of wait. `tests/data/waits` has their output side by
//! side. With `ORDO_TEST_RECORD=yes`, the test writes those files.

use std::time::Instant;

use ordo_client::Outcome;
use ordo_tests::PATIENCE;

use crate::support::shell::Shell;

/// A stage or a receiver, which fails as its message says.
const HANDLER: &str = r#"read -r order
case $order in
    invalid) echo no test code >&2; exit 65 ;;
    down) echo maintenance >&2; exit 69 ;;
    crash) echo KeyError >&2; exit 1 ;;
esac
echo "$order"
"#;

/// Replaces what differs between runs, and the padding that depends on it.
const STEADY: &str = r#"s/[0-9]{4}-[0-9-]{5}[T ][0-9:.]+(Z| UTC)?/TIME/g
s/[0-9.]+ (ms|s|min|h)\b( [0-9.]+ (s|min)\b)?/SPAN/g
s/--(instance|problem|group|as-counted|turn) [0-9a-f@-]+/--\1 X/g
s/(turn|epoch) [0-9]+/\1 X/g
s/([^ ])  +/\1  /g
/^[0-9]+ of [0-9]+ nodes? up/s/^[^;]*; //
/^delivery history/,/^$/d
s/, retry in SPAN//
s/[0-9]+ retr(y|ies) failed/N retries failed/
/^to run #1 now/,+1d
"#;

/// Each wait: the interface, the options with which it is created, its messages, and the kind of its problem.
/// No name is the prefix of another.
const WAITS: [(&str, &str, &str, &str); 15] = [
    (
        "stage-hold",
        "--stage check --on-failure halt",
        "ok invalid ok",
        "head_held",
    ),
    (
        "stage-timed-hold",
        "--stage check --on-failure 'hold 1h'",
        "ok invalid ok",
        "head_held",
    ),
    (
        "key-hold",
        "--stage check --hold-key",
        "ok invalid ok ok",
        "keys_held",
    ),
    (
        "dead-letter",
        "--stage check",
        "ok invalid ok",
        "dead_letters",
    ),
    (
        "destination-hold",
        "--destination lab,on_failure=halt",
        "ok invalid ok",
        "destination_held",
    ),
    (
        "destination-timed-hold",
        "--destination lab,on_failure='hold 1h'",
        "ok invalid ok",
        "destination_held",
    ),
    (
        "destination-key-hold",
        "--destination lab,on_failure='hold key'",
        "ok invalid ok",
        "keys_held",
    ),
    (
        "keeps-failing",
        "--stage alone",
        "crash",
        "message_keeps_failing",
    ),
    (
        "limit-of-dead-letters",
        "--stage check --dead-letters-max 1",
        "invalid invalid ok",
        "dead_letter_cap",
    ),
    ("stage-outage", "--stage shipper", "down", "stage_suspended"),
    ("receiver-outage", "", "down ok", "destination_unreachable"),
    ("no-worker", "--stage unserved", "ok ok", "no_workers"),
    ("no-consumer", "", "ok ok", "no_consumer"),
    (
        "operator-hold",
        "--stage route --destination lab --destination other",
        "other lab other other",
        "operator_hold",
    ),
    ("paused", "--stage unserved", "ok", "paused"),
];

async fn side_by_side(shell: &Shell, name: &str) -> String {
    let mut text = String::new();
    for command in [
        format!("status --prefix {name}"),
        format!("why {name}"),
        format!("held {name}"),
    ] {
        let output = shell
            .ok(&format!("ordo {command} 2>&1 | sed -E -f steady"))
            .await;
        text += &format!("$ ordo {command}\n{}\n\n", output.trim_end());
    }
    text.trim_end().to_owned() + "\n"
}

#[tokio::test(flavor = "multi_thread")]
async fn status_why_and_held_are_as_recorded_for_each_wait() {
    let shell = Shell::new().await;
    shell.write("handler", HANDLER);
    shell.write("steady", STEADY);
    let mut clients = vec![
        shell.start("ordo work --stage check --concurrency 1 --exec 'sh handler'"),
        shell.start("ordo work --stage alone --exec 'sh handler'"),
        shell.start("ordo work --stage shipper --exec 'sh handler'"),
    ];
    let cluster = shell.nodes.cluster().unwrap();
    let router = cluster.worker().stage_sync("route", |assignment| {
        Outcome::complete().for_destinations([str::from_utf8(assignment.payload()).unwrap()])
    });
    let _router = router.start().unwrap();
    for (name, options, messages, _) in WAITS {
        let lab = if options.contains("--destination") {
            ""
        } else {
            "--destination lab"
        };
        shell
            .ok(&format!("ordo interface create {name} {options} {lab}"))
            .await;
        if name == "operator-hold" {
            shell
                .ok("ordo delivery hold operator-hold --destination lab --reason upgrade")
                .await;
            clients.push(shell.start("ordo consume operator-hold --destination other"));
        }
        shell
            .ok(&format!(
                "printf '%s\\n' {messages} | ordo produce {name} --key P1"
            ))
            .await;
        if name != "no-consumer" {
            clients.push(shell.start(&format!(
                "ordo consume {name} --destination lab --receiver {name} --exec 'sh handler'"
            )));
        }
    }
    shell.ok("ordo interface pause paused").await;
    for (name, _, _, kind) in WAITS {
        shell
            .until(&format!(
                "ordo status --prefix {name} -o json | grep -qw {kind}"
            ))
            .await;
    }
    for (name, ..) in WAITS {
        let file = format!("{}/data/waits/{name}.txt", env!("CARGO_MANIFEST_DIR"));
        let mut shown = side_by_side(&shell, name).await;
        if std::env::var_os("ORDO_TEST_RECORD").is_some() {
            std::fs::write(&file, &shown).unwrap();
        }
        let recorded = std::fs::read_to_string(&file).unwrap();
        // A retry under way changes the explanation for a moment.
        let began = Instant::now();
        while shown != recorded && began.elapsed() < PATIENCE {
            shown = side_by_side(&shell, name).await;
        }
        assert!(shown == recorded, "{file} differs from:\n{shown}");
    }
}
