//! Reads the body of a request, within limits of size and time.

use std::time::Duration;

use axum::body::Body;
use axum::http::StatusCode;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use tokio::time::timeout;

use crate::problem::Problem;

/// Time within which a whole body must arrive.
const BODY_WITHIN: Duration = Duration::from_secs(30);

/// Reads a body of at most `bytes_max` bytes.
pub(crate) async fn read(body: Body, bytes_max: usize) -> Result<Bytes, Problem> {
    let collect = async {
        let (mut chunks, mut bytes) = (body.into_data_stream(), BytesMut::new());
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|_| Problem::invalid("body", "the body is incomplete"))?;
            if bytes.len() + chunk.len() > bytes_max {
                let text = format!("the body exceeds the limit of {bytes_max} bytes");
                return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, text));
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes.freeze())
    };
    timeout(BODY_WITHIN, collect).await.unwrap_or_else(|_| {
        let text = format!("the body did not arrive within {} s", BODY_WITHIN.as_secs());
        Err(Problem::new(StatusCode::REQUEST_TIMEOUT, text))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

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
}
