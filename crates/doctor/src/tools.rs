//! Programs that parse etcd's files before they start a member, and the traces that they leave.

use crate::observed::Member;
use std::path::{Path, PathBuf};

/// What to do about any of them.
pub const REMEDY: &str = "Remove that program from this member, or run etcd on it. See \"Tools that read etcd's \
                          files\" in docs/migrate.md.";

struct Tool {
    /// A clause with its name and what it does.
    harm: &'static str,
    /// How its usual data directory ends.
    data_dir: &'static str,
    /// Paths beside the data directory. All paths of one set make a trace.
    traces: &'static [&'static [&'static str]],
}

const TOOLS: [Tool; 2] = [
    Tool {
        harm: "Gardener's etcdbrctl, which takes rusd's data directory for corrupt and deletes it",
        data_dir: "new.etcd",
        traces: &[&["safe_guard"], &["validation_marker"]],
    },
    Tool {
        harm: "k0s, which takes rusd's data directory for empty and tries to join the cluster again",
        data_dir: "k0s/etcd",
        traces: &[&["bin/etcd", "pki/admin.conf", "manifests"]],
    },
];

/// A clause for each program that seems to manage a data directory. `exists` tests a path on the member's host.
pub fn traces(data_dir: &Path, exists: impl Fn(&Path) -> bool) -> Vec<String> {
    let found = |tool: &Tool| {
        let beside = |name: &&str| data_dir.with_file_name(name);
        let mut sets = tool.traces.iter();
        let file = sets.find(|set| set.iter().all(|it| exists(&beside(it))));
        let usual = data_dir
            .ends_with(tool.data_dir)
            .then(|| data_dir.to_owned());
        let trace = file.and_then(|set| set.first()).map(beside).or(usual)?;
        Some(format!(
            "the path {} suggests {}",
            trace.display(),
            tool.harm
        ))
    };
    TOOLS.iter().filter_map(found).collect()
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
            assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
            assert!(
                found.concat().contains(expected.unwrap_or_default()),
                "{found:?}"
            );
        }
    }
}
