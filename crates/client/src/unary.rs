//! Sends one unary call whose request and response are already encoded as bytes; see [`ordo_wire::unary`].

use crate::dialer::Transport;
use crate::operator::Operator;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::uri::PathAndQuery;
use ordo_wire::limits::RESPONSE_BYTES_MAX;
use ordo_wire::unary::{BytesCodec, Rpc};
use tonic::client::Grpc;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

/// An encoded unary request, with the gRPC path of its method.
pub(crate) struct EncodedCall {
    path: &'static str,
    frame: Bytes,
}

impl EncodedCall {
    pub(crate) fn of<Q: Rpc>(request: &Q) -> Self {
        Self {
            path: Q::PATH,
            frame: request.to_frame(),
        }
    }

    /// Sends the request once, and returns the encoded response.
    #[inline(never)]
    pub(crate) fn send(
        &self,
        channel: Transport,
        operator: Operator,
    ) -> BoxFuture<'static, Result<Bytes, Status>> {
        let mut client = Grpc::new(InterceptedService::new(channel, operator))
            .max_decoding_message_size(RESPONSE_BYTES_MAX)
            .max_encoding_message_size(RESPONSE_BYTES_MAX);
        let request = Request::new(self.frame.clone());
        let path = PathAndQuery::from_static(self.path);
        Box::pin(async move {
            let not_ready = |error| Status::unknown(format!("Service was not ready: {error}"));
            client.ready().await.map_err(not_ready)?;
            Ok(client.unary(request, path, BytesCodec).await?.into_inner())
        })
    }
}
