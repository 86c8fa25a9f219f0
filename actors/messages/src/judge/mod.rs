//! The judge of callers: one pure function that decides whether a request on the peer port speaks for a member.
//! `docs/dev/peers.md` explains each verdict.
//!
//! [`judge`] holds the order of all rules. Where it lacks evidence, it returns a [`Question`]. The transport or the
//! simulator adds the answer to the [`Evidence`], and calls it again. One question goes to Raft, because only the log
//! can tell a process from a copy of its volume.
//!
//! # Invariants
//!
//! [`judge`] asserts these for each outcome:
//!
//! 1. A caller speaks only for another member of this cluster that has not been removed.
//! 2. It does so only with a key that counts for that member, unless the member's name is open.
//! 3. A request that changes anything is served only after Raft has accepted its process.
//! 4. Until its key counts, a caller reaches neither Raft nor a URL of its own choice.
//! 5. A caller is told of its removal only if the applied state has that, or a forced member's current state lacks it.
//! 6. No question is asked twice. So a request takes at most six questions.
//! 7. A caller is told that its cluster was replaced only by a restored member, and never if it is one of its peers.
//! 8. A claim on this member is believed only from a caller that has a member's certificate, or can write anyway.

mod hello;
#[cfg(test)]
mod tests;

pub use hello::{Dialed, Hello, Own, Program};

use crate::MemberId;
use crate::peer_keys::{Observed, Recorded};
use crate::vetting::{Found, Judgement};

/// What a request is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A route that anyone may use.
    Public,
    /// A route on which etcd does not name itself. Anyone may use it while the name of any member is open.
    Unnamed {
        /// Whether a name is open now.
        is_open: bool,
    },
    /// A stream of Raft messages to the caller.
    Stream,
    /// Raft messages from the caller.
    Messages,
    /// A snapshot from etcd.
    Image,
    /// A route of rusd's own that only reads. A copy of a member may use it.
    Read,
    /// A route of rusd's own that changes something.
    Change,
}

/// What this member has learned about the member whose name a caller uses.
#[derive(Clone, Copy, Debug, Default)]
pub struct Known {
    /// The keys that responses have shown for it.
    pub keys: Observed,
    /// Whether its messages arrive on streams that this member has dialed.
    pub is_heard: bool,
}

/// The answers to the questions about one request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Evidence {
    /// None if the transport has no such peer. Read it anew before each call of [`judge`].
    pub known: Option<Known>,
    /// Whether [`Question::Search`] is done.
    pub has_searched: bool,
    /// Whether [`Question::Read`] has succeeded.
    pub has_read: Option<bool>,
    /// The answer to [`Question::CallBack`].
    pub at_url: Option<Found>,
    /// The answer to [`Question::CallNamedUrls`].
    pub at_named_url: Option<Found>,
    /// The last answer to [`Question::Vet`].
    pub vetted: Option<Judgement>,
}

/// What the transport must find out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Look for the caller's member, and its pin, in the lists of other members and in the caller's introduction.
    Search,
    /// Make the applied state current, with a linearizable read.
    Read,
    /// Dial the member's recorded peer URLs. The response shows a key and a process.
    CallBack,
    /// Dial the other URLs that the caller names. A key that is shown there does not count.
    CallNamedUrls,
    /// Ask Raft about the caller's process, with the result of the call-back if Raft has asked for one.
    Vet(Option<Found>),
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The version ranges do not overlap.
    Incompatible,
    /// The caller has another cluster ID.
    OtherCluster,
    /// It belongs to the cluster that this member's restore has replaced. It stops, unless it has served.
    Replaced,
    /// It knows this member, which never had a peer, with other data.
    Claimed {
        /// Whether the claim may stop this member.
        is_believed: bool,
    },
    /// It has the same cluster ID, and another history ID.
    OtherHistory,
    /// It names no member.
    Nameless,
    /// Its member was removed. The caller stops for good.
    Removed,
    /// This member has removed it with `--force-new-cluster`. The caller stops at once, and for good.
    ForcedOut,
    /// Each of the two has forced the other out, and the caller has proved that with its key. Both stop.
    BothForced,
    /// Its member was removed, and it has posted a message. Only the dial of a stream is told of a removal.
    Dropped,
    /// It says that it has forced this member out. It may be a copy, so only a response to this member's dial counts.
    ClaimsForce,
    /// etcd has asked for a route of rusd's own.
    NotRusd,
    /// It runs a release of rusd before 2.0.0.
    OldRusd,
    /// It runs an unsupported release of etcd.
    UnknownEtcd,
    /// It runs etcd, and the feature gate `MixedCluster` is off.
    NoMixing,
    /// It runs etcd, and the cluster has quotas or rate limits.
    HasPolicies,
    /// No list has its member.
    Stranger,
    /// It takes this member for another one.
    NotMe,
    /// It has no key that counts for its member.
    Unsigned,
    /// It has posted a message for a member whose streams are open. Anyone can use an open name, so only those count.
    Heard,
    /// Raft has refused its process.
    Process(Judgement),
}

/// The result of [`judge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Serve the request as that of this member.
    Member(MemberId),
    /// Serve the request, without taking its caller for a member.
    Anonymous,
    /// Refuse the request.
    Refused(Reason),
    /// Answer the question, and ask again.
    Needs(Question),
}

/// Decides about one request. The refusals that etcd has too come in its order (PP-05).
pub fn judge(own: &Own, purpose: Purpose, caller: &Hello, evidence: &Evidence) -> Outcome {
    let case = Case {
        own,
        purpose,
        caller,
        evidence,
    };
    let outcome = match (purpose, case.decide()) {
        (_, Ok(member)) => Outcome::Member(member),
        (Purpose::Public, Err(_)) => Outcome::Anonymous,
        (Purpose::Unnamed { is_open: true }, Err(Outcome::Refused(_))) => Outcome::Anonymous,
        (Purpose::Unnamed { .. }, Err(Outcome::Refused(_))) => Outcome::Refused(Reason::Unsigned),
        (_, Err(Outcome::Refused(Reason::OtherCluster | Reason::Stranger))) if case.is_claim() => {
            let is_believed = caller.is_certified || own.anyone_writes;
            Outcome::Refused(Reason::Claimed { is_believed })
        }
        (_, Err(outcome)) => outcome,
    };
    case.assert_invariants(outcome);
    outcome
}

struct Case<'a> {
    own: &'a Own,
    purpose: Purpose,
    caller: &'a Hello,
    evidence: &'a Evidence,
}

/// An `Err` ends the judging with that outcome.
type Step<T = ()> = Result<T, Outcome>;

fn refuse_if(is_refused: bool, reason: Reason) -> Step {
    match is_refused {
        true => Err(Outcome::Refused(reason)),
        false => Ok(()),
    }
}

fn ask_if(is_needed: bool, question: Question) -> Step {
    match is_needed {
        true => Err(Outcome::Needs(question)),
        false => Ok(()),
    }
}

impl Case<'_> {
    fn decide(&self) -> Step<MemberId> {
        let (own, caller) = (self.own, self.caller);
        refuse_if(caller.is_incompatible, Reason::Incompatible)?;
        refuse_if(self.is_replaced(), Reason::Replaced)?;
        refuse_if(caller.cluster != Some(own.cluster), Reason::OtherCluster)?;
        let member = caller.member.ok_or(Outcome::Refused(Reason::Nameless))?;
        self.check_removal(member)?;
        refuse_if(caller.has_forced_out, Reason::ClaimsForce)?;
        let is_for_etcd = self.is_raft() || self.purpose == Purpose::Public;
        refuse_if(!is_for_etcd && !caller.program.is_rusd(), Reason::NotRusd)?;
        refuse_if(!own.shares_cluster(caller), Reason::OtherHistory)?;
        own.mixes_with(caller.program).map_err(Outcome::Refused)?;
        self.check_key(member)?;
        self.check_process()?;
        Ok(member)
    }

    /// Whether the route is one on which etcd's Raft messages travel.
    fn is_raft(&self) -> bool {
        matches!(
            self.purpose,
            Purpose::Stream | Purpose::Messages | Purpose::Image
        )
    }

    fn is_for_me(&self) -> bool {
        self.caller.addressee == Some(self.own.member)
    }

    /// Whether the caller dials a stream at a URL that this process advertises, so that no stale DNS record explains it.
    fn dials_this_place(&self) -> bool {
        self.purpose == Purpose::Stream && self.caller.dialed == Dialed::OwnUrl
    }

    /// Whether the caller belongs to the cluster that this member's restore has replaced. A member that has joined it
    /// since the snapshot is known by its addressee. Equal flags give a restore the old IDs of its first members.
    fn is_replaced(&self) -> bool {
        let (own, caller) = (self.own, self.caller);
        let is_old = |id: Option<MemberId>| id.is_some_and(|it| own.replaced.contains(&it));
        let is_known = |id| self.is_listed(id) || own.state.removed.contains(&id);
        self.dials_this_place()
            && match caller.cluster == Some(own.cluster) {
                true => is_old(caller.member) && !caller.member.is_some_and(is_known),
                false => is_old(caller.member) || is_old(caller.addressee),
            }
    }

    /// Whether the caller knows another start of this member, which serves alone and never had a peer. etcd knows none.
    fn is_claim(&self) -> bool {
        let (own, known) = (self.own, self.caller.process.knows);
        let is_alone = own.serves && own.state.members.len() == 1 && own.state.removed.is_empty();
        is_alone
            && self.dials_this_place()
            && self.is_for_me()
            && known.is_some_and(|it| own.state.incarnations.get(&own.member) != Some(&it))
    }

    /// Refuses a former member. That needs no proof of who the caller is.
    fn check_removal(&self, member: MemberId) -> Step {
        let (own, caller) = (self.own, self.caller);
        let was_removed = own.state.removed.contains(&member);
        if !was_removed && !self.is_of_old_cluster(member)? {
            return Ok(());
        }
        let former = own.former.iter().find(|it| it.id == member);
        let has_key = caller.key.is_some() && former.is_some_and(|it| it.key == caller.key);
        // A stale DNS record can lead a member of production to a forced copy of its cluster.
        let is_misdirected = caller.dialed == Dialed::OtherName
            && caller.process.applied.is_some()
            && !(caller.has_same_token && self.is_for_me());
        Err(Outcome::Refused(match self.purpose {
            Purpose::Messages | Purpose::Image => Reason::Dropped,
            Purpose::Stream if is_misdirected => Reason::NotMe,
            Purpose::Stream if caller.has_forced_out && has_key => Reason::BothForced,
            _ if former.is_some() || !was_removed => Reason::ForcedOut,
            _ => Reason::Removed,
        }))
    }

    /// Whether this member was forced, and the caller joined the old cluster without this member learning of it.
    ///
    /// A current state lists every member of the new cluster. If the read fails, the caller may be the new leader. If
    /// the caller knows this member's previous start or has its history ID, it is this member that has stale data.
    fn is_of_old_cluster(&self, member: MemberId) -> Step<bool> {
        let (own, caller) = (self.own, self.caller);
        let is_of_new_cluster = own.previous.is_some()
            && (caller.process.knows == own.previous
                || caller.history.is_some() && caller.history == own.history);
        if !self.is_raft() || own.former.is_empty() || self.is_listed(member) || is_of_new_cluster {
            return Ok(false);
        }
        (self.evidence.has_read).ok_or(Outcome::Needs(Question::Read))
    }

    fn is_listed(&self, member: MemberId) -> bool {
        self.own.state.members.iter().any(|it| it.id == member.0)
    }

    fn key_counts(&self, member: MemberId) -> bool {
        let recorded = Recorded::of(&self.own.state, member);
        let admits = |it: Known| it.keys.admits(recorded, self.caller.key);
        member != self.own.member && self.evidence.known.is_some_and(admits)
    }

    fn check_key(&self, member: MemberId) -> Step {
        let (caller, evidence) = (self.caller, self.evidence);
        if self.key_counts(member) {
            return Ok(());
        }
        ask_if(!evidence.has_searched, Question::Search)?;
        refuse_if(evidence.known.is_none(), Reason::Stranger)?;
        refuse_if(
            caller.addressee.is_some() && !self.is_for_me(),
            Reason::NotMe,
        )?;
        // Only the response to the dial of a stream shows that a peer has no key.
        ask_if(
            caller.key.is_some() && evidence.at_url.is_none(),
            Question::CallBack,
        )?;
        Err(Outcome::Refused(Reason::Unsigned))
    }

    /// Tells the member from a copy of its volume, and from a fork of its history.
    fn check_process(&self) -> Step {
        let is_heard = self.evidence.known.is_some_and(|it| it.is_heard);
        match self.purpose {
            Purpose::Public | Purpose::Unnamed { .. } | Purpose::Image => return Ok(()),
            Purpose::Read => return refuse_if(!self.is_for_me(), Reason::NotMe),
            Purpose::Change => refuse_if(!self.is_for_me(), Reason::NotMe)?,
            Purpose::Messages => refuse_if(is_heard, Reason::Heard)?,
            // A caller that means this member's successor can still prove that this member's data is stale.
            Purpose::Stream => {}
        }
        let judgement = match self.evidence.vetted {
            None => return Err(Outcome::Needs(Question::Vet(None))),
            Some(Judgement::CallBack) => {
                return Err(Outcome::Needs(Question::Vet(Some(self.found()?))));
            }
            Some(judgement) => judgement,
        };
        refuse_if(
            self.purpose == Purpose::Stream && !self.is_for_me(),
            Reason::NotMe,
        )?;
        refuse_if(judgement != Judgement::Accepted, Reason::Process(judgement))
    }

    /// Who answers for the caller's member. A caller that has applied more may know of a change of its URLs.
    fn found(&self) -> Step<Found> {
        let evidence = self.evidence;
        let found = evidence.at_url.ok_or(Outcome::Needs(Question::CallBack))?;
        let is_ahead = self.caller.process.applied > Some(self.own.applied);
        match (found, evidence.at_named_url) {
            (Found::Caller | Found::Twin, _) => Ok(found),
            (_, Some(Found::Caller)) => Ok(Found::Caller),
            (_, None) if is_ahead => Err(Outcome::Needs(Question::CallNamedUrls)),
            _ => Ok(found),
        }
    }

    /// See the module for the numbers.
    fn assert_invariants(&self, outcome: Outcome) {
        let (own, caller, evidence) = (self.own, self.caller, self.evidence);
        let was_removed = caller
            .member
            .is_some_and(|it| own.state.removed.contains(&it));
        let is_member = || {
            own.shares_cluster(caller)
                && !was_removed
                && caller.member.is_some_and(|it| self.key_counts(it))
        };
        match outcome {
            Outcome::Member(_) => {
                assert!(is_member(), "a stranger is taken for a member");
                let changes = [Purpose::Stream, Purpose::Messages, Purpose::Change];
                assert!(
                    !changes.contains(&self.purpose)
                        || evidence.vetted == Some(Judgement::Accepted),
                    "a process is served that Raft has not accepted"
                );
            }
            Outcome::Anonymous => assert!(
                [Purpose::Public, Purpose::Unnamed { is_open: true }].contains(&self.purpose),
                "a stranger is served on a route for members"
            ),
            Outcome::Refused(Reason::Removed | Reason::ForcedOut | Reason::BothForced) => assert!(
                was_removed || !own.former.is_empty() && evidence.has_read == Some(true),
                "a member is told of a removal without evidence"
            ),
            Outcome::Refused(Reason::Replaced) => assert!(
                !own.replaced.is_empty()
                    && !(own.shares_cluster(caller)
                        && caller.member.is_some_and(|it| self.is_listed(it))),
                "a peer is told that its cluster was replaced"
            ),
            Outcome::Refused(Reason::Claimed { is_believed: true }) => assert!(
                caller.is_certified || own.anyone_writes,
                "a stranger can stop this member"
            ),
            Outcome::Refused(_) => {}
            Outcome::Needs(question) => {
                let (is_new, needs_key) = match question {
                    Question::Search => (!evidence.has_searched, false),
                    Question::Read => (evidence.has_read.is_none(), false),
                    Question::CallBack => (evidence.at_url.is_none(), false),
                    Question::CallNamedUrls => (evidence.at_named_url.is_none(), true),
                    Question::Vet(None) => (evidence.vetted.is_none(), true),
                    Question::Vet(Some(_)) => (evidence.vetted == Some(Judgement::CallBack), true),
                };
                assert!(is_new, "{question:?} is asked twice");
                assert!(
                    !needs_key || is_member(),
                    "{question:?} is asked for a stranger"
                );
            }
        }
    }
}
