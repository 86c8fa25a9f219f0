//! Reads and changes the running cluster.

use super::{Membership, sorted};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use rusd_api::{Context, Steering};
use rusd_autopilot::{Member, PilotMessage, Refusal, View};
use rusd_doctor::facts::PeerFault;
use rusd_messages::{MemberId, Overload, Reply};
use rusd_proto::conf_change::Change;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::rusdpb::{MembershipIntent, MembershipStatus, ResizeRequest};
use rusd_proto::{Code, EtcdError};
use rusd_state::intent::{self, IntentView};
use rusd_state::policy::error;
use std::sync::Arc;
use std::time::Duration;

/// For the comparison of tokens, which is part of a diagnosis.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Cluster {
    pub(super) context: Arc<Context>,
    pub(super) intent: IntentView,
    pub(super) peers: Arc<rusd_peer::Peers>,
}

pub(super) fn member_of(member: &pb::Member) -> Member {
    Member {
        id: member.id,
        name: member.name.clone(),
        urls: sorted(member.peer_ur_ls.clone()),
        is_learner: member.is_learner,
        has_started: !member.client_ur_ls.is_empty(),
    }
}

pub(super) fn record_of(member: &Member) -> pb::Member {
    pb::Member {
        id: member.id,
        name: member.name.clone(),
        peer_ur_ls: member.urls.clone(),
        client_ur_ls: Vec::new(),
        is_learner: member.is_learner,
    }
}

impl Cluster {
    /// The intent is at least as new as the members and the applied index, and the commit index covers it.
    pub(super) fn view(&self) -> Box<View> {
        let Context {
            status,
            connections,
            member: own,
            ..
        } = &*self.context;
        let applied = self.context.applied.borrow().0;
        let published = self.context.published.load();
        let intent = self.intent.load().as_deref().cloned();
        let connected = connections.all();
        // Of a member that is down, its last start counts.
        let is_unsupported = |it: &&pb::Member| match MemberId(it.id) {
            id if id == *own => false,
            id if connected.contains_key(&id) => !connections.is_rusd(id),
            id => !it.client_ur_ls.is_empty() && !published.incarnations.contains_key(&id),
        };
        let view = View {
            cluster: self.context.cluster.0,
            member: own.0,
            leader: status.raft.leader().map_or(0, |it| it.0),
            committed: status.raft.committed().0,
            applied,
            synced: Some(status.raft.synced.through().0),
            is_sound: status.condition.get().may_lead(),
            conditions: (published.members.iter())
                .map(|it| (it.id, self.context.condition(MemberId(it.id))))
                .collect(),
            members: published.members.iter().map(member_of).collect(),
            removed: published.removed.iter().map(|it| it.0).collect(),
            connected: connected.keys().map(|it| it.0).collect(),
            unsupported: published
                .members
                .iter()
                .filter(is_unsupported)
                .map(|it| it.id)
                .collect(),
            intent,
        };
        Box::new(view.without_standbys())
    }

    /// Names a peer that has committed other entries than this member.
    pub(super) fn fork(&self) -> Option<String> {
        let (name, _) = self
            .peers
            .faults()
            .into_iter()
            .find(|it| it.1 == PeerFault::Forked)?;
        Some(format!(
            "the history has forked: {name} has committed other entries than this member, which keeps its data. Stop \
             it, and export the data with `rusdutl snapshot export DATA_DIR FILE`. See \"Copies and stale volumes\" in \
             docs/guides/cluster.md"
        ))
    }

    pub(super) async fn intend(&self, intent: MembershipIntent) -> Result<(), EtcdError> {
        let (request, extension) = intent::entry(intent);
        let applied = self
            .context
            .proposer
            .propose_extended(request, &extension)?;
        let applied = tokio::time::timeout(self.context.limits.request_timeout, applied).await;
        applied
            .map_err(|_| EtcdError::Timeout)?
            .map_err(|_| EtcdError::Stopped)?
            .map(drop)
    }

    pub(super) async fn add(&self, member: &Member) -> Result<(), EtcdError> {
        let change = Change::Add {
            member: record_of(member),
            learners_max: Some(rusd_proto::standby::learners_max(
                &self.context.members(),
                1,
            )),
        };
        self.context
            .change_member(MemberId(member.id), change)
            .await
    }

    pub(super) async fn promote(&self, id: u64) -> Result<(), EtcdError> {
        self.context.promote_here(MemberId(id)).await.map(drop)
    }

    pub(super) async fn remove(&self, id: u64) -> Result<(), EtcdError> {
        self.context
            .change_member(MemberId(id), Change::Remove)
            .await
    }

    pub(super) async fn update(&self, id: u64, urls: Vec<String>) -> Result<(), EtcdError> {
        let member = pb::Member {
            id,
            peer_ur_ls: urls,
            ..pb::Member::default()
        };
        self.context
            .change_member(MemberId(id), Change::Update(member))
            .await
    }

    pub(super) async fn transfer(&self, id: u64) -> Result<(), EtcdError> {
        self.context.move_leader(MemberId(id)).await
    }
}

impl Steering for Membership {
    fn status(&self) -> MembershipStatus {
        self.published.load().1.clone()
    }

    fn other_tokens(&self) -> BoxFuture<'_, Vec<u64>> {
        let cluster = self.cluster.get();
        let rejects = |member: pb::Member| async move {
            let remote = cluster?.peers.remote(MemberId(member.id));
            let url = remote.filter(|it| it.is_rusd())?.url()?;
            let is_rejected = self
                .greeter
                .is_rejected_at(&self.connector, url, TOKEN_TIMEOUT);
            is_rejected.await.then_some(member.id)
        };
        let members = cluster.map(|it| it.context.members()).unwrap_or_default();
        let all = join_all(members.into_iter().map(rejects));
        async { all.await.into_iter().flatten().collect() }.boxed()
    }

    fn resize(
        &self,
        ResizeRequest { size, members }: ResizeRequest,
    ) -> BoxFuture<'_, Result<Vec<String>, EtcdError>> {
        let resize = async move {
            let cluster = self.cluster.get().ok_or(EtcdError::Stopped)?;
            cluster.context.linearize().await?;
            let (reply, plan) = Reply::channel();
            let asked = PilotMessage::Resize {
                view: cluster.view(),
                size: size as usize,
                members,
                reply,
            };
            self.actor
                .tell(asked)
                .map_err(|_| Overload::Mailbox.refuse())?;
            let (names, intent) =
                plan.await
                    .map_err(|_| EtcdError::Stopped)?
                    .map_err(|refusal| match refusal {
                        Refusal::Invalid(text) => error(Code::InvalidArgument, &text),
                        Refusal::NotNow(text) => error(Code::Unavailable, &text),
                    })?;
            if let Some(intent) = intent {
                cluster.intend(intent).await?;
                let decision = format!(
                    "intend the members {}, because an operator has resized the cluster",
                    names.join(", ")
                );
                let _delivered = self.actor.deliver(PilotMessage::Decided(decision));
            }
            Ok(names)
        };
        resize.boxed()
    }
}
