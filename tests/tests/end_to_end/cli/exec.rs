//! The life of programs that `--exec` runs.

use crate::support::shell::Shell;

/// Succeeds once every process in the file `pids` has ended.
const GONE: &str =
    "for pid in $(cat pids); do ! grep -s 'State:.[^Z]' /proc/$pid/status || exit 1; done";

#[tokio::test(flavor = "multi_thread")]
async fn a_program_and_its_children_end_with_a_worker_or_consumer_that_is_killed() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create W --stage s && echo x | ordo produce W")
        .await;
    shell
        .ok("ordo interface create C && echo x | ordo produce C")
        .await;
    for command in ["work --stage s", "consume C"] {
        let program = "sleep 1000 & echo $$ $! >pids; wait";
        let mut running = shell.start(&format!("ordo {command} --exec '{program}'"));
        shell.until("test -s pids").await;
        running.kill().await.unwrap();
        shell.until(GONE).await;
        shell.ok("rm pids").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_exit_status_decides_and_a_background_process_ends_with_the_consumer() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create I && echo x | ordo produce I")
        .await;
    let consume = "ordo consume I --count 1 --exec 'sleep 1000 & echo $! >>pids'";
    shell.says(consume, 0, "killing background processes").await;
    assert_eq!(shell.ok("cat pids").await.lines().count(), 1);
    shell.until(GONE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_lets_the_program_finish_and_a_second_one_counts_a_repeat() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create I && seq 2 | ordo produce I")
        .await;
    // Two signals at one moment, as `timeout` sends them, count as one.
    let stopping = "cat >>seen; for name in STOP TERM INT CONT; do kill -s $name $PPID; done; \
                    until grep -q stopping errors; do sleep 0.01; done";
    shell
        .ok(&format!(
            "ordo consume I --exec '{stopping}; echo end >>seen' 2>errors"
        ))
        .await;
    assert_eq!(shell.ok("cat seen").await, "1end\n");
    let destination = &shell.json("ordo interface show I").await["destinations"][0];
    assert_eq!(
        (&destination["checkpoint"], &destination["repeats"]),
        (&1.into(), &0.into())
    );

    let twice = format!("ordo consume I --exec '{stopping}; kill $PPID; sleep 1000' 2>errors");
    assert_eq!(shell.run(&twice).await.0, 1);
    let destination = &shell.json("ordo interface show I").await["destinations"][0];
    assert_eq!(
        (&destination["checkpoint"], &destination["repeats"]),
        (&1.into(), &1.into())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_ends_because_its_worker_or_consumer_is_stopped_counts_no_attempt() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create I --stage s,max_attempts=1 --destination default,max_attempts=1 && seq 2 | ordo produce I")
        .await;
    let stop = "kill $PPID; until grep -qE \"draining|stopping\" errors; do sleep 0.01; done";
    let both_run = "touch $ORDO_SEQUENCE; until test -e 1 -a -e 2; do sleep 0.01; done";
    let first_only = "test $ORDO_SEQUENCE = 1 || { until grep -q draining errors; do sleep 0.01; done; exit 1; }";
    shell
        .ok(&format!(
            "ORDO_LOG=info ordo work --stage s --exec '{both_run}; {first_only}; {stop}; kill $$' 2>errors"
        ))
        .await;
    let _worker = shell.start("ordo work --stage s --exec true");
    shell
        .ok(&format!(
            "ordo consume I --exec '{stop}; exit 143' 2>errors"
        ))
        .await;
    let marked =
        "ordo consume I --count 1 --exec 'echo $(cat) $ORDO_REPEATS >got' >/dev/null && cat got";
    assert_eq!(shell.ok(marked).await, "1 1\n");
    let second = shell.json("ordo consume I --count 1").await;
    assert!(
        second["payload"] == "2" && second["repeats"].is_u64(),
        "{second}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_reads_headers_and_the_items_of_an_order() {
    let shell = Shell::new().await;
    let order = "I 67e55044-10b1-426f-9247-bb680e5fe0c8";
    shell
        .ok("ordo interface create I && printf soup >a && printf bread >b")
        .await;
    shell
        .ok(&format!(
            "ordo order begin {order} && ordo order add {order} first=a ../second=b"
        ))
        .await;
    shell
        .ok(&format!(
            "ordo order finish {order} --items 2 --header table-no=7"
        ))
        .await;
    assert_eq!(shell.run(&format!("ordo order abandon {order}")).await.0, 4);
    shell
        .ok("ordo consume I --count 1 --exec 'echo $ORDO_HEADER_TABLE_NO >table; cat >order'")
        .await;
    assert_eq!(shell.ok("cat table").await, "7\n");
    assert_eq!(
        shell.ok("ordo order unpack --item first <order").await,
        "soup"
    );
    let files = shell
        .ok("ordo order unpack --dir items <order && cat items/*")
        .await;
    assert_eq!(files, "00001 first\n00002 ../second\nsoupbread");
    let lines = shell.ok("ordo order unpack <order").await;
    assert!(
        lines.starts_with("{\"key\":\"first\",\"payload\":\"soup\"}\n"),
        "{lines}"
    );
    shell
        .says("ordo order unpack --item third <order", 3, "no item")
        .await;
    shell
        .says("echo hello | ordo order unpack", 1, "not an order")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_defer_line_is_understood_or_reported_and_a_deferred_message_can_be_run_now() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create I --stage s,max_attempts=1")
        .await;
    shell
        .ok(r"printf 'defer 900\ndefer 1.5H\n' | ordo produce I")
        .await;
    let _worker = shell.start(
        "ordo work --stage s,typo --exec 'test $ORDO_DEFERRALS = 1 || { cat; exit 75; }' 2>errors",
    );
    shell
        .until("ordo dlq list I | grep 'invalid .defer. line.*no unit'")
        .await;
    shell
        .until("grep 'no interface has stage typo' errors")
        .await;
    shell
        .until("ordo why I | grep 'ordo resolve I 2 retry'")
        .await;
    shell.ok("ordo resolve I 2 retry").await;
    assert_eq!(shell.ok("ordo consume I --count 2").await, "defer 1.5H\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_fails_is_taken_neither_for_a_filter_nor_for_a_success() {
    let shell = crate::support::shell::Shell::new().await;
    shell
        .ok("ordo interface create orders --stage book && seq 2 | ordo produce orders")
        .await;
    let _worker = shell.start("ordo work --stage book --exec 'grep 2 || exit 77'");
    assert_eq!(shell.ok("ordo consume orders --count 2").await, "2\n");
    shell
        .says("ordo dlq show orders 1", 0, "--filter-status 77")
        .await;
    shell
        .says(
            "ordo work --stage a --filter-status 75 --exec true",
            2,
            "except 65",
        )
        .await;

    shell.ok("ordo interface create I --destination default,max_attempts=1 --breaker-failures 0 && seq 4 | ordo produce I").await;
    shell
        .says(
            "ordo consume I --exec 'grep -q 2 || exit 1; ! mkdir killed || kill -9 $$' --count 1",
            0,
            "1 dead letter",
        )
        .await;
    let until_stopped = "ordo consume I --exec 'exit 137' & until ordo dlq show I 4; do sleep 0.1; done; kill $!; wait $!";
    shell.says(until_stopped, 1, "2 dead letters").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_crashes_its_program_fails_once_a_later_one_is_accepted() {
    let shell = crate::support::shell::Shell::new().await;
    shell
        .ok("ordo interface create I --destination default,max_losses=1 && seq 2 | ordo produce I")
        .await;
    let consume = "ordo consume I --count 1 --exec 'grep 2 >>got || kill -9 $$'";
    shell.says(consume, 0, "1 dead letter").await;
    assert_eq!(shell.ok("ordo dlq show I 1 >&2 && cat got").await, "2\n");
}
