//! What a receiver gets after an operator's edit.

use super::input::HL7;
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
