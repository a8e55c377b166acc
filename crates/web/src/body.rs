//! Reads request bodies, with limits on their size, their total memory and the time they take to arrive.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::problem::Problem;

/// Timeout for receiving a whole request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// The first bytes of each body are exempt from [`BUDGET`], up to this many, so that large uploads cannot lock out
/// forms and small calls.
const FREE_BYTES: usize = 64 << 10;

/// The memory budget of all request bodies together, with one permit per byte. Bodies are read before the cluster has
/// authenticated the caller, so their memory must be bounded here.
static BUDGET: Semaphore = Semaphore::const_new(256 << 20);

/// A buffered request body, with the permits that the body holds from the memory budget.
#[derive(Default)]
struct BodyBuffer {
    bytes: Vec<u8>,
    permit: Option<SemaphorePermit<'static>>,
}

impl BodyBuffer {
    fn push(&mut self, chunk: &[u8], budget: &'static Semaphore) -> Result<(), Problem> {
        let beyond = (self.bytes.len() + chunk.len()).saturating_sub(FREE_BYTES);
        let cost = u32::try_from(beyond.min(chunk.len())).unwrap_or(u32::MAX);
        let permit = budget.try_acquire_many(cost).map_err(|_| {
            let text = "the server has no memory left for large requests; retry shortly";
            Problem::new(StatusCode::TOO_MANY_REQUESTS, text)
        })?;
        match &mut self.permit {
            Some(held) => held.merge(permit),
            none => *none = Some(permit),
        }
        self.bytes.extend_from_slice(chunk);
        Ok(())
    }
}

impl AsRef<[u8]> for BodyBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads a body of at most `bytes_max` bytes. The body counts against the shared memory budget until the returned bytes
/// are dropped.
pub(crate) async fn read(mut body: Body, bytes_max: usize) -> Result<Bytes, Problem> {
    let collect = async {
        let mut buffer = BodyBuffer::default();
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            let frame = frame.map_err(|_| Problem::invalid("body", "the body is incomplete"))?;
            if frame
                .trailers_ref()
                .is_some_and(|trailers| !trailers.is_empty())
            {
                return Err(Problem::invalid(
                    "body",
                    "trailers are not read; send them as headers",
                ));
            }
            let chunk = frame.into_data().unwrap_or_default();
            if buffer.bytes.len() + chunk.len() > bytes_max {
                let text = format!("the body exceeds the limit of {bytes_max} bytes");
                return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, text));
            }
            buffer.push(&chunk, &BUDGET)?;
        }
        Ok(Bytes::from_owner(buffer))
    };
    timeout(BODY_TIMEOUT, collect).await.unwrap_or_else(|_| {
        let text = format!(
            "the body did not arrive within {} s",
            BODY_TIMEOUT.as_secs()
        );
        Err(Problem::new(StatusCode::REQUEST_TIMEOUT, text))
    })
}

#[cfg(test)]
mod tests {

    use futures_util::stream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_body_is_limited_in_size_and_time() {
        assert_eq!(read(Body::from("abc"), 3).await.unwrap(), "abc");
        let large = read(Body::from("abcd"), 3).await.unwrap_err();
        assert_eq!(large.status, StatusCode::PAYLOAD_TOO_LARGE);
        let silent = Body::from_stream(stream::pending::<std::io::Result<Bytes>>());
        let late = read(silent, 3).await.unwrap_err();
        assert_eq!(late.status, StatusCode::REQUEST_TIMEOUT);
    }

    #[test]
    fn large_bodies_share_a_budget_that_small_ones_do_not_need() {
        static SMALL: Semaphore = Semaphore::const_new(10);
        let mut first = BodyBuffer::default();
        let large = vec![0; FREE_BYTES + 10];
        first.push(&large, &SMALL).unwrap();
        assert!(BodyBuffer::default().push(&large, &SMALL).is_err());
        BodyBuffer::default()
            .push(&large[..FREE_BYTES], &SMALL)
            .unwrap();
        drop(first);
        BodyBuffer::default().push(&large, &SMALL).unwrap();
    }
}
