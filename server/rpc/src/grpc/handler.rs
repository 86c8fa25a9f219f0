//! The macro that writes the methods of tonic's service traits.

/// Implements methods of a service for `Services`. Each body is asynchronous, and returns
/// `Result<Response<_>, Status>`.
///
/// This is `#[async_trait]`, except that the future is boxed in a function without lifetime bounds. Under such bounds
/// the compiler cannot cache that `Api` is `Sync`, and proves it again for each method.
macro_rules! handlers {
    ($(fn $method:ident($services:ident, $argument:ident: $request:ty) -> $response:ty { $($body:tt)* })*) => {$(
        fn $method<'services, 'future>(
            &'services self,
            request: tonic::Request<$request>,
        ) -> $crate::grpc::handler::Handled<'future, $response>
        where
            'services: 'future,
            Self: 'future,
        {
            fn boxed(
                $services: &$crate::grpc::services::Services,
                $argument: tonic::Request<$request>,
            ) -> $crate::grpc::handler::Handled<'_, $response> {
                Box::pin(async move { $($body)* })
            }
            boxed(self, request)
        }
    )*};
}
pub(super) use handlers;

/// What a method of a service returns.
pub(super) type Handled<'a, T> =
    futures_util::future::BoxFuture<'a, Result<tonic::Response<T>, tonic::Status>>;
