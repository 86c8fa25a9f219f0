//! rusd's own services over gRPC, generated from the table in [`rusd_api::own`].

use super::handler::handlers;
use super::services::Services;
use super::status::status;
use super::{Answer, Received};
use rusd_api::own::{OwnRpc, own_rpcs};
use rusd_proto::rusdpb;
use std::sync::Arc;
use tonic::Response;
use tonic::codec::CompressionEncoding::Gzip;
use tower_service::Service as _;

macro_rules! services {
    ($($service:ident = $full_name:literal, $module:ident::$server:ident {
        $($rpc:ident = $name:literal, $route:literal, $access:ident,
            $method:ident as $function:ident: $request:ident -> $response:ident;)*
    })*) => {
        $(impl rusdpb::$module::$service for Services {
            handlers! {$(
                fn $method(services, request: rusdpb::$request) -> rusdpb::$response {
                    let (caller, request) = services.received(request);
                    services.api.$function(&caller, request).await.map(Response::new).map_err(status)
                }
            )*}
        })*

        /// Hands a call to its service. A response is compressed only if the request was.
        pub(super) fn serve(
            rpc: OwnRpc,
            services: Arc<Services>,
            request: http::Request<Received>,
            bytes_max: usize,
            is_compressed: bool,
        ) -> Answer {
            match rpc {
                $($(OwnRpc::$rpc)|* => {
                    let mut server = rusdpb::$module::$server::from_arc(services).max_decoding_message_size(bytes_max);
                    if is_compressed {
                        server = server.accept_compressed(Gzip).send_compressed(Gzip);
                    }
                    server.call(request)
                })*
            }
        }
    };
}

own_rpcs!(services);
