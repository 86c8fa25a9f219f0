//! Requests that only the leader can answer (L-05, C-06). Another member asks it, and its clients do not notice.

use super::consensus::Consensus;
use super::context::ask;
use rusd_messages::peers::{AskLeader, LeaderQuestion};
use rusd_messages::{MemberId, Moment, Reply};
use rusd_proto::EtcdError;
use std::time::{Duration, Instant};

/// How often a member that knows of no leader looks for one.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// Polls without a leader, one per election timeout, after which a stream that requires one ends (G-04).
const LEADERLESS_POLLS_MAX: u32 = 3;

impl Consensus<'_> {
    pub(super) fn is_leader(self) -> bool {
        self.raft().leader() == Some(self.member())
    }

    /// Answers by `here` if this member leads, and else with what the leader says to `question`.
    pub(super) async fn at_leader<T, F>(
        self,
        here: impl Fn() -> F,
        question: impl Fn(Reply<Result<T, EtcdError>>) -> LeaderQuestion,
    ) -> Result<T, EtcdError>
    where
        F: Future<Output = Result<T, EtcdError>>,
    {
        if self.is_leader() {
            let answer = here().await;
            if self.is_final(&answer) {
                return answer;
            }
        }
        let answer = async {
            loop {
                let leader = self.leader().await;
                if leader == self.member() {
                    let answer = here().await;
                    if self.is_final(&answer) {
                        return answer;
                    }
                    tokio::time::sleep(LOOK_INTERVAL).await;
                    continue;
                }
                let asked = ask(self.ask_leader(), |reply| AskLeader {
                    leader,
                    question: question(reply),
                });
                // Nobody waits for a leader that another one has replaced.
                let answer = tokio::select! {
                    answer = asked => answer,
                    () = self.leader_is_not(leader) => continue,
                };
                match answer {
                    // It does not lead any more, or not yet.
                    Err(EtcdError::NotPrimary | EtcdError::NotLeader) => {
                        tokio::time::sleep(LOOK_INTERVAL).await;
                    }
                    answer => return answer,
                }
            }
        };
        // Boxed, so that the future of a renewal at the leader stays small.
        let answered = tokio::time::timeout(self.limits().request_timeout, Box::pin(answer)).await;
        answered.unwrap_or_else(|_| match self.raft().leader() {
            None => Err(EtcdError::NoLeader),
            Some(_) => Err(self.timed_out()),
        })
    }

    /// Whether this member's own answer stands. The lease timer of a new leader takes over a moment after Raft.
    fn is_final<T>(self, answer: &Result<T, EtcdError>) -> bool {
        match answer {
            Ok(_) => true,
            Err(EtcdError::NotPrimary) if !self.grace(&self.raft().elected).is_zero() => false,
            Err(_) => self.is_leader(),
        }
    }

    /// What is left of one election timeout after an event.
    fn grace(self, event: &Moment) -> Duration {
        let timeout = self.limits().election_timeout;
        timeout.saturating_sub(self.age(event))
    }

    /// The time since an event. It is the maximum if the event never happened.
    fn age(self, event: &Moment) -> Duration {
        event.get().map_or(Duration::MAX, |at_ms| {
            Duration::from_millis(self.clock().now_ms().saturating_sub(at_ms))
        })
    }

    /// Whether there is a leader, or the last one was lost so recently that streams still wait for its successor.
    pub(super) fn expects_leader(self) -> bool {
        let patience = LEADERLESS_POLLS_MAX * self.limits().election_timeout;
        self.raft().leader().is_some() || self.age(&self.raft().leader_lost) < patience
    }

    /// Waits for the successor of a leader that was just lost. The caller keeps half of its time for another member.
    pub(super) async fn await_election(self, deadline: Option<Instant>) {
        let spare = deadline.map_or(Duration::MAX, |it| {
            it.saturating_duration_since(Instant::now()) / 2
        });
        let wait = self.grace(&self.raft().leader_lost).min(spare);
        if !wait.is_zero() {
            let _leaderless = tokio::time::timeout(wait, self.leader()).await;
        }
    }

    /// Resolves with the error that ends a stream whose caller requires a leader.
    pub(super) async fn until_leaderless(self) -> EtcdError {
        let mut polls = 0;
        while polls < LEADERLESS_POLLS_MAX {
            let mut pause = self.limits().election_timeout;
            // An idle stream needs no timer while there is a leader. etcd's next poll is half a period away, on average.
            if self.raft().leader().is_some() {
                self.raft().leaderless.raised().await;
                pause /= 2;
            }
            tokio::time::sleep(pause).await;
            polls = self.raft().leader().map_or(polls + 1, |_| 0);
        }
        EtcdError::NoLeader
    }

    /// Resolves when this member knows that another one does not lead any more.
    async fn leader_is_not(self, leader: MemberId) {
        while self.raft().leader() == Some(leader) {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    /// Who leads, as soon as somebody does.
    async fn leader(self) -> MemberId {
        loop {
            if let Some(leader) = self.raft().leader() {
                return leader;
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }
}
