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

use super::peers::Peers;
use super::remote::Remote;
use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use rusd_api::{Caller, Context};
use rusd_consistency::blame::Said;
use rusd_consistency::hashes;
use rusd_messages::MemberId;
use rusd_messages::consistency::{Collected, Subject};
use rusd_messages::mvcc::Digest;
use rusd_proto::EtcdError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tracing::{info, warn};

pub use hashes::Hashed;

/// Where a member answers with its hash (PP-39).
pub(crate) const HASH_PATH: &str = "/members/hashkv";
/// Where a member of rusd answers with its digest, before the index.
pub(crate) const DIGEST_PATH: &str = "/rusd/digest/";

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

/// A response to a [`HashRequest`].
#[derive(Deserialize)]
pub(super) struct HashResponse {
    #[serde(flatten)]
    hashed: Hashed,
    #[serde(default)]
    header: serde_json::Value,
}

impl HashResponse {
    /// etcd 3.5 leaves out `hash_revision`. It has hashed the revision that was asked for, or else that of its header.
    pub(super) fn at(self, asked: i64) -> Hashed {
        let newest = self.header["revision"].as_i64().unwrap_or_default();
        let revisions = [self.hashed.hash_revision, asked];
        Hashed {
            hash_revision: revisions.into_iter().find(|it| *it > 0).unwrap_or(newest),
            ..self.hashed
        }
    }
}

/// The data of this member is not that of the others.
#[derive(Debug, Error)]
#[error(
    "the keys of this member differ from those of {}, so it refuses to serve. Remove it from the cluster, delete its \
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
    let members = hashes::differing(context.member, &said);
    if members.is_empty() {
        info!("local-member-id" = %context.member, "initial corruption checking passed; no corruption");
        return Ok(());
    }
    Err(Differs { members })
}

/// Asks all members. The result has no parts if this member has no hash of the subject.
pub(super) async fn collect(peers: &Peers, context: &Context, subject: Subject) -> Collected {
    let comparison = Comparison { peers, context };
    let collected = match subject {
        Subject::Keys => {
            let said = comparison
                .newest_hashes()
                .await
                .inspect_err(|error| warn!(%error, "corruption check could not be completed"));
            said.ok().map(hashes::of_keys)
        }
        Subject::KeysOf(other) => comparison.keys_with(other).await,
        Subject::Compaction { after, before } => comparison.compaction(after, before).await,
        Subject::Digest => comparison.digests().await,
        Subject::Etcd => None,
    };
    collected.unwrap_or_default()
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
        let mut theirs = self.hashes(self.others(), own.hash_revision, false).await;
        let is_doubted = |member: &MemberId| theirs[member].is_some_and(|first| own.doubts(&first));
        let doubted = theirs.keys().copied().filter(is_doubted).collect();
        for (member, newest) in self.hashes(doubted, 0, false).await {
            let first = theirs[&member];
            theirs.insert(member, first.and_then(|first| own.resolve(first, newest)));
        }
        Ok(hashes::comparable(self.context.member, own, &theirs))
    }

    /// The same, of this member and one other.
    async fn keys_with(&self, other: MemberId) -> Option<Collected> {
        let own = Hashed::from(self.context.hash_at(&Caller::member(), 0).await.ok()?);
        let theirs = self.hash_of(other, own).await;
        let said = [(self.context.member, Some(own.hash)), (other, theirs)];
        Some(hashes::of_keys(said.into()))
    }

    /// The hashes of all members at this member's newest compaction between two revisions.
    async fn compaction(&self, after: i64, before: i64) -> Option<Collected> {
        let own =
            hashes::compaction_between(self.context.views.compaction_hashes(), after, before)?;
        let theirs = self.hashes(self.others(), own.hash_revision, true).await;
        let said = hashes::comparable(self.context.member, own, &theirs);
        Some(hashes::of_compaction(own.hash_revision, said))
    }

    /// The hash of one member, if it covers what this member's own covers.
    async fn hash_of(&self, member: MemberId, own: Hashed) -> Option<u32> {
        let remote = self.peers.remote(member)?;
        let ask = async |revision| {
            let request = HashRequest {
                revision,
                kept: false,
            };
            let request = serde_json::to_vec(&request).ok()?.into();
            serde_json::from_slice::<HashResponse>(&remote.ask_hash(request).await.ok()?)
                .ok()?
                .at(revision)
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

    /// Asks members for their hashes. The arguments are those of [`HashRequest`].
    async fn hashes(&self, members: Vec<MemberId>, revision: i64, kept: bool) -> Said<Hashed> {
        let question = serde_json::to_vec(&HashRequest { revision, kept }).unwrap_or_default();
        let said: Said<HashResponse> = self
            .ask(members, HASH_PATH, question.into(), |_| true)
            .await;
        let hashed = |(member, response): (_, Option<HashResponse>)| {
            (member, response.map(|it| it.at(revision)))
        };
        said.into_iter().map(hashed).collect()
    }

    /// The digests of all members at the entry that this member has applied last, by part.
    async fn digests(&self) -> Option<Collected> {
        let index = *self.context.applied.borrow();
        // None if it is stopping, or if more has changed meanwhile than it keeps.
        let own = self.context.digest_at(index).await.ok()??;
        let path = format!("{DIGEST_PATH}{index}");
        let theirs: Said<Digest> = self
            .ask(self.others(), &path, Bytes::new(), Remote::is_rusd)
            .await;
        Some(hashes::of_digests(self.context.member, own, &theirs))
    }

    fn others(&self) -> Vec<MemberId> {
        let members = self.context.members().into_iter();
        let members = members.map(|member| MemberId(member.id));
        members.filter(|id| *id != self.context.member).collect()
    }

    /// Asks those of `members` that are of a kind, all at once.
    async fn ask<T: DeserializeOwned>(
        &self,
        members: Vec<MemberId>,
        path: &str,
        question: Bytes,
        is_asked: fn(&Remote) -> bool,
    ) -> Said<T> {
        let answers = members.into_iter().map(async |member| {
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
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn pp_39_a_hash_of_etcd_3_5_gets_its_revision() {
        let read = |json, asked| {
            serde_json::from_str::<HashResponse>(json)
                .unwrap()
                .at(asked)
        };
        let old = r#"{"header":{"revision":9},"hash":7,"compact_revision":-1}"#;
        let new = r#"{"header":{"revision":9},"hash":7,"hash_revision":8}"#;
        let revisions = [read(old, 0), read(old, 5), read(new, 0)].map(|it| it.hash_revision);
        assert_eq!(revisions, [9, 5, 8]);
        assert_eq!((read(old, 0).hash, read(old, 0).compact_revision), (7, -1));
    }
}
