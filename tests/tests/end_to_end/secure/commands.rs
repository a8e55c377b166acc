//! The commands for certificates, tokens, grants, contexts and the audit trail, as scripts use them.

use super::{DENIED, items, json_lines};
use crate::support::own_nodes::{alone, bench, in_directory, nothing_is_left, succeeds};
use crate::support::shell::Shell;
use ordo_tests::{PATIENCE, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_second_run_changes_nothing_and_overwrites_no_secret() {
    let shell = Shell::secure(1).await;
    shell.ok("ordo interface create LAB").await;
    for (command, file) in [
        ("cert init --dir pki --node 1=127.0.0.1", "pki/ca.key"),
        ("cert node 2 --dir pki --host 127.0.0.1", "pki/node-2.key"),
        ("cert client app --dir pki", "pki/app.key"),
        ("cert server lab --dir pki --host 127.0.0.1", "pki/lab.key"),
        ("token generate --out first.token", "first.token"),
        ("token create app --out app.token", "app.token"),
    ] {
        let line = format!("ordo {command}");
        let mode = format!("stat -c %a {file}");
        shell.ok(&line).await;
        let secret = shell.read(file);
        shell.says(&line, 4, "exist").await;
        assert_eq!(shell.read(file), secret, "{line}");
        assert_eq!(shell.ok(&mode).await, "600\n", "{line}");
    }
    shell.says("ordo token create app", 4, "app").await;
    for command in [
        "access grant token:app producer --prefix LAB",
        "access deny-certificate 0a:1b",
        "access allow-certificate 0a:1b",
        "token revoke app",
    ] {
        for changed in [true, false] {
            assert_eq!(
                shell.json(&format!("ordo {command}")).await["changed"],
                changed,
                "{command}"
            );
        }
    }
    let revoke = "ordo access revoke cert:app viewer --prefix LAB";
    shell
        .ok(&format!(
            "ordo access grant cert:app viewer --prefix LAB && {revoke}"
        ))
        .await;
    shell.says(revoke, 3, "cert:app").await;
    shell.ok("ordo audit retention 3650d").await;
    assert_eq!(
        shell.json("ordo audit retention 3650d").await["previous_days"],
        3650
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_arguments_and_scopes_that_match_nothing_are_refused() {
    let shell = Shell::secure(1).await;
    shell.ok("ordo interface create LAB --stage check").await;
    for command in [
        "cert init --dir pki",
        "cert init --dir '' --node 1=127.0.0.1",
        "cert init --dir pki --node 1=",
        "cert client '' --dir .",
        "cert server lab --dir . --host ''",
        "cert show ''",
        "token create ''",
        "token create app --valid-for ''",
        "token create app --out ''",
        "token revoke ''",
        "access grant '' viewer --all",
        "access grant app viewer --all",
        "access grant cert:app viewer",
        "access grant cert:app viewer --prefix ''",
        "access grant cert:app worker --all --stage ''",
        "access grant cert:app consumer --all --destination ''",
        "access revoke cert:admin admin --prefix ''",
        "access check '' viewer",
        "access deny-certificate ''",
        "access recover --data-dir ''",
        "audit retention ''",
        "audit export --cursor-file ''",
        "context add ''",
        "interface list --token-file ''",
        "interface list --ca ''",
    ] {
        let (status, output, errors) = shell.run(&format!("ordo {command}")).await;
        assert!(
            status == 2 && output.is_empty() && !errors.is_empty(),
            "{command}: {status}, {output}{errors}"
        );
    }
    for scope in [
        "viewer --prefix TYPO",
        "worker --prefix LAB --stage TYPO",
        "consumer --all --destination TYPO",
    ] {
        shell
            .says(
                &format!("ordo access grant cert:app {scope}"),
                3,
                "matches nothing",
            )
            .await;
    }
    assert!(items(&shell.json("ordo token list").await).is_empty());
    assert!(items(&shell.json("ordo access list cert:app").await["grants"]).is_empty());

    shell.ok("ordo access grant cert:app viewer --prefix RAD --allow-unmatched && ordo interface create RAD").await;
    shell
        .ok("ordo access check cert:app viewer --interface RAD")
        .await;
    shell
        .says(
            "ordo access check cert:app viewer --interface LAB",
            DENIED,
            "cert:app",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn contexts_are_private_and_no_command_shows_their_secrets_or_those_of_a_configuration() {
    let shell = Shell::secure(1).await;
    shell.token("viewer", &["viewer"]).await;
    let plain = "env -u ORDO_CLUSTER -u ORDO_CA -u ORDO_CERT -u ORDO_KEY_FILE ordo";
    let add = format!(
        "{plain} context add --cluster {} --ca ca.crt",
        shell.nodes.addresses()
    );
    let add_admin = format!("{add} admin --cert admin.crt --key-file admin.key");
    shell
        .ok(&format!(
            "{add_admin} && ORDO_TOKEN=$(cat viewer.token) {add} viewer"
        ))
        .await;
    shell.says(&add_admin, 4, "admin").await;
    assert_eq!(shell.ok("stat -c %a contexts.toml").await, "600\n");

    // The stored paths hold in any directory.
    let caller = async |options| {
        shell
            .json(&format!("cd / && {plain} cluster status {options}"))
            .await["caller"]
            .clone()
    };
    assert_eq!(caller("").await, "cert:admin");
    shell.ok("ordo context use viewer").await;
    assert_eq!(caller("").await, "token:viewer");
    assert_eq!(caller("--context admin").await, "cert:admin");
    shell.says("ordo context use typo", 3, "typo").await;

    let token = shell.read("viewer.token");
    let key = shell.read("node-1.key");
    let check = "ordo config check --config node1.toml";
    for (line, expected) in [
        ("ordo context list".to_owned(), 0),
        (
            format!("ORDO_ACCESS__ADMIN_TOKEN_FILE=viewer.token {check}"),
            0,
        ),
        (
            format!("ORDO_ACCESS__ADMIN_TOKEN_FILE=$(cat viewer.token) {check}"),
            2,
        ),
        (format!("ORDO_TLS__KEY=$(cat node-1.key) {check}"), 2),
    ] {
        for format in ["table", "json"] {
            let (status, output, errors) = shell.run(&format!("{line} -o {format}")).await;
            let said = output + &errors;
            assert_eq!(status, expected, "{line}: {said}");
            assert!(
                !said.contains(token.trim()) && !said.contains(key.lines().nth(1).unwrap()),
                "{line}: {said}"
            );
        }
    }

    shell
        .says(
            &format!("chmod 644 contexts.toml && {plain} cluster status"),
            2,
            "contexts.toml",
        )
        .await;
    shell
        .ok("chmod 600 contexts.toml && ordo context remove viewer")
        .await;
    shell.says("ordo context remove viewer", 3, "viewer").await;
    assert!(!shell.read("contexts.toml").contains(token.trim()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_followed_export_waits_for_a_late_token() {
    let shell = Shell::secure(1).await;
    shell.token("siem", &["reader"]).await;
    let export = "ordo audit export --follow --timeout 2s --token-file siem.token >rows 2>log";
    let _exporter = shell.start(export);
    shell.until("[ -s rows ]").await;
    shell
        .ok("ordo token create short --valid-for 1s --out short")
        .await;
    shell.ok("ordo access grant token:short reader --all").await;
    shell
        .ok("mv short siem.token && ordo token revoke siem")
        .await;
    shell.until("grep 'waiting: .*expired' log").await;
    shell.token("renewed", &["reader"]).await;
    shell.ok("mv renewed.token siem.token").await;
    shell.until("grep renewed rows").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_followed_export_has_every_row_once_across_restarts_of_the_node_and_of_itself() {
    let mut shell = Shell::secure(1).await;
    shell.token("siem", &["reader"]).await;
    shell.write("rows", "");
    let export = "ordo audit export --follow --cursor-file cursor --token-file siem.token >>rows";
    let create_and_wait = async |shell: &Shell, name: &str| {
        shell
            .ok(&format!("ordo interface create {name} --actor mallory"))
            .await;
        let row = eventually("the row in the export", async || {
            json_lines(&shell.read("rows"))
                .into_iter()
                .find(|row| row["interface"] == name)
        })
        .await;
        assert_eq!(row["actor"], "cert:admin");
        shell
            .until(&format!("[ $(cat cursor) -ge {} ]", row["cursor"]))
            .await;
    };
    let mut exporter = shell.start(export);
    create_and_wait(&shell, "first").await;
    shell.nodes.nodes[0].kill().unwrap();
    shell.nodes.nodes[0].start().unwrap();
    shell.nodes.leader().await;
    create_and_wait(&shell, "second").await;
    shell
        .ok(&format!("kill -TERM {}", exporter.id().unwrap()))
        .await;
    assert!(
        tokio::time::timeout(PATIENCE, exporter.wait())
            .await
            .unwrap()
            .unwrap()
            .success()
    );

    shell.ok("ordo interface create meanwhile").await;
    let _exporter = shell.start(export);
    create_and_wait(&shell, "third").await;
    let exported = json_lines(&shell.read("rows"));
    assert_eq!(exported, shell.audit_rows().await[..exported.len()]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_secure_demo_ends_well_and_leaves_nothing_behind() {
    let _alone = alone().await;
    let directory = tempfile::tempdir().unwrap();
    let args = ["demo", "--secure", "--messages", "60", "--rate", "20"];
    let mut demo = in_directory(directory.path(), &args);
    demo.env("ORDO_CONTEXTS", directory.path().join("contexts.toml"));
    let (output, errors) = succeeds(&mut demo, 3 * PATIENCE).await;
    let said = output + &errors;
    for part in [
        "without credentials is refused",
        "ordo token revoke",
        "gets SIGKILL",
        "the laboratories and Ordo agree",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
    nothing_is_left(directory.path()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_benchmark_verifies_its_deliveries_over_tls() {
    let _alone = alone().await;
    let directory = tempfile::tempdir().unwrap();
    let args = [
        "--tls",
        "--pairs",
        "1",
        "--messages",
        "500",
        "--interfaces",
        "5",
    ];
    let report = bench(directory.path(), &args).await;
    assert_eq!(report["ok"], true, "{report}");
    nothing_is_left(directory.path()).await;
}
