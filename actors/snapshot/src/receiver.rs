//! The receiving side: which transfer may run, what the leader is told, and which peer a rescue tries next.

use crate::timing::{Delayed, RETRY_MS, Timeouts};
use crate::transfer::{Origin, Transfer};
use rusd_messages::snapshot::{
    AcceptImage, CatchUp, CatchUpStatus, Failure, FailureKind, ImageRefused, Progress, Rescue,
    RescueStep, StartFetch, Step,
};
use rusd_messages::{RaftStatus, Reply};
use std::sync::Arc;

/// How long a catch-up request waits for the end of the transfer.
const RESPOND_WITHIN_MS: u64 = 1_000;
/// The pause after a rescue has tried every source.
const ROUND_PAUSE_MS: u64 = 2_000;

/// Runs one incoming transfer at a time. A transfer continues when the leader stops asking for it.
#[derive(Debug)]
pub struct Receiver {
    timeouts: Timeouts,
    raft: Arc<RaftStatus>,
    now_ms: u64,
    transfer: Option<Transfer>,
    /// The result of the last transfer, until a catch-up or rescue request takes it.
    result: Option<Result<(), Failure>>,
    catch_up: Delayed<CatchUpStatus>,
    refetch: Delayed<Step>,
    next_round: Delayed<RescueStep>,
    rescue_attempts: usize,
}

impl Receiver {
    /// An idle receiver. It reads the leader and the commit index from `raft`.
    pub fn new(timeouts: Timeouts, raft: Arc<RaftStatus>) -> Self {
        Self {
            timeouts,
            raft,
            now_ms: 0,
            transfer: None,
            result: None,
            catch_up: Delayed::NONE,
            refetch: Delayed::NONE,
            next_round: Delayed::NONE,
            rescue_attempts: 0,
        }
    }

    /// Handles a leader's request. Returns the fetch to start, if one is needed.
    pub fn catch_up(&mut self, CatchUp { from, least, reply }: CatchUp) -> Option<StartFetch> {
        let status = if self.raft.leader() != Some(from) {
            CatchUpStatus::NotLeader
        } else if let Some(result) = self.result.take() {
            CatchUpStatus::Ended(result)
        } else if self.transfer.is_some() {
            self.hold(reply);
            return None;
        } else if self.raft.committed() >= least {
            CatchUpStatus::Ended(Ok(()))
        } else {
            self.hold(reply);
            self.begin(Origin::Leader(from));
            return Some(StartFetch { from, least });
        };
        reply.send(status);
        None
    }

    /// Holds the newest catch-up request until the transfer ends, and releases the previous one.
    fn hold(&mut self, reply: Reply<CatchUpStatus>) {
        if let Some(previous) = self.catch_up.take() {
            previous.send(CatchUpStatus::InProgress);
        }
        let due_ms = self.now_ms + RESPOND_WITHIN_MS;
        self.catch_up = Delayed::until(due_ms, reply, CatchUpStatus::InProgress);
    }

    fn begin(&mut self, origin: Origin) {
        self.result = None;
        self.transfer = Some(Transfer::new(origin));
    }

    /// Decides whether a pushed image is read.
    pub fn accept_image(&mut self, AcceptImage { from, reply }: AcceptImage) {
        reply.send(if self.raft.leader() != Some(from) {
            Err(ImageRefused::NotLeader)
        } else if self.transfer.is_some() {
            Err(ImageRefused::Busy)
        } else {
            self.begin(Origin::Push);
            Ok(())
        });
    }

    /// Tries the sources round-robin until the store is replaced, or a peer says that this member was removed.
    pub fn rescue(&mut self, rescue: Rescue) {
        let Rescue {
            sources,
            takes_etcd,
            reply,
        } = rescue;
        match self.result.take() {
            Some(Ok(())) => return reply.send(RescueStep::Done),
            Some(Err(failure)) if failure.kind == FailureKind::Removed => {
                return reply.send(RescueStep::Removed);
            }
            Some(Err(_)) | None => self.begin(Origin::Rescue { takes_etcd }),
        }
        let source = self.rescue_attempts % sources.max(1);
        let step = RescueStep::Fetch(source);
        if source == 0 && self.rescue_attempts > 0 {
            self.next_round = Delayed::until(self.now_ms + ROUND_PAUSE_MS, reply, step);
        } else {
            reply.send(step);
        }
        self.rescue_attempts += 1;
    }

    /// Replies with the next step of the running transfer.
    pub fn progress(&mut self, Progress { outcome, reply }: Progress) {
        let Some(transfer) = &mut self.transfer else {
            return;
        };
        let step = transfer.next(outcome, &self.raft, self.now_ms, self.timeouts.peer_ms);
        if step == Step::Refetch {
            self.refetch = Delayed::until(self.now_ms + RETRY_MS, reply, step);
            return;
        }
        if let Step::End(result) = &step {
            // The sender of a pushed image gets the result in the response to its push.
            if transfer.origin != Origin::Push {
                match self.catch_up.take().filter(Reply::is_wanted) {
                    Some(leader) => leader.send(CatchUpStatus::Ended(result.clone())),
                    None => self.result = Some(result.clone()),
                }
            }
            self.transfer = None;
        }
        reply.send(step);
    }

    /// The earliest time at which a tick may do something, unless another input comes first.
    pub(crate) fn next_tick_ms(&self) -> Option<u64> {
        [
            self.catch_up.due_ms(),
            self.refetch.due_ms(),
            self.next_round.due_ms(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Sends the replies that are due.
    pub fn tick(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        self.catch_up.tick(now_ms);
        self.refetch.tick(now_ms);
        self.next_round.tick(now_ms);
    }
}
