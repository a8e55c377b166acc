//! A macro that implements a generated gRPC service trait without `#[tonic::async_trait]`, to save compile time.
//!
//! That attribute adds lifetime bounds to each method. Under such bounds the compiler cannot use its trait cache, and
//! proves again for each method that the node's whole context is `Sync`, which takes more than half of the time to
//! check this crate. The macro boxes each future in a function without bounds instead.

/// Implements each listed method of a gRPC service trait by calling the type's inherent `async fn` of the same name.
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
