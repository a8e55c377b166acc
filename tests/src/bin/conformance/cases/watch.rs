//! Watches, compared with that of the suite's own client.

use crate::actors::{Events, all_accepted};
use crate::case::{Case, require, wait, with_stages};
use crate::protocol::{Outcome, Watched};
use anyhow::Result;
use std::collections::BTreeSet;

/// A watch returns every event in order, and another one continues from an event's cursor.
pub async fn watch(case: &Case) -> Result<()> {
    let interface = case.declare("0", with_stages(&["work"])).await?;
    let mut watch = case.client.watch("0").await?;
    let worker = case.client.worker(&["work"], 4).await?;
    worker.serve(|work| match work.sequence {
        4 => Ok(Outcome::Reject {
            reason: "rejected".to_owned(),
        }),
        _ => Ok(Outcome::complete()),
    });
    case.client.consumer(&[&interface]).await?.ack_all();
    all_accepted(case.client.producer().await?.send_many(&interface, 6)).await?;
    // The rejected message has two events.
    let all = first_events(case, 7).await?;
    require_events(&mut watch, &all).await?;
    watch.actor.stop().await?;

    let mut resumed = case.client.watch(&all[2].cursor).await?;
    require_events(&mut resumed, &all[3..]).await
}

/// Reads the first events of the case's interfaces with the suite's own client.
pub async fn first_events(case: &Case, count: usize) -> Result<Vec<Watched>> {
    let mut watch = case.site.cluster.watch(&case.prefix, "0");
    let mut events = Vec::new();
    for _ in 0..count {
        events.push(wait("progress", "an outcome", watch.next()).await??.into());
    }
    Ok(events)
}

/// Requires that `watch` returns these events. It may repeat some.
pub async fn require_events(watch: &mut Events<Watched>, expected: &[Watched]) -> Result<()> {
    let mut seen = BTreeSet::new();
    for expected in expected {
        let mut event = watch.next().await?;
        while !seen.insert(event.cursor.clone()) {
            event = watch.next().await?;
        }
        require!(
            event == *expected,
            "watch_leaves_nothing_out",
            "expected {expected:?}, and got {event:?}"
        );
    }
    Ok(())
}
