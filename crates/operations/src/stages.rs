//! Stages that were removed while messages still need them, and warnings about stages that no worker serves.

use std::collections::{BTreeMap, BTreeSet};

use ordo_client::Admin;
use ordo_client::proto::{self, ClientKind, InterfaceConfig, ListClientsRequest};
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

/// A stage that new messages no longer pass, and whose workers are still needed.
#[derive(Debug, Serialize, ToSchema)]
pub struct RemovedStage {
    /// Name of the stage.
    pub name: String,
    /// Pending messages that have yet to pass it; an upper bound if more than 1,000 messages are unreleased.
    pub messages: u64,
    /// Dead letters whose redrive passes it, including those that are parked or being redriven.
    pub dead_letters: u64,
    /// A human-readable description of the messages and dead letters that still need the stage, with their sequences.
    pub sentence: String,
}

impl From<proto::RemovedStage> for RemovedStage {
    fn from(wire: proto::RemovedStage) -> Self {
        let mut users = Vec::new();
        if wire.messages > 0 {
            users.push(format!(
                "up to {} (#{} to #{})",
                counted(wire.messages, "message"),
                wire.first_sequence,
                wire.last_sequence
            ));
        }
        if wire.dead_letters > 0 {
            let mut named: Vec<_> = wire
                .dead_letter_sequences
                .iter()
                .map(|sequence| format!("#{sequence}"))
                .collect();
            named.extend((wire.dead_letters > named.len() as u64).then(|| "…".to_owned()));
            users.push(format!(
                "{} ({})",
                counted(wire.dead_letters, "dead letter"),
                named.join(", ")
            ));
        }
        Self {
            sentence: format!("{} is still needed by {}", wire.name, users.join(" and ")),
            name: wire.name,
            messages: wire.messages,
            dead_letters: wire.dead_letters,
        }
    }
}

/// Returns the names of the stages in a configuration.
pub fn names(config: Option<&InterfaceConfig>) -> Vec<String> {
    config
        .iter()
        .flat_map(|config| &config.stages)
        .map(|stage| stage.name.clone())
        .collect()
}

/// Returns the stages that will need workers after the interface is updated to `config`, including old stages that
/// unreleased messages still pass. Empty if the stages do not change.
pub fn needed_after(interface: &proto::Interface, config: &InterfaceConfig) -> Vec<String> {
    let before = names(interface.config.as_ref());
    let mut needed = names(Some(config));
    if needed == before {
        return Vec::new();
    }
    if interface.watermark < interface.last_sequence {
        needed.extend(before);
    }
    needed.extend(
        interface
            .removed_stages
            .iter()
            .filter(|stage| stage.messages > 0)
            .map(|stage| stage.name.clone()),
    );
    needed
}

/// Returns a warning for each of `stages` that no connected worker serves for this interface.
pub async fn unserved(admin: &Admin, interface: &str, stages: &[String]) -> Vec<String> {
    unserved_of_many(admin, vec![(interface, stages)])
        .await
        .into_keys()
        .collect()
}

/// Checks many `(interface, stages)` pairs for stages that no connected worker serves. Returns a map from each warning
/// to the affected interfaces.
pub async fn unserved_of_many(
    admin: &Admin,
    mut needed: Vec<(&str, &[String])>,
) -> BTreeMap<String, Vec<String>> {
    needed.retain(|(_, stages)| !stages.is_empty());
    let mut request = ListClientsRequest {
        kind: ClientKind::Worker.into(),
        offset: 0,
        limit: 1_000,
    };
    let mut prefixes = BTreeMap::<String, BTreeSet<String>>::new();
    let mut has_more = !needed.is_empty();
    while has_more {
        let page = match admin.list_clients(request).await {
            Ok(page) => page,
            Err(error) => {
                let all = needed.iter().map(|(interface, _)| (*interface).to_owned());
                return [(
                    format!("the workers could not be checked: {error}"),
                    all.collect(),
                )]
                .into();
            }
        };
        request.offset += page.clients.len() as u64;
        has_more = page.more;
        for worker in page
            .clients
            .into_iter()
            .filter(|worker| !worker.draining && !worker.unresponsive)
        {
            for stage in worker.stages {
                prefixes
                    .entry(stage)
                    .or_default()
                    .insert(worker.prefix.clone());
            }
        }
    }
    let mut warnings = BTreeMap::<_, Vec<_>>::new();
    for (interface, stages) in needed {
        for stage in stages.iter().collect::<BTreeSet<_>>() {
            if !prefixes
                .get(stage)
                .into_iter()
                .flatten()
                .any(|prefix| interface.starts_with(prefix))
            {
                let text = format!(
                    "no connected worker serves stage {stage}; a message that needs it holds up those behind it"
                );
                warnings.entry(text).or_default().push(interface.to_owned());
            }
        }
    }
    warnings
}
