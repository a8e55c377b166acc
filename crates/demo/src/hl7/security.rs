//! The additional steps of `--secure`. Each makes real calls, and ends the demo with an error if access control fails.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ordo_client::proto::ListAuditRowsRequest;
use ordo_client::{Admin, Cluster, Reason, WorkError};
use ordo_format::escape::one_line;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::super::screen::Screen;
use super::INTERFACES;
use super::identities::{OPERATOR, READER, VIEWER};
use super::workers::{WORKERS_PER_STAGE, worker_name};

/// The stage in which one worker's token is revoked. This is the slowest stage, whose workers most likely have a
/// message in flight.
const REVOKED_STAGE: &str = "enrich";
/// Time limit for the revoked worker to stop.
const STOP_MAX: Duration = Duration::from_secs(60);

/// The results of the additional steps of `--secure`.
#[derive(Debug, Serialize)]
pub struct SecurityReport {
    /// The error with which the cluster refused a call without credentials.
    pub anonymous_refusal: String,
    /// The result of revoking a worker's token; `None` with `--no-faults`.
    pub revocation: Option<Revocation>,
    /// The result of reading a dead letter with two different roles; `None` if the run left no dead letter.
    pub read: Option<Read>,
    /// The audit rows for the actions of the operator and the reader, and for the token revocation.
    pub audit: Vec<AuditLine>,
}

/// The result of revoking a worker's token.
#[derive(Debug, Serialize)]
pub struct Revocation {
    identity: String,
    /// Time from the revocation request until the worker stopped.
    stopped_after_ms: u128,
}

/// How many payload bytes a viewer and a reader each received when they fetched the same dead letter.
#[derive(Debug, Serialize)]
pub struct Read {
    interface: &'static str,
    sequence: u64,
    viewer_payload_bytes: usize,
    reader_payload_bytes: usize,
}

/// The fields of an audit row that the demo prints.
#[derive(Debug, Serialize)]
pub struct AuditLine {
    actor: String,
    action: String,
    interface: String,
    detail: String,
}

/// Makes a call over TLS without credentials, and returns the expected refusal as text. Fails if the call is served.
pub async fn call_anonymously(anonymous: &Cluster, screen: &Screen) -> Result<String> {
    match anonymous.admin().all_interfaces("").await {
        Err(error) if error.refusal().reason == Reason::Unauthenticated => {
            screen.note(&format!(
                "listing interfaces without credentials is refused: {error}"
            ));
            Ok(error.to_string())
        }
        Err(error) => Err(error).context("making a call without credentials"),
        Ok(_) => bail!("a call without credentials was served"),
    }
}

/// Revokes a worker's token, and waits until the cluster has refused that worker.
pub async fn revoke_a_worker(
    admin: &Admin,
    workers: &mut JoinSet<Result<()>>,
    screen: &Screen,
) -> Result<Revocation> {
    let name = worker_name(REVOKED_STAGE, WORKERS_PER_STAGE);
    let start = Instant::now();
    screen.note(&format!("$ ordo token revoke {name}"));
    let revoked = admin.revoke_token(&name).await;
    revoked.with_context(|| format!("revoking the token {name}"))?;
    let Ok(Some(Ok(Err(error)))) = timeout(STOP_MAX, workers.join_next()).await else {
        bail!(
            "worker {name} was not refused within {} s of its revocation",
            STOP_MAX.as_secs()
        );
    };
    match error.downcast_ref() {
        Some(WorkError::Refused(refusal)) if refusal.reason == Reason::CredentialsRevoked => {}
        _ => return Err(error.context("a worker stopped")),
    }
    let stopped_after_ms = start.elapsed().as_millis();
    screen.note(&format!(
        "worker {name} stopped after {stopped_after_ms} ms ({error}); the other one takes over its messages"
    ));
    Ok(Revocation {
        identity: format!("token:{name}"),
        stopped_after_ms,
    })
}

/// Fetches the first dead letter as a viewer and as a reader, and checks that only the reader gets the payload.
pub async fn read_a_dead_letter(
    viewer: &Admin,
    reader: &Admin,
    screen: &Screen,
) -> Result<Option<Read>> {
    for (interface, _) in INTERFACES {
        let listed = viewer.list_dead_letters(interface, 0, 1).await?;
        let Some(dead_letter) = listed.dead_letters.first() else {
            continue;
        };
        let sequence = dead_letter.sequence;
        let payload_bytes = async |admin: &Admin| {
            let read = admin.get_dead_letter(interface, sequence, &dead_letter.destination);
            read.await.map(|dead_letter| dead_letter.payload.len())
        };
        let viewed = payload_bytes(viewer).await?;
        let read = payload_bytes(reader).await?;
        ensure!(
            viewed == 0 && read > 0,
            "of dead letter {interface} #{sequence}, the viewer got {viewed} payload bytes and the reader {read}"
        );
        screen.note(&format!(
            "dead letter {interface} #{sequence}: the viewer {VIEWER} sees no payload; the reader {READER} gets its {read} bytes"
        ));
        return Ok(Some(Read {
            interface,
            sequence,
            viewer_payload_bytes: viewed,
            reader_payload_bytes: read,
        }));
    }
    screen.note("there is no dead letter to read as a viewer and as a reader");
    Ok(None)
}

/// Prints the audit rows of the operator, the reader and the revocation, and checks that the dead letter access in
/// `read` was audited.
pub async fn show_audit(
    reader: &Admin,
    read: Option<&Read>,
    screen: &Screen,
) -> Result<Vec<AuditLine>> {
    let mut lines = Vec::new();
    let mut request = ListAuditRowsRequest::default();
    loop {
        let page = reader.audit_rows(request).await?;
        request.after_number = page.through_number;
        let rows = page.rows.into_iter();
        let rows = rows.filter(|row| {
            [OPERATOR, READER].contains(&&*row.actor) || row.action == "token-revoke"
        });
        lines.extend(rows.map(|row| AuditLine {
            actor: row.actor,
            action: row.action,
            interface: row.interface,
            detail: row.detail,
        }));
        if !page.more {
            break;
        }
    }
    for AuditLine {
        actor,
        action,
        interface,
        detail,
    } in &lines
    {
        let text = format!("audit: {actor:<21} {action:<12} {interface:<9} {detail}");
        screen.note(&one_line(&text));
    }
    if let Some(Read { interface, .. }) = read {
        let has_row = lines
            .iter()
            .any(|line| line.actor == READER && line.interface == *interface);
        ensure!(
            has_row,
            "{READER} read a payload of {interface}, and no audit row says so"
        );
    }
    Ok(lines)
}
