//! Programs that parse etcd's files before they start a member, and the traces that they leave.

use crate::observed::Member;
use std::path::{Path, PathBuf};

/// What to do about any of them.
pub const REMEDY: &str = "Remove that program from this member, or run etcd on it. See \"Tools that read etcd's \
                          files\" in docs/migrate.md.";

struct Tool {
    /// A clause with its name and what it does.
    harm: &'static str,
    /// Whether it deletes rusd's data.
    deletes: bool,
    /// How its usual data directory ends.
    data_dir: &'static str,
    /// Paths beside the data directory. All paths of one set make a trace.
    traces: &'static [&'static [&'static str]],
}

const TOOLS: [Tool; 2] = [
    Tool {
        harm: "Gardener's etcdbrctl, which takes rusd's data directory for corrupt and deletes it",
        deletes: true,
        data_dir: "new.etcd",
        traces: &[&["safe_guard"], &["validation_marker"]],
    },
    Tool {
        harm: "k0s, which takes rusd's data directory for empty and tries to join the cluster again",
        deletes: false,
        data_dir: "k0s/etcd",
        traces: &[&["bin/etcd", "pki/admin.conf", "manifests"]],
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

/// A clause and a remedy, if files show a program that would delete rusd's data. A usual path alone proves nothing.
pub fn deleter(data_dir: &Path, exists: impl Fn(&Path) -> bool) -> Option<(String, String)> {
    TOOLS.iter().filter(|tool| tool.deletes).find_map(|tool| {
        let file = tool.file(data_dir, &exists)?;
        let remedy = format!("{REMEDY} Once it is removed, delete {}", file.display());
        Some((tool.clause(&file), remedy))
    })
}

/// The `--data-dir` on a member's command line.
pub fn data_dir(member: &Member) -> Option<PathBuf> {
    member.flag("data-dir").map(PathBuf::from)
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
        ] {
            let found = traces(data_dir.as_ref(), |path| {
                files.iter().any(|it| path == Path::new(it))
            });
            let deleter = deleter(data_dir.as_ref(), |path| {
                files.iter().any(|it| path == Path::new(it))
            });
            assert_eq!(deleter.is_some(), files == ["/v/safe_guard"], "{data_dir}");
            assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
            assert!(
                found.concat().contains(expected.unwrap_or_default()),
                "{found:?}"
            );
        }
    }
}
