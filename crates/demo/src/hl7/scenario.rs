//! The whole scenario, from three empty nodes to the report.

use std::time::Duration;

use anyhow::{Error, Result, bail};
use ordo_cli_support::nodes::Nodes;
use ordo_client::proto::Interface;
use ordo_client::{Admin, Cluster};
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::super::screen::Screen;
use super::faults::{FaultScript, behind, interfaces};
use super::feed;
use super::follower::{Event, Follower};
use super::messages::Messages;
use super::operator::Operator;
use super::participants::Participants;
use super::report::{Evidence, Report};
use super::routing::LABS;
use super::{Args, INTERFACES, SURGERY, WARDS};

/// Time for which nothing may be delivered at the end before the demonstration gives up.
const STANDSTILL_MAX: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Runs the scenario on nodes that are configured and not started.
pub async fn play(
    args: &Args,
    messages: &Messages,
    screen: &Screen,
    nodes: &mut Nodes,
) -> Result<Report> {
    let cluster = Cluster::connect(nodes.addresses())?;
    let leader = nodes.start_all(&cluster).await?;
    screen.note(&format!(
        "three nodes are running at {}; node {leader} is the leader",
        nodes.addresses().join(", ")
    ));
    let (events, happened) = mpsc::unbounded_channel();
    let mut participants = Participants::start(&cluster, args, messages, &events).await?;
    let endpoints = participants.endpoints();
    for (index, ((name, _), endpoint)) in INTERFACES.iter().zip(&endpoints).enumerate() {
        let failure = failure_text(index, messages.have_story());
        screen.note(&format!("{name}: MLLP at {endpoint}; {failure}"));
    }
    let total = messages.count();
    screen.note(&format!(
        "{total} messages, {} per second: validate, enrich and route (two workers each), then {}",
        args.rate,
        LABS.join(" or ")
    ));

    let admin = cluster.admin().timeout(Duration::from_secs(30));
    let tally = watch::Sender::new(0);
    let script = FaultScript {
        cluster: &cluster,
        admin: &admin,
        screen,
        answered: tally.subscribe(),
        total,
    };
    let operator = Operator {
        admin: &admin,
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
    let decisions = async {
        if messages.have_story() {
            let held = operator.correct(INTERFACES[SURGERY].0, 3);
            // The other orders of the patient.
            let held_key = operator.correct(INTERFACES[WARDS].0, 2);
            tokio::try_join!(held, held_key)?;
        }
        anyhow::Ok(())
    };
    let story = async {
        let feed = feed::run(
            &messages.by_interface,
            &endpoints,
            args.rate,
            &tally,
            &events,
        );
        let (fed, faults, ()) = tokio::try_join!(feed, faults, decisions)?;
        let interfaces = settle(&admin).await?;
        let destinations = interfaces.iter().flat_map(|there| &there.destinations);
        let outcomes = destinations.map(|there| there.delivered + there.skipped);
        let outcomes = outcomes.sum();
        // The follower lives as long as this future.
        let _ = events.send(Event::End { outcomes });
        anyhow::Ok((fed, faults, interfaces))
    };
    let follower = Follower::new(messages, &admin, screen);
    let played = async { tokio::try_join!(story, follower.run(happened)) };
    let ((fed, faults, interfaces), seen) = tokio::select! {
        played = played => played?,
        error = pass_on(cluster.watch("", "0"), &events) => return Err(error),
    };

    let mut report = Report::new(seen.from_sent, seen.from_accepted, faults);
    for (index, state) in interfaces.iter().enumerate() {
        let evidence = Evidence {
            messages: &messages.by_interface[index],
            fed: &fed[index],
            seen: &seen.interfaces[index],
            state,
            by_patient: index == WARDS && messages.have_story(),
        };
        report.add(&evidence, participants.labs.iter().map(|lab| &lab[index]));
    }
    participants.stop().await;
    Ok(report)
}

/// Says what an order that fails does to the others of its interface.
fn failure_text(index: usize, has_story: bool) -> &'static str {
    match index {
        SURGERY if has_story => "a failed order blocks later orders until an operator resolves it",
        WARDS if has_story => "a failed order blocks later orders for the same patient",
        _ => "a failed order is skipped",
    }
}

/// Passes on what the cluster tells of its messages, until it tells nothing any more.
async fn pass_on(mut watch: ordo_client::Watch, events: &UnboundedSender<Event>) -> Error {
    loop {
        match watch.next().await {
            Ok(event) => {
                // Nobody listens once the demonstration is over.
                let _ = events.send(Event::Told(event));
            }
            Err(error) => {
                return Error::new(error).context("watching message outcomes");
            }
        }
    }
}

/// Waits until every laboratory is done with everything; returns the interfaces as they are then.
async fn settle(admin: &Admin) -> Result<Vec<Interface>> {
    let (mut before, mut since) = (0, Instant::now());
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
        sleep(LOOK_EVERY).await;
    }
}
