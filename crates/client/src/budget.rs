//! Thousands of futures in one task: what tokio's [`coop`] needs to work with them.
//!
//! A task that has used up its budget finds all of tokio's resources pending, and is woken later. A [`FuturesUnordered`]
//! does not learn of it, and polls each of its futures that are ready in vain, before every hundred that make progress. A future
//! that says at once that it can go on makes it yield instead.
//!
//! [`FuturesUnordered`]: futures_util::stream::FuturesUnordered

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, ready};
use tokio::task::coop;

/// Returns pending if the task should let others run first, and wakes it at once.
pub(crate) fn poll_budget(context: &mut Context<'_>) -> Poll<()> {
    if coop::has_budget_remaining() {
        return Poll::Ready(());
    }
    context.waker().wake_by_ref();
    Poll::Pending
}

/// Polls a future only while its task has budget left.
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
