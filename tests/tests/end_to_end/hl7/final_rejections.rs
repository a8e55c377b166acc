//! A sender learns from its reply that a stage has finally rejected its order.

use crate::support::shell::Shell;
use ordo_client::{Cluster, Outcome, Worker, proto};
use ordo_tests::clients::{consume, staged};
use ordo_tests::mllp::{RawSender, field, framed, gateway};
use ordo_tests::{Nodes, PATIENCE, eventually};
use std::sync::Arc;
use tokio::sync::watch;

const LISTEN: &str = "[[listen]]\ninterface = 'LAB'\naddress = '127.0.0.1:0'\n";
const WAITING: &str = "reply_within_ms = '60s'\nsequence_numbers = true\n";
const REFUSED: &str = "AR|rejected: no test";

fn order(control_id: &str, number: &str, test: &str) -> Vec<u8> {
    let header =
        format!("MSH|^~\\&|HIS|WARD|LIS|LAB|20240101||ORM^O01|{control_id}|P|2.5|{number}");
    framed(format!("{header}\rOBR|1|||{test}\r").as_bytes())
}

/// MSA-1, MSA-3 and MSA-4 of the next reply.
async fn reply(sender: &mut RawSender) -> String {
    let reply = sender.reply(PATIENCE).await.unwrap().unwrap();
    let fields = [1, 3, 4].map(|number| field(&reply, "MSA", number));
    fields.join("|").trim_end_matches('|').to_owned()
}

async fn send(sender: &mut RawSender, frame: &[u8]) -> String {
    sender.write(frame).await.unwrap();
    reply(sender).await
}

/// Starts a worker that rejects orders without a test. The worker counts its assignments in the returned channel, and
/// reports none while `is_open` is false.
fn validator(cluster: &Cluster, is_open: watch::Receiver<bool>) -> (Worker, watch::Receiver<u32>) {
    let (count, counted) = watch::channel(0);
    let count = Arc::new(count);
    let worker = cluster.worker().stage("validate", move |work| {
        count.send_modify(|count| *count += 1);
        let mut is_open = is_open.clone();
        async move {
            let _ = is_open.wait_for(|is_open| *is_open).await;
            if work.payload().ends_with(b"|||\r") {
                Outcome::reject("no test")
            } else {
                Outcome::complete()
            }
        }
    });
    (worker.start().unwrap(), counted)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_is_told_of_an_invalid_order_also_by_a_new_leader_and_may_correct_it() {
    let mut nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let mut config = staged(&["validate"]);
    config.stages[0].set_on_reject(proto::OnReject::Final);
    config.keep_payload_hours = 1;
    config.keep_original = Some(true);
    admin.create_interface("LAB", config).await.unwrap();
    let (open, is_open) = watch::channel(true);
    let (_worker, mut assigned) = validator(&cluster, is_open);
    let (_consumer, _) = consume(&cluster, &["LAB"]).unwrap();
    let settings = format!(
        "{LISTEN}{WAITING}{LISTEN}reply_within_ms = '60s'\nignored = ['MSH-7', 'MSH-13']\n"
    );
    let gateway = gateway(&nodes, &settings).await.unwrap();
    let mut waiting = RawSender::connect(gateway.listening()[0]).await.unwrap();
    let mut plain = RawSender::connect(gateway.listening()[1]).await.unwrap();
    assert_eq!(send(&mut plain, &order("FIRST", "", "GLU")).await, "AA");
    assigned.wait_for(|count| *count > 0).await.unwrap();

    // The invalid order has used its number, so its correction takes the next one.
    let invalid = order("A", "1", "");
    let pipelined = [invalid.clone(), order("B", "2", "NA")].concat();
    assert_eq!(send(&mut waiting, &pipelined).await, format!("{REFUSED}|1"));
    assert_eq!(reply(&mut waiting).await, "AA||2");
    assert_eq!(send(&mut waiting, &invalid).await, format!("{REFUSED}|1"));
    let still_invalid = order("A", "3", "\rOBR|2|||");
    assert_eq!(
        send(&mut waiting, &still_invalid).await,
        format!("{REFUSED}|3")
    );
    assert_eq!(send(&mut waiting, &order("A", "4", "GLU")).await, "AA||4");
    eventually("the orders to be finished", async || {
        let interface = admin.get_interface("LAB").await.ok()?;
        (interface.destinations[0].checkpoint == 5).then_some(())
    })
    .await;
    assert_eq!(send(&mut plain, &invalid).await, REFUSED);
    assert_eq!(admin.get_interface("LAB").await.unwrap().last_sequence, 5);

    open.send_replace(false);
    let invalid = order("C", "", "");
    waiting.write(&invalid).await.unwrap();
    assigned.wait_for(|count| *count > 5).await.unwrap();
    let leader = nodes.leader().await;
    nodes.nodes[leader].kill().unwrap();
    open.send_replace(true);
    // The new leader does not wait for a worker that is slow to find it. Then the status has the order instead.
    let code = reply(&mut waiting).await;
    let is_accepted = code == "AA";
    assert!(is_accepted || code == REFUSED, "{code}");
    let interface = eventually("the order to be rejected", async || {
        let interface = admin.get_interface("LAB").await.ok()?;
        (interface.destinations[0].checkpoint == 6).then_some(interface)
    });
    assert_eq!(interface.await.dead_letters, u64::from(is_accepted));

    open.send_replace(false);
    nodes
        .succeeds("resend LAB 6 --reprocess --destination default")
        .await;
    assert_eq!(send(&mut plain, &invalid).await, "AA");
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_warn_of_a_useless_wait_and_report_rejections() {
    let shell = Shell::new().await;
    let template =
        "[template.t]\nsafe = true\nstages = [{ name = 'validate', on_reject = 'final' }]\n";
    let interfaces = "[[interface]]\nname = 'in/final'\ntemplate = 't'\n\
                      [[interface]]\nname = 'in/fails'\nstages = ['validate']\n\
                      [[interface]]\nname = 'in/none'\n";
    shell.write("interfaces.toml", &format!("{template}{interfaces}"));
    shell.ok("ordo apply interfaces.toml").await;
    let listen = LISTEN.replace("LAB", "in/{MSH-4}");
    let cluster = shell.nodes.addresses();
    shell.write(
        "gateway.toml",
        &format!("cluster = ['{cluster}']\n{listen}reply_after = 'validate'\n"),
    );
    let checked = shell.json("ordo gateway check -c gateway.toml").await;
    let warnings = [
        "there is no such stage on in/none",
        "that stage lacks on_reject = \"final\" on in/fails",
    ];
    let warnings = warnings.map(|fault| {
        format!("listen[0].reply_after is \"validate\", but {fault}; senders are not told of rejections there")
    });
    let found = checked["warnings"].as_array().unwrap();
    assert!(found.ends_with(&warnings.map(Into::into)), "{found:?}");

    // Without a worker, the message is accepted, so its rejection must reach the status.
    let early = "echo invalid | ordo produce in/final";
    shell.says(early, 0, "without a stage's verdict").await;
    let validate = "[ $(cat) = valid ] || { echo no test >&2; exit 65; }";
    let _worker = shell.start(&format!("ordo work --stage validate --exec '{validate}'"));
    shell
        .until("ordo status | grep 'without the sender being told'")
        .await;
    let produce = "printf 'valid\\ninvalid\\nvalid\\n' | ordo produce in/final";
    let (status, printed, errors) = shell.run(produce).await;
    assert_eq!(
        (status, printed.trim()),
        (1, "2 accepted, #2 to #4, 1 rejected")
    );
    assert!(
        errors.contains("line 2: #3 was rejected: no test"),
        "{errors}"
    );
    let stopping = format!("{produce} --stop-on-refusal --producer p");
    shell.says(&stopping, 1, "stopped at line 2").await;
    shell
        .says(&stopping, 1, "which a stage has finally rejected")
        .await;
    let shown = shell.json("ordo interface show in/final").await;
    assert_eq!(shown["dead_letters"], 1, "{shown}");
}
