//! Output formats for local files and for errors. The formats for the cluster's responses are in `ordo-operations`, and
//! are re-exported here.

mod backup;
mod certificate;
mod context;
mod refusal;
mod restore;

pub use backup::{BackupList, CreatedBackup, ObsoleteBackups, PrunedBackups, verification};
pub use certificate::CertificateCard;
pub use context::ContextRow;
pub use ordo_operations::*;
pub use refusal::RefusalRow;
pub use restore::{loss_report, recovery, survey};

use ordo_client::{CallError, ConsumeError, Refusal, SendError, WorkError};
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Formats an optional path. `None` gives an empty string.
pub fn path(path: &Option<PathBuf>) -> String {
    path.as_ref()
        .map(|path| path.display().to_string())
        .unwrap_or_default()
}

#[derive(Serialize)]
struct ErrorView {
    error: String,
    exit: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    fields: BTreeMap<String, String>,
}

/// Formats an error and its exit status as a single line of JSON.
pub fn error(error: &anyhow::Error, exit: u8) -> String {
    let refusal = error.chain().find_map(refusal_of);
    let view = ErrorView {
        error: format!("{error:#}"),
        exit,
        reason: refusal.map(|refusal| refusal.reason.as_str_name()),
        leader: refusal.and_then(|refusal| refusal.leader.clone()),
        retry_after_ms: refusal
            .and_then(|refusal| refusal.retry_after)
            .map(|after| u64::try_from(after.as_millis()).unwrap_or(u64::MAX)),
        fields: refusal
            .map(|refusal| {
                refusal
                    .fields
                    .iter()
                    .map(|wrong| (wrong.field.clone(), wrong.text.clone()))
                    .collect()
            })
            .unwrap_or_default(),
    };
    serde_json::to_string(&view).expect("texts and numbers serialize")
}

/// Extracts the node's refusal from one link of an error chain, if that link is a client error that carries a refusal.
pub fn refusal_of<'a>(cause: &'a (dyn std::error::Error + 'static)) -> Option<&'a Refusal> {
    if let Some(error) = cause.downcast_ref::<CallError>() {
        return Some(error.refusal());
    }
    if let Some(
        SendError::Refused(refusal)
        | SendError::Unsent(refusal)
        | SendError::OutcomeUnknown(refusal),
    ) = cause.downcast_ref::<SendError>()
    {
        return Some(refusal);
    }
    if let Some(WorkError::Refused(refusal)) = cause.downcast_ref::<WorkError>() {
        return Some(refusal);
    }
    match cause.downcast_ref::<ConsumeError>()? {
        ConsumeError::Ended(refusal) => Some(refusal),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_without_a_refusal_has_its_text_and_status() {
        let text = error(&anyhow::anyhow!("x").context("y"), 1);
        assert_eq!(text, r#"{"error":"y: x","exit":1}"#);
    }
}
