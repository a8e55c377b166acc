//! A request's body that checks its caller again with every part, and at its end.
//!
//! A call is admitted when its headers arrive. Without this a client could hold back the rest until after a revocation.

use crate::access::Caller;
use bytes::Bytes;
use http_body::Frame;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;

pub(super) struct Rechecked {
    body: Body,
    caller: Caller,
}

impl Rechecked {
    pub(super) const fn new(body: Body, caller: Caller) -> Self {
        Self { body, caller }
    }
}

impl http_body::Body for Rechecked {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        Poll::Ready(match self.caller.recheck() {
            Ok(()) => frame,
            Err(failure) => Some(Err(failure.to_status())),
        })
    }
}
