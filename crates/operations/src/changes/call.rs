//! Sends one batch of a change plan. A batch that contains only updates is retried, so that it survives a leader
//! change.

use futures_util::future::join_all;
use ordo_client::proto::interface_change::Change;
use ordo_client::proto::{InterfaceChange, UpdateInterfaceRequest};
use ordo_client::{Admin, CallError, Reason, Refusal};

use crate::settings;

/// Maximum number of interfaces to read concurrently when checking whether updates took effect.
const READ_AT_ONCE: usize = 50;

/// Sends a batch of changes, and returns each one's new configuration version or refusal. If the batch contains only
/// updates and the outcome is unknown, it is retried once. Each update carries the version that it is based on, so none
/// is applied twice.
pub(super) async fn change(
    admin: &Admin,
    changes: Vec<InterfaceChange>,
    instances: Vec<String>,
    dry_run: bool,
) -> Result<Vec<Result<u64, Refusal>>, CallError> {
    let call = || admin.change_instances(changes.clone(), instances.clone(), dry_run);
    let first = call().await;
    let is_unknown = match &first {
        Ok(results) => results
            .iter()
            .any(|result| result.as_ref().is_err_and(Refusal::is_transient)),
        Err(error) => matches!(error, CallError::OutcomeUnknown(_)),
    };
    let updates: Option<Vec<_>> = changes
        .iter()
        .map(|change| match &change.change {
            Some(Change::Update(request)) => Some(request),
            _ => None,
        })
        .collect();
    let Some(updates) = updates else {
        return first;
    };
    if !is_unknown || dry_run {
        return first;
    }
    let Ok(mut results) = call().await else {
        return first;
    };
    for (updates, results) in updates
        .chunks(READ_AT_ONCE)
        .zip(results.chunks_mut(READ_AT_ONCE))
    {
        let checks: Vec<_> = updates
            .iter()
            .zip(results)
            .map(|(update, result)| accept_if_made(admin, update, result))
            .collect();
        join_all(checks).await;
    }
    Ok(results)
}

/// Turns a version conflict on a retried update into a success if the interface already has the requested
/// configuration, as happens when the first attempt took effect.
async fn accept_if_made(
    admin: &Admin,
    update: &UpdateInterfaceRequest,
    result: &mut Result<u64, Refusal>,
) {
    if result
        .as_ref()
        .is_err_and(|refusal| refusal.reason == Reason::ConfigVersion)
        && let Ok(now) = admin.get_interface(&update.name).await
        && now.config
            == update
                .config
                .clone()
                .and_then(|config| settings::completed(config).ok())
    {
        *result = Ok(now.config_version);
    }
}
