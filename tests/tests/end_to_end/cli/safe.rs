//! The defaults of an interface and the safe preset, as an option and in files.

use crate::support::shell::Shell;

/// The breaker, `on_failure`, `hold_key`, the hours for payloads and records, `keep_original`, and the destinations' policies.
async fn settings(shell: &Shell, name: &str) -> String {
    let shown = shell.json(&format!("ordo interface show {name}")).await;
    let fields =
        "breaker_failures on_failure hold_key keep_payload_hours keep_record_hours keep_original";
    let destinations = shown["destinations"].as_array().unwrap().iter();
    let values = fields
        .split(' ')
        .map(|field| &shown[field])
        .chain(destinations.map(|it| &it["on_failure"]));
    values
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(" ")
        .replace('"', "")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_option_yields_to_other_options_and_weakens_nothing() {
    let shell = Shell::new().await;
    #[rustfmt::skip]
    let steps = [
        ("a", "create a --safe", "5 skip true 168 168 true hold key"),
        ("a", "update a --add-destination x --add-destination y,on_failure=skip", "5 skip true 168 168 true hold key hold key skip"),
        ("a", "update a --window 9", "5 skip true 168 168 true hold key hold key skip"),
        ("a", "update --all --breaker-failures 0", "0 skip true 168 168 true hold key hold key skip"),
        ("a", "update --all --safe", "5 skip true 168 168 true hold key hold key hold key"),
        ("b", "create b --safe --breaker-failures 0 --hold-key=false --keep-payload 0 --keep-original=false", "0 skip false 0 168 false hold key"),
        ("c", "create c --safe --keep-records 2d --destination x,on_failure=skip", "5 skip true 48 48 true skip"),
        ("c", "update c --safe", "5 skip true 168 168 true hold key"),
        ("d", "create d --breaker-failures 9 --on-failure halt --keep-payload 30d --destination x,on_failure=halt", "9 halt false 720 720 true halt"),
        ("d", "update d --safe --add-destination y", "9 halt false 720 720 true halt hold key"),
    ];
    for (name, command, expected) in steps {
        shell.ok(&format!("ordo interface {command}")).await;
        assert_eq!(settings(&shell, name).await, expected, "{command}");
    }
    for (command, status, part) in [
        ("update d --safe", 0, "nothing changed"),
        ("show d", 0, "opens at 9 failing messages"),
        ("update d --breaker-failures 1", 2, "2 to 20"),
        (
            "update a --stage s --on-failure halt",
            0,
            "--hold-key=false",
        ),
    ] {
        shell
            .says(&format!("ordo interface {command}"), status, part)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_default_that_is_turned_off_stays_off() {
    let shell = Shell::new().await;
    #[rustfmt::skip]
    let steps = [
        ("a", "create a", "5 skip false 24 168 true skip", 3),
        ("b", "create b --keep-original=false --destination x,on_failure=halt", "5 skip false 24 168 false halt", 3),
        ("b", "update b --add-destination y", "5 skip false 24 168 false halt skip", 3),
        ("c", "create c --breaker-failures 0 --keep-payload 0 --destination x,max_losses=0", "0 skip false 0 168 false skip", 0),
        ("c", "update c --window 9", "0 skip false 0 168 false skip", 0),
        ("c", "update --all --window 10", "0 skip false 0 168 false skip", 0),
        ("c", "export > all.toml && ordo interface delete c && ordo apply all.toml", "0 skip false 0 168 false skip", 0),
        ("c", "update c --destination x,max_losses=default", "0 skip false 0 168 false skip", 3),
    ];
    for (name, command, expected, losses) in steps {
        shell.ok(&format!("ordo interface {command}")).await;
        assert_eq!(settings(&shell, name).await, expected, "{command}");
        let shown = shell.json(&format!("ordo interface show {name}")).await;
        assert_eq!(shown["destinations"][0]["max_losses"], losses, "{command}");
    }
    for (name, to) in [("a", "default"), ("c", "x")] {
        let pass = format!(
            "echo 1 | ordo produce {name} && ordo consume {name} --destination {to} --count 1"
        );
        shell.ok(&pass).await;
    }
    shell.ok("ordo resend a 1").await;
    shell
        .says("ordo resend c 1 --destination x", 3, "keep_payload")
        .await;

    shell.write("c.csv", "name,destinations\nc,x\n");
    shell.ok("ordo apply c.csv").await;
    assert_eq!(settings(&shell, "c").await, "5 skip false 24 168 true skip");
    shell.says("ordo apply c.csv", 0, "nothing to change").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_weakens_only_what_it_names() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create old --on-failure halt --keep-payload 30d --keep-ids 9d --destination x,on_failure=halt").await;
    shell.ok("echo 1 | ordo produce old").await;
    shell.write(
        "all.toml",
        r#"
        template.site = { safe = true, destinations = ["x", "y"] }
        interface = [
            { name = "old", template = "site" },
            { name = "new", template = "site", destination.y.on_failure = "skip" },
            { name = "plain", template = "site", safe = false },
        ]"#,
    );
    shell.write(
        "named.csv",
        "name,keep_payload,on_failure,destinations,Safe\nold,1d,skip,x y,yes\nnew,,halt,x y,yes\n",
    );
    #[rustfmt::skip]
    let steps = [
        ("all.toml", "5 halt false 720 720 true halt hold key", "5 skip true 168 168 true hold key skip"),
        ("named.csv", "5 skip true 24 720 true halt hold key", "5 halt false 168 168 true hold key hold key"),
    ];
    for (file, old, new) in steps {
        shell.ok(&format!("ordo apply {file}")).await;
        assert_eq!(settings(&shell, "old").await, old, "{file}");
        assert_eq!(settings(&shell, "new").await, new, "{file}");
        for again in [
            &format!("ordo apply {file}"),
            "ordo interface export | ordo apply -",
        ] {
            assert_eq!(
                shell.json(again).await["groups"],
                serde_json::json!([]),
                "{again}"
            );
        }
    }
    assert_eq!(
        settings(&shell, "plain").await,
        "5 skip false 24 168 true skip skip"
    );
    shell.write("wrong.csv", "name,safe\na,very\n");
    shell.says("ordo apply wrong.csv", 2, "very").await;
}
