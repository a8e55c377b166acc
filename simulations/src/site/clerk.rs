//! The clerk, a client that acts as the producer and operator in the outages scenario.

use super::Site;
use super::plan::{BUSIEST, Incident, name_of};
use ordo_client::proto::{Decision, ListProblemsRequest, ResolveMessageRequest, Severity};
use ordo_client::{Admin, Message};
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub enum Task {
    CreateInterfaces,
    /// Sends a message to the interface with this index.
    Send(usize),
    /// Bypasses the circuit breaker for a burst of failures, declaring that the messages themselves are bad.
    Bypass,
    ReadDeadLetters,
    /// Checks that the status has no critical problem, and at most this many others.
    CheckStatus(usize),
}

pub(super) async fn run(site: Arc<Site>) -> turmoil::Result {
    let cluster = site.cluster();
    let admin = cluster.admin();
    let producer = cluster.producer().start()?;
    loop {
        let next = site.tasks.lock().front().copied();
        let Some(task) = next else {
            site.task_added.notified().await;
            continue;
        };
        match task {
            Task::CreateInterfaces => create_interfaces(&site, &admin).await,
            // Do not wait for the response. A message that is not accepted never finishes, which the checks detect.
            Task::Send(to) => drop(
                producer
                    .enqueue(&name_of(to), message_for(&site, to))
                    .await?,
            ),
            Task::Bypass => bypass(&site, &admin).await?,
            Task::ReadDeadLetters => read_dead_letters(&site, &admin).await?,
            Task::CheckStatus(problems_max) => check_status(&site, &admin, problems_max).await?,
        }
        site.tasks.lock().pop_front();
    }
}

/// Builds a message for an interface. If the run's incident is `FinalRejections`, messages have a key, except on the
/// first three interfaces. The busiest interface is one of those, so its bad messages cause no key hold.
fn message_for(site: &Site, interface: usize) -> Message {
    let message = Message::new("order");
    if site.plan.incident == Incident::FinalRejections && interface > BUSIEST {
        message.with_key("patient")
    } else {
        message
    }
}

async fn create_interfaces(site: &Site, admin: &Admin) {
    for interface in 0..site.plan.interfaces().end {
        let name = name_of(interface);
        while admin
            .create_interface(&name, site.plan.config(interface))
            .await
            .is_err()
            && admin.get_interface(&name).await.is_err()
        {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
    site.record().has_interfaces = true;
}

async fn bypass(site: &Site, admin: &Admin) -> turmoil::Result {
    let first = site.record().interfaces[BUSIEST]
        .iter()
        .find(|message| message.done_ms.is_none())
        .map(|message| message.sequence);
    let Some(sequence) = first else {
        return Ok(());
    };
    site.notes.line(format_args!(
        "SITE #{sequence} and those behind it are really bad"
    ));
    site.record().bypassed_ms = Some(site.now_ms());
    let destination = if site.plan.dependency.is_stage() {
        ""
    } else {
        "default"
    };
    let request = ResolveMessageRequest {
        interface: name_of(BUSIEST),
        sequence,
        destination: destination.to_owned(),
        decision: Decision::BypassBreaker.into(),
        ..ResolveMessageRequest::default()
    };
    admin.resolve_message(request).await?;
    Ok(())
}

async fn read_dead_letters(site: &Site, admin: &Admin) -> turmoil::Result {
    for interface in 0..site.plan.interfaces().end {
        let page = admin
            .list_dead_letters(&name_of(interface), 0, 1_000)
            .await?;
        for letter in page.dead_letters {
            site.record()
                .message(interface, letter.sequence)
                .failed_after = Some(letter.attempts);
        }
    }
    Ok(())
}

async fn check_status(site: &Site, admin: &Admin, problems_max: usize) -> turmoil::Result {
    let status = admin.list_problems(ListProblemsRequest::default()).await?;
    let problems = status.problems;
    if problems.len() > problems_max
        || problems
            .iter()
            .any(|it| it.severity() >= Severity::Critical)
    {
        site.notes
            .violation("bad_messages_raise_no_alarm", format_args!("{problems:?}"));
    }
    Ok(())
}
