//! What a joining or adopted member takes over from its cluster: the apply mode, and the version to report.

use super::neighbours::{self, Misfit, Neighbour};
use rusd_disk::inherited::Inheritance;
use rusd_net::tls::Connector;
use rusd_proto::apply_mode::{ApplyMode, Modes};
use rusd_proto::etcdserverpb::Member;
use rusd_proto::release::Release;
use rusd_settings::{ReportedVersion, Urls};
use rusd_state::{Entry, StateMachine};
use std::time::Duration;
use tracing::warn;

/// How long a member may take to tell its version before an adoption.
const TIMEOUT: Duration = Duration::from_secs(5);

/// See the module.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Survey {
    /// The modes of the cluster's log.
    pub(crate) modes: Modes,
    /// The version to keep reporting.
    pub(crate) version: Option<ReportedVersion>,
    /// Whether neither a member nor the operator has named a patch.
    is_blind: bool,
    /// Whether a rusd member does not compress its log.
    has_plain_log: bool,
}

impl Survey {
    /// Checks the other members before etcd's data is adopted. Those that do not respond are checked when they connect.
    /// `given` is `--report-version`, if it is set.
    pub async fn take(
        connector: &Connector,
        others: &[Member],
        cluster_version: Option<&str>,
        takes_etcd: bool,
        given: Option<ReportedVersion>,
    ) -> Result<Self, Misfit> {
        let urls = |member: &Member| member.peer_ur_ls.join(",").parse().unwrap_or_default();
        let urls: Vec<Urls> = others.iter().map(urls).collect();
        let urls: Vec<&Urls> = urls.iter().collect();
        let met = neighbours::meet(connector, &urls, takes_etcd, TIMEOUT).await?;
        let survey =
            Self::for_adoption(&met, cluster_version.and_then(Release::of_cluster), given)?;
        if survey.is_blind && met.is_empty() && !others.is_empty() {
            warn!(
                "no other member responded, so their etcd patch is unknown; this member uses the newest apply rules \
                 until it has connected to them"
            );
        }
        Ok(survey)
    }

    fn for_adoption(
        met: &[Neighbour],
        stored: Option<Release>,
        given: Option<ReportedVersion>,
    ) -> Result<Self, Misfit> {
        let cluster = cluster_version(met).or(stored);
        if let Some(cluster) = cluster {
            if ApplyMode::NEWEST.release(cluster.minor).is_none() {
                return Err(Misfit::Unsupported(cluster));
            }
            if let Some(own) = given.filter(|own| own.release() < cluster) {
                let cluster = cluster.to_string();
                return Err(Misfit::Older { cluster, own });
            }
        }
        // A higher minor version raises the cluster's, and says nothing about the patch that ran.
        let named = given.map(ReportedVersion::release);
        let named = named.filter(|named| cluster.is_none_or(|it| it == named.cluster()));
        let named_mode = named.map(|it| ApplyMode::of(it).ok_or(Misfit::Unsupported(it)));
        // A rusd member with the default modes may itself have been adopted while no other member ran.
        let is_told = met.iter().any(|one| one.modes.is_none_or(Modes::is_stored));
        let modes = match named_mode.transpose()? {
            Some(mode) if !is_told => Modes::constant(mode),
            _ => modes(met)?,
        };
        Ok(Self {
            modes,
            version: given.or_else(|| version(met, cluster, modes)),
            is_blind: !is_told && named.is_none(),
            has_plain_log: has_plain_log(met),
        })
    }

    /// For a member without data. It keeps no version if `--report-version` is set, or if it would report the default.
    pub(super) fn for_joining(
        met: &[Neighbour],
        default: Option<ReportedVersion>,
    ) -> Result<Self, Misfit> {
        let modes = modes(met)?;
        let has_etcd = met.iter().any(|one| !one.is_rusd);
        let is_kept = |version: &ReportedVersion| {
            default.is_some_and(|default| has_etcd || *version < default)
        };
        Ok(Self {
            modes,
            version: version(met, cluster_version(met), modes).filter(is_kept),
            is_blind: false,
            has_plain_log: has_plain_log(met),
        })
    }

    /// Refuses the unapplied entries of an adopted log if their effect depends on a patch that is not known.
    pub fn check_tail(
        &self,
        machine: &StateMachine,
        tail: impl IntoIterator<Item = Entry>,
    ) -> Result<(), Misfit> {
        let checked = self.inheritance(None).check_tail(machine, tail);
        checked.map_err(|unknown| Misfit::UnknownPatch(unknown.0))
    }

    /// What the member stores of it. Unless `log_compression` is set, its log is like those of the others.
    pub fn inheritance(&self, log_compression: Option<bool>) -> Inheritance {
        Inheritance {
            compresses_log: log_compression.unwrap_or(!self.has_plain_log),
            modes: self.modes,
            version: self.version(),
            is_blind: self.is_blind,
        }
    }

    /// The version that the member keeps reporting.
    pub fn version(&self) -> Option<Release> {
        self.version.map(ReportedVersion::release)
    }
}

fn has_plain_log(met: &[Neighbour]) -> bool {
    (met.iter()).any(|one| one.is_rusd && !one.compresses_log)
}

fn cluster_version(met: &[Neighbour]) -> Option<Release> {
    let all = met
        .iter()
        .map(|one| Release::of_cluster(&one.versions.etcdcluster));
    all.max().flatten()
}

/// rusd members know since when a mode holds. etcd members only have a patch.
fn modes(met: &[Neighbour]) -> Result<Modes, Misfit> {
    let etcd: Vec<&Neighbour> = met.iter().filter(|one| !one.is_rusd).collect();
    let mode_of = |one: &Neighbour| one.release().and_then(ApplyMode::of).unwrap_or_default();
    let mode = etcd.first().map(|one| mode_of(one)).unwrap_or_default();
    if etcd.iter().any(|one| mode_of(one) != mode) {
        let describe = |one: &&Neighbour| format!("{} at {}", one.versions.etcdserver, one.url);
        let all: Vec<String> = etcd.iter().map(describe).collect();
        return Err(Misfit::Disagreeing(all.join(", ")));
    }
    let stored = met
        .iter()
        .filter_map(|one| one.modes)
        .filter(|it| it.is_stored());
    Ok(stored
        .max_by_key(|it| it.since)
        .unwrap_or(Modes::constant(mode)))
}

/// The lowest patch of the cluster's version that an etcd member runs, or else that a rusd member reports.
fn version(met: &[Neighbour], cluster: Option<Release>, modes: Modes) -> Option<ReportedVersion> {
    let all = met
        .iter()
        .filter_map(|one| Some((one.is_rusd, one.release()?)));
    let fitting =
        all.filter(|(_, release)| cluster.is_none_or(|cluster| cluster == release.cluster()));
    let release = fitting.min().map(|(_, release)| release);
    ReportedVersion::of(release.or_else(|| modes.current.release(cluster?.minor))?)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::neighbours::Versions;

    fn member(server: &str, cluster: &str, modes: Option<Modes>) -> Neighbour {
        Neighbour {
            compresses_log: false,
            url: "http://m:2380".parse().unwrap(),
            is_rusd: modes.is_some(),
            program: Default::default(),
            modes,
            versions: Versions {
                etcdserver: server.to_owned(),
                etcdcluster: cluster.to_owned(),
            },
        }
    }

    fn mode(version: &str) -> ApplyMode {
        ApplyMode::of(version.parse().unwrap()).unwrap()
    }

    fn adopted(
        met: &[Neighbour],
        stored: &str,
        given: Option<&str>,
    ) -> Result<(String, ApplyMode, bool), String> {
        let given = given.map(|text| text.parse().unwrap());
        let survey = Survey::for_adoption(met, Release::of_cluster(stored), given);
        let survey = survey.map_err(|misfit| misfit.to_string())?;
        let version = survey.version.unwrap().to_string();
        Ok((version, survey.modes.as_of(50).current, survey.is_blind))
    }

    #[test]
    fn a_new_log_is_compressed_unless_that_of_a_rusd_peer_is_not() {
        let peer = |modes| member("3.7.1", "3.7.0", modes);
        let (earlier, mut current) = (peer(Some(Modes::default())), peer(Some(Modes::default())));
        current.compresses_log = true;
        let met = [peer(None), current, earlier];
        for (peers, by_default) in [(0, true), (2, true), (3, false)] {
            let survey = Survey::for_joining(&met[..peers], None).unwrap();
            let chosen =
                [None, Some(true), Some(false)].map(|it| survey.inheritance(it).compresses_log);
            assert_eq!(chosen, [by_default, true, false]);
        }
    }

    #[test]
    fn pp_59_an_adopted_member_takes_over_the_version_and_the_mode() {
        let etcd = |version| member(version, "3.6.0", None);
        let expect = |version: &str, is_blind| Ok((version.to_owned(), mode(version), is_blind));
        let agreeing = [etcd("3.6.8"), etcd("3.6.5")];
        assert_eq!(adopted(&agreeing, "3.6.0", None), expect("3.6.5", false));
        let rusd = [member(
            "3.6.5",
            "3.6.0",
            Some(Modes::constant(mode("3.6.5"))),
        )];
        assert_eq!(adopted(&rusd, "3.6.0", None), expect("3.6.5", false));
        assert_eq!(adopted(&[], "3.5.0", None), expect("3.5.36", true));
        assert_eq!(adopted(&[], "3.6.0", Some("3.6.9")), expect("3.6.9", false));
        assert_eq!(adopted(&[], "3.6.0", Some("3.7.1")), expect("3.7.1", true));
        let blind = [member("3.6.14", "3.6.0", Some(Modes::default()))];
        assert_eq!(adopted(&blind, "3.6.0", None), expect("3.6.14", true));
        assert_eq!(
            adopted(&blind, "3.6.0", Some("3.6.5")),
            expect("3.6.5", false)
        );
        for (refused, reason) in [
            (adopted(&[], "3.5.0", Some("3.5.20")), "version is 3.5.20"),
            (
                adopted(&[etcd("3.6.5"), etcd("3.6.9")], "3.6.0", None),
                "3.6.5 at",
            ),
            (adopted(&[], "3.4.0", None), "version is 3.4.0"),
            (
                adopted(&[], "3.7.0", Some("3.6.14")),
                "--report-version is 3.6.14",
            ),
        ] {
            assert!(refused.unwrap_err().contains(reason), "{reason}");
        }
    }

    #[test]
    fn a_member_that_joins_a_cluster_of_the_default_version_keeps_nothing() {
        let default = "3.7.1".parse().ok();
        let mut native = [member("3.7.1", "3.7.0", Some(Modes::default()))];
        native[0].compresses_log = true;
        assert_eq!(
            Survey::for_joining(&native, default).unwrap(),
            Survey::default()
        );
        let old = [member("3.6.5", "3.6.0", None)];
        let [kept, given] = [default, None].map(|it| Survey::for_joining(&old, it).unwrap());
        assert_eq!(
            (kept.version(), given.version()),
            (Some(Release::v3(6, 5)), None)
        );
        assert_eq!(given.modes.as_of(0).current, mode("3.6.5"));
    }
}
