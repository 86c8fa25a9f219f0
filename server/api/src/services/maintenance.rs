//! The Maintenance service: status, alarms, hashes, defragmentation, leadership transfer.

use crate::auth::Authorizer;
use crate::consensus::Consensus;
use crate::context::{Versions, answered, refused, stopped, unfailing};
use crate::reading::{Readers, Step};
use crate::services::cluster::Cluster;
use crate::{Api, Caller, Rpc, durations, relaying};
use arc_swap::ArcSwap;
use rusd_doctor::observed::RELAYING;
use rusd_messages::mvcc::{Defragment, Digest, DigestAt, PinState};
use rusd_messages::{Index, MemberId, MemoryBudget, Port, Published, Reply};
use rusd_process::MemoryUse;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::alarm_request::AlarmAction;
use rusd_proto::ids::Revision;
use rusd_state::alarm;
use rusd_state::snapshot::Pin;
use rusd_storage::{At, Hashing};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::watch;

impl Api {
    /// Raises, clears and lists alarms.
    pub async fn alarm(
        &self,
        caller: &Caller,
        request: pb::AlarmRequest,
    ) -> Result<pb::AlarmResponse, EtcdError> {
        self.unary(Rpc::Alarm, caller, request, async {
            let auth = Authorizer::of(&self.context);
            let who = auth.authorize(caller, |may| {
                match request.action == AlarmAction::Get as i32 {
                    true => may.authenticated(),
                    false => may.root(),
                }
            });
            let (who, published) = (who.await?, self.context.published.load_full());
            let of_member = published
                .members
                .iter()
                .any(|member| member.id == request.member_id);
            alarm::validate(&request, &published.alarms, of_member)?;
            let mut response = auth.consensus().propose_for(&who, request, None).await?;
            response.header = Some(auth.consensus().header());
            Ok(response)
        })
        .await
    }

    /// Says how this member is.
    pub async fn status(
        &self,
        caller: &Caller,
        _: pb::StatusRequest,
    ) -> Result<pb::StatusResponse, EtcdError> {
        self.unary(Rpc::Status, caller, (), async {
            Ok(self.maintenance().status())
        })
        .await
    }

    /// Rewrites the storage of this member, which gives back what it does not need.
    pub async fn defragment(
        &self,
        caller: &Caller,
        _: pb::DefragmentRequest,
    ) -> Result<pb::DefragmentResponse, EtcdError> {
        self.unary(Rpc::Defragment, caller, (), async {
            self.maintenance().defragment().await?;
            // This response has no header (G-02).
            Ok(pb::DefragmentResponse::default())
        })
        .await
    }

    /// Hashes the newest revision. etcd hashes its whole database file here, for its tests; this covers what members
    /// agree on: the keys.
    pub async fn hash(
        &self,
        caller: &Caller,
        _: pb::HashRequest,
    ) -> Result<pb::HashResponse, EtcdError> {
        self.unary(Rpc::Hash, caller, (), async {
            let started = Instant::now();
            let response = self.maintenance().hash_at(caller, 0).await?;
            durations::hashed(started);
            Ok(pb::HashResponse {
                header: response.header,
                hash: response.hash,
            })
        })
        .await
    }

    /// Hashes the keys at a revision.
    pub async fn hash_kv(
        &self,
        caller: &Caller,
        request: pb::HashKvRequest,
    ) -> Result<pb::HashKvResponse, EtcdError> {
        self.unary(Rpc::HashKv, caller, request, async {
            let started = Instant::now();
            let response = self.maintenance().hash_at(caller, request.revision).await?;
            durations::hashed_kv(started);
            Ok(response)
        })
        .await
    }

    /// Hands leadership to another member.
    pub async fn move_leader(
        &self,
        caller: &Caller,
        request: pb::MoveLeaderRequest,
    ) -> Result<pb::MoveLeaderResponse, EtcdError> {
        let cluster = Cluster::of(&self.context);
        self.unary(Rpc::MoveLeader, caller, request, async {
            if !cluster.consensus().is_leader() {
                return Err(EtcdError::NotLeader);
            }
            cluster.move_leader(MemberId(request.target_id)).await?;
            Ok(pb::MoveLeaderResponse::default())
        })
        .await
    }

    fn maintenance(&self) -> Maintenance<'_> {
        Maintenance::of(&self.context)
    }
}

handles! {
    /// The handles of the Maintenance service.
    Maintenance<'a>(context) {
        consensus: Consensus<'a> = Consensus::of(context),
        readers: Readers<'a> = Readers::of(context),
        published: &'a ArcSwap<Published> = &context.published,
        versions: &'a Versions = &context.versions,
        serving: &'a Arc<watch::Sender<bool>> = &context.serving,
        stop_serving_on_defragment: bool = context.stop_serving_on_defragment,
        pin: &'a Port<PinState<Pin>> = &context.ports.pin,
        defragment_port: &'a Port<Defragment> = &context.ports.defragment,
        budget: &'a MemoryBudget = context.budget,
        digest_port: &'a Port<DigestAt> = &context.ports.digest_at,
    }
}

impl Maintenance<'_> {
    pub(crate) fn status(self) -> pb::StatusResponse {
        let (raft, limits) = (self.consensus().raft(), self.consensus().limits());
        let sizes = self.consensus().views().peek().sizes();
        let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let published = self.published().load();
        // Raft learns of applied entries up to a tick late.
        let applied = raft.applied().max(*self.consensus().applied().borrow());
        pb::StatusResponse {
            header: Some(self.consensus().header()),
            version: self.versions().server.clone(),
            db_size: bytes(sizes.reported_bytes()),
            db_size_in_use: bytes(sizes.reported_bytes()),
            leader: raft.leader().map_or(0, |leader| leader.0),
            raft_index: raft.committed().0,
            raft_applied_index: applied.0,
            raft_term: raft.term().0,
            errors: self.errors(),
            is_learner: raft.is_learner(),
            storage_version: self.storage_version(),
            // A quota that is switched off is shown as it is configured: negative.
            db_size_quota: limits.tunable.load().quota_bytes.map_or(-1, bytes),
            downgrade_info: Some(pb::DowngradeInfo {
                enabled: published.downgrade_target.is_some(),
                target_version: published.downgrade_target.clone().unwrap_or_default(),
            }),
        }
    }

    /// What `etcdctl endpoint status` lists as errors (M-02).
    fn errors(self) -> Vec<String> {
        let mut errors = Vec::new();
        if self.consensus().raft().leader().is_none() {
            errors.push(EtcdError::NoLeader.to_string());
        }
        errors.extend(
            relaying::cause(self.consensus().status()).map(|cause| format!("{RELAYING}{cause}")),
        );
        for alarm in &self.published().load().alarms {
            let kind = pb::AlarmType::try_from(alarm.alarm).unwrap_or(pb::AlarmType::None);
            errors.push(format!(
                "memberID:{} alarm:{}",
                alarm.member_id,
                kind.as_str_name()
            ));
        }
        errors
    }

    async fn defragment(self) -> Result<(), EtcdError> {
        let fits = MemoryUse::now().check_copy(self.budget());
        fits.map_err(EtcdError::Defragment)?;
        let (reply, pending) = Reply::channel();
        let asked = self.defragment_port().send(Defragment { reply });
        let asked = async { asked.await.map_err(stopped) };
        self.consensus().at_length(asked, || true).await?;
        if !self.stop_serving_on_defragment() {
            return self.consensus().at_length(answered(pending), || true).await;
        }
        let serving = self.serving().clone();
        // In a task of its own, or a member whose client stops waiting would not serve again.
        let defragmenting = tokio::spawn(async move {
            serving.send_replace(false);
            let defragmented = answered(pending).await;
            serving.send_replace(true);
            defragmented
        });
        let defragmented = async { defragmenting.await.unwrap_or(Err(EtcdError::Stopped)) };
        self.consensus().at_length(defragmented, || true).await
    }

    /// What the state beside the keys added up to once an entry had been applied, which is waited for; None if too much
    /// has changed since.
    pub(crate) async fn digest_at(self, index: Index) -> Result<Option<Digest>, EtcdError> {
        let digest = async {
            let mut applied = self.consensus().applied().clone();
            let waited = applied.wait_for(|applied| *applied >= index).await;
            waited.map_err(|_| EtcdError::Stopped)?;
            let (reply, pending) = Reply::channel();
            let asked = self.digest_port().tell(DigestAt { index, reply });
            asked.map_err(refused)?;
            unfailing(pending).await
        };
        self.consensus().in_time(digest).await
    }

    /// The hash of the keys at a revision; 0 is the newest.
    pub(crate) async fn hash_at(
        self,
        caller: &Caller,
        revision: i64,
    ) -> Result<pb::HashKvResponse, EtcdError> {
        // Only 0 asks for the newest: a revision below is answered with the hash of nothing, as in etcd.
        let at = match revision {
            0 => At::Newest,
            revision => At::Revision(Revision(revision)),
        };
        let mut hashing = Hashing::new(self.consensus().views().clone(), at);
        let step = move |_: &_| Ok(Step::of(hashing.step()?, || 0));
        let hash = self.readers().in_turns(caller, step).await?;
        Ok(pb::HashKvResponse {
            header: Some(self.consensus().header()),
            hash: hash.hash,
            compact_revision: hash.compact_revision.0,
            hash_revision: hash.revision.0,
        })
    }
}
