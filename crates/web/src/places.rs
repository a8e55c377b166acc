//! The limit on heavy requests, which the API and the console share.

use axum::http::StatusCode;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::problem::Problem;

/// Most at once. Each holds all interfaces or rows that it selects in memory.
const PLACES_MAX: usize = 8;

static PLACES: Semaphore = Semaphore::const_new(PLACES_MAX);

/// Takes one of the places for a bulk change, its preview, or an export.
pub(crate) fn take() -> Result<SemaphorePermit<'static>, Problem> {
    PLACES.try_acquire().map_err(|_| {
        let text = format!("this server runs {PLACES_MAX} bulk operations, which is its limit");
        Problem::new(StatusCode::TOO_MANY_REQUESTS, text)
    })
}
