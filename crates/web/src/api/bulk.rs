//! Changes to many interfaces, which take many calls to the cluster.

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use ordo_client::proto::{Role, RoleGrant};
use ordo_client::{Admin, Reason};

use super::extract::Json;
use crate::places;
use crate::problem::{FieldError, Problem};

/// Most failures that a problem lists.
const FAILURES_MAX: usize = 100;

/// The response: 200, or 207 if some parts failed and others may have been done.
pub(super) type BulkAnswer<T> = Result<(StatusCode, Json<T>), Problem>;

/// Runs a change to its end, also if the client goes away.
pub(super) async fn run<T: Send + 'static>(
    change: BoxFuture<'static, BulkAnswer<T>>,
) -> BulkAnswer<T> {
    let place = places::take()?;
    let task = tokio::spawn(async move {
        let _place = place;
        change.await
    });
    let ended = |_| {
        Err(Problem::outcome_unknown(
            "the change was interrupted; check the state".to_owned(),
        ))
    };
    task.await.unwrap_or_else(ended)
}

/// Refuses a caller who could change nothing, so that it gets 403 instead of a failure for each interface. The nodes
/// still check every change.
pub(super) async fn require_operator(admin: &Admin) -> Result<(), Problem> {
    let caller = admin.caller().await?;
    let may_change = |grant: &RoleGrant| matches!(grant.role(), Role::Operator | Role::Admin);
    if caller.access_mode != "required" || caller.grants.iter().any(may_change) {
        return Ok(());
    }
    let text = "this needs the role `operator`; an admin can add it with `ordo access grant`";
    Err(Problem::new(StatusCode::FORBIDDEN, text).because(Reason::PermissionDenied))
}

/// The problem of a change that failed and changed nothing. `failures` are interfaces with their errors.
pub(super) fn unchanged(failed: u64, failures: impl Iterator<Item = (String, String)>) -> Problem {
    let errors = failures
        .take(FAILURES_MAX)
        .map(|(field, detail)| FieldError { field, detail });
    let text = format!(
        "nothing was changed; see `errors` for {}",
        ordo_wire::units::counted(failed, "failure")
    );
    Problem {
        errors: errors.collect(),
        ..Problem::new(StatusCode::CONFLICT, text)
    }
}

pub(super) const fn answer<T>(has_failures: bool, outcome: T) -> (StatusCode, Json<T>) {
    if has_failures {
        (StatusCode::MULTI_STATUS, Json(outcome))
    } else {
        (StatusCode::OK, Json(outcome))
    }
}
