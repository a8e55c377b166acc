//! Two producers that repeatedly replay the same messages under deterministic ids, starting from the first one, like
//! outbox relays that never manage to record their progress. Message number n must always get sequence n.

use crate::run::Notes;
use futures_util::future::join_all;
use ordo_client::{Answer, Cluster, Delivery, Message, Uuid};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::sleep;

/// The name of the interface to which the replaying producers send.
pub const INTERFACE: &str = "outbox";
/// The number of messages in one replay. It exceeds the default number of ids that deduplication keeps in memory.
const MESSAGES: u64 = 1_100;
const PAUSE: Duration = Duration::from_secs(4);

/// Runs the two producers that repeatedly replay the same messages, and a consumer, forever. Counts completed replays
/// in `passes`.
pub async fn run(cluster: &Cluster, passes: &Cell<u64>, notes: &Notes) {
    let relay = async || {
        loop {
            let producer = cluster.producer().start().expect("it has no settings");
            let answers = (1..=MESSAGES).map(|number| {
                let message =
                    Message::new(number.to_string()).with_id(Uuid::from_u128(number.into()));
                producer.send(INTERFACE, message)
            });
            let mut answers = (1..).zip(join_all(answers).await);
            let wrong = answers.find(|(number, answer)| {
                !answer
                    .as_ref()
                    .is_ok_and(|accepted| accepted.sequence == *number)
            });
            if let Some((number, answer)) = wrong {
                notes.violation(
                    "a_replay_is_recognized",
                    format_args!("message {number} got {answer:?}"),
                );
            }
            passes.update(|passes| passes + 1);
            sleep(PAUSE).await;
        }
    };
    let consumer = cluster.consumer().start().expect("it has no settings");
    let receiving = consumer.run([INTERFACE], async |_: &Delivery| Answer::Ack);
    let _ = tokio::join!(receiving, relay(), relay());
}
