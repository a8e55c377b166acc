//! `ordo apply`, `ordo interface export`, and changes to many interfaces.

use crate::support::shell::Shell;

const LABS: &str = r#"
[template.lab]
destinations = ["lis"]
expect_every = "30m"

[[interface]]
name = "lab/a"
template = "lab"

[[interface]]
name = "lab/b"
template = "lab"
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_file_declares_interfaces_and_a_prefix_changes_many() {
    let shell = Shell::new().await;
    shell.write("labs.toml", LABS);
    shell.write("b.csv", "Name;Window\r\nlab/b;5\r\n");
    shell.write("wrong.csv", "name,window\nlab/c,1\nlab/d,1.000\n");
    shell.write("none.csv", "name\n");
    for (line, status, part) in [
        ("interface create rad", 0, "rad"),
        ("apply wrong.csv", 2, "line 3, column window"),
        ("apply none.csv --prune", 2, "declares no interfaces"),
        ("apply labs.toml --check", 0, "expect_every = 30m"),
        ("apply labs.toml --dry-run", 0, "2 to create;"),
        ("apply labs.toml", 0, "+ create 2 interfaces: lab/a, lab/b"),
        ("apply labs.toml", 0, "nothing to change: 2 unchanged"),
        ("interface show lab/a", 0, "expects a message every 30m"),
        (
            "interface export | ordo apply -",
            0,
            "nothing to change: 3 unchanged",
        ),
        (
            "interface export --format csv | ordo apply - --format csv",
            0,
            "nothing to change: 3 unchanged",
        ),
        ("interface pause --prefix ''", 2, "--prefix"),
        (
            "interface pause --prefix x",
            3,
            "no interface name starts with",
        ),
        ("interface pause --prefix lab/ --dry-run", 0, "2 to update;"),
        ("interface pause --prefix lab/", 0, "2 updated"),
        ("apply labs.toml", 0, "nothing to change"),
        ("interface resume --all", 0, "2 updated, 1 unchanged"),
        (
            "interface update --all --destination lis,max_in_flight=1 --dry-run",
            4,
            "cannot update rad",
        ),
        (
            "interface update --all --destination lis,max_in_flight=1",
            1,
            "cannot update rad",
        ),
        ("interface export --prefix lab/", 0, "max_in_flight = 1"),
    ] {
        shell.says(&format!("ordo {line}"), status, part).await;
    }

    shell
        .ok("echo one | ordo produce lab/a && ordo interface drain lab/a")
        .await;
    assert!(shell.json("ordo interface show lab/a").await["last_accepted_ms"].as_u64() > Some(0));
    let prune = "ordo apply b.csv --prefix lab/ --prune";
    shell
        .ok("ordo interface update lab/a --managed-by jms-bridge")
        .await;
    shell
        .says(
            &format!("{prune} --dry-run"),
            0,
            "lab/a: a program needs it",
        )
        .await;
    shell
        .ok("ordo interface update lab/a --no-managed-by")
        .await;
    shell.says(prune, 4, "cannot delete lab/a").await;
    assert_eq!(
        shell.json("ordo interface show lab/b").await["window"],
        100_000
    );
    shell
        .says(&format!("{prune} --discard"), 0, "1 updated, 1 deleted")
        .await;
    let left = shell.json("ordo interface list").await;
    assert_eq!(
        (&left[0]["window"], &left[0]["silence_ms"]),
        (&5.into(), &0.into())
    );
    assert_eq!(left[1]["name"], "rad");
}

#[tokio::test(flavor = "multi_thread")]
async fn kept_payloads_are_deleted_only_on_request_and_with_a_warning() {
    let shell = Shell::new().await;
    shell.write("omits.csv", "name,expect_every\na,1h\nnew,\n");
    shell.write("short.csv", "name,keep_payload,keep_records\na,2d,30d\n");
    shell
        .ok("ordo interface create a --keep-payload 30d && echo order | ordo produce a && ordo consume a --count 1")
        .await;
    let shortened = "warning: a: keep_payload 30d → 2d deletes the payloads";
    for (line, status, part) in [
        ("apply omits.csv --dry-run", 4, "--reset-omitted"),
        (
            "apply omits.csv --discard",
            4,
            "keep_payload 30d → 1d deletes the payloads",
        ),
        ("interface show new", 3, "unknown"),
        ("apply short.csv --dry-run", 0, shortened),
        (
            "interface update a --keep-payload 2d --dry-run",
            0,
            shortened,
        ),
        ("interface update a --keep-payload 2d", 0, shortened),
        (
            "interface update a --keep-payload 60d",
            0,
            "records are now kept for 60d",
        ),
        ("message read a 1", 0, "order"),
        (
            "apply omits.csv --reset-omitted",
            0,
            "warning: a: keep_records 60d → 7d deletes",
        ),
        ("message read a 1", 0, "order"),
        (
            "interface update a --keep-payload 0",
            0,
            "deletes all kept payloads",
        ),
        ("message read a 1", 3, "no longer kept"),
    ] {
        shell.says(&format!("ordo {line}"), status, part).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_large_toml_file_is_read_in_little_memory() {
    let shell = Shell::new().await;
    let stages = ["a", "b", "c", "d", "e", "f", "g", "h"]
        .map(|name| format!("{{ name = '{name}', max_attempts = 5, lease_ms = 20000 }}"))
        .join(", ");
    let table = |number| format!("[[interface]]\nname = 'i{number}'\nstages = [{stages}]\n");
    shell.write("site.toml", &(0..25_000).map(table).collect::<String>());
    let check = "ulimit -d 500000; ordo apply site.toml --check";
    assert_eq!(shell.ok(check).await.lines().count(), 25_001);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_several_pages_is_one_table_or_one_array() {
    let shell = Shell::new().await;
    let names: Vec<_> = (1_000..=2_000)
        .map(|number| format!("in/{number}"))
        .collect();
    let tables = names
        .iter()
        .map(|name| format!("[[interface]]\nname = '{name}'\n"));
    shell.write("many.toml", &tables.collect::<String>());
    shell.ok("ordo apply many.toml").await;
    for list in ["ordo interface list", "ordo interface list --state healthy"] {
        let table = shell.ok(list).await;
        let rows = table.lines().skip(1);
        assert!(rows.map(|row| row.split(' ').next().unwrap()).eq(&names));
        let array = shell.json(list).await;
        assert_eq!(array.as_array().unwrap().len(), names.len());
    }
}
