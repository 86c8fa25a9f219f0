//! Decides when a call goes to a further member.

use super::{ATTEMPT_TIMEOUT, Call, Cluster, NO_CONNECTION, Request, Round, is_of_learner, within};
use crate::{methods, wire};
use futures_util::stream::{FuturesUnordered, StreamExt};
use prost::Message;
use rusd_proto::EtcdError;
use std::time::Duration;
use tonic::{Code, Status};

/// After this long the next member is asked too. A short lease and a health check must outlast it.
const HEAD_START: Duration = Duration::from_secs(1);

/// Whether another member may answer, and the failed call cannot have had an effect.
fn may_repeat(path: &str, error: &Status) -> bool {
    error.message() == NO_CONNECTION
        || (methods::READS.contains(&path) && error.code() == Code::Unavailable)
        || (methods::WRITES.contains(&path) && wire::is(error, EtcdError::Unhealthy))
}

impl Cluster {
    /// Sends a client's request, and waits until the response begins.
    pub async fn forward(&self, request: &Request) -> Result<Call, Status> {
        self.forward_from(self.turn(), request).await
    }

    /// The same, starting with the member of that turn.
    pub(crate) async fn forward_from(
        &self,
        turn: usize,
        request: &Request,
    ) -> Result<Call, Status> {
        let round = Round::new(turn);
        while let Some(outcome) = self.attempt(&round, request).await {
            match outcome {
                Err(error) if is_of_learner(&error) => {}
                Err(error) if may_repeat(request.path.as_str(), &error) => round.note(error),
                outcome => return outcome,
            }
        }
        Err(self.failure(&round))
    }

    /// Makes a call that is safe to repeat, and has one response.
    pub async fn ask<R: Message + Default>(&self, request: Request) -> Result<R, Status> {
        wire::decode(&self.first_call(request).await?.only().await?)
    }

    /// The answers of all voters that can be reached. It fails if one of them does.
    pub(crate) async fn ask_all<R: Message + Default>(
        &self,
        request: Request,
    ) -> Result<Vec<R>, Status> {
        let (round, mut all) = (Round::new(0), Vec::new());
        round.note(Status::unavailable(NO_CONNECTION));
        while let Some(outcome) = self.attempt(&round, &request).await {
            if !outcome.as_ref().is_err_and(is_of_learner) {
                all.push(wire::decode(&outcome?.only().await?)?);
            }
        }
        Ok(all)
    }

    /// Sends a request that is safe to repeat to further members, until a response begins.
    pub(crate) async fn first_call(&self, request: Request) -> Result<Call, Status> {
        let mut turns = self.turns();
        let (round, request) = (&Round::new(turns.start), &request);
        let mut attempts = FuturesUnordered::new();
        let attempt = || async move {
            let outcome = self.attempt(round, request).await;
            outcome.unwrap_or_else(|| Err(self.failure(round)))
        };
        loop {
            attempts.extend(turns.next().map(|_| within(ATTEMPT_TIMEOUT, attempt())));
            match tokio::time::timeout(HEAD_START, attempts.next()).await {
                Ok(Some(Err(error))) if is_of_learner(&error) => {}
                Ok(Some(Err(error))) if error.code() == Code::Unavailable => round.note(error),
                Ok(Some(answer)) => return answer,
                Ok(None) => return Err(self.failure(round)),
                Err(_silence) => {}
            }
        }
    }
}
