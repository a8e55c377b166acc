//! Helpers for making many calls to the cluster with bounded concurrency, and for reporting their outcomes.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ordo_client::{CallError, Reason};
use ordo_wire::status::Failure;

/// Makes the calls `0..count`, at most `in_flight_max` at a time, and passes each index and result to `record`. Once
/// `record` returns true, no further call starts. Returns the number of calls that were never started.
pub(crate) async fn run<F: Future>(
    count: usize,
    in_flight_max: usize,
    call: impl Fn(usize) -> F,
    mut record: impl FnMut(usize, F::Output) -> bool,
) -> u64 {
    let mut places = 0..count;
    let mut calls = FuturesUnordered::new();
    let mut is_stopped = false;
    loop {
        while !is_stopped
            && calls.len() < in_flight_max
            && let Some(place) = places.next()
        {
            let call = call(place);
            calls.push(async move { (place, call.await) });
        }
        let Some((place, result)) = calls.next().await else {
            return places.len() as u64;
        };
        is_stopped |= record(place, result);
    }
}

/// Makes the calls `0..count`, at most `in_flight_max` at a time, and returns the first error. No call starts after an
/// error for which `stops` returns true.
pub(crate) async fn first_error<T, F: Future<Output = Result<T, CallError>>>(
    count: usize,
    in_flight_max: usize,
    call: impl Fn(usize) -> F,
    stops: fn(&CallError) -> bool,
) -> Result<(), CallError> {
    let mut first = None;
    run(count, in_flight_max, call, |_, result| {
        let is_last = result.as_ref().is_err_and(stops);
        first = first.take().or(result.err());
        is_last
    })
    .await;
    first.map_or(Ok(()), Err)
}

/// Returns true if calls for other interfaces would fail in the same way, so that a bulk operation should stop.
pub(crate) fn is_futile(error: &CallError) -> bool {
    // Quarantine is also reported as a transient error, but affects only one interface.
    !matches!(error, CallError::Refused(_)) && error.refusal().reason != Reason::Quarantined
}

/// Formats the nonzero counts as the end of a sentence, such as `; 2 failed; 5 not attempted`.
pub(crate) fn other_outcomes(counts: &[(u64, &str)]) -> String {
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    counts
        .map(|(count, what)| format!("; {count} {what}"))
        .collect()
}

/// Wraps a failure that was detected on the client side as a refusal, so that it is reported like a node's refusal.
pub fn refused(failure: Failure) -> CallError {
    CallError::Refused(Box::new(failure.to_status().into()))
}
