//! A request body that rechecks the caller's permissions for every frame, and at the end of the body.
//!
//! A call is admitted when its headers arrive. Without the recheck, a client could delay the body until after its
//! access was revoked.

use crate::access::Caller;
use bytes::Bytes;
use http_body::Frame;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;

pub(super) struct RecheckingBody {
    body: Body,
    caller: Caller,
}

impl RecheckingBody {
    pub(super) const fn new(body: Body, caller: Caller) -> Self {
        Self { body, caller }
    }
}

impl http_body::Body for RecheckingBody {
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
