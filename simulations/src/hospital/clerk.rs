//! The hospital's operator, who holds destinations and cancels messages, and checks that both take effect.

use super::flow::check_flow;
use super::judge::judge;
use super::plan::{AFFINITY_MS, IGNORED};
use super::{CANCELS, HOLDS, Hospital, Phase, WARDS, interface_of, until, validation};
use ordo_client::proto::{
    CancelMessageRequest, Decision, DestinationConfig, InterfaceConfig, ResolveMessageRequest,
};
use ordo_client::{Admin, CallError, Cluster, Message};
use ordo_operations::hold_confirmation;
use ordo_operations::names::InterfaceNameSet;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const DESTINATION: &str = "default";
/// The name of a second destination, from which the checks read the messages that the cluster stored.
pub(super) const COPY: &str = "copy";

pub(super) async fn run(hospital: Rc<Hospital>) -> turmoil::Result {
    let cluster = hospital.cluster();
    let admin = cluster.admin();
    let destination = |name: &str| DestinationConfig {
        name: name.to_owned(),
        ..Default::default()
    };
    let config = InterfaceConfig {
        destinations: [DESTINATION, COPY].map(destination).into(),
        ..Default::default()
    };
    let plain = (0..WARDS).map(interface_of).chain(["results".to_owned()]);
    let clinic = (validation::INTERFACE.to_owned(), validation::config());
    for (name, config) in plain.map(|name| (name, config.clone())).chain([clinic]) {
        while admin.get_interface(&name).await.is_err() {
            // Ignore errors: the next iteration checks whether the interface exists.
            let _ = admin.create_interface(&name, config.clone()).await;
            hospital.pause(50..100).await;
        }
    }
    hospital.phase.set(Phase::WarmingUp);
    until(|| hospital.phase.get() >= Phase::Faults).await;
    while hospital.phase.get() == Phase::Faults {
        hospital.pause(0..4_000).await;
        let ward = hospital.draw(0..WARDS as u64) as usize;
        // Ignore errors, since faults can make any call fail. `drain` ends any remaining holds.
        let _ = hold(&hospital, &admin, ward).await;
    }
    until(|| hospital.are_wards_done.get()).await;
    drain(&hospital, &admin).await;
    if hospital.plan.answers_everything()
        && !hospital.plan.lab.serves_few
        && !hospital.plan.loses_packets
    {
        send_ignored(&hospital, &cluster).await?;
        drain(&hospital, &admin).await;
    }
    judge(&hospital, &cluster).await?;
    validation::judge(&hospital, &admin).await?;
    // Skip the flow checks if the laboratory limits its connections, because that alone makes wards wait.
    if !hospital.plan.lab.serves_few {
        check_flow(&hospital, &cluster).await?;
    }
    hospital.phase.set(Phase::Judged);
    std::future::pending().await
}

async fn hold(hospital: &Hospital, admin: &Admin, ward: usize) -> Result<(), CallError> {
    let name = interface_of(ward);
    admin.hold_delivery(&name, DESTINATION, "").await?;
    let open = hold_confirmation::wait(admin, InterfaceNameSet([name.clone()].into())).await?;
    hospital
        .notes
        .line(format_args!("clerk: {name} is held: {open:?}"));
    if open.is_empty() {
        hospital.notes.count(HOLDS);
    }
    hospital.check(
        "holds_are_confirmed",
        !hospital.plan.is_calm || open.iter().all(|destination| destination.is_confirmed),
        &open,
    );
    let before = hospital.lab.arrived.borrow()[ward].len();
    hospital.pause(500..4_000).await;
    let since = hospital.lab.arrived.borrow()[ward][before..].to_vec();
    hospital.check(
        "nothing_is_begun_during_a_hold",
        since.len() <= open.len(),
        (&name, since),
    );
    let interface = admin
        .end_delivery_hold(&name, DESTINATION, None)
        .await?
        .interface
        .unwrap_or_default();
    if hospital.draw(0..3) == 0 {
        hospital.pause(0..200).await;
        cancel(
            hospital,
            admin,
            ward,
            interface.destinations[0].checkpoint + hospital.draw(1..3),
        )
        .await?;
    }
    Ok(())
}

async fn cancel(
    hospital: &Hospital,
    admin: &Admin,
    ward: usize,
    sequence: u64,
) -> Result<(), CallError> {
    hospital
        .notes
        .line(format_args!("clerk: cancels #{sequence} of W{ward}"));
    let request = CancelMessageRequest {
        interface: interface_of(ward),
        sequence,
        destination: DESTINATION.to_owned(),
        ..Default::default()
    };
    admin.cancel_message(request).await.map(drop)
}

/// Ends all holds, and returns once everything has been delivered and filed in four consecutive polls.
async fn drain(hospital: &Hospital, admin: &Admin) {
    let mut quiet_looks = 0;
    while quiet_looks < 4 {
        sleep(Duration::from_secs(1)).await;
        let interfaces = admin.all_interfaces("in/").await.unwrap_or_default();
        let mut is_quiet = !interfaces.is_empty()
            && hospital.lab.unfiled.get() + hospital.lab.uncommitted.get() == 0;
        for interface in interfaces {
            let state = &interface.destinations[0];
            is_quiet &= state.checkpoint == interface.last_sequence && !state.holder.is_empty();
            // Ignore errors: the next poll shows whether the hold has ended.
            if state.operator_hold.is_some() {
                let _ = admin
                    .end_delivery_hold(&interface.name, DESTINATION, None)
                    .await;
            } else if state.held {
                let _ = admin
                    .resume_delivery(&interface.name, DESTINATION, None)
                    .await;
            } else if state.checkpoint + 1 == interface.last_sequence {
                // If the last order is refused, no other may follow to show that the laboratory works.
                let request = ResolveMessageRequest {
                    interface: interface.name.clone(),
                    sequence: interface.last_sequence,
                    destination: DESTINATION.to_owned(),
                    decision: Decision::BypassBreaker.into(),
                    ..Default::default()
                };
                let _ = admin.resolve_message(request).await;
            }
        }
        quiet_looks = if is_quiet { quiet_looks + 1 } else { 0 };
    }
}

/// For each of two wards, sends a lab order that the laboratory ignores. Checks that a third ward is not blocked, that
/// the status names the cause, and that cancelling the ignored orders resumes delivery.
async fn send_ignored(hospital: &Hospital, cluster: &Cluster) -> turmoil::Result {
    let admin = cluster.admin();
    let producer = cluster.producer().start()?;
    let send = async |ward, number| {
        producer
            .send(
                &interface_of(ward),
                Message::new(hospital.plan.text((ward, number))),
            )
            .await
    };
    let arrives = async |check, ward: usize, number, seconds| {
        let arrival = until(|| hospital.lab.arrived.borrow()[ward].contains(&number));
        hospital.check(
            check,
            timeout(Duration::from_secs(seconds), arrival).await.is_ok(),
            (ward, number),
        );
    };
    until(|| hospital.notes.now_us() / 1_000 > hospital.lab.down_until_ms.get()).await;
    let ignored = [send(0, IGNORED).await?, send(1, IGNORED).await?];
    sleep(Duration::from_secs(1)).await;
    send(2, IGNORED + 1).await?;
    tokio::join!(
        arrives("one_interface_stops_no_other", 2, IGNORED + 1, 15),
        sleep(Duration::from_secs(13))
    );
    let problems = admin.list_problems(Default::default()).await?.problems;
    hospital.check(
        "status_names_the_cause",
        problems
            .iter()
            .any(|problem| problem.reason.contains("acknowledgement")),
        &problems,
    );
    for (ward, accepted) in ignored.iter().enumerate() {
        cancel(hospital, &admin, ward, accepted.sequence).await?;
    }
    // The gateway replaces the silent connection, and may first wait up to `affinity_ms` for outstanding replies to
    // earlier orders.
    let state = admin
        .get_interface(&interface_of(0))
        .await?
        .destinations
        .remove(0);
    let seconds = if state.owed_replies > 0 {
        4 + AFFINITY_MS / 1_000
    } else {
        4
    };
    send(0, IGNORED + 2).await?;
    arrives("a_cancel_ends_the_wait", 0, IGNORED + 2, seconds).await;
    hospital.notes.count(CANCELS);
    Ok(())
}
