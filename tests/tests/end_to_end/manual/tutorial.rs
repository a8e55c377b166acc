//! The tutorial's commands build its site, and the laboratories get what the wards sent.

use super::{ROOT, is_excerpt, parse, read, run_script};
use ordo_tests::{Nodes, free_addresses};
use std::fs;
use std::path::Path;

const TUTORIAL: &str = "docs/tutorial.md";
const SITE: &str = "cluster/site";
const NODE_PORTS: [u16; 3] = [7400, 7410, 7420];
/// The ports of the two gateways and the three laboratories.
const MLLP_PORTS: [u16; 5] = [2575, 2576, 2581, 2582, 2583];
const WARDS: usize = 100;
/// What each ward sends to each laboratory.
const VALID: [&str; 4] = [
    "patient 1 NW",
    "patient 1 CA",
    "patient 3 NW",
    "patient 3 CA",
];

/// Patient 2's order, which ward 1 sends to chemistry after its first version was refused.
const CORRECTED: &str = "patient 2 NW";

/// Commands that take the place of installing the Python package.
fn use_python_sdk() -> String {
    format!(
        "venv=$('{ROOT}/sdk/python/check' run -c 'import sys; print(sys.prefix)')\n\
         export PATH=\"$venv/bin:$PATH\" PYTHONPATH='{ROOT}/sdk/python/src'\n"
    )
}

fn check_filed(directory: &Path, laboratory: &str) {
    let filed = fs::read_to_string(directory.join(format!("{laboratory}.filed"))).unwrap();
    let mut count = 0;
    for ward in 1..=WARDS {
        let mut expected = VALID.to_vec();
        if (ward, laboratory) == (1, "chemistry") {
            expected.insert(2, CORRECTED);
        }
        count += expected.len();
        let prefix = format!("ward {ward} ");
        let messages: Vec<&str> = filed
            .lines()
            .filter_map(|line| line.strip_prefix(prefix.as_str()))
            .collect();
        assert_eq!(messages, expected, "ward {ward} at {laboratory}");
    }
    assert_eq!(filed.lines().count(), count, "{laboratory}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn each_laboratory_gets_every_valid_order_once_and_in_order() {
    let nodes = Nodes::three().await.unwrap();
    let public = nodes.nodes.iter().map(|node| node.public);
    let mut addresses: Vec<_> = NODE_PORTS.into_iter().zip(public).collect();
    addresses.extend(MLLP_PORTS.into_iter().zip(free_addresses(MLLP_PORTS.len())));
    let read_with_free_ports = |path: &Path| {
        let mut text = fs::read_to_string(path).unwrap();
        for (port, address) in &addresses {
            text = text.replace(&format!("127.0.0.1:{port}"), &address.to_string());
        }
        text
    };

    let root = Path::new(ROOT);
    let directory = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(root.join(SITE)).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            let copy = directory.path().join(path.file_name().unwrap());
            fs::write(copy, read_with_free_ports(&path)).unwrap();
        }
    }
    let page = parse(&read_with_free_ports(&root.join(TUTORIAL)));
    let script = [use_python_sdk(), page.code("sh").concat()].concat();
    run_script(&script, &nodes, directory.path()).await;

    for laboratory in ["chemistry", "hematology", "microbiology"] {
        check_filed(directory.path(), laboratory);
    }
}

#[test]
fn every_toml_block_is_an_excerpt_of_a_file_of_the_site() {
    let root = Path::new(ROOT);
    let page = read(&root.join(TUTORIAL));
    for code in page.code("toml") {
        assert!(is_excerpt(code, &root.join(SITE)), "{code}");
    }
}
