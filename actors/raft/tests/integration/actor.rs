//! The shell on a real log, with probes for its neighbours.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod leadership;

use crate::common;

use actix::{Arbiter, System};
use bytes::Bytes;
use common::*;
use rusd_messages::mvcc::{Apply, EntryKind};
use rusd_messages::raft::{
    Applied, ConfApplied, EnginePersisted, Propose, ReadIndex, TransferLeader,
};
use rusd_messages::{Clock, MemoryBudget, Stop, Tick};
use rusd_messages::{
    Index, MemberId, MemberStatus, Pending, Port, Probe, Reply, RequestId, Role, RoleChanged,
};
use rusd_proto::etcdserverpb::{InternalRaftRequest, PutRequest};
use rusd_proto::{ApplyReply, ApplyResult, EtcdError, request};
use rusd_raft::{Bootstrap, Links, Log, LogConfig, Ports, mailbox, start};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(30);

/// A server's worth of neighbours around one Raft actor.
struct Node {
    ports: Ports,
    apply: Probe<Apply>,
    roles: Probe<RoleChanged>,
    role_changed: Port<RoleChanged>,
    status: MemberStatus,
    arbiter: Arbiter,
    applied: u64,
}

impl Node {
    /// Must be called with a system running on another thread.
    fn start(dir: &Path, applied: u64) -> Self {
        Self::start_as(&bootstrap(), dir, applied)
    }

    fn start_as(bootstrap: &Bootstrap, dir: &Path, applied: u64) -> Self {
        let mut log = Log::open(LogConfig::new(dir)).unwrap();
        if log.identity().is_none() {
            log.bootstrap(bootstrap, Default::default()).unwrap();
        }
        let status = MemberStatus::default();
        let (writer, lineage) = (log.writer(), log.lineage().unwrap());
        let log = (log.into_tail(), lineage);
        let core = admitted_core(core_config(applied, 7), log, status.clone(), 0).unwrap();
        let arbiter = Arbiter::new();
        let (apply, apply_probe) = Port::probe(1_000);
        let (role_changed, roles) = Port::probe(1_000);
        let (mailbox, ports) = mailbox(&MemoryBudget::AMPLE);
        let links = Links {
            apply,
            role_changed: vec![role_changed.clone()],
            send_snapshot: Port::probe(1).0,
            outbox: Arc::default(),
            clock: Clock::start(),
        };
        start((mailbox, &ports), &arbiter.handle(), core, writer, links).unwrap();
        Self {
            ports,
            apply: apply_probe,
            roles,
            role_changed,
            status,
            arbiter,
            applied,
        }
    }

    /// Applies the next batch as the state machine would.
    fn apply(&mut self) {
        let apply = self.apply.wait(LONG).expect("a batch");
        self.take(apply);
    }

    fn take(&mut self, apply: Apply) {
        for entry in apply.entries {
            assert_eq!(
                entry.index.0,
                self.applied + 1,
                "entries come in order, without gaps"
            );
            self.applied = entry.index.0;
            if entry.kind == EntryKind::ConfChange {
                let confirmed = ConfApplied {
                    index: entry.index,
                    rejected: false,
                };
                self.ports.conf_applied.tell(confirmed).unwrap();
            }
            if let Some(reply) = entry.reply {
                reply.send(Ok(ApplyReply::Done));
            }
        }
        let through = Index(self.applied);
        self.ports.applied.tell(Applied { through }).unwrap();
    }

    fn wait_for_leadership(&mut self) {
        let leads =
            |changed: &RoleChanged| changed.role == Role::Leader && changed.leader == Some(MEMBER);
        while !self.roles.all().iter().any(leads) {
            if let Some(apply) = self.apply.wait(Duration::from_millis(5)) {
                self.take(apply);
            }
        }
        assert!(self.status.raft.reads_are_local());
    }

    fn propose(&self, id: u64) -> Pending<ApplyResult> {
        let put = PutRequest {
            key: Bytes::from_static(b"k"),
            ..Default::default()
        };
        let data = request::encode(
            RequestId(id),
            InternalRaftRequest {
                put: Some(put),
                ..Default::default()
            },
        );
        let (reply, pending) = Reply::channel();
        self.ports
            .propose_in_order
            .tell(Propose {
                id: RequestId(id),
                data,
                only_in_term: None,
                reply,
            })
            .unwrap();
        pending
    }

    fn stop(self) {
        let (reply, pending) = Reply::channel();
        self.ports.stop.tell(Stop { reply }).unwrap();
        pending.wait().unwrap();
        self.arbiter.stop();
        self.arbiter.join().unwrap();
    }
}

/// Runs `test` beside a system.
fn with_system(test: impl FnOnce()) {
    let (sender, receiver) = std::sync::mpsc::channel();
    let system = std::thread::spawn(move || {
        let runner = System::new();
        sender.send(System::current()).unwrap();
        runner.run().unwrap();
    });
    let handle = receiver.recv().unwrap();
    System::set_current(handle.clone());
    test();
    handle.stop();
    system.join().unwrap();
}

#[test]
fn a_server_starts_writes_reads_and_stops() {
    let dir = tempfile::tempdir().unwrap();
    with_system(|| {
        let mut node = Node::start(dir.path(), 0);
        node.wait_for_leadership();
        assert_eq!(node.status.raft.term().0, 2);

        let one = node.propose(1);
        node.apply();
        assert_eq!(one.wait().unwrap(), Ok(ApplyReply::Done));

        let many: Vec<_> = (2..500).map(|id| node.propose(id)).collect();
        while node.applied < 501 {
            node.apply();
        }
        for pending in many {
            assert_eq!(pending.wait().unwrap(), Ok(ApplyReply::Done));
        }

        let (reply, pending) = Reply::channel();
        node.ports.read_index.tell(ReadIndex { reply }).unwrap();
        assert_eq!(pending.wait().unwrap(), Ok(Index(501)));

        let (reply, pending) = Reply::channel();
        node.ports
            .transfer_leader
            .tell(TransferLeader {
                target: MemberId(9),
                reply,
            })
            .unwrap();
        assert_eq!(pending.wait().unwrap(), Err(EtcdError::BadLeaderTransferee));

        node.ports
            .engine_persisted
            .tell(EnginePersisted {
                applied: Index(400),
                checkpoint: None,
            })
            .unwrap();
        node.ports.tick.tell(Tick { now_ms: 5_000 }).unwrap();
        let last = node.propose(1_000);
        node.apply();
        assert_eq!(last.wait().unwrap(), Ok(ApplyReply::Done));
        node.stop();

        // The files are free, everything acknowledged is there, and exactly one election follows (PR-06).
        let tail = Log::open(LogConfig::new(dir.path())).unwrap().into_tail();
        assert_eq!(
            (tail.truncated().index, tail.last(), tail.vote().commit),
            (400, 502, 502)
        );
        drop(tail);
        let mut node = Node::start(dir.path(), 502);
        node.wait_for_leadership();
        assert_eq!(node.status.raft.term().0, 3);
        node.stop();
    });
}

#[test]
fn a_stopping_server_fails_what_waits_and_takes_nothing_more() {
    let dir = tempfile::tempdir().unwrap();
    with_system(|| {
        let mut node = Node::start(dir.path(), 0);
        node.wait_for_leadership();
        let (reply, stopped) = Reply::channel();
        let before = node.propose(1);
        node.ports.stop.tell(Stop { reply }).unwrap();
        stopped.wait().unwrap();
        // Handed to the state machine before the stop, or failed by it: never left hanging.
        let answer = before.wait_or_applied(&node);
        assert!(answer, "the caller was told");
        let (reply, after) = Reply::channel();
        match node.ports.propose.tell(Propose {
            id: RequestId(2),
            data: Bytes::new(),
            only_in_term: None,
            reply,
        }) {
            Ok(()) => assert!(after.wait().is_err()),
            Err(refused) => drop(refused),
        }
        node.arbiter.stop();
        node.arbiter.join().unwrap();
    });
}

trait WaitOrApplied {
    fn wait_or_applied(self, node: &Node) -> bool;
}

impl WaitOrApplied for Pending<ApplyResult> {
    /// Whether the proposal was failed with `Stopped` or is in a batch for the state machine.
    fn wait_or_applied(mut self, node: &Node) -> bool {
        if let Some(answer) = self.now() {
            return answer == Ok(Err(EtcdError::Stopped));
        }
        node.apply
            .all()
            .iter()
            .any(|apply| apply.entries.iter().any(|entry| entry.reply.is_some()))
    }
}

#[test]
fn deferred_credits_never_hold_up_entries_and_are_taken_before_the_next_input() {
    let dir = tempfile::tempdir().unwrap();
    with_system(|| {
        let mut node = Node::start(dir.path(), 0);
        node.wait_for_leadership();
        let ask = |node: &Node| {
            let (reply, pending) = Reply::channel();
            node.ports.read_index.tell(ReadIndex { reply }).unwrap();
            pending.wait().unwrap().unwrap().0
        };
        // No tick comes, so only credits can release the entries beyond the first credits.
        let count = 2 * rusd_raft::limits::APPLY_CREDIT_ENTRIES as u64;
        let last = node.applied + count;
        node.ports.propose_in_order = node.ports.propose.clone();
        let _pending: Vec<_> = (1..=count).map(|id| node.propose(id)).collect();
        while ask(&node) < last {}
        while node.applied < last {
            node.apply();
        }

        let _pending = node.propose(count + 1);
        node.apply();
        let until = std::time::Instant::now() + LONG;
        while node.status.raft.applied().0 <= last {
            assert!(std::time::Instant::now() < until, "the credits are lost");
            ask(&node);
        }
        node.stop();
    });
}

#[test]
fn other_tasks_of_the_thread_run_between_writes_while_the_mailbox_is_never_empty() {
    let dir = tempfile::tempdir().unwrap();
    with_system(|| {
        let mut node = Node::start(dir.path(), 0);
        node.wait_for_leadership();
        let ((held, is_held), (release, released)) = (flume::bounded(1), flume::bounded(1));
        let (report, reported) = flume::bounded(1);
        let status = node.status.clone();
        node.arbiter.spawn_fn(move || {
            held.send(()).unwrap();
            released.recv().unwrap();
            tokio::spawn(async move { report.send(status.raft.committed().0).unwrap() });
        });
        is_held.recv().unwrap();
        let count = 8 * rusd_raft::limits::DRIVE_INPUTS_MAX as u64;
        let _pending: Vec<_> = (1..=count).map(|id| node.propose(id)).collect();
        release.send(()).unwrap();
        let committed = reported.recv_timeout(LONG).unwrap();
        assert!(committed < node.applied + count / 2, "{committed}");
        node.stop();
    });
}
