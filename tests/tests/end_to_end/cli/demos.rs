//! `ordo demo`, and `ordo demo shipping` with a mail server and a browser written by others: `aiosmtpd` from PyPI, and
//! Chromium. `tests/run all` installs them; the scripts that use them are in `tests/peers`.

use crate::support::own_nodes::{alone, in_directory, nothing_is_left, succeeds};
use crate::support::python::{PEERS, python, start};
use ordo_tests::{PATIENCE, eventually, free_addresses, get, listening, signal};
use serde_json::Value;
use std::path::Path;
use std::process::Stdio;
use tokio::process::Command;
use tokio::time::timeout;

/// `ordo demo shipping`, with its temporary files in this directory.
fn shipping(directory: &Path, args: &[&str]) -> Command {
    in_directory(directory, &[&["demo", "shipping"], args].concat())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ORDO_TEST_PYTHON"]
async fn every_order_is_shipped_once_and_every_customer_gets_one_mail() {
    let python = python();
    let _alone = alone().await;
    let directory = tempfile::tempdir().unwrap();
    let temporary = tempfile::tempdir().unwrap();
    let address = free_addresses(1)[0];
    let record = directory.path().join("mails");
    let server = format!("{PEERS}/mail_server.py");
    let port = address.port().to_string();
    let args = [server.as_str(), &port, record.to_str().unwrap()];
    let _server = start(&python, &args);
    listening(address).await;

    let args = ["--orders", "12", "--day", "400ms", "-o", "json", "--smtp"];
    let mut demo = shipping(temporary.path(), &args);
    demo.arg(address.to_string());
    let (said, _) = succeeds(&mut demo, 5 * PATIENCE).await;

    let report: Value = serde_json::from_str(&said).unwrap();
    let orders = report["orders"].as_array().unwrap().iter();
    let mut notices: Vec<_> = orders
        .map(|order| {
            let notice = order["notice"].as_str().unwrap();
            let place = order["mails"][0].as_u64().unwrap();
            (place, format!("<{notice}@shop.example>"))
        })
        .collect();
    notices.sort_unstable();
    let notices: Vec<_> = notices.into_iter().map(|(_, id)| id).collect();
    assert_eq!(notices.len(), 12, "{said}");
    let record = std::fs::read_to_string(record).unwrap();
    let mut arrived: Vec<_> = record
        .lines()
        .map(|mail| mail.split_once(' ').unwrap().0)
        .collect();
    // A mail that was taken without the shop's knowledge comes once more, and has the same id.
    arrived.dedup();
    assert_eq!(arrived, notices, "each once, in the order of the shipments");
    nothing_is_left(temporary.path()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ORDO_TEST_PYTHON and Chromium"]
async fn an_admin_whose_browser_is_reloaded_goes_on_and_sees_what_becomes_of_the_order() {
    let python = python();
    let _alone = alone().await;
    let temporary = tempfile::tempdir().unwrap();
    let address = free_addresses(1)[0];
    let page = address.to_string();
    let args = ["--serve", "--day", "300ms", "--http", &page];
    let mut shop = shipping(temporary.path(), &args);
    let mut shop = shop.stdout(Stdio::null()).spawn().unwrap();
    eventually("the page", async || get(address, "/").await.ok()).await;

    let mut admin = Command::new(python);
    admin
        .arg(format!("{PEERS}/shop_page.py"))
        .arg(format!("http://{page}/"))
        .kill_on_drop(true);
    succeeds(&mut admin, 5 * PATIENCE).await;

    signal(shop.id().unwrap(), "TERM").unwrap();
    let ended = timeout(PATIENCE, shop.wait()).await.unwrap().unwrap();
    assert!(ended.success(), "{ended}");
    nothing_is_left(temporary.path()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_demonstration_ends_well_and_leaves_nothing_behind() {
    let _alone = alone().await;
    let directory = tempfile::tempdir().unwrap();
    let args = ["demo", "--messages", "60", "--rate", "20"];
    let mut demo = in_directory(directory.path(), &args);
    let (output, errors) = succeeds(&mut demo, 3 * PATIENCE).await;
    let said = output + &errors;
    for part in [
        "gets SIGKILL",
        "south-lab is down",
        "deliveries to south-lab resumed",
        "is gone; another worker takes its place",
        "SKIPPED",
        "the sender is told AR: rejected: ORC-1 order control is missing",
        "losses 1",
        "$ ordo resolve surgery 3 edit",
        "$ ordo resolve wards edit --key=4711",
        "held key 2",
        "while route was broken, and 0 of them failed",
        "the laboratories and Ordo agree",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
    // Each interface has a row for each laboratory.
    for interface in ["emergency", "intensive", "surgery", "wards"] {
        for lab in ["north-lab", "south-lab"] {
            let is_account = |line: &str| {
                let mut cells = line.split_whitespace();
                cells.next() == Some(interface) && cells.next() == Some(lab)
            };
            assert!(said.lines().any(is_account), "{interface}, {lab}: {said}");
        }
    }
    let left: Vec<_> = std::fs::read_dir(directory.path()).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
}
