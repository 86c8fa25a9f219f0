//! Decides when a call goes to a further member.

use super::{
    ATTEMPT_TIMEOUT, Call, Caller, Cluster, LOST, NO_CONNECTION, Round, is_of_learner, within,
};
use crate::{methods, wire};
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use http::HeaderMap;
use http::uri::PathAndQuery;
use prost::Message;
use std::time::Duration;
use tonic::{Code, Status};

/// After this long the next member is asked too. A short lease and a health check must outlast it.
const HEAD_START: Duration = Duration::from_secs(1);

impl Cluster {
    /// Sends a client's request, and waits until the response begins. The request goes to the next member if it cannot
    /// have had an effect.
    pub async fn start(
        &self,
        turn: usize,
        path: PathAndQuery,
        headers: HeaderMap,
        request: Bytes,
    ) -> Result<Call, Status> {
        let round = Round::new(turn);
        // Each pass uses up a member.
        loop {
            let mut call = self.open(&round, path.clone(), headers.clone()).await?;
            call.send(request.clone(), true);
            let Err(error) = call.begin().await else {
                return Ok(call);
            };
            if is_of_learner(&error) {
                continue;
            }
            let is_lost_read =
                error.message().starts_with(LOST) && methods::READS.contains(&path.as_str());
            if !(is_lost_read || error.message() == NO_CONNECTION) {
                return Err(error);
            }
            round.note(error);
        }
    }

    /// Makes a call that is safe to repeat, and has one request and one response.
    pub async fn ask<R: Message + Default>(
        &self,
        path: &'static str,
        caller: &Caller,
        request: &impl Message,
    ) -> Result<R, Status> {
        let request = wire::encode(request);
        wire::decode(
            &self
                .first_call(path, caller, &request, true)
                .await?
                .only()
                .await?,
        )
    }

    /// The answers of all voters that can be reached. It fails if one of them does.
    pub(crate) async fn ask_all<R: Message + Default>(
        &self,
        path: &'static str,
        caller: &Caller,
        request: &impl Message,
    ) -> Result<Vec<R>, Status> {
        let (round, path, mut all) = (Round::new(0), PathAndQuery::from_static(path), Vec::new());
        round.note(Status::unavailable(NO_CONNECTION));
        while let Ok(mut call) = self.open(&round, path.clone(), caller.headers()).await {
            call.send(wire::encode(request), true);
            match call.only().await {
                Err(error) if is_of_learner(&error) => {}
                answer => all.push(wire::decode(&answer?)?),
            }
        }
        Ok(all)
    }

    /// Sends a request that is safe to repeat to further members, until a response begins.
    pub(crate) async fn first_call(
        &self,
        path: &'static str,
        caller: &Caller,
        request: &Bytes,
        is_unary: bool,
    ) -> Result<Call, Status> {
        let mut turns = self.turns();
        let round = &Round::new(turns.start);
        let mut attempts = FuturesUnordered::new();
        let attempt = || async move {
            let path = PathAndQuery::from_static(path);
            let mut call = self.open(round, path, caller.headers()).await?;
            call.send(request.clone(), is_unary);
            call.begin().await.map(|()| call)
        };
        loop {
            attempts.extend(turns.next().map(|_| within(ATTEMPT_TIMEOUT, attempt())));
            match tokio::time::timeout(HEAD_START, attempts.next()).await {
                Ok(Some(Err(error))) if error.code() == Code::Unavailable => round.note(error),
                Ok(Some(Err(error))) if is_of_learner(&error) => {}
                Ok(Some(answer)) => return answer,
                Ok(None) => return Err(self.failure(round)),
                Err(_silence) => {}
            }
        }
    }
}
