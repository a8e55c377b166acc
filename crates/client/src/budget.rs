//! Helpers that keep tokio's cooperative scheduling ([`coop`]) efficient when one task drives thousands of futures.
//!
//! Once a task has used up its budget, all of tokio's resources return `Pending`, and the task is woken later. A
//! [`FuturesUnordered`] does not notice this, and polls all of its ready futures in vain for every hundred or so that
//! make progress. A future that wakes itself immediately makes the `FuturesUnordered` yield instead.
//!
//! [`FuturesUnordered`]: futures_util::stream::FuturesUnordered

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, ready};
use tokio::task::coop;

/// Returns `Ready` if the task has cooperative budget left. Otherwise wakes the task and returns `Pending`, so that it
/// yields to other tasks.
pub(crate) fn poll_budget(context: &mut Context<'_>) -> Poll<()> {
    if coop::has_budget_remaining() {
        return Poll::Ready(());
    }
    context.waker().wake_by_ref();
    Poll::Pending
}

/// Awaits `future`, but polls it only while the current task has cooperative budget left.
pub(crate) async fn within_budget<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| {
        ready!(poll_budget(context));
        future.as_mut().poll(context)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt;
    use futures_util::stream::FuturesUnordered;
    use std::cell::Cell;
    use std::pin::Pin;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn thousands_of_answers_are_taken_with_a_few_polls_each() {
        const ANSWERS: usize = 10_000;
        let polls = Cell::new(0);
        let mut waiting: FuturesUnordered<_> = (0..ANSWERS)
            .map(|n| {
                let (reply, mut answer) = oneshot::channel();
                reply.send(n).unwrap();
                let polls = &polls;
                within_budget(poll_fn(move |context| {
                    polls.set(polls.get() + 1);
                    Pin::new(&mut answer).poll(context)
                }))
            })
            .collect();
        while let Some(answer) = waiting.next().await {
            assert!(answer.unwrap() < ANSWERS);
        }
        assert!(polls.get() < 2 * ANSWERS, "{} polls", polls.get());
    }
}
