//! The core that decides when the cluster's apply mode changes. Every member runs it, because the leader may be etcd.
//!
//! - While there are etcd members, the mode follows theirs as soon as all of them agree.
//! - Without etcd members, a quirk ends once no member reports a version that has it. None begins.
//! - A member that has assumed its mode proposes it, so that all rusd members have one mode from that entry on.

use crate::reconciler::RETRY_MS;
use rusd_messages::cells::connections::Connection;
use rusd_messages::{MemberId, Published};
use rusd_proto::apply_mode::{ApplyMode, Modes};
use rusd_proto::release::Release;
use std::collections::{BTreeMap, BTreeSet};

/// What this member knows besides the members and the connections.
#[derive(Clone, Copy, Debug)]
pub struct ModeFacts {
    /// The modes of its applied state.
    pub modes: Modes,
    /// The version that it reports.
    pub version: Release,
}

/// What the shell is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Propose a mode, and call [`Following::finished`] afterwards.
    Propose(ApplyMode),
    /// Warn that the etcd members run these versions, whose modes differ.
    Warn(BTreeSet<Release>),
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Following {
    next_ms: u64,
    is_in_flight: bool,
    warned_of: BTreeSet<Release>,
}

/// The other members that have ever started.
#[derive(Default)]
struct Others {
    etcd: BTreeSet<Release>,
    rusd: BTreeSet<Release>,
    is_etcd_away: bool,
    is_any_away: bool,
}

impl Others {
    fn of(
        own: MemberId,
        published: &Published,
        connections: &BTreeMap<MemberId, Connection>,
    ) -> Self {
        let mut others = Self::default();
        for member in published.members.iter().filter(|member| member.id != own.0) {
            let connection = connections.get(&MemberId(member.id));
            match connection.and_then(|it| Some((it.version.parse().ok()?, it.is_etcd))) {
                Some((release, true)) => drop(others.etcd.insert(release)),
                Some((release, false)) => drop(others.rusd.insert(release)),
                None => {
                    others.is_any_away |= !member.client_ur_ls.is_empty();
                    others.is_etcd_away |= published.looks_like_etcd(member);
                }
            }
        }
        others
    }

    fn etcd_modes(&self) -> BTreeSet<ApplyMode> {
        self.etcd
            .iter()
            .copied()
            .filter_map(ApplyMode::of)
            .collect()
    }

    /// The mode that the cluster should have; None if that cannot be decided now.
    fn target(&self, facts: ModeFacts) -> Option<ApplyMode> {
        let mut modes = self.etcd_modes();
        let Some(mode) = modes.pop_first() else {
            let reported = self.rusd.iter().copied().chain([facts.version]);
            let kept = reported
                .filter_map(ApplyMode::of)
                .fold(ApplyMode::NEWEST, ApplyMode::union);
            return (!self.is_any_away).then(|| facts.modes.current.intersection(kept));
        };
        (modes.is_empty() && !self.is_etcd_away).then_some(mode)
    }
}

impl Following {
    /// The last proposal has an answer, or could not be made.
    pub(crate) fn finished(&mut self) {
        self.is_in_flight = false;
    }

    /// Call it only after this member's publication has been applied: until then its mode may be that of an old entry.
    pub(crate) fn tick(
        &mut self,
        now_ms: u64,
        (own, facts): (MemberId, ModeFacts),
        published: &Published,
        connections: &BTreeMap<MemberId, Connection>,
    ) -> Option<Step> {
        if self.is_in_flight || now_ms < self.next_ms {
            return None;
        }
        let others = Others::of(own, published, connections);
        if others.etcd_modes().len() > 1 && others.etcd != self.warned_of {
            self.warned_of.clone_from(&others.etcd);
            return Some(Step::Warn(others.etcd));
        }
        let mode = others.target(facts).unwrap_or(facts.modes.current);
        if mode == facts.modes.current && !facts.modes.is_assumed {
            return None;
        }
        (self.is_in_flight, self.next_ms) = (true, now_ms.saturating_add(RETRY_MS));
        Some(Step::Propose(mode))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_proto::etcdserverpb::Member;

    fn mode(version: &str) -> ApplyMode {
        ApplyMode::of(version.parse().unwrap()).unwrap()
    }

    fn facts(applies_as: &str, reports: &str) -> ModeFacts {
        ModeFacts {
            modes: Modes::default().switch(mode(applies_as), 5, false),
            version: reports.parse().unwrap(),
        }
    }

    /// A peer is `etcd VERSION` or `rusd VERSION`. The version of one that is not connected is `away`.
    fn step(core: &mut Following, now_ms: u64, facts: ModeFacts, peers: &[&str]) -> Option<Step> {
        let (mut published, mut connections) = (Published::default(), BTreeMap::new());
        for (peer, id) in peers.iter().zip(2..) {
            let (kind, version) = peer.split_once(' ').unwrap();
            published.members.push(Member {
                id,
                client_ur_ls: vec!["http://m:2379".into()],
                ..Member::default()
            });
            if kind == "rusd" {
                published
                    .incarnations
                    .insert(MemberId(id), Default::default());
            }
            let connection = Connection {
                since_ms: 0,
                version: version.to_owned(),
                is_etcd: kind == "etcd",
            };
            connections.extend((version != "away").then_some((MemberId(id), connection)));
        }
        core.tick(now_ms, (MemberId(1), facts), &published, &connections)
    }

    #[test]
    fn pp_59_the_mode_follows_the_etcd_members_and_then_the_reported_versions() {
        let (old, new) = ("3.6.5", "3.7.1");
        let cases: &[(&str, &str, &[&str], Option<&str>)] = &[
            (old, old, &["etcd 3.6.5", "etcd 3.6.8"], None),
            (old, new, &["etcd 3.6.5", "rusd 3.7.1"], None),
            (old, old, &["etcd 3.6.16", "etcd away"], None),
            (old, old, &["etcd 3.6.16", "rusd away"], Some(new)),
            (new, new, &["etcd 3.6.5", "rusd 3.7.1"], Some(old)),
            (new, new, &["etcd 3.6.5", "rusd away"], Some(old)),
            (old, old, &[], None),
            (old, new, &[], Some(new)),
            (old, new, &["rusd 3.7.1", "rusd 3.6.5"], None),
            (old, new, &["rusd 3.7.1", "rusd away"], None),
            (old, new, &["rusd 3.7.1", "rusd 3.6.12"], Some("3.6.12")),
            (new, old, &["rusd 3.6.5"], None),
        ];
        for (applies_as, reports, peers, expected) in cases {
            let step = step(
                &mut Following::default(),
                0,
                facts(applies_as, reports),
                peers,
            );
            let expected = expected.map(|version| Step::Propose(mode(version)));
            assert_eq!(step, expected, "{applies_as} {reports} {peers:?}");
        }
    }

    #[test]
    fn an_assumed_mode_is_confirmed_even_while_the_etcd_members_disagree() {
        let facts = ModeFacts {
            modes: Modes::constant(mode("3.6.5")),
            ..facts("3.6.5", "3.6.5")
        };
        let (mut core, peers) = (Following::default(), ["etcd 3.6.5", "etcd 3.6.16"]);
        let confirm = Some(Step::Propose(mode("3.6.5")));
        assert!(matches!(
            step(&mut core, 0, facts, &peers),
            Some(Step::Warn(_))
        ));
        assert_eq!(step(&mut core, 1, facts, &peers), confirm);
        assert_eq!(step(&mut core, 9_000, facts, &peers), None);
        core.finished();
        assert_eq!(step(&mut core, 9_000, facts, &peers), confirm);
    }
}
