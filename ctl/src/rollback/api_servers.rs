//! Refuses a rollback while a Kubernetes API server uses the prefix. Each one renews its leases every 10 s.
//!
//! A *root* is the `--etcd-prefix` of an API server, with a trailing slash.

use super::scan::Scan;
use crate::recovery::{Cluster, kubernetes};
use crate::{Result, text};
use bytes::Bytes;
use rusd_proto::mvccpb::KeyValue;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

pub const OVERRIDE: &str = "allow-running-api-servers";
/// The directory of each kind of lease, and the start of its name. Before 1.26, Kubernetes has only the second.
const LEASES: [(&[u8], &[u8]); 2] = [
    (b"leases/kube-system/", b"apiserver-"),
    (b"masterleases/", b""),
];
const QUIET_PERIOD: Duration = Duration::from_secs(15);
/// After the deletion of its root, an API server cannot write a lease until it has created its namespaces again.
/// It checks those once a minute.
const QUIET_PERIOD_AFTER_DELETION: Duration = Duration::from_secs(75);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The lease of a root that was written last.
fn newest_lease(cluster: &mut Cluster, root: &[u8]) -> Result<Option<KeyValue>> {
    let mut newest = None;
    for (directory, name) in LEASES {
        let mut leases = Scan::new(&[root, directory, name].concat().into(), 0);
        while let Some(lease) = leases.next(cluster)? {
            newest = newest
                .into_iter()
                .chain([lease])
                .max_by_key(|it| it.mod_revision);
        }
    }
    Ok(newest)
}

fn unknown(error: String) -> String {
    format!("it is unknown whether an API server runs: {error}. If none does, give --{OVERRIDE}")
}

pub struct Guard {
    prefix: Bytes,
    /// The cluster's revision when the quiet period started.
    revision: i64,
    started: Instant,
    roots: BTreeSet<Vec<u8>>,
}

impl Guard {
    /// The quiet period runs while the plan is made.
    pub fn new(prefix: &Bytes, current_revision: i64) -> Self {
        Self {
            prefix: prefix.clone(),
            revision: current_revision,
            started: Instant::now(),
            roots: BTreeSet::new(),
        }
    }

    /// Takes each key of the plan. That finds the roots inside the prefix, even if their leases were deleted.
    pub fn observe(&mut self, key: &[u8]) {
        let directory = kubernetes::directory(key);
        for (suffix, name) in LEASES {
            if let Some(root) = directory.strip_suffix(suffix)
                && key[directory.len()..].starts_with(name)
            {
                self.roots.insert(root.to_vec());
            }
        }
    }

    /// Adds the nearest root that contains the prefix. One further out belongs to another tenant.
    fn find_outer_root(&mut self, cluster: &mut Cluster, has_objects: bool) -> Result<()> {
        let needs_root = has_objects && self.roots.is_empty();
        let parents = (1..=self.prefix.len()).rev().map(|end| &self.prefix[..end]);
        let parents = parents.filter(|it| it.ends_with(b"/"));
        for root in parents.clone() {
            match newest_lease(cluster, root) {
                Ok(None) if !self.roots.contains(root) => {}
                Ok(_) => {
                    self.roots.insert(root.to_vec());
                    return Ok(());
                }
                Err(error) if error.contains("permission denied") && !needs_root => {}
                Err(error) => return Err(unknown(error)),
            }
        }
        if needs_root {
            eprintln!(
                "Warning: no API server has a lease here. One that keeps no lease is not detected."
            );
            self.roots.extend(parents.map(Vec::from));
        }
        Ok(())
    }

    /// Waits for the end of the quiet period, unless there is no sign of Kubernetes.
    pub fn wait(&mut self, cluster: &mut Cluster, has_objects: bool) -> Result<()> {
        let mut period = QUIET_PERIOD;
        for root in &self.roots {
            if newest_lease(cluster, root).map_err(unknown)?.is_none() {
                period = QUIET_PERIOD_AFTER_DELETION;
            }
        }
        self.find_outer_root(cluster, has_objects)?;
        if !self.roots.is_empty() {
            eprintln!(
                "Checking for {} s that no API server runs",
                period.as_secs()
            );
            while self.started.elapsed() < period {
                self.check(cluster)?;
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        self.check(cluster)
    }

    /// Fails if a lease has been written since the start.
    pub fn check(&self, cluster: &mut Cluster) -> Result<()> {
        for root in &self.roots {
            let newest = newest_lease(cluster, root).map_err(unknown)?;
            if let Some(lease) = newest.filter(|it| it.mod_revision > self.revision) {
                return Err(format!(
                    "a Kubernetes API server is running: it has just renewed {}. Controllers would act on each \
                     intermediate state, and can delete volumes. Stop this tenant's control plane, \
                     or give --{OVERRIDE}",
                    text::key_text(&lease.key)
                ));
            }
        }
        Ok(())
    }
}
