//! The health service of gRPC (H-01). It knows one service, the empty name, which stands for all of them: that serves,
//! except while the member is relaying, or while it defragments, if it was told to stop then (M-03).

use crate::{Answers, Api, Caller, Rpc, relaying};
use futures_core::stream::BoxStream;
use futures_util::{StreamExt, stream};
use rusd_messages::MemberStatus;
use rusd_proto::EtcdError;
use rusd_proto::health::health_check_response::ServingStatus;
use rusd_proto::health::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
};
use tokio::sync::watch;

/// The name that stands for all services.
const ALL_SERVICES: &str = "";

/// The states of a service, each as it comes.
pub type States = BoxStream<'static, Result<HealthCheckResponse, EtcdError>>;

impl Api {
    /// Says how a service is.
    pub(crate) async fn health_check(
        &self,
        caller: &Caller,
        request: HealthCheckRequest,
    ) -> Result<HealthCheckResponse, EtcdError> {
        self.unary(Rpc::HealthCheck, caller, (), async {
            if request.service != ALL_SERVICES {
                return Err(EtcdError::UnknownService);
            }
            Ok(self.health())
        })
        .await
    }

    /// Says how every service is.
    pub(crate) async fn health_list(
        &self,
        caller: &Caller,
        _: HealthListRequest,
    ) -> Result<HealthListResponse, EtcdError> {
        self.unary(Rpc::HealthList, caller, (), async {
            Ok(HealthListResponse {
                statuses: [(ALL_SERVICES.to_owned(), self.health())].into(),
            })
        })
        .await
    }

    /// Says how a service is, and again whenever that changes.
    pub async fn health_watch(
        &self,
        caller: &Caller,
        request: HealthCheckRequest,
    ) -> Result<Answers<States>, EtcdError> {
        self.streaming(Rpc::HealthWatch, caller, async {
            Ok(if request.service == ALL_SERVICES {
                states(
                    self.context().serving.subscribe(),
                    self.context().status.clone(),
                )
            } else {
                // It may come to be, for all that the client knows.
                let unknown = stream::once(async { Ok(state(ServingStatus::ServiceUnknown)) });
                unknown.chain(stream::pending()).boxed()
            })
        })
        .await
    }

    fn health(&self) -> HealthCheckResponse {
        serving(*self.context().serving.borrow(), &self.context().status)
    }
}

fn states(mut changes: watch::Receiver<bool>, status: MemberStatus) -> States {
    changes.mark_changed();
    stream::unfold((changes, status), |(mut changes, status)| async {
        changes.changed().await.ok()?;
        let serves = *changes.borrow_and_update();
        Some((Ok(serving(serves, &status)), (changes, status)))
    })
    .boxed()
}

fn serving(serves: bool, status: &MemberStatus) -> HealthCheckResponse {
    state(match serves && relaying::cause(status).is_none() {
        true => ServingStatus::Serving,
        false => ServingStatus::NotServing,
    })
}

fn state(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status.into(),
    }
}
