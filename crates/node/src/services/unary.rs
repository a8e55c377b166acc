//! Serves all services that have only unary calls through a single server type. See [`ordo_wire::unary`].

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ordo_wire::unary::{BytesCodec, Frame, Rpc};
use std::convert::Infallible;
use std::sync::Arc;
use tonic::server::Grpc;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use tower::service_fn;

/// The future of a unary call, which resolves to the encoded response.
pub(super) type UnaryCallFuture<'a> = BoxFuture<'a, Result<Response<Bytes>, Status>>;

/// A service that has only unary calls.
pub(super) trait Methods: Send + Sync {
    /// The name of the service, such as `ordo.v1.AdminService`.
    fn name(&self) -> &'static str;

    /// Decodes the request and starts the method at `path`.
    fn call(&self, path: &str, request: Request<Bytes>) -> Result<UnaryCallFuture<'_>, Status>;
}

/// Implements [`Methods`] for a type by dispatching each RPC to the type's `async fn` of the same name.
/// [`ordo_wire::unary_methods`] invokes this macro.
macro_rules! methods {
    ($type:ty, $name:literal $(, $method:ident($request:ident))*) => {
        impl $crate::services::unary::Methods for $type {
            fn name(&self) -> &'static str {
                $name
            }

            fn call(
                &self,
                path: &str,
                request: tonic::Request<bytes::Bytes>,
            ) -> Result<$crate::services::unary::UnaryCallFuture<'_>, tonic::Status> {
                use $crate::services::unary::{decoded, encoded};
                use ordo_wire::{unary::Rpc, v1};
                match path {
                    $(v1::$request::PATH => {
                        let request = decoded::<v1::$request>(request)?;
                        let reasons = $crate::calls::reasons::ReasonRedactor::of(&request);
                        let encode = move |mut response: tonic::Response<_>| {
                            reasons.hide(response.get_mut());
                            encoded::<v1::$request>(response)
                        };
                        Ok(Box::pin(async move { self.$method(request).await.map(encode) }))
                    })*
                    _ => Err(tonic::Status::unimplemented("")),
                }
            }
        }
    };
}
pub(super) use methods;

pub(super) fn decoded<Q: Rpc>(request: Request<Bytes>) -> Result<Request<Q>, Status> {
    let (metadata, extensions, frame) = request.into_parts();
    let message = Q::from_frame(frame)?;
    Ok(Request::from_parts(metadata, extensions, message))
}

pub(super) fn encoded<Q: Rpc>(response: Response<Q::Response>) -> Response<Bytes> {
    let (metadata, message, extensions) = response.into_parts();
    Response::from_parts(metadata, message.to_frame(), extensions)
}

/// Maximum sizes of a request and of a response, in bytes. `None` selects tonic's default: 4 MiB for a request, and no
/// limit for a response.
#[derive(Clone, Copy, Default)]
pub(super) struct UnarySizeLimits {
    pub(super) request: Option<usize>,
    pub(super) response: Option<usize>,
}

/// Adds `service` to `routes`.
pub(super) fn add(routes: Routes, service: Arc<dyn Methods>, limits: UnarySizeLimits) -> Routes {
    let paths = format!("/{}/{{*method}}", service.name());
    let server = service_fn(move |request: axum::extract::Request| {
        let service = Arc::clone(&service);
        let uri = request.uri().clone();
        let method = service_fn(move |request: Request<Bytes>| {
            let service = Arc::clone(&service);
            let uri = uri.clone();
            async move { service.call(uri.path(), request)?.await }
        });
        let mut grpc =
            Grpc::new(BytesCodec).apply_max_message_size_config(limits.request, limits.response);
        async move { Ok::<_, Infallible>(grpc.unary(method, request).await) }
    });
    let router = routes.into_axum_router();
    Routes::from(router.route_service(&paths, server))
}
