//! `ordo produce` and `ordo consume` drop, overwrite and skip nothing without saying so.

use crate::support::shell::Shell;

/// Prints an HL7 message with the control id `$1` and the segment ending `$2`.
pub(super) const HL7: &str =
    r#"hl7() { printf "MSH|^~\\\\&|A|B|C|D|2026||ORM^O01|$1|P|2.5$2PID|1$2"; }"#;

#[tokio::test(flavor = "multi_thread")]
async fn lines_are_cleaned_unless_raw_and_whole_files_never() {
    let shell = Shell::new().await;
    shell
        .ok(r"ordo interface create I && printf '\357\273\277a\r\n\r\nb\r\n' >file")
        .await;
    shell
        .says("ordo produce I --file file", 0, "blank lines skipped: 1")
        .await;
    assert_eq!(shell.ok("ordo consume I --count 2").await, "a\nb\n");
    for (options, count) in [("--raw --file", 3), ("--whole", 1)] {
        shell.ok(&format!("ordo produce I {options} file")).await;
        let got = shell.ok(&format!("ordo consume I --count {count}")).await;
        assert_eq!(got, "\u{feff}a\r\n\r\nb\r\n");
    }
    shell.write("a10", "{}\n{\n  \"item\": 1\n}\n");
    shell.write("a2", "{}");
    let pieces = "0 accepted messages: a10: line 2 is only the beginning of a JSON";
    shell.says("ordo produce I --file a10", 1, pieces).await;
    let misordered = r#""a10" would come before "a2""#;
    shell
        .says("ordo produce I --whole a10 a2", 1, misordered)
        .await;
    shell.ok("ordo produce I --whole $(ls -v a10 a2)").await;
    let truncated = r"printf '\377\376a\0\n\0b' | ordo produce I";
    shell
        .says(
            truncated,
            1,
            "1 accepted messages: standard input: line 2: the text is malformed",
        )
        .await;
    let closed = "seq 100000 | { ordo produce I -o json; echo status $? >&2; } | head -1";
    shell.says(closed, 0, "status 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unchanged_file_is_stored_once_and_other_input_again() {
    let shell = Shell::new().await;
    shell.write("lines", "a\na\n");
    shell.write("whole", "b");
    let twice = |command: &str| format!("{command} && {command}");
    for line in [
        "ordo interface create I".to_owned(),
        twice("ordo produce I --file lines"),
        twice("ordo produce I --whole whole"),
        twice("ordo produce I --whole whole --key other"),
        twice("echo c | ordo produce I --file /dev/stdin"),
        "touch -t 202001010000 lines && ordo produce I --file lines".to_owned(),
        "echo end | ordo produce I".to_owned(),
    ] {
        shell.ok(&line).await;
    }
    let received = shell.ok("ordo consume I --count 9 | xargs").await;
    assert_eq!(received, "a a b b c c a a end\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_reader_of_a_pipe_has_not_taken_goes_to_the_next_consumer() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create I && seq 7 | ordo produce I")
        .await;
    for _ in 0..4 {
        shell.ok("ordo consume I | sleep 0.2").await;
    }
    let into_socket = r#"python3 -c 'import socket, subprocess
ours, its = socket.socketpair()
child = subprocess.Popen(["ordo", "consume", "I"], stdout=its)
ours.recv(1, socket.MSG_PEEK); ours.close(); child.wait()'"#;
    shell.ok(into_socket).await;
    for order in 1..=5 {
        let taken = shell
            .ok("ordo consume I | { read -r first; echo $first; }")
            .await;
        assert_eq!(taken, format!("{order}\n"));
    }
    let rest =
        "umask 022 && ordo consume I --count 2 --dir new >log && stat -c %a new && cat new/*";
    assert_eq!(shell.ok(rest).await, "700\n67");
}

#[tokio::test(flavor = "multi_thread")]
async fn several_hl7_messages_in_a_file_are_split_or_refused() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create I && mkdir in && touch in/b.txt")
        .await;
    shell
        .ok(&format!(r"{HL7}; (hl7 1 '\r\n'; hl7 2 '\r\n') >in/a.hl7"))
        .await;
    shell
        .says(
            "ordo produce I --whole in/a.hl7",
            1,
            "contains 2 HL7 messages",
        )
        .await;
    shell
        .says("ordo produce I --file in/a.hl7", 1, "line 2 is a segment")
        .await;
    shell
        .says("ordo produce I --hl7-dir in", 0, "the first is b.txt")
        .await;
    let clean = shell
        .ok(&format!(r"{HL7}; hl7 1 '\r'; echo; hl7 2 '\r'; echo"))
        .await;
    assert_eq!(shell.ok("ordo consume I --count 2").await, clean);
    let numbered = format!(r"{HL7}; hl7 9 '\r' >in/9.hl7; hl7 10 '\r' >in/10.hl7");
    shell
        .ok(&format!(
            "rm in/a.hl7; {numbered}; ordo produce I --hl7-dir in"
        ))
        .await;
    let ids = shell
        .ok("ordo consume I --count 2 | cut -d '|' -f 10")
        .await;
    assert_eq!(ids, "9\n10\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_overwrites_no_other_file_and_is_not_idle_without_the_grant() {
    let shell = Shell::new().await;
    shell
        .ok("ordo interface create I && seq 2 | ordo produce I")
        .await;
    shell.ok("mkdir out && echo other >out/000000000002").await;
    shell
        .says(
            "ordo consume I --dir out --count 2",
            4,
            "exists with different contents",
        )
        .await;
    assert_eq!(shell.ok("cat out/*").await, "1other\n");
    let destination = &shell.json("ordo interface show I").await["destinations"][0];
    assert_eq!(destination["checkpoint"], 1);
    shell.says("ordo consume I --exec ''", 2, "empty").await;

    let _holder = shell.start("ordo consume I --name holder");
    shell
        .until("ordo interface show I | grep 'assigned to holder'")
        .await;
    shell
        .says(
            "ordo consume I --idle 200ms --timeout 1",
            5,
            "stopped waiting",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn input_beyond_the_deduplication_window_says_what_a_rerun_does() {
    let shell = Shell::new().await;
    let files = format!(r"{HL7}; mkdir in; for n in $(seq 1001); do hl7 $n '\r'; done >in/a.hl7");
    shell.ok(&files).await;
    shell
        .ok("ordo interface create I --dedup-messages 999")
        .await;
    let numbered = "seq 1001 | ordo produce I --producer p";
    shell.ok(numbered).await;
    shell.ok("ordo consume I --count 1001").await;
    shell.says(numbered, 4, "stored or refused; check").await;
    let hl7 = "ordo produce I --hl7-dir in";
    shell.says(hl7, 0, "remembers only 999").await;
    shell
        .ok("ordo consume I --count 1001 && touch -d '30 hours ago' in/a.hl7")
        .await;
    shell
        .says(hl7, 1, "1 of 1 files are older than the 24 hours")
        .await;
    shell
        .says("ordo interface update I --keep-ids 2d", 2, "at least 1000")
        .await;
    shell
        .ok("ordo interface update I --keep-ids 2d --dedup-messages 1000")
        .await;
    let other = format!(r"{HL7}; hl7 other '\r' >in/a.hl7; touch -d '30 hours ago' in/a.hl7");
    shell.ok(&other).await;
    assert_eq!(shell.run(hl7).await.2, "");
    shell
        .says("ordo interface update I --keep-ids 8d", 2, "keep")
        .await;
}
