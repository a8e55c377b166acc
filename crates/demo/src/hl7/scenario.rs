//! Runs the HL7 demo's whole scenario, from starting three empty nodes to building the report.

use std::time::Duration;

use anyhow::{Context, Error, Result, bail};
use futures_util::FutureExt;
use ordo_cli_support::nodes::Nodes;
use ordo_client::proto::Interface;
use ordo_client::{Admin, Cluster, Credentials};
use ordo_tls::{Connector, Protocol};
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::super::screen::Screen;
use super::faults::{FaultScript, behind, interfaces};
use super::feed;
use super::follower::{DemoEvent, MessageFollower};
use super::identities::{OPERATOR, ParticipantIdentities, READER, VIEWER};
use super::messages::DemoMessages;
use super::operator::OnCallOperator;
use super::outage::RoutingDirectory;
use super::participants::{Participants, create_interfaces};
use super::report::{InterfaceEvidence, Report};
use super::routing::LABS;
use super::security::{self, SecurityReport};
use super::{Args, INTERFACES, SURGERY, WARDS};

/// After the last message is sent, the demo fails if deliveries make no progress for this long.
const STANDSTILL_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the scenario on nodes that are configured but not yet started.
pub async fn play(
    args: &Args,
    messages: &DemoMessages,
    screen: &Screen,
    nodes: &mut Nodes,
) -> Result<Report> {
    let cluster = nodes.connect()?;
    let leader = nodes.start_all(&cluster).await?;
    screen.note(&format!(
        "three nodes are running at {}; node {leader} is the leader",
        nodes.addresses().join(", ")
    ));
    let admin = admin_of(&cluster);
    create_interfaces(&admin, args, messages).await?;
    let identities = ParticipantIdentities::create(nodes, &cluster, &admin).await;
    let identities = identities.context("creating identities and granting their roles")?;
    let anonymous_refusal = introduce_security(nodes, screen).await?;
    let viewer = admin_of(&identities.viewer);
    let on_call = admin_of(&identities.operator);
    let hospital = identities.mllp.as_ref().map(|mllp| mllp.hospital.clone());
    let hospital = hospital.map(|settings| Connector::new(settings, Protocol::Mllp));
    let hospital = hospital.transpose()?;
    let (events, happened) = mpsc::unbounded_channel();
    let total = messages.count();
    // The stage outage begins after 2/5 of the messages: between the leader kill (1/3) and the laboratory outage (2/3).
    let directory = RoutingDirectory::new(
        messages
            .have_scripted_failures()
            .then_some(total as usize * 2 / 5),
    );
    let mut participants =
        Participants::start(&identities, &admin, args, messages, &directory, &events).await?;
    let endpoints = participants.endpoints();
    for (index, ((name, _), endpoint)) in INTERFACES.iter().zip(&endpoints).enumerate() {
        let failure = failure_text(index, messages);
        screen.note(&format!("{name}: MLLP at {endpoint}; {failure}"));
    }
    screen.note(&format!(
        "{total} messages, {} per second: validate, enrich and route (two workers each), then {}",
        args.rate,
        LABS.join(" or ")
    ));
    if messages.are_generated && !args.no_faults {
        screen.note("replies wait for validate, whose rejections are final: an invalid order is refused to its sender, and blocks nothing");
    }

    let tally = watch::Sender::new(0);
    let script = FaultScript {
        cluster: &cluster,
        admin: &admin,
        screen,
        answered: tally.subscribe(),
        total,
    };
    let operator = OnCallOperator {
        admin: &on_call,
        screen,
        answered: tally.subscribe(),
        total,
    };
    let faults = async {
        if args.no_faults {
            return Ok(None);
        }
        script.play(nodes, &mut participants.labs).await.map(Some)
    };
    let revocation = async {
        if !args.secure || args.no_faults {
            return Ok(None);
        }
        script.wait_for(total.div_ceil(2)).await?;
        let revoked = security::revoke_a_worker(&admin, &mut participants.workers, screen);
        revoked.await.map(Some)
    };
    let decisions = async {
        if messages.have_scripted_failures() {
            let held = operator.correct(INTERFACES[SURGERY].0, 3);
            // Wait until the patient's two later orders are parked behind the failed one.
            let held_key = operator.correct(INTERFACES[WARDS].0, 2);
            tokio::try_join!(held, held_key, directory.play(screen).map(Ok))?;
        }
        anyhow::Ok(())
    };
    let story = async {
        let feed = feed::run(
            &messages.by_interface,
            &endpoints,
            hospital.as_ref(),
            args.rate,
            &tally,
            &events,
        );
        let (fed, faults, revocation, ()) = tokio::try_join!(feed, faults, revocation, decisions)?;
        let interfaces = wait_until_delivered(&viewer).await?;
        let destinations = interfaces
            .iter()
            .flat_map(|interface| &interface.destinations);
        let outcomes = destinations.map(|destination| destination.delivered + destination.skipped);
        let outcomes = outcomes.sum();
        // Sending cannot fail, because the `MessageFollower`, which holds the channel's receiver, lives as long as this
        // future.
        let _ = events.send(DemoEvent::End { outcomes });
        anyhow::Ok((fed, faults, revocation, interfaces))
    };
    let follower = MessageFollower::new(messages, &viewer, screen);
    let played = async { tokio::try_join!(story, follower.run(happened)) };
    let ((fed, faults, revocation, interfaces), seen) = tokio::select! {
        played = played => played?,
        error = forward_watch_events(identities.viewer.watch("", "0"), &events) => return Err(error),
    };

    let outage = directory.outage(&seen);
    let mut report = Report::new(seen.from_sent, seen.from_accepted, faults);
    if let Some(outage) = outage {
        report.add_outage(outage);
    }
    for (index, state) in interfaces.iter().enumerate() {
        let evidence = InterfaceEvidence {
            messages: &messages.by_interface[index],
            feed: &fed[index],
            observations: &seen.interfaces[index],
            state,
            by_patient: index == WARDS && messages.have_scripted_failures(),
        };
        report.add(&evidence, participants.labs.iter().map(|lab| &lab[index]));
    }
    if let Some(anonymous_refusal) = anonymous_refusal {
        let reader = admin_of(&identities.reader);
        let read = security::read_a_dead_letter(&viewer, &reader, screen).await?;
        report.security = Some(SecurityReport {
            audit: security::show_audit(&reader, read.as_ref(), screen).await?,
            anonymous_refusal,
            revocation,
            read,
        });
    }
    participants.stop().await;
    Ok(report)
}

fn admin_of(cluster: &Cluster) -> Admin {
    cluster.admin().timeout(Duration::from_secs(30))
}

/// If the nodes are secure, prints each participant's roles, makes a call without credentials, and returns that call's
/// error. Otherwise returns `None`.
async fn introduce_security(nodes: &Nodes, screen: &Screen) -> Result<Option<String>> {
    let Some(certificates) = nodes.security() else {
        return Ok(None);
    };
    screen.note("TLS and roles are required: cert:gateway is producer and consumer, and each worker has a token for its stage");
    screen.note(&format!(
        "{OPERATOR} is operator and reader on {} and {}, {VIEWER} is a viewer, and {READER} a reader",
        INTERFACES[SURGERY].0, INTERFACES[WARDS].0
    ));
    screen.note("MLLP uses TLS: the hospital has a client certificate, and the laboratories' self-signed ones are pinned");
    let anonymous = nodes.connect_with(Credentials::new().ca(certificates.ca()))?;
    security::call_anonymously(&anonymous, screen)
        .await
        .map(Some)
}

/// Describes how a failed order affects the later orders of interface `index`.
fn failure_text(index: usize, messages: &DemoMessages) -> &'static str {
    match index {
        SURGERY if messages.have_scripted_failures() => {
            "a failed order blocks later orders until an operator resolves it"
        }
        WARDS if messages.have_scripted_failures() => {
            "a failed order blocks later orders for the same patient"
        }
        _ => "a failed order is skipped",
    }
}

/// Forwards the events of the cluster's watch stream to the `MessageFollower` until the stream fails, and returns the
/// error.
async fn forward_watch_events(
    mut watch: ordo_client::Watch,
    events: &UnboundedSender<DemoEvent>,
) -> Error {
    loop {
        match watch.next().await {
            Ok(event) => {
                // Sending fails only after the demo has ended and dropped the receiver.
                let _ = events.send(DemoEvent::Reported(event));
            }
            Err(error) => {
                return Error::new(error).context("watching message outcomes");
            }
        }
    }
}

/// Waits until every laboratory's checkpoint has reached the last sequence, and returns the interfaces' final state.
async fn wait_until_delivered(admin: &Admin) -> Result<Vec<Interface>> {
    let mut before = 0;
    let mut since = Instant::now();
    loop {
        let interfaces = interfaces(admin).await?;
        let left: u64 = LABS.iter().map(|lab| behind(&interfaces, lab)).sum();
        if left == 0 {
            return Ok(interfaces);
        }
        if left != before {
            (before, since) = (left, Instant::now());
        }
        if since.elapsed() > STANDSTILL_MAX {
            bail!(
                "deliveries stalled with {left} remaining; run the demo with --keep, then `ordo why`"
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}
