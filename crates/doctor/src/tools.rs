//! Programs that parse etcd's files before they start a member, and the traces that they leave.

use crate::observed::Member;
use std::path::{Path, PathBuf};

const REMOVE: &str = "Remove that program from this member, or run etcd on it. See \"Tools that read etcd's \
                      files\" in docs/guides/migrate.md.";
const RKE2_DIR: &str = "rke2/server/db/etcd";

/// The evidence of a program that keeps rusd from creating or adopting a directory.
enum RefusedBy {
    Nothing,
    /// Its usual path is too common to prove anything.
    File,
    Path,
}

struct Tool {
    /// A clause with its name and what it does.
    harm: &'static str,
    remedy: &'static str,
    refused_by: RefusedBy,
    /// How its usual data directory ends.
    data_dir: &'static str,
    /// Paths beside the data directory. All paths of one set make a trace.
    traces: &'static [&'static [&'static str]],
}

const TOOLS: [Tool; 3] = [
    Tool {
        harm: "Gardener's etcdbrctl, which takes rusd's data directory for corrupt and deletes it",
        remedy: REMOVE,
        refused_by: RefusedBy::File,
        data_dir: "new.etcd",
        traces: &[&["safe_guard"], &["validation_marker"]],
    },
    Tool {
        harm: "k0s, which takes rusd's data directory for empty and tries to join the cluster again",
        remedy: REMOVE,
        refused_by: RefusedBy::Nothing,
        data_dir: "k0s/etcd",
        traces: &[&["bin/etcd", "pki/admin.conf", "manifests"]],
    },
    Tool {
        harm: "RKE2, which reads etcd's file when no store answers, and so cannot start after a reboot",
        remedy: "Run rusd in another directory as an external store, and name it in RKE2's datastore-endpoint. See \
                 \"k3s and RKE2\" in docs/guides/kubernetes.md.",
        refused_by: RefusedBy::Path,
        data_dir: RKE2_DIR,
        traces: &[],
    },
];

impl Tool {
    /// One of its files beside the data directory.
    fn file(&self, data_dir: &Path, exists: impl Fn(&Path) -> bool) -> Option<PathBuf> {
        let beside = |name: &&str| data_dir.with_file_name(name);
        let mut sets = self.traces.iter();
        let set = sets.find(|set| set.iter().all(|it| exists(&beside(it))))?;
        set.first().map(beside)
    }

    fn clause(&self, trace: &Path) -> String {
        format!("the path {} suggests {}", trace.display(), self.harm)
    }
}

/// A clause for each program that seems to manage a data directory. `exists` tests a path on the member's host.
pub fn traces(data_dir: &Path, exists: impl Fn(&Path) -> bool) -> Vec<String> {
    let found = |tool: &Tool| {
        let usual = data_dir
            .ends_with(tool.data_dir)
            .then(|| data_dir.to_owned());
        Some(tool.clause(&tool.file(data_dir, &exists).or(usual)?))
    };
    TOOLS.iter().filter_map(found).collect()
}

/// What to do about the program that one of the [`traces`] names.
pub fn remedy(trace: &str) -> &'static str {
    let named = TOOLS.iter().find(|tool| trace.contains(tool.harm));
    named.map_or(REMOVE, |tool| tool.remedy)
}

/// A clause and a remedy, if a program is evident that would delete rusd's data, or could not start with it.
pub fn refusal(data_dir: &Path, exists: impl Fn(&Path) -> bool) -> Option<(String, String)> {
    TOOLS.iter().find_map(|tool| match tool.refused_by {
        RefusedBy::File => {
            let file = tool.file(data_dir, &exists)?;
            let remedy = format!(
                "{} Once it is removed, delete {}",
                tool.remedy,
                file.display()
            );
            Some((tool.clause(&file), remedy))
        }
        RefusedBy::Path if data_dir.ends_with(tool.data_dir) => {
            Some((tool.clause(data_dir), tool.remedy.to_owned()))
        }
        _ => None,
    })
}

/// The data directory that a member's command line shows. RKE2 sets it in a file, which lies in that directory.
pub fn data_dir(member: &Member) -> Option<PathBuf> {
    let file = member.flag("config-file").map(PathBuf::from);
    let of_rke2 = file
        .as_deref()
        .and_then(Path::parent)
        .filter(|it| it.ends_with(RKE2_DIR));
    (of_rke2.map(Path::to_owned)).or_else(|| member.flag("data-dir").map(PathBuf::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_is_a_usual_path_or_files_beside_the_directory() {
        let k0s = ["/v/bin/etcd", "/v/pki/admin.conf", "/v/manifests"];
        for (data_dir, files, expected) in [
            (
                "/v/etcd",
                &["/v/safe_guard"][..],
                Some("/v/safe_guard suggests Gardener"),
            ),
            ("/var/etcd/data/new.etcd/", &[], Some("etcdbrctl")),
            ("/var/lib/k0s/etcd", &[], Some("suggests k0s")),
            ("/v/etcd", &k0s, Some("suggests k0s")),
            ("/v/etcd", &k0s[..1], None),
            ("/v/renew.etcd", &[], None),
            (
                "/var/lib/rancher/rke2/server/db/etcd/",
                &[],
                Some("suggests RKE2"),
            ),
            ("/var/lib/rancher/k3s/server/db/etcd", &[], None),
        ] {
            let found = traces(data_dir.as_ref(), |path| {
                files.iter().any(|it| path == Path::new(it))
            });
            let refusal = refusal(data_dir.as_ref(), |path| {
                files.iter().any(|it| path == Path::new(it))
            });
            let is_rke2 = data_dir.contains("rke2");
            assert_eq!(
                refusal.is_some(),
                is_rke2 || files == ["/v/safe_guard"],
                "{data_dir}"
            );
            assert_eq!(
                remedy(&found.concat()).contains("datastore-endpoint"),
                is_rke2
            );
            assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
            assert!(
                found.concat().contains(expected.unwrap_or_default()),
                "{found:?}"
            );
        }
    }
}
