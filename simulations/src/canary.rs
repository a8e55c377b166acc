//! The canary: a client whose steady messages show whether the cluster accepts, commits and delivers. Its traffic is
//! not recorded in the run's history. If the canary's interface has stages, the canary also changes them while messages
//! flow, and checks which stages each message passed.

use ordo_client::proto::{InterfaceConfig, StageConfig, UpdateInterfaceRequest};
use ordo_client::{Admin, Answer, Cluster, Content, Delivery, Message, Outcome};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

/// The name of the host and interface of the canary, a client whose steady messages probe the cluster.
pub const NAME: &str = "canary";
/// The lists of stages that the canary, a client whose steady messages probe the cluster, cycles through on its
/// interface. Each letter is a stage.
const LISTS: [&str; 5] = ["a", "ba", "c", "ac", "ca"];
const EVERY: Duration = Duration::from_millis(500);
/// The size of an ordinary payload. It exceeds one packet, even if HTTP/2 writes the payload in two parts.
const PAYLOAD_BYTES: usize = 4_000;
/// The size of a large payload, which takes several seconds to cross a bandwidth-limited link.
pub const LARGE_PAYLOAD_BYTES: usize = 2 << 20;

/// State shared between the scenario and the canary, a client whose steady messages probe the cluster: what has
/// arrived, and what to send next.
#[derive(Default)]
pub struct Canary {
    /// The send time of the most recently received message, in simulated milliseconds.
    pub delivered_ms: Cell<u64>,
    /// The number of skip markers received.
    pub skipped: Cell<u64>,
    /// The number of upcoming messages that get a large payload.
    pub sends_large: Cell<u64>,
    /// The maximum number of stages that a message passes. Each stage sends back a payload of about the same size.
    pub stages_max: Cell<u64>,
}

/// Runs the canary, a client whose steady messages probe the cluster, forever. With `has_stage`, also runs a worker and
/// keeps changing the interface's stages.
pub async fn run(cluster: Cluster, canary: &Canary, has_stage: bool) {
    if has_stage {
        canary
            .stages_max
            .set(LISTS.map(str::len).into_iter().fold(0, usize::max) as u64);
    }
    let admin = cluster.admin();
    let config = || InterfaceConfig {
        stages: stages(if has_stage { LISTS[0] } else { "" }),
        payload_bytes_max: LARGE_PAYLOAD_BYTES as u32 + 2,
        ..InterfaceConfig::default()
    };
    while admin.create_interface(NAME, config()).await.is_err() {
        sleep(EVERY).await;
    }
    let producer = cluster.producer().start().expect("it has no settings");
    let consumer = cluster.consumer().start().expect("it has no settings");
    let worker = ["a", "b", "c"]
        .into_iter()
        .fold(cluster.worker(), |worker, name| {
            worker.stage_sync(name, move |it| {
                Outcome::complete_with([it.payload(), name.as_bytes()].concat())
            })
        });
    let passed = RefCell::new(Vec::new());
    let _worker = has_stage.then(|| worker.start().expect("it has a stage"));
    let sending = async {
        loop {
            let now_ms = turmoil::sim_elapsed().unwrap_or_default().as_millis();
            let bytes = if canary.sends_large.get() > 0 {
                LARGE_PAYLOAD_BYTES
            } else {
                PAYLOAD_BYTES
            };
            canary.sends_large.update(|left| left.saturating_sub(1));
            let mut payload = now_ms.to_string().into_bytes();
            payload.resize(bytes, b' ');
            let message = Message::new(payload);
            drop(producer.enqueue(NAME, message).await);
            sleep(EVERY).await;
        }
    };
    let receiving = consumer.run([NAME], async |delivery: &Delivery| {
        if let Content::Message(message) = delivery.content() {
            let text = String::from_utf8_lossy(&message.payload);
            let (sent_ms, letters) = text.rsplit_once(' ').unwrap_or_default();
            let sent_ms = sent_ms.trim().parse();
            passed
                .borrow_mut()
                .push((delivery.sequence(), letters.to_owned()));
            canary
                .delivered_ms
                .set(sent_ms.expect("payloads arrive as they were sent"));
        } else {
            canary.skipped.update(|count| count + 1);
        }
        Answer::Ack
    });
    tokio::select! {
        biased;
        () = sending => {}
        () = change_stages(&admin, &passed), if has_stage => {}
        ended = receiving => ended.expect("the interface is never deleted"),
    }
}

fn stages(letters: &str) -> Vec<StageConfig> {
    let stage = |(at, letter): (usize, char)| StageConfig {
        name: letter.into(),
        chained: Some(at > 0),
        ..StageConfig::default()
    };
    letters.char_indices().map(stage).collect()
}

/// Keeps changing the interface's stages while messages flow, and asserts that each received message passed the stages
/// that applied to its sequence. Each update is conditional on the version just read, so this function sees every list
/// of stages.
async fn change_stages(admin: &Admin, passed: &RefCell<Vec<(u64, String)>>) {
    let mut lists = BTreeMap::new();
    loop {
        sleep(EVERY * 2).await;
        let received = passed.borrow().len();
        let Ok(interface) = admin.get_interface(NAME).await else {
            continue;
        };
        let version = interface.config_version as usize;
        lists.insert(
            interface.stages_from_sequence,
            LISTS[(version - 1) % LISTS.len()],
        );
        for (sequence, letters) in passed.borrow_mut().drain(..received) {
            let expected = lists.range(..=sequence).next_back().map(|it| *it.1);
            assert_eq!(Some(&*letters), expected, "the stages of #{sequence}");
        }
        let mut config = interface.config.unwrap_or_default();
        config.stages = stages(LISTS[version % LISTS.len()]);
        let request = UpdateInterfaceRequest {
            name: interface.name,
            config_version: interface.config_version,
            config: Some(config),
            live: true,
            ..Default::default()
        };
        // Ignore errors: the next read shows whether the update took effect.
        let _ = admin.update_interface_with(request).await;
    }
}
