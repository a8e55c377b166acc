//! The examples of the help pages work, one after the other.

use crate::support::shell::Shell;

const EXAMPLES: &str = include_str!("../../../../crates/cli/src/help/examples.txt");

/// Rejects the orders 17 and 18 once each.
const VALIDATE: &str = "#!/bin/sh
case $ORDO_SEQUENCE in 17 | 18) if mkdir seen$ORDO_SEQUENCE; then echo unknown code >&2; exit 65; fi ;; esac
";

/// Beginnings of examples, and the commands that must succeed before them.
const CONDITIONS: [(&str, &str); 7] = [
    ("ordo status --check", "ordo status --check"),
    (
        "ordo interface list",
        "ordo interface list --sort backlog | grep results",
    ),
    ("ordo held", "ordo held | grep 'LAB 17'"),
    ("ordo resolve LAB 18", "ordo held | grep 'LAB 18'"),
    (
        "ordo dlq list",
        "ordo interface show LAB -o json | grep '\"watermark\": *20'",
    ),
    (
        "ordo message show",
        "ordo message list LAB --outcome delivered | grep 'copy of #18'",
    ),
    (
        "ordo resend LAB 20",
        "ordo message list LAB --outcome delivered | grep 'copy of #17'",
    ),
];

/// Parts of examples, and what they must print.
const OUTPUTS: [(&str, &str); 5] = [
    ("interface list", "ward3/results"),
    ("ordo why", "validate"),
    ("dlq list", "unknown code"),
    ("--count 20", "order 19\norder 20\n"),
    ("message show", "unknown code"),
];

fn order(id: u32) -> String {
    format!("MSH|^~\\&|WARD|H|LAB|H|20260105||ORM^O01|{id}|P|2.5\rPID|||12345\r")
}

#[tokio::test(flavor = "multi_thread")]
async fn every_example_is_on_its_page_and_runs() {
    let shell = Shell::new().await;
    shell.says("USER=someone ordo", 2, "Repair commands:").await;
    shell.write("interfaces.toml", "[[interface]]\nname = 'ward3/results'\n");
    shell.write("corrected.hl7", &order(99));
    shell.write("validate.sh", VALIDATE);
    shell.ok("chmod +x validate.sh && mkdir orders").await;
    shell.ok("ordo token generate --out my.token").await;
    for id in 1..=20 {
        shell.write(&format!("orders/{id:02}.hl7"), &order(id));
    }

    let mut running = Vec::new();
    for example in EXAMPLES.lines() {
        let command = example
            .rsplit("| ")
            .next()
            .unwrap()
            .split(" >")
            .next()
            .unwrap();
        shell
            .says(&format!("COLUMNS=40 {command} --help"), 0, example)
            .await;
        if let Some((_, condition)) = CONDITIONS.iter().find(|it| example.starts_with(it.0)) {
            shell.until(condition).await;
        }
        if example.contains("--exec") || example.contains("--dir received") {
            running.push(shell.start(example));
        } else if example.contains("access grant") {
            // This cluster has no admin.
            shell.says(example, 6, "").await;
        } else {
            let output = OUTPUTS.iter().find(|it| example.contains(it.0));
            shell.says(example, 0, output.map_or("", |it| it.1)).await;
        }
    }

    // The waiting orders have moved behind the redrive. The resend and the correction follow them.
    shell.until("grep -r '|99|' received").await;
    let expected: String = (1..=20).chain([17, 99]).map(order).collect();
    assert_eq!(shell.ok("cat received/*").await, expected);
}
