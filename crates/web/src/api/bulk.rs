//! Helpers for the API's bulk changes, which affect many interfaces and take many calls to the cluster.

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use ordo_client::proto::{Role, RoleGrant};
use ordo_client::{Admin, Reason};

use super::extract::Json;
use crate::places;
use crate::problem::{FieldError, Problem};

/// Maximum number of failures that one error response lists.
const FAILURES_MAX: usize = 100;

/// The result of a bulk change. The status is 200, or 207 if some parts failed and others may have been executed.
pub(super) type BulkResult<T> = Result<(StatusCode, Json<T>), Problem>;

/// Runs a bulk change in a separate task, so that the change completes even if the HTTP client disconnects. Fails with
/// 429 if the server is at its limit of bulk operations.
pub(super) async fn run<T: Send + 'static>(
    change: BoxFuture<'static, BulkResult<T>>,
) -> BulkResult<T> {
    let place = places::try_acquire()?;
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

/// Refuses a caller who is neither operator nor admin of any interface. Such a caller then gets a single 403 instead of
/// one failure per interface. The nodes still authorize every change.
pub(super) async fn require_operator(admin: &Admin) -> Result<(), Problem> {
    let caller = admin.caller().await?;
    let may_change = |grant: &RoleGrant| matches!(grant.role(), Role::Operator | Role::Admin);
    if caller.access_mode != "required" || caller.grants.iter().any(may_change) {
        return Ok(());
    }
    let text = "this needs the role `operator`; an admin can add it with `ordo access grant`";
    Err(Problem::new(StatusCode::FORBIDDEN, text).because(Reason::PermissionDenied))
}

/// Builds the 409 error for a bulk change that failed without changing anything. `failed` is the total number of
/// failures, and `failures` yields (interface name, error text) pairs.
pub(super) fn nothing_changed_error(
    failed: u64,
    failures: impl Iterator<Item = (String, String)>,
) -> Problem {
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
