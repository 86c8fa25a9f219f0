//! Collects the hashes of all members for the corruption checks (O-07). The consistency actor judges them.
//!
//! ```text
//!   what is compared                      by                       when
//!   the keys at the newest revision       HashKV                   --corrupt-check-time; before this member serves
//!   the keys at the last compactions      the hashes kept of them  --compact-hash-check-time
//!   leases, members, alarms at an index   a digest                 with either of the two
//! ```
//!
//! The digest is rusd's own, and asked of members that showed that they know it (PP-83).

use super::dial::{self, HASH_TIMEOUT};
use super::peers::Peers;
use super::remote::Remote;
use crate::api::{Caller, Context};
use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use rusd_messages::MemberId;
use rusd_messages::consistency::{Collected, Subject};
use rusd_messages::mvcc::Digest;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::HashKvResponse;
use rusd_storage::HashKv;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thiserror::Error;
use tracing::{info, warn};

/// Where a member answers with its hash (PP-39).
pub const HASH_PATH: &str = "/members/hashkv";
/// Where a member of rusd answers with its digest, before the index.
pub const DIGEST_PATH: &str = "/rusd/digest/";

/// Each member's hash; None if it did not respond, or if its hash covers another history.
type Said<T> = BTreeMap<MemberId, Option<T>>;

/// What a member is asked for its hash.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HashRequest {
    /// 0 is the newest revision.
    pub revision: i64,
    /// Whether only a hash is wanted that was kept of a compaction: the member is not to read all its keys for it. etcd
    /// does not know this, and reads them.
    pub kept: bool,
}

/// What it answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hashed {
    pub(super) hash: u32,
    pub(super) compact_revision: i64,
    pub(super) hash_revision: i64,
}

impl From<HashKvResponse> for Hashed {
    fn from(response: HashKvResponse) -> Self {
        Self {
            hash: response.hash,
            compact_revision: response.compact_revision,
            hash_revision: response.hash_revision,
        }
    }
}

impl From<HashKv> for Hashed {
    fn from(kept: HashKv) -> Self {
        Self {
            hash: kept.hash,
            compact_revision: kept.compact_revision.0,
            hash_revision: kept.revision.0,
        }
    }
}

impl Hashed {
    /// The hash, if it covers the same history as another one: only then does a difference say anything.
    pub(super) fn beside(&self, other: &Self) -> Option<u32> {
        let covers = |hashed: &Self| (hashed.hash_revision, hashed.compact_revision);
        (covers(self) == covers(other)).then_some(self.hash)
    }
}

/// The data of this member is not that of the others.
#[derive(Debug, Error)]
#[error(
    "the keys of this member differ from those of {}: it does not serve them. Remove it from the cluster, delete its \
     data directory, and add it again",
    listed(members)
)]
pub struct Differs {
    members: Vec<MemberId>,
}

fn listed<'a>(members: impl IntoIterator<Item = &'a MemberId>) -> String {
    let members: Vec<String> = members.into_iter().map(MemberId::to_string).collect();
    members.join(", ")
}

/// Compares the keys of this member with those of the others before it serves clients.
pub async fn check(peers: &Peers, context: &Context) -> Result<(), Differs> {
    info!("local-member-id" = %context.member, "starting initial corruption check");
    let said = match (Comparison { peers, context }).newest_hashes().await {
        Ok(said) => said,
        Err(error) => {
            warn!(%error, "initial corruption check could not be completed");
            return Ok(());
        }
    };
    let own = said.get(&context.member).copied().flatten();
    let others = said
        .into_iter()
        .filter(|(_, hash)| hash.is_some() && *hash != own);
    let members: Vec<MemberId> = others.map(|(member, _)| member).collect();
    if members.is_empty() {
        info!("local-member-id" = %context.member, "initial corruption checking passed; no corruption");
        return Ok(());
    }
    Err(Differs { members })
}

/// Asks all members. The result has no parts if this member has no hash of the subject.
pub(super) async fn collect(peers: &Peers, context: &Context, subject: Subject) -> Collected {
    let (comparison, mut collected) = (Comparison { peers, context }, Collected::default());
    match subject {
        Subject::Keys => match comparison.newest_hashes().await {
            Ok(said) => collected.parts = [("the keys".to_owned(), as_text(said))].into(),
            Err(error) => warn!(%error, "corruption check could not be completed"),
        },
        Subject::KeysOf(other) => {
            if let Ok(own) = context.hash_at(&Caller::member(), 0).await {
                let own = Hashed::from(own);
                let theirs = comparison.hash_of(other, own).await;
                let said = [(context.member, Some(own.hash)), (other, theirs)].into();
                collected.parts = [("the keys".to_owned(), as_text(said))].into();
            }
        }
        Subject::Compaction { after, before } => {
            let mut kept = context.views.compaction_hashes().into_iter();
            if let Some(kept) =
                kept.find(|kept| after < kept.revision.0 && kept.revision.0 < before)
            {
                collected.revision = kept.revision.0;
                let said = as_text(comparison.hashes_beside(kept.into(), true).await);
                collected.parts = [("the keys at a compaction".to_owned(), said)].into();
            }
        }
        Subject::Digest => collected.parts = comparison.digests().await,
        Subject::Etcd => {}
    }
    collected
}

fn as_text(said: Said<u32>) -> Said<String> {
    let text = |(member, hash): (_, Option<u32>)| (member, hash.map(|hash| hash.to_string()));
    said.into_iter().map(text).collect()
}

/// This member, which asks, and the others.
struct Comparison<'a> {
    peers: &'a Peers,
    context: &'a Context,
}

impl Comparison<'_> {
    /// The hashes of all members at the newest revision of this one.
    async fn newest_hashes(&self) -> Result<Said<u32>, EtcdError> {
        let own: Hashed = self.context.hash_at(&Caller::member(), 0).await?.into();
        Ok(self.hashes_beside(own, false).await)
    }

    /// The hash of one member, if it covers what this member's own covers.
    async fn hash_of(&self, member: MemberId, own: Hashed) -> Option<u32> {
        let url = self.peers.remote(member)?.url()?;
        let connector = &self.peers.shared().identity.connector;
        let ask = async |revision| {
            let request = HashRequest {
                revision,
                kept: false,
            };
            let request = serde_json::to_vec(&request).ok()?.into();
            let answer = dial::get(connector, &url, HASH_PATH, request, HASH_TIMEOUT).await;
            serde_json::from_slice::<Hashed>(&answer.ok()?.2)
                .ok()?
                .beside(&own)
        };
        match ask(own.hash_revision).await {
            // By its number, a compacted revision is answered with the hash from before the compaction (PP-57).
            hash if hash != Some(own.hash) && own.hash_revision == own.compact_revision => {
                ask(0).await
            }
            hash => hash,
        }
    }

    /// The hashes of all members, as far as they cover what this member's own covers.
    async fn hashes_beside(&self, own: Hashed, kept: bool) -> Said<u32> {
        let question = HashRequest {
            revision: own.hash_revision,
            kept,
        };
        let question = Bytes::from(serde_json::to_vec(&question).unwrap_or_default());
        let theirs: Said<Hashed> = self.ask(HASH_PATH, question, |_| true).await;
        let beside = |hashed: Option<Hashed>| hashed?.beside(&own);
        let mut said: Said<u32> = theirs
            .into_iter()
            .map(|(member, hashed)| (member, beside(hashed)))
            .collect();
        said.insert(self.context.member, Some(own.hash));
        said
    }

    /// The digests of all members at the entry that this member has applied last, by part.
    async fn digests(&self) -> BTreeMap<String, Said<String>> {
        let mut parts = BTreeMap::new();
        let index = *self.context.applied.borrow();
        // None if it is stopping, or if more has changed meanwhile than it keeps.
        let Ok(Some(own)) = self.context.digest_at(index).await else {
            return parts;
        };
        let path = format!("{DIGEST_PATH}{index}");
        let theirs: Said<Digest> = self.ask(&path, Bytes::new(), Remote::is_rusd).await;
        for (part, own) in own {
            let of = |digest: &Option<Digest>| digest.as_ref()?.get(&part).cloned();
            let mut said: Said<String> = theirs
                .iter()
                .map(|(member, digest)| (*member, of(digest)))
                .collect();
            said.insert(self.context.member, Some(own));
            parts.insert(part, said);
        }
        parts
    }

    /// Asks all other members of a kind at once.
    async fn ask<T: DeserializeOwned>(
        &self,
        path: &str,
        question: Bytes,
        is_asked: fn(&Remote) -> bool,
    ) -> Said<T> {
        let members = self.context.members().into_iter();
        let others = members
            .map(|member| MemberId(member.id))
            .filter(|member| *member != self.context.member);
        let answers = others.map(async |member| {
            let remote = self.peers.remote(member).filter(|remote| is_asked(remote));
            let answer = match remote {
                Some(remote) => remote.ask(Method::GET, path, question.clone()).await.ok(),
                None => None,
            };
            let said = answer.filter(|(status, _)| *status == StatusCode::OK);
            let said = said.and_then(|(_, body)| serde_json::from_slice(&body).ok());
            (member, said)
        });
        join_all(answers).await.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn o_07_only_hashes_of_the_same_history_are_compared() {
        let hashed = |hash, compact_revision| Hashed {
            hash,
            compact_revision,
            hash_revision: 9,
        };
        assert_eq!(hashed(1, 3).beside(&hashed(2, 3)), Some(1));
        assert_eq!(hashed(1, 3).beside(&hashed(2, 4)), None);
    }
}
