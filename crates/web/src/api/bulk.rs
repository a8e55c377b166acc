//! Changes to many interfaces, which take many calls to the cluster.

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use ordo_client::proto::{Role, RoleGrant};
use ordo_client::{Admin, Reason};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::extract::Json;
use crate::problem::Problem;

/// Most at once. Each holds all interfaces that it selects in memory.
const CHANGES_MAX: usize = 8;

static PLACES: Semaphore = Semaphore::const_new(CHANGES_MAX);

/// The response: 200, or 207 if some parts failed.
pub(super) type BulkAnswer<T> = Result<(StatusCode, Json<T>), Problem>;

/// Takes one of the places for work on many interfaces.
pub(super) fn place() -> Result<SemaphorePermit<'static>, Problem> {
    PLACES.try_acquire().map_err(|_| {
        let text = format!("this server runs {CHANGES_MAX} bulk operations, which is its limit");
        Problem::new(StatusCode::TOO_MANY_REQUESTS, text)
    })
}

/// Runs a change to its end, also if the client goes away.
pub(super) async fn run<T: Send + 'static>(
    change: BoxFuture<'static, BulkAnswer<T>>,
) -> BulkAnswer<T> {
    let place = place()?;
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

pub(super) const fn answer<T>(has_failures: bool, outcome: T) -> (StatusCode, Json<T>) {
    match has_failures {
        true => (StatusCode::MULTI_STATUS, Json(outcome)),
        false => (StatusCode::OK, Json(outcome)),
    }
}
