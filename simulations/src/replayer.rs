//! Two producers that send the same messages under derived ids, again and again from the first one, as the relays of an
//! outbox do that never get to note their progress. Each message must keep the sequence of its number.

use crate::run::Notes;
use futures_util::future::join_all;
use ordo_client::{Answer, Cluster, Delivery, Message, Uuid};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::sleep;

/// The name of their interface.
pub const INTERFACE: &str = "outbox";
/// More than memory knows by default.
const MESSAGES: u64 = 1_100;
const PAUSE: Duration = Duration::from_secs(4);

/// Sends and receives for ever, and counts the passes that are complete.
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
