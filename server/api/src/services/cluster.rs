//! The Cluster service: the members, and changes of them.
//!
//! Whether a change is possible is decided where it is applied, in the order of the log. What is looked at here before
//! is whether it would be wise: with `--strict-reconfig-check` none is made that may cost the cluster its quorum.

use crate::auth::Guard;
use crate::consensus::Consensus;
use crate::context::{answered, ask, stopped};
use crate::{Api, Caller, Rpc};
use arc_swap::ArcSwap;
use rusd_messages::cells::connections::Connections;
use rusd_messages::leadership::{HandOver, LeaderMove};
use rusd_messages::peers::LeaderQuestion;
use rusd_messages::raft::{IsInSync, ProposeChange, TransferLeader};
use rusd_messages::{MemberId, Port, Published, Reply, Writer};
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb as pb;
use rusd_proto::quorum::{self, Condition};
use rusd_proto::request::RequestIds;
use rusd_proto::{EtcdError, derived_ids};
use rusd_settings::{EtcdUrl, Urls};
use rusd_state::members::quorum::View;

impl Api {
    /// Lists the members.
    pub async fn member_list(
        &self,
        caller: &Caller,
        request: pb::MemberListRequest,
    ) -> Result<pb::MemberListResponse, EtcdError> {
        let cluster = Cluster::of(&self.context);
        self.unary(Rpc::MemberList, caller, (), async {
            if request.linearizable {
                cluster.consensus().linearize().await?;
            }
            Ok(pb::MemberListResponse {
                header: cluster.header(),
                members: cluster.members(),
            })
        })
        .await
    }

    /// Adds a member, which is to be started then.
    pub async fn member_add(
        &self,
        caller: &Caller,
        request: pb::MemberAddRequest,
    ) -> Result<pb::MemberAddResponse, EtcdError> {
        let cluster = Cluster::of(&self.context);
        self.unary(Rpc::MemberAdd, caller, request.clone(), async {
            let peer_ur_ls = peer_urls(&request.peer_ur_ls)?;
            // The time goes into the id: that of a member that was removed never comes back.
            let now_s = jiff::Timestamp::now().as_second();
            let id = derived_ids::member_id(&peer_ur_ls, "", Some(now_s));
            let member = pb::Member {
                id: id.0,
                peer_ur_ls,
                is_learner: request.is_learner,
                ..pb::Member::default()
            };
            cluster.may_be_at(&member.peer_ur_ls)?;
            cluster.check_quorum(|view| view.check_add(member.is_learner))?;
            let learners_max = match member.is_learner {
                true => Some(cluster.may_add_learner().await?),
                false => None,
            };
            let change = Change::Add {
                member: member.clone(),
                learners_max,
            };
            cluster.change(id, change).await?;
            Ok(pb::MemberAddResponse {
                header: cluster.header(),
                member: Some(member),
                members: cluster.members(),
            })
        })
        .await
    }

    /// Removes a member for good.
    pub async fn member_remove(
        &self,
        caller: &Caller,
        request: pb::MemberRemoveRequest,
    ) -> Result<pb::MemberRemoveResponse, EtcdError> {
        let cluster = Cluster::of(&self.context);
        self.unary(Rpc::MemberRemove, caller, request, async {
            let id = MemberId(request.id);
            cluster.check_quorum(|view| view.check_remove(id))?;
            cluster.change(id, Change::Remove).await?;
            Ok(pb::MemberRemoveResponse {
                header: cluster.header(),
                members: cluster.members(),
            })
        })
        .await
    }

    /// Changes where a member is reached by the others.
    pub async fn member_update(
        &self,
        caller: &Caller,
        request: pb::MemberUpdateRequest,
    ) -> Result<pb::MemberUpdateResponse, EtcdError> {
        let cluster = Cluster::of(&self.context);
        self.unary(Rpc::MemberUpdate, caller, request.clone(), async {
            let member = pb::Member {
                id: request.id,
                peer_ur_ls: peer_urls(&request.peer_ur_ls)?,
                ..pb::Member::default()
            };
            cluster.may_be_at(&member.peer_ur_ls)?;
            self.check_update_for_mode(request.id).await?;
            let id = MemberId(request.id);
            cluster.change(id, Change::Update(member)).await?;
            Ok(pb::MemberUpdateResponse {
                header: cluster.header(),
                members: cluster.members(),
            })
        })
        .await
    }

    /// Gives a learner a vote.
    pub async fn member_promote(
        &self,
        caller: &Caller,
        request: pb::MemberPromoteRequest,
    ) -> Result<pb::MemberPromoteResponse, EtcdError> {
        let cluster = Cluster::of(&self.context);
        self.unary(Rpc::MemberPromote, caller, request, async {
            let member = MemberId(request.id);
            let question = |reply| LeaderQuestion::Promote {
                member,
                token: caller.token.clone(),
                reply,
            };
            let here = || cluster.promote_here(member);
            let members = cluster.consensus().at_leader(here, question).await?;
            Ok(pb::MemberPromoteResponse {
                header: cluster.header(),
                members,
            })
        })
        .await
    }
}

/// URLs that members can be told to connect to, in etcd's order.
fn peer_urls(texts: &[String]) -> Result<Vec<String>, EtcdError> {
    let urls: Result<Vec<EtcdUrl>, String> = texts.iter().map(|text| text.parse()).collect();
    let urls = Urls::from(urls.map_err(|_| EtcdError::BadPeerUrls)?);
    if urls.is_empty() || urls.iter().any(|url| url.check_advertised().is_err()) {
        return Err(EtcdError::BadPeerUrls);
    }
    Ok(urls.to_strings())
}

handles! {
    /// The handles of the Cluster service.
    Cluster<'a>(context) {
        consensus: Consensus<'a> = Consensus::of(context),
        published: &'a ArcSwap<Published> = &context.published,
        connections: &'a Connections = &context.connections,
        learners_max: u32 = context.learners_max,
        strict_reconfig_check: bool = context.strict_reconfig_check,
        guard: &'a Guard = &context.guard,
        request_ids: &'a RequestIds = &context.request_ids,
        propose_change: &'a Port<ProposeChange> = &context.ports.propose_change,
        is_in_sync: &'a Port<IsInSync> = &context.ports.is_in_sync,
        transfer_port: &'a Port<TransferLeader> = &context.ports.transfer_leader,
    }
}

impl Cluster<'_> {
    /// The Cluster service leaves the revision out (G-02).
    fn header(self) -> Option<pb::ResponseHeader> {
        Some(self.consensus().header_at(0))
    }

    /// The members, as of what this one has applied.
    pub(crate) fn members(self) -> Vec<pb::Member> {
        self.published().load().members.clone()
    }

    /// Puts a change of the membership into the log, and waits until it is applied here.
    pub(crate) async fn change(self, id: MemberId, change: Change) -> Result<(), EtcdError> {
        let (reply, pending) = Reply::channel();
        let proposal = ProposeChange {
            id: self.request_ids().next(),
            change: ConfChange { id, change },
            reply,
        };
        let applied = async {
            let sent = self.propose_change().send(proposal).await;
            sent.map_err(stopped)?;
            answered(pending).await
        };
        self.consensus().in_time(applied).await.map(drop)
    }

    /// Looks at the members and this member's connections to them.
    fn with_view<T>(self, look: impl FnOnce(&View<'_>) -> T) -> T {
        look(&View {
            own: self.consensus().member(),
            members: &self.published().load().members,
            now_ms: self.consensus().clock().now_ms(),
            connected_since_ms: &|id| Some(self.connections().get(id)?.since_ms),
            condition: &|id| self.condition(id),
        })
    }

    /// Runs a check of `--strict-reconfig-check`, if that is on.
    fn check_quorum(
        self,
        check: impl FnOnce(&View<'_>) -> Result<(), EtcdError>,
    ) -> Result<(), EtcdError> {
        match self.strict_reconfig_check() {
            true => self.with_view(check),
            false => Ok(()),
        }
    }

    /// The condition of any member, as far as this one knows it.
    pub(crate) fn condition(self, id: MemberId) -> Condition {
        let consensus = self.consensus();
        if id == consensus.member() {
            return consensus.status().condition.get();
        }
        let election_ms = consensus.limits().election_timeout.as_millis() as u64;
        (self.connections()).condition(id, consensus.clock().now_ms(), election_ms)
    }

    /// Gives a learner a vote, if this member leads. Returns the members then.
    pub(crate) async fn promote_here(self, member: MemberId) -> Result<Vec<pb::Member>, EtcdError> {
        let outcome = self.promote(member).await;
        crate::observe::metrics::promotion(&outcome);
        outcome.map(|()| self.members())
    }

    async fn promote(self, member: MemberId) -> Result<(), EtcdError> {
        let members = self.members();
        if !members.iter().any(|known| known.id == member.0) {
            return Err(EtcdError::MemberNotFound);
        }
        let is_in_sync = ask(self.is_in_sync(), |reply| IsInSync { member, reply });
        if !self.consensus().in_time(is_in_sync).await? {
            return Err(EtcdError::LearnerNotReady);
        }
        self.check_quorum(|view| view.check_promote(member))?;
        self.change(member, Change::Promote).await
    }

    /// Hands leadership to another member, and waits until that one has it.
    async fn transfer_leader(self, target: MemberId) -> Result<(), EtcdError> {
        let transfer = |reply| TransferLeader { target, reply };
        let transferred = ask(self.transfer_port(), transfer);
        let limit = self.consensus().limits().request_timeout;
        let transferred = tokio::time::timeout(limit, transferred).await;
        transferred.unwrap_or(Err(EtcdError::TimeoutLeaderTransfer))
    }

    /// Transfers leadership for an operator. That overrides `--leader-priority` for a while.
    pub(crate) async fn move_leader(self, target: MemberId) -> Result<(), EtcdError> {
        let status = self.consensus().status();
        let last_move = Writer::of(&status.leader_move);
        // As in etcd, a transfer to a member that is down times out.
        let (own, theirs) = (status.condition.get(), self.condition(target));
        if theirs != Condition::Unreachable && quorum::commits([theirs]) < quorum::commits([own]) {
            return Err(EtcdError::BadLeaderTransferee);
        }
        let (term, at_ms) = (status.raft.term(), self.consensus().clock().now_ms());
        let (before, moved) = (
            last_move.get(),
            Some(LeaderMove {
                target,
                term,
                at_ms,
            }),
        );
        last_move.set(moved);
        tracing::info!(%target, cause = "requested", "transferring leadership on request");
        let transferred = self.transfer_leader(target).await;
        if transferred.is_err() && last_move.get() == moved {
            last_move.set(before);
        }
        transferred
    }

    /// Hands leadership to another member, if this one has it and there is another.
    pub(crate) async fn hand_over(self, leadership: &Port<HandOver>) {
        if !self.consensus().is_leader() || self.with_view(|view| view.successor()).is_none() {
            return;
        }
        let (reply, transferred) = Reply::channel();
        // A refused message drops its reply, as does an actor that finds no successor.
        drop(leadership.tell(HandOver::new(reply)));
        // After that time the others elect a leader by themselves.
        let limit = self.consensus().limits().election_timeout;
        match tokio::time::timeout(limit, transferred).await {
            Ok(Ok(Ok(()))) => tracing::info!("leadership transferred"),
            Ok(Ok(Err(error))) => tracing::warn!(%error, "leadership transfer failed"),
            Ok(Err(_)) => tracing::info!("no member can take over leadership"),
            Err(_) => tracing::warn!("leadership transfer timed out"),
        }
    }
}
