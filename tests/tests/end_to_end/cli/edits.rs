//! What a receiver gets after an operator's edit.

use super::input::HL7;
use super::repairs::procedure::commands;
use crate::support::shell::Shell;

/// Lets the receiver of `lis` reject its next message, and waits until the interface shows that.
async fn reject(shell: &Shell, interface: &str) {
    let mut consumer = shell.start(&format!(
        "ordo consume {interface} --destination lis --exec 'exit 65' 2>/dev/null"
    ));
    let held = format!("ordo held {interface} | grep -E 'ordo (resolve|dlq)'");
    shell.until(&held).await;
    // A consumer that ends in order returns its grant, so the next consumer does not wait for a lease.
    shell.ok(&format!("kill {}", consumer.id().unwrap())).await;
    consumer.wait().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_raw_edit_keeps_the_line_ends_of_an_hl7_file() {
    let shell = Shell::new().await;
    shell
        .ok(&format!(
            r"set -e; {HL7}; hl7 1 '\r\n' >saved; hl7 1 '\r' >converted
            ordo interface create I --destination lis,on_failure=halt --keep-payload 1h
            echo wrong | ordo produce I"
        ))
        .await;
    reject(&shell, "I").await;
    for (edit, expected) in [
        ("resolve I 1 edit --raw", "saved"),
        ("resend I 1 --raw", "saved"),
        ("resend I 1", "converted"),
    ] {
        shell
            .ok(&format!(
                "ordo {edit} --destination lis --payload saved &&
                ordo consume I --destination lis --count 1 --exec 'cat >got' && cmp got {expected}"
            ))
            .await;
    }
    shell.says("ordo dlq edit I 1 --raw", 2, "--payload").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_edit_breaks_a_multipart_order_and_its_items_can_be_corrected() {
    let shell = Shell::new().await;
    let [read, edit] = commands("Correct an item")[..] else {
        panic!("the page has changed")
    };
    for (name, options) in [
        ("PARTS", "--safe --destination lis"),
        ("HALTS", "--destination lis,on_failure=halt"),
        ("SKIPS", "--destination lis,on_failure=skip"),
    ] {
        shell
            .ok(&format!(
                "set -e; printf sopu >first; printf bread >second; order={}
                ordo interface create {name} {options} --first-sequence 17
                ordo order begin {name} $order --key table-4
                ordo order add {name} $order first=first second=second
                ordo order finish {name} $order --items 2
                ordo message read {name} 17 | sed 's/sopu/onion soup/' >broken",
                uuid::Uuid::from_u128(1)
            ))
            .await;
        reject(&shell, name).await;
    }
    let is_refused = async |edit: &str| {
        let line = format!("ordo {edit} --destination lis --payload broken");
        shell.says(&line, 2, "--item KEY").await;
    };
    let received = async |interface: &str| {
        let items = "ordo order unpack --item first <got; ordo order unpack --item second <got";
        let consume = format!("ordo consume {interface} --destination lis --count 1");
        let line = format!("{consume} --exec 'cat >got' >/dev/null && {items}");
        shell.ok(&line).await
    };
    is_refused("resolve PARTS edit --key table-4").await;
    is_refused("resolve PARTS edit --key table-4 --repeat-later").await;
    is_refused("resolve HALTS 17 edit").await;
    is_refused("dlq edit SKIPS 17").await;
    is_refused("dlq edit SKIPS 17 --dry-run").await;

    shell.ok(read).await;
    shell.ok("sed -i 's/sopu/onion soup, /' item").await;
    let unknown = edit.replace("first", "third");
    shell.says(&unknown, 3, "no item \"third\"").await;
    shell.ok(edit).await;
    assert_eq!(received("PARTS").await, "onion soup, bread");

    is_refused("resend PARTS 17").await;
    is_refused("resend PARTS 17 --reprocess").await;
    shell
        .ok("printf toast | ordo resend PARTS 17 --destination lis --item second --payload -")
        .await;
    assert_eq!(received("PARTS").await, "onion soup, toast");
    shell.ok(read).await;
    assert_eq!(shell.read("item"), "onion soup, ");
    let empty = "ordo resend PARTS 17 --destination lis --payload /dev/null";
    shell.says(empty, 2, "with items").await;
    shell
        .ok("ordo dlq edit SKIPS 17 --destination lis --payload got")
        .await;
    assert_eq!(received("SKIPS").await, "onion soup, toast");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_version_is_never_the_one_that_an_edit_has_replaced() {
    let shell = Shell::new().await;
    let newest = ["--newest", "--newest --destination lis"];
    let has_newest = async |interface: &str, expected: &str| {
        for options in newest {
            let read = format!("ordo message read {interface} 1 {options}");
            assert_eq!(shell.ok(&read).await, expected, "{read}");
        }
    };
    let receive = async |interface: &str, expected: &str| {
        let consume = format!("ordo consume {interface} --destination lis --count 1");
        assert_eq!(shell.ok(&consume).await.trim(), expected);
    };
    shell
        .ok("set -e; printf first >first; printf second >second
        ordo interface create HALTS --destination lis,on_failure=halt --destination log --keep-payload 1h
        ordo interface create KEYS --safe --destination lis
        ordo interface create STAGE --stage lis --on-failure halt --destination lis --keep-payload 1h
        for name in HALTS KEYS STAGE; do echo wrong | ordo produce $name --key P1; done")
        .await;

    reject(&shell, "HALTS").await;
    let edit = "ordo resolve HALTS 1 edit --destination lis --payload first";
    shell.ok(edit).await;
    has_newest("HALTS", "first").await;
    receive("HALTS", "first").await;
    shell.says(edit, 4, "REASON_NOT_HEAD").await;
    for command in [
        "message read HALTS 1 --newest",
        "message read HALTS 1 --newest --destination lis",
        "message read HALTS 1 --destination lis",
        "resend HALTS 1 --destination lis --set-header ward=3",
    ] {
        let line = format!("ordo {command}");
        shell.says(&line, 3, "edited version is not kept").await;
    }
    for options in ["", "--newest --destination log"] {
        let read = format!("ordo message read HALTS 1 {options}");
        assert_eq!(shell.ok(&read).await, "wrong");
    }
    let resend = "ordo resend HALTS 1 --destination lis --payload second";
    shell.says(resend, 0, "from before that edit").await;
    receive("HALTS", "second").await;
    has_newest("HALTS", "second").await;

    reject(&shell, "KEYS").await;
    shell
        .ok("ordo resolve KEYS edit --key P1 --payload first")
        .await;
    receive("KEYS", "first").await;
    has_newest("KEYS", "first").await;
    let unedited = "ordo message read KEYS 1 --destination lis";
    assert_eq!(shell.ok(unedited).await, "wrong");

    let _worker = shell.start("ordo work --stage lis --exec 'grep -q first || exit 65'");
    shell.until("ordo dlq show STAGE 1").await;
    shell.ok("ordo resolve STAGE 1 edit --payload first").await;
    receive("STAGE", "first").await;
    has_newest("STAGE", "first").await;
}
