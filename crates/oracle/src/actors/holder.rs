//! An operator actor that briefly holds destinations, and checks that each hold persists and that nothing new is
//! delivered during it.

use std::time::Duration;

use ordo_client::proto::DestinationState;
use ordo_client::{Admin, Cluster};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::{random_duration_around, sleep_unless_stopped};
use crate::history::EventBody;
use crate::name::Name;
use crate::recorder::EventLog;

/// Mean duration of a hold, and of the pause after it.
const PACE: Duration = Duration::from_millis(800);
/// Timeout for each call.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Holds and resumes the interfaces in turn until `stop` is cancelled. After that it keeps ending holds until the
/// future is dropped, because an unanswered call may still take effect. No other actor may begin or end an operator
/// hold on these interfaces.
pub async fn hold_deliveries(
    cluster: Cluster,
    event_log: EventLog,
    interfaces: &[Name],
    mut random: StdRng,
    stop: CancellationToken,
) {
    let admin = cluster.admin().timeout(TIMEOUT);
    for interface in interfaces.iter().cycle() {
        if !stop.is_cancelled() {
            let pause = random_duration_around(&mut random, PACE);
            let only_one = random.random_bool(0.5);
            if let Some(text) = hold(
                &admin,
                interface,
                only_one,
                sleep_unless_stopped(pause, &stop),
            )
            .await
            {
                event_log.record(EventBody::Unlawful {
                    interface: interface.clone(),
                    guarantee: 1,
                    text,
                });
            }
        }
        for there in destinations(&admin, interface).await {
            if there.operator_hold.is_some() {
                // Pass the destination's turn, so that a delayed call cannot end a later hold.
                let turn = Some(there.turn);
                let _ = admin.end_delivery_hold(interface, &there.name, turn).await;
            }
        }
        tokio::time::sleep(random_duration_around(&mut random, PACE)).await;
    }
}

/// Holds the first destination (with `only_one`) or all destinations, and waits for `pause`. Returns a description of
/// the violation if a hold ended by itself or new deliveries were sent.
async fn hold(
    admin: &Admin,
    interface: &Name,
    only_one: bool,
    pause: impl Future<Output = bool>,
) -> Option<String> {
    let first = destinations(admin, interface).await.into_iter().next()?;
    let named = if only_one { first.name.as_str() } else { "" };
    let held = admin.hold_delivery(interface, named, "drill").await.ok()?;
    let before = destinations(admin, interface).await;
    pause.await;
    let after = destinations(admin, interface).await;
    let mut pairs = before.iter().zip(&after);
    let (before, after) = pairs.find(|(before, after)| {
        let has_lasted =
            after.operator_hold.is_some() && after.operator_hold == before.operator_hold;
        held.destinations.contains(&after.name)
            && (!has_lasted || after.in_flight > before.in_flight)
    })?;
    Some(format!(
        "an operator hold ended by itself, or more was sent during it: first {before:?}, then {after:?}"
    ))
}

/// Returns the state of the interface's destinations, or an empty list if the read fails.
async fn destinations(admin: &Admin, interface: &Name) -> Vec<DestinationState> {
    let there = admin.get_interface(interface).await;
    there.map(|there| there.destinations).unwrap_or_default()
}
