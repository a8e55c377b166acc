//! Implements a generated gRPC service without `#[tonic::async_trait]`.
//!
//! That attribute gives each method bounds on its lifetimes. Under such bounds the compiler cannot use its cache, and
//! proves anew that the node's whole context is `Sync`, which is more than half of the time that it takes to check this
//! crate. Here the future is boxed in a function without bounds.

/// Implements each method by the type's own `async fn` of the same name.
macro_rules! service {
    (
        impl $service:ident for $type:ty {
            type $name:ident = $stream:ty;
            $(fn $method:ident($request:ty) -> $response:ty;)*
        }
    ) => {
        const _: () = {
            use futures_util::future::BoxFuture;
            use tonic::{Request, Response, Status};

            impl $service for $type {
                type $name = $stream;

                $(fn $method<'a: 'b, 'b>(
                    &'a self,
                    request: Request<$request>,
                ) -> BoxFuture<'b, Result<Response<$response>, Status>>
                where
                    Self: 'b,
                {
                    fn boxed(
                        service: &$type,
                        request: Request<$request>,
                    ) -> BoxFuture<'_, Result<Response<$response>, Status>> {
                        Box::pin(<$type>::$method(service, request))
                    }
                    boxed(self, request)
                })*
            }
        };
    };
}
pub(crate) use service;
