//! Limits the number of concurrent expensive requests, such as bulk changes and exports, across the API and the
//! console.

use axum::http::StatusCode;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::problem::Problem;

/// Maximum number of concurrent bulk operations. Each operation holds all the interfaces or rows that it selects in
/// memory.
const BULK_OPERATIONS_MAX: usize = 8;

static BULK_PERMITS: Semaphore = Semaphore::const_new(BULK_OPERATIONS_MAX);

/// Acquires a permit for a bulk change, the preview of a bulk change, or an export. Fails with 429 instead of waiting
/// if no permit is free.
pub(crate) fn try_acquire() -> Result<SemaphorePermit<'static>, Problem> {
    BULK_PERMITS.try_acquire().map_err(|_| {
        let text =
            format!("this server runs {BULK_OPERATIONS_MAX} bulk operations, which is its limit");
        Problem::new(StatusCode::TOO_MANY_REQUESTS, text)
    })
}
