//! `ordo interface update` changes what is named, and says what it removes.

use crate::support::shell::Shell;
use ordo_client::Outcome;

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_are_not_named_stay_and_removals_are_printed() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create I --stage check,max_attempts=10 --stage enrich --destination lab,on_failure=halt").await;
    shell
        .ok("ordo interface update I --destination lab,max_attempts=5 --payload-max 2MiB")
        .await;
    let shown = shell
        .json("ordo interface update I --stage check,lease_ms=1.5m")
        .await;
    let check = &shown["stages"][0];
    let lab = &shown["destinations"][0];
    assert_eq!(
        (&check["max_attempts"], &check["lease_ms"]),
        (&10.into(), &90_000.into())
    );
    assert_eq!(
        (&lab["on_failure"], &lab["max_attempts"]),
        (&"halt".into(), &5.into())
    );
    assert_eq!(shown["stages"][1]["name"], "enrich");
    assert_eq!(shown["payload_bytes_max"], 2 << 20);

    for (options, status, part) in [
        ("--stage check", 0, "removed stage enrich"),
        ("--add-stage route", 0, "check: 10 attempts"),
        ("--add-stage route", 4, "already exists"),
        ("--remove-stage rout", 3, "no stage \"rout\""),
        ("--remove-stage route", 0, "removed stage route"),
        ("--remove-destination lab", 2, "needs a destination"),
        ("--discard", 2, "removes no destination"),
        ("--payload-max 0", 2, "more than 0"),
        ("--stage check", 0, "nothing changed"),
    ] {
        shell
            .says(&format!("ordo interface update I {options}"), status, part)
            .await;
    }
    assert_eq!(
        shell.json("ordo interface update I --pause").await["paused"],
        true
    );
    assert_eq!(
        shell.json("ordo interface update I --resume").await["paused"],
        false
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_laboratory_is_retired_with_discard_while_the_others_have_messages_and_dead_letters() {
    let shell = Shell::new().await;
    for ward in ["in/a", "in/b"] {
        shell.ok(&format!("ordo interface create {ward} --destination his --destination old --destination lab --keep-payload 1d &&
            seq 3 | ordo produce {ward}")).await;
    }
    shell
        .ok("ordo consume in/a --destination lab --count 1 --exec 'grep -q 1 && exit 65; exit 0'")
        .await;
    let _connected = shell.start("ordo consume in/b --destination lab --exec 'xargs >>got'");
    shell.until("grep -q 3 got").await;

    shell
        .says(
            "ordo interface update in/a --remove-destination old",
            4,
            "--discard",
        )
        .await;
    shell
        .ok("ordo interface update --prefix in/ --remove-destination old --discard")
        .await;
    let shown = shell.json("ordo interface show in/a").await;
    let destinations = shown["destinations"].as_array().unwrap().iter();
    let names: Vec<_> = destinations
        .map(|it| it["name"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["his", "lab"]);

    shell
        .ok("ordo dlq redrive in/a 1 --out-of-order && ordo resend in/a 2 --destination lab --out-of-order")
        .await;
    shell
        .ok("echo next | ordo produce in/a && echo next | ordo produce in/b")
        .await;
    for (destination, expected) in [("his", "1\n2\n3\nnext\n"), ("lab", "3\n1\n2\nnext\n")] {
        let consume = format!("ordo consume in/a --destination {destination} --count 4");
        assert_eq!(shell.ok(&consume).await, expected, "{destination}");
    }
    shell.until("grep -q next got").await;
    assert_eq!(shell.read("got"), "1\n2\n3\nnext\n");
    shell
        .says(
            "ordo interface update in/b --remove-destination his --discard",
            0,
            "removed destination his",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_message_for_a_retired_laboratory_is_routed_anew_as_the_status_says() {
    let shell = Shell::new().await;
    let cluster = shell.nodes.cluster().unwrap();
    let route_to = |destination: &'static str| {
        let route = move |_| Outcome::complete().for_destinations([destination]);
        cluster.worker().stage_sync("route", route).start().unwrap()
    };
    shell
        .ok("ordo interface create in/a --safe --stage route --stage last --destination old --destination lab &&
            echo order | ordo produce in/a --key KEY")
        .await;
    let router = route_to("old");
    shell.until("ordo why in/a | grep -w 'stage last'").await;
    router.drain().await.unwrap();
    shell
        .ok("ordo interface update in/a --remove-destination old")
        .await;

    let _router = route_to("lab");
    let _last = shell.start("ordo work --stage last --exec cat");
    shell
        .until("ordo status | grep -e '--from-original.*`ordo resolve edit` for a held key'")
        .await;
    shell
        .ok("ordo resolve in/a edit --key KEY --from-original")
        .await;
    let _receiver = shell.start("ordo consume in/a --destination lab --exec 'xargs >>got'");
    shell.until("grep -qx order got").await;
    shell
        .until("ordo status | grep 'Nothing needs attention'")
        .await;
}
