//! The Cluster service: the members, and changes of them.
//!
//! Whether a change is possible is decided where it is applied, in the order of the log. What is looked at here before
//! is whether it would be wise: with `--strict-reconfig-check` none is made that may cost the cluster its quorum.

use super::context::{answered, ask, refused};
use super::{Api, Caller, Context, Rpc};
use crate::config::{EtcdUrl, Urls};
use rusd_messages::peers::LeaderQuestion;
use rusd_messages::raft::{IsInSync, ProposeChange};
use rusd_messages::{MemberId, Reply};
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb as pb;
use rusd_proto::{EtcdError, derived_ids};
use rusd_state::members::quorum::View;

impl Api {
    /// Lists the members.
    pub async fn member_list(
        &self,
        caller: &Caller,
        request: pb::MemberListRequest,
    ) -> Result<pb::MemberListResponse, EtcdError> {
        self.unary(Rpc::MemberList, caller, (), async {
            if request.linearizable {
                self.context.linearize().await?;
            }
            Ok(pb::MemberListResponse {
                header: self.cluster_header(),
                members: self.context.members(),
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
            self.context.may_be_at(&member.peer_ur_ls)?;
            self.context
                .check_quorum(|view| view.check_add(member.is_learner))?;
            if member.is_learner {
                self.context.may_add_learner().await?;
            }
            let learners_max = member.is_learner.then_some(self.context.learners_max);
            let change = Change::Add {
                member: member.clone(),
                learners_max,
            };
            self.context.change(id, change).await?;
            Ok(pb::MemberAddResponse {
                header: self.cluster_header(),
                member: Some(member),
                members: self.context.members(),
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
        self.unary(Rpc::MemberRemove, caller, request, async {
            let id = MemberId(request.id);
            self.context.check_quorum(|view| view.check_remove(id))?;
            self.context.change(id, Change::Remove).await?;
            Ok(pb::MemberRemoveResponse {
                header: self.cluster_header(),
                members: self.context.members(),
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
        self.unary(Rpc::MemberUpdate, caller, request.clone(), async {
            let member = pb::Member {
                id: request.id,
                peer_ur_ls: peer_urls(&request.peer_ur_ls)?,
                ..pb::Member::default()
            };
            self.context.may_be_at(&member.peer_ur_ls)?;
            let id = MemberId(request.id);
            self.context.change(id, Change::Update(member)).await?;
            Ok(pb::MemberUpdateResponse {
                header: self.cluster_header(),
                members: self.context.members(),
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
        self.unary(Rpc::MemberPromote, caller, request, async {
            let (context, member) = (self.context(), MemberId(request.id));
            let question = |reply| LeaderQuestion::Promote {
                member,
                token: caller.token.clone(),
                reply,
            };
            let promoted = context.at_leader(|| context.promote_here(member), question);
            let members = promoted.await?;
            Ok(pb::MemberPromoteResponse {
                header: self.cluster_header(),
                members,
            })
        })
        .await
    }

    /// The Cluster service leaves the revision out (G-02).
    fn cluster_header(&self) -> Option<pb::ResponseHeader> {
        Some(self.context.header_at(0))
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

impl Context {
    /// The members, as of what this one has applied.
    pub fn members(&self) -> Vec<pb::Member> {
        self.published.load().members.clone()
    }

    /// Puts a change of the membership into the log, and waits until it is applied here.
    async fn change(&self, id: MemberId, change: Change) -> Result<(), EtcdError> {
        let (reply, pending) = Reply::channel();
        let proposal = ProposeChange {
            id: self.request_ids.next(),
            change: ConfChange { id, change },
            reply,
        };
        self.ports.propose_change.tell(proposal).map_err(refused)?;
        self.in_time(answered(pending)).await.map(drop)
    }

    /// Looks at the members and this member's connections to them.
    fn with_view<T>(&self, look: impl FnOnce(&View<'_>) -> T) -> T {
        look(&View {
            own: self.member,
            members: &self.published.load().members,
            now_ms: self.clock.now_ms(),
            connected_since_ms: &|id| Some(self.connections.get(id)?.since_ms),
        })
    }

    /// Runs a check of `--strict-reconfig-check`, if that is on.
    fn check_quorum(
        &self,
        check: impl FnOnce(&View<'_>) -> Result<(), EtcdError>,
    ) -> Result<(), EtcdError> {
        match self.strict_reconfig_check {
            true => self.with_view(check),
            false => Ok(()),
        }
    }

    /// Gives a learner a vote, if this member leads. Returns the members then.
    pub async fn promote_here(&self, member: MemberId) -> Result<Vec<pb::Member>, EtcdError> {
        let members = self.members();
        if !members.iter().any(|known| known.id == member.0) {
            return Err(EtcdError::MemberNotFound);
        }
        let question = |reply| IsInSync { member, reply };
        if !self.in_time(ask(&self.ports.is_in_sync, question)).await? {
            return Err(EtcdError::LearnerNotReady);
        }
        self.check_quorum(|view| view.check_promote())?;
        self.change(member, Change::Promote).await?;
        super::metrics::promoted();
        Ok(self.members())
    }

    /// Hands leadership to another member, if this one has it and there is another.
    pub async fn hand_over(&self) {
        let Some(successor) = self.with_view(|view| view.successor()) else {
            return;
        };
        if self.raft.leader() != Some(self.member) {
            return;
        }
        // After that time the others elect a leader by themselves.
        let transferred = self.transfer_leader(successor);
        match tokio::time::timeout(self.limits.election_timeout, transferred).await {
            Ok(Ok(())) => tracing::info!(%successor, "leadership transferred"),
            Ok(Err(error)) => tracing::warn!(%successor, %error, "leadership transfer failed"),
            Err(_) => tracing::warn!(%successor, "leadership transfer timed out"),
        }
    }
}
