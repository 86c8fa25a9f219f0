//! Calls that are safe to repeat. They go to further members while none has answered.

use super::{ATTEMPT_TIMEOUT, Call, Caller, Cluster, NO_CONNECTION, NO_RESPONSE, within};
use crate::wire;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use http::uri::PathAndQuery;
use parking_lot::Mutex;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// After this long the next member is asked too. A short lease and a health check must outlast it.
const HEAD_START: Duration = Duration::from_secs(1);

impl Cluster {
    /// Makes a call that has one request and one response.
    pub async fn ask<R: Message + Default>(
        &self,
        path: &'static str,
        caller: &Caller,
        request: &impl Message,
    ) -> Result<R, Status> {
        let request = wire::encode(request);
        wire::decode(&self.first_response(path, caller, &request, true).await?.0)
    }

    /// The first response of any member. A member that was asked earlier and is still silent must accept a new
    /// connection before it gets more calls.
    pub async fn first_response(
        &self,
        path: &'static str,
        caller: &Caller,
        request: &Bytes,
        is_unary: bool,
    ) -> Result<(Bytes, Call), Status> {
        let silent = &Mutex::new(Vec::new());
        let attempt = |turn| async move {
            let path = PathAndQuery::from_static(path);
            let mut call = self.open(turn, path, caller.headers()).await?;
            call.send(request.clone(), is_unary);
            silent.lock().push((turn, call.connection.clone()));
            let response = call.message().await;
            silent
                .lock()
                .retain(|(_, it)| !Arc::ptr_eq(it, &call.connection));
            let response = response?.ok_or_else(|| Status::unavailable(NO_RESPONSE))?;
            for (_, overtaken) in silent.lock().iter().filter(|(asked, _)| *asked < turn) {
                overtaken.retire();
            }
            if is_unary {
                // Reads the trailers, as `exchange` does.
                call.chunk().await?;
            }
            Ok((response, call))
        };
        let (mut turns, mut attempts, mut failure) = (self.turns(), FuturesUnordered::new(), None);
        loop {
            if let Some(turn) = turns.next() {
                attempts.push(within(ATTEMPT_TIMEOUT, attempt(turn)));
            }
            match tokio::time::timeout(HEAD_START, attempts.next()).await {
                // The first failure says more than a later timeout.
                Ok(Some(Err(error))) if error.code() == Code::Unavailable => {
                    failure = failure.or(Some(error))
                }
                Ok(Some(answer)) => return answer,
                Ok(None) => {
                    return Err(failure.unwrap_or_else(|| Status::unavailable(NO_CONNECTION)));
                }
                Err(_silence) => {}
            }
        }
    }
}
