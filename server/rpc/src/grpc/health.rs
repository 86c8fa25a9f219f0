//! The health service, as gRPC brings it.

use super::handler::handlers;
use super::services::Services;
use super::status::status;
use super::streams::Messages;
use rusd_proto::health::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
    health_server::Health,
};
use tonic::Response;

impl Health for Services {
    type WatchStream = Messages<HealthCheckResponse>;

    handlers! {
        fn check(services, request: HealthCheckRequest) -> HealthCheckResponse {
            let (caller, request) = services.received(request);
            let answer = services.api.health_check(&caller, request).await;
            answer.map(Response::new).map_err(status)
        }

        fn list(services, request: HealthListRequest) -> HealthListResponse {
            let (caller, request) = services.received(request);
            let answer = services.api.health_list(&caller, request).await;
            answer.map(Response::new).map_err(status)
        }

        fn watch(services, request: HealthCheckRequest) -> Messages<HealthCheckResponse> {
            let (caller, request) = services.received(request);
            services.sent(services.api.health_watch(&caller, request).await)
        }
    }
}
