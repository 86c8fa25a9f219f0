//! The parts of the state, each compared with what a member of etcd shows of it.
//!
//! etcd does not say at which entry of the log an answer holds. So this member looks at its own part, has the other one
//! catch up and asks it, catches up itself, and looks again: what has not changed here meanwhile has to be so there.

use crate::comparison::{HashResponse, Hashed};
use crate::dial::{self, DialError};
use crate::remote::Remote;
use crate::shared::Shared;
use crate::snapshot::Pins;
use crate::visit::{Accounts, NoVisit};
use crate::{join, questions};
use bytes::Bytes;
use http::{Method, StatusCode};
use rusd_api::{Caller, Context, Rpc};
use rusd_messages::{LeaseId, MemberId};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::Member;
use rusd_state::lease::granted_in;
use std::collections::HashSet;
use std::fmt::Display;
use std::sync::Arc;

/// Leases that are looked up in one comparison, other ones each time: each takes a request.
const LEASES_MAX: usize = 256;
/// How often a part is looked at that keeps changing.
const LOOKS_MAX: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Keys,
    Members,
    Leases,
    ShortestLease,
    Auth,
}

impl Part {
    pub(super) const ALL: [Self; 5] = [
        Self::Keys,
        Self::Members,
        Self::Leases,
        Self::ShortestLease,
        Self::Auth,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Members => "members",
            Self::Leases => "leases",
            Self::ShortestLease => "shortest lease",
            Self::Auth => "auth",
        }
    }
}

/// Why a part is not known to be the same.
pub(super) enum Doubt {
    Differs(String),
    Unknown(String),
    /// While it was compared.
    Changed,
}

/// Whatever fails proves nothing.
impl<E: Display> From<E> for Doubt {
    fn from(error: E) -> Self {
        Self::Unknown(error.to_string())
    }
}

fn same<T: PartialEq + Display>(here: T, there: T, hint: &str) -> Result<(), Doubt> {
    match here == there {
        true => Ok(()),
        false => Err(Doubt::Differs(format!(
            "{here} here, {there} there ({hint})"
        ))),
    }
}

/// This member, and one of etcd.
pub(super) struct Pair<'a> {
    pub(super) context: &'a Context,
    pub(super) shared: &'a Shared,
    pub(super) pins: &'a Pins,
    pub(super) member: &'a Member,
    pub(super) remote: &'a Remote,
}

impl Pair<'_> {
    /// Whether the other one shows a part at all.
    pub(super) fn shows(&self, part: Part) -> bool {
        match part {
            Part::ShortestLease => {
                self.context.status.raft.leader() == Some(MemberId(self.member.id))
            }
            Part::Auth => !self.member.is_learner,
            Part::Keys | Part::Members | Part::Leases => true,
        }
    }

    /// A difference has to be seen twice: something may have come and gone between two questions.
    pub(super) async fn compare(&self, part: Part) -> Result<(), Doubt> {
        if !self.remote.is_etcd() {
            return Err("it is not connected".into());
        }
        let mut has_differed = false;
        for _ in 0..LOOKS_MAX {
            match self.look(part).await {
                Err(Doubt::Changed) => {}
                Err(Doubt::Differs(_)) if !has_differed => has_differed = true,
                outcome => return outcome,
            }
        }
        Err(Doubt::Changed)
    }

    async fn look(&self, part: Part) -> Result<(), Doubt> {
        self.context.linearize().await?;
        match part {
            Part::Keys => self.keys().await,
            Part::Members => self.members().await,
            Part::Leases => self.leases().await,
            Part::ShortestLease => self.shortest_lease().await,
            Part::Auth => self.auth().await,
        }
    }

    /// Returns once the other one has applied all that is committed: it reads this page linearizably (PP-40).
    async fn linearize_there(&self) -> Result<(), Doubt> {
        match self
            .remote
            .ask(Method::GET, "/downgrade/enabled", Bytes::new())
            .await?
        {
            (StatusCode::OK, _) => Ok(()),
            (_, body) => Err(dial::reason(&body).into()),
        }
    }

    async fn keys(&self) -> Result<(), Doubt> {
        let before = self.context.header().revision;
        self.linearize_there().await?;
        let body = self.remote.ask_hash("{}".into()).await?;
        let theirs: HashResponse =
            serde_json::from_slice(&body).map_err(|_| dial::reason(&body))?;
        let theirs = theirs.at(0);
        self.context.linearize().await?;
        let (revision, after) = (theirs.hash_revision, self.context.header().revision);
        same(revision.max(before).min(after), revision, "the revision")?;
        // By its number, a revision that was compacted is answered with the hash from before that (PP-57).
        let is_compacted = revision == after && revision == theirs.compact_revision;
        let at = if is_compacted { 0 } else { revision };
        let own = match self.context.hash_at(&Caller::member(), at).await {
            Err(EtcdError::Compacted) => return Err(Doubt::Changed),
            own => Hashed::from(own?),
        };
        let hint = format!("HashKV at revision {revision}");
        same(
            own.beside(&theirs).ok_or(Doubt::Changed)?,
            theirs.hash,
            &hint,
        )
    }

    async fn members(&self) -> Result<(), Doubt> {
        let own = self.context.published.load_full();
        self.linearize_there().await?;
        let (connector, url) = (
            &self.shared.identity.connector,
            self.remote.url().ok_or(DialError::NoAddress)?,
        );
        let found = join::ask(connector, &url, self.shared.answer_timeout).await?;
        self.context.linearize().await?;
        if !Arc::ptr_eq(&own, &self.context.published.load()) {
            return Err(Doubt::Changed);
        }
        let theirs: Vec<Member> = found.members.into_iter().map(Member::from).collect();
        same(
            seats(&own.members),
            seats(&theirs),
            "--max-learners must be the same on all members",
        )
    }

    async fn own_leases(&self) -> Result<HashSet<LeaseId>, Doubt> {
        let pin = self.pins.fresh().await.ok_or(EtcdError::TooManyRequests)?;
        Ok(granted_in(&pin.into_snapshot()))
    }

    /// Whether this member's leases are there too. One that only etcd has shows in the keys, as soon as it is used.
    async fn leases(&self) -> Result<(), Doubt> {
        let (own, mut missing) = (self.own_leases().await?, Vec::new());
        self.linearize_there().await?;
        for lease in own.into_iter().take(LEASES_MAX) {
            match questions::time_to_live(Some(self.remote), lease, false).await {
                // A follower says that it is none only of a lease that it has.
                Ok(Some(_)) | Err(EtcdError::NotPrimary) => {}
                Ok(None) => missing.push(lease),
                Err(_) => return Err("it does not respond".into()),
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        self.context.linearize().await?;
        let own = self.own_leases().await?;
        match missing.into_iter().find(|lease| own.contains(lease)) {
            Some(lease) => Err(Doubt::Differs(format!("it has no lease {:016x}", lease.0))),
            None => Ok(()),
        }
    }

    /// etcd tells nobody its election timeout, but it shows in what becomes of a lease that is too short (PP-58).
    async fn shortest_lease(&self) -> Result<(), Doubt> {
        let lease = self.context.grant_shortest().await?;
        let theirs = questions::time_to_live(Some(self.remote), lease, false).await;
        self.context.revoke(lease).await?;
        let (own, theirs) = (
            self.context.limits.min_lease_ttl_s,
            theirs?.ok_or(Doubt::Changed)?.granted_ttl,
        );
        same(
            own,
            theirs,
            "seconds: --election-timeout must be the same on all members",
        )
    }

    async fn auth(&self) -> Result<(), Doubt> {
        let own = self.context.auth();
        self.linearize_there().await?;
        let visitor = &self.shared.identity.visitor;
        let visit = match visitor.visit(self.context.cluster, self.member).await {
            // A cluster that never had a user need not let its members in at each other's client ports.
            Err(NoVisit::Unreached(_)) if *own == Default::default() => return Ok(()),
            visit => visit?,
        };
        let theirs = visit.accounts().await?;
        self.context.linearize().await?;
        let caller = Caller {
            token: visit.token(),
            ..Caller::member()
        };
        let admitted = self.context.authorize_call(Rpc::Snapshot, &caller).await;
        if !Arc::ptr_eq(&own, &self.context.auth()) {
            return Err(Doubt::Changed);
        }
        if let Some(what) = Accounts::of(&own)?.difference(&theirs) {
            return Err(Doubt::Differs(what));
        }
        match admitted {
            Err(error) if caller.token.is_some() => Err(Doubt::Differs(format!(
                "its tokens are not valid here: {error} (--auth-token must be the same on all members)"
            ))),
            _ => Ok(()),
        }
    }
}

/// What of the members counts for Raft.
fn seats(members: &[Member]) -> String {
    let seat = |member: &Member| {
        let kind = if member.is_learner {
            "learner"
        } else {
            "voter"
        };
        format!("{kind} {:x} at {}", member.id, member.peer_ur_ls.join(","))
    };
    format!(
        "[{}]",
        members.iter().map(seat).collect::<Vec<_>>().join("; ")
    )
}
