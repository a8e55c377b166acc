//! Tries what a green `ordo status` promises.

use super::hl7::PATIENT;
use super::repository::LOCATION;
use super::site::Site;
use super::status::Restorable;
use super::until;
use crate::traffic::Traffic;
use anyhow::{Context, Result, bail, ensure};

/// No payload can be read in the repository.
pub fn encrypted(site: &Site) -> Result<()> {
    if let Some(object) = site.repository.find(PATIENT) {
        bail!("a payload is readable in the encrypted repository: {object:?}");
    }
    Ok(())
}

/// A restore into a scratch directory reaches the reported entry and time.
pub async fn restore(site: &Site, reported: Restorable) -> Result<()> {
    let scratch = tempfile::tempdir_in(site.nodes.directory())?;
    let name = scratch
        .path()
        .file_name()
        .context("a directory has a name")?;
    let line = format!(
        "restore --from {LOCATION} --identity-file backup.key --node-id 1 --data-dir {}/data",
        name.display()
    );
    let restored = async {
        let report = site.json(&line).await?;
        let index = &report["restored_index"];
        let time_ms = &report["restored_time_ms"];
        ensure!(
            index.as_u64() >= Some(reported.index) && time_ms.as_u64() >= Some(reported.time_ms),
            "it reached entry {index} at {time_ms}"
        );
        site.step(format!("  a restore reaches entry {index}"));
        Ok(())
    };
    let failure = || format!("a restore does not reach what is reported, {reported:?}");
    restored.await.with_context(failure)
}

/// A node can be stopped, the others work without it, and it comes back.
pub async fn restart(site: &mut Site, traffic: &Traffic, place: usize) -> Result<()> {
    let id = site.nodes.nodes[place].id;
    let restarted = async {
        let line = format!("cluster can-stop {id}");
        until(&line, async || site.ordo(&line).await?.ok()).await?;
        traffic.fault(format!("node {id} is restarted"));
        site.stop_node(place).await?;
        messages_flow(traffic).await?;
        site.start_node(place).await?;
        // Only a node that reaches the others and has caught up can lead.
        site.lead(place).await?;
        messages_flow(traffic).await
    };
    let failure = || format!("node {id} cannot be restarted");
    restarted.await.with_context(failure)?;
    site.step(format!("  node {id} was restarted"));
    Ok(())
}

/// While the node at `down` is away, `ordo cluster can-stop` refuses the others.
pub async fn no_other_can_stop(site: &Site, down: usize) -> Result<()> {
    let id = site.nodes.nodes[(down + 1) % 3].id;
    let ran = site.ordo(&format!("cluster can-stop {id}")).await?;
    ensure!(!ran.is_ok(), "stopping it would end the quorum, but {ran}");
    Ok(())
}

pub async fn messages_flow(traffic: &Traffic) -> Result<()> {
    // More than one for each producer and consumer, whose answers may have been on their way.
    let accepted = traffic.accepted() + 4;
    let arrived = traffic.arrived() + 4;
    until("messages to be accepted and delivered", async || {
        ensure!(traffic.accepted() >= accepted, "none is accepted");
        ensure!(traffic.arrived() >= arrived, "none is delivered");
        Ok(())
    })
    .await
}
