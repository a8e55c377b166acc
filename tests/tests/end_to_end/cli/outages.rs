//! `ordo status` tells an outage from bad messages, and the commands that it prints get the right ones to the receiver.

use ordo_tests::eventually;
use serde_json::Value;
use tokio::process::Child;

use crate::support::shell::Shell;

/// A stage or a receiver. It appends what it accepts to the file that its argument names.
const HANDLER: &str = r#"read -r order
case $order in
    invalid*) echo no test code >&2; exit 65 ;;
    misjudged) echo wrong type >&2; exit 69 ;;
esac
if [ -e broken ] && [ "$order" = crash ]; then echo KeyError >&2; exit 1; fi
if [ -e broken ]; then echo KeyError >&2; exit 65; fi
echo "$order" >>"$1"
echo "$order"
"#;

#[derive(Clone, Copy, PartialEq)]
enum Place {
    Stage,
    Destination,
}

/// Creates interfaces that share the handler in one place. What arrives is in a file with the interface's name.
async fn site(place: Place, interfaces: &[(&str, &str)]) -> (Shell, Vec<Child>) {
    let shell = Shell::new().await;
    shell.write("handler", HANDLER);
    let mut clients = Vec::new();
    for (name, options) in interfaces {
        let (stage, receiver) = match place {
            Place::Stage => ("--stage check", "xargs >>"),
            Place::Destination => ("", "sh handler "),
        };
        shell
            .ok(&format!(
                "touch {name} && ordo interface create {name} {stage} {options}"
            ))
            .await;
        clients.push(shell.start(&format!(
            "ordo consume {name} --receiver lis --exec '{receiver}{name}'"
        )));
    }
    if place == Place::Stage {
        clients.push(
            shell.start("ordo work --stage check --concurrency 1 --exec 'sh handler /dev/null'"),
        );
    }
    (shell, clients)
}

/// Waits until a problem has this kind and count, and no other is critical, except for the holds that an outage has caused.
async fn problem(shell: &Shell, kind: &str, count: u64) -> Value {
    eventually(kind, async || {
        let status = shell.json("ordo status").await;
        let problems = status["problems"].as_array().unwrap();
        let found = problems
            .iter()
            .find(|problem| problem["kind"] == kind && problem["count"] == count)?;
        let is_alone = problems.iter().all(|problem| {
            let is_symptom = problem["in_outage"]["interfaces"] == problem["interfaces"];
            problem == found
                || problem["severity"] != "critical"
                || (is_symptom && problem["interfaces"] != 0)
        });
        is_alone.then(|| found.clone())
    })
    .await
}

fn command<'a>(problem: &'a Value, word: &str) -> &'a str {
    let remedies = problem["commands"].as_array().unwrap().iter();
    let mut commands = remedies.map(|remedy| remedy["command"].as_str().unwrap());
    commands
        .find(|command| command.contains(word))
        .unwrap_or_else(|| panic!("no {word} in {problem}"))
}

/// Sends one more message, and returns everything that has arrived before it.
async fn received(shell: &Shell, name: &str) -> String {
    shell
        .ok(&format!("echo end | ordo produce {name} --key end"))
        .await;
    shell.until(&format!("grep -q end {name}")).await;
    shell
        .read(name)
        .replace("end\n", "")
        .trim()
        .replace('\n', " ")
}

async fn one_command_sends_the_casualties(place: Place, halts: &str) {
    let interfaces = [
        ("keyed", "--hold-key"),
        ("plain", "--keep-payload 1d"),
        ("halting", halts),
    ];
    let (shell, _clients) = site(place, &interfaces).await;
    shell.ok("echo invalid | ordo produce keyed --key X").await;
    problem(&shell, "keys_held", 1).await;
    shell.ok("echo 0 | ordo produce keyed --key Y").await;
    shell.until("grep -q 0 keyed").await;

    shell
        .ok("touch broken; for n in 1 2 3 4 5 6; do echo $n | ordo produce plain --key $n; done")
        .await;
    shell
        .ok("echo 1 | ordo produce keyed --key 1 && seq 3 | ordo produce halting --key 1")
        .await;
    let outage = problem(&shell, "dependency_failing", 10).await;
    let sentence = outage["sentence"].as_str().unwrap();
    let name = if place == Place::Stage {
        "stage check"
    } else {
        "receiver lis"
    };
    assert!(
        sentence.starts_with(name) && sentence.contains("KeyError"),
        "{sentence}"
    );
    let listed = shell.json(command(&outage, "held")).await;
    assert_eq!(listed.as_array().unwrap().len(), 10, "{listed}");
    // The JSON counts the outage's messages by their reason too, but only the outage has commands for them.
    let dead_letters =
        "ordo status | grep -v 'interfaces (' | grep -c -e 'dead letter.*KeyError' -e 'held key'";
    assert_eq!(shell.ok(dead_letters).await.trim(), "1");
    let status = shell.json("ordo status").await;
    let problems = status["problems"].as_array().unwrap().iter();
    let mut keys = problems.filter(|it| it["kind"] == "keys_held" && it["in_outage"]["count"] == 1);
    let skip = format!("ordo resolve --problem {} skip", keys.next().unwrap()["id"]);
    shell.says(&skip, 3, "began in an outage").await;
    let retry = command(&outage, "retry");
    shell
        .says(
            &retry.replace("retry", "bypass"),
            3,
            "waits for a circuit breaker",
        )
        .await;

    shell.ok("rm broken; for name in keyed plain halting; do echo cancel | ordo produce $name --key 1; done").await;
    shell.until("grep -q cancel plain").await;
    shell
        .says(&format!("{retry} --dry-run"), 0, "would retry 10")
        .await;
    shell
        .says(retry, 0, "retried 10 of 10 failed messages")
        .await;
    assert_eq!(received(&shell, "keyed").await, "0 1 cancel");
    assert_eq!(received(&shell, "plain").await, "cancel 1 2 3 4 5 6 cancel");
    assert_eq!(received(&shell, "halting").await, "1 2 3 cancel");
    shell.says(retry, 3, "may be resolved already").await;
    let held = shell.json("ordo held").await;
    assert_eq!(
        (held.as_array().unwrap().len(), &held[0]["sequence"]),
        (1, &1.into()),
        "{held}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_sends_the_holds_and_dead_letters_of_an_outage_in_order() {
    tokio::join!(
        one_command_sends_the_casualties(Place::Stage, "--halt-after-failures 3"),
        one_command_sends_the_casualties(
            Place::Destination,
            "--destination default,halt_after_failures=3"
        ),
    );
}

async fn final_rejections_are_sent_or_dismissed(place: Place) {
    let settings = "on_reject=final,max_attempts=1";
    let options = match place {
        Place::Stage => "--keep-payload 1d --keep-original --hold-key".to_owned(),
        Place::Destination => format!(
            "--keep-payload 1d --keep-original --destination default,on_failure=hold-key,{settings}"
        ),
    };
    let names = ["only", "mixed", "invalid"];
    let (shell, _clients) = site(place, &names.map(|name| (name, options.as_str()))).await;
    if place == Place::Stage {
        for name in names {
            let update = format!("ordo interface update {name} --stage check,{settings}");
            shell.ok(&update).await;
        }
    }
    // This producer awaits no verdict, so every rejection is left to the operator.
    let producer = shell.nodes.cluster().unwrap().producer().start().unwrap();
    let send = async |name: &str, payload: &'static str, key: &'static str| {
        let message = ordo_client::Message::new(payload).with_key(key);
        producer.send(name, message).await.unwrap();
    };
    shell.ok("touch broken").await;
    for order in ["1", "2", "3", "4"] {
        send("only", order, order).await;
        send("invalid", order, order).await;
    }
    // The message that crashes has to be the tenth failure, which begins the outage.
    for name in ["only", "invalid"] {
        let has_rejections = format!("ordo interface show {name} | grep '4 skipped'");
        shell.until(&has_rejections).await;
    }
    for (payload, key) in [("1", "A"), ("crash", "B"), ("3", "C"), ("4", "A")] {
        send("mixed", payload, key).await;
    }
    let outage = problem(&shell, "dependency_failing", 12).await;
    assert_eq!(outage["final_rejections"], 11, "{outage}");
    let listed = shell.json(command(&outage, "held")).await;
    assert_eq!(listed.as_array().unwrap().len(), 12, "{listed}");
    assert_eq!(listed[0]["final_rejection"], true, "{listed}");

    shell.ok("rm broken").await;
    send("only", "cancel", "1").await;
    send("mixed", "cancel", "A").await;
    send("mixed", "parked", "B").await;
    shell
        .until("grep -q cancel only && grep -q cancel mixed")
        .await;
    let skip = command(&outage, "skip").replace("resolve", "resolve invalid");
    shell
        .says(&skip, 0, "dismissed 4 of 4 final rejections")
        .await;
    let (status, printed, warnings) = shell.run(command(&outage, "retry")).await;
    assert!(
        status == 0 && printed.contains("retried 8 of 8"),
        "{printed}{warnings}"
    );
    assert_eq!(received(&shell, "only").await, "cancel 1 2 3 4 cancel");
    assert_eq!(
        received(&shell, "mixed").await,
        "cancel 1 crash 3 4 cancel parked"
    );
    assert_eq!(received(&shell, "invalid").await, "");
    shell.until("ordo status --check").await;
    let shown = "final rejections (4 so far)";
    shell.says("ordo interface show only", 0, shown).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_final_rejections_of_an_outage_are_sent_in_order_with_its_dead_letters() {
    tokio::join!(
        final_rejections_are_sent_or_dismissed(Place::Stage),
        final_rejections_are_sent_or_dismissed(Place::Destination)
    );
}

async fn bad_messages_fail_after_a_bypass(place: Place) {
    let (shell, _clients) = site(place, &[("ward", "--destination default,max_attempts=2")]).await;
    shell
        .ok("touch broken; yes crash | head -n 6 | ordo produce ward")
        .await;
    let outage = problem(&shell, "dependency_failing", 0).await;
    shell
        .says(command(&outage, "bypass"), 0, "for 1 of 1 queue")
        .await;
    problem(&shell, "dead_letters", 6).await;
    shell.ok("rm broken").await;
    assert_eq!(received(&shell, "ward").await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_wait_for_the_breaker_can_be_declared_bad() {
    tokio::join!(
        bad_messages_fail_after_a_bypass(Place::Stage),
        bad_messages_fail_after_a_bypass(Place::Destination)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn casualties_without_keys_are_sent_only_with_a_confirmed_plan() {
    let (shell, _clients) = site(Place::Stage, &[("ward", "")]).await;
    shell.ok("touch broken; seq 10 | ordo produce ward").await;
    let outage = problem(&shell, "dependency_failing", 10).await;
    shell.ok("rm broken").await;
    assert_eq!(received(&shell, "ward").await, "");

    // Without keys, nothing keeps the later message behind the casualties, so a script has to confirm the plan.
    let retry = command(&outage, "retry");
    shell.says(retry, 4, "nothing was sent").await;
    let plan = shell.json(&format!("{retry} --dry-run")).await;
    let confirmed = format!("{retry} --plan-id {}", plan["plan_id"].as_str().unwrap());
    shell.says(&confirmed, 0, "retried 10 of 10").await;
}

async fn a_suspect_is_skipped(place: Place, kind: &str) {
    let (shell, _clients) = site(place, &[("ward", ""), ("other", "")]).await;
    shell.ok("echo misjudged | ordo produce ward").await;
    shell.until("ordo why ward | grep 'wrong type'").await;
    received(&shell, "other").await;
    let suspect = problem(&shell, kind, 0).await;
    assert!(
        suspect["sentence"].as_str().unwrap().contains("message #1"),
        "{suspect}"
    );
    let skip = command(&suspect, "skip");
    assert!(!skip.contains("--turn"), "{skip}");
    shell.ok(skip).await;
    assert_eq!(received(&shell, "ward").await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_is_reported_unavailable_while_others_pass_can_be_skipped() {
    tokio::join!(
        a_suspect_is_skipped(Place::Stage, "message_suspends_stage"),
        a_suspect_is_skipped(Place::Destination, "message_suspends_destination"),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_preset_warns_that_it_does_not_cover_earlier_failures() {
    let (shell, _clients) = site(Place::Stage, &[("a", "")]).await;
    shell.ok("echo invalid | ordo produce a --key k").await;
    problem(&shell, "dead_letters", 1).await;
    shell
        .says("ordo interface update a --safe", 0, "can still overtake")
        .await;
}
