//! One value changes in the engine of one member, which the corruption checks must then find.

use super::{CONVERGENCE_MS, World};
use crate::member::api::Ask;
use crate::network::id;
use rusd_proto::etcdserverpb::{InternalRaftRequest, PutRequest};
use rusd_storage::engine::Engine;
use std::sync::Arc;

const WRITTEN: &[u8] = b"the value as it was written";
const ROTTEN: &[u8] = b"the value as it was wrItten";

impl World {
    /// Corrupts a member of a cluster that is at rest. Nothing happens if an alarm refuses the write.
    pub(super) fn corrupt_a_member(&mut self) {
        self.turn_to_any(|process| !process.status.raft.is_learner());
        let put = PutRequest {
            key: "a".into(),
            value: WRITTEN.into(),
            ..PutRequest::default()
        };
        let request = InternalRaftRequest {
            put: Some(put),
            ..InternalRaftRequest::default()
        };
        self.host.ask(Ask::Write(Box::new(request)), None);
        self.run_for(1_000);
        self.settle();
        let victim = self.turn_to_any(|_| true).unwrap();
        self.members[victim].disks.engine.persist().unwrap();
        self.crash(victim);
        let disks = &mut self.members[victim].disks;
        let Some(rotten) = disks.engine.replacing(WRITTEN, ROTTEN) else {
            return;
        };
        disks.engine = Arc::new(rotten);
        self.host.mark("members corrupted");
        self.host.checks.corruption.victim = Some(id(victim));
        self.start(victim);
        self.run_while(CONVERGENCE_MS, Self::unnoticed_corruption);
    }

    /// None once the victim has an alarm, has refused to serve, or has had its engine replaced by a snapshot.
    fn unnoticed_corruption(&self) -> Option<String> {
        let corruption = &self.host.checks.corruption;
        let victim = corruption.victim?;
        let member = self.members.iter().find(|it| it.disks.id == victim)?;
        member.disks.engine.replacing(ROTTEN, WRITTEN)?;
        (!corruption.is_found).then(|| format!("{victim} has other data, and is not blamed"))
    }
}
