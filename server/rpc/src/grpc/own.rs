//! rusd's own services over gRPC, generated from the table in [`rusd_api::own`].

use super::handler::handlers;
use super::services::Services;
use super::status::status;
use rusd_api::own::own_rpcs;
use rusd_proto::rusdpb;
use tonic::Response;

macro_rules! services {
    ($($service:ident = $full_name:literal, $module:ident::$server:ident {
        $($rpc:ident = $name:literal, $route:literal,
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
    };
}

own_rpcs!(services);
