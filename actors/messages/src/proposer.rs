//! How an actor proposes: it encodes a request under an id of its own, tells Raft, and gets the outcome later.

use crate::raft::Propose;
use crate::{Pending, Port, Reply, Term, Timed, Turn};
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::request::{self, RequestIds};
use rusd_proto::{ApplyResult, EtcdError, RequestKind};
use std::sync::Arc;

/// Raft's port for proposals, with the ids that they are made under.
#[derive(Clone, Debug)]
pub struct Proposer {
    port: Port<Propose>,
    ids: Arc<RequestIds>,
    /// What an encoded request of a client may have at most; none: the proposals are this member's own.
    bytes_max: Option<usize>,
}

impl Proposer {
    /// Proposals of this member's own to `port`, under its ids.
    pub fn new(port: Port<Propose>, ids: Arc<RequestIds>) -> Self {
        Self {
            port,
            ids,
            bytes_max: None,
        }
    }

    /// For requests of clients: those of more than so many bytes are refused, and who answers them times them.
    pub fn for_clients(self, bytes_max: usize) -> Self {
        Self {
            bytes_max: Some(bytes_max),
            ..self
        }
    }

    /// Proposes; what is returned resolves when the request is applied on this member. Errors: `RequestTooLarge`,
    /// `TooManyRequests` if Raft's queue is full, `Stopped` if Raft has stopped.
    pub fn propose(&self, request: InternalRaftRequest) -> Result<Pending<ApplyResult>, EtcdError> {
        self.propose_in_turn(request, None)
    }

    /// As [`propose`](Self::propose), in a turn that ends when the request is applied, or is given up before.
    pub fn propose_in_turn(
        &self,
        request: InternalRaftRequest,
        turn: Option<Turn>,
    ) -> Result<Pending<ApplyResult>, EtcdError> {
        let (reply, pending) = Reply::channel();
        self.tell(request, None, reply.in_turn(turn))
            .map(|()| pending)
    }

    /// Proposes as the leader of `term`: dropped if that is over. Errors: as those of [`propose`](Self::propose).
    pub fn propose_in(
        &self,
        term: Term,
        request: InternalRaftRequest,
    ) -> Result<Pending<ApplyResult>, EtcdError> {
        let (reply, pending) = Reply::channel();
        self.tell(request, Some(term), reply).map(|()| pending)
    }

    /// As [`propose`](Self::propose), with more encoded fields behind the request. It has no size limit, so the caller
    /// must bound both.
    pub fn propose_extended(
        &self,
        request: InternalRaftRequest,
        fields: &[u8],
    ) -> Result<Pending<ApplyResult>, EtcdError> {
        let (id, (reply, pending)) = (self.ids.next(), Reply::channel());
        let data = [&request::encode(id, request)[..], fields].concat().into();
        self.send(Propose {
            id,
            data,
            only_in_term: None,
            reply,
        })?;
        Ok(pending)
    }

    fn tell(
        &self,
        request: InternalRaftRequest,
        only_in_term: Option<Term>,
        reply: Reply<ApplyResult>,
    ) -> Result<(), EtcdError> {
        let id = self.ids.next();
        let data = request::encode(id, request);
        let bytes = data.len();
        let reply = match self.bytes_max {
            Some(bytes_max) if bytes > bytes_max => return Err(EtcdError::RequestTooLarge),
            Some(_) => reply,
            None => {
                let timed = Timed::proposal(RequestKind::of(&data));
                reply.observed(|answer| timed.applied(answer))
            }
        };
        let proposal = Propose {
            id,
            data,
            only_in_term,
            reply,
        };
        self.send(proposal)
    }

    #[inline]
    fn send(&self, proposal: Propose) -> Result<(), EtcdError> {
        let bytes = proposal.data.len();
        self.port
            .tell_with(proposal, bytes)
            .map_err(|refused| match refused {
                crate::Refused::Full(_) => crate::Overload::Proposals.refuse(),
                crate::Refused::Closed(_) => EtcdError::Stopped,
            })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_proto::ids::MemberId;

    #[test]
    fn a_refused_proposal_says_why() {
        let (port, probe) = Port::probe(1);
        let proposer = Proposer::new(port, Arc::new(RequestIds::new(MemberId(1), 1)));
        let _pending = proposer.propose(InternalRaftRequest::default()).unwrap();
        let second = proposer.propose_in(Term(2), InternalRaftRequest::default());
        assert_eq!(second.unwrap_err(), EtcdError::TooManyRequests);
        let told = probe.next().unwrap();
        assert_eq!(request::request_id(&told.data), Some(told.id));
        assert_eq!(told.only_in_term, None);
        drop(probe);
        let third = proposer.propose_in(Term(2), InternalRaftRequest::default());
        assert_eq!(third.unwrap_err(), EtcdError::Stopped);
    }
}
