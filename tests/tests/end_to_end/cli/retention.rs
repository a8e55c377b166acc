//! What expires, and what stays, when days pass.

use crate::support::shell::Shell;
use ordo_client::Message;
use ordo_client::proto::NoteDeliveryRequest;

const ID: &str = "00000000-0000-4000-8000-00000000000";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn only_dead_letters_and_open_rejections_outlive_the_retention() {
    let mut shell = Shell::with_hour_ms(2).await;
    // Nothing finishes, and so nothing expires, before the archive has it.
    shell.ok("ordo interface create lab --destination lis --destination archive --keep-records 24h --keep-payload 24h --index-header MSH-10").await;
    let cluster = shell.nodes.cluster().unwrap();
    let producer = cluster.producer().start().unwrap();
    for number in 1..=4 {
        let message = Message::new(format!("order{number}"))
            .with_key(format!("patient{number}"))
            .with_header("MSH-10", format!("C{number}"))
            .with_id(format!("{ID}{number}").parse().unwrap());
        producer.send("lab", message).await.unwrap();
    }
    shell
        .ok("ordo consume lab --destination lis --count 4")
        .await;
    let admin = cluster.admin().timeout(ordo_tests::PATIENCE);
    for sequence in [1, 2] {
        let rejection = NoteDeliveryRequest {
            interface: "lab".to_owned(),
            destination: "lis".to_owned(),
            sequence,
            epoch: 1,
            code: "AR".to_owned(),
            ..Default::default()
        };
        admin.note_delivery(rejection).await.unwrap();
    }
    let archive =
        shell.start("ordo consume lab --destination archive --exec '! grep -q order3 || exit 65'");
    let is_gone =
        |sequence: u64| format!("ordo message show lab {sequence} 2>&1 | grep 'no longer kept'");
    shell.until(&is_gone(4)).await;
    drop(archive);
    shell.nodes.nodes[0].stop().await.unwrap();
    shell.nodes.start(0).await;

    for (number, outcome) in [(1, "rejected"), (3, "failed")] {
        shell
            .says(
                &format!("ordo message read lab {number}"),
                0,
                &format!("order{number}"),
            )
            .await;
        let mut searches = vec![
            "list lab".to_owned(),
            format!("list lab --outcome {outcome}"),
            format!("list lab --contains order{number}"),
            format!("find lab C{number}"),
            format!("find lab --id {ID}{number}"),
            format!("find --all --id {ID}{number}"),
        ];
        for command in ["list lab", "find lab", "find --all"] {
            searches.push(format!("{command} --key patient{number}"));
            searches.push(format!("{command} --header MSH-10=C{number}"));
            searches.push(format!("{command} --newer-than 1d"));
        }
        for search in searches {
            let found = shell.ok(&format!("ordo message {search} -o json")).await;
            assert!(
                found.contains(&format!("{ID}{number}")),
                "{search}: {found}"
            );
            if search.ends_with(&number.to_string()) {
                assert!(!found.contains(&format!("{ID}2")), "{search}: {found}");
            }
        }
    }

    shell
        .ok("ordo delivery dismiss lab 2 --destination lis")
        .await;
    shell.ok(&is_gone(2)).await;
    shell
        .ok("ordo resend lab --outcome rejected --destination lis --out-of-order")
        .await;
    shell
        .says("ordo consume lab --destination lis --count 1", 0, "order1")
        .await;
    shell.until(&is_gone(1)).await;
    shell.until(&is_gone(5)).await;

    // From here on, only the idle leader's own entries carry the time.
    shell
        .until("ordo audit list >rows && ! grep -w lab rows")
        .await;
    shell.ok("ordo audit verify").await;
}
